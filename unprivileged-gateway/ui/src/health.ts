// One sentence about the whole appliance: is everything delivered, and if not, what waits, how long does the space last, is anything lost?
//
// Red is kept for data that is lost, refused or about to be; a destination that is down while the log has space is amber. Pure: takes what is known,
// returns words, so that pill, banner and gauge always show the same.
import type { DestinationStatus, Rejection, Status } from './api/types';
import * as format from './dom/format';
import type { State } from './dom/parts';

/** How the log has moved lately; NaN where not yet known. */
export interface Pace {
  /** Bytes a second by which the log grows; negative while it shrinks. */
  growth_bps: number;
  /** Bytes a second that come in. */
  inflow_bps: Partial<Record<string, number>>;
  /** Records a second that are refused. */
  refused_rps: number;
}

export interface Health {
  state: State;
  /** Two or three words, for the pill. */
  word: string;
  /** The banner; empty when there is nothing to report. */
  lead: string;
  detail: string;
}

/** Below this much time left, a held backlog is a risk, no longer just a wait. */
const SOON_S = 600;
/** Of a signal's share of the disk; `PUSH_REFUSED_FROM` of the store. */
const REFUSED_FROM = 0.85;
const YEAR_S = 365 * 86_400;
/** A backlog younger than this is normal. */
const CATCHING_UP_S = 10;

export const isView = (d: DestinationStatus) => d.kind === 'view';

/** Nothing is sent anywhere: only the local view reads. */
export const keepsLocal = (status: Status) => !status.destinations.some((d) => !isView(d));

export const acceptedOf = (status: Status) =>
  Object.values(status.signals).reduce((sum, s) => sum + (s?.accepted ?? 0), 0);

/** Seconds until the log is full if it continues like this; Infinity if it does not grow. */
export function secondsToFull(status: Status, pace: Pace): number {
  const isHeld = (signal: string) =>
    status.destinations.some(
      (d) => !isView(d) && (isStalled(d) || catchingUp(d)) && d.signals.some((s) => s === signal),
    );
  const held = Object.entries(pace.inflow_bps).filter(([signal]) => isHeld(signal));
  const inflow = held.reduce((sum, [, rate = 0]) => sum + rate, 0);
  if (fullest(status) >= REFUSED_FROM) return 0;
  return pace.growth_bps > 0
    ? secondsToRefusal(
        status,
        Object.fromEntries(held.map(([signal, rate = 0]) => [signal, (pace.growth_bps * rate) / inflow])),
      )
    : Infinity;
}

/** Until the senders of some signal are refused. A signal has its guarantee, and what the others leave of the shared part. */
export function secondsToRefusal(status: Status, growth_bps: Pace['inflow_bps']): number {
  const logs = Object.entries(status.signals).map(([signal, s]) => ({
    rate: growth_bps[signal] || 0,
    bytes: s.bytes ?? 0,
    guarantee: s.guarantee_bytes ?? 0,
    capacity: s.capacity_bytes ?? 0,
  }));
  const refuses = (seconds: number) => {
    const taken = (log: (typeof logs)[number]) =>
      Math.max(0, log.bytes + log.rate * seconds - Math.max(log.bytes, log.guarantee));
    const all = logs.reduce((sum, log) => sum + taken(log), 0);
    return logs.some(
      (log) =>
        log.rate > 0 &&
        log.bytes + log.rate * seconds >= REFUSED_FROM * Math.max(log.guarantee, log.capacity - all + taken(log)),
    );
  };
  let [low, high] = [0, YEAR_S];
  while (low < high) {
    const middle = Math.floor((low + high) / 2);
    [low, high] = refuses(middle) ? [low, middle] : [middle + 1, high];
  }
  return low < YEAR_S ? low : Infinity;
}

/** How full the fullest signal's share is. */
export const fullest = (status: Status): number =>
  Math.max(0, ...Object.values(status.signals).map((s) => s.fill ?? 0));

