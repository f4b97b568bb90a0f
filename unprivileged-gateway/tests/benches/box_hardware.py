"""Gives a simulated box a link and a disk with counters, and counts the wake-ups of its processes. It needs root."""

import ctypes
import json
import os
import re
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from testkit.process import Process, output, run

from .far import ip, namespace

CORE, CORE_ADDRESS = "core", "10.78.0.1"
CLONE_NEWNET = 0x4000_0000
ETHERNET_HEADER_BYTES, SECTOR_BYTES = 14, 512


@contextmanager
def entered(role: str) -> Iterator[None]:
    """Moves this thread into a network namespace. Sockets, threads and processes that it creates remain there."""

    def switch(descriptor: int) -> None:
        if ctypes.CDLL(None, use_errno=True).setns(descriptor, CLONE_NEWNET):
            raise OSError(ctypes.get_errno(), f"cannot enter or leave the network namespace of {role}")

    with open("/proc/thread-self/ns/net") as previous, open(f"/run/netns/{namespace(role)}") as target:
        switch(target.fileno())
        try:
            yield
        finally:
            switch(previous.fileno())


def add_namespace(stack: ExitStack, role: str) -> None:
    output("ip", "netns", "add", namespace(role))
    stack.callback(run, "ip", "netns", "del", namespace(role))
    ip(role, "link set lo up")
    with entered(role), suppress(FileNotFoundError):
        Path("/proc/sys/net/ipv6/conf/default/disable_ipv6").write_text("1")


def add_core(stack: ExitStack) -> None:
    add_namespace(stack, CORE)
    ip(CORE, f"addr add {CORE_ADDRESS}/32 dev lo")


class Link:
    """A new namespace `role`, whose only route is a point-to-point link to the core's namespace."""

    def __init__(self, stack: ExitStack, role: str, number: int) -> None:
        self.role = role
        add_namespace(stack, role)
        ip(CORE, f"link add name {role} type veth peer name wan netns {namespace(role)}")
        address = f"10.78.1.{number}"
        for side, device, own, peer in ((CORE, role, CORE_ADDRESS, address), (role, "wan", address, CORE_ADDRESS)):
            # With one hardware address at both ends there is no ARP, and without GSO each packet's headers are counted.
            ip(side, f"link set dev {device} address 02:00:00:00:00:01 arp off gso_max_segs 1 up")
            ip(side, f"addr add {own} peer {peer} dev {device}")

    def ip_bytes(self) -> int:
        """Returns the size of all IP packets so far, in both directions."""
        (device,) = json.loads(output("ip", "-n", namespace(self.role), "-json", "-stats", "link", "show", "wan"))
        return sum(way["bytes"] - ETHERNET_HEADER_BYTES * way["packets"] for way in device["stats64"].values())


class Disk:
    """A new ext4 on a loop device, which is mounted on `directory` with the same permissions."""

    def __init__(self, stack: ExitStack, directory: Path) -> None:
        image, mode = directory.with_suffix(".img"), directory.stat().st_mode
        # Otherwise the kernel would initialise the tables during the measurement.
        output("mkfs.ext4", "-q", "-b", 4096, "-E", "lazy_itable_init=0,lazy_journal_init=0", image, "1G")
        output("mount", "-o", "loop,noatime", image, directory)
        stack.callback(run, "umount", "--lazy", directory)
        directory.chmod(mode)
        device = directory.stat().st_dev
        self.statistics = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")

    def written_bytes(self) -> int:
        return int(self.statistics.read_text().split()[6]) * SECTOR_BYTES


class WakeUps:
    """Counts voluntary context switches. A thread's count vanishes when it exits, so `count` must be called often."""

    def __init__(self, process: Process) -> None:
        self.process = process
        self.by_thread: dict[str, int] = {}

    def count(self) -> int:
        for thread in Path(f"/proc/{self.process.expect_running().child.pid}/task").iterdir():
            with suppress(OSError):
                if found := re.search(r"^voluntary_ctxt_switches:\s*(\d+)", (thread / "status").read_text(), re.M):
                    self.by_thread[thread.name] = int(found[1])
        return sum(self.by_thread.values())
