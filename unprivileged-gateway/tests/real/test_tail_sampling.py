"""Compares `tail_sampling` with the Collector's processor of that name.

Both programs get the same policies and the same traces, whose spans come in several requests. For each set of policies,
they must send the same spans.
"""

import json
import os
import random
import re
from collections import defaultdict

from testkit.checks import expect, wait_for
from testkit.net import JSON_TYPE, HttpServer, Json, Request, Response, fetch, free_port
from testkit.process import Server
from testkit.programs import write_json

from .stage import Trial, scenario

TRACES = 1_500
WAIT = "4s"
MARKER = re.compile(rb"<<(\d+)\.(\d+)>>")


def policy(kind: str, **settings: Json) -> Json:
    return {"name": f"{kind}-{random.getrandbits(32)}", "type": kind} | ({kind: settings} if settings else {})


def cases() -> dict[str, list[Json]]:
    errors, slow = policy("status_code", status_codes=["ERROR"]), policy("latency", threshold_ms=2000)
    gold = policy("string_attribute", key="tier", values=["gold"])
    tenth = policy("probabilistic", sampling_percentage=10)
    retried = policy("boolean_attribute", key="retried", value=True)
    health = policy("string_attribute", key="url.path", values=["heal", "^/re.*y$"], enabled_regex_matching=True)
    # With several spans, the Collector's result for an upper threshold depends on the order of their arrival.
    between = policy("latency", threshold_ms=1000, upper_threshold_ms=2000)
    shares = [errors, policy("and", and_sub_policy=[gold, slow])]
    return {
        "errors": [errors],
        "statuses": [policy("status_code", status_codes=["OK", "ERROR"])],
        "latency": [slow],
        "latency between": [policy("and", and_sub_policy=[policy("span_count", min_spans=1, max_spans=1), between])],
        "string": [gold],
        "resource": [policy("string_attribute", key="service.name", values=["billing"])],
        "regex": [health],
        "inverted": [policy("string_attribute", key="tier", values=["gold"], invert_match=True)],
        "number": [policy("numeric_attribute", key="http.status", min_value=400, max_value=499)],
        "minimum": [policy("numeric_attribute", key="http.status", min_value=500)],
        "boolean": [retried],
        "trace state": [policy("trace_state", key="vendor", values=["keep"])],
        "flags": [policy("trace_flags")],
        "span count": [policy("span_count", min_spans=3, max_spans=4)],
        "percentage": [tenth],
        "salted": [policy("probabilistic", sampling_percentage=33.3, hash_salt="pepper")],
        "ottl": [
            policy(
                "ottl_condition",
                error_mode="ignore",
                span=['span.attributes["http.status"] >= 500 and resource.attributes["service.name"] == "cart"'],
                spanevent=['spanevent.name == "exception"'],
            )
        ],
        "and": [policy("and", and_sub_policy=[gold, retried])],
        "and not": [policy("and", and_sub_policy=[errors, policy("not", not_sub_policy=slow)])],
        "not": [policy("not", not_sub_policy=gold)],
        "drop": [policy("always_sample"), policy("drop", drop_sub_policy=[health])],
        "drop both": [errors, tenth, policy("drop", drop_sub_policy=[gold, slow])],
        "composite": [policy("composite", max_total_spans_per_second=10**6, composite_sub_policy=shares)],
        "ample rate": [policy("and", and_sub_policy=[gold, policy("rate_limiting", spans_per_second=10**6)])],
        "usual": [errors, slow, policy("probabilistic", sampling_percentage=5)],
    }


def attributes(values: dict[str, object]) -> list[Json]:
    kinds = {bool: "boolValue", int: "intValue", str: "stringValue"}
    return [{"key": key, "value": {kinds[type(value)]: value}} for key, value in values.items()]


