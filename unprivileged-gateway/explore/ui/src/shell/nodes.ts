// The banner that names the nodes whose records are missing from a result.
import type { NodeAnswer } from '../api/types';
import { h } from '../dom/element';
import * as format from '../dom/format';

const REASONS_SHOWN = 3;
const NAMES_SHOWN = 20;

export const namesOf = (some: NodeAnswer[]): string =>
  some
    .slice(0, NAMES_SHOWN)
    .map((node) => format.shown(node.name))
    .join(', ') + (some.length > NAMES_SHOWN ? ` and ${format.int(some.length - NAMES_SHOWN)} more` : '');

export const missingOf = (nodes: NodeAnswer[]): NodeAnswer[] => nodes.filter((node) => node.error !== null);

/** Names the nodes that have an error, grouped by that error. Returns null if all nodes have responded. */
export function nodesNotice(nodes: NodeAnswer[], effect = 'The data of the other nodes is shown.'): HTMLElement | null {
  const missing = missingOf(nodes);
  if (!missing.length) return null;
  const reasons = [...new Set(missing.map((node) => node.error ?? ''))].slice(0, REASONS_SHOWN);
  const others = missing.filter((node) => !reasons.includes(node.error ?? ''));
  return h(
    'div.banner.nodes',
    { testid: 'missing-nodes' },
    h('b', `${format.int(missing.length)} of ${format.counted(nodes.length, 'node')} did not respond.`),
    h(
      'span',
      reasons.map((why) => `${namesOf(missing.filter((node) => node.error === why))}: ${format.shown(why)}. `),
      others.length > 0 && `${namesOf(others)}: other errors. `,
      effect,
    ),
  );
}
