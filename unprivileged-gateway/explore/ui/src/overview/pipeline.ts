// The pipeline diagram of sources, WAL and destinations. A pipe shows measured throughput, and a closed valve
// marks a destination that is not accepting data.
import type { DestinationStatus, SignalName, StatusResponse } from '../api/types';
import type { PageContext } from '../app';
import { setClass, fill, h, text } from '../dom/element';
import * as format from '../dom/format';
import { setMark, stateMark, type State } from '../dom/parts';
import { destinationState } from '../problems';
import { catchingUp, isStalled, isView, nameOf } from '../status';
import type { Part } from './page';
import { pipes, type Pipe } from './flow_animation';
import { setAside } from './setaside';
import { walBar } from './wal_bar';

export const SIGNALS: readonly { name: SignalName; title: string; unit: string }[] = [
  { name: 'logs', title: 'Logs', unit: 'records/s' },
  { name: 'metrics', title: 'Metrics', unit: 'samples/s' },
  { name: 'traces', title: 'Traces', unit: 'spans/s' },
  { name: 'profiles', title: 'Profiles', unit: 'profiles/s' },
];

/** The assumed record size for the width of the pipe to the local view, which does not count bytes. */
const NOMINAL_RECORD_BYTES = 200;

export const servedSignals = (status: StatusResponse) => SIGNALS.filter((s) => status.signals[s.name]?.served);

interface Row {
  el: HTMLElement;
  update(status: StatusResponse): void;
}

export function pipeline(context: PageContext, status: StatusResponse): Part {
  const served = servedSignals(status);
  const root = h(
    'div.pipe',
    { role: 'group', 'aria-label': 'Pipeline: sources, write-ahead log, destinations' },
    h('div.colh', h('span', 'Sources'), h('span', 'accepted')),
    h('div.colh.middle', 'WAL'),
    h('div.colh', h('span', 'Destinations'), h('span', 'delivered')),
  );
  const updates: ((status: StatusResponse) => void)[] = [];
  const left: Pipe[] = [];
  const right: Pipe[] = [];
  const lanes = new Map<SignalName, HTMLElement>();
  served.forEach((signal, i) => {
    const lane = sourceLane(context, status, signal);
    lane.el.style.setProperty('--at', String(i + 2));
    lanes.set(signal.name, lane.el);
    updates.push(lane.update);
    left.push(...lane.pipes);
    root.append(lane.el);
  });
  const walArea = walBar(context);
  root.append(walArea.el);
  updates.push(walArea.update);
  const outs = h('div.outs');
  for (const d of status.destinations) {
    const row = destinationRow(context, d);
    updates.push(row.update);
    outs.append(row.el);
    for (const signal of d.signals) {
      const lane = lanes.get(signal);
      if (lane) right.push(destinationPipe(context, d, signal, lane, row.el));
    }
  }
  if (!status.destinations.length)
    outs.append(
      h(
        'p.dim',
        'No data is accepted, because there is no destination and the local view is disabled. ',
        h('a.linklike', { href: '#/config' }, 'Configuration'),
      ),
    );
  root.append(outs, walArea.caption);
  for (const el of [walArea.el, outs]) el.style.setProperty('--span', String(Math.max(1, served.length)));
  const drawing = pipes(context, root, walArea.el, left, right);
  updates.push(drawing);
  return {
    el: root,
    update(now) {
      for (const update of updates) update(now);
    },
  };
}

function sourceLane(
  context: PageContext,
  status: StatusResponse,
  signal: (typeof SIGNALS)[number],
): Row & { pipes: Pipe[] } {
  const rate = h('span.rate');
  const el = h('div.lane.in', { class: signal.name }, h('div.nm', h('span.sw'), h('b', signal.title), rate));
  const sources = status.sources.filter((s) => s.signal === signal.name);
  const updates: ((now: StatusResponse) => void)[] = [];
  const drawn: Pipe[] = [];
  const { history } = context.app;
  sources.forEach((source, i) => {
    const via = sourceDetail(source.name, signal.name);
    const value = h('span');
    const note = h('span.dim', via);
    const row = h('div.src', h('span', source.title), note, value);
    el.append(row);
    updates.push((now) => {
      const refused = history.sourceRate(source, 'refused');
      text(value, format.num(history.acceptedRate(signal.name, context.app.time.now(), source.name)));
      const lost = source.name === 'syslog' ? lostSyslog(now) : 0;
      const detail = lost > 0 ? `${format.num(lost)} lost since startup` : via;
      text(note, refused > 0 ? `${format.num(refused)}/s refused, kept by sender` : detail);
      setClass(note, refused > 0 || lost > 0 ? 'risk' : 'dim');
    });
    drawn.push({
      signal: signal.name,
      outer: () => middle(row),
      inner: () => middle(el) + (i - (sources.length - 1) / 2) * 7,
      bytes: () => history.sourceRate(source, 'bytes'),
      valve: () => (history.sourceRate(source, 'refused') > 0 ? 'refused' : 'open'),
    });
  });
  if (!sources.length) el.append(h('div.src', h('span.dim', 'no source configured')));
  return {
    el,
    pipes: drawn,
    update(now) {
      fill(rate, format.num(history.acceptedRate(signal.name, context.app.time.now())), h('small', signal.unit));
      for (const update of updates) update(now);
    },
  };
}

