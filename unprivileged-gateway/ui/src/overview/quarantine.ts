// Quarantine: what destinations have refused permanently, why, and a way to send it again once the reason is gone.
//
// Shown only while it is not empty. The list is read from the disk, so it is requested when the number changes, not periodically.
import { getJson, postJson } from '../api/client';
import type { QuarantineAnswer, QuarantinedPiece, ReplayAnswer } from '../api/types';
import type { PageContext } from '../app';
import { fill, h, text } from '../dom/element';
import * as format from '../dom/format';
import { button, head } from '../dom/parts';
import { errorNotice } from '../placeholders';
import type { Part } from './page';

const ROWS = 20;
const COLUMNS = ['Refused', 'Destination', 'Reason', 'In its words', 'Labels'];

export function quarantine({ scope }: PageContext): Part {
  const el = h('section.sec', { 'data-testid': 'quarantine' });
  const note = h('span');
  const reported = h('div.said', { role: 'status' });
  const rows = h('tbody');
  const again = button('Send again', () => void send());
  const table = h(
    'table.quarantine',
    null,
    h(
      'thead',
      null,
      h(
        'tr',
        null,
        COLUMNS.map((name) => h('th', null, name)),
        h('th.r', null, 'Records'),
      ),
    ),
    rows,
  );
  const inside = [
    head('Quarantine', note, again),
    reported,
    h('div.tw', { tabindex: '0', role: 'region', 'aria-label': 'Quarantine' }, table),
  ];
  let held = 0;

  const load = async () => {
    try {
      const answer = await getJson<QuarantineAnswer>('wal/quarantine', { limit: ROWS }, scope.signal);
      const more = answer.total > answer.items.length ? `, the newest ${answer.items.length} are shown` : '';
      text(
        note,
        `${counted(answer.records, 'record')} in ${counted(answer.total, 'piece')}, kept until sent again${more}`,
      );
      fill(rows, answer.items.map(row));
      // A user who has just sent everything still wants to read what became of it.
      if (answer.total || reported.childElementCount) fill(el, inside);
      else fill(el);
      again.disabled = answer.total === 0;
    } catch (cause) {
      if (!scope.signal.aborted)
        fill(
          el,
          errorNotice(cause, () => void load()),
        );
    }
  };

  const send = async () => {
    again.disabled = true;
    fill(reported, h('p.dim', null, 'Sending, the oldest first\u2026'));
    try {
      const answer = await postJson<ReplayAnswer>('wal/quarantine/replay', {}, scope.signal);
      fill(reported, answer.destinations.map(outcome));
    } catch (cause) {
      if (!scope.signal.aborted) fill(reported, errorNotice(cause));
    }
    if (!scope.signal.aborted) await load();
  };

  return {
    el,
    update(status) {
      const now = status.quarantine?.records ?? 0;
      if (now !== held) void load();
      held = now;
    },
  };
}

const counted = (n: number, what: string) => `${format.int(n)} ${what}${n === 1 ? '' : 's'}`;

function row(piece: QuarantinedPiece): HTMLElement {
  return h(
    'tr',
    { 'data-testid': 'quarantined' },
    h('td', null, format.time(piece.at_ms)),
    h('td', null, piece.destination),
    h('td', null, piece.reason),
    h('td.wrap', null, format.shown(piece.text)),
    h('td.mono.wrap', null, format.shown(piece.labels)),
    h('td.r', { 'data-unit': piece.records === 1 ? ' record' : ' records' }, format.int(piece.records)),
  );
}

function outcome(one: ReplayAnswer['destinations'][number]): HTMLElement {
  const stays = one.refused + one.left;
  const rest = stays
    ? `; ${format.int(one.refused)} refused again, ${format.int(one.left)} not tried: ${format.shown(one.why ?? '')}`
    : '';
  return h('p', null, h('b', null, one.destination), ` ${counted(one.sent, 'piece')} sent${rest}`);
}
