// Finds the message of a line, so that a row can show it first. The row already has the time and the level.
import { fieldsOf } from './fields';

const MESSAGE_KEYS = ['msg', 'message', 'Message', '@m', '@mt', 'event', 'body'];
/** The fields that a row shows in another place, or that are the same in most lines. */
const OMITTED_KEY =
  /^(@?(time|ts|timestamp|t|l)|(log[._])?level|lvl|severity|pid|hostname|v|(otel)?(trace|span)_?(id|flags))$/i;
const TIME = /^\[?(\d{4}[-/]\d\d[-/]\d\d[T ])?\d\d:\d\d:\d\d([.,]\d+)?( ?(Z|UTC|[+-]\d\d:?\d\d))?\]?(?=[\s:]|$)/;
const LEVEL = /^\[?(TRACE|DEBUG|INFO|NOTICE|WARN|WARNING|ERROR|SEVERE|CRITICAL|FATAL) *\]?(?=[\s:]|$)/;
const BRACKETS = /^\[[^\]]*\]/;
const ID = /^(trace|span)_?id[=:]\w+/i;
const SEPARATOR = /^[\s:|]*(-+\s+)?/;

/** Returns the message, and the rest of the line that is worth showing after it. */
export function splitMessage(line: string, highlights: readonly string[] = []): [string, string] {
  const fields = fieldsOf(line);
  const message = MESSAGE_KEYS.map((name) => fields.find(([key, value]) => key === name && value)).find(Boolean);
  if (!message) return withoutHeader(line);
  const isWanted = (text: string) => highlights.some((word) => text.toLowerCase().includes(word.toLowerCase()));
  const others = fields.filter((field) => field !== message && (isWanted(field[1]) || !OMITTED_KEY.test(field[0])));
  const texts = others.map(([key, value]) => `${key}=${value}`);
  return [message[1], [...texts.filter(isWanted), ...texts.filter((text) => !isWanted(text))].join(' ')];
}

/** Adds the exception of a record to its message, unless the message already has it. */
export function withException(message: string, metadata: Record<string, string>): string {
  const parts = [metadata['exception_type'] ?? '', metadata['exception_message']?.split('\n', 1)[0] ?? ''];
  if (parts.every((part) => message.includes(part))) return message;
  return [message, ...parts].filter(Boolean).join(': ');
}

/** A line has a header only if it begins with a time or a level. */
function withoutHeader(line: string): [string, string] {
  if (!TIME.test(line) && !LEVEL.test(line)) return [line, ''];
  const kept: string[] = [];
  let rest = line;
  for (;;) {
    const repeated = (TIME.exec(rest) ?? LEVEL.exec(rest) ?? ID.exec(rest))?.[0];
    const part = repeated ?? BRACKETS.exec(rest)?.[0];
    if (!part) return rest ? [rest, kept.join(' ')] : [line, ''];
    if (!repeated && !/trace_?id|[0-9a-f]{32}/i.test(part)) kept.push(part);
    rest = rest.slice(part.length).replace(SEPARATOR, '');
  }
}