/** Syslog has no acknowledgements, so its senders do not keep what the gateway could not accept. */
function lostSyslog(status: StatusResponse): number {
  const dropped = status.signals['logs']?.dropped ?? {};
  return (dropped['syslog_udp_overflow'] ?? 0) + (dropped['syslog_not_stored'] ?? 0);
}

/** Returns the protocol or mechanism of a source, if its title does not include it. */
function sourceDetail(name: string, signal: SignalName): string {
  const details: Record<string, string> = {
    'otlp/grpc': 'gRPC',
    'otlp/http': 'HTTP',
    remote_write: 'Prometheus',
    probe: signal === 'logs' ? 'log files' : 'stacks',
    journal: 'journalctl',
    host: 'kernel counters',
    own: 'internal metrics',
  };
  return details[name] ?? '';
}

function middle(el: HTMLElement): number {
  const box = el.getBoundingClientRect();
  return box.top + box.height / 2;
}

function find(status: StatusResponse | null, d: DestinationStatus): DestinationStatus {
  return status?.destinations.find((x) => x.kind === d.kind && x.name === d.name) ?? d;
}

function destinationRow(context: PageContext, first: DestinationStatus): Row {
  const mark = stateMark('ok');
  const rate = h('span.rate');
  const sub = h('div.sub');
  const more = h('div.sub.err');
  const aside = setAside(context, first);
  const el = h(
    'div.dst',
    { testid: 'destination', 'data-name': nameOf(first) },
    h('div.top', mark, h('b', nameOf(first)), isView(first) && h('span.dim', 'web UI')),
    rate,
    sub,
    more,
    aside.el,
  );
  return {
    el,
    update(status) {
      const d = find(status, first);
      const state = destinationState(d, status);
      setMark(mark, state);
      el.dataset['state'] = state;
      text(rate, format.num(context.app.history.sentRate(d, context.app.time.now())));
      text(sub, statusLine(d, status.now_ms));
      setClass(sub, `sub ${tone(state)}`.trim());
      text(more, figures(d, status.now_ms));
      aside.update(d);
    },
  };
}

const tone = (state: State) => (state === 'wait' || state === 'risk' ? state : '');

const backlogOf = (d: DestinationStatus) =>
  `${format.bytes(d.waiting.bytes)} backlog, oldest ${format.dur(d.waiting.oldest_age_s ?? 0)}`;

function statusLine(d: DestinationStatus, now_ms: number): string {
  if (d.summary && d.state !== 'removed') return format.shown(d.summary);
  const backlog = backlogOf(d);
  if (d.state === 'removed') return `no longer configured, ${backlog}; "gateway wal forget ${nameOf(d)}" deletes it`;
  if (d.state === 'retrying') {
    const next =
      d.next_try_ms === null ? '' : `, next retry in ${Math.max(0, Math.ceil((d.next_try_ms - now_ms) / 1000))} s`;
    return `down, ${backlog}${next}`;
  }
  if (d.state === 'stopped') return `stopped, ${backlog}`;
  if (catchingUp(d)) return `catching up, ${backlog}`;
  const aside = d.quarantined > 0 ? `, ${format.int(d.quarantined)} in quarantine` : '';
  if (d.state === 'idle' && d.sent === 0) return `idle, nothing to send yet${aside}`;
  const delay = d.waiting.records > 0 ? `lag ${format.dur(d.waiting.oldest_age_s ?? 0)}` : 'no backlog';
  return `${delay}, ${format.num(d.sent)} sent${aside}`;
}

/** Returns the counters that the gateway's summary omits, or the last error if there is no summary. */
function figures(d: DestinationStatus, now_ms: number): string {
  if (d.state === 'removed') return '';
  if (!d.summary) return d.state === 'retrying' && d.last_error ? d.last_error.text : '';
  const all: string[] = [];
  if (isStalled(d) || catchingUp(d)) all.push(backlogOf(d));
  else if (d.sent > 0) all.push(`${format.num(d.sent)} sent`);
  if (d.state === 'retrying' && d.next_try_ms !== null)
    all.push(`next retry in ${Math.max(0, Math.ceil((d.next_try_ms - now_ms) / 1000))} s`);
  if (d.quarantined > 0) all.push(`${format.int(d.quarantined)} rejected since startup`);
  return all.join(', ');
}

function destinationPipe(
  context: PageContext,
  d: DestinationStatus,
  signal: SignalName,
  lane: HTMLElement,
  row: HTMLElement,
): Pipe {
  const { app } = context;
  const offset = (d.signals.indexOf(signal) - (d.signals.length - 1) / 2) * 6;
  return {
    signal,
    outer: () => row.getBoundingClientRect().top + 18 + offset,
    inner: () => middle(lane),
    bytes() {
      const now = find(app.status(), d);
      const each = now.sent > 0 && now.sent_bytes > 0 ? now.sent_bytes / now.sent : NOMINAL_RECORD_BYTES;
      return app.history.sentRate(now, app.time.now()) * each;
    },
    valve() {
      const status = app.status();
      const now = find(status, d);
      if (isStalled(now) && status) return destinationState(now, status) === 'risk' ? 'shut-risk' : 'shut-wait';
      return now.state === 'stopped' || now.state === 'removed' ? 'shut-wait' : 'open';
    },
  };
}
