"""Measures a system from the beginning of a fixed load until all of its records are at the backend."""

import os
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager

from testkit.checks import expect, wait_for
from testkit.process import Process

from .reading import Meter, scheduled_seconds
from .stage import LOAD_CORE, Row, Stage

# The last batch, and the last record of each file, wait for more lines. The rate is measured until this share arrives.
RATE_SHARE = 0.9
# If the generator and the backend use a larger share of their core, they may have limited the rate.
LOAD_SHARE_MAX = 0.9


@contextmanager
def on_load_core() -> Iterator[None]:
    """Keeps this script and its new threads off the measured core, since it can be generator and backend."""
    allowed = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {LOAD_CORE})
    try:
        yield
    finally:
        os.sched_setaffinity(0, allowed)


def measure_arrival(
    stage: Stage, running: Sequence[Process], send: Callable[[], int], arrived: Callable[[], int], accepted: int = 0
) -> Row:
    """`send` returns the number of records that must arrive. The figures are per `accepted` record, if that is given.

    `running` are the processes of the system, and `arrived` counts the records at the backend.
    """
    helpers = [stage.sink] if hasattr(stage, "sink") else []
    meters = [Meter(one, *helpers, *(other for other in running if other is not one)) for one in running]

    def has_arrived(records: float) -> bool:
        return all(process.expect_running() for process in running) and arrived() >= records

    def load_seconds() -> float:
        return sum(os.times()[:4]) + sum(map(scheduled_seconds, helpers))

    started, load_before = time.monotonic(), load_seconds()
    expected = send()
    wait_for("the records", lambda: has_arrived(RATE_SHARE * expected), 300, interval=0.02)
    seconds, load_used = time.monotonic() - started, load_seconds() - load_before
    wait_for("the last records", lambda: has_arrived(expected), 30, interval=0.02)
    readings, records = [meter.read() for meter in meters], accepted or expected
    expect(load_used / seconds <= LOAD_SHARE_MAX, f"generator and backend used {load_used / seconds:.0%} of their core")
    return {
        "records": records,
        "records_per_s": RATE_SHARE * records / seconds,
        "cpu_s_per_m": sum(reading["cpu_s"] for reading in readings) / records * 1e6,
        "peak_mib": sum(reading["VmHWM"] for reading in readings),
        "load_share": load_used / seconds,
        "foreign_load": readings[0]["foreign_load"],
    }
