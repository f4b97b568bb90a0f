// Tests the choice, the layout and the keyboard order of the map's nodes without a browser.
import assert from 'node:assert/strict';
import test from 'node:test';
import { fileURLToPath } from 'node:url';
import { build } from 'esbuild';

const entry = fileURLToPath(new URL('../src/map/graph.ts', import.meta.url));
const { outputFiles } = await build({ entryPoints: [entry], bundle: true, format: 'esm', write: false });
const source = `data:text/javascript,${encodeURIComponent(outputFiles[0].text)}`;
const { around, arrange, step } = await import(source);

const edges = (text) => text.split(' ').map((edge) => edge.split('>'));
const SHOP = edges('front>orders orders>db orders>billing report>db front>catalog billing>bank');
const nodesOf = (list) => [...new Set(list.flat())];

test('the surroundings of a node are its callers and callees, nearest first', () => {
  assert.deepEqual([...around(['orders'], SHOP, 99)], ['orders', 'front', 'db', 'billing', 'bank']);
  assert.deepEqual([...around(['db'], SHOP, 3)], ['db', 'orders', 'report']);
  assert.deepEqual([...around(['a'], edges('a>b b>c c>a'), 99)].sort(), ['a', 'b', 'c']);
});

test('callers are left of callees, in any order of the input, and a cycle or an odd name is laid out', () => {
  const { nodes } = arrange(nodesOf(SHOP), SHOP);
  for (const [from, to] of SHOP) assert.ok(nodes.get(from).x < nodes.get(to).x, `${from} ${to}`);
  assert.deepEqual(arrange(nodesOf(SHOP).reverse(), [...SHOP].reverse()).nodes, nodes);
  const odd = edges('__proto__>constructor constructor>c c>__proto__');
  assert.equal(new Set([...arrange(nodesOf(odd), odd).nodes.values()].map(({ x }) => x)).size, 3);
});

test('the arrow keys prefer a connected node, and reach every node', () => {
  const { nodes } = arrange(nodesOf(SHOP), SHOP);
  assert.deepEqual([step(nodes, SHOP, 'bank', 'left'), step(nodes, SHOP, 'report', 'right')], ['billing', 'db']);
  const reached = new Set(['front']);
  for (const key of reached)
    for (const way of ['left', 'right', 'up', 'down']) reached.add(step(nodes, SHOP, key, way));
  assert.equal(reached.size, nodes.size);
});
