// A saved view is this program in one HTML file, with the answers that the view needs. It makes no request.

export interface SavedView {
  route: string;
  now_ms: number;
  answers: Record<string, unknown>;
}

/** Null when a gateway serves the page. */
export const saved = JSON.parse(document.getElementById('saved-view')?.textContent ?? 'null') as SavedView | null;

/** The newest request of each part of the current page; what was looked at earlier is not saved. */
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

/** Leaves out the time range, which differs whenever a live view is opened. */
export const keyOf = (address: string): string =>
  address.replace(/[?&](from_ms|to_ms|window_s)=\d+/g, '').replace('?', '&');
