// Says how the traces that a user has selected differ from the normal ones, by the method that describes an incident.
import { getJson, type Query } from '../api/client';
import type { Cause, SelectionResponse } from '../api/types';
import { fill, h, type Child } from '../dom/element';
import * as format from '../dom/format';
import { errorNotice } from '../placeholders';
import { named } from '../services/figures';
import { evidenceOf, linesOf } from '../services/incidents';

const DIFFERENCES_MAX = 3;

function result({ selected, compared, differences }: SelectionResponse): Child {
  if (!selected) return h('p.dim', 'The selection has no traces.');

  const entry = (cause: Cause) =>
    h('div.difference', h('b', named(cause.text)), linesOf(cause), h('div.row.evidence', evidenceOf(cause)));
  const part = compared < selected ? `, of which the ${format.int(compared)} with the most frequent names are` : '';
  return [
    h('p.dim', `${format.counted(selected, 'trace')}${part} compared with the normal ones of the same name.`),
    differences.slice(0, DIFFERENCES_MAX).map(entry),
    differences.length === 0 && h('p', 'No difference from the earlier or the faster traces was found.'),
  ];
}

export class SelectionDifferences {
  readonly el = h('section.pad.selection', { hidden: true, 'aria-label': 'What differs', 'aria-live': 'polite' });

  /** Hides the result if `query` is null. */
  async show(query: Query | null, signal: AbortSignal): Promise<void> {
    this.el.hidden = !query;
    if (!query) return;

    fill(this.el, h('p.dim', 'Comparing the selected traces with normal ones…'));
    try {
      fill(this.el, result(await getJson<SelectionResponse>('search/selection', query, signal)));
    } catch (cause) {
      if (!signal.aborted) fill(this.el, errorNotice(cause));
    }
  }
}
