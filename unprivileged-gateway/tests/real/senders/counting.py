"""Adds 10 to a counter and records a value in two histograms, and exports the deltas, for each line of its input.

It prints a line after each export. Usage: counting.py ENDPOINT
"""

import math
import os
import sys

from opentelemetry.exporter.otlp.proto.http.metric_exporter import OTLPMetricExporter
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import PeriodicExportingMetricReader
from opentelemetry.sdk.metrics.view import ExponentialBucketHistogramAggregation, View

os.environ["OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE"] = "delta"
reader = PeriodicExportingMetricReader(OTLPMetricExporter(f"{sys.argv[1]}/v1/metrics", timeout=60), math.inf)
exponential = View(instrument_name="size", aggregation=ExponentialBucketHistogramAggregation())
provider = MeterProvider([reader], views=[exponential])
meter = provider.get_meter("shop")
orders, wait, size = meter.create_counter("orders"), meter.create_histogram("wait"), meter.create_histogram("size")
for _ in sys.stdin:
    orders.add(10)
    wait.record(1)
    size.record(2)
    provider.force_flush(60_000)
    print("exported", flush=True)
