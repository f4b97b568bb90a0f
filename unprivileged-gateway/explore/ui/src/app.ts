// The interface between the shell and its pages. main.ts creates the one event stream, history and time window.
import type { Stream } from './api/stream';
import type { StatusResponse } from './api/types';
import type { History } from './history';
import type { PageLifecycle } from './page_lifecycle';
import type { TimeWindow } from './timewindow';

export interface App {
  readonly stream: Stream;
  readonly history: History;
  readonly time: TimeWindow;
  /** Returns the latest status, or null before the first one arrives. */
  status(): StatusResponse | null;
}

/** The pages about the telemetry, and then, from `overview` on, those about the pipeline. */
export const PAGES = [
  'services',
  'map',
  'logs',
  'traces',
  'profiles',
  'metrics',
  'overview',
  'usage',
  'targets',
  'cluster',
  'probe',
  'config',
] as const;
export type PageName = (typeof PAGES)[number];

export interface PageContext {
  app: App;
  main: HTMLElement;
  scope: PageLifecycle;
  /** The query parameters of the URL fragment. */
  args: URLSearchParams;
  /** Sets the text next to the title. */
  summary(text: string): void;
  /** Registers the input that the `f` key focuses. */
  filter(input: HTMLInputElement): void;
  /** Stores this page's state in the URL without navigating. */
  keep(args: Record<string, string>): void;
}

export interface Page {
  title: string;
  /** The key that opens this page when pressed after `g`. */
  key: string;
  /** Whether this page fills the window and scrolls internally. */
  fill?: boolean;
  /** Whether this page ignores the time window. */
  timeless?: boolean;
  /** The menu entry that is marked for this page, if it has none of its own. */
  partOf?: PageName;
  /** The filters that carry over to the other pages that have them. */
  shares?: readonly string[];
  load(): Promise<{ mount(context: PageContext): void }>;
}
