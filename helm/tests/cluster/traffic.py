"""Sends numbered records from one pod, receives them in another, and counts those that are missing or repeated."""

import json
import time
from collections import Counter
from collections.abc import Collection, Mapping

from testkit.net import Json

from .alerts import OF_OUTAGE
from .kube import wait_for
from .trial import Row, Trial

DESTINATIONS = {"logs": ["loki"], "traces": ["tempo"], "metrics": ["prometheus", "mimir"], "profiles": ["pyroscope"]}
# Records count as missing when none has arrived for this long, which is longer than any pause between retries.
SILENCE_SECONDS = 120

# The expected record numbers are keyed by `DESTINATION/SOURCE`.
Expected = Mapping[str, Collection[int]]


class Backend:
    def __init__(self, trial: Trial, is_up: bool = True) -> None:
        self.trial = trial
        trial.create_pod("backend", trial.container("backend", "backend.py"))
        trial.create("Service", "backend", spec={"selector": {"app": "backend"}, "ports": [{"port": 8080}]})
        wait_for("the backend", self.state)
        if not is_up:
            self.stop()

    def state(self) -> Json:
        return json.loads(self.trial.call("backend", "GET", "/state"))

    def labels(self, key: str) -> list[dict[str, str]]:
        return list(self.state()["labels"].get(key, []))

    def check_labels(self, key: str, wanted: dict[str, str]) -> None:
        """Every record of that destination and source must have these labels."""
        wrong = [labels for labels in self.labels(key) if not wanted.items() <= labels.items()]
        self.trial.check(not wrong, f"records of {key} should have {wanted}, and have {wrong[:3]}")

    def stop(self) -> None:
        self.trial.alerts.allow(*OF_OUTAGE)
        self.trial.call("backend", "POST", "/down")

    def start(self) -> None:
        self.trial.call("backend", "POST", "/up")

    def count(self, rows: Mapping[str, Expected], failed_requests: Mapping[str, int] | None = None) -> None:
        """Waits until all records have arrived and no more come, and adds each row to the table."""
        keys = [key for expected in rows.values() for key in expected]
        arrived: dict[str, Counter[int]] = {}
        changed_at = time.monotonic()

        def missing(expected: Expected) -> int:
            return sum(len(set(numbers) - set(arrived[key])) for key, numbers in expected.items())

        while True:
            numbers, before = self.state()["numbers"], arrived
            arrived = {key: Counter(numbers.get(key, [])) for key in keys}
            if arrived != before:
                changed_at = time.monotonic()
            elif not any(map(missing, rows.values())) or time.monotonic() > changed_at + SILENCE_SECONDS:
                break
            # Duplicates have no upper bound to wait for, so the counts must be equal in two successive polls.
            time.sleep(2)
        for name, expected in rows.items():
            repeated = sum(arrived[key].total() - len(arrived[key]) for key in expected)
            row = Row(
                name, sum(map(len, expected.values())), missing(expected), repeated, (failed_requests or {}).get(name)
            )
            self.trial.rows.append(row)
            self.trial.check(row.sent, f"no {name} were sent")
            self.trial.check(not row.missing, f"{row.missing} of {row.sent} {name} are missing")


class Sender:
    """Sends through a Service, from its creation until `finish`."""

    def __init__(
        self, trial: Trial, backend: Backend, metadata: Json = None, with_profiles: bool = False, service: str = "alloy"
    ) -> None:
        self.trial, self.backend = trial, backend
        self.signals = [signal for signal in DESTINATIONS if with_profiles or signal != "profiles"]
        container = trial.container("sender", "sender.py", f"{service}.{trial.namespace}.svc", *self.signals)
        trial.create_pod("sender", container, metadata)
        wait_for("the sender", self.state)
        self.send_more()

    def state(self) -> Json:
        return json.loads(self.trial.call("sender", "GET", "/state"))

    def send_more(self, count: int = 15) -> None:
        """Waits until that many more records of each source and signal are acknowledged."""

        def acknowledged() -> int:
            return min(len(numbers) for source in self.state()["acknowledged"].values() for numbers in source.values())

        goal = acknowledged() + count
        wait_for("records to be acknowledged", lambda: acknowledged() >= goal)

    def finish(self, may_fail: bool = False) -> None:
        """Stops sending, starts the backend and counts. With `may_fail`, failed requests are only reported."""
        self.send_more()
        state = json.loads(self.trial.call("sender", "POST", "/stop"))
        failures = [failure for signal in self.signals for failure in state["failures"][signal]]
        self.trial.check(may_fail or not failures, f"{len(failures)} requests failed: {sorted(failures)[:10]}")
        self.backend.start()
        rows = {
            signal: {
                f"{to}/{source}": sent[signal]
                for source, sent in state["acknowledged"].items()
                for to in DESTINATIONS[signal]
            }
            for signal in self.signals
        }
        self.backend.count(rows, {signal: len(state["failures"][signal]) for signal in self.signals})


class Writer:
    """A pod that writes numbered lines, from its creation until `stop`."""

    def __init__(
        self, trial: Trial, name: str, metadata: Json = None, program: list[str] | None = None, **spec: Json
    ) -> None:
        self.trial, self.name = trial, name
        # A collector also reads the pods of the scenarios that run at the same time.
        self.source = f"{name}-{trial.namespace}"
        self.key = f"loki/{self.source}"
        container = trial.container("writer", *(program or ["writer.py", self.source, "200"]))
        trial.create_pod(name, container, metadata, **spec)
        self.node: str = trial.wait_for_phase(name, "Running")["spec"]["nodeName"]
        wait_for(f"lines of {name}", lambda: json.loads(trial.call(name, "GET", "/state"))["written"] > 20)

    def stop(self) -> range:
        return range(json.loads(self.trial.call(self.name, "POST", "/stop"))["written"])
