// The levels and services of the matching lines, with their counts. Clicking one toggles its filter.
import type { LogsResponse } from '../api/types';
import { fill, h } from '../dom/element';
import * as format from '../dom/format';

export interface Choice {
  q: string;
  level: Set<string>;
  service: Set<string>;
  trace_id: string;
  namespace: string;
  pod: string;
  /** The `filter` of a pattern, and its text. */
  pattern: string;
  pattern_text: string;
}

export const LEVELS = ['error', 'warn', 'info', 'debug'];
const SERVICES_SHOWN = 40;

const split = (text: string | null) => new Set((text ?? '').split(',').filter(Boolean));

export function emptyChoice(args: URLSearchParams): Choice {
  return {
    q: args.get('q') ?? '',
    level: split(args.get('level')),
    service: split(args.get('service')),
    trace_id: args.get('trace_id') ?? '',
    namespace: args.get('namespace') ?? '',
    pod: args.get('pod') ?? '',
    pattern: args.get('pattern') ?? '',
    pattern_text: args.get('pattern_text') ?? '',
  };
}

/** Maps a level to one of the four that have a colour. Unknown levels count as info. */
export function levelClass(level: string): string {
  const l = level.toLowerCase();
  if (l === 'fatal' || l === 'critical' || l === 'error') return 'error';
  if (l === 'warn' || l === 'warning') return 'warn';
  return l === 'debug' || l === 'trace' ? 'debug' : 'info';
}

export class Facets {
  readonly el = h('div.facet');
  #counts: LogsResponse['facets'] = { level: {}, service: {} };

  constructor(
    private readonly choice: () => Choice,
    private readonly choose: (change: Partial<Choice>) => void,
  ) {}

  setData(facets: LogsResponse['facets']): void {
    this.#counts = facets;
    this.draw();
  }

  draw(): void {
    const focused =
      document.activeElement instanceof HTMLElement && this.el.contains(document.activeElement)
        ? document.activeElement.dataset['key']
        : undefined;
    const { level, service } = this.choice();
    const levels = Object.keys(this.#counts.level).concat(LEVELS, [...level]);
    const order = [...new Set(levels)].sort(
      (a, b) => LEVELS.indexOf(levelClass(a)) - LEVELS.indexOf(levelClass(b)) || LEVELS.indexOf(b) - LEVELS.indexOf(a),
    );
    const services = [...new Set([...Object.keys(this.#counts.service), ...service])].sort(
      (a, b) => (this.#counts.service[b] ?? 0) - (this.#counts.service[a] ?? 0),
    );
    fill(
      this.el,
      h('h2.fh', 'Level'),
      order.map((v) => this.#row('level', v, level, `--lv-${levelClass(v)}`)),
      h('h2.fh', 'Service'),
      services.slice(0, SERVICES_SHOWN).map((v) => this.#row('service', v, service)),
      services.length ? null : h('p.dim.none', 'none yet'),
      services.length > SERVICES_SHOWN
        ? h('p.dim.none', `and ${format.int(services.length - SERVICES_SHOWN)} more; filter by name`)
        : null,
    );
    if (focused) this.el.querySelector<HTMLElement>(`[data-key="${CSS.escape(focused)}"]`)?.focus();
  }

  #row(kind: 'level' | 'service', value: string, on: Set<string>, color?: string): HTMLElement {
    const toggle = () => {
      const next = new Set(on);
      if (!next.delete(value)) next.add(value);
      this.choose({ [kind]: next });
    };
    return h(
      'button.pick',
      { 'aria-pressed': String(on.has(value)), 'data-key': `${kind} ${value}`, onclick: toggle },
      h('span.a', color ? h('span.sw', { style: { background: `var(${color})` } }) : null, h('span', value || 'none')),
      h('span.b', format.num(this.#counts[kind][value] ?? 0)),
    );
  }
}
