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
  const read = async (url = '') => (await request(url)).text();
  const style = await read(document.querySelector<HTMLLinkElement>('link[rel=stylesheet]')?.href);
  const script = await read(document.querySelector<HTMLScriptElement>('script[src]')?.src);
  return `<!doctype html><html lang="en"><meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta http-equiv="content-security-policy"
 content="default-src 'none'; script-src data:; style-src 'unsafe-inline'; img-src data:">
<title>Bulkhead</title><style>${style}</style>
<script type="application/json" id="saved-view">${JSON.stringify(view).replaceAll('<', '\\u003c')}</script>
<script type="module" src="data:text/javascript,${encodeURIComponent(script)}"></script>`;
}
