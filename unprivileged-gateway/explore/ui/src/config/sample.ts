// Shows what the active rules make of pasted lines of a log, record by record. Nothing is stored.
import { postJson } from '../api/client';
import type { SampleRecord, SampleResponse, SampleStep } from '../api/types';
import { fill, h, type Child } from '../dom/element';
import * as format from '../dom/format';
import { button, keyValues } from '../dom/parts';

const RECORDS_SHOWN = 200;

export function sample(signal: AbortSignal): HTMLElement {
  const input = (label: string, placeholder: string, rows: number) =>
    h('textarea.raw', { rows, spellcheck: 'false', 'aria-label': label, placeholder });
  const text = input('Lines of a log', 'Paste lines of a log file, or the output of kubectl logs', 8);
  const source = input('Source', 'Source (optional): a set of files, pods, or NAMESPACE/POD/CONTAINER', 1);
  const parse = input('Settings of parse', 'Other settings of parse (optional), such as auto or { metadata: all }', 1);
  const result = h('div.gap', { role: 'status', testid: 'config-sample' });
  const run = () => {
    const body = { text: text.value, source: source.value.trim() || null, parse: parse.value.trim() || null };
    void postJson<SampleResponse>('config/sample', {}, signal, body).then(
      (response) => fill(result, records(response.records)),
      (cause: Error) => fill(result, h('pre.raw', cause.message)),
    );
  };
  const summary = h('summary', 'Try the rules on lines of a log');
  return h('details.preview', summary, text, source, parse, button('Show records', run), result);
}

function records(all: readonly SampleRecord[]): Child {
  const dropped = all.filter((record) => record.dropped_by).length;
  const more = all.length > RECORDS_SHOWN ? ` The first ${RECORDS_SHOWN} are shown.` : '';
  return [
    h('p', `${format.counted(all.length, 'record')}, ${format.int(dropped)} dropped.${more}`),
    all.slice(0, RECORDS_SHOWN).map(record),
  ];
}

function record(one: SampleRecord): HTMLElement {
  const pairs = (values: Record<string, string>) =>
    Object.entries(values)
      .map(([name, value]) => `${name}=${JSON.stringify(value)}`)
      .join(' ');
  const rows: [string, string | null | undefined, string?][] = [
    ['Dropped by', one.dropped_by, 'wait'],
    ['Format', one.format],
    ['Time', one.has_own_time ? `${one.time}, from ${one.time_from}` : 'the time of reading'],
    ['Level', one.level ?? 'none'],
    ['Trace ID', one.trace_id],
    ['Span ID', one.span_id],
    ['Labels', pairs(one.labels)],
    ['Metadata', pairs(one.metadata)],
    ['Problems', one.failures.join('; '), 'wait'],
  ];
  return h(
    'div.gap',
    { testid: 'sample-record' },
    h('b', `Line ${format.int(one.line_number)}`),
    h('pre.raw', one.line),
    keyValues(rows.filter(([, value]) => value)),
    one.steps.map(step),
  );
}

function step(one: SampleStep): HTMLElement {
  const changes = Object.entries(one.fields);
  const result = (): Child => {
    if (one.failure) return h('p.wait', `Failed: ${one.failure}`);
    if (!one.has_run) return h('p.dim', 'Skipped, because its condition does not hold.');
    return changes.length ? keyValues(changes) : h('p.dim', 'Nothing has changed.');
  };
  return h('div.gap', { testid: 'sample-step' }, h('code', one.statement), result());
}
