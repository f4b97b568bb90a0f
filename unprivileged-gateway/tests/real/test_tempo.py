"""Scenarios for Tempo: both protocols, and a span with an invalid ID among valid spans."""

from collections import Counter
from functools import partial

from testkit.checks import expect_equal, wait_equal, wait_for
from testkit.net import Json
from testkit.programs import Gateway

from .records import Span, accept, export, traces
from .servers import Tempo
from .stage import Trial, scenario

DESTINATION = "otlp/t"


def to_tempo(trial: Trial, tempo: Tempo, **more: Json) -> Gateway:
    """Starts a gateway that sends to Tempo, by default over gRPC."""
    port = tempo.otlp_http if more.get("protocol") == "http" else tempo.otlp_grpc
    settings = {"endpoint": f"127.0.0.1:{port}", "tls": "off", "signals": ["traces"], **more}
    return trial.gateway({"otlp": {"t": {**settings, "headers": {"X-Scope-OrgID": trial.name}}}})


def spans_of(tempo: Tempo, tenant: str, trace: str) -> Counter[str]:
    """Counts the names of a trace's spans."""
    found = tempo.fetch(f"/api/traces/{trace}", tenant=tenant)
    scopes = (scope for batch in found["batches"] for scope in batch["scopeSpans"])
    return Counter(span["name"] for scope in scopes for span in scope["spans"])


def wait_spans(tempo: Tempo, tenant: str, spans: list[Span]) -> None:
    """Waits until each span is stored exactly once."""
    for trace in {span.trace_id for span in spans}:
        expected = Counter(span.name for span in spans if span.trace_id == trace)
        wait_equal("spans of the trace", partial(spans_of, tempo, tenant, trace.hex()), expected)


def pairs(count: int) -> list[Span]:
    """Returns `count` traces of two spans each."""
    first = [Span(f"GET {n}") for n in range(count)]
    return first + [Span(f"query {n}", trace_id=span.trace_id) for n, span in enumerate(first)]


@scenario("tempo", short=True)
def test_traces_arrive_with_every_compression(trial: Trial) -> None:
    """Tempo compresses its response in the same way as the request."""
    tempo = trial.stage.server(Tempo, trial.program)
    for more in ({}, {"compression": "zstd"}, {"compression": "none"}, {"protocol": "http"}):
        gateway = to_tempo(trial, tempo, **more)
        spans = pairs(50)
        for n in range(50):
            accept(gateway, "traces", traces("web", [spans[n], spans[n + 50]]))
        wait_equal(
            f"the sent, quarantined and waiting records with {more}", partial(gateway.counts, DESTINATION), (100, 0, 0)
        )
        wait_spans(tempo, trial.name, spans)


@scenario("tempo")
def test_a_trace_is_found_by_search(trial: Trial) -> None:
    tempo = trial.stage.server(Tempo, trial.program)
    spans = pairs(3)
    accept(to_tempo(trial, tempo), "traces", traces("search", spans))
    query = {"q": '{ resource.service.name = "search" && name = "query 1" }', "limit": 20}
    found = wait_for("a search to find the trace", lambda: tempo.fetch("/api/search", query, trial.name).get("traces"))
    expect_equal("the trace ID", [trace["traceID"].rjust(32, "0") for trace in found], [spans[1].trace_id.hex()])


def invalid_ids(trial: Trial, protocol: str) -> None:
    tempo = trial.stage.server(Tempo, trial.program)
    gateway = to_tempo(trial, tempo, protocol=protocol)
    all_good: list[Span] = []
    trace_ids = (b"", b"8 bytes!", b"x" * 20, bytes(16))
    broken = [Span("broken", trace_id=id) for id in trace_ids] + [
        Span("broken", span_id=b"x" * size) for size in (4, 16)
    ]
    for span in broken:
        good = [Span(f"good {n}") for n in range(3)]
        export(gateway, "traces", traces("web", [*good, span]))
        all_good += good
    last = [Span("last")]
    accept(gateway, "traces", traces("web", last))
    wait_spans(tempo, trial.name, last + all_good)
    wait_equal("the backlog to drain", lambda: gateway.counts(DESTINATION)[2], 0)


@scenario("tempo")
def test_spans_beside_one_with_an_invalid_id_arrive_by_grpc(trial: Trial) -> None:
    invalid_ids(trial, "grpc")


@scenario("tempo")
def test_spans_beside_one_with_an_invalid_id_arrive_by_http(trial: Trial) -> None:
    invalid_ids(trial, "http")
