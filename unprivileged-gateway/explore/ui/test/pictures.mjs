// Makes the pictures of the manual from `gateway demo`. Its traces go to a backend that accepts them, and its logs to
// one that is down.
// Usage: node test/pictures.mjs GATEWAY DIRECTORY
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { findChromium, startBrowser } from './browser.mjs';

const [program, pictures] = process.argv.slice(2);
const WIDTH = 1360;
/** The charts of Overview need this long to show a curve. */
const WARM_UP_MS = 40_000;

async function startGateway(directory, backend) {
  const config = {
    node: { name: 'gateway-1' },
    storage: { path: path.join(directory, 'data'), retain: { logs: '1h', traces: '1h' } },
    receive: { otlp: { http: '127.0.0.1:0' } },
    local_view: {},
    send: {
      loki: { main: { url: `${backend}/loki/api/v1/push` } },
      otlp: { tempo: { endpoint: backend, protocol: 'http', signals: ['traces'] } },
    },
  };
  const file = path.join(directory, 'gateway.yaml');
  await writeFile(file, JSON.stringify(config));

  const child = spawn(program, ['-c', file, '--http=127.0.0.1:0', '--log-level=error'], {
    stdio: ['ignore', 'pipe', 'inherit'],
    env: { ...process.env, BULKHEAD_SHOW_TOKEN: '1' },
  });
  let url, otlp;
  for await (const text of createInterface({ input: child.stdout })) {
    url ??= /web UI\s+(http\S+)/.exec(text)?.[1];
    otlp ??= /OTLP.*http (\S+)/.exec(text)?.[1];
    if (url && otlp) return { child, url, otlp };
  }
  throw new Error('the gateway has not started');
}

async function selectSlowTraces(page) {
  const { x, y, width, height } = await page.getByRole('img', { name: /in all/ }).boundingBox();
  await page.mouse.move(x + 0.87 * width, y + 0.2 * height);
  await page.mouse.down();
  await page.mouse.move(x + width - 4, y + 0.34 * height);
  await page.mouse.up();
  await page.getByText('slow traces show the first line').waitFor();
}

async function holdBackPattern(page) {
  await page.getByRole('link', { name: /was charged/ }).click();
  await page.getByRole('button', { name: 'Keep on disk only' }).click();
  await page.getByText('hold_back').first().waitFor();
}

/** The route, the height and the steps of each picture. */
const PICTURES = {
  services: ['services', 680, (page) => page.getByTestId('cause').nth(1).waitFor()],
  map: ['map', 860, (page) => page.getByText('largest change').first().waitFor()],
  traces: ['traces', 820, selectSlowTraces],
  usage: ['usage?destination=loki/main&signal=logs', 1120, holdBackPattern],
  overview: ['overview', 820, (page) => page.getByTestId('ledger-row').first().waitFor()],
};

const directory = await mkdtemp('/var/tmp/bulkhead-');
const backend = createServer((request, response) =>
  request
    .resume()
    .on('end', () =>
      request.url.startsWith('/loki') ? response.writeHead(503).end('no healthy upstream') : response.end(),
    ),
);
await once(backend.listen(0, '127.0.0.1'), 'listening');
const gateway = await startGateway(directory, `http://127.0.0.1:${backend.address().port}`);
const demo = spawn(program, ['demo', '--endpoint', `http://${gateway.otlp}`], { stdio: 'inherit' });
const browser = await startBrowser(await findChromium(), { colorScheme: 'dark' });

try {
  const page = await browser.context.newPage();
  await page.goto(gateway.url);
  await page.waitForTimeout(WARM_UP_MS);

  for (const [name, [route, height, prepare]] of Object.entries(PICTURES)) {
    await page.setViewportSize({ width: WIDTH, height });
    const range = `${route.includes('?') ? '&' : '?'}range=${route === 'overview' ? 300 : 600}`;
    await page.goto(`${new URL(gateway.url).origin}/#/${route}${range}`);
    await prepare(page);
    await page.mouse.move(0, 0);
    await page.waitForTimeout(1_000);
    await page.screenshot({ path: path.join(pictures, `${name}.png`) });
  }
} finally {
  await browser.close();
  demo.kill();
  gateway.child.kill();
  await once(gateway.child, 'exit');
  backend.close();
  await rm(directory, { recursive: true });
}
