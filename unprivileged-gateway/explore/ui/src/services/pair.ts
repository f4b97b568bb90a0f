// Shows a bad trace beside a normal one of the same route, on one scale of time.
import { getJson } from '../api/client';
import type { Span } from '../api/types';
import type { PageContext } from '../app';
import { fill, h, type Child } from '../dom/element';
import * as format from '../dom/format';
import { head, link } from '../dom/parts';
import { errorNotice } from '../placeholders';
import { routeOf } from '../shell/router';
import { runsOf } from '../traces/fold';
import { axisOf, header, hues, spanRow } from '../traces/span_row';
import { buildSpanTree } from '../traces/tree';

const SPANS_MAX = 2_000;
const ROWS_MAX = 24;

interface Side {
  title: string;
  trace_id: string;
  span_id: string;
  spans: Span[];
}

async function load(title: string, reference: string, signal: AbortSignal): Promise<Side> {
  const [trace_id = '', span_id = ''] = reference.split('-');
  const spans: Span[] = [];
  for (let cursor = '', hasMore = trace_id !== ''; hasMore && spans.length < SPANS_MAX;) {
    type Page = { records: Span[]; next: string; searched: { has_more: boolean } };
    const page = await getJson<Page>('search/spans', { trace_id, cursor, limit: SPANS_MAX }, signal);
    spans.push(...page.records);
    [cursor, hasMore] = [page.next, page.searched.has_more];
  }
  return { title, trace_id, span_id, spans };
}

function draw(sides: readonly Side[]): Child {
  const length_s = Math.max(...sides.map((side) => axisOf(side.spans).length_s));
  const hue = hues(sides.flatMap((side) => buildSpanTree(side.spans)));

  return sides.map(({ title, trace_id, span_id, spans }) => {
    if (!spans.length) return h('div', head(title), h('p.dim', 'No such trace is stored.'));
    const own = axisOf(spans);
    const axis = { ...own, length_s };
    const placed = buildSpanTree(spans);
    const runs = runsOf(placed);
    const hidden = new Set([...runs.values()].flatMap((run) => run.slice(1)));
    const shown = placed.filter((p) => !hidden.has(p));

    const example = shown.find((p) => (runs.get(p) ?? [p]).some(({ span }) => span.span_id === span_id));
    const at = example ? shown.indexOf(example) : 0;
    const first = at < ROWS_MAX ? 0 : Math.min(at - ROWS_MAX / 2, shown.length - ROWS_MAX);

    const rows = shown.slice(first, first + ROWS_MAX).map((p) => {
      const row = spanRow(p, axis, hue(p.span.service), runs.get(p));
      row.setAttribute('aria-pressed', String(p === example));
      row.addEventListener('click', () => (location.hash = routeOf('traces', { id: trace_id, span: p.span.span_id })));
      return row;
    });
    const note = `${format.dur(own.length_s)}, ${format.counted(spans.length, 'span')}`;
    return h(
      'div',
      head(title, note, link('Open', routeOf('traces', { id: trace_id, span: span_id }))),
      h('div.waterfall', header(axis), rows),
      shown.length > ROWS_MAX && h('p.dim', `and ${format.counted(shown.length - ROWS_MAX, 'other row')}`),
    );
  });
}

/** `bad` and `normal` each have the ID of a trace and that of a span, with a hyphen between them. */
export function pair({ scope }: PageContext, bad: string, normal: string, caption: Child): HTMLElement {
  const sides = h('div.pair');
  const { signal } = scope;
  Promise.all([load('Bad trace', bad, signal), load('Normal trace', normal, signal)]).then(
    (loaded) => fill(sides, draw(loaded)),
    (cause: unknown) => signal.aborted || fill(sides, errorNotice(cause)),
  );
  const close = h('p.close', link('Close the comparison', routeOf('services')));
  return h(
    'section.traces-pair',
    { 'aria-label': 'A bad trace beside a normal one' },
    h('div.about', caption, close),
    sides,
  );
}
