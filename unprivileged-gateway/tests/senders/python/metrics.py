"""OpenTelemetry's own Python SDK as a source of metrics: every kind of instrument, collected and delivered step by step.

Prints what Prometheus must answer in the end, as one JSON object from query to value.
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
    wanted = AggregationTemporality.DELTA if form == "delta" else AggregationTemporality.CUMULATIVE
    exporter = OTLPMetricExporter(
        endpoint=endpoint + "/v1/metrics", preferred_temporality={Counter: wanted, Histogram: wanted}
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
            sys.exit("the SDK could not deliver within 20 s")
    provider.shutdown()
    who = f'job="sdk/{form}",instance="i-1"'
    json.dump(
        {
            f'orders_total{{{who},shop_name="north"}}': sum(range(steps + 1)),
            f'orders_total{{{who},shop_name="süd"}}': steps,
            f"wait_time_seconds_count{{{who}}}": steps,
            f"wait_time_seconds_sum{{{who}}}": sum(range(steps + 1)),
            f'wait_time_seconds_bucket{{{who},le="1"}}': 1,
            f'wait_time_seconds_bucket{{{who},le="2.5"}}': 2,
            f'wait_time_seconds_bucket{{{who},le="+Inf"}}': steps,
            f"queue_length{{{who}}}": 3 * ((steps + 1) // 2) - steps // 2,
            f"oven_temperature_celsius{{{who}}}": 100.5 + steps,
            f'target_info{{{who},cloud_region="north"}}': 1,
        },
        sys.stdout,
    )


main()
