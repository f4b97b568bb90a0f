"""Plays the script of a NixOS test against Debian guests under qemu.

Like an understudy: the lines are the same, the voice is another. A script sees one global a node, `start_all` and `subtest`, as under NixOS's
own driver; the guest offers the same root shell on its first virtual console. Only what our scripts use is here; a name that is missing fails
at once. Limitation: without KVM a guest is some ten times slower than the machine below it, so nothing here measures time.
"""
import base64
import contextlib
import json
import os
import pathlib
import select
import shlex
import socket
import subprocess
import sys
import threading
import time

GREETING = b"Spawning backdoor root shell..."
BOOT_MAX_S = 300
PATIENCE_S = 900
# "kvm" where the machine lends its processor. Asking the machine is no help: some say yes and then run nothing.
ACCELERATOR = os.environ.get("BULKHEAD_VM_ACCELERATOR", "tcg")
# no_timer_check: on a busy machine the emulated timer is late, and the kernel takes it for broken.
KERNEL_LINE = (
    "root=/dev/nvme0n1 rootfstype=ext4 rw console=ttyS0 quiet panic=-1 net.ifnames=0 mitigations=off random.trust_cpu=on no_timer_check "
    "systemd.show_status=no"
)


class Failed(Exception):
    """What the script demanded did not hold."""


def say(text, who="", start=time.monotonic()):
    print(f"[{time.monotonic() - start:7.2f}] {who + ': ' if who else ''}{text}", file=sys.stderr, flush=True)


class Guest:
    """What a script says to a node; how it is started and reached is for those below."""

    def succeed(self, *commands, timeout=PATIENCE_S):
        return "".join(self._demand(command, True, timeout) for command in commands)

    def fail(self, *commands, timeout=PATIENCE_S):
        return "".join(self._demand(command, False, timeout) for command in commands)

    def _demand(self, command, success, timeout):
        say(f"must {'succeed' if success else 'fail'}: {command}", self.name)
        code, output = self.execute(command, timeout)
        if (code == 0) != success:
            raise Failed(f"on {self.name}, `{command}` " + (f"ended with {code}" if success else "succeeded") + f"; it said:\n{output[-2000:]}")
        return output

    def wait_until_succeeds(self, command, timeout=PATIENCE_S):
        return self._until(command, True, timeout)

    def wait_until_fails(self, command, timeout=PATIENCE_S):
        return self._until(command, False, timeout)

    def _until(self, command, success, timeout):
        say(f"waits until this {'succeeds' if success else 'fails'}: {command}", self.name)
        end = time.monotonic() + timeout
        while True:
            code, output = self.execute(command, timeout)
            if (code == 0) == success:
                return output
            if time.monotonic() > end:
                raise Failed(f"on {self.name}, `{command}` still ends with {code} after {timeout} s; it said:\n{output[-2000:]}")
            time.sleep(0.5)

    def wait_for_unit(self, unit, timeout=PATIENCE_S):
        try:
            self.wait_until_succeeds(f"state=$(systemctl show -P ActiveState {unit}); [ $state = active ] || [ $state = failed ]", timeout)
            self.succeed(f"systemctl is-active {unit}")
        except Failed as e:
            raise Failed(f"{e}\n{self.execute(f'systemctl status -n 20 {unit} 2>&1 || true')[1]}") from None


