// Builds the web UI from src/ into dist/index.html and dist/assets/NAME-HASH.{js,css}.
//
// The gateway embeds dist/, so it is committed, and test/dist.test.mjs checks that it is current. The build is
// reproducible: it does not depend on the clock, the host or the network.
// Usage: node build.mjs [OUT_DIR]
import { build } from 'esbuild';
import { mkdir, readFile, readdir, rm, writeFile } from 'node:fs/promises';
import { minify } from 'terser';
import { gzipSync } from 'node:zlib';
import path from 'node:path';
import { fileURLToPath } from 'node:url';

const here = path.dirname(fileURLToPath(import.meta.url));
/** The limit of what the browser loads to show any one page first. */
const BYTES_MAX = 300_000;
const COMPRESSED_BYTES_MAX = 200_000;

/** The exports of graphlib that neither dagre's layout nor the web UI uses. */
const UNUSED_EXPORTS = [
  ...['CycleException', 'bellmanFord', 'components', 'dijkstra', 'dijkstraAll', 'findCycles', 'floydWarshall'],
  ...['isAcyclic', 'prim', 'shortestPaths', 'tarjan', 'topsort', 'read', 'write'],
];

/** dagre is published with all of graphlib in namespace objects, which hide from the bundler what is unused. */
const withoutUnusedExports = {
  name: 'without-unused-exports',
  setup: (bundler) =>
    bundler.onLoad({ filter: /dagre\.esm\.js$/ }, async ({ path: file }) => {
      const getters = new RegExp(`\\b(${UNUSED_EXPORTS.join('|')}):\\(\\)=>[\\w$]+,?`, 'g');
      return { contents: (await readFile(file, 'utf8')).replace(getters, '') };
    }),
};

/** Returns a comment with the licences of the bundled libraries, which require their notice in every copy. */
async function licences() {
  const lock = JSON.parse(await readFile(path.join(here, 'package-lock.json'), 'utf8'));
  const names = new Map();
  for (const [directory, { dev }] of Object.entries(lock.packages)) {
    if (dev || !directory) continue;
    const text = (await readFile(path.join(here, directory, 'LICENSE'), 'utf8')).trim();
    names.set(text, [...(names.get(text) ?? []), directory.replace('node_modules/', '')]);
  }
  return [...names].map(([text, libraries]) => `/*! ${libraries.join(', ')}\n${text} */`).join('\n');
}

/** Terser inlines constants and functions that are used once, which esbuild does not do. */
const shortened = async (code) =>
  (await minify(code, { module: true, ecma: 2022, compress: { passes: 3, keep_fargs: false, unsafe_arrows: true } }))
    .code;

export async function buildPage(out = path.join(here, 'dist')) {
  const result = await build({
    absWorkingDir: here,
    entryPoints: { app: 'src/main.ts', style: 'src/style/page.css' },
    entryNames: 'assets/[name]-[hash]',
    chunkNames: 'assets/[name]-[hash]',
    splitting: true,
    outdir: out,
    bundle: true,
    minify: true,
    charset: 'utf8',
    format: 'esm',
    target: ['es2022', 'chrome111', 'firefox113', 'safari16.2'],
    // Only graphlib and dagre have such properties, and they are private there.
    mangleProps: /^_[a-z]/,
    plugins: [withoutUnusedExports],
    legalComments: 'none',
    metafile: true,
    write: false,
    logLevel: 'warning',
  });
  const name = (entry, ext) => {
    const file = result.outputFiles.find((f) => path.basename(f.path).startsWith(entry) && f.path.endsWith(ext));
    if (!file) throw new Error(`the build produced no ${ext} file`);
    return path.basename(file.path);
  };
  const template = await readFile(path.join(here, 'src/index.html'), 'utf8');
  const html = template.replace('{{style}}', name('style', '.css')).replace('{{script}}', name('app', '.js'));
  await rm(out, { recursive: true, force: true });
  await mkdir(path.join(out, 'assets'), { recursive: true });
  const outputs = new Map(
    Object.entries(result.metafile.outputs).map(([file, output]) => [path.basename(file), output]),
  );
  for (const { path: file, text } of result.outputFiles) {
    const hasLibrary = Object.keys(outputs.get(path.basename(file)).inputs).some((input) =>
      input.includes('node_modules'),
    );
    await writeFile(
      file,
      file.endsWith('.js') ? `${await shortened(text)}\n${hasLibrary ? `${await licences()}\n` : ''}` : text,
    );
  }
  await writeFile(path.join(out, 'index.html'), html);
  const first = (file) => withImports(['index.html', name('style', '.css'), name('app', '.js'), file], outputs);
  return measure(out, [...outputs.keys()].map(first));
}

/** Returns the names of these files, and of all that they import at once. */
function withImports(files, outputs) {
  const names = new Set(files);
  for (const name of names)
    for (const { path: file, kind } of outputs.get(name)?.imports ?? [])
      if (kind === 'import-statement') names.add(path.basename(file));
  return names;
}

/** `pages` has the names of the files that each page needs. */
async function measure(out, pages) {
  const rows = [];
  for (const file of (await readdir(out, { recursive: true })).sort()) {
    if (!/\.\w+$/.test(file)) continue;
    const bytes = await readFile(path.join(out, file));
    rows.push({ file, bytes: bytes.length, compressed: gzipSync(bytes, { level: 9 }).length });
  }
  const compressed = rows.reduce((sum, row) => sum + row.compressed, 0);
  if (compressed > COMPRESSED_BYTES_MAX)
    throw new Error(`the build is ${compressed} bytes compressed; the maximum is ${COMPRESSED_BYTES_MAX}`);
  const sizeOf = (names) => rows.reduce((sum, row) => sum + (names.has(path.basename(row.file)) ? row.bytes : 0), 0);
  const bytes = Math.max(...pages.map(sizeOf));
  if (bytes > BYTES_MAX) throw new Error(`the largest page is ${bytes} bytes; the maximum is ${BYTES_MAX}`);
  return { rows, compressed, bytes };
}

if (process.argv[1] === fileURLToPath(import.meta.url)) {
  const { rows, compressed, bytes } = await buildPage(process.argv[2] ? path.resolve(process.argv[2]) : undefined);
  for (const row of rows) console.log(`${row.file}  ${row.bytes} bytes, ${row.compressed} compressed`);
  console.log(`${compressed} bytes compressed in total; the largest page loads ${bytes} bytes`);
}
