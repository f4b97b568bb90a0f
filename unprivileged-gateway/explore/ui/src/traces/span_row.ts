// The rows of a waterfall: each span as a bar on the time axis of its trace, in the colour of its service.
import type { Span } from '../api/types';
import { h } from '../dom/element';
import * as format from '../dom/format';
import { statementOf } from './fold';
import type { Placed } from './tree';

const INDENT_PX = 13;
const DEPTH_SHOWN = 12;
export const HUES = 8;

export interface Axis {
  start_ns: string;
  length_s: number;
}

export function axisOf(spans: readonly Span[]): Axis {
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
export function hues(placed: readonly Placed[]): (service: string) => string {
  const order = [...new Set(placed.map((p) => p.span.service))];
  return (service) => `var(--c${(order.indexOf(service) % HUES) + 1})`;
}

export function header(axis: Axis): HTMLElement {
  const label = (share: number) => h('span', share ? format.dur(axis.length_s * share) : '0');
  return h('div.wf.wfh', h('span.nm', 'Span'), h('span.ax', [0, 0.25, 0.5, 0.75, 1].map(label)));
}

/** `run` has the equal spans for which the row stands. Selecting it shows them all. */
export function spanRow(p: Placed, axis: Axis, color: string, run?: readonly Placed[]): HTMLElement {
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
      title: `${name} ${span.service}, ${words}`,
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

/** Places the label to the right of the bar if it fits, otherwise to the left, otherwise where it has most room. */
function barLabel(words: string, left: number, wide: number, failed: boolean): HTMLElement {
  const end = left + wide;
  const need = Math.min(8 + words.length * 1.6, Math.max(left, wide, 100 - end));
  if (100 - end >= need)
    return h('b', { class: failed ? 'risk' : '', style: { left: `${end}%`, 'max-width': `${100 - end}%` } }, words);
  if (left >= need)
    return h('b', { class: failed ? 'risk' : '', style: { right: `${100 - left}%`, 'max-width': `${left}%` } }, words);
  return h('b.in', { style: { right: `${100 - end}%`, 'max-width': `${wide}%` } }, words);
}
