// The Map page shows who calls whom, and marks the largest change of each incident.
// A large map is narrowed to the surroundings of the selected node, or else of what has changed.
import type { PageContext } from '../app';
import { getJson, type Query } from '../api/client';
import type { Call, MapNode, ServiceMapResponse } from '../api/types';
import { fill, h, text, type Child } from '../dom/element';
import * as format from '../dom/format';
import { button, field, head, link, segments, stateMark } from '../dom/parts';
import { withView } from '../local_view_guard';
import { errorNotice } from '../placeholders';
import { callTable, keyOfNode, named, refresh } from '../services/figures';
import { banners, openCause } from '../services/incidents';
import { serviceRoute, stateOf, to } from '../services/figures';
import { Drawing, edgeOf } from './drawing';
import { around } from './graph';
import { keepLoading, periodNotice, periodText, views, whenOf } from '../services/period';

/** This many nodes can be read at a glance. */
const NODES_SHOWN = 24;
/** The layout of more calls would block the browser for many seconds. */
const CALLS_DRAWN = 600;
const CALLS_LISTED = 50;
const MATCHES_SHOWN = 8;

type Extent = 'near' | 'all';

export const mount = (context: PageContext): void => withView(context, [45, 400], () => void new MapPage(context));

const keyOf = (node: MapNode) => keyOfNode(node.node);

class MapPage {
  private response: ServiceMapResponse = {
    nodes: [],
    calls: [],
    causes: [],
    unexplained: [],
    is_cut: false,
    period: { from_ms: 0, to_ms: 0, step_ms: 0 },
  };
  private readonly reload: () => void;
  private selected: string;
  private extent: Extent;
  /** The drawn nodes, and what they were chosen for. They stay while only the rates change. */
  private chosen = { reason: '', keys: new Set<string>() };
  private readonly drawing = new Drawing((key) => this.select(key === this.selected ? '' : key));
  private readonly search = field('Find a service, database or queue', '', () => this.drawMatches(), 'map-filter');
  private readonly extents: HTMLElement;
  private readonly causes = h('div');
  private readonly matches = h('div.row', { hidden: true });
  private readonly note = h('p.dim.map-note');
  private readonly details = h('div.sec');
  private readonly message = h('div');
  private readonly content: HTMLElement;

  constructor(private readonly context: PageContext) {
    this.selected = context.args.get('focus') ?? '';
    this.extent = context.args.get('show') === 'all' ? 'all' : 'near';
    const items = [
      ['near', 'Focus'],
      ['all', 'All'],
    ] as const;
    this.extents = segments<Extent>('Extent', items, this.extent, (extent) => {
      this.extent = extent;
      this.drawing.reset();
      this.draw();
    }).el;
    const zoom = (label: string, sign: string, steps: number) =>
      h('button.btn.icon', { type: 'button', 'aria-label': label, onclick: () => this.drawing.zoomBy(steps) }, sign);
    const fit = button('Fit', () => this.drawing.fit());
    const zooms = h('span.push.chips', null, zoom('Zoom out', '−', -1), zoom('Zoom in', '+', 1), fit);
    const tools = h('div.row.map-tools', null, views('map'), this.search.el, this.extents, zooms);
    this.content = h(
      'div',
      { hidden: true },
      h('div.map-screen', this.causes, tools, this.matches, this.drawing.el),
      this.note,
      this.details,
    );
    this.search.input.addEventListener('keydown', (event) => {
      const [first] = this.found();
      if (event.key !== 'Enter' || !first) return;
      // The key would otherwise also press the node that gets the focus.
      event.preventDefault();
      this.go(keyOf(first));
    });
    context.filter(this.search.input);
    context.main.append(this.message, this.content);
    this.reload = keepLoading(context, (query, signal) => this.load(query, signal));
  }

  private async load(query: Query, signal: AbortSignal): Promise<void> {
    try {
      this.response = await getJson<ServiceMapResponse>('service_map', query, signal);
      this.draw();
    } catch (cause) {
      if (signal.aborted) return;
      this.content.hidden = true;
      fill(this.message, errorNotice(cause, this.reload));
    }
  }

  private select(key: string): void {
    this.selected = key;
    fill(this.details);
    this.draw();
  }

  private go(key: string): void {
    this.search.input.value = '';
    this.drawMatches();
    this.select(key);
    this.drawing.reveal(key, true);
  }

  /** Returns the nodes whose name contains the search, the closest match first. */
  private found(): MapNode[] {
    const q = this.search.input.value.trim().toLowerCase();
    const at = (node: MapNode) => node.node.name.toLowerCase().indexOf(q);
    const matches = this.response.nodes.filter((node) => q && at(node) >= 0);
    return matches.sort((a, b) => at(a) - at(b) || a.node.name.length - b.node.name.length);
  }

