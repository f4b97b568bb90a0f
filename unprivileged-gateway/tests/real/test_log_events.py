"""Checks that `parse: auto` alone turns the logs of real programs into one entry per event.

The probe reads each log twice: as a plain file, and in the CRI format as a log of a container. It starts after the
programs have finished, so an entry that has the time of reading, or that of the container runtime, fails the check.
"""

import shutil
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from testkit.backend import Backend, Entry
from testkit.checks import Failed, expect, wait_for
from testkit.programs import Gateway, Probe

from .loggers import IN_ZONE, QUICK, RUNTIMES, Event, Log
from .stage import Trial, scenario

FORMS = ("file", "pod")
ACCEPTED_LEVELS = {"fatal": {"fatal", "critical"}, "crash": {"error", "fatal", "critical"}}
ROW = "{:22}{:9}{:>8}{:>9}{:>8}{:>8}{:>8}{:>10}"


def entries_of(receiver: Backend, log: Log, form: str) -> list[Entry]:
    if form == "pod":
        return receiver.select(lambda labels: labels.get("container") == log.name)
    return receiver.select(lambda labels: "container" not in labels and Path(labels["filename"]).stem == log.name)


def has_all_text(receiver: Backend, logs: list[Log]) -> bool:
    def words(texts: list[Event] | list[Entry]) -> int:
        return sum(len(one.text.split()) for one in texts)

    return all(words(entries_of(receiver, log, form)) >= words(log.events) for log in logs for form in FORMS)


def write_both_forms(log: Log, root: Path) -> None:
    text = "".join(event.text for event in log.events)
    container = root / "pods" / "shop_shop-0_0c5d1f6e-8a47-4b39-9e12-5f7a3c2d4b60" / log.name
    for directory in (root / "files", container):
        directory.mkdir(parents=True, exist_ok=True)
    (root / "files" / f"{log.name}.log").write_text(text)
    # The program may have exited within this millisecond, and the runtime's time must not fit its last event.
    prefix = f"{datetime.now(UTC) + timedelta(milliseconds=2):%Y-%m-%dT%H:%M:%S.%f}000Z stdout F "
    (container / "0.log").write_text("".join(prefix + line for line in text.splitlines(keepends=True)))


def verdicts(event: Event, entry: Entry | None) -> Iterator[tuple[str, bool, object]]:
    """Yields each property that the event has, whether the entry has it too, and the entry's value."""
    time, metadata = (entry.time, entry.labels | entry.metadata) if entry else (0, {})
    level, trace_id = metadata.get("detected_level"), metadata.get("trace_id", "")
    yield "text", entry is not None, "not one entry"
    if event.times:
        yield "time", time in event.times, f"{time}, not in {event.times}"
    if event.level != "none":
        yield "level", level in ACCEPTED_LEVELS.get(event.level, {event.level}), f"{level}, not {event.level}"
    if event.trace_id or trace_id:
        yield "trace ID", trace_id == event.trace_id, f"{trace_id!r}, not {event.trace_id!r}"


def compare(log: Log, form: str, entries: list[Entry]) -> tuple[str, list[str]]:
    """Returns a row of the table, and the differences. An empty line between two events may belong to either."""
    by_text = {entry.text.strip("\n"): entry for entry in entries}
    results: dict[str, list[bool]] = {name: [] for name in ("text", "time", "level", "trace ID")}
    differences = [] if len(entries) == len(log.events) else [f"{len(entries)} entries for {len(log.events)} events"]
    for event in log.events:
        entry = by_text.get(event.text.strip("\n"))
        for name, is_right, found in verdicts(event, entry):
            results[name].append(is_right)
            if not is_right and (entry or name == "text"):
                differences.append(f"the {name} of {event.text[:70]!r} is {found}")
    shares = (f"{sum(right)}/{len(right)}" if right else "-" for right in results.values())
    row = ROW.format(log.name, form, len(log.events), len(entries), *shares)
    return row, [f"{log.name} as {form}: {difference}" for difference in differences]


@scenario("python", short=True)
def test_loggers(trial: Trial) -> None:
    # The users of the probe and of PostgreSQL cannot enter the scenario's directory.
    root = Path(trial.cleanup.enter_context(TemporaryDirectory()))
    work = shutil.copytree(Path(__file__).with_name("writers"), root / "work")
    root.chmod(0o755)
    logs: list[Log] = []
    for runtime in QUICK if trial.stage.short else RUNTIMES:
        try:
            for log in runtime(work):
                write_both_forms(log, root)
                logs.append(log)
        except pytest.skip.Exception as reason:
            print(f"SKIP real loggers, {runtime.__name__}: {reason}")

    receiver = trial.recorder()
    flags = ["--no-cpu", "--log-root", root / "pods", "--files", f"shop={root}/files/*.log"]
    probe = trial.keep(Probe(trial.stage.gateway.with_name("probe"), root, *flags)).start()
    sections = {
        "probe": {"socket": probe.socket},
        "logs": {"pods": {"parse": "auto"}, "files": {"shop": {"parse": "auto"}}},
        "send": receiver.send,
    }
    trial.keep(Gateway(trial.stage.gateway, trial.directory, **sections)).start(*IN_ZONE).wait_ready()
    # After a timeout, the table shows what is missing.
    with suppress(Failed):
        wait_for("all lines", lambda: has_all_text(receiver, logs), 40)
    probe.expect_running()

    print(ROW.format("program", "read as", "events", "entries", "whole", "time", "level", "trace ID"))
    differences: list[str] = []
    for log in logs:
        for form in FORMS:
            row, more = compare(log, form, entries_of(receiver, log, form))
            print(row)
            differences += more
    expect(not differences, "\n    ".join([f"{len(differences)} differences", *differences]))
