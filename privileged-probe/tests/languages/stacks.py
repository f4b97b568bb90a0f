"""Collects the stacks of a running program, and counts those that match a pattern."""

import os
import re
import time

from testkit.checks import Failed
from testkit.process import Process

from .node import Node, Stacks, until

INCOMPLETE = r"(^|;)\[(truncated|python|java|javascript|php|ruby|dotnet|unknown)"
RUNTIME_THREADS = r"Thread::call_run|PlatformWorkerThread|runtime\.m(start|call)"
# A few hundred samples cannot distinguish 99 % from 100 %; `make bench-probe` takes more.
SAMPLES, SHARE_MIN = 150, 0.9


def count(stacks: Stacks, pattern: str = "") -> int:
    return sum(samples for stack, samples in stacks if re.search(pattern, stack))


def measure(node: Node, process: Process, pattern: str, samples: int, kind: str = "cpu") -> Stacks:
    """Returns stacks from the windows after the first one in which the pattern appears."""
    # On an emulated machine, a parser needs a whole CPU to stay within its time limit.
    os.setpriority(os.PRIO_PROCESS, process.child.pid, 19)

    def has(minimum: int, since: float) -> Stacks:
        stacks = node.stacks(process.expect_running().child.pid, since, kind)
        if kind == "cpu" and not count(stacks, pattern) and count(stacks) >= 2000:
            raise Failed(f"no stack matches {pattern}; the most frequent is {max(stacks, key=lambda one: one[1])}")
        return stacks if count(stacks, pattern) >= minimum else []

    until(pattern, lambda: has(1, 0))
    since = time.time() + 1
    return until(f"{samples} samples of {pattern}", lambda: has(samples, since))


def check(stacks: Stacks, pattern: str) -> str:
    """Fails unless nearly all stacks are complete and match the pattern. Returns the shares."""
    complete = 1 - count(stacks, INCOMPLETE) / count(stacks)
    # Compilers and garbage collectors run in their own threads, which do not have the program's calls.
    own = [one for one in stacks if not re.search(RUNTIME_THREADS, one[0])]
    right = count(own, pattern) / count(own)

    figures = f"{count(stacks)} samples, {complete:.2%} complete and symbolised, {right:.2%} with the expected calls"
    wrong = [(n, stack) for stack, n in stacks if re.search(INCOMPLETE, stack) or not re.search(pattern, stack)]
    assert min(complete, right) >= SHARE_MIN, f"{figures}: {sorted(wrong)[-2:]}"
    return figures
