// The Cluster page lists the members with their round-trip time and targets, and compares their membership lists.
import type { PageContext } from '../app';
import { getJson } from '../api/client';
import { isUserActive } from '../user_activity';
import type { ClusterResponse, ClusterEvent, PeerViewDiff, ClusterMember } from '../api/types';
import { fill, h, region, type Child } from '../dom/element';
import * as format from '../dom/format';
import { button, head, copyableBlock, stateMark, type State } from '../dom/parts';
import { dimmed, skeleton, errorNotice } from '../placeholders';
import { fleet } from './fleet';

const POLL_MS = 2_000;
const IDLE_REFRESH_FACTOR = 5;
const EVENTS_SHOWN = 12;
const COLOURS = 8;
/** How long a member keeps its row after it has left. */
const DEPARTED_ROW_MS = 3_600_000;

const STATES: Record<ClusterMember['state'], State> = { participant: 'ok', viewer: 'wait', terminating: 'off' };
const wordFor = (state: string): string => (state === 'participant' ? 'up' : state);

export function mount(context: PageContext): void {
  const body = h('div', { testid: 'cluster' }, skeleton([40, 220]));
  context.main.append(body, fleet(context));
  const view = new ClusterView(context, body);
  let ticks = 0;
  context.scope.every(POLL_MS, () => (isUserActive() || ticks++ % IDLE_REFRESH_FACTOR === 0) && void view.load());
  context.scope.add(context.app.stream.changed.on((link) => link === 'live' && void view.load()));
}

class ClusterView {
  #requestId = 0;
  /** The members at the time of the last comparison. A change triggers a new comparison. */
  #compared = '';
  #isRequesting = false;
  readonly #notice = h('div', { role: 'status' });
  readonly #shares = h('div.ringbar', { role: 'img' });
  readonly #peers = h('tbody');
  readonly #marks = h('span.note');
  readonly #opinions = h('div', { testid: 'opinions', 'aria-live': 'polite' });
  readonly #events = h('tbody');
  readonly #built: HTMLElement[];
  readonly #context: PageContext;

