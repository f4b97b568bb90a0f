// Requests to the gateway, and the four ways in which they can fail.
//
// Responses are not validated against types.ts, because the gateway and the web UI ship in one binary.
import { keyOf, remember, saved } from './saved';

export type FailureKind =
  | 'gone' /* no response: the process or the network is down */
  | 'unauthorised' /* 401, 403: the session has ended, or allows only reading */
  | 'missing' /* 404: the requested item is not stored, or was evicted */
  | 'refused'; /* any other status outside 2xx, or an invalid response */

export class ApiError extends Error {
  constructor(
    readonly kind: FailureKind,
    message: string,
    readonly code = 0,
  ) {
    super(message);
  }
}

const QUERY_TIMEOUT_MS = 10_000;
/** A search of the WALs has a low priority, so on a busy node a page takes many times its usual second. */
const SEARCH_TIMEOUT_MS = 120_000;
const COMMAND_TIMEOUT_MS = 600_000;

/** Whether the gateway's last response was to a session, which can be signed out. */
export let hasSession = false;

export type Query = Record<string, string | number | undefined>;

/** Returns a relative URL, so that the web UI also works under a path prefix. Empty query values are omitted. */
export function address(path: string, query: Query = {}): string {
  const params = new URLSearchParams();
  for (const [key, value] of Object.entries(query)) {
    if (value !== undefined && value !== '') params.set(key, String(value));
  }
  const text = params.toString();
  return `api/v1/${path}${text ? `?${text}` : ''}`;
}

/** Only a page's own requests have a signal, and only those belong to a saved view. */
export async function getJson<T>(path: string, query: Query = {}, signal?: AbortSignal, isSaved = true): Promise<T> {
  const url = address(path, query);
  // A request that only asks what is held reads no records, and the local view is not shown before its response.
  const isSearch = /^(search\/|usage\/|why$)/.test(path) && !query['held'];
  const timeout_ms = (isSearch ? SEARCH_TIMEOUT_MS : QUERY_TIMEOUT_MS) + Number(query['wait_ms'] ?? 0);
  const response = (await (saved?.answers[keyOf(url)] ?? fetchJson(url, {}, timeout_ms, signal))) as T;
  signal?.throwIfAborted();
  if (signal && isSaved) remember(url, signal);
  return response;
}

/** Sends a command, with a much longer timeout than `getJson`. */
export function postJson<T>(path: string, query: Query = {}, signal?: AbortSignal, body?: object): Promise<T> {
  return fetchJson(
    address(path, query),
    { method: 'POST', body: body ? JSON.stringify(body) : null },
    COMMAND_TIMEOUT_MS,
    signal,
  );
}

async function fetchJson<T>(url: string, init: RequestInit, timeout_ms: number, signal?: AbortSignal): Promise<T> {
  const timeout = AbortSignal.timeout(timeout_ms);
  try {
    const response = await request(url, {
      ...init,
      headers: { accept: 'application/json' },
      signal: signal ? AbortSignal.any([signal, timeout]) : timeout,
    });
    return (await response.json()) as T;
  } catch (cause) {
    signal?.throwIfAborted();
    if (timeout.aborted) throw new ApiError('gone', `the gateway did not respond within ${timeout_ms / 1000} s`);
    if (cause instanceof ApiError) throw cause;
    throw new ApiError('refused', `the response from ${url.split('?')[0]} is incomplete or not valid JSON`);
  }
}

/** Returns a 2xx response, or throws an ApiError. */
export async function request(url: string, init: RequestInit = {}): Promise<Response> {
  if (saved) throw new ApiError('refused', 'this data is not part of the saved view');
  const response = await fetch(url, { cache: 'no-store', ...init }).catch(() =>
    Promise.reject(new ApiError('gone', 'the gateway is not responding')),
  );
  hasSession = response.headers.has('bulkhead-session');
  if (response.ok) return response;
  throw new ApiError(failureKindOf(response.status), await errorMessage(response), response.status);
}

function failureKindOf(code: number): FailureKind {
  if (code === 401 || code === 403) return 'unauthorised';
  return code === 404 ? 'missing' : 'refused';
}

async function errorMessage(response: Response): Promise<string> {
  try {
    const body = (await response.json()) as { error?: unknown };
    if (typeof body.error === 'string') return body.error;
  } catch {
    // The body is not JSON, so the status line is used.
  }
  return `the gateway responded with ${response.status} ${response.statusText}`.trim();
}
