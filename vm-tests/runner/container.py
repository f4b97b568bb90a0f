"""Runs the guests as containers, in which systemd starts within seconds.

Units, sandboxes and capabilities are real, but use the host's kernel. Data that was never synced survives a crash of a
container, so power cuts can be tested only in a virtual machine.
"""

import os
import signal
import subprocess
import time

from driver import BOOT_MAX_S, TIMEOUT_S, Failed, Guest, report


class Network:
    """A bridge in its own network namespace, which leaves the host's network unchanged."""

    def __init__(self):
        self.name = f"bulkhead-{os.getpid()}"
        subprocess.run(["ip", "netns", "add", self.name], check=True)
        self.inside = ["nsenter", f"--net=/run/netns/{self.name}"]
        self.run("ip", "link", "add", "cable", "type", "bridge")
        self.run("ip", "link", "set", "cable", "up")

    def run(self, *command):
        subprocess.run([*self.inside, *command], check=True)

    def close(self):
        subprocess.run(["ip", "netns", "delete", self.name], check=True)


class Container(Guest):
    def __init__(self, name, root, directory, address, hosts, network):
        self.name, self.root, self.directory, self.address, self.hosts, self.network = (
            name,
            root,
            directory,
            address,
            hosts,
            network,
        )
        self.process = self.init = None
        # The runner configures the network and runs commands from outside, so these units are not needed.
        for unit in ("backdoor", "guest-network"):
            (root / f"etc/systemd/system/multi-user.target.wants/{unit}.service").unlink()

    def start(self):
        if self.process:
            return
        lines = ["127.0.0.1 localhost", *(" ".join(reversed(host.split(":"))) for host in self.hosts.split(","))]
        (self.root / "etc/hosts").write_text("\n".join(lines) + "\n")
        inside = self.network.inside if self.network else []
        cable = ["--network-bridge=cable"] if self.network else ["--private-network"]
        command = [
            *inside,
            "systemd-nspawn",
            "--boot",
            "--quiet",
            "--register=no",
            "--keep-unit",
            f"--directory={self.root}",
            f"--machine={self.name}",
            *cable,
            "--resolv-conf=off",
            "--timezone=off",
            "--capability=all",
            "--system-call-filter=bpf perf_event_open @privileged",
        ]
        self.directory.mkdir(exist_ok=True)
        with open(self.directory / "console", "ab") as console:
            environment = os.environ | {"UNIFIED_CGROUP_HIERARCHY": "1"}
            self.process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=console, stderr=console, env=environment
            )
        end = time.monotonic() + BOOT_MAX_S
        while not (
            self._find_init()
            and self._inside("systemctl is-system-running | grep -qE 'running|degraded|starting'").returncode == 0
        ):
            if self.process.poll() is not None or time.monotonic() > end:
                raise Failed(
                    f"{self.name} failed to start: {(self.directory / 'console').read_text(errors='replace')[-2000:]}"
                )
            time.sleep(0.1)
        if self.network:
            self._inside(f"ip address add {self.address}/24 dev host0; ip link set host0 up")
        report(f"started (process {self.init})", self.name)

    @property
    def has_shell(self):
        return self.init is not None

    def _find_init(self):
        children = f"/proc/{self.process.pid}/task/{self.process.pid}/children"
        for child in open(children).read().split() if os.path.exists(children) else []:
            if os.readlink(f"/proc/{child}/ns/pid") != os.readlink("/proc/self/ns/pid"):
                self.init = int(child)
        return self.init

    def _inside(self, command):
        path = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
        enter = ["nsenter", f"--target={self.init}", "--all", "env", "-i", path, "HOME=/root"]
        return subprocess.run(
            [*enter, "bash", "-c", command],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            cwd="/",
        )

    def execute(self, command, timeout=None):
        """Returns the exit code and the standard output."""
        self.start()
        result = self._inside(f"cd; set -euo pipefail; {command}")
        return result.returncode, result.stdout.decode(errors="replace")

    def crash(self):
        """Kills every process in the container."""
        if self.process:
            report("killed", self.name)
            if self.init:
                os.kill(self.init, signal.SIGKILL)
            self.process.wait()
            self.process = self.init = None

    def shutdown(self):
        self.execute("systemctl poweroff")
        self.process.wait(TIMEOUT_S)
        self.process = self.init = None

    def block(self):
        report("network disconnected", self.name)
        self.network.run("ip", "link", "set", f"vb-{self.name}", "down")

    def unblock(self):
        report("network connected", self.name)
        self.network.run("ip", "link", "set", f"vb-{self.name}", "up")
