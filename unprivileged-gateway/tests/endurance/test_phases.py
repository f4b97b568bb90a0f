"""The phases through which one scenario goes, in this order."""

import os
import shutil
import signal
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from statistics import median
from tempfile import mkdtemp

import pytest
from testkit.checks import Failed, expect, expect_equal, wait_equal, wait_for
from testkit.net import Response
from testkit.process import output, run

from . import arrived
from .machine import MIB, deleted_bytes, file_states, usage
from .scenario import TIMEOUT_SECONDS, Scenario
from .workload import PodLog

pytestmark = pytest.mark.xdist_group("endurance")

DAYS = int(os.environ.get("BULKHEAD_DAYS", "5"))
BACKLOG_MINUTES = int(os.environ.get("BULKHEAD_BACKLOG_MINUTES", "5"))
DISK_SIZE = "128m"
ROUNDS_PER_DAY = 4
# In each cycle of this many rounds, the backends are down for a round, and the core is unreachable for the next.
CYCLE = 6
# A figure has levelled off if it grows by at most this much in the second half of the run, and by three times as
# much in the whole run.
GROWTH_MAX = {"memory (MiB)": 4, "threads": 5, "descriptors": 6, "files": 12, "disk (MiB)": 2}
# The kubelet evicts pods when less than this share of the disk is free.
EVICTION_SHARE = 0.1


@pytest.fixture(scope="module")
def directory(request: pytest.FixtureRequest) -> Iterator[Path]:
    """All phases share this directory. It stays after a failure, because it has the programs' logs."""
    if run("unshare", "--mount", "losetup", "--find").returncode or not shutil.which("mkfs.ext4"):
        pytest.skip("the small disk needs root, a loop device and mkfs.ext4")
    path = Path(mkdtemp(prefix="bulkhead-endurance-", dir="/var/tmp"))
    path.chmod(0o755)
    earlier_failures = request.session.testsfailed
    yield path
    if request.session.testsfailed == earlier_failures:
        shutil.rmtree(path)


@pytest.fixture(scope="module")
def scenario(bin_dir: Path, directory: Path) -> Iterator[Scenario]:
    # In a mount namespace of its own, this process leaves no mount behind even if it is killed.
    os.unshare(os.CLONE_NEWNS)
    output("mount", "--make-rprivate", "/")
    # The probe drops root, and must still reach its files.
    os.umask(0o022)

    disk = directory / "disk"
    disk.mkdir()
    output("mkfs.ext4", "-q", "-m", "0", "-b", "4096", directory / "disk.img", DISK_SIZE)
    output("mount", "-o", "loop", directory / "disk.img", disk)
    try:
        with Scenario(bin_dir, directory, disk) as scenario:
            scenario.start_all()
            yield scenario
        shutil.copy(scenario.probe.log, directory)
    finally:
        output("umount", "--lazy", disk)


