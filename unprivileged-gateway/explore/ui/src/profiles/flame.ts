// The flame graph. Its canvas covers only the visible area of a tree that may be far larger.
//
// The canvas sticks to the top of a scrolling box. Drawing starts at the zoomed node and skips frames that are narrower
// than half a pixel or out of view. A frame's origin is shown by colour and pattern: kernel frames have a bar at the
// bottom, runtime frames have dots, and truncated frames are hatched. The arrow keys move between frames and announce
// them to screen readers.
import { canvas, setText, type Canvas } from '../chart/canvas';
import { h } from '../dom/element';
import * as format from '../dom/format';
import { keyValues, announce } from '../dom/parts';
import { hideTip, showTip } from '../dom/tip';
import type { PageLifecycle } from '../page_lifecycle';
import { alpha, themeChanged, token } from '../theme';
import { pathOf, shortened } from './names';
import { KERNEL, KINDS, PYTHON, TRUNCATED, labelAt, matching, nameAt, pathTo, type Tree } from './tree';

export const ROW_PX = 20;
const MIN_WIDTH_PX = 0.5;
const LABEL_MIN_WIDTH_PX = 34;
const LABEL_PX = 11.5;
const NARROWEST_LETTER_PX = 3;
const TIP_NAME_MAX = 400;
const COLORS = [
  '--f-user',
  '--f-kernel',
  '--f-python',
  '--f-cut',
  '--f-java',
  '--f-javascript',
  '--f-php',
  '--f-ruby',
  '--f-dotnet',
];

export interface FlameOptions {
  scope: PageLifecycle;
  /** Called when the user zooms to a node. */
  zoomed(node: number): void;
  /** Called when the user clicks a node that stands for several frames. */
  opened(node: number): void;
  /** Nanoseconds that one sample represents. */
  period_ns(): number;
}

export class Flame {
  readonly el: HTMLElement;
  readonly #surface: Canvas;
  readonly #paper = h('div.paper');
  #tree: Tree | null = null;
  #zoom = 0;
  #focus = 0;
  #hover = -1;
  #flags: Uint8Array | null = null;
  #hatch: CanvasPattern | null = null;
  /** The number of boxes in the last drawing, for tests and debugging. */
  drawn = 0;

