// The buttons that save the newest matching log lines as a file.
import { getJson, type Query } from '../api/client';
import type { LogLine, LogsResponse } from '../api/types';
import * as format from '../dom/format';
import { button, toast } from '../dom/parts';
import { Search } from '../search/search';
import { missingOf, namesOf } from '../shell/nodes';
import { save } from '../shell/save';
import { ordered } from './list';

const SAVED_MAX = 20_000;
const PAGE_LINES = 5_000;

type Source = [query: Query, isOnDisk: boolean, signal: AbortSignal];

const asText = (line: LogLine) =>
  `${new Date(format.nanosToMs(line.ts_ns)).toISOString()} ${line.level} ${line.service}: ${line.line}`;

export function saveButtons(source: () => Promise<Source>): HTMLElement[] {
  const saving = (label: string, name: string, write: (line: LogLine) => string) => {
    const content = async () => (await allLines(...(await source()))).map((line) => `${write(line)}\n`).join('');
    return button(label, () => save(name, content()), 'hide-s');
  };
  return [saving('Save text', 'lines.log', asText), saving('Save JSON', 'lines.jsonl', JSON.stringify)];
}

async function allLines(...[query, isOnDisk, signal]: Source): Promise<LogLine[]> {
  const all: LogLine[] = [];
  const search = new Search<LogLine>('logs', { ...query, limit: PAGE_LINES }, signal, false);
  if (isOnDisk) await search.run((lines) => all.push(...lines) >= SAVED_MAX);
  while (!isOnDisk && all.length < SAVED_MAX) {
    const { lines } = await getJson<LogsResponse>('logs', { ...query, limit: SAVED_MAX, before: all.at(-1)?.id });
    if (!lines.length) break;
    all.push(...lines);
  }
  const missing = missingOf(search.searched.nodes);
  if (missing.length) toast(`The file lacks the lines of ${namesOf(missing)}, which did not respond.`);
  else if (all.length >= SAVED_MAX)
    toast(`Saved the newest ${format.int(all.length)} lines. Run "gateway logs" to get all of them.`);
  return ordered(all);
}
