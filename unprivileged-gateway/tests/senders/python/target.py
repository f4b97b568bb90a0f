"""A scrape target that uses Prometheus' Python client, with exemplars, created timestamps, info and state sets.

The values are constant, so that every scraper sees the same ones. It prints its port.
"""

import http.server

from prometheus_client import CollectorRegistry, Counter, Enum, Gauge, Histogram, Info, MetricsHandler, Summary

registry = CollectorRegistry()
requests = Counter("py_requests", "Requests, by path.", ["path"], registry=registry)
took = Histogram(
    "py_took_seconds",
    'A help text with "quotes" and a \\ backslash.',
    ["path"],
    buckets=[0.1, 1, 2.5],
    registry=registry,
)
for number, path in enumerate(["/", "/straße", 'with "quotes"', "two\nlines"]):
    requests.labels(path).inc(number + 0.5, {"trace_id": f"{number:032x}"})
    for value in (0.05, 0.7, 1, 9):
        took.labels(path).observe(value, {"span_id": f"{number:016x}"})
Gauge("py_temperature_celsius", "A gauge below zero.", registry=registry).set(-12.25)
Summary("py_size_bytes", "Sum and count.", registry=registry).observe(2.0**53)
Info("py_build", "Of what it is made.", registry=registry).info({"version": "1.2.3", "empty": ""})
Enum("py_light", "One of three.", states=["red", "yellow", "green"], registry=registry).state("yellow")

server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), MetricsHandler.factory(registry))
print(server.server_port, flush=True)
server.serve_forever()