class Machine(Guest):
    """A guest with a processor, a disk and a kernel of its own."""

    def __init__(self, name, image, kernel, folder, address, hosts, memory, network):
        self.name, self.image, self.kernel, self.folder = name, image, kernel, pathlib.Path(folder)
        self.address, self.hosts, self.memory, self.network = address, hosts, memory, network
        self.folder.mkdir(parents=True, exist_ok=True)
        self.process = self.shell = None
        self.heard = b""

    # Life.

    def start(self):
        if self.process:
            return
        door = self.folder / "shell"
        door.unlink(missing_ok=True)
        (self.folder / "control").unlink(missing_ok=True)
        listener = socket.socket(socket.AF_UNIX)
        listener.bind(str(door))
        listener.listen(1)
        line = f"{KERNEL_LINE} test.name={self.name} test.hosts={self.hosts}" + (f" test.ip={self.address}" if self.network else "")
        command = [
            "qemu-system-x86_64", "-nodefaults", "-display", "none", "-no-reboot",
            "-machine", "q35", "-accel", ACCELERATOR, "-cpu", "max", "-m", str(self.memory),
            "-kernel", str(self.kernel), "-append", line,
            # What the guest wrote to its disk outlives it; what it only held in memory does not.
            "-drive", f"file={self.image},format=raw,if=none,id=disk,cache=unsafe", "-device", "nvme,drive=disk,serial=root",
            "-serial", f"file:{self.folder / 'console'}",
            "-device", "virtio-serial", "-chardev", f"socket,id=shell,path={door}", "-device", "virtconsole,chardev=shell",
            "-device", "virtio-rng-pci", "-qmp", f"unix:{self.folder / 'control'},server=on,wait=off",
        ]
        if self.network:
            card = f"virtio-net-pci,netdev=lan,id=card,mac=52:54:00:12:01:{self.address.split('.')[-1]:0>2}"
            command += ["-netdev", self.network, "-device", card]
        self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)
        listener.settimeout(30)
        try:
            self.shell, _ = listener.accept()
        except TimeoutError:
            self.process.kill()
            raise Failed(f"qemu does not start: {self.process.communicate()[1][-500:]}") from None
        say(f"started (process {self.process.pid})", self.name)

    @property
    def talks(self):
        return self.heard is None

    def _connect(self):
        self.start()
        if self.talks:
            return
        while GREETING not in self.heard:
            self.heard += self._receive(BOOT_MAX_S)
        self.heard = None
        self.rest = b""
        say("has a shell", self.name)

    def _receive(self, patience):
        readable = select.select([self.shell], [], [], patience)[0]
        data = self.shell.recv(65536) if readable else b""
        if not data:
            console = (self.folder / "console").read_text(errors="replace").splitlines()[-20:]
            raise Failed(f"{self.name} {'went away' if readable else f'was silent for {patience} s'}; its console ends:\n" + "\n".join(console))
        return data

    def crash(self):
        """Pulls the plug."""
        if self.process:
            say("loses its power", self.name)
            self.process.kill()
            self.process.wait()
            self.process, self.heard = None, b""

    def shutdown(self):
        self._connect()
        self.shell.sendall(b"systemctl poweroff\n")
        self.process.wait(PATIENCE_S)
        self.process, self.heard = None, b""

    # The cable.

    def _control(self, command, **arguments):
        with socket.socket(socket.AF_UNIX) as control:
            control.connect(str(self.folder / "control"))
            lines = control.makefile("rw")
            lines.readline()
            for order in ({"execute": "qmp_capabilities"}, {"execute": command, "arguments": arguments}):
                lines.write(json.dumps(order) + "\n")
                lines.flush()
                while "return" not in (answer := json.loads(lines.readline())):
                    if "error" in answer:
                        raise Failed(f"qemu refuses {command}: {answer['error']}")

    def block(self):
        say("cable out", self.name)
        self._control("set_link", name="card", up=False)

    def unblock(self):
        say("cable in", self.name)
        self._control("set_link", name="card", up=True)

    # Commands.

    def _line(self, patience):
        while b"\n" not in self.rest:
            self.rest += self._receive(patience)
        line, self.rest = self.rest.split(b"\n", 1)
        return line

    def execute(self, command, timeout=PATIENCE_S):
        """Exit code and standard output."""
        self._connect()
        whole = shlex.quote("set -euo pipefail; " + command)
        self.shell.sendall(f"timeout {timeout} bash -c {whole} | (base64 -w 0; echo)\n".encode())
        output = base64.b64decode(self._line(timeout + 60)).decode(errors="replace")
        self.shell.sendall(b"echo ${PIPESTATUS[0]}\n")
        return int(self._line(60)), output


class Cable:
    """One Ethernet segment between guests, over datagram sockets: no interface and no port of this machine."""

    def __init__(self, folder, names):
        self.folder = pathlib.Path(folder)
        self.hub = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.hub.bind(str(self.folder / "hub"))
        self.cards = [str(self.folder / f"card-{name}") for name in names]
        threading.Thread(target=self._carry, daemon=True).start()

    def end(self, name):
        return f"dgram,id=lan,local.type=unix,local.path={self.folder}/card-{name},remote.type=unix,remote.path={self.folder}/hub"

    def close(self):
        """The thread goes with the program."""

    def _carry(self):
        while True:
            frame, sender = self.hub.recvfrom(65536)
            for card in self.cards:
                if card != sender:
                    # A guest that is off, or too slow to take a frame, loses it, as on any wire.
                    with contextlib.suppress(OSError):
                        self.hub.sendto(frame, socket.MSG_DONTWAIT, card)


def play(script, machines):
    """Runs a script. Returns the names of the subtests that held; raises what failed."""
    held = []

    @contextlib.contextmanager
    def subtest(name):
        say(f"-- {name}")
        yield
        held.append(name)

    stage = {machine.name: machine for machine in machines}
    stage |= {"machines": machines, "subtest": subtest, "start_all": lambda: [machine.start() for machine in machines]}
    if len(machines) == 1:
        stage["machine"] = machines[0]
    exec(compile(pathlib.Path(script).read_text(), str(script), "exec"), stage)
    return held
