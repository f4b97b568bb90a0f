"""Follows the recipes, and runs those that send to third-party backends with `loadgen sink` in their place.

A recipe's files stay as they are. Flags replace the backends' addresses, and turn off CPU profiles and the journal,
which would read the machine that runs the test.
"""

import json
from collections.abc import Callable
from datetime import UTC, datetime
from uuid import uuid4

import pytest
from testkit.net import metric_sum

from .page import DOCS, File, sections
from .shell import Shell
from .sink import CONTROL, SINK, expect_line, expect_records

LOKI = "http://127.0.0.1:3100/loki/api/v1/push"
PROMETHEUS = "http://127.0.0.1:9090/api/v1/write"


def start_gateway(shell: Shell, *settings: str) -> None:
    shell.run(SINK)
    shell.wait_for(f"curl -sSf {CONTROL}/healthy", bool, "a response from the sink")
    flags = " ".join(f"--set {setting}" for setting in settings)
    shell.run(f"gateway run -c /etc/bulkhead/gateway.yaml {flags} > gateway.log 2>&1 &")
    shell.wait_for("curl -sSf 127.0.0.1:12345/-/ready", lambda _: True, "a ready gateway")


def start_probe(shell: Shell, flags: str = "") -> None:
    shell.run("mkdir -p /run/bulkhead /var/lib/bulkhead-probe /var/log/pods")
    paths = "--socket /run/bulkhead/probe.sock --state /var/lib/bulkhead-probe --log-root /var/log/pods"
    shell.run(f"probe run --no-cpu {paths} {flags} 2> probe.log &")


def one_machine(shell: Shell) -> None:
    shell.write(File("/var/log/nginx/access.log", "GET /from-a-file\n", is_appended=False))
    start_probe(shell, "-c /etc/bulkhead/probe.yaml")
    start_gateway(
        shell,
        "logs.journal=null",
        f"send.loki.logs.url={LOKI}",
        f"send.remote_write.metrics.url={PROMETHEUS}",
        "send.otlp.traces.endpoint=127.0.0.1:14317",
        "send.pyroscope.profiles.url=http://127.0.0.1:4040",
    )
    shell.run("gateway demo > demo.log 2>&1 &")
    expect_line(shell, "GET /from-a-file", 'job="nginx"', 'site="berlin"')
    expect_records(shell, "remote_write", "otlp/grpc")


def pod_logs(shell: Shell) -> None:
    now = f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%S.%f}Z"
    lines = f"{now} stdout F GET /healthz\n{now} stdout F GET /cart\n"
    shell.write(File(f"/var/log/pods/shop_cart-0_{uuid4()}/cart/0.log", lines, is_appended=False))
    start_probe(shell)
    start_gateway(shell, f"send.loki.logs.url={LOKI}")
    expect_line(shell, "GET /cart", 'namespace="shop"', 'pod="cart-0"', 'container="cart"', 'cluster="prod"')
    # The dropped line was written first, so it would have arrived by now.
    shell.wait_for(f"curl -sS {CONTROL}/recent", lambda output: "healthz" not in output, "no health check")


def grafana_cloud(shell: Shell) -> None:
    shell.run("echo token-of-the-test > /etc/bulkhead/grafana-cloud-token")
    start_gateway(
        shell,
        f"send.loki.cloud.url={LOKI}",
        f"send.remote_write.cloud.url={PROMETHEUS}",
        "send.otlp.cloud.endpoint=http://127.0.0.1:14318",
    )
    shell.run("gateway demo > demo.log 2>&1 &")
    expect_records(shell, "loki", "remote_write", "otlp/http")


def two_tenants(shell: Shell) -> None:
    start_gateway(shell, f"send.loki.operations.url={LOKI}", f"send.loki.audit.url={LOKI}")
    request = json.dumps({"resourceLogs": [{"scopeLogs": [{"logRecords": [{"body": {"stringValue": "login"}}]}]}]})
    shell.run(f"curl -sSf -o /dev/null 127.0.0.1:4318/v1/logs -H 'Content-Type: application/json' -d '{request}'")
    expect_line(shell, "login")
    # The sink does not record tenants, so the gateway has to report that both copies were delivered.
    sent = "bulkhead_sent_records_total", 'destination="loki/'
    shell.wait_for("curl -sSf 127.0.0.1:12345/metrics", lambda text: metric_sum(text, *sent) == 2, "two sent records")


# The keys are headings of docs/guides/recipes.md.
DELIVERY_CHECKS: dict[str, Callable[[Shell], None]] = {
    "One whole machine": one_machine,
    "Pod logs to Loki": pod_logs,
    "Grafana Cloud": grafana_cloud,
    "Two Loki tenants": two_tenants,
}
RECIPES = sections((DOCS / "guides/recipes.md").read_text())


# A renamed recipe leaves its delivery check without text, which then fails.
@pytest.mark.parametrize("title", list(dict.fromkeys([*RECIPES, *DELIVERY_CHECKS])))
def test_a_recipe_works(shell: Shell, title: str) -> None:
    shell.follow_page(RECIPES[title])
    if check_delivery := DELIVERY_CHECKS.get(title):
        check_delivery(shell)