  constructor(
    context: PageContext,
    private readonly body: HTMLElement,
  ) {
    this.#context = context;
    const compareButton = button('Query all members', () => void this.#compare());
    this.#built = [
      h(
        'section.sec',
        this.#notice,
        h('div.head', h('h2', 'Members'), this.#marks),
        this.#shares,
        table(['Member', 'State', 'Address', 'Round trip', 'Ring share', 'Targets'], this.#peers, 'Cluster members'),
      ),
      h(
        'div.cols.sec',
        h(
          'div.c7',
          h('section.sec', head('Membership consistency', 'compares all member lists', compareButton), this.#opinions),
        ),
        h(
          'div.c5',
          h(
            'section.sec',
            head('Recent events', 'as observed by this member'),
            table(['Time', 'Member', 'Event'], this.#events, 'Recent cluster events'),
          ),
        ),
      ),
    ];
  }

  async load(): Promise<void> {
    const requestId = ++this.#requestId;
    try {
      const response = await dimmed(this.body, getJson<ClusterResponse>('cluster', {}, this.#context.scope.signal));
      if (requestId === this.#requestId) this.#show(response);
    } catch (cause) {
      if (this.#context.scope.signal.aborted || requestId !== this.#requestId) return;
      fill(
        this.body,
        errorNotice(cause, () => void this.load()),
      );
    }
  }

  #show(response: ClusterResponse): void {
    if (!response.enabled) {
      this.#context.summary('this gateway is standalone');
      return fill(this.body, standaloneNotice(response));
    }
    const { peers, ring, targets, name } = response;
    this.#context.summary(
      `${format.counted(peers.length, 'member')}${name ? ` in ${name}` : ''}, ` +
        `sharing ${format.counted(targets, 'target')}`,
    );
    if (this.#built[0]?.parentElement !== this.body) fill(this.body, this.#built);
    const others = peers.filter((peer) => !peer.same_work && !peer.isSelf).map((peer) => peer.name);
    const mismatch = others.length
      ? `The scrape configuration of ${others.join(', ')} differs from this member's. Some targets may not be scraped.`
      : '';
    fill(
      this.#notice,
      [response.notice, mismatch]
        .filter(Boolean)
        .map((text) => h('div.banner', { testid: 'notice' }, h('span', format.shown(text ?? '')))),
    );
    fill(this.#marks, `${format.int(ring.tokens)} tokens, version ${ring.version_hash}`);
    const colour = new Map(peers.map((peer, i) => [peer.name, `var(--c${(i % COLOURS) + 1})`]));
    this.#shares.setAttribute(
      'aria-label',
      `Ring share: ${peers.map((peer) => `${peer.name} ${format.percent(peer.share)}`).join(', ')}`,
    );
    fill(
      this.#shares,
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
      this.#peers,
      peers.map((peer) => row(peer, colour.get(peer.name) ?? '')),
      departures(response, this.#context.app.time.now()).map(departedRow),
    );
    fill(this.#events, response.events.slice(0, EVENTS_SHOWN).map(eventRow));
    const members = peers.map((peer) => `${peer.name} ${peer.state}`).join();
    if (members !== this.#compared && !this.#isRequesting) {
      this.#compared = members;
      void this.#compare();
    }
  }

  async #compare(): Promise<void> {
    this.#isRequesting = true;
    try {
      const opinions = await dimmed(
        this.#opinions,
        getJson<PeerViewDiff[]>('cluster/compare', {}, this.#context.scope.signal),
      );
      fill(this.#opinions, comparisonResult(opinions));
    } catch (cause) {
      if (!this.#context.scope.signal.aborted)
        fill(
          this.#opinions,
          errorNotice(cause, () => void this.#compare()),
        );
    } finally {
      this.#isRequesting = false;
    }
  }
}

const RIGHT_ALIGNED = /trip|share|targets/i;

function table(heads: string[], body: HTMLElement, label: string): HTMLElement {
  return h(
    'div.tw',
    region(label),
    h(
      'table',
      h(
        'thead',
        h(
          'tr',
          heads.map((t) => h(RIGHT_ALIGNED.test(t) ? 'th.r' : 'th', t)),
        ),
      ),
      body,
    ),
  );
}

function row(peer: ClusterMember, colour: string): HTMLElement {
  return h(
    'tr',
    { testid: 'peer-row', 'data-name': peer.name, 'data-state': peer.state },
    h(
      'td',
      h('span.sw', { style: { background: colour }, 'aria-hidden': 'true' }),
      h('b', format.shown(peer.name)),
      peer.isSelf ? h('span.dim', ' this member') : null,
    ),
    h('td', stateMark(STATES[peer.state]), wordFor(peer.state)),
    h('td.mono', peer.addr),
    h('td.r', peer.rtt_ms === null ? (peer.isSelf ? '' : 'not measured') : format.dur(peer.rtt_ms / 1000)),
    h('td.r', format.percent(peer.share)),
    h('td.r', format.int(peer.owned_targets)),
  );
}

/** Returns the latest event of each member that recently left or failed. */
function departures(response: ClusterResponse, now: number): ClusterEvent[] {
  const present = new Set(response.peers.map((peer) => peer.name));
  const last = response.events.filter(
    (event, i, all) => !present.has(event.member) && all.findIndex((other) => other.member === event.member) === i,
  );
  return last.filter((event) => now - event.at_ms < DEPARTED_ROW_MS);
}

function departedRow(event: ClusterEvent): HTMLElement {
  const state: State = event.what === 'lost' ? 'risk' : 'off';
  return h(
    'tr.gone',
    { testid: 'gone-row', 'data-name': event.member },
    h('td', h('span.sw', { 'aria-hidden': 'true' }), h('b', format.shown(event.member))),
    h(
      'td',
      { colspan: '5' },
      stateMark(state),
      event.what === 'lost'
        ? `unreachable since ${format.time(event.at_ms)}; its targets were reassigned`
        : `left at ${format.time(event.at_ms)}`,
    ),
  );
}

function eventRow(event: ClusterEvent): HTMLElement {
  return h(
    'tr',
    { testid: 'event' },
    h('td.mono', format.time(event.at_ms, true)),
    h('td', format.shown(event.member)),
    h('td', { class: event.what === 'lost' ? 'bad' : '' }, wordFor(event.what)),
  );
}

function comparisonResult(opinions: readonly PeerViewDiff[]): Child {
  if (!opinions.length) return h('p.dim', 'There is no other member to query.');
  const differ = opinions.filter((o) => !o.answered || o.misses.length || o.adds.length || o.differs.length);
  if (!differ.length)
    return h(
      'p',
      { testid: 'agreed' },
      stateMark('ok'),
      opinions.length === 1 ? ' The other member reports' : ` All ${opinions.length} other members report`,
      ' the same members and states.',
    );
  return h(
    'ul.opinions',
    differ.map((o) =>
      h(
        'li',
        { testid: 'disagrees', 'data-name': o.of },
        stateMark(o.answered ? 'risk' : 'wait'),
        h('b', format.shown(o.of)),
        ' ',
        format.shown(differences(o)),
      ),
    ),
    opinions.length > differ.length
      ? h(
          'li.dim',
          `${format.counted(opinions.length - differ.length, 'other member')} reported the same list as this member.`,
        )
      : null,
  );
}

function differences(o: PeerViewDiff): string {
  if (!o.answered) return 'did not respond in time';
  const parts = [
    o.misses.length ? `does not see ${o.misses.join(', ')}` : '',
    o.adds.length ? `also sees ${o.adds.join(', ')}` : '',
    ...o.differs.map(([name, there, here]) => `sees ${name} as ${wordFor(there)} instead of ${wordFor(here)}`),
  ];
  return parts.filter(Boolean).join('; ');
}

function standaloneNotice(response: ClusterResponse): Child {
  return h(
    'div.empty',
    { testid: 'no-cluster' },
    h('p.big', 'This gateway is standalone.'),
    h(
      'p.t2',
      `It scrapes ${response.targets ? format.counted(response.targets, 'target') : 'all targets'} by itself. ` +
        'To share the targets among several gateways, give each of them these lines and the same key:',
    ),
    copyableBlock(
      'cluster:\n  name: c1\n  join: [ "ADDRESS OF ANOTHER GATEWAY" ]\n  key_file: /etc/bulkhead/cluster-key',
      'Lines to add',
    ).el,
  );
}
