// The waterfall of one trace, with one row per span and the details of the selected span.
import type { Span, TraceResponse } from '../api/types';
import { fill, h, region, type Child } from '../dom/element';
import * as format from '../dom/format';
import { button, copy, field, keyValues } from '../dom/parts';
import { buildSpanTree } from './tree';
import { routeOf, routeOfPodLines } from '../shell/router';
import { save } from '../shell/save';
import { rangeToArg } from '../timewindow';
import { runsOf } from './fold';
import { asOtlp } from './otlp';
import { profileLinks, rangeOf, waitedIn } from './profiles';
import { SpanList } from './span_list';
import { HUES, axisOf, header, hues, spanRow, type Axis } from './span_row';
import { selfTimeByService, timeSpans, type Timed } from './timing';

/** The lines of a trace may be a little earlier or later than its spans. */
const EDGE_MS = 1_000;

export function waterfall(
  response: TraceResponse,
  wanted: string,
  chosen: (span: string) => void,
  release: Child,
  decision: Child,
): HTMLElement {
  const axis = axisOf(response.spans);
  const spans = timeSpans(buildSpanTree(response.spans), axis.start_ns);
  const hue = hues(spans);
  const failed = spans.filter(hasFailed).length;
  const services = selfTimeByService(spans);
  const details = h('div.spand', { testid: 'span-details', ...region('Selected span') });
  const open = (p: Timed) => {
    fill(details, spanDetails(p, axis));
    list.mark(p);
  };
  const runs = runsOf(spans);
  for (const [head, run] of runs) if (run.some((p) => p.span.span_id === wanted)) runs.delete(head);
  const folded = () => {
    const hidden = new Set([...runs.values()].flatMap((run) => run.slice(1)));
    return spans.filter((p) => !hidden.has(p));
  };
  const list = new SpanList(
    (p) => spanRow(p, axis, hue(p.span.service), runs.get(p)),
    (p) => {
      if (runs.delete(p)) list.show(folded());
      open(p);
      chosen(p.span.span_id);
    },
  );
  list.show(folded());
  const first = spans.find((p) => p.span.span_id === wanted) ?? spans.findLast(hasFailed) ?? spans[0];
  // The list can be scrolled only after the caller has attached it to the document.
  if (first) queueMicrotask(() => open(first));
  const logs = h(
    'a.btn',
    { href: routeOf('logs', { trace_id: response.trace_id, at: timeOf(axis) }) },
    response.logs ? `Logs of this trace (${format.int(response.logs)})` : 'Logs of this trace',
  );
  return h(
    'div.pad.trace',
    h(
      'div.head',
      h('h2', spans[0]?.span.name ?? 'No spans'),
      h(
        'span.note',
        `${format.dur(axis.length_s)}, ${format.counted(spans.length, 'span')}, ` +
          `${format.counted(services.length, 'service')}`,
      ),
      failed ? h('span.risk', `${failed} failed`) : null,
    ),
    h(
      'div.row.id',
      h('code.dim', response.trace_id),
      button('Copy', () => copy(response.trace_id), 'ghost'),
      logs,
      button('Save OTLP', () => save(`trace-${response.trace_id}.json`, asOtlp(response))),
      release,
    ),
    decision,
    tools(spans, list, () => runs.clear()),
    h(
      'div.legend',
      { testid: 'time-by-service' },
      h('span.dim', 'Self time'),
      services
        .slice(0, HUES)
        .map(([name, s]) =>
          h('span', h('span.sw.cat', { style: { '--cat': hue(name) } }), `${format.shown(name)} ${format.dur(s)}`),
        ),
    ),
    h('div.waterfall', { testid: 'waterfall' }, header(axis), list.el),
    details,
  );
}

/** Returns the time of the trace, to which a link must move the time window if that does not contain it. */
function timeOf({ start_ns, length_s }: Axis): string {
  const start_ms = format.nanosToMs(start_ns);
  return rangeToArg([start_ms - EDGE_MS, start_ms + length_s * 1000 + EDGE_MS]);
}

