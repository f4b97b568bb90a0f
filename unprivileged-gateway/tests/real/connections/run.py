"""Runs one case: it asks the oracle, converts the old file, runs the result, and compares the records.

Lines and spans are counted, so a duplicate is a difference. Metrics are sent repeatedly, so they are compared as a set.
To notice a record that should not arrive, files are written twice, every target is scraped twice, and the last
comparison follows the gateway's last delivery. The result is run unchanged, apart from the places of the test.
"""

import json
import math
import os
import re
import shlex
import signal
from collections import Counter
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from testkit.checks import Failed, expect, wait_for
from testkit.net import Json, free_port
from testkit.process import Process, run
from testkit.programs import Gateway, Probe, Prometheus

from ..stage import Trial
from .arrived import MOMENTARY, arrived
from .chain import SIGNALS, Case, Record, collector_file
from .collector import RECORDER, RELAY
from .inputs import PODS, SENT, WRITTEN, Values

SECONDS = float(os.environ.get("BULKHEAD_DIFFERENTIAL_SECONDS", "90"))


class Different(Failed):
    """The gateway's records differ from those of the oracle."""


def metric_name(record: Record) -> str:
    return str(record["@name"] if record.get("@signal") == "metrics" else record.get("__name__", ""))


def is_marker(record: Record) -> bool:
    """Returns whether this is a stale marker, the first 0 of a counter of spans, or a scrape that has timed out."""
    value = record.get("@value", 0)
    return math.isnan(value) or bool(not value and re.search("calls|^up$|^scrape_samples", metric_name(record)))


def describe(expected: Counter[str], found: Counter[str]) -> str:
    """Shows how the first missing record differs from the most similar unexpected one."""
    missing, extra = ([json.loads(one) for one in side] for side in (expected - found, found - expected))
    text = f"{len(missing)} of {len(expected)} records are missing, and {len(extra)} are unexpected"
    if not (missing and extra):
        return f"{text}, such as {(missing + extra)[0]}"
    old = missing[0]
    pairs = ({key: (old.get(key), new.get(key)) for key in old | new if old.get(key) != new.get(key)} for new in extra)
    signals = " ".join(sorted({one.get("@signal", "") for one in missing + extra}))
    return f"{text}; {signals} (old, new): {min(pairs, key=len)}"


class Side:
    """The backend, the ports and the programs of the oracle or of the gateway. Both sides read the same files."""

    def __init__(self, trial: Trial, case: Case, shared: Values, name: str) -> None:
        self.trial, self.case, self.backend, self.directory = trial, case, trial.recorder(), trial.directory / name
        self.directory.mkdir(parents=True)
        self.logs = trial.directory / "logs"
        (self.logs / "pods").mkdir(parents=True, exist_ok=True)
        own = {"backend": self.backend.address, "port": free_port(), "relay": free_port(), "logs": self.logs}
        own |= {"signals": " ".join(case.signals), "varlog": "/var/log" if name == "new" else self.logs}
        self.values = {key: str(value) for key, value in {**shared, **own}.items()}

    def fill(self, text: str) -> str:
        return re.sub(r"@(\w+)@", lambda found: self.values[found[1]], text.replace('"@port@"', "@port@"))

    def write(self, name: str, text: str) -> Path:
        (self.directory / name).write_text(self.fill(text))
        return self.directory / name

    def send(self) -> None:
        if self.case.feed in SENT:
            SENT[self.case.feed](self.values)

    def has_scraped_twice(self) -> bool:
        counts = Counter(str(one) for one in arrived(self.backend) if metric_name(one) == "up" and not is_marker(one))
        return min(counts.values(), default=0) >= 2

    def has_read_all(self) -> bool:
        """Returns whether the Collector has taken in the whole input."""
        if not self.case.feed:
            return self.has_scraped_twice()
        records = [one for one in arrived(self.backend) if not is_marker(one) and metric_name(one) != "target_info"]
        pods = {one.get("resource/k8s.pod.uid") for one in records}
        # A filter drops the last pod.
        wanted = len(PODS) - ("filter" in self.case.name)
        return len(pods) == wanted if self.case.feed == "pods" else bool(records)

    def start_collector(self, config: Json) -> Process:
        file = self.write("collector.yaml", json.dumps(config))
        collector = self.trial.keep(
            Process(self.trial.programs["otelcol-connections"].path, self.directory, "--config", file)
        )
        collector.start()
        wait_for("the Collector", lambda: "Everything is ready" in collector.expect_running().log.read_text())
        return collector

    def oracle(self) -> list[Record]:
        case = self.case
        if case.program == "prometheus":
            config = json.loads(self.fill(case.text().replace('"role"', '"api_server": "@api@", "role"')))
            with Prometheus(self.trial.programs["prometheus-3"].path, self.directory, config=config).start() as server:
                wait_for("two scrapes of Prometheus", lambda: server.expect_running() and self.has_scraped_twice())
        elif real := [part.real for part in case.parts if part.real]:
            collector = self.start_collector(
                collector_file(real + [RECORDER] * (not case.parts[-1].real), case.signals)
            )
            self.send()
            wait_for("the Collector's records", self.has_read_all)
            # It delivers all that it holds before it exits.
            collector.stop(signal.SIGTERM)
        records = list(arrived(self.backend))
        for at, part in enumerate(case.parts):
            records = part.model(records, f"{part.kind}.c{at}") if part.model else records
        return list(json.loads(self.fill(json.dumps(records)).replace(f"{self.logs}/pods", "/var/log/pods")))

    def convert(self) -> tuple[str, str]:
        """Returns the result and the report."""
        old = self.write("old.alloy" if self.case.program == "alloy" else "old.yaml", self.case.text())
        flags = f"--from={self.case.program}", "--report=report.md"
        result = run(self.trial.stage.gateway, "convert", old.name, *flags, cwd=self.directory)
        expect(result.returncode in (0, 4), f"convert exited with {result.returncode}: {result.stderr}")
        report = (self.directory / "report.md").read_text()
        expect(result.returncode == 0, f"convert exited with 4: {re.findall(r'(?m)^- .*', report)[:1]}")
        return result.stdout, report

    def start_gateway(self, converted: str, report: str) -> Gateway:
        gateway = Gateway(self.trial.stage.gateway, self.directory, receive=None)
        gateway.flags = "-c", self.write("converted.yaml", converted)
        if re.search(r"(?m)^kubernetes:", converted):
            gateway.config["kubernetes"] = {"api": self.values["api"]}
        if self.case.feed == "events":
            gateway.config["logs"] = {"events": {"lease": f"shop/reader-{gateway.port}"}}
        for command in re.findall(r"(?m)^    probe --peer-uid GATEWAY_UID(.*)", report):
            flags = [f"{one}={self.logs}/containers" if one == "--containers" else one for one in shlex.split(command)]
            program = self.trial.stage.gateway.with_name("probe")
            probe = Probe(program, self.directory / "probe", *flags, f"--log-root={self.logs}/pods")
            gateway.config["probe"] = {"socket": self.trial.keep(probe).start().socket}
            wait_for("the probe's socket", lambda: probe.expect_running().socket.exists())
        if self.case.parts[-1].kind.endswith("exporter.otlp"):
            self.start_collector(collector_file(RELAY, SIGNALS))
        return self.trial.keep(gateway).start("env", "HOSTNAME=cellar", "K8S_NODE_NAME=cellar").wait_ready()


