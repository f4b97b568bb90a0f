// A saved view is one HTML file with the web UI and the responses that the view needs. It makes no requests.

export interface SavedView {
  route: string;
  now_ms: number;
  answers: Record<string, unknown>;
}

/** The saved view, or null when a gateway serves the web UI. */
export const saved = JSON.parse(document.getElementById('saved-view')?.textContent ?? 'null') as SavedView | null;

interface Request {
  address: string;
  /** A request whose signal is aborted belongs to a query that is no longer shown. */
  signal: AbortSignal;
  /** The number of pages that were read, if this is a search. */
  pages: number;
}

/** The latest request of each section of the current page. Earlier requests are not saved. */
export const requests = new Map<string, Request>();

export function remember(address: string, signal: AbortSignal, pages = 1): void {
  const [path = '', query] = address.split('?');
  const params = new URLSearchParams(query);
  const section = [
    path.replace(/traces\/.*/, 'trace'),
    ['query', 'limit', 'order', 'by', 'columns'].map((name) => params.get(name)),
    ['before', 'baseline', 'held', 'timeline'].map((name) => params.has(name)),
  ].join(' ');
  requests.set(section, { address, signal, pages });
}

/** Returns the URL without its times and durations, which differ each time a live view is opened. */
export const keyOf = (address: string): string =>
  address.replace(/[?&](from_ms|to_ms|window_s|wait_ms|min_ms)=[\d.]+/g, '').replace('?', '&');
