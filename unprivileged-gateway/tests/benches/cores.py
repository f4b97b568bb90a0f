"""The scenario `cores`: the rate of one gateway with default settings on one core and on two, with a single sender.

Generator and backend must share the second core, so both are as cheap as possible. The requests are encoded in advance,
and the backend discards each push. A round therefore relies on the gateway's own count of the delivered records.
"""

import signal
import time
from argparse import Namespace

from testkit.checks import expect_equal, wait_for
from testkit.net import HttpServer, Response, free_port

from .prepared import Sender
from .reading import Meter
from .stage import LOAD_CORE, SUT_CORE, Row, Stage

WORKS = LIVE, BACKLOG = "accept and deliver", "deliver a backlog"
CORE_SETS = {1: f"{SUT_CORE}", 2: f"{SUT_CORE},{LOAD_CORE}"}
# The prepared requests are sent this many times, so that a round takes seconds.
REPEATS = 5


def measure(stage: Stage, settings: Namespace, work: str, cores: int, requests: list[bytes]) -> Row:
    status, port, sender = 204 if work == LIVE else 503, free_port(), Sender(requests * REPEATS)
    backend = stage.enter_context(HttpServer(lambda _: Response(status)))
    receive = {"otlp": {"grpc": "off", "http": f"127.0.0.1:{port}"}}
    gateway = stage.gateway(receive=receive, send={"loki": {"sink": {"url": f"http://{backend.address}/push"}}})
    stage.start(gateway, CORE_SETS[cores]).wait_ready(30)
    if work == BACKLOG:
        sender.post(port, "/v1/logs")
        # A restart ends the pause between retries.
        gateway.stop(signal.SIGTERM)
        status = 204
        stage.start(gateway, CORE_SETS[cores]).wait_ready(30)
    meter, started, before = Meter(gateway), time.monotonic(), gateway.counts("loki/sink")[0]
    if work == LIVE:
        sender.post(port, "/v1/logs")
    # The last push waits for more records, so the rate is measured just before it.
    nearly_all = 0.95 * sender.records
    wait_for("the records", lambda: gateway.counts("loki/sink")[0] >= nearly_all, 300, interval=0.05)
    records, seconds = gateway.counts("loki/sink")[0] - before, time.monotonic() - started
    row = meter.read()
    wait_for("the last records", lambda: gateway.counts("loki/sink")[2] == 0)
    expect_equal("sent, quarantined and waiting records", gateway.counts("loki/sink"), (sender.records, 0, 0))
    rates = {"records_per_s": records / seconds, "cpu_s_per_m": row["cpu_s"] / records * 1e6}
    return row | rates | {"work": work, "cores": cores}