def comparable(case: Case, records: Iterable[Record]) -> Counter[str]:
    counts: Counter[str] = Counter()
    for record in records:
        name, only = metric_name(record), case.parts[0].only
        ignored = "|".join(one.keys for one in case.reported if re.search(one.where, json.dumps(record)))
        kept = {key: value for key, value in record.items() if not re.fullmatch(ignored, key)}
        if kept and (not only or name in only) and not is_marker(record):
            text = json.dumps(kept | ({"@value": 0} if name in MOMENTARY else {}), sort_keys=True)
            counts[text] = 1 if name else counts[text] + 1
    return counts


def always_changed() -> str:
    """Returns the section of the guide to which every report refers."""
    guide = (Path(__file__).resolve().parents[4] / "docs/guides/converting.md").read_text()
    return guide.split("### What always changes")[1].split("\n#")[0]


def compare(trial: Trial, case: Case, shared: Values, tamper: tuple[str, str] | None = None) -> None:
    """`tamper` replaces a text in the converted file."""
    old, new = (Side(trial, case, shared, name) for name in ("old", "new"))
    converted, report = new.convert()
    for reported in case.reported:
        expect(reported.words in report + always_changed(), f"the report does not say: {reported.words}")
    if case.feed in WRITTEN:
        WRITTEN[case.feed](new.values)
    records = old.oracle()
    expect(len({one.get("@signal") for one in records}) == len(case.signals), "the oracle has no record of a signal")
    expected = comparable(case, records)
    gateway = new.start_gateway(converted.replace(*tamper) if tamper else converted, report)
    new.send()

    def check() -> None:
        def is_decided() -> bool:
            found = comparable(case, arrived(new.backend))
            return found.total() >= expected.total()

        with suppress(Failed):
            wait_for("the records", is_decided, SECONDS, idle_factor=10)
        if (found := comparable(case, arrived(new.backend))) != expected:
            raise Different(describe(expected, found))

    check()
    if case.feed in ("pods", "files", "docker"):
        WRITTEN[case.feed](new.values)
        expected += expected
        check()
    elif not case.feed:
        wait_for("two scrapes", new.has_scraped_twice, idle_factor=10)
    wait_for(
        "the last delivery", lambda: not any(one["waiting"]["records"] for one in gateway.status()["destinations"])
    )
    check()
