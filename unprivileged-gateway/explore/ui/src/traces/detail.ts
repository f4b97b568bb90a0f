// Loads and shows the selected trace. Its spans come from the local view, and from the WALs if any may be missing.
import { getJson, type Query } from '../api/client';
import type { Span, TraceResponse } from '../api/types';
import type { PageContext } from '../app';
import { fill, h, region } from '../dom/element';
import * as format from '../dom/format';
import { link } from '../dom/parts';
import { dimmed, errorNotice } from '../placeholders';
import { ARCHIVE_MARGIN_MS } from '../search/archive';
import { releaseButton } from '../search/release';
import { Search } from '../search/search';
import type { Sources } from '../search/sources';
import { missingOf, namesOf } from '../shell/nodes';
import { routeOf } from '../shell/router';
import { decision } from './decision';
import { waterfall } from './waterfall';

const PAGE_SPANS = 5_000;
const SPANS_MAX = 50_000;
/** A trace that begins this soon after the start of the local view may have lost spans there. */
const EDGE_MS = 60_000;

export class TraceDetail {
  readonly #status = h('div', { role: 'status' });
  readonly #body = h('div.shown', h('p.dim.pad', 'Select a trace.'));
  readonly el = h('div.detail', region('Selected trace'), this.#status, this.#body);
  /** The ID of the selected span. */
  span = '';
  /** The number of spans that are known to be shown, or Infinity while they are loaded. */
  spanCount = Infinity;
  readonly #context: PageContext;
  readonly #sources: Sources;
  readonly #spanChosen: () => void;
  readonly #nextSignal: () => AbortSignal;

  constructor(context: PageContext, sources: Sources, spanChosen: () => void) {
    [this.#context, this.#sources, this.#spanChosen] = [context, sources, spanChosen];
    this.#nextSignal = context.scope.successiveSignals();
  }

  /** `listed` is the number of spans in the trace's row. */
  async open(id: string, listed = 0): Promise<void> {
    const signal = this.#nextSignal();
    this.spanCount = Infinity;
    this.#warn(false);
    // The previous trace is dimmed only until the first spans of this one are drawn.
    let undim = () => {};
    void dimmed(this.#body, new Promise<void>((resolve) => (undim = resolve)));
    let isDrawn = false;
    try {
      const count = await this.#load(id, signal, (trace) => {
        isDrawn = true;
        undim();
        this.#draw(trace, signal);
      });
      this.spanCount = Math.max(listed, count);
      if (!count) fill(this.#body, notFound(id, this.#sources.archive));
    } catch (cause) {
      if (signal.aborted) return;
      if (isDrawn) this.#warn(`the search has failed: ${format.messageOf(cause)}`);
      else
        fill(
          this.#body,
          errorNotice(cause, () => void this.open(id)),
        );
    } finally {
      undim();
    }
  }

  #warn(why: string | false): void {
    fill(this.#status, why && h('p.pad.wait', `Spans may be missing, because ${why}.`));
  }

  /** Returns the number of spans. */
  async #load(id: string, signal: AbortSignal, show: (trace: TraceResponse) => void): Promise<number> {
    const sources = this.#sources;
    // If the local view lacks the trace or fails, the search gives the result or the error.
    const local = sources.hasView
      ? await getJson<TraceResponse>(`traces/${encodeURIComponent(id)}`, {}, signal).catch(() => null)
      : null;
    signal.throwIfAborted();
    const spans = new Map<string, Span>();
    let drawn = 0;
    const add = (records: Span[]) => {
      for (const span of records) {
        const key = `${span.span_id} ${span.start_ns} ${span.service}`;
        if (!spans.has(key)) spans.set(key, span);
      }
      return spans.size >= SPANS_MAX;
    };
    const draw = () => {
      if (spans.size === drawn) return;
      drawn = spans.size;
      // The local view counts only this gateway's lines.
      show({ trace_id: id, spans: [...spans.values()], logs: sources.hasOthers ? 0 : (local?.logs ?? 0) });
    };
    add(local?.spans ?? []);
    if (local && !sources.hasOthers) {
      draw();
      const start_ms = format.nanosToMs(local.spans[0]?.start_ns ?? '');
      if (!(await sources.lacks(start_ms - EDGE_MS, signal))) return drawn;
    }
    const search = new Search<Span>('spans', { trace_id: id, limit: PAGE_SPANS, ...this.#inArchive() }, signal);
    await search.run(add, () => {
      const { has_more, unreadable, nodes, archive } = search.searched;
      // One replica's part of the trace is not shown before the others have been asked.
      if (!nodes.length && !archive) return;
      draw();
      const missing = missingOf(nodes);
      const why = missing.length
        ? `${namesOf(missing)} did not respond`
        : search.isRunning
          ? 'the search is still running'
          : has_more
            ? 'the trace is too large'
            : archive?.has_gaps
              ? 'objects of the archive were skipped'
              : unreadable > 0 && 'records on disk are damaged';
      this.#warn(why);
    });
    return drawn;
  }

  /** Without a time range, the search would read the end of every object. */
  #inArchive(): Query {
    const [{ archive }, [from, to]] = [this.#sources, this.#context.app.time.bounds()];
    const [from_ms, to_ms] = [Math.round(from) - ARCHIVE_MARGIN_MS, Math.round(to) + ARCHIVE_MARGIN_MS];
    return archive ? { archive, from_ms, to_ms } : {};
  }

  #draw(trace: TraceResponse, signal: AbortSignal): void {
    const { trace_id } = trace;
    const isOnNodes = !this.#sources.archive;
    const release =
      isOnNodes && releaseButton(this.#context, () => ['the spans and log lines of this trace', { trace_id }]);
    const choose = (span: string) => {
      this.span = span;
      this.#spanChosen();
    };
    const isSampled = isOnNodes && this.#context.app.status()?.sampling?.length;
    fill(this.#body, waterfall(trace, this.span, choose, release, isSampled ? decision(trace, signal) : null));
  }
}

const notFound = (trace_id: string, archive: string) =>
  h(
    'div.empty',
    h(
      'p',
      h('b', 'This trace was not found. '),
      archive
        ? 'The archive was searched only in this time range.'
        : 'It may have been deleted, or its spans may not have arrived yet.',
    ),
    h('p', h('code', trace_id)),
    h('p', link('Logs of this trace', routeOf('logs', { trace_id }))),
  );
