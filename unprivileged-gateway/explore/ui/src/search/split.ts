// Splits the matching lines or requests of all nodes by the values of any field.
import { getJson, type Query } from '../api/client';
import type { CountGroup, CountResponse } from '../api/types';
import { fill, h, type Child } from '../dom/element';
import * as format from '../dom/format';
import { debounce, field } from '../dom/parts';
import { refill, table, trend, type Column } from '../dom/table';
import type { PageLifecycle } from '../page_lifecycle';
import { dimmed, errorNotice } from '../placeholders';
import { coverageNotice } from './status';
import { fieldTerm } from './terms';

const TYPING_MS = 400;
const COLUMNS = 24;

export interface SplitOptions {
  scope: PageLifecycle;
  records: 'lines' | 'requests';
  by: string;
  /** Returns the filters and the time range. */
  query(): Query;
  /** Returns the address of the records that also match a term. */
  routeOf(term: string): string;
  changed(): void;
}

export class Split {
  readonly #result = h('div.tw');
  readonly #field: ReturnType<typeof field>;
  readonly #nextSignal: () => AbortSignal;
  readonly el: HTMLElement;

  constructor(private readonly options: SplitOptions) {
    const typed = debounce(TYPING_MS, () => {
      if (options.scope.signal.aborted) return;
      options.changed();
      void this.load();
    });
    const example = options.records === 'lines' ? 'customer or status' : 'customer.id or service.version';
    this.#field = field(`Split by a field, such as ${example}`, options.by, typed, 'split-by');
    this.#nextSignal = options.scope.successiveSignals();
    this.el = h('div.split-by', { testid: 'split' }, this.#field.el, this.#result);
  }

  get by(): string {
    return this.#field.input.value.replace(/\s/g, '');
  }

  async load(): Promise<void> {
    const signal = this.#nextSignal();
    if (!this.by) return fill(this.#result);
    const query = { ...this.options.query(), records: this.options.records, by: this.by, columns: COLUMNS };
    try {
      const response = await dimmed(this.#result, getJson<CountResponse>('search/count', query, signal));
      refill(this.#result, this.#table(response));
    } catch (cause) {
      if (!signal.aborted) fill(this.#result, errorNotice(cause));
    }
  }

  #table({ by, groups, total, other, is_cut, searched }: CountResponse): Child {
    const noun = this.options.records === 'lines' ? 'line' : 'request';
    const label = ({ values }: CountGroup) => {
      const text = h('bdi', values.map((value) => (value ? format.shown(value) : '(none)')).join(', '));
      const term = values.map((value, at) => fieldTerm(by[at] ?? '', value)).join(' ');
      return values.every(Boolean) ? h('a.linklike', { href: this.options.routeOf(term) }, text) : text;
    };
    const duration = (ms: number | null) => format.dur((ms ?? NaN) / 1000);
    const ofRequests: Column<CountGroup>[] = [
      ['Failed', (g) => (g.failed ? h('span.risk', format.percent(g.failed / g.count)) : h('span.dim', '–')), 'r'],
      ['p50', (g) => duration(g.p50_ms), 'r'],
      ['p95', (g) => duration(g.p95_ms), 'r'],
      ['p99', (g) => duration(g.p99_ms), 'r'],
    ];
    const columns: Column<CountGroup>[] = [
      [by.join(', '), label, 'lead'],
      [noun === 'line' ? 'Lines' : 'Requests', (g) => format.int(g.count), 'r'],
      ['Share', (g) => format.percent(g.count / total.count), 'r'],
      ...(noun === 'line' ? [] : ofRequests),
      ['Over time', (g) => trend(g.columns, 'dim'), 'curve'],
    ];
    const notes = [
      `${format.counted(total.count, noun)} in all. `,
      other > 0 && `Other values account for ${format.int(other)}. `,
      is_cut && 'There are too many different values, so the rows may be too low.',
    ];
    return [coverageNotice(searched), groups.length > 0 && table('Split', columns, groups), h('p.dim', notes)];
  }
}