def test_every_record_arrives_through_reloads_and_outages(scenario: Scenario) -> None:
    programs = {"node": scenario.node, "probe": scenario.probe, "box": scenario.box, "core": scenario.core}
    for number in range(DAYS * ROUNDS_PER_DAY):
        scenario.clock.advance(86_400 // ROUNDS_PER_DAY)
        is_backend_down, is_core_reachable = number % CYCLE == 1, number % CYCLE != 2
        scenario.backend.refusal = Response(503) if is_backend_down else None
        scenario.reload(is_core_reachable)
        scenario.send_round()
        if is_core_reachable and not is_backend_down:
            scenario.wait_for_records()

        for name, process in programs.items():
            for figure, value in usage(process.expect_running(), scenario.disk / name).items():
                scenario.figures[name, figure].append(value)

    scenario.backend.refusal = None
    scenario.reload(is_core_reachable=True)
    scenario.wait_for_records()
    foreign = arrived.records(scenario.backend) - scenario.workload.records
    expect_equal("the records that were not sent in this form", foreign, set())
    print(f"{len(scenario.workload.records)} records in {DAYS} days")


def test_the_use_of_resources_levels_off(scenario: Scenario) -> None:
    """Each figure is the median of a cycle, so that it does not depend on the moment."""
    rows, growing = ["", "| program | figure | start | middle | end |", "|---|---|---|---|---|"], []
    for (name, figure), values in scenario.figures.items():
        last = len(values) - CYCLE
        start, middle, end = (median(values[first : first + CYCLE]) for first in (0, last // 2, last))
        rows.append(f"| {name} | {figure} | {start:.0f} | {middle:.0f} | {end:.0f} |")
        if end > min(middle + GROWTH_MAX[figure], start + 3 * GROWTH_MAX[figure]):
            growing.append(f"{figure} of the {name}")

    table = "\n".join(rows)
    expect(scenario.figures and not growing, f"these figures keep growing: {', '.join(growing)}{table}")
    print(table)


def test_old_records_leave_the_disk(scenario: Scenario) -> None:
    """A reload saves the sums, so these rounds have none."""
    old: list[Path] = []
    for number in range(2 * CYCLE):
        scenario.clock.advance(86_400 // ROUNDS_PER_DAY)
        scenario.send_round()
        scenario.wait_for_records()
        if number == 1:
            old = list(scenario.disk.glob("*/logs/*.seg")) + list(scenario.disk.glob("*/traces/*.seg"))
        if old and not file_states(old):
            return
    raise Failed(f"these segments are still there after two days: {[str(path) for path in old if path.exists()]}")


def test_every_sum_equals_its_originals(scenario: Scenario) -> None:
    scenario.wait_for_totals()


def test_the_box_delivers_a_backlog(scenario: Scenario) -> None:
    scenario.reload(is_core_reachable=False)
    scenario.workload.send_history(scenario.box, 2 * BACKLOG_MINUTES, 600)
    scenario.send_round()
    scenario.reload(is_core_reachable=True)
    scenario.wait_for_records()
    expected = scenario.workload.totals["disk_reads_total"]
    wait_equal("the samples", partial(arrived.total, scenario.backend, "disk_reads_total"), expected, TIMEOUT_SECONDS)


def test_records_and_sums_survive_crashes(scenario: Scenario) -> None:
    for gateway in (scenario.node, scenario.box, scenario.core):
        scenario.send_round()
        gateway.stop(signal.SIGKILL)
        scenario.start(gateway)
    scenario.wait_for_records()
    scenario.wait_for_totals()


def test_a_deleted_log_is_read_to_its_end_while_the_gateway_works(scenario: Scenario) -> None:
    """A job writes more than the probe can send at once, and is removed. The disk is nearly full."""
    scenario.fill_disk_to(0.24)
    log = PodLog(scenario.pods, "job", scenario.clock)
    log.write([f"GET /healthz?{'x' * 8000}"] * 700 + scenario.workload.new_lines())
    wait_for("the probe to open the log", partial(scenario.is_open_in_probe, log.path), TIMEOUT_SECONDS)
    shutil.rmtree(log.directory)
    scenario.wait_for_records()


def test_the_probe_leaves_room_on_the_disk_and_counts_what_it_gives_up(scenario: Scenario) -> None:
    """While the node's gateway is stopped, a pod logs more than the disk has room for."""
    scenario.node.stop(signal.SIGTERM)
    size = scenario.fill_disk_to(0.22)

    log, written, lines, held = PodLog(scenario.pods, "noisy", scenario.clock), 0, 0, 0
    while written < 0.25 * size:
        written += log.write([f"noise {lines + number:08} {os.urandom(4000).hex()}" for number in range(64)])
        lines += 64
        wait_for("the probe to open the log", partial(scenario.is_open_in_probe, log.path), TIMEOUT_SECONDS)
        log.rotate()
        held = max(held, deleted_bytes(scenario.probe))
        expect(shutil.disk_usage(scenario.disk).free > EVICTION_SHARE * size, f"the probe holds {held // MIB} MiB")

    def accounted_bytes() -> float:
        noise = sum(record.startswith("noise") for record in arrived.records(scenario.backend))
        dropped = scenario.node.metric("bulkhead_probe_log_bytes_dropped_total", "disk_space")
        return noise * written / lines + dropped

    (scenario.disk / "images").unlink()
    scenario.start(scenario.node)
    backlog = partial(scenario.node.metric, "bulkhead_probe_log_backlog_bytes")
    wait_for("the gauge to show the deleted files", partial(backlog, "deleted_files"), TIMEOUT_SECONDS)
    wait_equal("the bytes that have arrived or count as dropped", accounted_bytes, written, TIMEOUT_SECONDS)
    wait_equal("the bytes in deleted files", partial(deleted_bytes, scenario.probe), 0, TIMEOUT_SECONDS)
    wait_equal("the probe's backlog", backlog, 0, TIMEOUT_SECONDS)
    print(f"the probe held at most {held / MIB:.1f} of {written / MIB:.0f} MiB")
