// What another configuration would change; nothing is applied.
import { postJson } from '../api/client';
import type { DiffAnswer, KeyChange } from '../api/types';
import { fill, h, type Child } from '../dom/element';
import * as format from '../dom/format';
import { button } from '../dom/parts';
import { table } from '../dom/table';

const TARGETS_SHOWN = 100;

export function changeTable(changes: readonly KeyChange[]): HTMLElement {
  return table(
    'Changes',
    [
      ['Key', (c) => h('code', null, c.path), 'lead'],
      ['In force', (c) => c.old ?? '–'],
      ['New', (c) => c.new ?? '–'],
      ['Takes effect', (c) => (c.needs_restart ? h('span.wait', null, 'at a restart') : 'at a reload')],
    ],
    changes,
  );
}

export function preview(signal: AbortSignal): HTMLElement {
  const input = h('textarea.raw', {
    rows: 12,
    spellcheck: 'false',
    'aria-label': 'New configuration',
    placeholder: 'The whole new file. If it uses variables, run: gateway diff -c FILE',
  });
  const result = h('div.gap', { role: 'status', 'data-testid': 'config-diff' });
  const run = () =>
    void postJson<DiffAnswer>('config/diff', {}, signal, { files: [['new.yaml', input.value]] }).then(
      (answer) => fill(result, effects(answer)),
      (cause: Error) => fill(result, h('pre.raw', null, cause.message)),
    );
  return h(
    'details.preview',
    null,
    h('summary', null, 'Preview a change'),
    input,
    button('Show what would change', run),
    result,
  );
}

function effects(answer: DiffAnswer): Child {
  if (answer.is_same) return 'Nothing changes.';
  const targets = (title: string, urls: string[]) =>
    urls.length > 0 &&
    h('p.gap', null, h('b', null, `${title}, ${format.int(urls.length)}: `), urls.slice(0, TARGETS_SHOWN).join(', '));
  return [
    answer.changes.length
      ? changeTable(answer.changes)
      : 'Only secrets, defaults, or values that wait for a restart differ.',
    targets('New targets', answer.targets_won),
    targets('Lost targets', answer.targets_lost),
    answer.drops.map((drop) =>
      h('p.gap', null, `${drop.by}: would drop ${format.int(drop.dropped)} of ${format.int(drop.of)}`),
    ),
    answer.notes.map((note) => h('p.dim.gap', null, note)),
  ];
}
