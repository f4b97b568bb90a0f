// The WAL between the sources and the destinations: a bar that fills up, and a line with the backlog and the forecast.
import type { StatusResponse } from '../api/types';
import type { PageContext } from '../app';
import { setClass, h, text } from '../dom/element';
import * as format from '../dom/format';
import { REFUSED_FROM, fullest, secondsToFull, secondsToRefusal, walRatesOf, type WalRates } from '../fill_rate';
import { walState } from '../problems';
import { isView, keepsLocal } from '../status';
import type { Part } from './page';

export function walBar({ app }: PageContext): Part & { caption: HTMLElement } {
  const level = h('i');
  const limit = h('b', { style: { '--at': `${REFUSED_FROM * 100}%` }, title: 'Senders are refused from here on' });
  const el = h(
    'div.walbar',
    { role: 'meter', 'aria-label': 'Fill of the write-ahead log', testid: 'wal-bar' },
    level,
    limit,
  );
  const backlog = h('span');
  const forecast = h('span');
  const caption = h('p.walcaption', { testid: 'gauge' }, backlog, ' ', forecast);

  return {
    el,
    caption,
    update(status) {
      const percent = Math.min(100, Math.round(fullest(status) * 100));
      level.style.setProperty('--at', `${percent}%`);
      el.setAttribute('aria-valuenow', String(percent));
      el.dataset['state'] = walState(status);

      text(backlog, backlogOf(app.history.last('waiting_bytes'), status));
      text(forecast, `${forecastOf(status, walRatesOf(status, app.history))}.`);
      setClass(forecast, walState(status) === 'risk' ? 'risk' : '');
    },
  };
}

function backlogOf(waiting: number, status: StatusResponse): string {
  const size = format.size(status.storage.max_bytes);
  if (!(waiting > 0)) return `No backlog in the WAL of ${size}.`;

  const oldest_s = Math.max(
    0,
    ...status.destinations.filter((d) => !isView(d)).map((d) => d.waiting.oldest_age_s ?? 0),
  );
  const share = format.percent(fullest(status), 0);
  const backlog = `${format.bytes(waiting)} backlog, oldest record ${format.dur(oldest_s)}`;
  return `${backlog}. The WAL of ${size} is ${share} full.`;
}

function forecastOf(status: StatusResponse, rates: WalRates): string {
  const full_s = secondsToFull(status, rates);
  if (status.storage.state === 'closed' || full_s === 0) return 'New records are refused';
  if (keepsLocal(status)) return 'No destination is configured; data goes only to the local view';
  if (Number.isFinite(full_s)) return `Full in ${format.dur(full_s)} at this rate`;

  const outage_s = secondsToRefusal(status, rates.inflow_bps);
  if (!Number.isFinite(outage_s)) return 'Almost no data is arriving';
  return `Space for ${format.dur(outage_s)} if all destinations go down`;
}
