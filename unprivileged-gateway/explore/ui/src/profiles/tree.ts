// The call tree behind a flame graph, and queries on it. The functions are pure and do not recurse.
//
// Nodes are stored in typed arrays, with each node's children adjacent and sorted widest first. Up to 50,000 nodes are
// laid out once, and drawing stops at the first child that is too narrow. Horizontal order does not reflect time.
import type { ProfileResponse } from '../api/types';
import { shown } from '../dom/format';
import { pathOf } from './names';

export const USER = 0;
export const KERNEL = 1;
export const PYTHON = 2;
export const TRUNCATED = 3;
export const KINDS = ['program', 'kernel', 'Python', 'truncated', 'Java', 'JavaScript', 'PHP', 'Ruby', '.NET'] as const;
const KIND_COUNT = KINDS.length;
/** The maximum number of nodes in a derived tree. It equals the gateway's limit. */
const NODES_MAX = 50_000;

export interface Tree {
  readonly count: number;
  readonly names: readonly string[];
  readonly files: readonly string[];
  readonly parent: Int32Array;
  readonly name: Int32Array;
  readonly file: Int32Array;
  readonly kind: Uint8Array;
  readonly self: Float64Array;
  readonly total: Float64Array;
  readonly depth: Int32Array;
  /** The left edge of each node, in samples from the left edge of the root. */
  readonly x: Float64Array;
  /** Children of `i` are `kids[first[i]] … kids[first[i + 1] - 1]`. */
  readonly first: Int32Array;
  readonly kids: Int32Array;
  readonly deepest: number;
  /** The number of further frames that a collapsed node stands for. */
  readonly merged?: ReadonlyMap<number, number>;
}

type ProfileNode = Readonly<ProfileResponse['nodes'][number]>;
type Source = Pick<ProfileResponse, 'names' | 'files'> & { nodes: readonly ProfileNode[] };

/** Never throws. A node with an invalid parent is attached to the root, and one with an invalid name is unnamed. */
export function buildTree({ names, files, nodes }: Source): Tree {
  const count = Math.max(1, nodes.length);
  const int = () => new Int32Array(count);
  const [parent, name, file, depth, kids] = [int(), int(), int(), int(), int()];
  const kind = new Uint8Array(count);
  const [self, total, x] = [new Float64Array(count), new Float64Array(count), new Float64Array(count)];
  const first = new Int32Array(count + 2);
  let deepest = 0;
  nodes.forEach((node, i) => {
    const above = i > 0 && node[0] >= 0 && node[0] < i ? node[0] : 0;
    parent[i] = above;
    name[i] = node[1];
    file[i] = node[2];
    kind[i] = node[3] < KIND_COUNT ? node[3] : USER;
    self[i] = node[4];
    total[i] = node[5];
    if (i === 0) return;
    depth[i] = (depth[above] ?? 0) + 1;
    deepest = Math.max(deepest, depth[i] ?? 0);
    first[above + 2] = (first[above + 2] ?? 0) + 1;
  });
  for (let i = 2; i < first.length; i++) first[i] = (first[i] ?? 0) + (first[i - 1] ?? 0);
  for (let i = 1; i < count; i++) {
    const slot = (parent[i] ?? 0) + 1;
    kids[first[slot] ?? 0] = i;
    first[slot] = (first[slot] ?? 0) + 1;
  }
  for (let i = 0; i < count; i++) {
    const children = kids.subarray(first[i], first[i + 1]);
    if (children.length > 1)
      children.sort((a, b) => (total[b] ?? 0) - (total[a] ?? 0) || (name[a] ?? 0) - (name[b] ?? 0));
    let at = x[i] ?? 0;
    for (const kid of children) {
      x[kid] = at;
      at += total[kid] ?? 0;
    }
  }
  return { count, names, files, parent, name, file, kind, self, total, depth, x, first, kids, deepest };
}

export function nameAt(tree: Tree, node: number): string {
  return node === 0 ? 'all' : shown(tree.names[tree.name[node] ?? 0] ?? '');
}

