"""Tempo: traces by both protocols, and a span with a broken id beside good ones."""

from collections import Counter
from functools import partial

from harness import Gateway, Json, expect, wait_equal, wait_for
from records import Span, traces
from servers import Tempo
from stage import Trial, scenario

DESTINATION = "otlp/t"


def to_tempo(trial: Trial, tempo: Tempo, **more: Json) -> Gateway:
    """A gateway with Tempo as its destination, by gRPC unless specified otherwise."""
    port = tempo.otlp_http if more.get("protocol") == "http" else tempo.otlp_grpc
    own = {
        "endpoint": f"127.0.0.1:{port}",
        "tls": "off",
        "signals": ["traces"],
        "headers": {"X-Scope-OrgID": trial.name},
    }
    return trial.gateway({"otlp": {"t": {**own, **more}}})


def spans_of(tempo: Tempo, tenant: str, trace: str) -> Counter[str]:
    """The names of a trace's spans, as Grafana reads them."""
    found = tempo.fetch(f"/api/traces/{trace}", tenant=tenant)
    scopes = (scope for batch in found["batches"] for scope in batch["scopeSpans"])
    return Counter(span["name"] for scope in scopes for span in scope["spans"])


def wait_spans(tempo: Tempo, tenant: str, spans: list[Span]) -> None:
    """Each once."""
    for trace in {span.trace_id for span in spans}:
        wanted = Counter(span.name for span in spans if span.trace_id == trace)
        wait_equal("spans of the trace", partial(spans_of, tempo, tenant, trace.hex()), wanted)


def pairs(count: int) -> list[Span]:
    """Traces of two spans."""
    first = [Span(f"GET {n}") for n in range(count)]
    return first + [Span(f"query {n}", trace_id=span.trace_id) for n, span in enumerate(first)]


@scenario("tempo", short=True)
def traces_arrive_with_every_compression(trial: Trial) -> None:
    """Tempo answers with the compression of the request."""
    tempo = trial.stage.server(Tempo, trial.program)
    for more in ({}, {"compression": "zstd"}, {"compression": "none"}, {"protocol": "http"}):
        gateway = to_tempo(trial, tempo, **more)
        spans = pairs(50)
        for n in range(50):
            gateway.accept("traces", traces("web", [spans[n], spans[n + 50]]))
        wait_equal(f"sent, quarantined, waiting with {more}", partial(gateway.counts, DESTINATION), (100, 0, 0))
        wait_spans(tempo, trial.name, spans)


@scenario("tempo")
def a_trace_is_found_by_search(trial: Trial) -> None:
    tempo = trial.stage.server(Tempo, trial.program)
    spans = pairs(3)
    to_tempo(trial, tempo).accept("traces", traces("search", spans))
    query = {"q": '{ resource.service.name = "search" && name = "query 1" }', "limit": 20}
    found = wait_for("the trace by search", lambda: tempo.fetch("/api/search", query, trial.name).get("traces"))
    expect("its id", [trace["traceID"].rjust(32, "0") for trace in found], [spans[1].trace_id.hex()])


def broken_ids(trial: Trial, protocol: str) -> None:
    tempo = trial.stage.server(Tempo, trial.program)
    gateway = to_tempo(trial, tempo, protocol=protocol)
    all_good: list[Span] = []
    trace_ids = (b"", b"8 bytes!", b"x" * 20, bytes(16))
    broken = [Span("broken", trace_id=id) for id in trace_ids] + [
        Span("broken", span_id=b"x" * size) for size in (4, 16)
    ]
    for span in broken:
        good = [Span(f"good {n}") for n in range(3)]
        gateway.offer("traces", traces("web", [*good, span]))
        all_good += good
    last = [Span("last")]
    gateway.accept("traces", traces("web", last))
    wait_spans(tempo, trial.name, last + all_good)
    wait_equal("waiting", lambda: gateway.counts(DESTINATION)[2], 0)


@scenario("tempo")
def spans_beside_one_with_a_broken_id_arrive_by_grpc(trial: Trial) -> None:
    broken_ids(trial, "grpc")


@scenario("tempo")
def spans_beside_one_with_a_broken_id_arrive_by_http(trial: Trial) -> None:
    broken_ids(trial, "http")
