"""What has arrived at the backend, in the form in which `Workload` expects it."""

import math
import re
from collections import defaultdict
from functools import cache

from testkit.backend import Backend, Push, Series
from testkit.net import Json


def destinations(backend: Backend) -> Json:
    otlp = {"endpoint": backend.url, "protocol": "http", "compression": "none", "signals": ["traces"]}
    return {
        "loki": {"main": {"url": f"{backend.url}/push"}},
        "remote_write": {"main": {"url": f"{backend.url}/write"}},
        "otlp": {"main": otlp},
    }


def records(backend: Backend) -> set[str]:
    """Returns the texts of log records and the IDs of spans. A crash may cause duplicates, so this is a set."""
    spans = (found for _, body in backend.bodies("/v1/traces") for found in re.findall(rb"span-\d{8}", body))
    return {entry.text for entry in list(backend.entries)} | {span.decode() for span in spans}


@cache
def samples(push: Push, name: str) -> list[Series]:
    """Most pushes have only the metrics of the host, and are not decoded."""
    is_candidate = push.path == "/write" and name.encode() in push.plain
    return [one for one in push.series() if one.labels["__name__"] == name] if is_candidate else []


def total(backend: Backend, name: str) -> float:
    """Adds up the increases of all series of a counter. A series begins at zero, also after a stale marker."""
    series: dict[object, dict[int, float]] = defaultdict(dict)
    for push in list(backend.pushes):
        for sample in samples(push, name):
            series[tuple(sample.labels.items())][sample.time] = 0 if math.isnan(sample.value) else sample.value

    increase = 0.0
    for values in series.values():
        previous = 0.0
        for _, value in sorted(values.items()):
            increase += value - previous if value >= previous else value
            previous = value
    return increase
