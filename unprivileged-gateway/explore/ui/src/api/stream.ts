// The web UI's single event stream, which reconnects automatically.
//
// The stream is closed when it fails or is silent for SILENCE_MS (the gateway sends an event every second). The status
// is then requested once, because EventSource hides the HTTP status of a failure, and the stream is reopened if that
// succeeds. Changing the tail's query opens a new stream; the Logs page reloads to fill the gap.
import { ApiError, address, getJson, type Query } from './client';
import type { LogsEvent, StatusResponse } from './types';
import { messageOf } from '../dom/format';
import { EventEmitter } from '../event_emitter';
import { saved } from './saved';

export const RETRY_MS = 2_000;
const SILENCE_MS = 5_000;

export type Link = 'starting' | 'live' | 'gone' | 'unauthorised';

export class Stream {
  readonly status = new EventEmitter<StatusResponse>();
  readonly logs = new EventEmitter<LogsEvent>();
  readonly traces = new EventEmitter<{ new: number }>();
  readonly changed = new EventEmitter<Link>();
  link: Link = 'starting';
  /** The error of the last failed status request, or empty while connected. */
  why = '';
  #source: EventSource | null = null;
  #opened_ms = 0;
  #tail: Query | null = null;
  #silence: ReturnType<typeof setTimeout> | undefined;
  #retry: ReturnType<typeof setTimeout> | undefined;

  start(): void {
    void this.#probe();
  }

  /** Subscribes to the log lines that match the query. Null unsubscribes. */
  follow(tail: Query | null): void {
    if (JSON.stringify(tail) === JSON.stringify(this.#tail)) return;
    this.#tail = tail;
    if (this.#source) this.#open();
  }

  async #probe(): Promise<void> {
    try {
      const status = await getJson<StatusResponse>('status');
      this.#setLink('live', '');
      this.status.emit(status);
      if (!saved) this.#open();
    } catch (cause) {
      const refused = cause instanceof ApiError && cause.kind === 'unauthorised';
      this.#setLink(refused ? 'unauthorised' : 'gone', messageOf(cause));
      this.#scheduleRetry();
    }
  }

  #open(): void {
    this.#close();
    const source = new EventSource(address('events', this.#tail ? { ...this.#tail, logs: 1 } : {}));
    this.#source = source;
    this.#opened_ms = Date.now();
    this.#resetSilenceTimer();
    source.addEventListener('status', (event) => {
      this.#resetSilenceTimer();
      this.#setLink('live', '');
      this.status.emit(parse<StatusResponse>(event));
    });
    source.addEventListener('logs', (event) => this.logs.emit(parse<LogsEvent>(event)));
    source.addEventListener('traces', (event) => this.traces.emit(parse<{ new: number }>(event)));
    source.onerror = () => this.#fail();
  }

  #resetSilenceTimer(): void {
    clearTimeout(this.#silence);
    this.#silence = setTimeout(() => this.#fail(), SILENCE_MS);
  }

  /** Polls the status every RETRY_MS if the stream fails at once, instead of reopening it in a tight loop. */
  #fail(): void {
    this.#close();
    if (Date.now() - this.#opened_ms < RETRY_MS) return this.#scheduleRetry();
    void this.#probe();
  }

  #scheduleRetry(): void {
    clearTimeout(this.#retry);
    this.#retry = setTimeout(() => void this.#probe(), RETRY_MS);
  }

  #close(): void {
    clearTimeout(this.#silence);
    this.#source?.close();
    this.#source = null;
  }

  #setLink(link: Link, why: string): void {
    this.why = why;
    if (link === this.link) return;
    this.link = link;
    this.changed.emit(link);
  }
}

function parse<T>(event: Event): T {
  return JSON.parse((event as MessageEvent<string>).data) as T;
}
