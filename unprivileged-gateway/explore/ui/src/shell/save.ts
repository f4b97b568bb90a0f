// Downloads: a page's data in another tool's format, or the current view as one HTML file.
import type { App } from '../app';
import { address, request, type Query } from '../api/client';
import { keyOf, requests, type SavedView } from '../api/saved';
import type { Searched } from '../api/types';
import { h } from '../dom/element';
import { toast } from '../dom/parts';

const DOWNLOAD_START_MS = 60_000;

export function save(name: string, content: BlobPart | Promise<BlobPart>): void {
  const download = (part: BlobPart) => {
    const href = URL.createObjectURL(new Blob([part]));
    h('a', { href, download: name }).click();
    setTimeout(() => URL.revokeObjectURL(href), DOWNLOAD_START_MS);
  };
  Promise.resolve(content).then(download, (cause: Error) => toast(`Failed to save ${name}: ${cause.message}`));
}

export const bodyOf = async (path: string, query: Query): Promise<Blob> => (await request(address(path, query))).blob();

const read = async (url = '') => (await request(url)).text();
const nameOf = (url: string) => url.slice(url.lastIndexOf('/') + 1);
const RELATIVE_IMPORT = /"\.\/([\w-]+\.js)"/g;

/** Returns all scripts as data URLs by name. Such a URL has no directory, so they import each other by name. */
async function modules(entry: string): Promise<Record<string, string>> {
  const imports: Record<string, string> = {};
  const names = new Set([nameOf(entry)]);
  for (const name of names) {
    const code = await read(new URL(name, entry).href);
    for (const [, imported = ''] of code.matchAll(RELATIVE_IMPORT)) names.add(imported);
    imports[name] = `data:text/javascript,${encodeURIComponent(code.replace(RELATIVE_IMPORT, '"$1"'))}`;
  }
  return imports;
}

export async function viewAsHtml(app: App): Promise<string> {
  const view: SavedView = { route: location.hash, now_ms: app.time.now(), answers: {} };
  const store = async (url: string) => (view.answers[keyOf(url)] = await (await request(url)).json());
  await store(address('status'));
  await store(address('history', { window_s: app.time.range_s }));
  for (const one of [...requests.values()].filter(({ signal }) => !signal.aborted)) {
    let page = (await store(one.address)) as { next?: string; searched?: Searched };
    for (let i = 1; i < one.pages && page.next && page.searched?.has_more; i++)
      page = await store(`${one.address}&${new URLSearchParams({ cursor: page.next })}`);
  }
  const style = await read(document.querySelector<HTMLLinkElement>('link[rel=stylesheet]')?.href);
  const entry = document.querySelector<HTMLScriptElement>('script[src]')?.src ?? '';
  const imports = await modules(entry);
  const nonce = crypto.getRandomValues(new Uint32Array(4)).join('');
  return `<!doctype html><html lang="en"><meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta http-equiv="content-security-policy"
 content="default-src 'none'; script-src data: 'nonce-${nonce}'; style-src 'unsafe-inline'; img-src data:">
<title>Bulkhead</title><style>${style}</style>
<script type="application/json" id="saved-view">${JSON.stringify(view).replaceAll('<', '\\u003c')}</script>
<script type="importmap" nonce="${nonce}">${JSON.stringify({ imports })}</script>
<script type="module" nonce="${nonce}">import "${nameOf(entry)}"</script>`;
}
