"""A node with pod logs, a box and its core, and the phases through which they go in order."""

import os
import shutil
import signal
from collections import defaultdict
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from statistics import median

from backend import Backend
from machine import MIB, Clock, deleted_bytes, file_states, limit_cpu, usage
from testkit.checks import Failed, expect, expect_equal, wait_equal, wait_for
from testkit.net import Json, free_address
from testkit.process import output
from testkit.programs import Gateway, Probe
from workload import STAGES, PodLog, Workload

ROUNDS_PER_DAY = 4
# In each cycle of this many rounds, the backends are down for a round, and the core is unreachable for the next.
CYCLE = 6
CPU_SHARE = 0.1
MEMORY_BYTES = 1 << 30
# The waits end at an event. This timeout only has to allow for a tenth of a core of a busy machine.
TIMEOUT_SECONDS = 240
# A figure has levelled off if it grows by at most this much in the second half of the run, and by three times as
# much in the whole run.
GROWTH_MAX = {"memory (MiB)": 4, "threads": 5, "descriptors": 6, "files": 12, "disk (MiB)": 2}
# The kubelet evicts pods when less than this share of the disk is free.
EVICTION_SHARE = 0.1


class Scenario(ExitStack):
    """`disk` is the small file system that the applications share with all four programs."""

    def __init__(self, bin_dir: Path, directory: Path, disk: Path) -> None:
        super().__init__()
        self.bin_dir, self.directory, self.disk = bin_dir, directory, disk
        self.clock = Clock(directory)
        self.workload = Workload(self.clock)
        self.backend = self.enter_context(Backend())
        self.figures: dict[tuple[str, str], list[float]] = defaultdict(list)
        self.pod_logs: list[PodLog] = []
        self.rounds = 0

        self.pods = disk / "pods"
        self.pods.mkdir()
        self.probe = self.enter_context(Probe(bin_dir / "probe", disk / "probe", "--no-cpu", "--log-root", self.pods))
        self.endpoint, self.closed_port = free_address(), free_address()
        rules: Json = {"process": STAGES, "span_metrics": {}, "service_graph": {}}
        files = {"probe": {"socket": self.probe.socket}, "logs": {"parse": "auto", "pods": {}}}
        to_core = {"endpoint": self.endpoint, "signals": ["logs", "traces", "metrics"]}
        listener = {"edge": {"listen": self.endpoint, "join": {}}}
        self.node = self.gateway("node", send=self.backend.destinations(), **rules, **files)
        self.box = self.gateway("box", send={"edge": {"core": to_core}}, **rules)
        self.core = self.gateway("core", send=self.backend.destinations(), receive=listener)

    def gateway(self, name: str, **sections: Json) -> Gateway:
        """These are the package's settings, without the journal and with a `storage.max` that fits the disk."""
        retain = {"logs": "6h", "traces": "6h", "profiles": "6h"}
        sections |= {"node": {"name": name}, "scrape": {"host": {}, "self": {}}, "local_view": {}}
        sections["storage"] = {"path": self.disk / name, "max": "64MiB", "retain": retain}
        return self.enter_context(Gateway(self.bin_dir / "gateway", self.directory / name, **sections))

    def start(self, gateway: Gateway) -> None:
        limit_cpu(gateway.start("prlimit", f"--data={MEMORY_BYTES}", *self.clock.wrapper).wait_ready(), CPU_SHARE)

    def start_all(self) -> None:
        self.start(self.core)
        # The name has many addresses, of which one responds. Only this test's mount namespace sees the file.
        hosts = self.directory / "hosts"
        hosts.write_text("::1 core.test\n" + "".join(f"127.0.0.{number} core.test\n" for number in range(8, 0, -1)))
        output("mount", "--bind", hosts, "/etc/hosts")
        self.box.config["send"]["edge"]["core"]["endpoint"] = self.endpoint.replace("127.0.0.1", "core.test")

        token = self.core.command("edges", "invite", "box").stdout.strip()
        joined = self.box.command("join", token)
        expect(joined.returncode == 0, f"the box has not joined: {joined.stderr}")
        limit_cpu(self.probe.start(), CPU_SHARE)
        self.start(self.node)
        self.start(self.box)

    def send_round(self) -> None:
        """Each round has a new pod, and so new labels."""
        self.rounds += 1
        pod = f"cart-{self.rounds}"
        self.pod_logs.append(PodLog(self.pods, pod, self.clock))
        self.workload.write_pod_log(self.pod_logs[-1])
        for gateway in (self.node, self.box):
            self.workload.send_logs(gateway, pod)
            self.workload.send_counters(gateway, pod)
            self.workload.send_calls(gateway, pod)

    def wait_for_records(self) -> None:
        missing = partial(self.workload.records.difference, self.backend.records)
        wait_equal(f"the missing records after round {self.rounds}", missing, set(), TIMEOUT_SECONDS)
        while self.pod_logs:
            shutil.rmtree(self.pod_logs.pop().directory)

    def wait_for_totals(self) -> None:
        def differences() -> dict[str, float]:
            # Derived metrics are written at intervals, which need not pass in real time.
            self.clock.advance(1)
            errors = {name: self.backend.total(name) - total for name, total in self.workload.totals.items()}
            return {name: error for name, error in errors.items() if error}

        wait_equal("the differences between the sums and their originals", differences, {}, TIMEOUT_SECONDS)

    def reload(self, is_core_reachable: bool) -> None:
        """A changed setting restarts every destination."""
        self.box.config["send"]["edge"]["core"]["endpoint"] = self.endpoint if is_core_reachable else self.closed_port
        for gateway in (self.core, self.node, self.box):
            for of_kind in gateway.config["send"].values():
                for destination in of_kind.values():
                    destination["max_age"] = f"{1000 + self.rounds}h"
            gateway.reload()

    def run_days(self, days: int) -> str:
        for number in range(days * ROUNDS_PER_DAY):
            self.clock.advance(86_400 // ROUNDS_PER_DAY)
            self.backend.is_down, is_core_reachable = number % CYCLE == 1, number % CYCLE != 2
            self.reload(is_core_reachable)
            self.send_round()
            if is_core_reachable and not self.backend.is_down:
                self.wait_for_records()

            for name, process in {"node": self.node, "probe": self.probe, "box": self.box, "core": self.core}.items():
                for figure, value in usage(process.expect_running(), self.disk / name).items():
                    self.figures[name, figure].append(value)

        self.backend.is_down = False
        self.reload(is_core_reachable=True)
        self.wait_for_records()
        expect_equal("the records that were not sent in this form", self.backend.records - self.workload.records, set())
        return f"{len(self.workload.records)} records in {days} days"

    def check_figures(self) -> str:
        """Each figure is the median of a cycle, so that it does not depend on the moment."""
        rows, growing = ["", "| program | figure | start | middle | end |", "|---|---|---|---|---|"], []
        for (name, figure), values in self.figures.items():
            last = len(values) - CYCLE
            start, middle, end = (median(values[first : first + CYCLE]) for first in (0, last // 2, last))
            rows.append(f"| {name} | {figure} | {start:.0f} | {middle:.0f} | {end:.0f} |")
            if end > min(middle + GROWTH_MAX[figure], start + 3 * GROWTH_MAX[figure]):
                growing.append(f"{figure} of the {name}")

        table = "\n".join(rows)
        expect(self.figures and not growing, f"these figures keep growing: {', '.join(growing)}{table}")
        return table

    def check_retention(self) -> None:
        """A reload saves the sums, so these rounds have none."""
        old: list[Path] = []
        for number in range(2 * CYCLE):
            self.clock.advance(86_400 // ROUNDS_PER_DAY)
            self.send_round()
            self.wait_for_records()
            if number == 1:
                old = list(self.disk.glob("*/logs/*.seg")) + list(self.disk.glob("*/traces/*.seg"))
            if old and not file_states(old):
                return
        raise Failed(f"these segments are still there after two days: {[str(path) for path in old if path.exists()]}")

    def deliver_backlog(self, minutes: int) -> None:
        self.reload(is_core_reachable=False)
        self.workload.send_history(self.box, 2 * minutes, 600)
        self.send_round()
        self.reload(is_core_reachable=True)
        self.wait_for_records()
        expected = self.workload.totals["disk_reads_total"]
        wait_equal("the samples", partial(self.backend.total, "disk_reads_total"), expected, TIMEOUT_SECONDS)

    def crash(self) -> None:
        for gateway in (self.node, self.box, self.core):
            self.send_round()
            gateway.stop(signal.SIGKILL)
            self.start(gateway)
        self.wait_for_records()
        self.wait_for_totals()

    def is_open_in_probe(self, path: Path) -> bool:
        descriptors = list(Path(f"/proc/{self.probe.child.pid}/fd").iterdir())
        return any(os.path.samestat(state, path.stat()) for state in file_states(descriptors))

    def fill_disk_to(self, free_share: float) -> int:
        """Returns the size of the disk."""
        (self.disk / "images").unlink(missing_ok=True)
        size, _, free = shutil.disk_usage(self.disk)
        (self.disk / "images").write_bytes(bytes(free - int(free_share * size)))
        return size

    def delete_unread_log(self) -> None:
        """A job writes more than the probe can send at once, and is removed. The disk is nearly full."""
        self.fill_disk_to(0.24)
        log = PodLog(self.pods, "job", self.clock)
        log.write([f"GET /healthz?{'x' * 8000}"] * 700 + self.workload.new_lines())
        wait_for("the probe to open the log", partial(self.is_open_in_probe, log.path), TIMEOUT_SECONDS)
        shutil.rmtree(log.directory)
        self.wait_for_records()

    def log_during_outage(self) -> str:
        """While the node's gateway is stopped, a pod logs more than the disk has room for."""
        self.node.stop(signal.SIGTERM)
        size = self.fill_disk_to(0.22)

        log, written, lines, held = PodLog(self.pods, "noisy", self.clock), 0, 0, 0
        while written < 0.25 * size:
            written += log.write([f"noise {lines + number:08} {os.urandom(4000).hex()}" for number in range(64)])
            lines += 64
            wait_for("the probe to open the log", partial(self.is_open_in_probe, log.path), TIMEOUT_SECONDS)
            log.rotate()
            held = max(held, deleted_bytes(self.probe))
            expect(shutil.disk_usage(self.disk).free > EVICTION_SHARE * size, f"the probe holds {held // MIB} MiB")

        def accounted_bytes() -> float:
            arrived = sum(record.startswith("noise") for record in self.backend.records.copy())
            dropped = self.node.metric("bulkhead_probe_log_bytes_dropped_total", "disk_space")
            return arrived * written / lines + dropped

        (self.disk / "images").unlink()
        self.start(self.node)
        backlog = partial(self.node.metric, "bulkhead_probe_log_backlog_bytes")
        wait_for("the gauge to show the deleted files", partial(backlog, "deleted_files"), TIMEOUT_SECONDS)
        wait_equal("the bytes that have arrived or count as dropped", accounted_bytes, written, TIMEOUT_SECONDS)
        wait_equal("the bytes in deleted files", partial(deleted_bytes, self.probe), 0, TIMEOUT_SECONDS)
        wait_equal("the probe's backlog", backlog, 0, TIMEOUT_SECONDS)
        return f"the probe held at most {held / MIB:.1f} of {written / MIB:.0f} MiB"
