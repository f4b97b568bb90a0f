"""Plants secrets at random places of records from every source, and searches everything that the gateway writes."""

import json
import random
import re
import time
from collections.abc import Callable
from pathlib import Path

import pytest
from testkit.checks import expect, expect_equal, wait_for
from testkit.net import Json

from .rig import HASHED, SEEDS, Rig, any_value, attributes

RECORDS = 400
# Every secret begins with this.
SECRET = "hunter"
# The rules that must each hide every secret. A rule for a name cannot find a secret that stands without that name.
RULES: dict[str, tuple[Json, bool]] = {
    "by name": ({"redact": {"password": ".*"}}, False),
    "by name with a hash": ({"redact": {"password": ".+"} | HASHED}, False),
    "by deleting": ({"delete": ["password"]}, False),
    "by an expression": ({"redact": {"*": rf"\b{SECRET}\w+"}}, True),
}
PARSERS: list[Json] = [
    "auto",
    {"format": "auto", "metadata": "all"},
    {"format": "auto", "metadata": "all", "line": "msg"},
]


class Planter:
    """Makes the parts of one record. `marker` is in each record, and shows that it has arrived."""

    def __init__(self, rng: random.Random, number: int, is_anywhere: bool) -> None:
        self.rng = rng
        self.marker = f"record{number}x"
        self.secret = f"{SECRET}{rng.getrandbits(48):x}"
        self.is_anywhere = is_anywhere

    def pairs(self, may_nest: bool = True) -> dict[str, Json]:
        choices: list[Json] = [{}, {"password": self.secret}]
        choices += [{"user": {"password": self.secret}}, {"users": [{"password": self.secret}]}] * may_nest
        choices += [{"note": self.text()}] * self.is_anywhere
        return dict(self.rng.choice(choices))

    def text(self) -> str:
        return f"has {self.secret} in it" if self.is_anywhere and self.rng.random() < 0.5 else "plain"

    def line(self) -> str:
        own = {"msg": self.marker}
        forms = [
            json.dumps(own | self.pairs() | {"n": 1}),
            json.dumps({"password": self.secret} | own, separators=(",", ":")),
            f"msg={self.marker} password={self.secret} n=1",
            f'password="{self.secret} and more" msg={self.marker}',
        ]
        anywhere = [f"{self.marker} \x1b[36mkey=\x1b[0m{self.secret}", json.dumps(own | {"a": f"b\n{self.secret}"})]
        return self.rng.choice(forms + anywhere * self.is_anywhere)

    def otlp(self, rig: Rig, signal: str, record: Json) -> None:
        scope = {"name": self.text(), "attributes": attributes(self.pairs())}
        rig.send_otlp(signal, {"service.name": "cart"} | self.pairs(), record, scope)

    def log(self, rig: Rig) -> None:
        body = self.rng.choice([self.line(), {"msg": self.marker} | self.pairs()])
        self.otlp(rig, "logs", {"body": any_value(body), "attributes": attributes(self.pairs())})

    def span(self, rig: Rig) -> None:
        ids = {"traceId": self.rng.randbytes(16).hex(), "spanId": self.rng.randbytes(8).hex()}
        span = ids | {"name": self.text(), "kind": 2, "attributes": attributes({"id": self.marker} | self.pairs())}
        span |= {"events": [{"name": self.text(), "attributes": attributes(self.pairs())}]}
        span |= {"links": [ids | {"attributes": attributes(self.pairs())}], "status": {"message": self.text()}}
        self.otlp(rig, "traces", span | {"startTimeUnixNano": time.time_ns(), "endTimeUnixNano": time.time_ns()})

    def point(self, rig: Rig) -> None:
        point = {
            "timeUnixNano": time.time_ns(),
            "asInt": 1,
            "attributes": attributes({"id": self.marker} | self.pairs()),
        }
        point |= {"exemplars": [{"asInt": 1, "filteredAttributes": attributes(self.pairs())}]}
        self.otlp(rig, "metrics", {"name": "orders", "description": self.text(), "gauge": {"dataPoints": [point]}})

    def send(self, rig: Rig) -> None:
        def labels() -> dict[str, str]:
            return self.pairs(may_nest=False)

        def scrape() -> None:
            pairs = ",".join(f'{name}="{value}"' for name, value in ({"id": self.marker} | labels()).items())
            rig.page += f"scraped{{{pairs}}} 1\n"

        senders: list[Callable[[], None]] = [
            lambda: self.log(rig),
            lambda: self.span(rig),
            lambda: self.point(rig),
            lambda: rig.log_of_pod(self.line()),
            lambda: rig.log_of_file(self.line()),
            lambda: rig.push({"app": "cart"} | labels(), self.line(), labels()),
            lambda: rig.syslog(self.line()),
            lambda: rig.write({"__name__": "pushed", "id": self.marker} | labels(), labels()),
            scrape,
        ]
        self.rng.choice(senders)()


