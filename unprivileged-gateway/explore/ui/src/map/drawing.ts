// Draws the map as buttons above arrows in a scrolling frame, and handles zooming, dragging and the arrow keys.
// Elements are rebuilt only when the set of nodes or calls changes, so that new figures move nothing.
import type { Call, Cause, MapNode } from '../api/types';
import { fill, h, setClass } from '../dom/element';
import * as format from '../dom/format';
import { stateMark } from '../dom/parts';
import { keyOfNode, ms, named, stateOf } from '../services/figures';
import { NODE_PX, arrange, keyOfEdge, step, type Direction, type Edge, type Layout, type Point } from './graph';

export interface Scene {
  nodes: readonly MapNode[];
  calls: readonly Call[];
  causes: readonly Cause[];
  selected: string;
  /** The node that is brought into view when the layout changes. */
  centre: string;
}

const ZOOM = { min: 0.05, readable: 0.85, max: 1.6, step: 1.25 };
const ARROW_PX = 6;
const DIRECTIONS: Record<string, Direction> = {
  ArrowLeft: 'left',
  ArrowRight: 'right',
  ArrowUp: 'up',
  ArrowDown: 'down',
};

export const edgeOf = (call: Call): Edge => [keyOfNode(call.from), keyOfNode(call.to)];

const svg = <K extends 'svg' | 'path'>(name: K) => document.createElementNS('http://www.w3.org/2000/svg', name);

/** Returns a curve from the side of the caller to that of the callee, with an arrowhead. */
function pathOf(from: Point, to: Point, points: readonly Point[]): string {
  const side = Math.sign(to.x - from.x);
  const offset = (side * NODE_PX.width) / 2;
  const end = { x: to.x - offset, y: to.y };
  // A long edge has a point in each column that it crosses, and must run straight between that column's nodes.
  const crossings = points.slice(1, -1).filter((_, at) => at % 2 === 1);
  let [x, y] = [from.x + offset, from.y];
  let path = `M${x} ${y}`;
  for (const point of [...crossings, to]) {
    const middle = (x + point.x - offset) / 2;
    path += `C${middle} ${y} ${middle} ${point.y} ${point.x - offset} ${point.y}`;
    if (point !== to) path += `H${point.x + offset}`;
    [x, y] = [point.x + offset, point.y];
  }
  const back = end.x - side * ARROW_PX;
  return `${path}M${back} ${end.y - ARROW_PX / 2}L${end.x} ${end.y}L${back} ${end.y + ARROW_PX / 2}`;
}

function figuresOf({ node, change, requests_per_s, errors_per_s, p95_ms }: MapNode): string {
  if (change === 'silent') return 'stopped sending';
  const failed = errors_per_s > 0 && `${format.percent(errors_per_s / requests_per_s, 0)} failed`;
  const first = node.kind === 'service' ? `${format.num(requests_per_s)}/s` : node.kind;
  return [first, failed, p95_ms !== null && ms(p95_ms)].filter(Boolean).join(' · ');
}

export class Drawing {
  private readonly sheet = h('div.sheet');
  private readonly extent = h('div.extent', null, this.sheet);
  readonly el = h('div.graph.scroll', { role: 'group', 'aria-label': 'Map of the services' }, this.extent);
  private layout: Layout = { width: 0, height: 0, nodes: new Map(), edges: new Map() };
  private edges: Edge[] = [];
  private signature = '';
  private centre = '';
  private zoom = 1;
  private buttons = new Map<string, HTMLButtonElement>();
  private paths = new Map<string, SVGPathElement>();
  /** The only node that Tab reaches. */
  private current = '';

  constructor(private readonly select: (key: string) => void) {
    this.el.addEventListener('keydown', (event) => this.key(event));
    const wheel = (event: WheelEvent) => {
      if (!event.ctrlKey && !event.metaKey) return;
      event.preventDefault();
      const box = this.el.getBoundingClientRect();
      this.setZoom(this.zoom * 2 ** (-event.deltaY / 400), { x: event.clientX - box.left, y: event.clientY - box.top });
    };
    this.el.addEventListener('wheel', wheel, { passive: false });
    // A finger scrolls the frame by itself.
    this.el.addEventListener('pointermove', (event) => {
      if (event.pointerType === 'mouse' && event.buttons === 1) this.el.scrollBy(-event.movementX, -event.movementY);
    });
  }

  show(scene: Scene): void {
    const keys = scene.nodes.map((node) => keyOfNode(node.node));
    this.edges = scene.calls.map(edgeOf).filter(([from, to]) => from !== to);
    const signature = JSON.stringify([[...keys].sort(), this.edges.map(keyOfEdge).sort()]);
    if (signature !== this.signature) {
      const isSameSubject = this.signature !== '' && scene.centre === this.centre;
      this.signature = signature;
      this.build(keys);
      this.centre = scene.centre;
      this.setZoom(isSameSubject ? Math.max(this.zoom, this.fitting()) : Math.max(ZOOM.readable, this.fitting()));
      if (!isSameSubject) this.reveal(scene.centre);
    }
    this.paint(scene);
  }

  /** Makes the next `show` choose the zoom and the position anew. */
  reset(): void {
    this.signature = '';
  }

  zoomBy(steps: number): void {
    this.setZoom(this.zoom * ZOOM.step ** steps);
  }

  fit(): void {
    this.setZoom(this.fitting());
  }

