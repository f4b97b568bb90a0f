// A web page that sends spans to its own host, as the shop of OpenTelemetry's demo does.
import { OTLPTraceExporter } from '@opentelemetry/exporter-trace-otlp-http';
import { SimpleSpanProcessor, TracerProvider } from '@opentelemetry/sdk-trace';

const SPANS = 10;

const exporter = new OTLPTraceExporter({ url: `${globalThis.location.origin}/otlp-http/v1/traces` });
const tracer = new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter })] }).getTracer('shop');
for (let number = 0; number < SPANS; number++) tracer.startSpan(`click ${number}`).end();