def random_span(rng: random.Random, trace_id: str, marker: str) -> Json:
    # Durations lie on both sides of the thresholds, by less than a millisecond too.
    start = 1_800_000_000 * 10**9 + rng.choice([0, 0, 1, 10**8])
    duration = rng.choice([10**6] * 12 + [10**9, 15 * 10**8, 2 * 10**9, 2 * 10**9 + 999_999, 2001 * 10**6])
    optional: dict[str, list[object]] = {
        "tier": ["gold", "silver", "", 7],
        "url.path": ["/healthz", "/ready", "/orders"],
        "http.status": [200, 399, 400, 499, 500, "503"],
        "retried": [True, False, "true"],
    }
    return {
        "traceId": trace_id,
        "spanId": rng.randbytes(8).hex(),
        "name": marker,
        "traceState": rng.choice([""] * 8 + ["a=1,vendor=keep", "vendor=keeper"]),
        "flags": rng.choice([0] * 6 + [1, 256, 257]),
        "startTimeUnixNano": str(start),
        "endTimeUnixNano": str(start + duration),
        "attributes": attributes({key: rng.choice(values) for key, values in optional.items() if rng.random() < 0.3}),
        "events": [{"name": rng.choice(["exception", "retry"])}] * (rng.random() < 0.1),
        "status": {"code": rng.choice([0] * 14 + [1, 2])},
    }


def requests(rng: random.Random) -> list[bytes]:
    services: dict[str, list[Json]] = defaultdict(list)
    for trace in range(TRACES):
        trace_id = rng.randbytes(16).hex()
        for span in range(rng.randint(1, 5)):
            service = rng.choice(["cart", "cart", "orders", "orders", "billing"])
            services[service].append(random_span(rng, trace_id, f"<<{trace}.{span}>>"))
    resources = [
        {"resource": {"attributes": attributes({"service.name": name})}, "scopeSpans": [{"spans": spans}]}
        for name, spans in services.items()
    ]
    return [json.dumps({"resourceSpans": [resource]}).encode() for resource in resources]


def start_collector(trial: Trial, sampled: list[list[Json]], backend: str) -> str:
    port = free_port()
    sections: Json = defaultdict(dict, receivers={"otlp": {"protocols": {"http": {"endpoint": f"127.0.0.1:{port}"}}}})
    sections["service"] = {"telemetry": {"metrics": {"level": "none"}}, "pipelines": {}}
    for number, policies in enumerate(sampled):
        processors, exporter = [f"tail_sampling/{number}", f"batch/{number}"], f"otlphttp/{number}"
        sections["processors"] |= dict(zip(processors, [{"decision_wait": WAIT, "policies": policies}, {}]))
        sections["exporters"][exporter] = {"endpoint": f"{backend}/theirs/{number}", "compression": "none"}
        pipeline = {"receivers": ["otlp"], "processors": processors, "exporters": [exporter]}
        sections["service"]["pipelines"][f"traces/{number}"] = pipeline
    directory = trial.directory / "otelcol"
    directory.mkdir(parents=True)
    config = write_json(directory / "config.yaml", sections)
    return trial.keep(Server(trial.program.path, directory, "--config", config, port=port)).start().wait_ready().url()


@scenario("otelcol-tailsampling", short=True)
def test_policies_select_the_traces_of_the_collector(trial: Trial) -> None:
    sampled = cases()
    spans: dict[str, set[tuple[bytes, bytes]]] = defaultdict(set)

    def respond(request: Request) -> Response:
        spans[request.path.removesuffix("/v1/traces")].update(MARKER.findall(request.body))
        return Response(200, content_type="application/x-protobuf")

    with HttpServer(respond) as server:
        backend = f"http://{server.address}"
        otlp = {"protocol": "http", "compression": "none", "signals": ["traces"]}
        send = {
            f"case{number}": otlp
            | {"endpoint": f"{backend}/ours/{number}", "tail_sampling": {"decision_wait": WAIT, "policies": policies}}
            for number, policies in enumerate(sampled.values())
        }
        urls = [trial.gateway({"otlp": send}).otlp_url, start_collector(trial, [*sampled.values()], backend)]
        for body in requests(random.Random(int(os.environ.get("BULKHEAD_SEED", "1")))):
            for url in urls:
                fetch(f"{url}/v1/traces", body, JSON_TYPE)

        def check() -> bool:
            faults = []
            for number, name in enumerate(sampled):
                # The server's threads may still add to the sets.
                ours, theirs = spans[f"/ours/{number}"].copy(), spans[f"/theirs/{number}"].copy()
                if not theirs or ours != theirs:
                    faults.append(f"{name}: {len(ours)} spans, not {len(theirs)}, as in {sorted(ours ^ theirs)[:3]}")
                expect(len({trace for trace, _ in ours}) < TRACES, f"{name} selects every trace")
            expect(not faults, "; ".join(faults))
            return True

        wait_for("equal spans", check, 40, retry_on=(AssertionError,))
