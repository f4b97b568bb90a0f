// Summarises the gateway's health: whether all data is delivered, how large the backlog is, how long the disk space
// will last, and whether data was lost.
//
// Red is reserved for data that is lost or refused, or soon will be. A destination that is down while the WAL has space
// is amber. The functions are pure, so the status pill, the banner and the gauge always agree.
import type { DestinationStatus, Rejection, StatusResponse } from './api/types';
import * as format from './dom/format';
import type { State } from './dom/parts';

/** Recent rates of the WAL. A rate that is not yet known is NaN. */
export interface WalRates {
  /** The growth of the backlog in bytes per second, which is negative while it shrinks. */
  growth_bps: number;
  /** Received bytes per second, by signal. */
  inflow_bps: Partial<Record<string, number>>;
  /** Refused records per second. */
  refused_rps: number;
}

export interface Health {
  state: State;
  /** A few words for the status pill. */
  word: string;
  /** The first sentence of the banner, or empty when there is nothing to report. */
  lead: string;
  detail: string;
}

/** A backlog counts as a risk when the WAL will be full in less than this time. */
const SOON_S = 600;
/** The fraction of a signal's disk share at which senders are refused. It matches the store's `PUSH_REFUSED_FROM`. */
const REFUSED_FROM = 0.85;
const NODES_SHOWN = 3;
const YEAR_S = 365 * 86_400;
/** A backlog younger than this is normal. */
const CATCHING_UP_S = 10;

export const isView = (d: DestinationStatus) => d.kind === 'view';

/** Whether the local view is the only destination. */
export const keepsLocal = (status: StatusResponse) => !status.destinations.some((d) => !isView(d));

export const acceptedOf = (status: StatusResponse) =>
  Object.values(status.signals).reduce((sum, s) => sum + (s?.accepted ?? 0), 0);

/** Returns the seconds until the WAL is full at the current rate, or Infinity if it is not growing. */
export function secondsToFull(status: StatusResponse, rates: WalRates): number {
  const hasBacklog = (signal: string) =>
    status.destinations.some(
      (d) => !isView(d) && (isStalled(d) || catchingUp(d)) && d.signals.some((s) => s === signal),
    );
  const backloggedInflows = Object.entries(rates.inflow_bps).filter(([signal]) => hasBacklog(signal));
  const inflow = backloggedInflows.reduce((sum, [, rate = 0]) => sum + rate, 0);
  if (fullest(status) >= REFUSED_FROM) return 0;
  return rates.growth_bps > 0
    ? secondsToRefusal(
        status,
        Object.fromEntries(backloggedInflows.map(([signal, rate = 0]) => [signal, (rates.growth_bps * rate) / inflow])),
      )
    : Infinity;
}

/** Returns the seconds until any signal is refused. Each can use its guarantee and the unused shared space. */
export function secondsToRefusal(status: StatusResponse, growth_bps: WalRates['inflow_bps']): number {
  const wals = Object.entries(status.signals).map(([signal, s]) => ({
    rate: growth_bps[signal] || 0,
    bytes: s.bytes ?? 0,
    guarantee: s.guarantee_bytes ?? 0,
    capacity: s.capacity_bytes ?? 0,
  }));
  const refuses = (seconds: number) => {
    const sharedBytes = (wal: (typeof wals)[number]) =>
      Math.max(0, wal.bytes + wal.rate * seconds - Math.max(wal.bytes, wal.guarantee));
    const all = wals.reduce((sum, wal) => sum + sharedBytes(wal), 0);
    return wals.some(
      (wal) =>
        wal.rate > 0 &&
        wal.bytes + wal.rate * seconds >= REFUSED_FROM * Math.max(wal.guarantee, wal.capacity - all + sharedBytes(wal)),
    );
  };
  let [low, high] = [0, YEAR_S];
  while (low < high) {
    const middle = Math.floor((low + high) / 2);
    [low, high] = refuses(middle) ? [low, middle] : [middle + 1, high];
  }
  return low < YEAR_S ? low : Infinity;
}

