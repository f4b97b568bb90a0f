"""Sends metrics of every instrument type with the OpenTelemetry Python SDK, with one export per step.

Prints the results that Prometheus must return at the end, as one JSON object from query to value.
Usage: metrics.py delta|cumulative ENDPOINT STEPS
"""

import json
import math
import sys

from opentelemetry.exporter.otlp.proto.http.metric_exporter import OTLPMetricExporter
from opentelemetry.metrics import Observation
from opentelemetry.sdk.metrics import Counter, Histogram, MeterProvider
from opentelemetry.sdk.metrics.export import AggregationTemporality, PeriodicExportingMetricReader
from opentelemetry.sdk.resources import Resource


def main():
    form, endpoint, steps = sys.argv[1], sys.argv[2], int(sys.argv[3])
    temporality = AggregationTemporality.DELTA if form == "delta" else AggregationTemporality.CUMULATIVE
    exporter = OTLPMetricExporter(
        endpoint=endpoint + "/v1/metrics", preferred_temporality={Counter: temporality, Histogram: temporality}
    )
    reader = PeriodicExportingMetricReader(exporter, export_interval_millis=math.inf)
    resource = {"service.name": form, "service.namespace": "sdk", "service.instance.id": "i-1", "cloud.region": "north"}
    provider = MeterProvider(metric_readers=[reader], resource=Resource.create(resource))
    meter = provider.get_meter("e2e", "1.2.3")
    orders = meter.create_counter("orders", unit="{order}", description="Orders taken.")
    wait = meter.create_histogram("wait.time", unit="s", explicit_bucket_boundaries_advisory=[1, 2.5])
    queue = meter.create_up_down_counter("queue.length")
    step = 0
    meter.create_observable_gauge("oven.temperature", [lambda _: [Observation(100.5 + step)]], unit="Cel")
    for step in range(1, steps + 1):
        orders.add(step, {"shop.name": "north"})
        orders.add(1, {"shop.name": "süd"})
        wait.record(step)
        queue.add(3 if step % 2 else -1)
        if not provider.force_flush(20_000):
            sys.exit("the SDK failed to export within 20 s")
    provider.shutdown()
    labels = f'job="sdk/{form}",instance="i-1"'
    json.dump(
        {
            f'orders_total{{{labels},shop_name="north"}}': sum(range(steps + 1)),
            f'orders_total{{{labels},shop_name="süd"}}': steps,
            f"wait_time_seconds_count{{{labels}}}": steps,
            f"wait_time_seconds_sum{{{labels}}}": sum(range(steps + 1)),
            f'wait_time_seconds_bucket{{{labels},le="1"}}': 1,
            f'wait_time_seconds_bucket{{{labels},le="2.5"}}': 2,
            f'wait_time_seconds_bucket{{{labels},le="+Inf"}}': steps,
            f"queue_length{{{labels}}}": 3 * ((steps + 1) // 2) - steps // 2,
            f"oven_temperature_celsius{{{labels}}}": 100.5 + steps,
            f'target_info{{{labels},cloud_region="north"}}': 1,
        },
        sys.stdout,
    )


main()
