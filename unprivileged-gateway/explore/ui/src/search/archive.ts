// The choice of an archive as the source of Logs or Traces, and what a search has read of it.
//
// An archive is only searched, so these pages then have no counts, no fields and no new records.
import { saved } from '../api/saved';
import type { ArchiveRead } from '../api/types';
import type { PageContext } from '../app';
import { h } from '../dom/element';
import * as format from '../dom/format';
import { readRoute, routeOf } from '../shell/router';

/** The lines around a line, and the spans of a trace, are looked for this far beyond the known time. */
export const ARCHIVE_MARGIN_MS = 3_600_000;

/** Returns nothing if the gateway has no archive. A choice opens the page anew, with the same search. */
export function sourceChoice({ app }: PageContext, chosen: string): HTMLElement | null {
  const archives = app.status()?.destinations.filter((it) => it.kind === 'archive' && it.configured) ?? [];
  const names = [...new Set([chosen, ...archives.map((it) => it.name)])].filter(Boolean).sort();
  if (!names.length || saved) return null;
  const open = (): void => {
    const { page, args } = readRoute();
    const selections = { line: '', around: '', view: '', id: '', span: '' };
    location.hash = routeOf(page, { ...Object.fromEntries(args), ...selections, archive: select.value });
  };
  const select = h(
    'select',
    { 'aria-label': 'Source', onchange: open },
    h('option', { value: '' }, 'On the nodes'),
    names.map((name) => h('option', { value: name, selected: name === chosen }, `Archive ${format.shown(name)}`)),
  );
  return h('div.choose', select);
}

/** Adds a later page to the earlier ones. Its bytes include theirs. */
export function readSoFar(earlier: ArchiveRead | null | undefined, later: ArchiveRead): ArchiveRead {
  const skipped = new Map([...(earlier?.skipped ?? []), ...later.skipped].map((object) => [object.name, object]));
  return {
    ...later,
    skipped: [...skipped.values()],
    more_skipped: Math.max(earlier?.more_skipped ?? 0, later.more_skipped),
    has_gaps: later.has_gaps || earlier?.has_gaps === true,
  };
}

export const readText = ({ bytes, limit }: ArchiveRead): string =>
  `Read ${format.size(bytes)} of the archive${limit ? `; a search stops at ${format.size(limit)}` : ''}.`;

const OBJECTS_SHOWN = 3;

export function skippedNotice({ skipped, more_skipped, has_gaps }: ArchiveRead): HTMLElement | null {
  if (!skipped.length) return null;
  const effect = has_gaps ? ', so records may be missing' : '';
  return h(
    'div.banner.nodes',
    { testid: 'skipped-objects' },
    h('b', `Skipped ${format.counted(skipped.length + more_skipped, 'object')}${effect}.`),
    h(
      'span',
      skipped.slice(0, OBJECTS_SHOWN).map(({ name, why }) => `${format.shown(name)}: ${format.shown(why)}. `),
    ),
  );
}
