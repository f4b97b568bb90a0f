"""Configures a gateway that uses enough features to show every route, field and metric."""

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
]


def scrape_section(backends: str) -> Json:
    job = {"targets": [backends], "interval": "1s", "timeout": "1s"}
    page = {**job, "path": "/page", "relabel": [{"target_label": "site", "replacement": "a"}]}
    return {"self": {"interval": "1s"}, "host": {"interval": "1s"}, "static": {"contract": job, "page": page}}


def send_section(backends: str) -> Json:
    """Returns a destination `contract` of each kind, and `loki/routed`, which has tenants and omits debug lines."""
    routed = {
        "url": f"http://{backends}/routed/loki",
        "where": {"level": {"not": "debug"}},
        "release_ignores": ["level"],
        "tenant": {"from": ["sender_tenant", "team"], "default": "others"},
    }
    otlp = {"endpoint": f"http://{backends}/traces", "protocol": "http", "compression": "none", "signals": ["traces"]}
    return {
        "loki": {"contract": {"url": f"http://{backends}/loki"}, "routed": routed},
        "remote_write": {"contract": {"url": f"http://{backends}/metrics"}},
        "pyroscope": {"contract": {"url": f"http://{backends}/profiles"}},
        "otlp": {"contract": otlp},
    }


def full_gateway(program: Path, directory: Path, backends: str) -> Gateway:
    """`backends` is the address of the backends, which are also the scrape targets."""
    gateway = Gateway(
        program,
        directory,
        node={"name": "contract"},
        scrape=scrape_section(backends),
        cluster={"name": "contract", "listen": free_address(), "hand_over_port": 0},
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