/** Returns the fill level of the signal that is closest to its limit. */
export const fullest = (status: StatusResponse): number =>
  Math.max(0, ...Object.values(status.signals).map((s) => s.fill ?? 0));

/** Returns the figures of all nodes. They are empty until the others have answered, so that none covers only a part. */
export const ofAllNodes = (status: StatusResponse): Pick<StatusResponse, 'targets' | 'incidents'> =>
  status.nodes ?? (status.is_asking_nodes ? { targets: { total: 0, down: 0 }, incidents: [] } : status);

/** Returns the badge of Overview. The fill of a WAL concerns one node, so a cluster counts its nodes with problems. */
export function overviewBadge({ nodes, ...own }: StatusResponse, rates: WalRates): string {
  const { state } = assessHealth(own, rates);
  if (nodes) {
    const count = nodes.with_problems + Number(state === 'wait' || state === 'risk');
    return count ? format.counted(count, 'node') : '';
  }
  // The fill is shown only while data accumulates or is refused, because other problems do not concern the WAL.
  const isFilling = state === 'risk' || own.destinations.some((d) => isStalled(d) || catchingUp(d));
  return isFilling ? `${format.percent(fullest(own), 0).replace('under ', '<')} full` : '';
}

/** Returns the destination's identifier, such as `loki/logs`. */
export const nameOf = (d: DestinationStatus) => `${d.kind}/${d.name}`;

/** Whether data is being refused, or will be within minutes. */
export function isUnderPressure(status: StatusResponse, rates: WalRates): boolean {
  return (
    !['ok', 'warn'].includes(status.storage.state) || rates.refused_rps > 0 || secondsToFull(status, rates) < SOON_S
  );
}

export function destinationState(d: DestinationStatus, underPressure: boolean): State {
  if (failsOnSome(d) || d.failing_tenants?.length) return 'wait';
  if (isStalled(d)) return underPressure ? 'risk' : 'wait';
  if (d.state === 'stopped' || d.state === 'removed') return d.waiting.records > 0 ? 'wait' : 'off';
  if (catchingUp(d) || d.given_up || d.rejections?.length) return 'wait';
  return d.state === 'idle' && d.sent === 0 ? 'off' : 'ok'; // it is normal to be idle between batches
}

/** Returns the display name, such as `Loki` or `Tempo`, or `Loki archive` if the name is not a generic one. */
export function titleOf(d: DestinationStatus): string {
  const upper = (word: string) => word.charAt(0).toUpperCase() + word.slice(1);
  if (isView(d)) return 'Local view';
  if (d.kind !== 'loki' && d.kind !== 'pyroscope') return upper(d.name);
  return ['logs', 'profiles', d.kind, 'default'].includes(d.name) ? upper(d.kind) : `${upper(d.kind)} ${d.name}`;
}

export const catchingUp = (d: DestinationStatus) =>
  d.waiting.records > 0 && (d.waiting.oldest_age_s ?? 0) > CATCHING_UP_S;

/** Whether the destination accepts some records and fails on others. */
export const failsOnSome = (d: DestinationStatus) =>
  d.state !== 'removed' && !needsOperator(d) && d.suspects?.others_accepted === true;

/** Whether the destination cannot recover without an operator. */
const needsOperator = (d: DestinationStatus): boolean => Boolean(d.refusal || d.quarantine_full);

/** Whether the backlog is growing because requests fail or the destination has stopped. */
export const isStalled = (d: DestinationStatus): boolean => d.state === 'retrying' || d.quarantine_full === true;

const isDown = (d: DestinationStatus) =>
  d.state === 'retrying' && !needsOperator(d) && !failsOnSome(d) && !d.limited?.length;

/** Whether every accepted record has been delivered or is still in a backlog. */
export const isLossless = (status: StatusResponse) =>
  !status.quarantine?.records && !status.destinations.some((d) => d.given_up);

