// The one event stream of the web UI; it reconnects automatically.
//
// A stream that fails, or is silent for SILENCE_MS (the gateway sends every second), is closed; after RETRY_MS the status is requested once, which
// also shows *why* the stream failed (EventSource hides the code), and only then the stream is opened again. Limitation: changing the query of the
// tail opens a new stream; lines between the two are found by the page's own reload.
import { ApiError, address, getJson, type Query } from './client';
import type { LogsEvent, Status } from './types';
import { EventEmitter } from '../event_emitter';
import { saved } from './saved';

export const RETRY_MS = 2_000;
const SILENCE_MS = 5_000;

export type Link = 'starting' | 'live' | 'gone' | 'unauthorised';

export class Stream {
  readonly status = new EventEmitter<Status>();
  readonly logs = new EventEmitter<LogsEvent>();
  readonly traces = new EventEmitter<{ new: number }>();
  readonly changed = new EventEmitter<Link>();
  link: Link = 'starting';
  /** What the gateway returned when it refused; empty while all is well. */
  why = '';
  private source: EventSource | null = null;
  private opened = 0; // ms, when the stream was last opened
  private tail: Query | null = null;
  private silence: ReturnType<typeof setTimeout> | undefined;
  private retry: ReturnType<typeof setTimeout> | undefined;

  start(): void {
    void this.probe();
  }

  /** Also send log lines that match, or none with null. */
  follow(tail: Query | null): void {
    if (JSON.stringify(tail) === JSON.stringify(this.tail)) return;
    this.tail = tail;
    if (this.source) this.open();
  }

  private async probe(): Promise<void> {
    try {
      const status = await getJson<Status>('status');
      this.showMessage('live', '');
      this.status.emit(status);
      if (!saved) this.open();
    } catch (cause) {
      const refused = cause instanceof ApiError && cause.trouble === 'unauthorised';
      this.showMessage(refused ? 'unauthorised' : 'gone', cause instanceof Error ? cause.message : String(cause));
      this.later();
    }
  }

  private open(): void {
    this.close();
    const source = new EventSource(address('events', this.tail ? { ...this.tail, logs: 1 } : {}));
    this.source = source;
    this.opened = Date.now();
    this.received();
    source.addEventListener('status', (event) => {
      this.received();
      this.showMessage('live', '');
      this.status.emit(parse<Status>(event));
    });
    source.addEventListener('logs', (event) => this.logs.emit(parse<LogsEvent>(event)));
    source.addEventListener('traces', (event) => this.traces.emit(parse<{ new: number }>(event)));
    source.onerror = () => this.fail();
  }

  private received(): void {
    clearTimeout(this.silence);
    this.silence = setTimeout(() => this.fail(), SILENCE_MS);
  }

  /** A stream that breaks as soon as it is opened must not be reopened in a loop; the status then comes by polling every RETRY_MS. */
  private fail(): void {
    this.close();
    if (Date.now() - this.opened < RETRY_MS) return this.later();
    void this.probe();
  }

  private later(): void {
    clearTimeout(this.retry);
    this.retry = setTimeout(() => void this.probe(), RETRY_MS);
  }

  private close(): void {
    clearTimeout(this.silence);
    this.source?.close();
    this.source = null;
  }

  private showMessage(link: Link, why: string): void {
    this.why = why;
    if (link === this.link) return;
    this.link = link;
    this.changed.emit(link);
  }
}

function parse<T>(event: Event): T {
  return JSON.parse((event as MessageEvent<string>).data) as T;
}
