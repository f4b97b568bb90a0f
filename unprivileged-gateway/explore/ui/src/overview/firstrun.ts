// The instructions for sending data, which are shown until the first record arrives.
import type { ConfigResponse, StatusResponse } from '../api/types';
import type { PageContext } from '../app';
import { getJson } from '../api/client';
import { fill, h, text } from '../dom/element';
import { head, link, copyableBlock, segments, stateMark } from '../dom/parts';
import type { Part } from './page';
import { servedSignals } from './pipeline';

const DEFAULT_HTTP = 'http://127.0.0.1:4318';

type Language = 'any' | 'python' | 'java' | 'node' | 'curl';

/** Returns the environment variables for an SDK. Exporters of unserved signals are disabled to avoid SDK errors. */
export function environment(status: StatusResponse): string {
  // A signal can be served without an OTLP source, for example when only the host's metrics are collected.
  const served = new Set(
    servedSignals(status)
      .map((s) => s.name)
      .filter((name) => status.sources.some((s) => s.signal === name && s.name.startsWith('otlp/'))),
  );
  const exporter = (signal: 'logs' | 'traces' | 'metrics') =>
    `OTEL_${signal.toUpperCase()}_EXPORTER=${served.has(signal) ? 'otlp' : 'none'}`;
  return [
    `export OTEL_EXPORTER_OTLP_ENDPOINT=${endpoint(status)}`,
    'export OTEL_EXPORTER_OTLP_PROTOCOL=http/protobuf',
    `export ${exporter('traces')} ${exporter('logs')} ${exporter('metrics')}`,
  ].join('\n');
}

function endpoint(status: StatusResponse): string {
  const at = status.addresses.otlp_http ?? DEFAULT_HTTP;
  return /^https?:/.test(at) ? at : `http://${at}`;
}

function linesFor(status: StatusResponse): Record<Language, string> {
  const env = environment(status);
  const hello =
    '{"resourceLogs":[{"resource":{"attributes":[{"key":"service.name","value":{"stringValue":"hello"}}]},' +
    '"scopeLogs":[{"logRecords":[{"severityText":"INFO","body":{"stringValue":"hello, bulkhead"}}]}]}]}';
  return {
    any: `${env}\nyour-app`,
    python:
      `${env}\nexport OTEL_PYTHON_LOGGING_AUTO_INSTRUMENTATION_ENABLED=true\n` +
      'opentelemetry-instrument python app.py',
    java: `${env}\njava -javaagent:opentelemetry-javaagent.jar -jar app.jar`,
    node: `${env}\nnode --require @opentelemetry/auto-instrumentations-node/register app.js`,
    curl: `curl ${endpoint(status)}/v1/logs -H 'content-type: application/json' -d '${hello}'`,
  };
}

const demo = (status: StatusResponse) =>
  endpoint(status) === DEFAULT_HTTP ? 'gateway demo' : `gateway demo --endpoint ${endpoint(status)}`;

function sending(status: StatusResponse): HTMLElement[] {
  const lines = linesFor(status);
  const box = copyableBlock(lines.any, 'Commands for sending data');
  const choice = segments<Language>(
    'Language',
    [
      ['any', 'Any SDK'],
      ['python', 'Python'],
      ['java', 'Java'],
      ['node', 'Node'],
      ['curl', 'curl'],
    ],
    'any',
    (language) => box.show(lines[language]),
  );
  return [
    h('div.row', choice.el),
    box.el,
    h('p.t2.gap', 'Or send sample data until you stop the command:'),
    copyableBlock(demo(status), 'Command for sample data').el,
  ];
}

/** Returns the instructions for a gateway that shows its pipeline but has received nothing over OTLP. */
export function sendSomething(status: StatusResponse): Part {
  return {
    el: h(
      'section.sec.first',
      { testid: 'first-run' },
      head(
        'Nothing received over OTLP yet',
        'start your application with these settings; its data will appear automatically',
      ),
      sending(status),
    ),
    update: () => undefined,
  };
}

export function firstRun(context: PageContext, status: StatusResponse): Part {
  const { view, addresses } = status;
  const lead = h('p.big', 'Running. No data leaves this machine.');
  getJson<ConfigResponse>('config', {}, context.scope.signal).then(
    (config) =>
      text(
        lead,
        config.files.length
          ? 'Running without a destination. No data leaves this machine.'
          : 'Running without a configuration. No data leaves this machine.',
      ),
    () => undefined, // the initial text is still correct
  );
  const kept = view.enabled
    ? 'The web UI shows what has arrived in the last minutes, without a backend.'
    : 'The local view is disabled.';
  const shown: [string, string | undefined][] = [
    ['Web UI', addresses.ui ?? location.origin],
    ['OTLP over gRPC', addresses.otlp_grpc],
    ['OTLP over HTTP', addresses.otlp_http],
    ['Metrics endpoint', `${addresses.ui ?? location.origin}/metrics`],
  ];
  if (addresses.remote_write) shown.splice(-1, 0, ['Remote write', addresses.remote_write]);
  if (addresses.loki) shown.splice(-1, 0, ['Loki push', addresses.loki]);
  if (addresses.syslog) shown.splice(-1, 0, ['Syslog', addresses.syslog]);
  const here = h('tbody');
  const el = h(
    'div.first',
    { testid: 'first-run' },
    lead,
    h('p.t2', `${kept} Point an application at one of these addresses.`),
    h(
      'dl.addr',
      shown.map(([name, at]) => h('div', h('dt', name), h('dd.mono', at ?? 'off'))),
    ),
    h(
      'div.cols',
      h('section.c7', head('Send data', 'it will appear without a reload'), sending(status)),
      h(
        'section.c5',
        head('Waiting for data'),
        h('table', here),
        h(
          'div.sec',
          head('Forward to a backend', 'start from this configuration'),
          copyableBlock(exampleConfig(), 'Example configuration').el,
        ),
      ),
    ),
  );
  return { el, update: (now) => fill(here, waitingFor(now)) };
}

function waitingFor(status: StatusResponse): HTMLElement[] {
  return servedSignals(status).map((signal) =>
    h(
      'tr',
      { class: signal.name },
      h('td', stateMark('off'), signal.title),
      h('td.t2', 'no records yet'),
      h('td.r', link(`Open ${signal.title}`, `#/${signal.name}`)),
    ),
  );
}

function exampleConfig(): string {
  return [
    '# Save as gateway.yaml and run: gateway run -c gateway.yaml',
    'receive:',
    '  otlp: { grpc: 127.0.0.1:4317, http: 127.0.0.1:4318 }',
    'send:',
    '  loki:',
    '    logs:',
    '      url: "http://127.0.0.1:3100/loki/api/v1/push"',
    '  otlp:',
    '    tempo:',
    '      endpoint: "127.0.0.1:14317"',
    '      signals: [ traces ]',
    '      tls: off',
    'local_view: { max: 64MiB }',
  ].join('\n');
}
