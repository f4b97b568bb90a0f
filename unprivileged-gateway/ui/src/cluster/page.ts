// Cluster: its members, their latency and targets, and whether all members see the same.
import type { Page, PageContext } from '../app';
import { getJson } from '../api/client';
import { isUserActive } from '../user_activity';
import type { ClusterAnswer, ClusterEvent, Opinion, Peer } from '../api/types';
import { fill, h, type Child } from '../dom/element';
import * as format from '../dom/format';
import { button, head, copyableBlock, stateMark, type State } from '../dom/parts';
import { dimmed, skeleton, errorNotice } from '../placeholders';
import { fleet } from './fleet';

const POLL_MS = 2_000;
const POLL_ALONE_EACH = 5;
const EVENTS_SHOWN = 12;
const COLOURS = 8;
/** A member that left less than this ago still has a row. */
const GONE_MS = 3_600_000;

const STATES: Record<Peer['state'], State> = { participant: 'ok', viewer: 'wait', terminating: 'off' };

export const cluster: Page = {
  title: 'Cluster',
  icon: 'cluster',
  key: 'c',
  timeless: true,
  mount(context) {
    const body = h('div', { 'data-testid': 'cluster' }, skeleton([40, 220]));
    context.main.append(body, fleet(context));
    const view = new ClusterView(context, body);
    let turns = 0;
    context.scope.every(POLL_MS, () => (isUserActive() || turns++ % POLL_ALONE_EACH === 0) && void view.load());
    context.scope.add(context.app.stream.changed.on((link) => link === 'live' && void view.load()));
  },
};

class ClusterView {
  private turn = 0;
  /** The members that were compared; when they change, the comparison is requested again. */
  private compared = '';
  private isRequesting = false;
  private readonly notice = h('div', { role: 'status' });
  private readonly shares = h('div.ringbar', { role: 'img' });
  private readonly peers = h('tbody');
  private readonly marks = h('span.note');
  private readonly opinions = h('div', { 'data-testid': 'opinions', 'aria-live': 'polite' });
  private readonly events = h('tbody');
  private readonly built: HTMLElement[];

  constructor(
    private readonly context: PageContext,
    private readonly body: HTMLElement,
  ) {
    const again = button('Query every member', () => void this.compare());
    this.built = [
      h(
        'section.sec',
        null,
        this.notice,
        h('div.head', null, h('h2', null, 'Members'), this.marks),
        this.shares,
        table(
          ['Member', 'State', 'Address', 'Round trip', 'Share of the ring', 'Targets'],
          this.peers,
          'Members of the cluster',
        ),
      ),
      h(
        'div.cols.sec',
        null,
        h(
          'div.c7',
          null,
          h(
            'section.sec',
            null,
            head('Does every member see the same?', 'each reports the members that it sees', again),
            this.opinions,
          ),
        ),
        h(
          'div.c5',
          null,
          h(
            'section.sec',
            null,
            head('Lately', 'as this member learnt of it'),
            table(['Time', 'Member', 'What'], this.events, 'Latest changes of the cluster'),
          ),
        ),
      ),
    ];
  }

  async load(): Promise<void> {
    const turn = ++this.turn;
    try {
      const answer = await dimmed(this.body, getJson<ClusterAnswer>('cluster', {}, this.context.scope.signal));
      if (turn === this.turn) this.show(answer);
    } catch (cause) {
      if (this.context.scope.signal.aborted || turn !== this.turn) return;
      fill(
        this.body,
        errorNotice(cause, () => void this.load()),
      );
    }
  }

  private show(answer: ClusterAnswer): void {
    if (!answer.enabled) {
      this.context.summary('this gateway is standalone');
      return fill(this.body, alone(answer));
    }
    const { peers, ring, targets, name } = answer;
    this.context.summary(
      `${count(peers.length, 'member')}${name ? ` of ${name}` : ''}, ${count(targets, 'target')} shared out`,
    );
    if (this.built[0]?.parentElement !== this.body) fill(this.body, this.built);
    const others = peers.filter((peer) => !peer.same_work && !peer.isSelf).map((peer) => peer.name);
    const odd = others.length
      ? `${others.join(', ')} ${others.length > 1 ? 'have' : 'has'} other targets in the configuration than this member: some may have no owner`
      : '';
    fill(
      this.notice,
      [answer.notice, odd]
        .filter(Boolean)
        .map((text) => h('div.banner', { 'data-testid': 'notice' }, h('span', null, format.shown(text ?? '')))),
    );
    fill(this.marks, `${format.int(ring.tokens)} tokens, version ${ring.version_hash}`);
    const colour = new Map(peers.map((peer, i) => [peer.name, `var(--c${(i % COLOURS) + 1})`]));
    this.shares.setAttribute(
      'aria-label',
      `Share of the ring: ${peers.map((peer) => `${peer.name} ${format.percent(peer.share)}`).join(', ')}`,
    );
    fill(
      this.shares,
      peers
        .filter((peer) => peer.share > 0)
        .map((peer) =>
          h('i', {
            title: `${peer.name}: ${format.percent(peer.share)}`,
            style: { 'flex-grow': String(peer.share), background: colour.get(peer.name) ?? '' },
          }),
        ),
    );
    fill(
      this.peers,
      peers.map((peer) => row(peer, colour.get(peer.name) ?? '')),
      gone(answer, this.context.app.time.now()).map(lost),
    );
    fill(this.events, answer.events.slice(0, EVENTS_SHOWN).map(happened));
    const members = peers.map((peer) => `${peer.name} ${peer.state}`).join();
    if (members !== this.compared && !this.isRequesting) {
      this.compared = members;
      void this.compare();
    }
  }