/** Returns the name of a node, and says so if it stands for further frames. */
export function labelAt(tree: Tree, node: number): string {
  const more = tree.merged?.get(node);
  // Without the path, a label that is shortened keeps its count.
  return more ? `${more + 1} frames from ${pathOf(nameAt(tree, node)).pop()}` : nameAt(tree, node);
}

/**
 * Merges each run of `trunk` nodes into its first node, which takes over their other callees. Nodes whose names have a
 * flag in `kept` stay, as do the runs that begin with a name in `opened`.
 */
export function collapse(
  tree: Tree,
  trunk: readonly number[],
  kept: Uint8Array | null,
  opened: ReadonlySet<string>,
): Tree {
  if (!trunk.length) return tree;
  const inTrunk = new Set(trunk.filter((node) => !kept?.[tree.name[node] ?? 0]));
  const nodes: [number, number, number, number, number, number][] = [];
  const merged = new Map<number, number>();
  const [place, start] = [new Int32Array(tree.count), new Int32Array(tree.count)];
  for (let i = 0; i < tree.count; i++) {
    const above = tree.parent[i] ?? 0;
    const at = place[above] ?? 0;
    const continues = inTrunk.has(i) && inTrunk.has(above) && tree.kids[tree.first[above] ?? 0] === i;
    start[i] = continues ? (start[above] ?? 0) : i;
    const run = nodes[at];
    const self = tree.self[i] ?? 0;
    if (continues && run && !opened.has(nameAt(tree, start[i] ?? 0))) {
      run[4] += self;
      merged.set(at, (merged.get(at) ?? 0) + 1);
      place[i] = at;
    } else
      place[i] =
        nodes.push([at, tree.name[i] ?? 0, tree.file[i] ?? 0, tree.kind[i] ?? 0, self, tree.total[i] ?? 0]) - 1;
  }
  return { ...buildTree({ names: tree.names as string[], files: tree.files as string[], nodes }), merged };
}

/** Identifies a function by its name and origin, regardless of its callers. */
export const keyOf = (tree: Tree, node: number) => (tree.name[node] ?? 0) * KIND_COUNT + (tree.kind[node] ?? 0);

/** Returns the nodes from the root to `node`, including both. */
export function pathTo(tree: Tree, node: number): number[] {
  const path = [node];
  while (node > 0) path.push((node = tree.parent[node] ?? 0));
  return path.reverse();
}

/** Returns one flag per name, which is set if the name contains `q`, ignoring case. */
export function matching(tree: Tree, q: string): Uint8Array | null {
  const needle = q.trim().toLowerCase();
  if (!needle) return null;
  return Uint8Array.from(tree.names, (name) => (shown(name).toLowerCase().includes(needle) ? 1 : 0));
}

/** Returns the number of samples whose stack contains a match, counting each sample once. */
export function matched(tree: Tree, flags: Uint8Array): number {
  const below = new Uint8Array(tree.count);
  let sum = 0;
  for (let i = 1; i < tree.count; i++) {
    const above = below[tree.parent[i] ?? 0];
    const hit = flags[tree.name[i] ?? 0];
    if (hit && !above) sum += tree.total[i] ?? 0;
    below[i] = hit || above ? 1 : 0;
  }
  return sum;
}

export interface Fn {
  key: number;
  name: string;
  file: string;
  kind: number;
  self: number;
  total: number;
}

/** Returns all functions by descending self time. A recursive function counts once per stack. */
export function functions(tree: Tree): Fn[] {
  const found = new Map<number, Fn>();
  walkOutermost(tree, (node, outermost) => {
    const key = keyOf(tree, node);
    let fn = found.get(key);
    if (!fn)
      found.set(key, (fn = { key, name: nameAt(tree, node), file: '', kind: tree.kind[node] ?? 0, self: 0, total: 0 }));
    fn.file ||= tree.files[tree.file[node] ?? 0] ?? '';
    fn.self += tree.self[node] ?? 0;
    if (outermost) fn.total += tree.total[node] ?? 0;
  });
  return [...found.values()].sort((a, b) => b.self - a.self || b.total - a.total);
}

