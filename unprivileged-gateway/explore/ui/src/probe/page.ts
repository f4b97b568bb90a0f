// The Probe page shows the log files, lost samples and log data, the probe's resource usage, and its actual privileges.
import type { PageContext } from '../app';
import { getJson } from '../api/client';
import { isUserActive } from '../user_activity';
import type { ProbeResponse, ProbeHello, ProbeStatus } from '../api/types';
import { fill, h, region, setClass, text } from '../dom/element';
import * as format from '../dom/format';
import { head, keyValues, stateMark } from '../dom/parts';
import { PageLifecycle } from '../page_lifecycle';
import { dimmed, skeleton, errorNotice } from '../placeholders';
import { capabilities, endTitle, mask, seccompMode, isComplete } from './caps';
import { cpuStrips, recordRates } from './cpus';
import { filesSection } from './files';
import { closedPathNotice, disconnected } from './state';

const POLL_MS = 2_000;
const IDLE_REFRESH_FACTOR = 5;
const GROUPS_SHOWN = 8;

export function mount(context: PageContext): void {
  const body = h('div', { testid: 'probe' });
  context.main.append(body);
  body.append(skeleton([60, 220, 220]));
  const view = new ProbeView(context, body);
  let ticks = 0;
  context.scope.every(POLL_MS, () => (isUserActive() || ticks++ % IDLE_REFRESH_FACTOR === 0) && void view.load());
  context.scope.add(context.app.stream.changed.on((link) => link === 'live' && void view.load()));
}

interface Parts {
  update(response: ProbeResponse, hello: ProbeHello | null, status: ProbeStatus): void;
}

class ProbeView {
  #shape = '';
  #inner = new PageLifecycle();
  #parts: Parts | null = null;
  #requestId = 0;

