"""Simulates two pods by cgroups with the names that the kubelet uses, in each of which short processes run."""

import contextlib
import re
import shutil
import uuid
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from .node import Node, until


def cgroup_root() -> Path | None:
    found = re.search(r"(\S+) cgroup2 rw", Path("/proc/mounts").read_text())
    return Path(found[1]) if found else None


def remove(cgroup: Path) -> None:
    until("an empty cgroup", lambda: "populated 0" in (cgroup / "cgroup.events").read_text())
    cgroup.rmdir()
    cgroup.parent.rmdir()


@contextlib.contextmanager
def two_pods(node: Node, directory: Path, period_us: int, work_us: int) -> Iterator[None]:
    root = cgroup_root()
    assert root, "no writable cgroup2 is mounted"
    with contextlib.ExitStack() as stack:
        for digit in "ab":
            cgroup = root / f"pod{uuid.uuid4()}" / (digit * 64)
            cgroup.mkdir(parents=True)
            stack.callback(remove, cgroup)
            program = shutil.copy(directory / "spawn", directory / f"in-{digit}")
            stack.enter_context(
                node.run("sh", "-c", f"echo $$ >{cgroup}/cgroup.procs && exec {program} {period_us} {work_us}")
            )
        yield


def attribution(node: Node) -> dict[str, int]:
    """Counts the samples that are attributed to the right pod, to the wrong pod and to no pod."""
    counts = Counter(right=0, wrong=0, none=0)
    for group in node.process_groups():
        pod = re.fullmatch(r"ebpf/container/([ab])\1+", group["service"])
        for process in group["processes"]:
            if pod:
                counts["right" if process["comm"] in ("sh", f"in-{pod[1]}") else "wrong"] += process["samples"]
            elif process["comm"] in ("in-a", "in-b"):
                counts["none"] += process["samples"]
    return dict(counts)
