// A saved view is one HTML file with the web UI and the responses that the view needs. It makes no requests.

export interface SavedView {
  route: string;
  now_ms: number;
  answers: Record<string, unknown>;
}

/** The saved view, or null when a gateway serves the web UI. */
export const saved = JSON.parse(document.getElementById('saved-view')?.textContent ?? 'null') as SavedView | null;

/** The latest request of each section of the current page. Earlier requests are not saved. */
export const requests = new Map<string, string>();

export function remember(address: string): void {
  const [path = '', query] = address.split('?');
  const params = new URLSearchParams(query);
  requests.set(
    [
      path.replace(/traces\/.*/, 'trace'),
      params.get('query'),
      params.get('limit'),
      params.has('before'),
      params.has('baseline'),
    ].join(' '),
    address,
  );
}

/** Returns the URL without its time range, which differs each time a live view is opened. */
export const keyOf = (address: string): string =>
  address.replace(/[?&](from_ms|to_ms|window_s)=\d+/g, '').replace('?', '&');