/** What a reader calls a destination: `loki/logs`. */
export const nameOf = (d: DestinationStatus) => `${d.kind}/${d.name}`;

/** Data is refused, or soon will be: the log is high, closed, or full within minutes. */
export function isUnderPressure(status: Status, pace: Pace): boolean {
  return !['ok', 'warn'].includes(status.storage.state) || pace.refused_rps > 0 || secondsToFull(status, pace) < SOON_S;
}

export function destinationState(d: DestinationStatus, underPressure: boolean): State {
  if (failsOnSome(d)) return 'wait';
  if (isStalled(d)) return underPressure ? 'risk' : 'wait';
  if (d.state === 'stopped' || d.state === 'removed') return d.waiting.records > 0 ? 'wait' : 'off';
  if (catchingUp(d) || d.given_up || d.rejections?.length) return 'wait';
  return d.state === 'idle' && d.sent === 0 ? 'off' : 'ok'; // idle between two batches is as good as it gets
}

/** What users call it: `Loki`, `Tempo`; `Loki archive` where the name explains more than the kind. */
export function titleOf(d: DestinationStatus): string {
  const upper = (word: string) => word.charAt(0).toUpperCase() + word.slice(1);
  if (isView(d)) return 'Local view';
  if (d.kind !== 'loki' && d.kind !== 'pyroscope') return upper(d.name);
  return ['logs', 'profiles', d.kind, 'default'].includes(d.name) ? upper(d.kind) : `${upper(d.kind)} ${d.name}`;
}

export const catchingUp = (d: DestinationStatus) =>
  d.waiting.records > 0 && (d.waiting.oldest_age_s ?? 0) > CATCHING_UP_S;

/** The destination accepts some records and fails on others. */
export const failsOnSome = (d: DestinationStatus) =>
  d.state !== 'removed' && !needsOperator(d) && d.suspects?.others_accepted === true;

/** The destination will not continue by itself. */
const needsOperator = (d: DestinationStatus): boolean => Boolean(d.refusal || d.quarantine_full);

/** The destination's backlog grows because its requests fail or it has stopped. */
export const isStalled = (d: DestinationStatus): boolean => d.state === 'retrying' || d.quarantine_full === true;

/** The destination accepts nothing. */
const isDown = (d: DestinationStatus) =>
  d.state === 'retrying' && !needsOperator(d) && !failsOnSome(d) && !d.limited?.length;

/** Every accepted record was delivered, or waits and can be. */
export const isWhole = (status: Status) => !status.quarantine?.records && !status.destinations.some((d) => d.given_up);

export function assessHealth(status: Status, pace: Pace): Health {
  const causes = status.destinations.filter(needsOperator).map((d) => operatorNeeded(d, status, pace));
  const urgent = refusing(status, pace) ?? damaged(status) ?? held(status, pace) ?? blocked(status);
  const [first, ...others] = [
    urgent ?? (causes.length ? null : late(status)),
    ...causes,
    lost(status),
    rejected(status),
    outdated(status),
  ].filter((one) => one !== null);
  if (!first) return well(status);
  // An outage must not hide rejected records or a refused configuration.
  const add = (all: Health, one: Health): Health => ({
    ...all,
    state: one.state === 'risk' ? 'risk' : all.state,
    word: `${all.word}; ${one.word}`,
    // A detail may end in a backend's text, which has no full stop.
    detail: `${all.detail.trim().replace(/\.?$/, '.')} ${one.lead} ${one.detail}`,
  });
  return others.reduce(add, first);
}

function refusing(status: Status, pace: Pace): Health | null {
  const { state } = status.storage;
  const down = status.destinations.filter(isDown).map(titleOf);
  const remedy = down.length
    ? `Bring back ${list(down)}, or raise storage.max.`
    : 'Raise storage.max, or give the disk room.';
  if (state === 'closed') {
    const why = status.ready.why.length ? ` (${status.ready.why.join('; ')})` : '';
    return risk(
      'Refusing new data',
      'The log is closed: new data is refused.',
      `Senders still hold what is refused. What was accepted is on the disk${why}.`,
    );
  }
  if (state === 'full' || fullest(status) >= REFUSED_FROM || pace.refused_rps > 0) {
    const share = format.percent(fullest(status), 0);
    return risk(
      'Refusing new data',
      'New data is refused.',
      `The log is at ${share}; senders are refused and keep what they have. ${isWhole(status) ? 'Nothing accepted has been lost. ' : ''}${remedy}`,
    );
  }
  return null;
}

