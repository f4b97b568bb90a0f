// A mock of the searches over the WALs of all nodes.
//
// By default the only node holds nothing that the local view lacks. After `age`, the disks hold one old line and one
// old trace per minute. A page covers at most an hour, so that a long range takes several pages.
import { matcher } from './scenario.mjs';

const MINUTE_MS = 60_000;
const PAGE_MS = 60 * MINUTE_MS;
const VIEW_MS = 840_000;
const POD = { namespace: 'shop', pod: 'cart-0' };

const msOf = (record) => record.start_ms ?? Number((record.ts_ns ?? record.start_ns).slice(0, -6));

export class Disks {
  constructor(scenario, four) {
    [this.scenario, this.four] = [scenario, four];
    this.now = Date.now();
    this.nodes = [{ name: 'n1', held_since_ms: scenario.silent ? null : this.now, error: null }];
    this.lines = Array.from({ length: scenario.silent ? 0 : 10 }, (_, i) => this.line(`recent ${i}`, this.now - i));
    this.traces = [];
    this.deleted_before_ms = null;
    /** If set, a request for which it returns true waits until `resume` is called. */
    this.holds = null;
    this.held = [];
    this.cancelled = 0;
    this.released = 0;
  }

  /** Adds `hours` of records from before the local view. */
  age(hours) {
    const minutes = Array.from({ length: hours * 60 }, (_, i) => i).filter((i) => i * MINUTE_MS > VIEW_MS);
    const at = (i) => this.now - i * MINUTE_MS;
    this.lines = minutes.map((i) => this.line(`order ${i} minutes ago`, at(i), i % 50 ? 'info' : 'error'));
    this.traces = minutes.map((i) => this.trace(i, at(i)));
    this.nodes[0].held_since_ms = at(minutes.at(-1));
    return this;
  }

  /** Makes the gateway a member of a cluster of three, of which n3 fails with `error`. */
  join(error = null) {
    this.scenario.role = 'cluster';
    const { held_since_ms } = this.nodes[0];
    this.nodes.push({ name: 'n2', held_since_ms, error: null }, { name: 'n3', held_since_ms: null, error });
    return this;
  }

  line(line, ms, level = 'info') {
    const labels = { service_name: 'cart', ...POD };
    return { ts_ns: `${ms}000000`, level, service: 'cart', line, labels, metadata: {}, trace_id: '', span_id: '' };
  }

  /** Durations rise with age up to 200 minutes. */
  trace(minutes, start_ms) {
    const trace_id = `d${minutes}`.padEnd(32, 'f');
    const duration_ms = 3000 + (minutes <= 200 ? minutes * 10 : 0);
    const name = `GET /${minutes}`;
    return { trace_id, service: 'cart', name, start_ms, duration_ms, spans: 8, errors: 0, services: ['cart'] };
  }

  /** Each trace of the local view has one more span on another node. */
  spans(trace_id) {
    const old = this.traces.find((t) => t.trace_id === trace_id);
    const spans = old ? this.scenario.spans(0) : (this.scenario.trace(trace_id, Date.now())?.spans ?? []);
    if (!old) return spans.length ? [...spans, { ...spans[1], span_id: 'ab'.repeat(8), name: 'on n2' }] : [];
    const shift = BigInt(old.start_ms - this.scenario.started) * 1_000_000n;
    const moved = (ns) => String(BigInt(ns) + shift);
    const stored = spans.map((s) => ({ ...s, start_ns: moved(s.start_ns), end_ns: moved(s.end_ns), instance: POD }));
    // The root spends half a second by itself, so that the web UI asks where it waited.
    stored[0].end_ns = String(BigInt(stored[0].end_ns) + 500_000_000n);
    return stored;
  }

  /** Returns the matching lines. The local view has its own, unless a test has given the disks a part. */
  counted(params, from, to) {
    const isAlone = this.nodes.length === 1 && !this.traces.length && this.scenario.name !== 'off';
    const all = new URLSearchParams({ ...Object.fromEntries(params), limit: 1e6 });
    if (isAlone) return this.scenario.logs(Date.now(), all).lines;
    return this.lines.filter((line) => msOf(line) >= from && msOf(line) <= to).filter(matcher(params));
  }

  /** Returns the traces of the local view as the heat map counts them. */
  listed(params) {
    return this.scenario
      .traces(Date.now(), params)
      .traces.map(({ start_ms, duration_ms, errors }) => ({
        start_ms,
        'span.band': String(Math.floor(2 * Math.log2(1000 * duration_ms))),
        'span.failed': errors ? '1' : '0',
      }));
  }

