// Uses CPU time and memory. It pushes its profiles to a URL, or serves them on a port.
// Usage: profiled.mjs push URL | profiled.mjs serve PORT
import Pyroscope from '@pyroscope/nodejs';
import express from 'express';

const [mode, place] = process.argv.slice(2);
if (mode === 'push') {
  Pyroscope.init({ serverAddress: place, appName: 'shop', flushIntervalMs: 1000 });
  Pyroscope.start();
} else {
  Pyroscope.init({ appName: 'shop' });
  express()
    .use(Pyroscope.expressMiddleware())
    .listen(Number(place), '127.0.0.1');
}

const kept = [];
setInterval(() => {
  kept.push(Array.from({ length: 100_000 }, (_, number) => Math.sqrt(number)));
  if (kept.length > 20) kept.shift();
}, 100);