/** A destination that refuses everything, or that has stopped because the quarantine is full. */
function operatorNeeded(d: DestinationStatus, status: Status, pace: Pace): Health {
  const [state, title] = [destinationState(d, isUnderPressure(status, pace)), titleOf(d)];
  const room = secondsToFull(status, pace);
  const wait = `Its records wait on disk${room > 0 && room < Infinity ? `, with room for ${format.dur(room)} more` : ''}.`;
  if (d.quarantine_full || !d.refusal) {
    const detail = `${wait} Fix the cause of the rejections, then send the quarantined records again.`;
    return { state, word: `${title} stopped`, lead: `${title} has stopped because the quarantine is full.`, detail };
  }
  const { signals, text } = d.refusal;
  const what = signals.length < d.signals.length ? `all ${list(signals)}` : 'everything';
  const detail = `${wait} Check its URL, credentials and TLS settings. Response: ${short(text)}`;
  return { state, word: `${title} refuses ${what}`, lead: `${title} refuses ${what}.`, detail };
}

function damaged(status: Status): Health | null {
  const kinds = Object.entries(status.damage).filter(([, n]) => n > 0);
  if (!kinds.length) return null;
  const text = kinds.map(([kind, n]) => `${kind.replace(/_/g, ' ')} ${format.int(n)}`).join(', ');
  return risk(
    'Damage on disk',
    'Part of the log could not be read.',
    `Since the start: ${text}. gateway wal verify names the records.`,
  );
}

function held(status: Status, pace: Pace): Health | null {
  const room = secondsToFull(status, pace);
  const down = status.destinations.filter(isDown);
  const whole = isWhole(status);
  const room_text = Number.isFinite(room) ? `Room for ${format.dur(room)} more at this rate. ` : '';
  if (down.length) {
    const [first] = down;
    const error = first?.last_error ? `Last error: ${first.last_error.text}` : '';
    const names = list(down.map(titleOf));
    const when = room < SOON_S ? `is full in ${format.dur(room)}` : `is at ${format.percent(fullest(status), 0)}`;
    if (isUnderPressure(status, pace))
      return risk(
        'Nearly full',
        `The log ${when}.`,
        `${names} ${down.length > 1 ? 'do' : 'does'} not take data; then senders must keep theirs. ${whole ? 'Nothing is lost yet. ' : ''}${error}`,
      );
    const word = down.length > 1 ? `${down.length} destinations down, held` : `${names} down, held`;
    return {
      state: 'wait',
      word,
      lead: `${names} ${down.length > 1 ? 'do' : 'does'} not take data.`,
      detail: `${whole ? 'Nothing is lost: records' : 'Records'} wait on disk. ${room_text}${error}`,
    };
  }
  if (status.storage.state === 'critical' || status.storage.state === 'high') {
    return risk(
      'Nearly full',
      `The log is at ${format.percent(fullest(status), 0)}.`,
      `${room_text}Raise storage.max, or find out what holds it below.`,
    );
  }
  const gone = status.destinations.filter((d) => d.state === 'removed' && d.waiting.records > 0);
  if (gone.length) {
    const names = list(gone.map(titleOf));
    return {
      state: 'wait',
      word: 'Held, not configured',
      lead: `${names} is no longer configured.`,
      detail: `Its records are kept until it is put back, or until: gateway wal forget ${gone.map(nameOf).join(' ')}`,
    };
  }
  return null;
}