def places_with_secrets(rig: Rig, action: Json, is_anywhere: bool, seed: int) -> dict[str, str]:
    """Returns the files and requests that hold a secret, each with the text around it."""
    rng = random.Random(seed)
    parse = PARSERS[seed % len(PARSERS)]
    stages = [{"name": "fields", "signal": "logs", "where": {"source": "otlp|loki|syslog/.*"}, "parse": parse}]
    stages += [{"name": signal, "signal": signal, **action} for signal in ("logs", "traces", "metrics") if action]
    planters = [Planter(rng, number, is_anywhere) for number in range(RECORDS)]
    otlp = {"endpoint": f"{rig.url}/all", "protocol": "http", "series": True}
    send = {
        "otlp": {"all": otlp | {"signals": ["logs", "traces", "metrics"]}},
        "loki": {name: {"url": f"{rig.url}/{name}/push"} for name in ("loki", "rejects")},
        "remote_write": {"main": {"url": f"{rig.url}/write"}},
    }
    span_metrics = {"interval": "1s", "dimensions": ["password", "note"], "event_dimensions": ["user"]}
    with rig.running(parse, process=stages, send=send, span_metrics=span_metrics, local_view={}) as gateway:
        for planter in planters:
            planter.send(rig)
        wait_for("all records", lambda: all(rig.tenants_of(planter.marker, "/all") for planter in planters))
        wait_for("span metrics", lambda: rig.tenants_of("traces_span_metrics_calls", "/write"))
        wait_for("the quarantine", gateway.quarantine)
        written = {"the status": gateway.get("/api/v1/status").body, "/metrics": gateway.get("/metrics").body}
        files = [path for name in ("data", "gateway") for path in (rig.directory / name).rglob("*")]
        written |= {str(path.relative_to(rig.directory)): content(path) for path in files if path.suffix != ".yaml"}
    written |= {f"request {number} to {one.path}": one.plain for number, one in enumerate(rig.pushes)}
    found = {
        name: re.search(rb"(?s).{0,60}" + SECRET.encode(), data)
        for name, data in written.items()
        if SECRET.encode() in data
    }
    return {name: repr(match[0]) for name, match in found.items() if match}


def content(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except OSError:
        # It is a directory or a socket, or the gateway has just replaced it.
        return b""


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize(("action", "is_anywhere"), RULES.values(), ids=list(RULES))
def test_secrets_are_hidden(rig: Rig, action: Json, is_anywhere: bool, seed: int) -> None:
    found = places_with_secrets(rig, action, is_anywhere, seed)
    expect_equal(f"the secrets with seed {seed}", list(found.items())[:4], [])


def test_secrets_are_found_without_a_rule(rig: Rig) -> None:
    """This proves that the search would see a secret in each kind of place."""
    names = " ".join(places_with_secrets(rig, {}, is_anywhere=True, seed=1))
    for place in ("data/logs", "data/traces", "data/metrics", "data/quarantine", "/all", "/loki", "/write"):
        expect(place in names, f"no secret was found in {place}")