export function assessHealth(status: StatusResponse, rates: WalRates): Health {
  const causes = status.destinations.filter(needsOperator).map((d) => operatorNeeded(d, status, rates));
  const urgent =
    refusing(status, rates) ?? damaged(status) ?? backlogged(status, rates) ?? tenantFails(status) ?? blocked(status);
  const [first, ...others] = [
    urgent ?? (causes.length ? null : lagging(status)),
    ...causes,
    otherNodes(status),
    lost(status),
    rejected(status),
    outdated(status),
    eventsUnread(status),
  ].filter((one) => one !== null);
  if (!first) return healthy(status);
  // An outage must not hide rejected records or a rejected configuration.
  const add = (all: Health, one: Health): Health => ({
    ...all,
    state: one.state === 'risk' ? 'risk' : all.state,
    word: `${all.word}; ${one.word}`,
    // A detail may end in a backend's text, which has no full stop.
    detail: `${all.detail.trim().replace(/\.?$/, '.')} ${one.lead} ${one.detail}`,
  });
  return others.reduce(add, first);
}

function refusing(status: StatusResponse, rates: WalRates): Health | null {
  const { state } = status.storage;
  const down = status.destinations.filter(isDown).map(titleOf);
  const remedy = down.length
    ? `Restore ${list(down)} or increase storage.max.`
    : 'Increase storage.max or free up disk space.';
  if (state === 'closed') {
    const why = status.ready.why.length ? ` (${status.ready.why.join('; ')})` : '';
    return risk(
      'Refusing new data',
      `The WAL is closed, so new data is refused${why}.`,
      'Senders keep the refused data. Data that was already accepted is on disk.',
    );
  }
  if (state === 'full' || fullest(status) >= REFUSED_FROM || rates.refused_rps > 0) {
    const share = format.percent(fullest(status), 0);
    return risk(
      'Refusing new data',
      'New data is refused.',
      `The WAL is ${share} full. Senders keep the refused data. ` +
        `${isLossless(status) ? 'No accepted data has been lost. ' : ''}${remedy}`,
    );
  }
  return null;
}

/** Describes a destination that refuses all requests, or that has stopped because the quarantine is full. */
function operatorNeeded(d: DestinationStatus, status: StatusResponse, rates: WalRates): Health {
  const [state, title] = [destinationState(d, isUnderPressure(status, rates)), titleOf(d)];
  const full_s = secondsToFull(status, rates);
  const space = full_s > 0 && full_s < Infinity ? `, with space for another ${format.dur(full_s)}` : '';
  const backlog = `Its backlog is kept on disk${space}.`;
  if (d.quarantine_full || !d.refusal) {
    const detail = `${backlog} Fix the cause of the rejections, then send the quarantined records again.`;
    return { state, word: `${title} stopped`, lead: `${title} has stopped because the quarantine is full.`, detail };
  }
  const { signals, text } = d.refusal;
  const what = signals.length < d.signals.length ? `all ${list(signals)}` : 'all requests';
  const detail = `${backlog} Check its URL, credentials and TLS settings. Response: ${short(text)}`;
  return { state, word: `${title} refuses ${what}`, lead: `${title} refuses ${what}.`, detail };
}

function damaged(status: StatusResponse): Health | null {
  const kinds = Object.entries(status.damage).filter(([, n]) => n > 0);
  if (!kinds.length) return null;
  const text = kinds.map(([kind, n]) => `${kind.replace(/_/g, ' ')} ${format.int(n)}`).join(', ');
  return risk(
    'WAL damaged',
    'Part of the WAL could not be read.',
    `Damage since startup: ${text}. Run "gateway wal verify" to list the affected records.`,
  );
}