  private drawMatches(): void {
    const found = this.found();
    const match = (node: MapNode) =>
      button([stateMark(stateOf(node.change)), named(node.node.name)], () => this.go(keyOf(node)), 'match');
    const rest = found.length - MATCHES_SHOWN;
    const note = h(
      'span.dim',
      { role: 'status' },
      rest > 0 ? `and ${rest} more` : found.length ? '' : 'No name matches.',
    );
    this.matches.hidden = !this.search.input.value.trim();
    fill(this.matches, found.slice(0, MATCHES_SHOWN).map(match), note);
  }

  /** Returns the nodes that a narrowed map starts from, most important first, and how the note describes them. */
  private seeds(selected: MapNode | undefined): [string[], string] {
    if (selected) return [[keyOf(selected)], format.shown(selected.node.name)];
    const { nodes, causes } = this.response;
    const affected = causes.flatMap((cause) => [...cause.affected].reverse().map((name) => `service:${name}`));
    const changed = nodes.filter((node) => stateOf(node.change) !== 'ok').map(keyOf);
    const seeds = new Set([...causes.map((cause) => keyOfNode(cause.origin)), ...affected, ...changed]);
    if (seeds.size) return [[...seeds], 'what has changed'];
    const busiest = nodes.reduce((a, b) => (b.requests_per_s > a.requests_per_s ? b : a));
    const [previous] = this.chosen.reason.endsWith('the busiest node') ? this.chosen.keys : [];
    return [[nodes.some((node) => keyOf(node) === previous) ? (previous ?? '') : keyOf(busiest)], 'the busiest node'];
  }

  private draw(): void {
    const { nodes, calls, causes, is_cut, period } = this.response;
    this.context.keep({ focus: this.selected, show: this.extent === 'all' ? 'all' : '' });
    this.context.summary(`${format.counted(nodes.length, 'node')}; ${periodText(period)}`);
    this.content.hidden = nodes.length === 0;
    const help = link('How to send data', '#/overview');
    const empty = h('div.empty', null, h('p', null, `No service has sent spans ${whenOf(period)}. `, help));
    refresh(this.message, periodNotice(period, this.response.asked_nodes), this.content.hidden && empty);
    if (this.content.hidden) return;

    const selected = nodes.find((node) => keyOf(node) === this.selected);
    const [seeds, subject] = this.seeds(selected);
    this.extents.hidden = nodes.length <= NODES_SHOWN;
    const isNarrowed = !this.extents.hidden && this.extent === 'near';
    const reason = `${seeds.slice(0, NODES_SHOWN).sort().join()} ${calls.length} ${subject}`;
    if (reason !== this.chosen.reason) this.chosen = { reason, keys: around(seeds, calls.map(edgeOf), NODES_SHOWN) };
    const isShown = (key: string) => !isNarrowed || this.chosen.keys.has(key);
    const shown = nodes.filter((node) => isShown(keyOf(node)));
    const between = calls.filter((call) => edgeOf(call).every(isShown));
    const drawn = between.length > CALLS_DRAWN ? this.limited(between) : between;
    refresh(this.causes, banners(this.response, openCause));
    this.drawing.show({
      nodes: shown,
      calls: drawn,
      causes,
      selected: selected ? this.selected : '',
      centre: seeds[0] ?? '',
    });
    const notes = [
      this.selected && !selected && `The selected node has had no requests or calls ${whenOf(period)}.`,
      isNarrowed && `${shown.length} of ${nodes.length} nodes are shown, around ${subject}.`,
      drawn.length < between.length &&
        `${drawn.length} of ${between.length} arrows are drawn; use Focus to see the rest.`,
      is_cut && 'Some services or calls are omitted, because there are too many.',
      'Arrows lead from caller to callee, and dashed ones carry messages. Select a node to list its calls.',
    ];
    text(this.note, notes.filter(Boolean).join(' '));
    refresh(this.details, this.callsOf(selected));
  }

  /** Keeps the calls that have changed, and a choice of the others that does not depend on their rates. */
  private limited(calls: readonly Call[]): Call[] {
    const rank = (call: Call) => `${call.figures.change === 'none'} ${edgeOf(call).join()}`;
    return [...calls].sort((a, b) => (rank(a) < rank(b) ? -1 : 1)).slice(0, CALLS_DRAWN);
  }

  private callsOf(selected: MapNode | undefined): Child {
    const calls = this.response.calls.filter((call) => !selected || edgeOf(call).includes(keyOf(selected)));
    const listed = selected ? calls : calls.slice(0, CALLS_LISTED);
    const node = selected?.node;
    return [
      head(
        node ? `Calls to and from ${format.shown(node.name)}` : 'Calls',
        listed.length < calls.length && `${listed.length} of ${calls.length}; those that have changed come first`,
        node?.kind === 'service' && to(serviceRoute(node.name), ['Open ', named(node.name)]),
      ),
      calls.length ? callTable(listed) : h('p.dim', null, 'No calls were found in the spans.'),
    ];
  }
}