  private async compare(): Promise<void> {
    this.isRequesting = true;
    try {
      const opinions = await dimmed(
        this.opinions,
        getJson<Opinion[]>('cluster/compare', {}, this.context.scope.signal),
      );
      fill(this.opinions, assessed(opinions));
    } catch (cause) {
      if (!this.context.scope.signal.aborted)
        fill(
          this.opinions,
          errorNotice(cause, () => void this.compare()),
        );
    } finally {
      this.isRequesting = false;
    }
  }
}

const count = (n: number, what: string) => `${format.int(n)} ${what}${n === 1 ? '' : 's'}`;
const RIGHT = /trip|share|targets/i;

function table(heads: string[], body: HTMLElement, label: string): HTMLElement {
  return h(
    'div.tw',
    { tabindex: '0', role: 'region', 'aria-label': label },
    h(
      'table',
      null,
      h(
        'thead',
        null,
        h(
          'tr',
          null,
          heads.map((t) => h(RIGHT.test(t) ? 'th.r' : 'th', null, t)),
        ),
      ),
      body,
    ),
  );
}

function row(peer: Peer, colour: string): HTMLElement {
  return h(
    'tr',
    { 'data-testid': 'peer-row', 'data-name': peer.name, 'data-state': peer.state },
    h(
      'td',
      null,
      h('span.sw', { style: { background: colour }, 'aria-hidden': 'true' }),
      h('b', null, format.shown(peer.name)),
      peer.isSelf ? h('span.dim', null, ' this one') : null,
    ),
    h('td', null, stateMark(STATES[peer.state]), peer.state),
    h('td.mono', null, peer.addr),
    h('td.r', null, peer.rtt_ms === null ? (peer.isSelf ? '' : 'not yet') : format.dur(peer.rtt_ms / 1000)),
    h('td.r', null, format.percent(peer.share)),
    h('td.r', null, format.int(peer.owned_targets)),
  );
}

/** The newest event of each member that is gone. */
function gone(answer: ClusterAnswer, now: number): ClusterEvent[] {
  const there = new Set(answer.peers.map((peer) => peer.name));
  const last = answer.events.filter(
    (event, i, all) => !there.has(event.member) && all.findIndex((other) => other.member === event.member) === i,
  );
  return last.filter((event) => now - event.at_ms < GONE_MS);
}

function lost(event: ClusterEvent): HTMLElement {
  const state: State = event.what === 'lost' ? 'risk' : 'off';
  return h(
    'tr.gone',
    { 'data-testid': 'gone-row', 'data-name': event.member },
    h('td', null, h('span.sw', { 'aria-hidden': 'true' }), h('b', null, format.shown(event.member))),
    h(
      'td',
      { colspan: '5' },
      stateMark(state),
      event.what === 'lost'
        ? `does not answer since ${format.time(event.at_ms)}; its targets went to the others`
        : `left at ${format.time(event.at_ms)}`,
    ),
  );
}

function happened(event: ClusterEvent): HTMLElement {
  return h(
    'tr',
    { 'data-testid': 'event' },
    h('td.mono', null, format.time(event.at_ms, true)),
    h('td', null, format.shown(event.member)),
    h('td', { class: event.what === 'lost' ? 'bad' : '' }, event.what),
  );
}

function assessed(opinions: readonly Opinion[]): Child {
  if (!opinions.length) return h('p.dim', null, 'There is no other member to query.');
  const differ = opinions.filter((o) => !o.answered || o.misses.length || o.adds.length || o.differs.length);
  if (!differ.length)
    return h(
      'p',
      { 'data-testid': 'agreed' },
      stateMark('ok'),
      ` ${opinions.length === 1 ? 'The other member sees' : `All ${opinions.length} others see`} the same members in the same states.`,
    );
  return h(
    'ul.opinions',
    null,
    differ.map((o) =>
      h(
        'li',
        { 'data-testid': 'disagrees', 'data-name': o.of },
        stateMark(o.answered ? 'risk' : 'wait'),
        h('b', null, format.shown(o.of)),
        ' ',
        format.shown(words(o)),
      ),
    ),
    opinions.length > differ.length
      ? h(
          'li.dim',
          null,
          `${count(opinions.length - differ.length, 'other')} agree${opinions.length - differ.length === 1 ? 's' : ''} with this one.`,
        )
      : null,
  );
}

function words(o: Opinion): string {
  if (!o.answered) return 'did not answer in time';
  const parts = [
    o.misses.length ? `does not see ${o.misses.join(', ')}` : '',
    o.adds.length ? `also sees ${o.adds.join(', ')}` : '',
    ...o.differs.map(([name, there, here]) => `sees ${name} as ${there}, this one as ${here}`),
  ];
  return parts.filter(Boolean).join('; ');
}

function alone(answer: ClusterAnswer): Child {
  return h(
    'div.empty',
    { 'data-testid': 'no-cluster' },
    h('p.big', null, 'This gateway is standalone.'),
    h(
      'p.t2',
      null,
      `It scrapes ${answer.targets ? `all ${count(answer.targets, 'target')}` : 'every target'} alone. Several gateways with the same targets share them out once each has these lines and the same key:`,
    ),
    copyableBlock(
      'cluster:\n  name: c1\n  join: [ "ADDRESS OF ANOTHER GATEWAY" ]\n  key_file: /etc/bulkhead/cluster-key',
      'Lines to add',
    ).el,
  );
}
