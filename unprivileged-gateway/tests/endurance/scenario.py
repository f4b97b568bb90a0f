"""A node with pod logs, a box and its core, and what the phases do with them."""

import os
import shutil
from collections import defaultdict
from contextlib import ExitStack
from pathlib import Path

from testkit.backend import Backend
from testkit.checks import expect, wait_equal
from testkit.net import Json, free_address
from testkit.process import output
from testkit.programs import Gateway, Probe

from . import arrived
from .machine import Clock, file_states, limit_cpu
from .workload import STAGES, PodLog, Workload

CPU_SHARE = 0.1
MEMORY_BYTES = 1 << 30
# The waits end at an event. This timeout only has to allow for a tenth of a core of a busy machine.
TIMEOUT_SECONDS = 240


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
        self.node = self.gateway("node", send=arrived.destinations(self.backend), **rules, **files)
        self.box = self.gateway("box", send={"edge": {"core": to_core}}, **rules)
        self.core = self.gateway("core", send=arrived.destinations(self.backend), receive=listener)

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
        self.callback(output, "umount", "--lazy", "/etc/hosts")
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
        def missing() -> set[str]:
            return self.workload.records - arrived.records(self.backend)

        wait_equal(f"the missing records after round {self.rounds}", missing, set(), TIMEOUT_SECONDS)
        while self.pod_logs:
            shutil.rmtree(self.pod_logs.pop().directory)

    def wait_for_totals(self) -> None:
        def differences() -> dict[str, float]:
            # Derived metrics are written at intervals, which need not pass in real time.
            self.clock.advance(1)
            errors = {name: arrived.total(self.backend, name) - total for name, total in self.workload.totals.items()}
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

    def is_open_in_probe(self, path: Path) -> bool:
        descriptors = list(Path(f"/proc/{self.probe.child.pid}/fd").iterdir())
        return any(os.path.samestat(state, path.stat()) for state in file_states(descriptors))

    def fill_disk_to(self, free_share: float) -> int:
        """Returns the size of the disk."""
        (self.disk / "images").unlink(missing_ok=True)
        size, _, free = shutil.disk_usage(self.disk)
        (self.disk / "images").write_bytes(bytes(free - int(free_share * size)))
        return size
