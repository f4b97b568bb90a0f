// Lists the fields of the matching records with their top values, and completes both in the search box.
import { getJson, type Query } from '../api/client';
import { saved } from '../api/saved';
import type { FieldValue, FieldValues, FieldsResponse } from '../api/types';
import { fill, h } from '../dom/element';
import * as format from '../dom/format';

const FIELDS_SHOWN = 60;
const OPEN_AT_FIRST = 3;
const VALUES_SHOWN = 5;
const COMPLETIONS_MAX = 30;
/** Matches the fields that an SDK adds to say where a record was made, rather than what has happened. */
const BOILERPLATE =
  /^((code|thread|process|telemetry|scope|otel|observed)[._]|otel[A-Z]|exception[._]stacktrace$|(severity_number|flags)$)/;
/** Matches the text before the term that is being typed, the name in that term, and its operator and value. */
const LAST_TERM = /^(.*?)([\p{L}_@][\p{L}\p{N}_.@/-]*)(?:(!?=|:)("[^"]*|\S*))?$/u;

/** Returns the searches that continue the last term of `text` with a known field or value. */
export function completions(text: string, fields: readonly FieldValues[]): string[] {
  const [, before = text, name = '', operator, value = ''] = LAST_TERM.exec(text) ?? [];
  if (!/(^|[\s(-])$/.test(before) || before.split('"').length % 2 === 0) return [];
  const begins = (known: string, typed: string) => known.toLowerCase().startsWith(typed.toLowerCase());

  if (operator === undefined)
    return fields.filter((field) => begins(field.name, name)).map((field) => `${before}${field.name}=`);
  const values = fields.find((field) => field.name === name)?.values ?? [];
  return values
    .filter((known) => known.term.startsWith(`${name}=`) && begins(known.value, value.replace(/^"/, '')))
    .map((known) => `${before}${name}${operator}${known.term.slice(name.length + 1)}`)
    .filter((completed) => completed !== text);
}

/** Returns the fields in the order of the list, each with whether it is open at first. */
export function arranged(fields: readonly FieldValues[]): [FieldValues, boolean][] {
  const isMinor = (field: FieldValues) => BOILERPLATE.test(field.name);
  const rank = (field: FieldValues) => (/^exception[._]type$/.test(field.name) ? -1 : Number(isMinor(field)));
  return [...fields]
    .sort((a, b) => rank(a) - rank(b))
    .map((field, at) => [field, at < OPEN_AT_FIRST && !isMinor(field) && 2 * field.distinct <= field.records]);
}

export interface FieldListOptions {
  records: 'lines' | 'spans';
  input: HTMLInputElement;
  /** These fields are omitted, because the page shows them in a list of its own. */
  omitted: readonly string[];
  /** Adds a term to the search. */
  narrow(term: string): void;
  loaded(response: FieldsResponse): void;
}

export class FieldList {
  readonly #list = h('div');
  readonly #options = h('datalist', { id: 'completions' });
  readonly el = h('div.fields', { testid: 'fields' }, this.#list, this.#options);
  /** The fields of every response, since those of a half-typed search would complete nothing. */
  readonly #known = new Map<string, FieldValues>();
  /** Whether the user has opened or closed a field, by its name. */
  readonly #isOpen = new Map<string, boolean>();

  constructor(private readonly o: FieldListOptions) {
    o.input.setAttribute('list', this.#options.id);
    o.input.addEventListener('input', () => this.#complete());
  }

  async load(query: Query, signal: AbortSignal): Promise<void> {
    if (saved) return;
    try {
      const response = await getJson<FieldsResponse>(
        'search/fields',
        { ...query, records: this.o.records },
        signal,
        false,
      );
      for (const field of response.fields)
        if (field.distinct >= (this.#known.get(field.name)?.distinct ?? 0)) this.#known.set(field.name, field);
      this.#draw(response);
      this.#complete();
      this.o.loaded(response);
    } catch (cause) {
      if (!signal.aborted) fill(this.#list, h('h2.fh', 'Fields'), h('p.dim.none', format.messageOf(cause)));
    }
  }

  #complete(): void {
    const searches = completions(this.o.input.value, [...this.#known.values()]).slice(0, COMPLETIONS_MAX);
    fill(
      this.#options,
      searches.map((value) => h('option', { value })),
    );
  }

  #draw({ fields, examined }: FieldsResponse): void {
    const shown = arranged(fields.filter((field) => !this.o.omitted.includes(field.name))).slice(0, FIELDS_SHOWN);
    const sample = `The shares are estimated from ${format.counted(examined, this.o.records.slice(0, -1))}.`;
    fill(
      this.#list,
      h('h2.fh', 'Fields'),
      shown.map(([field, isOpen]) => this.#field(field, isOpen)),
      h('p.dim.none', shown.length ? examined > 0 && sample : 'none yet'),
    );
  }

  #field({ name, records, distinct, values }: FieldValues, isOpenAtFirst: boolean): HTMLElement {
    const row = ({ value, term, records: count }: FieldValue) =>
      h(
        'button.pick',
        { title: `Only ${term}`, onclick: () => this.o.narrow(term) },
        h('span.a', h('span', format.shown(value))),
        h('span.b', format.percent(count / records, 0).replace('under ', '<')),
        h('span.m', h('i', { style: { width: `${(100 * count) / records}%` } })),
      );
    const summary = h(
      'summary.pick',
      { onclick: () => this.#isOpen.set(name, !details.open) },
      h('span.a', h('span', format.shown(name))),
      h('span.b', { title: format.counted(distinct, 'value') }, format.int(distinct)),
    );
    const rows = values.length ? values.slice(0, VALUES_SHOWN).map(row) : h('p.dim.none', 'The values are long.');
    const details = h('details', { open: this.#isOpen.get(name) ?? isOpenAtFirst }, summary, rows);
    return details;
  }
}