  constructor(private readonly o: FlameOptions) {
    const el = h('canvas', { testid: 'flamegraph', tabindex: '0' });
    this.#paper.append(el);
    this.el = h('div.flame.scroll', this.#paper);
    this.#surface = canvas(
      el,
      o.scope,
      (g, w, hgt) => this.#draw(g, w, hgt),
      'Flame graph. Arrow keys move between frames, Enter zooms in, Escape zooms out. ' +
        'The table below has the same data.',
    );
    el.setAttribute('role', 'application');
    el.setAttribute('aria-roledescription', 'flame graph');
    o.scope.listen(this.el, 'scroll', () => this.#surface.redraw());
    const observer = new ResizeObserver(() => el.style.setProperty('--seen', `${this.el.clientHeight}px`));
    observer.observe(this.el);
    o.scope.add(() => observer.disconnect());
    o.scope.add(themeChanged.on(() => (this.#hatch = null)));
    el.addEventListener('pointermove', (e) => this.#point(e));
    el.addEventListener('pointerleave', () => this.#leave());
    el.addEventListener('click', (e) => this.#click(e));
    el.addEventListener('keydown', (e) => this.#key(e));
    el.addEventListener('focus', () => this.#surface.redraw());
    el.addEventListener('blur', () => this.#leave());
  }

  /** Whether the graph is hovered or focused, in which case it must not be refreshed. */
  get busy(): boolean {
    return this.#hover >= 0 || document.activeElement === this.#surface.el;
  }

  show(tree: Tree, zoom = 0): void {
    this.#tree = tree;
    this.#zoom = this.#focus = zoom;
    this.#hover = -1;
    hideTip();
    this.#paper.style.height = `${(tree.deepest + 1) * ROW_PX + 4}px`;
    this.#surface.redraw();
  }

  search(q: string): void {
    this.#flags = this.#tree && matching(this.#tree, q);
    this.#surface.redraw();
  }

  zoomTo(node: number): void {
    if (!this.#tree) return;
    if (this.#tree.merged?.has(node)) return this.o.opened(node);
    this.#zoom = this.#focus = node;
    hideTip();
    this.#reveal(node);
    this.#surface.redraw();
    announce(`Zoomed to ${nameAt(this.#tree, node)}`);
    this.o.zoomed(node);
  }

  /** Returns [left, width] in pixels. The zoomed node and its ancestors fill the width. */
  #box(tree: Tree, node: number, w: number): [number, number] {
    const [x0, all] = [tree.x[this.#zoom] ?? 0, tree.total[this.#zoom] || 1];
    if ((tree.depth[node] ?? 0) <= (tree.depth[this.#zoom] ?? 0)) return [0, w];
    return [(((tree.x[node] ?? 0) - x0) / all) * w, ((tree.total[node] ?? 0) / all) * w];
  }

  #draw(g: CanvasRenderingContext2D, w: number, hgt: number): void {
    const tree = this.#tree;
    this.drawn = 0;
    if (!tree) return;
    const top = this.el.scrollTop;
    const lowest = Math.ceil((top + hgt) / ROW_PX);
    setText(g, 'left', 'middle', LABEL_PX);
    g.direction = 'ltr';
    for (const node of pathTo(tree, this.#zoom)) this.#drawBox(g, tree, node, 0, w, top, hgt);
    const minSamples = (MIN_WIDTH_PX / w) * (tree.total[this.#zoom] || 1);
    const stack = [this.#zoom];
    while (stack.length) {
      const node = stack.pop() ?? 0;
      if ((tree.depth[node] ?? 0) >= lowest) continue;
      for (let i = tree.first[node] ?? 0; i < (tree.first[node + 1] ?? 0); i++) {
        const kid = tree.kids[i] ?? 0;
        if ((tree.total[kid] ?? 0) < minSamples) break; // children are sorted widest first
        const [x, width] = this.#box(tree, kid, w);
        this.#drawBox(g, tree, kid, x, width, top, hgt);
        stack.push(kid);
      }
    }
    g.globalAlpha = 1;
    this.#surface.el.dataset['drawn'] = String(this.drawn);
  }

  #drawBox(
    g: CanvasRenderingContext2D,
    tree: Tree,
    node: number,
    x: number,
    width: number,
    top: number,
    hgt: number,
  ): void {
    const y = (tree.depth[node] ?? 0) * ROW_PX - top;
    if (y + ROW_PX < 0 || y > hgt) return;
    this.drawn++;
    const kind = tree.kind[node] ?? 0;
    const root = node === 0 || tree.merged?.has(node);
    const hit = !this.#flags || this.#flags[tree.name[node] ?? 0] === 1;
    const above = (tree.depth[node] ?? 0) < (tree.depth[this.#zoom] ?? 0);
    const wide = width > 3;
    const shownWidth = Math.max(MIN_WIDTH_PX, width - (wide ? 1 : 0));
    g.globalAlpha = this.#flags && !hit ? 0.28 : above ? 0.55 : 1;
    g.fillStyle = token(root ? '--f-root' : (COLORS[kind] ?? '--f-user'));
    g.fillRect(x, y, shownWidth, ROW_PX - 1);
    if (!root && wide) this.#drawPattern(g, tree, node, kind, x, y, shownWidth);
    if (width > LABEL_MIN_WIDTH_PX) {
      const faint = this.#flags !== null && !hit;
      g.globalAlpha = 1;
      g.fillStyle = token(faint ? '--t3' : root || kind === TRUNCATED ? '--t1' : '--f-text');
      const label = fitted(g, labelAt(tree, node), width - 10);
      if (label) g.fillText(label, x + 5, y + ROW_PX / 2);
    }
    const focused =
      node === this.#focus && document.activeElement === this.#surface.el && this.#surface.el.matches(':focus-visible');
    if (node !== this.#hover && !focused) return;
    g.globalAlpha = 1;
    g.strokeStyle = token(focused ? '--focus' : '--t1');
    g.lineWidth = focused ? 2 : 1.5;
    g.strokeRect(x + 1, y + 1, Math.max(2, width - 3), ROW_PX - 3);
  }

  #drawPattern(
    g: CanvasRenderingContext2D,
    tree: Tree,
    node: number,
    kind: number,
    x: number,
    y: number,
    width: number,
  ): void {
    if (kind === TRUNCATED) {
      this.#hatch ??= hatching(g);
      if (this.#hatch) g.fillStyle = this.#hatch;
      g.fillRect(x, y, width, ROW_PX - 1);
      return;
    }
    // Vary the shade by name, so that adjacent frames of the same origin are distinguishable.
    const shade = ((tree.name[node] ?? 0) * 7) % 5;
    if (shade) {
      g.fillStyle = shade & 1 ? `rgba(255,255,255,${0.025 * shade})` : `rgba(0,0,0,${0.028 * shade})`;
      g.fillRect(x, y, width, ROW_PX - 1);
    }
    g.fillStyle = alpha(token('--f-text'), 0.6);
    if (kind === KERNEL) g.fillRect(x, y + ROW_PX - 3, width, 2);
    else if (kind === PYTHON || kind > TRUNCATED)
      for (let at = x + 1; at < x + width - 1; at += 5) g.fillRect(at, y + ROW_PX - 3, 2, 2);
  }

  #at(event: PointerEvent | MouseEvent): number {
    const tree = this.#tree;
    if (!tree) return -1;
    const box = this.#surface.el.getBoundingClientRect();
    const depth = Math.floor((event.clientY - box.top + this.el.scrollTop) / ROW_PX);
    const zoomDepth = tree.depth[this.#zoom] ?? 0;
    if (depth <= zoomDepth) return pathTo(tree, this.#zoom)[Math.max(0, depth)] ?? -1;
    const where = (tree.x[this.#zoom] ?? 0) + ((event.clientX - box.left) / box.width) * (tree.total[this.#zoom] ?? 0);
    let node = this.#zoom;
    while ((tree.depth[node] ?? 0) < depth) {
      let next = -1;
      for (let i = tree.first[node] ?? 0; i < (tree.first[node + 1] ?? 0) && next < 0; i++) {
        const kid = tree.kids[i] ?? 0;
        const x = tree.x[kid] ?? 0;
        if (where >= x && where < x + (tree.total[kid] ?? 0)) next = kid;
      }
      if (next < 0) return -1;
      node = next;
    }
    return node;
  }

  #point(event: PointerEvent): void {
    const node = this.#at(event);
    if (node !== this.#hover) {
      this.#hover = node;
      this.#surface.el.classList.toggle('hit', node >= 0);
      this.#surface.redraw();
    }
    if (node < 0 || !this.#tree) return hideTip();
    showTip(event.clientX, event.clientY, this.#about(this.#tree, node));
  }

  #leave(): void {
    this.#hover = -1;
    hideTip();
    this.#surface.redraw();
  }

  #click(event: MouseEvent): void {
    const node = this.#at(event);
    if (node >= 0) this.zoomTo(node);
  }

  #about(tree: Tree, node: number): HTMLElement {
    const all = tree.total[0] || 1;
    const name = labelAt(tree, node);
    const kind = tree.kind[node] ?? 0;
    const file = tree.files[tree.file[node] ?? 0] ?? '';
    const cpu = (n: number) => format.dur((n * this.o.period_ns()) / 1e9);
    const share = (n: number) => `${format.percent(n / all, 2)}, ${format.counted(n, 'sample')}, ${cpu(n)} of CPU`;
    const origin =
      node === 0 ? 'all stacks' : kind === TRUNCATED ? 'truncated: the callers are unknown' : (KINDS[kind] ?? '');
    return keyValues([
      ['frame', h('bdi.mono', shortened(name, TIP_NAME_MAX))],
      ['origin', tree.merged?.has(node) ? 'common callers; click to show them' : origin],
      ...(file ? [['file', h('bdi.mono', file.slice(-TIP_NAME_MAX))] as const] : []),
      ['total', share(tree.total[node] ?? 0)],
      ['self', share(tree.self[node] ?? 0)],
    ]);
  }

  #key(event: KeyboardEvent): void {
    const tree = this.#tree;
    if (!tree) return;
    const run: Record<string, () => void> = {
      ArrowDown: () =>
        this.#walk(
          tree.kids[tree.first[this.#focus] ?? 0] ?? 0,
          (tree.first[this.#focus + 1] ?? 0) > (tree.first[this.#focus] ?? 0),
        ),
      ArrowUp: () => this.#walk(tree.parent[this.#focus] ?? 0, this.#focus > 0),
      ArrowLeft: () => this.#sibling(tree, -1),
      ArrowRight: () => this.#sibling(tree, 1),
      Home: () => this.#walk(0, true),
      Enter: () => this.zoomTo(this.#focus),
      Escape: () => this.zoomTo(0),
    };
    const act = run[event.key];
    if (!act || event.ctrlKey || event.metaKey || event.altKey) return;
    if (event.key === 'Escape' && this.#zoom === 0) return;
    event.preventDefault();
    event.stopPropagation();
    act();
  }

  #sibling(tree: Tree, by: number): void {
    if (this.#focus === 0) return;
    const above = tree.parent[this.#focus] ?? 0;
    const siblings = tree.kids.subarray(tree.first[above], tree.first[above + 1]);
    const next = siblings[siblings.indexOf(this.#focus) + by];
    this.#walk(next ?? 0, next !== undefined);
  }

  #walk(node: number, exists: boolean): void {
    const tree = this.#tree;
    if (!exists || !tree) return;
    this.#focus = node;
    // A frame outside the zoomed subtree changes the zoom.
    if (!pathTo(tree, node).includes(this.#zoom) && !pathTo(tree, this.#zoom).includes(node)) {
      this.#zoom = tree.parent[node] ?? 0;
      this.o.zoomed(this.#zoom);
    }
    this.#reveal(node);
    this.#surface.redraw();
    const kids = (tree.first[node + 1] ?? 0) - (tree.first[node] ?? 0);
    const kind = node === 0 ? '' : `, ${KINDS[tree.kind[node] ?? 0] ?? ''}`;
    announce(
      `${labelAt(tree, node)}${kind}, ${format.percent((tree.total[node] ?? 0) / (tree.total[0] || 1))} of samples, ` +
        `self ${format.percent((tree.self[node] ?? 0) / (tree.total[0] || 1))}, ${format.counted(kids, 'callee')}`,
    );
    const box = this.#surface.el.getBoundingClientRect();
    const [x] = this.#box(tree, node, box.width);
    showTip(
      box.left + Math.max(0, x) + 20,
      box.top + (tree.depth[node] ?? 0) * ROW_PX - this.el.scrollTop,
      this.#about(tree, node),
    );
  }

  #reveal(node: number): void {
    const y = (this.#tree?.depth[node] ?? 0) * ROW_PX;
    if (y < this.el.scrollTop || y + 2 * ROW_PX > this.el.scrollTop + this.el.clientHeight)
      this.el.scrollTop = Math.max(0, y - this.el.clientHeight / 3);
  }
}

function hatching(g: CanvasRenderingContext2D): CanvasPattern | null {
  const tile = document.createElement('canvas');
  tile.width = tile.height = 8;
  const q = tile.getContext('2d');
  if (!q) return null;
  q.strokeStyle = alpha(token('--t1'), 0.32);
  q.lineWidth = 1.6;
  q.beginPath();
  for (const [x, y, to, down] of [
    [-2, 10, 10, -2],
    [-2, 2, 2, -2],
    [6, 10, 10, 6],
  ] as const) {
    q.moveTo(x, y);
    q.lineTo(to, down);
  }
  q.stroke();
  return g.createPattern(tile, 'repeat');
}

/** Shortens a name to fit. Rust and C++ paths lose their prefix first, because many functions share it. */
function fitted(g: CanvasRenderingContext2D, name: string, availableWidth: number): string {
  const letters = Math.ceil(availableWidth / NARROWEST_LETTER_PX);
  if (name.length <= letters && g.measureText(name).width <= availableWidth) return name;
  let rest = name;
  for (const path = pathOf(name); path.length > 0; path.shift()) {
    rest = path.join('::');
    if (rest.length <= letters && g.measureText(rest).width <= availableWidth) return rest;
  }
  let [low, high] = [0, Math.min(rest.length, letters)];
  while (low < high) {
    const mid = (low + high + 1) >> 1;
    if (g.measureText(rest.slice(0, mid) + '…').width <= availableWidth) low = mid;
    else high = mid - 1;
  }
  return low > 1 ? rest.slice(0, low) + '…' : '';
}
