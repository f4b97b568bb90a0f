// Shows how far a search has come, since when the nodes hold records, and which nodes did not respond.
import type { Searched } from '../api/types';
import type { Shade } from '../chart/axis';
import { fill, h, text, type Child } from '../dom/element';
import * as format from '../dom/format';
import { button } from '../dom/parts';
import { nodesNotice } from '../shell/nodes';
import { readText, skippedNotice } from './archive';

export interface Progress {
  searched: Searched;
  isRunning: boolean;
  followError?: string;
}

const startsOf = ({ nodes }: Searched) => nodes.flatMap((node) => node.held_since_ms ?? []);

/** Returns the time at which the oldest record of any node arrived, or Infinity if they hold none. */
export const heldSince = (searched: Searched): number => Math.min(...startsOf(searched));

/** Returns the part of a chart for which there are no results. A record may be older than its arrival. */
export const shadeOf = (searched: Searched, oldest_ms: number): Shade =>
  searched.has_more
    ? [searched.reached_ms || Infinity, 'not searched yet']
    : [Math.min(heldSince(searched), oldest_ms), 'not stored'];

/** Says what a count lacks, or returns nothing if it is complete. */
export function coverageNotice({ nodes, has_more, reached_ms, deleted_before_ms, unreadable }: Searched): Child {
  const sentences = [
    has_more && `The counts before ${format.stamp(reached_ms)} are too low, because counting took too long. `,
    deleted_before_ms !== null &&
      `The records before ${format.stamp(deleted_before_ms)} are no longer stored completely. `,
    unreadable > 0 && `Skipped ${format.counted(unreadable, 'damaged record')}.`,
  ].filter(Boolean);
  return [
    nodesNotice(nodes),
    sentences.length > 0 && h('div.banner.nodes', { testid: 'coverage' }, h('span', sentences)),
  ];
}

export class SearchStatus {
  readonly #missing = h('div', { role: 'status' });
  readonly #words = h('span');
  #act: (() => void) | undefined;
  readonly #button = button('', () => this.#act?.(), 'ghost');
  readonly el = h(
    'div.searched',
    { hidden: true, testid: 'searched' },
    this.#missing,
    h('p.dim', this.#words, this.#button),
  );

  hide(): void {
    this.el.hidden = true;
  }

  /** `toggle` stops a search that is running, and continues one that is not. */
  show({ searched, isRunning, followError }: Progress, found = '', toggle?: () => void): void {
    const { has_more, reached_ms, unreadable, nodes, archive } = searched;
    this.el.hidden = false;
    const notice = archive ? skippedNotice(archive) : nodesNotice(nodes);
    // A screen reader announces every change of the notice.
    if ((notice?.textContent ?? '') !== this.#missing.textContent) fill(this.#missing, notice);
    const reached = reached_ms ? ` back to ${format.stamp(reached_ms)}` : '';
    const sentences = [
      isRunning
        ? `Searching${reached}…`
        : has_more
          ? `Searched${reached || ' nothing yet'}.`
          : 'Searched the whole range.',
      found,
      archive ? readText(archive) : nodes.length && heldText(searched),
      followError && `New records are not shown: ${followError}.`,
      unreadable && `Skipped ${format.counted(unreadable, 'damaged record')}.`,
    ];
    text(this.#words, sentences.filter(Boolean).join(' '));
    this.#act = toggle;
    this.#button.hidden = !toggle || !has_more;
    text(this.#button, isRunning ? 'Stop' : 'Search further');
  }
}

function heldText(searched: Searched): string {
  const starts = startsOf(searched);
  if (!starts.length) return 'Nothing is stored on disk.';
  const [first, whole] = [heldSince(searched), searched.deleted_before_ms ?? 0];
  const onAll = whole > first ? `, but completely only since ${format.stamp(whole)}` : '';
  return `Stored on ${format.counted(starts.length, 'node')} since ${format.stamp(first)}${onAll}.`;
}
