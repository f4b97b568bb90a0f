// Compares two versions of a service, or the time range with an earlier one. It reads the stored records of both, so it
// loads only on request, or if the range has a deploy.
import { ApiError, getJson, type Query } from '../api/client';
import type { Change, ChangeKind, ChangesResponse, ComparedSide } from '../api/types';
import type { PageContext } from '../app';
import { fill, h, type Child } from '../dom/element';
import * as format from '../dom/format';
import { head, segments, type Segments } from '../dom/parts';
import { refill, table, type Column } from '../dom/table';
import { dimmed, errorNotice } from '../placeholders';
import { coverageNotice } from '../search/status';
import { routeOf } from '../shell/router';
import { rangeToArg } from '../timewindow';
import { ms, named, none, to } from './figures';

const WAIT_MS = 60_000;
const DAY_MS = 86_400_000;
const CHOICES = [
  ['versions', 'Last deploy'],
  ['before', 'The range before'],
  ['day', 'A day earlier'],
] as const;
const KINDS: Record<ChangeKind, string> = {
  figure: 'requests',
  status: 'status',
  exception: 'exception',
  pattern: 'log pattern',
  call: 'calls to',
  statement: 'statement',
  function: 'CPU in',
  memory: 'memory of',
};

function amount(value: number, unit: Change['unit']): Child {
  const texts: Record<Change['unit'], string> = {
    per_request: `${format.num(value)} per request`,
    per_second: `${format.num(value)}/s`,
    ms_per_request: `${ms(value)} per request`,
    ms_per_second: `${ms(value)}/s`,
    ms: ms(value),
    bytes: format.bytes(value),
    share: format.percent(value),
  };
  return value ? texts[unit] : none();
}

function factor({ before, after }: Change): Child {
  if (!before || !after) return after ? h('span.wait', 'new') : before ? 'gone' : none();
  return `${(after / before).toFixed(1)} ×`;
}

const describe = ({ version, from_ms, to_ms, requests }: ComparedSide): Child => [
  version && ['version ', h('b', named(version)), ', '],
  `${format.interval([from_ms, to_ms])}, ${format.counted(requests, 'request')}`,
];

function result(service: string, { before, after, figures, changes, notes, searched }: ChangesResponse): Child {
  const label = (change: Change) => {
    const side = change.after ? after : before;
    const time = rangeToArg([side.from_ms, side.to_ms]);
    const text = h('span.mono', named(change.name));
    const { traces_search, lines_search, pattern } = change;
    if (traces_search) return to(routeOf('traces', { service, q: traces_search, at: time }), text);
    if (lines_search || pattern)
      return to(
        routeOf('logs', { service, q: lines_search, pattern, pattern_text: pattern && change.name, at: time }),
        text,
      );
    return change.kind === 'function' ? to(routeOf('profiles', { service, q: change.name, time }), text) : text;
  };
  const columns: Column<Change>[] = [
    ['What', (c) => h('span.statement', { title: c.name }, h('span.dim', KINDS[c.kind]), ' ', label(c)), 'lead'],
    ['Before', (c) => amount(c.before, c.unit), 'r'],
    ['After', (c) => amount(c.after, c.unit), 'r'],
    ['Change', factor, 'r'],
  ];
  return [
    h('p.t2', 'Before: ', describe(before), '. After: ', describe(after), '.'),
    coverageNotice(searched),
    figures.length > 0 && table('Changes', columns, [...changes, ...figures]),
    figures.length > 0 && changes.length === 0 && h('p.dim', 'Nothing else has changed by more than chance.'),
    notes.map((note) => h('p.dim', note)),
  ];
}

export class Changes {
  readonly el: HTMLElement;
  readonly #result = h('div.tw');
  readonly #choices: Segments<string>;
  readonly #nextSignal: () => AbortSignal;
  /** The chosen comparison, or an empty string. */
  choice: string;

  constructor(
    private readonly context: PageContext,
    private readonly name: string,
    changed: () => void,
  ) {
    this.choice = context.args.get('compare') ?? '';
    this.#nextSignal = context.scope.successiveSignals();
    this.#choices = segments<string>('Compare with', CHOICES, this.choice, (choice) => {
      this.choice = choice;
      changed();
      void this.#load();
    });
    const heading = head(
      'What changed',
      'statuses, exceptions, patterns, calls, statements, functions and memory',
      this.#choices.el,
    );
    this.el = h('section.sec', { 'aria-label': 'What changed' }, heading, this.#result);
    context.scope.add(context.app.time.changed.on(() => void this.#load()));
    void this.#load();
  }

  /** Compares the last two versions, unless the user has chosen a comparison. */
  showDeploy(): void {
    if (this.choice) return;
    this.#choices.set((this.choice = 'versions'));
    void this.#load();
  }

  async #load(): Promise<void> {
    const signal = this.#nextSignal();
    if (!this.choice) return fill(this.#result, h('p.dim', 'This range has no deploy. Choose a time to compare with.'));
    const [from_ms = 0, to_ms = 0] = this.context.app.time.bounds().map(Math.round);
    const earlier = (by_ms: number): Query => ({ before_from_ms: Math.max(0, from_ms - by_ms) });
    const compared = this.choice === 'versions' ? {} : earlier(this.choice === 'day' ? DAY_MS : to_ms - from_ms + 1);
    const query = { name: this.name, from_ms, to_ms, ...compared, wait_ms: WAIT_MS };
    try {
      const response = await dimmed(this.#result, getJson<ChangesResponse>('service/changes', query, signal));
      const hasNoDeploy = this.choice === 'versions' && !response.after.version;
      const note = 'This range has fewer than two values of service.version, so it is compared with the range before.';
      refill(this.#result, hasNoDeploy && h('p.dim', note), result(this.name, response));
    } catch (cause) {
      if (signal.aborted) return;
      const isMissing = cause instanceof ApiError && cause.kind === 'missing';
      fill(this.#result, isMissing ? h('p.dim', cause.message) : errorNotice(cause));
    }
  }
}