function backlogged(status: StatusResponse, rates: WalRates): Health | null {
  const full_s = secondsToFull(status, rates);
  const down = status.destinations.filter(isDown);
  const lossless = isLossless(status);
  const forecast = Number.isFinite(full_s) ? `At this rate, the WAL will be full in ${format.dur(full_s)}. ` : '';
  if (down.length) {
    const [first] = down;
    const error = first?.last_error ? `Last error: ${first.last_error.text}` : '';
    const names = list(down.map(titleOf));
    const when =
      full_s < SOON_S ? `will be full in ${format.dur(full_s)}` : `is ${format.percent(fullest(status), 0)} full`;
    const outage = `${names} ${down.length > 1 ? 'are' : 'is'} not accepting data.`;
    if (isUnderPressure(status, rates))
      return risk(
        status.storage.state === 'ok' ? 'WAL filling up' : 'WAL nearly full',
        `The WAL ${when}.`,
        `${outage} New data will be refused when the WAL is full. ${lossless ? 'No data has been lost. ' : ''}${error}`,
      );
    const word = down.length > 1 ? `${down.length} destinations down, buffering` : `${names} down, buffering`;
    return {
      state: 'wait',
      word,
      lead: outage,
      detail: `Records are buffered on disk. ${lossless ? 'No data has been lost. ' : ''}${forecast}${error}`,
    };
  }
  if (status.storage.state === 'critical' || status.storage.state === 'high') {
    return risk(
      'WAL nearly full',
      `The WAL is ${format.percent(fullest(status), 0)} full.`,
      `${forecast}Increase storage.max, or check below which destination has a backlog.`,
    );
  }
  const removed = status.destinations.filter((d) => d.state === 'removed' && d.waiting.records > 0);
  if (removed.length) {
    const names = list(removed.map(titleOf));
    return {
      state: 'wait',
      word: 'Removed destination has a backlog',
      lead: `${names} ${removed.length > 1 ? 'are' : 'is'} no longer configured.`,
      detail:
        'The backlog is kept until you restore the configuration or run: ' +
        `gateway wal forget ${removed.map(nameOf).join(' ')}`,
    };
  }
  return null;
}

function lagging(status: StatusResponse): Health | null {
  const behind = status.destinations.filter(catchingUp);
  if (!behind.length) return null;
  const bytes = behind.reduce((sum, d) => sum + d.waiting.bytes, 0);
  const streams = behind.flatMap((d) => d.limited ?? []);
  const limited = streams.length
    ? ' Rate-limited streams: ' +
      `${format.shown(streams[0] ?? '')}${streams.length > 1 ? ` and ${streams.length - 1} more` : ''}.`
    : '';
  return {
    state: 'wait',
    word: 'Catching up',
    lead: 'Catching up.',
    detail: `${format.bytes(bytes)} left to deliver to ${list(behind.map(titleOf))}.${limited}`,
  };
}

/** Names the other members, collectors and edges that have a problem. */
function otherNodes({ nodes }: StatusResponse): Health | null {
  const [first] = nodes?.problems ?? [];
  if (!nodes || !first) return null;

  const shown = nodes.problems.slice(0, NODES_SHOWN);
  const more = nodes.with_problems - shown.length;
  const count = nodes.with_problems;
  const word = count > 1 ? `Problems on ${format.int(count)} nodes` : `Problem on ${format.shown(first.name)}`;
  const sentences = shown.map(({ name, text }) => `${format.shown(name)}: ${short(text).replace(/\.?$/, '.')}`);
  return {
    state: first.is_at_risk ? 'risk' : 'wait',
    word,
    lead: `${word}.`,
    detail: [...sentences, more > 0 ? `"gateway top" lists more of the ${format.int(count)}.` : ''].join(' ').trim(),
  };
}

function lost(status: StatusResponse): Health | null {
  const affected = status.destinations.filter((d) => d.given_up);
  if (!affected.length) return null;
  const records = affected.reduce((sum, d) => sum + (d.given_up ?? 0), 0);
  return risk(
    'Records dropped',
    `${format.counted(records, 'record')} did not reach ${list(affected.map(titleOf))}.`,
    'The count includes all records dropped since startup by at_most, max_age or on_quarantine_full: drop.',
  );
}

/** Describes a destination that fails on some tenants and accepts others. */
function tenantFails(status: StatusResponse): Health | null {
  const destination = status.destinations.find((d) => d.failing_tenants?.length);
  const [first, ...others] = destination?.failing_tenants ?? [];
  if (!destination || !first) return null;
  const more = others.length ? ` and ${others.length} more` : '';
  return {
    state: 'wait',
    word: `${titleOf(destination)} fails on ${format.counted(others.length + 1, 'tenant')}`,
    lead: `${titleOf(destination)} fails on the tenant ${format.shown(first.name)}${more}.`,
    detail:
      `Its ${format.counted(first.records, 'record')} wait on disk, and other tenants are delivered. ` +
      `Response: ${short(first.text)}`,
  };
}

