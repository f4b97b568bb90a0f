"""Applies the rules for the three largest causes of usage as they are generated, and measures what the backends get.

The senders are the application of the SDK, the access log of nginx, and the metrics of Prometheus itself.
"""

import json
import math
import signal
import time
from collections.abc import Sequence
from pathlib import Path

from testkit.checks import expect, expect_equal, wait_equal, wait_for
from testkit.net import Json, free_address
from testkit.process import Server
from testkit.programs import Gateway, Prometheus

from .nginx import COMMON_HTTP, COMMON_MAIN
from .servers import VictoriaLogs
from .stage import Application, Trial, scenario

LOGS, METRICS = "loki/logs", "remote_write/metrics"
ORDERS, REQUESTS = 1000, 2000
TOLERANCE = 0.05
# The default interval of a sum, and the time by which it is written late.
SUM_PERIOD_S = 70


class LoggingNginx(Server):
    """An nginx that sends its access log to a syslog server. Requests for `/` only tell whether it is ready."""

    stop_signal = signal.SIGTERM

    def __init__(self, program: Path, directory: Path, syslog: str) -> None:
        super().__init__(program, directory)
        self.syslog = syslog

    def arguments(self) -> Sequence[object]:
        config = self.directory / "nginx.conf"
        config.write_text(f"""
            {COMMON_MAIN} error_log stderr;
            http {{
                {COMMON_HTTP} access_log syslog:server={self.syslog},tag=front;
                server {{ listen 127.0.0.1:{self.port}; location = / {{ access_log off; }} return 200; }}
            }}""")
        return ["-p", self.directory, "-c", config, "-e", "stderr"]


def ask(gateway: Gateway, *words: str) -> Json:
    result = gateway.command(*words, "--format", "json")
    expect(result.returncode == 0, f"gateway {' '.join(words)} failed: {result.stderr}")
    return json.loads(result.stdout)


def stored_logs(server: VictoriaLogs) -> tuple[int, int]:
    """Returns the number of records, and the bytes of all their fields except those that VictoriaLogs adds."""
    server.get("/internal/force_flush")
    query = "* | delete _time, _stream, _stream_id | stats count() records, sum_len(*) bytes"
    row = server.rows("/select/logsql/query", {"query": query})[0]
    return int(row["records"]), int(row["bytes"])


@scenario("victorialogs", needs=["prometheus", "nginx", "sdk"])
def test_generated_rules_save_what_their_previews_said(trial: Trial) -> None:
    logs = trial.keep(VictoriaLogs(trial.program.path, trial.directory / "logs")).start().wait_ready()
    prometheus = Prometheus(trial.programs["prometheus"].path, trial.directory / "prometheus")
    trial.keep(prometheus).start().wait_ready()
    syslog, otlp = free_address(), free_address()
    gateway = trial.gateway(
        {
            "loki": {"logs": {"url": logs.url("/insert/loki/api/v1/push")}},
            "remote_write": {"metrics": {"url": prometheus.push_url()}},
        },
        storage={"path": trial.directory / "data", "max": "1GiB", "retain": {"logs": "1h", "metrics": "1h"}},
        receive={"otlp": {"http": otlp}, "syslog": {"front": {"udp": syslog}}},
        scrape={"static": {"prometheus": {"targets": [f"127.0.0.1:{prometheus.port}"], "interval": "2s"}}},
    )
    nginx = trial.keep(LoggingNginx(trial.programs["nginx"].path, trial.directory / "nginx", syslog))
    nginx.start().wait_ready()
    application = Application(f"http://{otlp}", trial.programs["sdk"].path, trial.directory / "application.log")
    trial.cleanup.enter_context(application)

    def work() -> tuple[int, int]:
        """Returns what VictoriaLogs has after one round of the applications."""
        application.begin(ORDERS)
        for number in range(REQUESTS):
            nginx.get(f"/items/{number}")
        application.finish()
        wait_equal("the accepted lines", lambda: gateway.destination(LOGS)["accepted"], ORDERS + REQUESTS)
        wait_for("the backlog to end", lambda: gateway.counts(LOGS)[2] == 0)
        return stored_logs(logs)

    def series_in(seconds: int) -> int:
        names = prometheus.get("/api/v1/label/__name__/values").json()["data"]
        return sum(len(prometheus.query(f'count_over_time({{__name__="{name}"}}[{seconds}s])')) for name in names)

    # Prometheus creates its series for a handler at the first request.
    series_in(1)
    prometheus.query("up")
    _, bytes_before = work()
    for handler in ("/api/v1/label/:name/values", "/api/v1/query", "/api/v1/write", "/metrics"):
        query = f'prometheus_http_response_size_bytes_count{{handler="{handler}"}}'
        wait_for(f"the series of {handler}", lambda: prometheus.query(query))
    wait_for("the same series twice", lambda: series_in(3) == series_in(3600))
    series_before = series_in(3600)
    causes = {flow["destination"]: flow["causes"] for flow in ask(gateway, "usage")["flows"]}
    chosen = [(causes[LOGS][0], "sample"), (causes[LOGS][1], "hold"), (causes[METRICS][0], "sum")]
    promised = {"bytes": 0.0, "series": 0.0}
    for number, (cause, action) in enumerate(chosen):
        offer = ask(gateway, "usage", cause["id"], "--try", action)
        (effect,) = offer["effect"]["flows"]
        before, after = effect["before"], effect["after"]
        if action == "sum":
            promised["series"] += before["series"] - after["series"]
        else:
            promised["bytes"] += 1 - after["bytes"] / before["bytes"]
        rule = trial.directory / f"rule{number}.yaml"
        rule.write_text(offer["yaml"])
        gateway.flags = (*gateway.flags, "-c", rule)

    gateway.stop(signal.SIGTERM)
    gateway.start().wait_ready()
    restarted = time.time()
    records, bytes_after = work()
    wait_for("the sums", lambda: prometheus.query('count({collector_instance_id=~".+"})'), 2 * SUM_PERIOD_S)
    saved = {
        "bytes": 1 - (bytes_after - bytes_before) / bytes_before,
        "series": series_before - series_in(int(time.time() - restarted) - 3),
    }
    for unit, saving in saved.items():
        figure = f"{unit}: {saving:.4g} saved, and {promised[unit]:.4g} in the preview"
        expect(saving > 0 and math.isclose(saving, promised[unit], rel_tol=TOLERANCE), figure)
        print(figure)

    held = 2 * (ORDERS + REQUESTS) - records
    # The window includes the first round, whose lines were all sent and must not be sent again.
    words = "release", "--around", "now", "--window", "1h", "--service"
    released = sum(ask(gateway, *words, cause["service"])["logs"] for cause, _ in chosen[:2])
    expect_equal("the released lines", released, held)
    wait_equal("the lines after the release", lambda: stored_logs(logs)[0], 2 * (ORDERS + REQUESTS))
