function leaf(seed) {
  for (let i = 0; i < 300_000; i++) seed = (seed * 31 + i) & 0xffff;
  return seed;
}

function middle(seed) {
  return leaf(seed) + 1;
}

function top() {
  return [1, 2].map((seed) => middle(seed));
}

for (;;) globalThis.sink = top();
