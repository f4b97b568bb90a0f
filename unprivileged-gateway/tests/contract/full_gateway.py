"""Configures a gateway that uses enough features to show every route, field and metric."""

import secrets
from pathlib import Path

from backends import TENANT_HEADER
from testkit.net import Json, free_address
from testkit.programs import Gateway

RULES: list[Json] = [
    {"name": "contract", "signal": "logs", "drop": {"line": "id-logs-00002"}},
    {"name": "fields", "signal": "logs", "where": {"app": "shop"}, "parse": "json"},
    {
        "name": "quota",
        "signal": "logs",
        "where": {"app": "loud"},
        "quota": {"per": "app", "rate": "1KiB", "above": "refuse"},
    },
    {"name": "lines", "signal": "logs", "metric": {"name": "lines"}},
    {"name": "total", "signal": "metrics", "where": {"number": "[34]"}, "sum": {"without": ["number"]}},
]
SAMPLING: Json = {"decision_wait": "2s", "policies": [{"name": "all", "probabilistic": {"sampling_percentage": 100}}]}


def scrape_section(backends: str) -> Json:
    job = {"targets": [backends], "interval": "1s", "timeout": "1s"}
    page = {**job, "path": "/page", "relabel": [{"target_label": "site", "replacement": "a"}]}
    return {"self": {"interval": "1s"}, "host": {"interval": "1s"}, "static": {"contract": job, "page": page}}


def send_section(backends: str) -> Json:
    """Returns a destination `contract` of each kind, and three others.

    `loki/routed` has tenants and omits debug lines, `loki/merged` merges repeats, and `otlp/sampled` samples traces.
    """
    routed = {
        "url": f"http://{backends}/routed/loki",
        "where": {"level": {"not": "debug"}},
        "release_ignores": ["level"],
        "tenant": {"from": ["sender_tenant", "team"], "default": "others"},
    }
    otlp = {"endpoint": f"http://{backends}/traces", "protocol": "http", "compression": "none", "signals": ["traces"]}
    merged = {"url": f"http://{backends}/merged/loki", "repeats": {"interval": "1s"}}
    sampled = {**otlp, "endpoint": f"http://{backends}/sampled", "tail_sampling": SAMPLING}
    return {
        "loki": {"contract": {"url": f"http://{backends}/loki"}, "routed": routed, "merged": merged},
        "remote_write": {"contract": {"url": f"http://{backends}/metrics"}},
        "pyroscope": {"contract": {"url": f"http://{backends}/profiles"}},
        "otlp": {"contract": otlp, "sampled": sampled},
        "prometheus": {"contract": {"listen": free_address()}},
    }


def full_gateway(program: Path, directory: Path, backends: str) -> Gateway:
    """`backends` is the address of the backends, which are also the scrape targets."""
    # Tail sampling in a cluster needs a key.
    key = directory / "cluster.key"
    key.write_text(secrets.token_hex(32))
    gateway = Gateway(
        program,
        directory,
        node={"name": "contract"},
        scrape=scrape_section(backends),
        cluster={"name": "contract", "listen": free_address(), "hand_over_port": 0, "key_file": key},
        local_view={},
        process=RULES,
        span_metrics={"interval": "1s"},
        service_graph={"interval": "1s"},
        send=send_section(backends),
    )
    gateway.config["storage"]["retain"] = {"logs": "1h", "traces": "1h"}
    receive = gateway.config["receive"]
    receive["otlp"] |= {"grpc": free_address(), "tenant_header": TENANT_HEADER}
    receive["loki"] = {"listen": free_address()}
    receive["remote_write"] = {"listen": free_address()}
    receive["syslog"] = {"devices": {"tcp": free_address(), "udp": "127.0.0.1:0"}}
    return gateway
