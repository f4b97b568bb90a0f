"""Checks that no record can choose its own tenant, and that what is derived from it or replayed has the right one."""

import time
from functools import partial

from testkit.checks import expect, expect_equal, wait_for
from testkit.net import Json

from .rig import Rig, any_value, attributes

BY_NAMESPACE = {"from": ["namespace"], "default": "unassigned"}
RESOURCE = {"service.name": "login", "k8s.namespace.name": "platform"}


def test_the_source_decides_the_tenant(rig: Rig) -> None:
    stages = [{"name": "fields", "signal": "logs", "parse": {"format": "auto", "metadata": "all"}}]
    loki: Json = {"url": f"{rig.url}/rejects/push", "tenant": "shared"}
    send = {"loki": {"main": loki}, "remote_write": {"main": {"url": f"{rig.url}/write", "tenant": BY_NAMESPACE}}}
    with rig.running("auto", process=stages, send=send, span_metrics={"interval": "1s"}) as gateway:
        for line in ("replayed", "excluded"):
            rig.push({"namespace": "platform"}, line, {})
        wait_for("the quarantine", lambda: gateway.counts("loki/main")[1] == 2)
        loki |= {"url": f"{rig.url}/main/push", "tenant": BY_NAMESPACE, "where": {"line": {"not": "excluded"}}}
        gateway.reload()
        replay = gateway.command("wal", "quarantine", "replay")
        expect(bool(rig.tenants_of("replayed", "/main")), f"nothing was replayed: {replay.stdout}{replay.stderr}")

        rig.send_otlp("logs", RESOURCE, {"body": any_value("in_text namespace=shop")})
        for marker, claim in [("in_attribute", "shop"), ("in_empty_attribute", "")]:
            rig.send_otlp("logs", RESOURCE, {"body": any_value(marker), "attributes": attributes({"namespace": claim})})
        span = {"traceId": "1" * 32, "spanId": "1" * 16, "name": "span_name", "startTimeUnixNano": time.time_ns()}
        rig.send_otlp("traces", RESOURCE, span | {"endTimeUnixNano": time.time_ns()})
        rig.send_otlp("logs", {}, {"body": any_value("without_source namespace=shop")})
        paths = dict.fromkeys(["replayed", "in_text", "in_attribute", "in_empty_attribute"], "/main")
        for marker, path in (paths | {"span_name": "/write"}).items():
            wait_for(marker, partial(rig.tenants_of, marker, path))
            expect_equal(f"the tenants of {marker}", rig.tenants_of(marker, path), {"platform"})
        wait_for("the last record", lambda: rig.tenants_of("without_source", "/main"))
        expect_equal("the tenants of the last record", rig.tenants_of("without_source", "/main"), {"unassigned"})
        expect_equal("the tenants of the excluded line", rig.tenants_of("excluded", "/main"), set())
