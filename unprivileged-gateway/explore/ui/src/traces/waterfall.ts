// The waterfall of one trace, with one row per span and the details of the selected span.
import type { Span, TraceResponse } from '../api/types';
import { fill, h, region, type Child } from '../dom/element';
import * as format from '../dom/format';
import { button, copy, field, keyValues } from '../dom/parts';
import { buildSpanTree, type Placed } from './tree';
import { routeOf, routeOfPodLines } from '../shell/router';
import { save } from '../shell/save';
import { rangeToArg } from '../timewindow';
import { runsOf, statementOf } from './fold';
import { asOtlp } from './otlp';
import { profileLinks, rangeOf, waitedIn } from './profiles';
import { SpanList } from './span_list';
import { selfTimeByService, timeSpans, type Timed } from './timing';

const INDENT_PX = 13;
const DEPTH_SHOWN = 12;
const HUES = 8;
/** The lines of a trace may be a little earlier or later than its spans. */
const EDGE_MS = 1_000;

interface Axis {
  start_ns: string;
  length_s: number;
}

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

function axisOf(spans: readonly Span[]): Axis {
  let start = '';
  let end = '';
  const earlier = (a: string, b: string) => format.nanosBetween(a, b) > 0;
  for (const s of spans) {
    if (/^\d{1,20}$/.test(s.start_ns) && (!start || earlier(s.start_ns, start))) start = s.start_ns;
    if (/^\d{1,20}$/.test(s.end_ns) && (!end || earlier(end, s.end_ns))) end = s.end_ns;
  }
  return { start_ns: start || '0', length_s: Math.max(1e-9, format.nanosBetween(start || '0', end || '0')) };
}

/** Assigns a colour to each service in order of appearance. */
function hues(placed: readonly Placed[]): (service: string) => string {
  const order = [...new Set(placed.map((p) => p.span.service))];
  return (service) => `var(--c${(order.indexOf(service) % HUES) + 1})`;
}

function header(axis: Axis): HTMLElement {
  const label = (share: number) => h('span', share ? format.dur(axis.length_s * share) : '0');
  return h('div.wf.wfh', h('span.nm', 'Span'), h('span.ax', [0, 0.25, 0.5, 0.75, 1].map(label)));
}

/** `run` has the equal spans for which the row stands. Selecting it shows them all. */
function spanRow(p: Placed, axis: Axis, color: string, run?: readonly Placed[]): HTMLElement {
  const { span } = p;
  const failed = span.status === 'error';
  const length_s = format.nanosBetween(span.start_ns, (run?.at(-1) ?? p).span.end_ns);
  const name = run ? `${format.int(run.length)} × ${statementOf(p) || span.name}` : span.name;
  const left = share(format.nanosBetween(axis.start_ns, span.start_ns), axis);
  const wide = Math.min(100 - left, share(length_s, axis));
  const words = `${format.dur(length_s)}${failed && span.status_message ? `  ${span.status_message}` : ''}`;
  return h(
    'button.wf',
    {
      tabindex: '-1',
      class: failed ? 'err' : '',
      'aria-pressed': 'false',
      style: { '--cat': color },
      'data-span': span.span_id,
    },
    h(
      'span.nm',
      { style: { 'padding-left': `${Math.min(p.depth, DEPTH_SHOWN) * INDENT_PX}px` } },
      h('span.sw.cat'),
      h('span', failed ? h('span.vh', 'failed ') : null, name, ' ', h('span.dim', span.service)),
    ),
    h('span.ax', h('i', { style: { left: `${left}%`, width: `${wide}%` } }), barLabel(words, left, wide, failed)),
  );
}

const share = (seconds: number, axis: Axis) => Math.max(0, Math.min(100, (seconds / axis.length_s) * 100 || 0));

/** Places the label to the right of the bar if it fits, otherwise to the left, otherwise inside. */
function barLabel(words: string, left: number, wide: number, failed: boolean): HTMLElement {
  const need = Math.min(60, 8 + words.length * 1.6);
  const end = left + wide;
  if (100 - end > need)
    return h('b', { class: failed ? 'risk' : '', style: { left: `${end}%`, 'max-width': `${100 - end}%` } }, words);
  if (left > need)
    return h('b', { class: failed ? 'risk' : '', style: { right: `${100 - left}%`, 'max-width': `${left}%` } }, words);
  return h('b.in', { style: { right: `${100 - end}%`, 'max-width': `${wide}%` } }, words);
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
