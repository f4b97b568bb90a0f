"""The scenario `where`: the cost of a destination's `where`, and of a tenant for each namespace.

Each load comes from 200 namespaces. The conditions on the namespace and on the level exclude one record in a hundred,
so the gateway has to filter, and still delivers nearly as much as without a condition.
"""

from argparse import Namespace
from collections.abc import Callable
from dataclasses import dataclass

from testkit.backend import read_push
from testkit.checks import expect_equal, wait_for
from testkit.net import HttpServer, Json, Request, Response, free_port
from testkit.process import Process
from testkit.programs import Gateway

from .arrival import measure_arrival
from .lanes import POD_LINE_BYTES
from .pod_files import NAMESPACES, ROUTED_LEVELS, PodFiles, namespace
from .prepared import BATCH, Sender
from .records import start_bulkhead
from .stage import Row, Stage

# The requests of OTLP, or the files of pods.
Load = list[bytes] | PodFiles
ATTRIBUTE = "k8s.namespace.name"
EXCLUDED = [namespace(number) for number in range(0, NAMESPACES, len(ROUTED_LEVELS))]


@dataclass(frozen=True)
class Route:
    """`keys` are those of the destination. The route without any is the baseline of its `input`."""

    name: str
    input: str
    title: str
    keys: Json
    excludes: bool = False


def routes(prefix: str, input: str, source: str, field: str) -> list[Route]:
    return [
        Route(f"{prefix}-plain", input, "no `where`", {}),
        Route(f"{prefix}-source", input, "`where` on `source`", {"where": {"source": source}}),
        Route(f"{prefix}-namespace", input, f"`where` on `{field}`", {"where": {field: NOT_EXCLUDED}}, True),
        Route(f"{prefix}-tenants", input, f"{NAMESPACES} tenants from `{field}`", {"tenant": tenant_from(field)}),
    ]


def tenant_from(field: str) -> Json:
    return {"from": [field], "default": "platform"}


NOT_EXCLUDED, NOT_DEBUG = {"not": "|".join(EXCLUDED)}, {"where": {"level": {"not": "debug"}}}
OTLP, PODS, PARSED_PODS = "OTLP", "pod logs", "pod logs with `parse: json`"
ROUTES = [
    *routes("otlp", OTLP, "otlp", ATTRIBUTE),
    Route("otlp-level", OTLP, "`where` on `level`", NOT_DEBUG, True),
    *routes("pods", PODS, "pods", "namespace"),
    Route("parsed-plain", PARSED_PODS, "no `where`", {}),
    Route("parsed-level", PARSED_PODS, "`where` on `level`", NOT_DEBUG, True),
]


def start(stage: Stage, route: Route, load: Load, url: str) -> tuple[Gateway, list[Process], Callable[[], object]]:
    """Returns the gateway, any probe, and a function that sends the load unless the probe reads it."""
    destination = {"url": url, **route.keys}
    if isinstance(load, PodFiles):
        gateway, probe = start_bulkhead(stage, "json" if route.input == PARSED_PODS else None, load, destination)
        return gateway, [probe], lambda: None
    port = free_port()
    receive = {"otlp": {"grpc": "off", "http": f"127.0.0.1:{port}"}}
    gateway = stage.gateway(receive=receive, send={"loki": {"sink": destination}})
    stage.start_sut(gateway)
    return gateway, [], lambda: Sender(load).post(port, "/v1/logs")


def size(load: Load) -> int:
    return load.events if isinstance(load, PodFiles) else len(load) * BATCH


def expect_tenants(stage: Stage, route: Route, sample: Load) -> None:
    """Checks on a few records that each goes to the tenant of its namespace, which the sink does not record."""
    found: list[tuple[str, str]] = []

    def respond(push: Request) -> Response:
        for entry in read_push(push.body):
            own = entry.labels | entry.metadata
            found.append((push.headers["X-Scope-OrgID"], own.get("namespace") or own["k8s_namespace_name"]))
        return Response(204)

    backend = stage.enter_context(HttpServer(respond))
    gateway, _, send = start(stage, route, sample, f"http://{backend.address}/loki/api/v1/push")
    send()
    wait_for("the sample", lambda: gateway.expect_running() and len(found) >= size(sample))
    expect_equal("tenants and namespaces", set(found), {(namespace(n), namespace(n)) for n in range(NAMESPACES)})


def measure(stage: Stage, settings: Namespace, route: Route, load: Load, sample: Load | None) -> Row:
    if sample and "tenant" in route.keys:
        with Stage(stage.system, stage.directory / "sample", stage.loadgen) as trial:
            expect_tenants(trial, route, sample)
    gateway, probes, send = start(stage, route, load, stage.start_sink().loki_url)
    wanted = size(load) - route.excludes * size(load) // len(ROUTED_LEVELS)

    def send_all() -> int:
        send()
        return wanted

    row = measure_arrival(stage, [gateway, *probes], send_all, stage.arrived, size(load))
    # If the condition had no effect, the last hundredth would still be on its way.
    wait_for("the backlog to drain", lambda: gateway.counts("loki/sink")[2] == 0, interval=0.02)
    stage.verify_sink(wanted, wanted, wanted * POD_LINE_BYTES)
    return row | {"input": route.input, "work": route.title}
