"""Two cgroups that are named as the kubelet names them, each full of short processes with a name of its own."""

import contextlib
import json
import re
import shutil
import uuid
from collections import Counter
from pathlib import Path

from node import running, until


def cgroup_root():
    found = re.search(r"(\S+) cgroup2 rw", Path("/proc/mounts").read_text())
    return found and Path(found[1])


def remove(cgroup):
    until("an empty cgroup", lambda: "populated 0" in (cgroup / "cgroup.events").read_text())
    cgroup.rmdir()
    cgroup.parent.rmdir()


@contextlib.contextmanager
def two_pods(folder, period_us, work_us):
    with contextlib.ExitStack() as stack:
        for digit in "ab":
            cgroup = cgroup_root() / f"pod{uuid.uuid4()}" / (digit * 64)
            cgroup.mkdir(parents=True)
            stack.callback(remove, cgroup)
            program = shutil.copy(folder / "spawn", folder / f"in-{digit}")
            stack.enter_context(
                running(["sh", "-c", f"echo $$ >{cgroup}/cgroup.procs && exec {program} {period_us} {work_us}"])
            )
        yield


def attribution(node):
    """Samples of the local view that are with the right pod, a wrong one or none."""
    counts = Counter(right=0, wrong=0, none=0)
    for group in json.loads(node.get("processes"))["groups"]:
        pod = re.fullmatch(r"ebpf/container/([ab])\1+", group["service"])
        for process in group["processes"]:
            if pod:
                counts["right" if process["comm"] in ("sh", f"in-{pod[1]}") else "wrong"] += process["samples"]
            elif process["comm"] in ("in-a", "in-b"):
                counts["none"] += process["samples"]
    return dict(counts)
