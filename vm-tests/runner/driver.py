"""Runs the script of a NixOS test against Debian guests under qemu.

As under NixOS's own driver, a script gets one global per node, `start_all`, `retry` and `subtest`, and each guest
has a root shell on its first virtual console. Only the functions that these scripts use are implemented. Without KVM, a
guest is about ten times slower than its host, so no script measures time.
"""

import base64
import contextlib
import json
import pathlib
import select
import shlex
import socket
import subprocess
import sys
import threading
import time
from datetime import timedelta

GREETING = b"Spawning backdoor root shell..."
BOOT_MAX_S = 300
TIMEOUT_S = 900
TIMEOUT = timedelta(seconds=TIMEOUT_S)
# no_timer_check is needed because the kernel considers the emulated timer broken if it is late on a busy machine.
KERNEL_LINE = (
    "root=/dev/nvme0n1 rootfstype=ext4 rw quiet panic=-1 net.ifnames=0 mitigations=off "
    "random.trust_cpu=on no_timer_check systemd.show_status=no"
)


class Failed(Exception):
    """A check of the script failed, or a guest stopped responding."""


def report(text, node="", start=time.monotonic()):
    print(f"[{time.monotonic() - start:7.2f}] {node + ': ' if node else ''}{text}", file=sys.stderr, flush=True)


class Guest:
    """The interface of a node for scripts; subclasses start it and run its commands."""

    def succeed(self, *commands, timeout=TIMEOUT):
        return "".join(self._expect(command, True, timeout) for command in commands)

    def fail(self, *commands, timeout=TIMEOUT):
        return "".join(self._expect(command, False, timeout) for command in commands)

    def _expect(self, command, success, timeout):
        report(f"must {'succeed' if success else 'fail'}: {command}", self.name)
        code, output = self.execute(command, timeout)
        if (code == 0) != success:
            raise Failed(
                f"on {self.name}, `{command}` "
                + (f"exited with {code}" if success else "succeeded")
                + f"; it printed:\n{output[-2000:]}"
            )
        return output

    def wait_until_succeeds(self, command, timeout=TIMEOUT):
        return self._until(command, True, timeout)

    def wait_until_fails(self, command, timeout=TIMEOUT):
        return self._until(command, False, timeout)

    def _until(self, command, success, timeout):
        report(f"waiting until this {'succeeds' if success else 'fails'}: {command}", self.name)
        end = time.monotonic() + timeout.total_seconds()
        while True:
            code, output = self.execute(command, timeout)
            if (code == 0) == success:
                return output
            if time.monotonic() > end:
                raise Failed(
                    f"on {self.name}, `{command}` still exits with {code} after {timeout}; "
                    f"it printed:\n{output[-2000:]}"
                )
            time.sleep(0.5)

    def wait_for_unit(self, unit, timeout=TIMEOUT):
        try:
            self.wait_until_succeeds(
                f"state=$(systemctl show -P ActiveState {unit}); [ $state = active ] || [ $state = failed ]", timeout
            )
            self.succeed(f"systemctl is-active {unit}")
        except Failed as e:
            raise Failed(f"{e}\n{self.execute(f'systemctl status -n 20 {unit} 2>&1 || true')[1]}") from None