/** Describes a destination that fails on some records and accepts others. */
function blocked(status: StatusResponse): Health | null {
  const [first] = status.destinations.filter(failsOnSome);
  if (!first?.suspects) return null;
  const { records, from, text } = first.suspects;
  const origin = from ? ` from ${format.shown(from)}` : '';
  return {
    state: 'wait',
    word: `${titleOf(first)} fails on ${format.counted(records, 'record')}`,
    lead: `${titleOf(first)} fails on ${format.counted(records, 'record')}${origin}.`,
    detail:
      `Response: ${short(text)}. Other records are delivered. ` +
      `You can set the failing records aside under ${nameOf(first)} below.`,
  };
}

function rejected(status: StatusResponse): Health | null {
  const records = status.quarantine?.records ?? 0;
  if (!records) return null;
  const rejecting = status.destinations.filter((d) => d.rejections?.length);
  const newest = newestOf(rejecting);
  const lead = rejecting.length ? `${list(rejecting.map(titleOf))} rejected records.` : 'Records were rejected.';
  const remedy = `You can send the ${format.counted(records, 'quarantined record')} again below.`;
  return {
    state: 'wait',
    word: `${format.counted(records, 'record')} in quarantine`,
    lead,
    detail: newest ? `${remedy} ${quoted(newest)}` : remedy,
  };
}

/** Describes an error of `logs.events`, such as a missing right. The text ends with the fix, so it is not shortened. */
function eventsUnread({ kubernetes: { kinds } }: StatusResponse): Health | null {
  const trouble = kinds['leases']?.trouble ?? kinds['events']?.trouble;
  if (!trouble) return null;
  const lead = 'This gateway cannot read Kubernetes events.';
  return { state: 'wait', word: 'Events not read', lead, detail: `Error: ${format.shown(trouble)}` };
}

function newestOf(destinations: DestinationStatus[]): Rejection | undefined {
  return destinations.flatMap((d) => d.rejections ?? []).sort((a, b) => b.at_ms - a.at_ms)[0];
}

const quoted = ({ text, from }: Rejection) => `Last rejection${from ? ` (${format.shown(from)})` : ''}: ${short(text)}`;

const SHORT_CHARS = 320;
const ADVICE = / \(to end this, [^)]{1,200}\)/;

/** Shortens a backend's text, but not the advice after it. */
function short(text: string): string {
  const line = format.shown(text.split('\n', 1).join(''));
  const advice = ADVICE.exec(line)?.[0] ?? '';
  const rest = line.replace(advice, '');
  return rest.length > SHORT_CHARS ? `${rest.slice(0, SHORT_CHARS)}\u2026${advice}` : line;
}

/** Describes a rejected reload, after which the active configuration differs from the files. */
function outdated(status: StatusResponse): Health | null {
  const refused = status.config?.refused;
  if (!refused) return null;
  const first = refused.text.split('\n', 1).join('');
  return {
    state: 'wait',
    word: 'New configuration rejected',
    lead: 'The new configuration was rejected. The previous one is still active.',
    detail: `${first}. See the Config page for the full error.`,
  };
}

function healthy(status: StatusResponse): Health {
  if (!status.ready.ok) {
    return { state: 'wait', word: 'Not ready', lead: 'Not ready.', detail: status.ready.why.join('; ') };
  }
  if (status.is_asking_nodes) return { state: 'off', word: 'Checking other nodes', lead: '', detail: '' };
  return { state: 'ok', word: keepsLocal(status) ? 'No destination' : 'All delivered', lead: '', detail: '' };
}

const risk = (word: string, lead: string, detail: string): Health => ({ state: 'risk', word, lead, detail });

function list(names: string[]): string {
  return names.length < 2 ? names.join('') : `${names.slice(0, -1).join(', ')} and ${names.at(-1) ?? ''}`;
}
