// Requests to the gateway, and the four ways in which they can fail.
//
// Limitation: an answer is trusted to have the shape of types.ts; both come out of one build and ship in one binary.
import { keyOf, remember, saved } from './saved';

export type Trouble =
  | 'gone' /* no answer at all: process or network */
  | 'unauthorised' /* 401, 403: the cookie is missing or old */
  | 'missing' /* 404: what was requested is not (or no longer) held */
  | 'refused'; /* any other answer that is not 2xx */

export class ApiError extends Error {
  constructor(
    readonly trouble: Trouble,
    message: string,
    readonly code = 0,
  ) {
    super(message);
  }
}

const ANSWER_TIMEOUT_MS = 10_000;
const ORDER_TIMEOUT_MS = 600_000;

export type Query = Record<string, string | number | undefined>;

/** `path` relative to the page, so that the page also works below a prefix. Empty values are left out. */
export function address(path: string, query: Query = {}): string {
  const params = new URLSearchParams();
  for (const [key, value] of Object.entries(query)) {
    if (value !== undefined && value !== '') params.set(key, String(value));
  }
  const text = params.toString();
  return `api/v1/${path}${text ? `?${text}` : ''}`;
}

export async function getJson<T>(path: string, query: Query = {}, signal?: AbortSignal): Promise<T> {
  const url = address(path, query);
  const answer = (saved?.answers[keyOf(url)] ?? (await call(url, {}, ANSWER_TIMEOUT_MS, signal))) as T;
  // Only a page's own requests have a signal, and only those belong to a saved view.
  if (signal) remember(url);
  return answer;
}

/** Sends a command, which may take long. */
export function postJson<T>(path: string, query: Query = {}, signal?: AbortSignal, body?: object): Promise<T> {
  return call(
    address(path, query),
    { method: 'POST', body: body ? JSON.stringify(body) : null },
    ORDER_TIMEOUT_MS,
    signal,
  );
}

async function call<T>(url: string, init: RequestInit, wait_ms: number, signal?: AbortSignal): Promise<T> {
  const timeout = AbortSignal.timeout(wait_ms);
  try {
    const response = await request(url, {
      ...init,
      headers: { accept: 'application/json' },
      signal: signal ? AbortSignal.any([signal, timeout]) : timeout,
    });
    return (await response.json()) as T;
  } catch (cause) {
    signal?.throwIfAborted();
    throw cause instanceof ApiError ? cause : new ApiError('refused', `the answer of ${url.split('?')[0]} is not JSON`);
  }
}

/** A response of 2xx, or an ApiError. */
export async function request(url: string, init: RequestInit = {}): Promise<Response> {
  if (saved) throw new ApiError('refused', 'this is not part of the saved view');
  const response = await fetch(url, { cache: 'no-store', ...init }).catch(() =>
    Promise.reject(new ApiError('gone', 'no answer from the gateway')),
  );
  if (response.ok) return response;
  throw new ApiError(troubleOf(response.status), await sentence(response), response.status);
}

function troubleOf(code: number): Trouble {
  if (code === 401 || code === 403) return 'unauthorised';
  return code === 404 ? 'missing' : 'refused';
}

async function sentence(response: Response): Promise<string> {
  try {
    const body = (await response.json()) as { error?: unknown };
    if (typeof body.error === 'string') return body.error;
  } catch {
    // not JSON: the status line is all there is
  }
  return `the gateway answered ${response.status} ${response.statusText}`.trim();
}