  constructor(
    private readonly context: PageContext,
    private readonly body: HTMLElement,
  ) {
    context.scope.add(() => this.#inner.end());
  }

  async load(): Promise<void> {
    const requestId = ++this.#requestId;
    try {
      const response = await dimmed(this.body, getJson<ProbeResponse>('probe', {}, this.context.scope.signal));
      if (requestId === this.#requestId) this.#show(response);
    } catch (cause) {
      if (this.context.scope.signal.aborted || requestId !== this.#requestId) return;
      this.#shape = '';
      fill(
        this.body,
        errorNotice(cause, () => void this.load()),
      );
    }
  }

  #show(response: ProbeResponse): void {
    const { status, hello } = response;
    this.context.summary(summary(response));
    const shape =
      response.connected && status
        ? JSON.stringify([hello?.start, status.cpus.length])
        : JSON.stringify([response.configured, response.connected, response.last_error]);
    if (shape !== this.#shape) {
      this.#shape = shape;
      this.#inner.end();
      this.#inner = new PageLifecycle();
      this.#parts = null;
      if (!response.connected) fill(this.body, disconnected(response));
      else if (!status)
        fill(
          this.body,
          h('div.empty', h('p', 'The probe is connected but has not sent its status yet. It reports once per second.')),
        );
      else this.#build(status);
    }
    if (status && this.#parts) {
      recordRates(response, this.context.app.time.now());
      this.#parts.update(response, hello ?? null, status);
    }
  }

  #build(status: ProbeStatus): void {
    const strips = cpuStrips(
      { ...this.context, scope: this.#inner },
      status.cpus.map((c) => c.cpu),
    );
    const files = filesSection();
    const boxes = {
      closed: h('div'),
      ends: h('div.bars'),
      endsNote: h('span.note'),
      lost: h('tbody'),
      cost: h('div'),
      log: h('div'),
      features: h('tbody'),
      caps: h('tbody'),
      privileges: h('div'),
      privilegesNote: h('span.dim'),
      proofs: h('tbody'),
      sandbox: h('div'),
      idle: h('p.dim'),
    };
    const table = (heads: string[], body: HTMLElement, label: string) =>
      h(
        'div.tw',
        region(label),
        h(
          'table',
          h(
            'thead',
            h(
              'tr',
              heads.map((t, i) => h(i && /since|bytes/i.test(t) ? 'th.r' : 'th', t)),
            ),
          ),
          body,
        ),
      );
    fill(
      this.body,
      files.el,
      boxes.closed,
      h(
        'section.sec',
        head(
          'Samples per CPU',
          'last two minutes; idle time is not sampled, so a rate below the configured one does not mean lost samples',
        ),
        boxes.idle,
        strips.el,
      ),
      h(
        'div.cols.sec',
        h(
          'div.c7',
          h('section.sec', h('div.head', h('h2', 'Unwind results'), boxes.endsNote), boxes.ends),
          h('section.sec', head('Features'), table(['Feature', 'State'], boxes.features, 'Features')),
          h('section.sec', head('Parser sandbox', 'the process that runs the parsers for executables'), boxes.sandbox),
          h(
            'details.sec',
            { testid: 'privileges' },
            h('summary', h('b', 'Privileges'), ' ', boxes.privilegesNote),
            head('Capabilities', 'as reported by the kernel'),
            table(['Set', 'Mask', 'Capabilities'], boxes.caps, 'Capability sets'),
            h('div.gap', boxes.privileges),
            head('Privilege checks', 'attempted at startup, after dropping privileges'),
            table(['Operation', 'Result'], boxes.proofs, 'Privilege checks'),
          ),
        ),
        h(
          'div.c5',
          h(
            'section.sec',
            head('Lost data', 'by cause'),
            table(['Cause', 'Since startup'], boxes.lost, 'Lost samples and bytes by cause'),
          ),
          h('section.sec', head('Resource usage'), boxes.cost),
          h('section.sec', head('Log bytes'), boxes.log),
        ),
      ),
    );
    let closed = '';
    this.#parts = {
      update(response, hello, now) {
        const logs = hello?.features.find((f) => f.name === 'logs' && !f.on);
        files.update(response.files ?? null, logs?.reason);
        text(boxes.privilegesNote, privilegesNote(now));
        setClass(boxes.privilegesNote, now.dropped_proof.every(([, refused]) => refused) ? 'dim' : 'risk');

        // Redrawing would clear the selection of a user who is copying the command.
        const paths = now.closed_paths ?? [];
        if (closed !== (closed = JSON.stringify(paths))) fill(boxes.closed, paths.map(closedPathNotice));
        const off = hello?.features.find((f) => f.name === 'cpu' && !f.on);
        fill(
          boxes.idle,
          off
            ? `No samples are taken because the feature "cpu" is off: ${off.reason || 'no reason given'}`
            : now.cpus.length
              ? null
              : 'No samples have been taken yet.',
        );
        strips.update(response, now, hello);
        text(boxes.endsNote, endsNote(now));
        fill(boxes.ends, endRows(now));
        fill(boxes.lost, lostRows(now));
        fill(boxes.cost, keyValues(costs(response, now)));
        fill(boxes.log, keyValues(logFacts(response, now)));
        fill(boxes.features, featureRows(hello, now));
        fill(boxes.caps, capRows(now));
        fill(boxes.privileges, keyValues(privileges(now)));
        fill(boxes.proofs, proofRows(now));
        fill(boxes.sandbox, keyValues(sandbox(now, off)));
      },
    };
  }
}

function summary(response: ProbeResponse): string {
  if (!response.connected) return response.configured ? 'not connected' : 'not configured';
  const { hello, since_ms } = response;
  return [
    hello?.kernel ? `kernel ${hello.kernel}` : '',
    `connected over ${response.socket}`,
    since_ms ? `since ${format.time(since_ms)}` : '',
  ]
    .filter(Boolean)
    .join(', ');
}

const sum = (counts: readonly { value: number }[]) => counts.reduce((total, c) => total + c.value, 0);

function endsNote(status: ProbeStatus): string {
  const total = sum(status.ends);
  if (!total) return 'no stacks yet';
  const complete = sum(status.ends.filter((e) => isComplete(e.name)));
  return `${format.percent(complete / total, 2)} complete, of ${format.counted(total, 'stack')} since startup`;
}

/** Lists complete stacks first, then the others by count. The bars of truncated stacks are hatched. */
function endRows(status: ProbeStatus): HTMLElement[] {
  const total = sum(status.ends);
  const order = [...status.ends].sort(
    (a, b) =>
      Number(b.name === 'complete') - Number(a.name === 'complete') ||
      Number(isComplete(b.name)) - Number(isComplete(a.name)) ||
      b.value - a.value,
  );
  return order.map(({ name, value }) => {
    const share = total ? value / total : 0;
    return h(
      'div',
      { testid: 'end-row', 'data-name': name, class: value ? '' : 'zero' },
      h('span', { title: name }, endTitle(name)),
      h(
        'div.meter',
        { class: isComplete(name) ? 'whole' : 'cutoff', 'aria-hidden': 'true' },
        h('i', { style: { width: `${value ? Math.max(0.6, share * 100) : 0}%` } }),
      ),
      h('span.n', format.num(value)),
      h(
        'span.p',
        !total ? '–' : share > 0 && share < 0.0001 ? '<0.01\u2009%' : format.percent(share, share > 0.1 ? 1 : 2),
      ),
    );
  });
}

function lostRows(status: ProbeStatus): HTMLElement[] {
  const rows: [string, string, number, (n: number) => string][] = [
    ...status.lost.map((c): [string, string, number, (n: number) => string] => [
      'Samples',
      c.name,
      c.value,
      format.int,
    ]),
    ['Samples', 'socket buffer full', status.stacks_dropped, format.int],
    ...status.log_dropped.map((c): [string, string, number, (n: number) => string] => [
      'Log bytes',
      c.name,
      c.value,
      format.bytes,
    ]),
    ...status.files_refused.map((c): [string, string, number, (n: number) => string] => [
      'Files not opened',
      c.name,
      c.value,
      format.int,
    ]),
  ];
  return rows.map(([what, why, value, show]) => {
    const bad = value > 0 && what !== 'Files not opened';
    return h(
      'tr',
      h('td.wrap', h('span.dim', `${what}, `), why.replace(/_/g, ' ')),
      h('td.r', { class: bad ? 'bad' : value ? '' : 'dim' }, show(value)),
    );
  });
}

function costs(response: ProbeResponse, status: ProbeStatus): [string, string][] {
  const { hello, rates } = response;
  const percent = rates?.probe_cpu_percent;
  return [
    ['CPU now', percent === undefined ? 'unknown' : `${format.percent(percent / 100, 2)} of one core`],
    ['CPU time', `${format.dur(status.cpu_ns / 1e9)} since startup`],
    [
      'BPF programs',
      status.bpf_ns
        ? `${format.dur(status.bpf_ns / 1e9)} since startup`
        : 'unknown; requires the sysctl kernel.bpf_stats_enabled',
    ],
    ['Memory', `${format.bytes(status.rss_bytes)} resident`],
    [
      'Unwind rows',
      status.rows_max
        ? `${format.num(status.rows_used)} of ${format.num(status.rows_max)}`
        : format.num(status.rows_used),
    ],
    ['Processes', format.int(status.processes)],
    [
      'Rate',
      !status.cpus.length && !status.hz_now
        ? 'not sampled'
        : `${format.int(status.hz_now)} of ${format.int(hello?.hz ?? status.hz_now)} samples per second per CPU` +
          (hello && status.hz_now < hello.hz ? ', reduced under load' : ''),
    ],
    ['Buffered stacks', `${format.bytes(status.ring_bytes)} of ${format.size(status.ring_max)}`],
  ];
}

function logFacts(response: ProbeResponse, { log }: ProbeStatus): [string, string][] {
  return [
    ['Now', `${format.bytes(response.rates.log_bytes_per_s)}/s`],
    ['Read', format.bytes(log.read)],
    ['Sent', format.bytes(log.sent)],
    ['Durable', `${format.bytes(log.durable)}, synced by the gateway`],
    ['Backlog', format.bytes(log.waiting)],
    ['Files', `${format.int(log.files_open)} open, ${format.int(log.files_known)} known`],
  ];
}

function featureRows(hello: ProbeHello | null, status: ProbeStatus): HTMLElement[] {
  const rows = hello?.features ?? [];
  if (!rows.length) return [h('tr', h('td.dim', { colspan: '2' }, `none reported; processes: ${status.processes}`))];
  return rows.map((f) =>
    h(
      'tr',
      { testid: 'feature', 'data-name': f.name },
      h('td', stateMark(f.on ? 'ok' : 'off'), f.name.replace(/_/g, ' ')),
      h('td.wrap', f.on ? 'on' : 'off', f.reason ? `: ${f.reason}` : ''),
    ),
  );
}

function capRows(status: ProbeStatus): HTMLElement[] {
  const sets = ['effective', 'permitted', 'inheritable', 'bounding', 'ambient'] as const;
  return sets.map((set) => {
    const names = capabilities(status.caps[set]);
    return h(
      'tr',
      { testid: 'caps', 'data-name': set },
      h('td', set.charAt(0).toUpperCase() + set.slice(1)),
      h('td.mono', mask(status.caps[set])),
      h(
        'td.wrap',
        { class: names.length ? '' : 'dim' },
        names.length > 20
          ? `${names.length} capabilities, ` +
              `including ${names.includes('SYS_ADMIN') ? 'SYS_ADMIN' : names.slice(0, 3).join(', ')}`
          : names.join(', ') || 'none',
      ),
    );
  });
}

function privileges(status: ProbeStatus): [string, HTMLElement | string][] {
  const word = (good: boolean, yes: string, no: string) =>
    h('span', stateMark(good ? 'ok' : 'risk'), ` ${good ? yes : no}`);
  const groups = status.groups.slice(0, GROUPS_SHOWN).join(', ') + (status.groups.length > GROUPS_SHOWN ? ', …' : '');
  return [
    ['User, group', `${status.uid}, ${status.gid}`],
    ['Supplementary groups', groups || 'none'],
    ['No new privileges', word(status.no_new_privs, '1', '0: a setuid program could regain privileges')],
    [
      'Seccomp',
      word(
        status.seccomp === 2,
        `mode ${seccompMode(status.seccomp)}`,
        `mode ${seccompMode(status.seccomp)}: system calls are not filtered`,
      ),
    ],
    ['SYS_ADMIN', word(!capabilities(status.caps.effective).includes('SYS_ADMIN'), 'not held', 'held')],
  ];
}

/** Says enough for the section to stay folded. */
function privilegesNote(status: ProbeStatus): string {
  const held = capabilities(status.caps.effective);
  const passed = status.dropped_proof.filter(([, refused]) => refused).length;
  const names = held.length > 3 ? `${held.length} capabilities` : held.join(', ') || 'no capabilities';
  return `${names}; ${passed} of ${format.counted(status.dropped_proof.length, 'check')} passed`;
}

function proofRows(status: ProbeStatus): HTMLElement[] {
  if (!status.dropped_proof.length) return [h('tr', h('td.dim', { colspan: '2' }, 'no checks were run'))];
  return status.dropped_proof.map(([what, refused]) =>
    h(
      'tr',
      { testid: 'proof' },
      h('td.wrap.mono', what),
      h('td', stateMark(refused ? 'ok' : 'risk'), refused ? 'denied, as expected' : 'allowed, but should be denied'),
    ),
  );
}

function sandbox({ nursery: n }: ProbeStatus, off: { reason: string } | undefined): [string, HTMLElement | string][] {
  return [
    [
      'State',
      h(
        'span',
        stateMark(n.alive ? 'ok' : off ? 'off' : 'wait'),
        n.alive
          ? ' running'
          : off
            ? ' not needed while sampling is off'
            : ' not running; new programs get no unwind tables',
      ),
    ],
    ['Parsers run', format.int(n.parsers_run)],
    ['No usable data', format.int(n.failed)],
    ['Killed', format.int(n.killed)],
  ];
}