/** Visits every node except the root, parents first. `outermost` is true if no ancestor has the same key. */
function walkOutermost(tree: Tree, visit: (node: number, outermost: boolean) => void): void {
  const open = new Map<number, number>(); // the number of ancestors with each key
  const stack: number[] = [];
  const push = (node: number) => {
    for (let i = (tree.first[node + 1] ?? 0) - 1; i >= (tree.first[node] ?? 0); i--) stack.push(tree.kids[i] ?? 0);
  };
  push(0);
  while (stack.length) {
    const node = stack.pop() ?? 0;
    if (node < 0) {
      const key = keyOf(tree, -node);
      open.set(key, (open.get(key) ?? 1) - 1);
      continue;
    }
    const key = keyOf(tree, node);
    const above = open.get(key) ?? 0;
    visit(node, above === 0);
    open.set(key, above + 1);
    stack.push(-node); // a negative entry closes the node after its children
    push(node);
  }
}

/** Builds a tree that is rooted at one function and contains either its callers or its callees. */
export function around(tree: Tree, key: number, direction: 'callers' | 'callees'): Tree {
  const nodes: [number, number, number, number, number, number][] = [[0, 0, 0, 0, 0, 0]];
  const nodeById = new Map<number, number>();
  const span = tree.names.length * KIND_COUNT + KIND_COUNT;
  const child = (above: number, node: number): number => {
    const id = above * span + keyOf(tree, node);
    const existing = nodeById.get(id);
    if (existing !== undefined) return existing;
    if (nodes.length >= NODES_MAX) return above; // further samples count towards the parent
    const at = nodes.push([above, tree.name[node] ?? 0, tree.file[node] ?? 0, tree.kind[node] ?? 0, 0, 0]) - 1;
    nodeById.set(id, at);
    return at;
  };
  const add = (at: number, slot: 4 | 5, n: number) => {
    const node = nodes[at];
    if (node) node[slot] += n;
  };
  const climb = (node: number, at: number, weight: number) => {
    let now = at;
    for (let up = tree.parent[node] ?? 0; up > 0; up = tree.parent[up] ?? 0) {
      const next = child(now, up);
      if (next === now) break;
      add(next, 5, weight);
      now = next;
    }
    add(now, 4, weight); // the outermost caller
  };
  const descend = (node: number, at: number) => {
    const stack: [number, number][] = [[node, at]];
    add(at, 4, tree.self[node] ?? 0);
    while (stack.length) {
      const [from, to] = stack.pop() ?? [0, 0];
      for (let i = tree.first[from] ?? 0; i < (tree.first[from + 1] ?? 0); i++) {
        const kid = tree.kids[i] ?? 0;
        const next = child(to, kid);
        if (next !== to) add(next, 5, tree.total[kid] ?? 0);
        add(next, 4, tree.self[kid] ?? 0);
        stack.push([kid, next]);
      }
    }
  };
  walkOutermost(tree, (node, outermost) => {
    if (!outermost || keyOf(tree, node) !== key) return;
    const weight = tree.total[node] ?? 0;
    add(0, 5, weight);
    const middle = child(0, node);
    add(middle, 5, weight);
    if (direction === 'callers') climb(node, middle, weight);
    else descend(node, middle);
  });
  return buildTree({ names: tree.names as string[], files: tree.files as string[], nodes });
}

/** Finds a path of names in a refreshed tree. Returns the deepest node on that path that still exists. */
export function same(tree: Tree, names: readonly string[]): number {
  let node = 0;
  for (const name of names) {
    let next = 0;
    for (let i = tree.first[node] ?? 0; i < (tree.first[node + 1] ?? 0); i++) {
      const kid = tree.kids[i] ?? 0;
      if (nameAt(tree, kid) === name) {
        next = kid;
        break;
      }
    }
    if (!next) return node;
    node = next;
  }
  return node;
}
