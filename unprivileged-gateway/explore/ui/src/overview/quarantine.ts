// Lists the records that destinations have rejected, with the reasons and a button that sends them again.
//
// The section is hidden while the quarantine is empty. The gateway reads the list from disk, so it is requested only
// when the record count changes.
import { getJson, postJson } from '../api/client';
import type { QuarantineResponse, QuarantineItem, QuarantineReplayResponse } from '../api/types';
import type { PageContext } from '../app';
import { fill, h, region, text } from '../dom/element';
import * as format from '../dom/format';
import { button, head } from '../dom/parts';
import { errorNotice } from '../placeholders';
import type { Part } from './page';

const ROWS = 20;
const COLUMNS = ['Rejected at', 'Destination', 'Reason', 'Message', 'Labels'];

export function quarantine({ scope }: PageContext): Part {
  const el = h('section.sec', { testid: 'quarantine' });
  const note = h('span');
  const reported = h('div.said', { role: 'status' });
  const rows = h('tbody');
  const replayButton = button('Send again', () => void send());
  const table = h(
    'table.quarantine',
    h(
      'thead',
      h(
        'tr',
        COLUMNS.map((name) => h('th', name)),
        h('th.r', 'Records'),
      ),
    ),
    rows,
  );
  const inside = [head('Quarantine', note, replayButton), reported, h('div.tw', region('Quarantine'), table)];
  let lastCount = 0;

  const load = async () => {
    try {
      const response = await getJson<QuarantineResponse>('wal/quarantine', { limit: ROWS }, scope.signal);
      const more =
        response.total > response.items.length ? `; the newest ${response.items.length} items are shown` : '';
      text(
        note,
        `${format.counted(response.records, 'record')} in ${format.counted(response.total, 'item')}, ` +
          `kept until sent again${more}`,
      );
      fill(rows, response.items.map(row));
      // Keep the result of a replay visible even if it emptied the quarantine.
      if (response.total || reported.childElementCount) fill(el, inside);
      else fill(el);
      replayButton.disabled = response.total === 0;
    } catch (cause) {
      if (!scope.signal.aborted)
        fill(
          el,
          errorNotice(cause, () => void load()),
        );
    }
  };

  const send = async () => {
    replayButton.disabled = true;
    fill(reported, h('p.dim', 'Sending, oldest first\u2026'));
    try {
      const response = await postJson<QuarantineReplayResponse>('wal/quarantine/replay', {}, scope.signal);
      fill(reported, response.destinations.map(outcome));
    } catch (cause) {
      if (!scope.signal.aborted) fill(reported, errorNotice(cause));
    }
    if (!scope.signal.aborted) await load();
  };

  return {
    el,
    update(status) {
      const now = status.quarantine?.records ?? 0;
      if (now !== lastCount) void load();
      lastCount = now;
    },
  };
}

function row(item: QuarantineItem): HTMLElement {
  return h(
    'tr',
    { testid: 'quarantined' },
    h('td', format.time(item.at_ms)),
    h('td', item.destination),
    h('td', item.reason),
    h('td.wrap', format.shown(item.text)),
    h('td.mono.wrap', format.shown(item.labels)),
    h('td.r', { 'data-unit': item.records === 1 ? ' record' : ' records' }, format.int(item.records)),
  );
}

function outcome(one: QuarantineReplayResponse['destinations'][number]): HTMLElement {
  const remaining = one.refused + one.left;
  const rest = remaining
    ? `; ${format.int(one.refused)} rejected again, ${format.int(one.left)} not attempted: ` +
      format.shown(one.why ?? '')
    : '';
  return h('p', h('b', one.destination), ` ${format.counted(one.sent, 'item')} sent${rest}`);
}