  /** Scrolls a node to the middle at a size that can be read, and optionally gives it the focus. */
  reveal(key: string, takesFocus = false): void {
    const point = this.layout.nodes.get(key);
    if (!point) return;
    if (this.zoom < ZOOM.readable) this.setZoom(ZOOM.readable);
    this.el.scrollTo(point.x * this.zoom - this.el.clientWidth / 2, point.y * this.zoom - this.el.clientHeight / 2);
    this.setCurrent(key);
    if (takesFocus) this.buttons.get(key)?.focus();
  }

  private fitting(): number {
    return Math.min(1, (this.el.offsetWidth - 4) / this.layout.width, (this.el.offsetHeight - 4) / this.layout.height);
  }

  /** Keeps the point `at` of the frame in its place. */
  private setZoom(zoom: number, at: Point = { x: this.el.clientWidth / 2, y: this.el.clientHeight / 2 }): void {
    const x = (this.el.scrollLeft + at.x - this.extent.offsetLeft) / this.zoom;
    const y = (this.el.scrollTop + at.y - this.extent.offsetTop) / this.zoom;
    this.zoom = Math.min(ZOOM.max, Math.max(ZOOM.min, zoom));
    this.extent.style.width = `${this.layout.width * this.zoom}px`;
    this.extent.style.height = `${this.layout.height * this.zoom}px`;
    this.sheet.style.transform = `scale(${this.zoom})`;
    this.el.scrollTo(x * this.zoom - at.x, y * this.zoom - at.y);
  }

  private build(keys: readonly string[]): void {
    const hadFocus = this.el.contains(document.activeElement);
    const { width, height, nodes, edges } = (this.layout = arrange(keys, this.edges));
    const arrows = svg('svg');
    for (const [name, value] of Object.entries({ width, height, 'aria-hidden': true }))
      arrows.setAttribute(name, String(value));
    this.paths = new Map();
    for (const edge of this.edges) {
      const [from, to, key] = [nodes.get(edge[0]), nodes.get(edge[1]), keyOfEdge(edge)];
      const path = arrows.appendChild(svg('path'));
      if (from && to) path.setAttribute('d', pathOf(from, to, edges.get(key) ?? []));
      this.paths.set(key, path);
    }
    const button = ([key, { x, y }]: [string, Point]): [string, HTMLButtonElement] => {
      const box = { left: x - NODE_PX.width / 2, top: y - NODE_PX.height / 2, ...NODE_PX };
      const style = Object.fromEntries(Object.entries(box).map(([name, px]) => [name, `${px}px`]));
      const events = { onclick: () => this.select(key), onfocus: () => this.setCurrent(key) };
      return [key, h('button', { type: 'button', tabindex: '-1', 'data-node': key, style, ...events })];
    };
    this.buttons = new Map([...nodes].sort(([, a], [, b]) => a.x - b.x || a.y - b.y).map(button));
    fill(this.sheet, arrows, [...this.buttons.values()]);
    this.setCurrent(this.buttons.has(this.current) ? this.current : (keys[0] ?? ''));
    if (hadFocus) this.buttons.get(this.current)?.focus({ preventScroll: true });
  }

  private paint({ nodes, calls, causes, selected }: Scene): void {
    for (const node of nodes) {
      const key = keyOfNode(node.node);
      const el = this.buttons.get(key);
      if (!el) continue;
      // The incidents that go on come first.
      const incident = causes.find(({ origin }) => keyOfNode(origin) === key);
      const flag = incident && (incident.until_ms === null ? 'largest change' : 'largest change, ended');
      const tone = incident ? (incident.symptom === 'errors' ? 'risk' : 'wait') : stateOf(node.change);
      setClass(el, `vertex ${node.node.kind} is-${tone}${incident ? ' origin' : ''}`);
      el.setAttribute('aria-pressed', String(key === selected));
      el.title = format.shown(node.node.name);
      const change = { more_errors: 'more errors', slower: 'slower', silent: '', less_traffic: '', new: '', none: '' }[
        node.change
      ];
      fill(
        el,
        h('span.name', null, stateMark(tone), named(node.node.name)),
        h('span.figures', null, figuresOf(node)),
        flag ? h('span.flag', null, flag) : h('span.vh', null, change),
      );
    }
    for (const call of calls) {
      const edge = edgeOf(call);
      const relation = !selected ? '' : edge.includes(selected) ? ' near' : ' far';
      const kind = call.from.kind === 'queue' || call.to.kind === 'queue' ? ' message' : '';
      this.paths.get(keyOfEdge(edge))?.setAttribute('class', `is-${stateOf(call.figures.change)}${relation}${kind}`);
    }
  }

  private setCurrent(key: string): void {
    this.buttons.get(this.current)?.setAttribute('tabindex', '-1');
    this.buttons.get((this.current = key))?.setAttribute('tabindex', '0');
  }

  private key(event: KeyboardEvent): void {
    if (event.ctrlKey || event.metaKey || event.altKey) return;
    const direction = DIRECTIONS[event.key];
    if (direction) this.buttons.get(step(this.layout.nodes, this.edges, this.current, direction))?.focus();
    else if (event.key === '+' || event.key === '=') this.zoomBy(1);
    else if (event.key === '-') this.zoomBy(-1);
    else if (event.key === '0') this.fit();
    else if (event.key === 'Escape') this.select('');
    else return;
    event.preventDefault();
  }
}
