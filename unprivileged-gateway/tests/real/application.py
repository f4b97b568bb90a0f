"""An application that is instrumented with the OpenTelemetry SDK.

For each number on standard input, it serves that many orders and prints a line once their records are exported. Each
order produces a log record within two spans, an increment of a counter, and a value of the gauge `last_order`. The
gauge has one series for each of 20 tills, so in rounds of up to 20 orders every order has its own sample.

Usage: application.py ENDPOINT METRIC_INTERVAL_MS
"""

import logging
import sys

from opentelemetry.exporter.otlp.proto.http._log_exporter import OTLPLogExporter
from opentelemetry.exporter.otlp.proto.http.metric_exporter import OTLPMetricExporter
from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.instrumentation.logging.handler import LoggingHandler
from opentelemetry.metrics import get_meter, set_meter_provider
from opentelemetry.sdk._logs import LoggerProvider
from opentelemetry.sdk._logs.export import BatchLogRecordProcessor
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import PeriodicExportingMetricReader
from opentelemetry.sdk.resources import Resource
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor
from opentelemetry.trace import get_tracer, set_tracer_provider

TIMEOUT_S = 60
TILLS = 20


def main(endpoint: str, metric_interval_ms: float) -> None:
    resource = Resource.create({"service.name": "checkout"})
    tracers = TracerProvider(resource=resource)
    tracers.add_span_processor(BatchSpanProcessor(OTLPSpanExporter(f"{endpoint}/v1/traces", timeout=TIMEOUT_S)))
    set_tracer_provider(tracers)
    loggers = LoggerProvider(resource=resource)
    loggers.add_log_record_processor(BatchLogRecordProcessor(OTLPLogExporter(f"{endpoint}/v1/logs", timeout=TIMEOUT_S)))
    log = logging.getLogger("orders")
    log.addHandler(LoggingHandler(logger_provider=loggers))
    log.setLevel(logging.INFO)
    exporter = OTLPMetricExporter(f"{endpoint}/v1/metrics", timeout=TIMEOUT_S)
    reader = PeriodicExportingMetricReader(exporter, metric_interval_ms)
    meters = MeterProvider([reader], resource=resource)
    set_meter_provider(meters)

    tracer, meter = get_tracer("checkout"), get_meter("checkout")
    orders, last_order = meter.create_counter("orders", "{order}", "Orders served."), meter.create_gauge("last_order")
    served = 0
    for line in sys.stdin:
        for _ in range(int(line)):
            with tracer.start_as_current_span("POST /order") as span, tracer.start_as_current_span("insert"):
                log.info("order %d", served, extra={"trace": format(span.get_span_context().trace_id, "032x")})
                span.set_attribute("order", served)
                last_order.set(served, {"till": str(served % TILLS)})
                orders.add(1)
                served += 1
        flushed = [provider.force_flush(TIMEOUT_S * 1000) for provider in (tracers, loggers, meters)]
        print(served, all(done is not False for done in flushed), flush=True)


if __name__ == "__main__":
    main(sys.argv[1], float(sys.argv[2]))
