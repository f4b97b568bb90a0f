// Mock targets at the scale of a large cluster, with 30 % of them down. They are filtered and paged as in the gateway.
import { MARKUP } from './four.mjs';

const COUNT = { well: 10_000, hostile: 40 };
const ERRORS = [
  'timed out after 10s: connected, but received no response',
  'cannot connect to 10.0.0.7:9100: Connection refused',
  'server returned HTTP status 503 Service Unavailable',
];

export class Targets {
  constructor(name) {
    this.hostile = name === 'hostile';
    this.blackbox = name === 'misconfigured';
    const count = name === 'first' ? 0 : (COUNT[name] ?? 12);
    this.all = Array.from({ length: count }, (_, i) => this.target(i));
  }

  target(i) {
    const down = i % 10 < 3;
    const job = i % 4 ? 'serviceMonitor/shop/api/0' : 'static/node';
    const pod = this.hostile ? MARKUP : `api-${i}`;
    return {
      discoveredLabels: {
        __address__: `10.${i >> 16}.${(i >> 8) & 255}.${i & 255}:9100`,
        __meta_kubernetes_pod_name: pod,
        __scheme__: 'http',
      },
      labels: { instance: `10.${i >> 16}.${(i >> 8) & 255}.${i & 255}:9100`, job: i % 4 ? 'api' : 'node', pod },
      scrapePool: job,
      key: String(i),
      scrapeUrl: this.blackbox
        ? 'http://blackbox:9115/probe?target=(secret)'
        : `http://10.${i >> 16}.${(i >> 8) & 255}.${i & 255}:9100/metrics`,
      globalUrl: '',
      lastError: down ? (this.hostile ? MARKUP : ERRORS[i % 3]) : '',
      lastScrape: '2026-12-01T10:00:00.5Z',
      lastScrapeDuration: 0.004 + (i % 17) / 1000,
      health: down ? 'down' : 'up',
      scrapeInterval: '30s',
      scrapeTimeout: '10s',
      owner: 'n1',
    };
  }

  response(params) {
    const text = (key) => params.get(key) ?? '';
    const words = text('search').toLowerCase().split(/\s+/).filter(Boolean);
    const matches = (t) =>
      words.every((word) =>
        [t.scrapeUrl, t.scrapePool, t.lastError, ...Object.values(t.labels)].some((value) =>
          value.toLowerCase().includes(word),
        ),
      );
    const found =
      text('state') === 'dropped'
        ? []
        : this.all.filter(
            (t) =>
              (!text('scrapePool') || t.scrapePool === text('scrapePool')) &&
              (!text('health') || t.health === text('health')) &&
              matches(t),
          );
    const offset = Number(text('offset') || 0);
    const lost = this.all.length
      ? [
          {
            discoveredLabels: { __address__: '10.9.9.9:80', __meta_kubernetes_pod_phase: 'Succeeded' },
            scrapePool: 'serviceMonitor/shop/api/0',
          },
        ]
      : [];
    return {
      status: 'success',
      data: {
        activeTargets: found.slice(offset, offset + Number(text('limit') || 1e6)),
        droppedTargets: text('state') === 'active' ? [] : lost,
        droppedTargetCounts: lost.length ? { 'serviceMonitor/shop/api/0': 1 } : {},
        total: found.length,
        jobs: this.jobs(lost.length),
      },
    };
  }

  jobs(dropped) {
    if (!this.all.length) return [];
    const of = (id, problem) => {
      const mine = this.all.filter((t) => t.scrapePool === id);
      const count = (health) => mine.filter((t) => t.health === health).length;
      return {
        id,
        problem,
        notice: null,
        emptyReason: null,
        scrapeInterval: '30s',
        up: count('up'),
        down: count('down'),
        unknown: 0,
        elsewhere: 0,
        dropped: id.endsWith('api/0') ? dropped : 0,
      };
    };
    const emptyReason = 'the service shop/cart matches but has no port named `9100`; it has `metrics`';
    const empty = { ...of('serviceMonitor/shop/cart/0', null), emptyReason, notice: '`scrapeClass` is ignored' };
    return [
      of('serviceMonitor/shop/api/0', null),
      empty,
      of('serviceMonitor/shop/broken/1', 'the Secret shop/token has no key "password"'),
      of('static/node', null),
    ];
  }
}
