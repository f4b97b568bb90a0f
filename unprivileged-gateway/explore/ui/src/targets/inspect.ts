// Diagnostics for one target: scrape charts, its labels after each relabelling rule, and its raw response.
import type { PageContext } from '../app';
import { getJson, postJson } from '../api/client';
import type { RelabelingResponse, RelabelingStep, Target, TargetResponse } from '../api/types';
import { fill, h, type Child } from '../dom/element';
import * as format from '../dom/format';
import { button } from '../dom/parts';
import { MetricChart } from '../metrics/chart';
import type { Labels } from '../metrics/series_semantics';

const REFRESH_MS = 15_000;
const CHARTS = [
  ['Duration', 'scrape_duration_seconds'],
  ['Samples', 'scrape_samples_scraped'],
] as const;

export function inspect(context: PageContext, target: Target): Child {
  const query = { scrapePool: target.scrapePool, key: target.key };
  const { signal } = context.scope;
  const output = h('pre.raw', { hidden: true, tabindex: '0', 'data-testid': 'target-output' });
  const show = (text: Promise<string>) =>
    void text
      .catch((cause: Error) => cause.message)
      .then((shown) => {
        output.hidden = false;
        fill(output, shown);
      });
  const rawResponse = async () => {
    const got = await postJson<TargetResponse>('targets/response', query, signal);
    return `${got.content_type}, ${format.bytes(got.bytes)}${got.is_cut ? ', truncated' : ''}\n\n${got.text}`;
  };
  const steps = async () =>
    describe(target.discoveredLabels, (await getJson<RelabelingResponse>('targets/relabeling', query, signal)).steps);
  const where = { job: target.labels['job'] ?? '', instance: target.labels['instance'] ?? '' };
  const charts = context.app.status()?.view.enabled
    ? CHARTS.map(
        ([title, name]) =>
          new MetricChart(context, { title, note: 'per scrape', of: [{ name }] }, new Map(), {
            service: '',
            by: '',
            where,
          }),
      )
    : [];
  context.scope.every(REFRESH_MS, () => charts.forEach((chart) => void chart.load()));
  return [
    h(
      'div.grid',
      null,
      charts.map((chart) => chart.el),
    ),
    h(
      'div.row.gap',
      null,
      button('Fetch raw response', () => show(rawResponse())),
      button('Relabelling steps', () => show(steps())),
    ),
    output,
  ];
}

function describe(discovered: Labels, steps: readonly RelabelingStep[]): string {
  const lines = steps.flatMap(({ action, labels }, i) => {
    if (!labels) return [`rule ${i + 1}: ${action}, the target is dropped`];
    const before = steps[i - 1]?.labels ?? discovered;
    const changed = Object.keys({ ...before, ...labels }).filter((name) => before[name] !== labels[name]);
    return [
      `rule ${i + 1}: ${action}${changed.length ? '' : ', no change'}`,
      ...changed.map((name) => `  ${name}: ${before[name] ?? '(none)'} -> ${labels[name] ?? '(none)'}`),
    ];
  });
  return lines.join('\n') || 'This job has no relabelling rules.';
}
