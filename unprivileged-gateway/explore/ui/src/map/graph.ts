// Chooses the part of the map that is drawn, lays it out, and moves through it. Nothing here touches the document.
import { Graph, layout } from '@dagrejs/dagre';

/** The keys of a caller and its callee. */
export type Edge = readonly [from: string, to: string];

export interface Point {
  x: number;
  y: number;
}

export interface Layout {
  width: number;
  height: number;
  /** The centre of each node. */
  nodes: Map<string, Point>;
  /** The points of each edge, by `keyOfEdge`. */
  edges: Map<string, Point[]>;
}

export type Direction = 'left' | 'right' | 'up' | 'down';

export const NODE_PX = { width: 184, height: 46 };
/** With more edges than this the best ranking takes seconds, so a faster one is used. */
const MANY_EDGES = 150;

export const keyOfEdge = (edge: Edge): string => JSON.stringify(edge);

/**
 * Returns up to `max` nodes: the seeds, and then their callers and callees by distance. A walk never turns round, so
 * the other callers of a shared database are not included. Earlier edges are preferred.
 */
export function around(seeds: readonly string[], edges: readonly Edge[], max: number): Set<string> {
  const found = new Set(seeds.slice(0, max));
  let [callers, callees] = [new Set(found), new Set(found)];
  while (callers.size + callees.size > 0) {
    const [up, down] = [new Set<string>(), new Set<string>()];
    for (const [from, to] of edges) {
      if (found.size >= max) return found;
      const next = callers.has(to) && !found.has(from) ? from : callees.has(from) && !found.has(to) ? to : null;
      if (next !== null) for (const set of [found, next === from ? up : down]) set.add(next);
    }
    [callers, callees] = [up, down];
  }
  return found;
}

/** Puts callers left of their callees. The result depends only on the sets of nodes and edges, not on their order. */
export function arrange(nodes: readonly string[], edges: readonly Edge[]): Layout {
  const graph = new Graph();
  const ranker = edges.length > MANY_EDGES ? 'tight-tree' : 'network-simplex';
  graph.setGraph({ rankdir: 'LR', nodesep: 14, edgesep: 6, ranksep: 56, marginx: 16, marginy: 20, ranker });
  // The library uses its keys as properties of objects, so it gets numbers in place of the senders' names.
  const ids = new Map([...nodes].sort().map((key, at) => [key, `n${at}`]));
  const id = (key: string) => ids.get(key) ?? '';
  const sorted = [...edges].sort((a, b) => (keyOfEdge(a) < keyOfEdge(b) ? -1 : 1));
  for (const one of ids.values()) graph.setNode(one, { ...NODE_PX });
  for (const [from, to] of sorted) graph.setEdge(id(from), id(to), {});
  layout(graph);
  const { width = 0, height = 0 } = graph.graph() as { width?: number; height?: number };
  return {
    width,
    height,
    nodes: new Map(nodes.map((key) => [key, graph.node(id(key)) as Point])),
    edges: new Map(
      sorted.map((edge) => [keyOfEdge(edge), (graph.edge(id(edge[0]), id(edge[1])) as { points: Point[] }).points]),
    ),
  };
}

/** Returns the next node of the same column, or the nearest to the side. A connected node wins over the others. */
export function step(nodes: Layout['nodes'], edges: readonly Edge[], from: string, direction: Direction): string {
  const here = nodes.get(from);
  if (!here) return from;
  const connected = new Set(edges.filter((edge) => edge.includes(from)).flat());
  let best: [string, number] = [from, Infinity];
  for (const [key, { x, y }] of nodes) {
    const [dx, dy] = [Math.round(x - here.x), y - here.y];
    const isAhead = { left: dx < 0, right: dx > 0, up: !dx && dy < 0, down: !dx && dy > 0 }[direction];
    const cost = (dx && !connected.has(key) ? 1e9 : 0) + Math.abs(dx) * 1e3 + Math.abs(dy);
    if (isAhead && cost < best[1]) best = [key, cost];
  }
  return best[0];
}
