"""The scenario `pages`: how long the web UI's requests take while 50,000 log lines and 5,000 spans arrive a second.

It also measures the time from sending a line until a client that follows the logs has it.
"""

import json
import time
from argparse import Namespace
from functools import partial
from statistics import median

from testkit.checks import expect, expect_equal
from testkit.net import JSON_TYPE, OPENER, Json, free_address, request

from .reading import memory
from .stage import Row, Stage

LOGS = "--batch 100 --rate 50000 --in-flight 32 --connections 4"
SPANS = "--signal traces --batch 100 --rate 5000 --in-flight 32"
REPEATS = 3
FOLLOWED_WORD = "followed"


def requests_of_pages(stage: Stage) -> dict[str, tuple[str, Json]]:
    """Returns the path and the parameters of the requests with which the pages open."""
    recent = {"from_ms": time.time_ns() // 10**6 - 15 * 60_000}
    newest = stage.sut.get("/api/v1/traces", {"limit": 1, "own": 0}).json()["traces"][0]
    return {
        # This is first, because under this load the trace soon leaves the local view.
        "one trace": (f"traces/{newest['trace_id']}", {}),
        "Overview": ("status", {}),
        "Services": ("services", {}),
        "one service": ("service", {"name": newest["service"]}),
        "Logs, the lines": ("logs", recent | {"limit": 200}),
        "Logs, the chart and the facets": ("search/count", recent | {"by": "service,level", "columns": 90}),
        "Logs, the patterns": ("search/patterns", recent),
        "Traces": ("traces", {"limit": 100, "overview": 1}),
    }


def time_request(stage: Stage, path: str, parameters: Json) -> float:
    started = time.monotonic()
    expect_equal(f"the status of {path}", stage.sut.get(f"/api/v1/{path}", parameters).status, 200)
    return time.monotonic() - started


def time_following(stage: Stage, otlp_http: str) -> float:
    export = {"resourceLogs": [{"scopeLogs": [{"logRecords": [{"body": {"stringValue": FOLLOWED_WORD}}]}]}]}
    with OPENER.open(stage.sut.url(f"/api/v1/events?logs=1&q={FOLLOWED_WORD}"), timeout=30) as events:
        started = time.monotonic()
        request(f"http://{otlp_http}/v1/logs", json.dumps(export).encode(), JSON_TYPE)
        for line in events:
            if FOLLOWED_WORD.encode() in line:
                break
            expect(time.monotonic() - started < 30, "the followed line did not appear within 30 s")
        return time.monotonic() - started


def measure(stage: Stage, settings: Namespace) -> Row:
    sink, otlp_http = stage.start_sink(), free_address()
    traces = {"endpoint": f"http://{sink.otlp_http}", "protocol": "http", "signals": ["traces"]}
    send = {"loki": {"sink": {"url": sink.loki_url}}, "otlp": {"traces": traces}}
    stage.start_sut(stage.gateway(receive={"otlp": {"grpc": stage.grpc, "http": otlp_http}}, send=send))

    for flags in (LOGS, SPANS):
        stage.load(f"{flags} --duration 3600")
    # The local view fills during this time.
    time.sleep(settings.window)

    timers = {page: partial(time_request, stage, *asked) for page, asked in requests_of_pages(stage).items()}
    timers["a followed line"] = partial(time_following, stage, otlp_http)
    timings = []
    for page, timer in timers.items():
        if page == "Services":
            # Each service of the load has failures, whose causes the first request waits for.
            timings.append({"page": "Services, the first time", "seconds": timer()})
        timings.append({"page": page, "seconds": median(timer() for _ in range(REPEATS))})
    return {"pages": timings} | memory(stage.sut)
