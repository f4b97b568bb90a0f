// The default charts for the host and the gateway. Host metrics have the same names as in node-exporter.
import type { SeriesName } from '../api/types';
import type { Labels } from './series_semantics';

/** The definition of a chart with one or more metrics. */
export interface Plan {
  title: string;
  note: string;
  /** The metrics to draw, each with an optional legend name and label filter. */
  of: readonly { name: string; as?: string; where?: Labels }[];
  by?: string;
  stacked?: boolean;
  /** Values of `by` that are not drawn, such as idle CPU time. */
  without?: readonly string[];
}

export interface Section {
  title: string;
  note: string;
  plans: Plan[];
}

const HOST: Plan[] = [
  {
    title: 'CPU',
    note: 'cores in use, by mode',
    of: [{ name: 'node_cpu_seconds_total' }],
    by: 'mode',
    stacked: true,
    without: ['idle', 'iowait'],
  },
  {
    title: 'Load',
    note: 'runnable and waiting threads',
    of: [
      { name: 'node_load1', as: '1 m' },
      { name: 'node_load5', as: '5 m' },
      { name: 'node_load15', as: '15 m' },
    ],
  },
  {
    title: 'Memory',
    note: 'available and total',
    of: [
      { name: 'node_memory_MemAvailable_bytes', as: 'available' },
      { name: 'node_memory_MemTotal_bytes', as: 'total' },
      { name: 'node_memory_Cached_bytes', as: 'cached' },
      { name: 'node_memory_Dirty_bytes', as: 'dirty' },
    ],
  },
  {
    title: 'Pressure',
    note: 'share of time with stalled tasks',
    of: [
      { name: 'node_pressure_cpu_waiting_seconds_total', as: 'CPU' },
      { name: 'node_pressure_memory_waiting_seconds_total', as: 'memory' },
      { name: 'node_pressure_io_waiting_seconds_total', as: 'disk' },
    ],
  },
  { title: 'Disk reads', note: 'by device', of: [{ name: 'node_disk_read_bytes_total' }], by: 'device' },
  { title: 'Disk writes', note: 'by device', of: [{ name: 'node_disk_written_bytes_total' }], by: 'device' },
  {
    title: 'Disk busy',
    note: 'share of time, by device',
    of: [{ name: 'node_disk_io_time_seconds_total' }],
    by: 'device',
  },
  {
    title: 'Free space',
    note: 'for non-root users, by mount point',
    of: [{ name: 'node_filesystem_avail_bytes' }],
    by: 'mountpoint',
  },
  { title: 'Network in', note: 'by device', of: [{ name: 'node_network_receive_bytes_total' }], by: 'device' },
  { title: 'Network out', note: 'by device', of: [{ name: 'node_network_transmit_bytes_total' }], by: 'device' },
];

const MACHINES: Plan[] = [
  { title: 'Load', note: '1-minute average', of: [{ name: 'node_load1' }], by: '*' },
  { title: 'Memory', note: 'available', of: [{ name: 'node_memory_MemAvailable_bytes' }], by: '*' },
];

export const OWN_JOB = 'bulkhead';

const OWN: Plan[] = [
  {
    title: 'Accepted',
    note: 'records per second, by signal',
    of: [{ name: 'bulkhead_accepted_records_total' }],
    by: 'signal',
  },
  {
    title: 'Backlog',
    note: 'bytes not yet delivered, by destination',
    of: [{ name: 'bulkhead_waiting_bytes' }],
    by: 'destination',
  },
  { title: 'Commit', note: 'duration of one WAL commit', of: [{ name: 'bulkhead_wal_commit_seconds_bucket' }] },
];

/** Returns the default sections, without the metrics, charts and sections that have no data. */
export function curated(names: readonly SeriesName[], node: string): Section[] {
  const known = new Map(names.map((row) => [row.name, row.labels]));
  const present = (plans: Plan[], where: { job: string; instance: string }) =>
    plans
      .map((plan) => ({
        ...plan,
        of: plan.of
          .filter(({ name }) => known.get(name)?.['job']?.includes(where.job))
          .map((part) => ({ ...part, where })),
      }))
      .filter((plan) => plan.of.length > 0);
  const hasOthers = known.get('node_load1')?.['instance']?.some((instance) => instance !== node);
  const sections = [
    {
      title: 'This host',
      note: 'read from the kernel by the gateway',
      plans: present(HOST, { job: 'host', instance: node }),
    },
    { title: 'All machines', note: 'one line per machine', plans: hasOthers ? MACHINES : [] },
    { title: 'This gateway', note: 'internal metrics', plans: present(OWN, { job: OWN_JOB, instance: node }) },
  ];
  return sections.filter((section) => section.plans.length > 0);
}

/** Returns the default chart for one metric. */
export function planOf(row: SeriesName): Plan {
  return { title: row.name, note: row.help, of: [{ name: row.name }] };
}
