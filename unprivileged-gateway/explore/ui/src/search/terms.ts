// Writes terms of a search, and shows how the gateway has understood one.
import { getJson } from '../api/client';
import type { FieldsResponse, SearchTerms } from '../api/types';
import { fill, h, type Child } from '../dom/element';
import * as format from '../dom/format';

export const SEARCH_HINT = 'timeout OR refused, status>=500, "a phrase", -health';

/** Returns the term that selects the records in which a field has exactly this value. */
export function fieldTerm(key: string, value: string): string {
  const phrase = `"${value.replace(/\\+$/, '').replaceAll('"', '\\"')}"`;
  if (!/^[\p{L}_@][\p{L}\p{N}_.@/-]*$/u.test(key)) return phrase;
  return `${key}=${/^[\p{L}\p{N}][\p{L}\p{N}_.@/-]*$/u.test(value) ? value : phrase}`;
}

/** Returns a search that needs both. */
export function withTerm(q: string, term: string): string {
  if (!/^\s*(\{\s*[\p{L}_][\p{L}\p{N}_.-]*\s*[=!]|[|!][=~]\s*["`])/u.test(q)) {
    return `${/\bOR\b/.test(q) ? `(${q})` : q} ${term}`.trim();
  }

  // In LogQL a term is a stage, and its value needs quotes.
  const [, minus, key, value = ''] = /^(-?)(?:([^"=\s]+)=)?(.*)$/s.exec(term) ?? [];
  const quoted = value.startsWith('"') ? value : `"${value}"`;
  return key ? `${q} | ${key}${minus ? '!=' : '='}${quoted}` : `${q} ${minus ? '!=' : '|='} ${quoted}`;
}

export class TermsLine {
  readonly el = h('p.terms.dim', { hidden: true, testid: 'terms' });
  /** The texts to highlight in the results. */
  highlights: string[] = [];
  #q = '';
  readonly #unknown = h('span');

  /** `choose` replaces the search. */
  constructor(
    private readonly records: 'lines' | 'spans',
    private readonly choose: (q: string) => void,
  ) {}

  /** A failure only hides the line, because the search itself reports it. */
  async show(q: string, signal: AbortSignal): Promise<void> {
    if (q === this.#q) return;
    fill(this.#unknown);
    const request = () => getJson<SearchTerms>('search/terms', { q, records: this.records }, signal);
    const terms = q.trim() ? await request().catch(() => null) : null;
    if (signal.aborted) return;
    this.#q = q;
    this.highlights = terms?.highlights ?? [];
    this.el.hidden = !terms?.description;
    const literal = terms?.literal;
    fill(
      this.el,
      `A ${this.records === 'lines' ? 'line' : 'span'} matches if: `,
      h('bdi.t2', format.shown(terms?.description ?? '')),
      literal && [' ', h('button.linklike', { onclick: () => this.choose(literal) }, 'Search for the text as it is')],
      terms?.mistake && [h('br'), h('bdi', format.shown(terms.mistake.replaceAll('`', '')))],
      this.#suggestion(terms?.respelled),
      !terms?.mistake && this.#unknown,
    );
  }

  /** Names a field of the search that no record has. */
  showUnknown({ unknown, respelled }: FieldsResponse): void {
    const sentence = unknown && h('bdi.wait', format.shown(unknown.replaceAll('`', '')));
    fill(this.#unknown, sentence && [h('br'), sentence, this.#suggestion(respelled)]);
  }

  #suggestion(search: string | null | undefined): Child {
    if (!search) return null;
    const choose = () => this.choose(search);
    return [
      ' Did you mean ',
      h('button.linklike', { testid: 'respelled', onclick: choose }, format.shown(search)),
      '?',
    ];
  }
}