const hasFailed = (p: Timed) => p.span.status === 'error';

/** `unfold` is called before the spans are narrowed. */
function tools(spans: readonly Timed[], list: SpanList, unfold: () => void): HTMLElement {
  let isCritical = false;
  let texts: string[] | undefined;
  const found = h('span.dim', { role: 'status' });
  const narrow = () => {
    texts ??= spans.map(({ span }) =>
      [
        span.name,
        span.service,
        span.span_id,
        span.status_message,
        ...Object.entries(span.attributes).map(([k, v]) => `${k}=${show(v)}`),
      ]
        .join(' ')
        .toLowerCase(),
    );
    const words = search.input.value.toLowerCase().split(/\s+/);
    const kept = spans.filter(
      (p, i) => (p.critical || !isCritical) && words.every((word) => texts?.[i]?.includes(word)),
    );
    unfold();
    list.show(kept);
    fill(found, kept.length < spans.length && format.counted(kept.length, 'span'));
  };
  const search = field('Search spans', '', narrow, 'span-search');
  const critical = button('Critical path', () => {
    critical.setAttribute('aria-pressed', String((isCritical = !isCritical)));
    narrow();
  });
  return h(
    'div.row',
    search.el,
    spans.some(hasFailed) && button('Next error', () => list.next(hasFailed)),
    critical,
    found,
  );
}

function spanDetails(p: Timed, axis: Axis): Child {
  const { span } = p;
  const { instance } = span;
  const length_s = format.nanosBetween(span.start_ns, span.end_ns);
  const failed = span.status === 'error';
  const facts: [string, Child, string?][] = [
    ['start', `+${format.dur(format.nanosBetween(axis.start_ns, span.start_ns))}`],
    ['duration', format.dur(length_s)],
    ['self time', format.dur(p.self)],
    ['status', failed ? 'error' : span.status, failed ? 'risk' : ''],
    ['kind', span.kind],
    ['scope', span.scope || 'none'],
    ['span ID', h('code', span.span_id)],
    ['parent', span.parent_id ? [h('code', span.parent_id), p.orphan ? ' (not received)' : ''] : 'none (root span)'],
  ];
  return [
    h(
      'div.head',
      h('h2', span.name),
      h('span.note', span.service),
      failed && span.status_message ? h('span.risk', span.status_message) : null,
      h('a.btn.push', { href: routeOf('logs', { q: span.span_id, at: timeOf(axis) }) }, 'Logs of this span'),
      instance &&
        'pod' in instance &&
        h('a.btn', { href: routeOfPodLines(instance.namespace, instance.pod, rangeOf(span)) }, 'Pod logs at this time'),
      profileLinks(span),
    ),
    waitedIn(span, p.self),
    h(
      'div.cols',
      h('div.c6', keyValues(facts)),
      h('div.c6', attributes('Attributes', span.attributes), attributes('Resource', span.resource)),
    ),
    span.events.length
      ? [h('h3.fh', `Events (${span.events.length})`), span.events.slice(0, 50).map((e) => event(e, axis))]
      : null,
  ];
}

function event(e: Span['events'][number], axis: Axis): HTMLElement {
  return h(
    'div.ev',
    h('time', `+${format.dur(format.nanosBetween(axis.start_ns, e.ts_ns))}`),
    h('div', h('b', e.name), keyValues(Object.entries(e.attributes).map(([k, v]) => [k, show(v)] as const))),
  );
}

function attributes(title: string, values: Record<string, unknown>): Child {
  const entries = Object.entries(values);
  return entries.length ? [h('h3.fh', title), keyValues(entries.map(([k, v]) => [k, show(v)] as const))] : null;
}

const show = (value: unknown) => (typeof value === 'string' ? value : (JSON.stringify(value) ?? ''));