  fields() {
    const values = ['<b>eu', 'us'].map((value, at) => ({ value, records: 7 - 4 * at, term: `region="${value}"` }));
    return { examined: 10, fields: [{ name: 'region', records: 10, distinct: 2, values }], unknown: null };
  }

  count(params, t0_ms, to) {
    const by = params.get('by').split(',');
    const length = Number(params.get('columns') ?? 1);
    const step_ms = Math.floor((to - t0_ms) / length) + 1;
    const records = { listed: () => this.listed(params), requests: () => [] }[params.get('records')];
    const lines = records?.() ?? this.counted(params, t0_ms, to);
    const groups = new Map();
    for (const line of lines) {
      const values = by.map((name) => line[name] ?? line.labels[name] ?? '');
      const group = groups.get(values.join()) ?? { values, count: 0, failed: 0, columns: Array(length).fill(0) };
      group.count++;
      group.columns[Math.min(length - 1, Math.floor((msOf(line) - t0_ms) / step_ms))]++;
      groups.set(values.join(), group);
    }
    return {
      by,
      t0_ms,
      step_ms,
      total: { count: lines.length, failed: 0, columns: Array(length).fill(lines.length / length) },
      groups: [...groups.values()],
      other: 0,
      is_cut: false,
    };
  }

  resume() {
    this.holds = null;
    for (const go of this.held.splice(0)) go();
  }

  async search(kind, params, response) {
    if (this.holds?.(params)) {
      response.on('close', () => (this.cancelled += Number(!response.writableEnded)));
      await new Promise((go) => this.held.push(go));
    }
    const searched = {
      has_more: false,
      reached_ms: 0,
      unreadable: 0,
      deleted_before_ms: this.deleted_before_ms,
      nodes: this.nodes,
    };
    const [from, to] = [Number(params.get('from_ms') ?? 0), Number(params.get('to_ms') ?? Date.now())];
    if (kind === 'profile' || kind === 'processes') {
      if (this.four.silent) searched.nodes = this.nodes.map((node) => ({ ...node, held_since_ms: null }));
      // The shortest wait is enough for one hour.
      if (params.get('wait_ms') === '1000' && to - from > PAGE_MS)
        Object.assign(searched, { has_more: true, reached_ms: to - PAGE_MS });
      return { [kind]: this.four[kind](Date.now(), new URLSearchParams()), searched };
    }
    if (kind === 'terms')
      return { description: `contains ${params.get('q')}`, highlights: [params.get('q')], literal: null };
    if (kind === 'fields') return this.fields();
    if (kind === 'selection') return { selected: 0, compared: 0, differences: [], searched };
    if (kind === 'count') return { ...this.count(params, from, to), searched };
    if (kind === 'patterns') {
      const count = this.counted(params, from, to).length;
      const row = { pattern: 'order <*> minutes ago', filter: '1-1', service: 'cart', level: 'info', first_ms: from };
      return { patterns: [{ ...row, count, trend: [count] }], sampled: false, other: 0, searched };
    }
    if (kind === 'spans') return { records: this.spans(params.get('trace_id')), next: '', searched };
    const isWanted = kind === 'logs' ? matcher(params) : (t) => t.duration_ms >= Number(params.get('min_ms'));
    const sign = params.get('order') === 'oldest' ? -1 : 1;
    const all = (kind === 'logs' ? this.lines : this.traces)
      .filter((record) => msOf(record) >= from && msOf(record) <= to)
      .sort((a, b) => sign * (msOf(b) - msOf(a)));
    const first = Number(params.get('cursor'));
    const page = all
      .slice(first, first + Number(params.get('limit') ?? 200))
      .filter((record) => Math.abs(msOf(record) - msOf(all[first])) < PAGE_MS);
    const next = first + page.length;
    if (next < all.length) Object.assign(searched, { has_more: true, reached_ms: msOf(page.at(-1)) });
    // The IDs of lines differ between searches.
    const records = page.filter(isWanted).map((r) => (kind === 'logs' ? { ...r, id: String(Math.random()) } : r));
    return { records, next: String(next), searched };
  }

  release() {
    const [logs, spans] = this.released++ ? [0, 0] : [12, 1];
    const destinations = [{ destination: 'otlp/tempo', logs, spans }];
    const released_earlier = 13 - logs - spans;
    return {
      logs,
      spans,
      released_earlier,
      unreadable: 0,
      destinations,
      is_cut: false,
      is_running: false,
      nodes: this.nodes,
    };
  }
}
