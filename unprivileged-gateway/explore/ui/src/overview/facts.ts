// The identity, addresses and resource usage of this gateway.
import { fill, h } from '../dom/element';
import * as format from '../dom/format';
import type { Part } from './page';

export function facts(): Part {
  const el = h('dl.kv');
  return {
    el,
    update(status) {
      const { storage, memory, view } = status;
      const commit = storage.commit;
      const rows: [string, string][] = [
        [
          'WAL',
          `${format.bytes(storage.bytes)} of ${format.size(storage.max_bytes)} in ` +
            `${format.counted(storage.segments, 'segment')}, ${storage.path}`,
        ],
        ['Commit', `${format.counted(commit.count, 'sync')}, p50 ${ms(commit.p50_ms)}, p99 ${ms(commit.p99_ms)}`],
        [
          'Memory',
          `${format.bytes(memory.used_bytes)} of ${format.size(memory.budget_bytes)} budget, ` +
            `${format.bytes(memory.rss_bytes)} resident`,
        ],
        ['Memory by use', memory.parts.map(({ name, bytes }) => `${name} ${format.bytes(bytes)}`).join(', ')],
        [
          'Local view',
          view.enabled
            ? `${format.bytes(view.bytes)} of ${format.size(view.max_bytes)}` +
              (view.covers ? `, covers ${format.hourMinute(view.covers.from_ms)} to now` : '')
            : 'off',
        ],
        [
          'Node',
          `${status.node.name}, ID ${status.node.id.slice(0, 8)}…, started at ${format.time(status.node.started_ms)}`,
        ],
        ...Object.entries(status.addresses).map(([name, at]): [string, string] => [ADDRESSES[name] ?? name, at]),
      ];
      fill(
        el,
        rows.map(([key, value]) => [h('dt', key), h('dd', value)]),
      );
    },
  };
}

export const ADDRESSES: Record<string, string> = {
  ui: 'Web UI',
  otlp_grpc: 'OTLP over gRPC',
  otlp_http: 'OTLP over HTTP',
  remote_write: 'Remote write',
  loki: 'Loki push',
  syslog: 'Syslog',
};

const ms = (value: number | null) => (value === null ? '–' : format.dur(value / 1000));