function late(status: Status): Health | null {
  const behind = status.destinations.filter(catchingUp);
  if (!behind.length) return null;
  const bytes = behind.reduce((sum, d) => sum + d.waiting.bytes, 0);
  const streams = behind.flatMap((d) => d.limited ?? []);
  const limited = streams.length
    ? ` Limited there: ${format.shown(streams[0] ?? '')}${streams.length > 1 ? ` and ${streams.length - 1} more` : ''}.`
    : '';
  return {
    state: 'wait',
    word: 'Catching up',
    lead: 'Catching up.',
    detail: `${format.bytes(bytes)} left to deliver to ${list(behind.map(titleOf))}.${limited}`,
  };
}

/** Records that are no longer stored. */
function lost(status: Status): Health | null {
  const without = status.destinations.filter((d) => d.given_up);
  if (!without.length) return null;
  const records = without.reduce((sum, d) => sum + (d.given_up ?? 0), 0);
  return risk(
    'Records dropped',
    `${counted(records, 'record')} did not reach ${list(without.map(titleOf))}.`,
    'They were dropped since the start by at_most, max_age or on_quarantine_full: drop.',
  );
}

/** A destination fails on some records and accepts others. */
function blocked(status: Status): Health | null {
  const [first] = status.destinations.filter(failsOnSome);
  if (!first?.suspects) return null;
  const { records, from, text } = first.suspects;
  const whose = from ? ` of ${format.shown(from)}` : '';
  return {
    state: 'wait',
    word: `${titleOf(first)} fails on ${counted(records, 'record')}`,
    lead: `${titleOf(first)} fails on ${counted(records, 'record')}${whose}.`,
    detail: `It says: ${short(text)}. Others get through. Below, at ${nameOf(first)}, they can be set aside.`,
  };
}

/** Rejected records stay in quarantine until they are sent again. */
function rejected(status: Status): Health | null {
  const records = status.quarantine?.records ?? 0;
  if (!records) return null;
  const who = status.destinations.filter((d) => d.rejections?.length);
  const newest = newestOf(who);
  const lead = who.length ? `${list(who.map(titleOf))} rejected records.` : 'Records were rejected.';
  return {
    state: 'wait',
    word: `${counted(records, 'record')} in quarantine`,
    lead,
    detail:
      `${counted(records, 'record')} in quarantine, to be sent again below. ${newest ? quoted(newest) : ''}`.trim(),
  };
}

function newestOf(destinations: DestinationStatus[]): Rejection | undefined {
  return destinations.flatMap((d) => d.rejections ?? []).sort((a, b) => b.at_ms - a.at_ms)[0];
}

const quoted = ({ text, from }: Rejection) => `The last one${from ? `, of ${format.shown(from)}` : ''}: ${short(text)}`;

const SHORT_CHARS = 320;
function short(text: string): string {
  const line = format.shown(text.split('\n', 1).join(''));
  return line.length > SHORT_CHARS ? `${line.slice(0, SHORT_CHARS)}\u2026` : line;
}

const counted = (n: number, what: string) => `${format.int(n)} ${what}${n === 1 ? '' : 's'}`;

/** A new configuration was refused: what runs is not what the files specify. */
function outdated(status: Status): Health | null {
  const refused = status.config?.refused;
  if (!refused) return null;
  const first = refused.text.split('\n', 1).join('');
  return {
    state: 'wait',
    word: 'New configuration refused',
    lead: 'The new configuration is refused; the one before stays in force.',
    detail: `${first}. The page Config has the whole answer.`,
  };
}

function well(status: Status): Health {
  if (!status.ready.ok) {
    return { state: 'wait', word: 'Not ready', lead: 'Not ready.', detail: status.ready.why.join('; ') };
  }
  return { state: 'ok', word: keepsLocal(status) ? 'Local view' : 'All delivered', lead: '', detail: '' };
}

const risk = (word: string, lead: string, detail: string): Health => ({ state: 'risk', word, lead, detail });

function list(names: string[]): string {
  return names.length < 2 ? names.join('') : `${names.slice(0, -1).join(', ')} and ${names.at(-1) ?? ''}`;
}
