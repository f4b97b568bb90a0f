// Previews the effect of a new configuration without applying it.
import { postJson } from '../api/client';
import type { DiffResponse, KeyChange } from '../api/types';
import { fill, h, type Child } from '../dom/element';
import * as format from '../dom/format';
import { button } from '../dom/parts';
import { table } from '../dom/table';
import { showEffect } from '../usage/effect';

const TARGETS_SHOWN = 100;

export function changeTable(changes: readonly KeyChange[]): HTMLElement {
  return table(
    'Changes',
    [
      ['Key', (c) => h('code', c.path), 'lead'],
      ['Active', (c) => c.old ?? '–'],
      ['New', (c) => c.new ?? '–'],
      ['Takes effect', (c) => (c.needs_restart ? h('span.wait', 'on restart') : 'on reload')],
    ],
    changes,
  );
}

export function preview(signal: AbortSignal): HTMLElement {
  const input = h('textarea.raw', {
    rows: 12,
    spellcheck: 'false',
    'aria-label': 'New configuration',
    placeholder:
      'Paste the complete new file. If it uses environment variables, run this instead: gateway diff -c FILE',
  });
  const result = h('div.gap', { role: 'status', testid: 'config-diff' });
  const run = () =>
    void postJson<DiffResponse>('config/diff', {}, signal, { files: [['new.yaml', input.value]] }).then(
      (response) => fill(result, effects(response)),
      (cause: Error) => fill(result, h('pre.raw', cause.message)),
    );
  return h('details.preview', h('summary', 'Preview a change'), input, button('Show changes', run), result);
}

function effects(response: DiffResponse): Child {
  if (response.is_same) return 'No changes.';
  const targets = (title: string, urls: string[]) =>
    urls.length > 0 &&
    h('p.gap', h('b', `${title} (${format.int(urls.length)}): `), urls.slice(0, TARGETS_SHOWN).join(', '));
  return [
    response.changes.length
      ? changeTable(response.changes)
      : 'Only secrets, defaults, or values with a pending restart differ.',
    targets('New targets', response.targets_won),
    targets('Removed targets', response.targets_lost),
    response.drops.map((drop) =>
      h('p.gap', `${drop.by}: would drop ${format.int(drop.dropped)} of ${format.int(drop.of)}`),
    ),
    response.effect && showEffect(response.effect),
    response.notes.map((note) => h('p.dim.gap', note)),
  ];
}