class Machine(Guest):
    """A guest in a virtual machine, with its own disk and kernel."""

    def __init__(self, name, architecture, image, kernel, directory, address, hosts, memory, network):
        self.architecture = architecture
        self.name, self.image, self.kernel, self.directory = name, image, kernel, pathlib.Path(directory)
        self.address, self.hosts, self.memory, self.network = address, hosts, memory, network
        self.directory.mkdir(parents=True, exist_ok=True)
        self.process = self.shell = None
        self.received = b""

    # Lifecycle.

    def start(self):
        if self.process:
            return
        endpoint = self.directory / "shell"
        endpoint.unlink(missing_ok=True)
        (self.directory / "control").unlink(missing_ok=True)
        listener = socket.socket(socket.AF_UNIX)
        listener.bind(str(endpoint))
        listener.listen(1)
        line = f"{KERNEL_LINE} console={self.architecture.console} test.name={self.name} test.hosts={self.hosts}" + (
            f" test.ip={self.address}" if self.network else ""
        )
        command = [
            *self.architecture.qemu.split(),
            "-nodefaults",
            "-display",
            "none",
            "-no-reboot",
            "-m",
            str(self.memory),
            "-kernel",
            str(self.kernel),
            "-append",
            line,
            # Data that the guest has written to its disk survives a crash, but data in its page cache does not.
            "-drive",
            f"file={self.image},format=raw,if=none,id=disk,cache=unsafe",
            "-device",
            "nvme,drive=disk,serial=root",
            "-serial",
            f"file:{self.directory / 'console'}",
            "-device",
            "virtio-serial",
            "-chardev",
            f"socket,id=shell,path={endpoint}",
            "-device",
            "virtconsole,chardev=shell",
            "-device",
            "virtio-rng-pci",
            "-qmp",
            f"unix:{self.directory / 'control'},server=on,wait=off",
        ]
        if self.network:
            interface = f"virtio-net-pci,netdev=lan,id=card,mac=52:54:00:12:01:{self.address.split('.')[-1]:0>2}"
            command += ["-netdev", self.network, "-device", interface]
        self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)
        listener.settimeout(30)
        try:
            self.shell, _ = listener.accept()
        except TimeoutError:
            self.process.kill()
            raise Failed(f"qemu failed to start: {self.process.communicate()[1][-500:]}") from None
        report(f"started (process {self.process.pid})", self.name)

    @property
    def has_shell(self):
        return self.received is None

    def _connect(self):
        self.start()
        if self.has_shell:
            return
        while GREETING not in self.received:
            self.received += self._receive(BOOT_MAX_S)
        self.received = None
        self.rest = b""
        report("shell connected", self.name)

    def _receive(self, max_wait):
        readable = select.select([self.shell], [], [], max_wait)[0]
        data = self.shell.recv(65536) if readable else b""
        if not data:
            console = (self.directory / "console").read_text(errors="replace").splitlines()[-20:]
            raise Failed(
                f"{self.name} {'disconnected' if readable else f'was silent for {max_wait} s'}; console output:\n"
                + "\n".join(console)
            )
        return data

    def crash(self):
        """Cuts the power."""
        if self.process:
            report("power cut", self.name)
            self.process.kill()
            self.process.wait()
            self.process, self.received = None, b""

    def shutdown(self):
        self._connect()
        self.shell.sendall(b"systemctl poweroff\n")
        self.process.wait(TIMEOUT_S)
        self.process, self.received = None, b""

    # The network link.

    def _control(self, command, **arguments):
        with socket.socket(socket.AF_UNIX) as control:
            control.connect(str(self.directory / "control"))
            lines = control.makefile("rw")
            lines.readline()
            for message in ({"execute": "qmp_capabilities"}, {"execute": command, "arguments": arguments}):
                lines.write(json.dumps(message) + "\n")
                lines.flush()
                while "return" not in (response := json.loads(lines.readline())):
                    if "error" in response:
                        raise Failed(f"qemu rejected {command}: {response['error']}")

    def block(self):
        report("network disconnected", self.name)
        self._control("set_link", name="card", up=False)

    def unblock(self):
        report("network connected", self.name)
        self._control("set_link", name="card", up=True)

    # Commands.

    def _line(self, max_wait):
        while b"\n" not in self.rest:
            self.rest += self._receive(max_wait)
        line, self.rest = self.rest.split(b"\n", 1)
        return line

    def execute(self, command, timeout=TIMEOUT):
        """Returns the exit code and the standard output."""
        self._connect()
        whole = shlex.quote("set -euo pipefail; " + command)
        seconds = timeout.total_seconds()
        self.shell.sendall(f"timeout {seconds} bash -c {whole} | (base64 -w 0; echo)\n".encode())
        output = base64.b64decode(self._line(seconds + 60)).decode(errors="replace")
        self.shell.sendall(b"echo ${PIPESTATUS[0]}\n")
        return int(self._line(60)), output


class Cable:
    """An Ethernet segment between guests. It uses Unix datagram sockets, so it needs no host interface or port."""

    def __init__(self, directory, names):
        self.directory = pathlib.Path(directory)
        self.hub = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.hub.bind(str(self.directory / "hub"))
        self.interfaces = [str(self.directory / f"card-{name}") for name in names]
        threading.Thread(target=self._forward, daemon=True).start()

    def end(self, name):
        return (
            f"dgram,id=lan,local.type=unix,local.path={self.directory}/card-{name},"
            f"remote.type=unix,remote.path={self.directory}/hub"
        )

    def close(self):
        """Does nothing, because the daemon thread exits with the program."""

    def _forward(self):
        while True:
            frame, sender = self.hub.recvfrom(65536)
            for interface in self.interfaces:
                if interface != sender:
                    # As on a real network, a frame is dropped if its receiver is off or too slow.
                    with contextlib.suppress(OSError):
                        self.hub.sendto(frame, socket.MSG_DONTWAIT, interface)


def retry(condition):
    """Waits until the condition holds. Its argument says whether this is the last attempt."""
    deadline = time.monotonic() + TIMEOUT.total_seconds()
    while time.monotonic() < deadline:
        if condition(False):
            return
        time.sleep(1)
    assert condition(True), "the condition did not hold in time"


def run_scenario(script, machines):
    """Runs a script and returns the names of its subtests. Raises an exception at the first failure."""
    passed = []

    @contextlib.contextmanager
    def subtest(name):
        report(f"-- {name}")
        yield
        passed.append(name)

    script_globals = {machine.name: machine for machine in machines}
    script_globals |= {
        "machines": machines,
        "retry": retry,
        "subtest": subtest,
        "start_all": lambda: [machine.start() for machine in machines],
    }
    if len(machines) == 1:
        script_globals["machine"] = machines[0]
    exec(compile(pathlib.Path(script).read_text(), str(script), "exec"), script_globals)
    return passed
