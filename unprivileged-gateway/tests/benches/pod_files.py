"""Writes the CRI files that all systems read in `records` and `where`. Events are numbered as `loadgen` does it."""

import json
import random
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from .lanes import POD_LINE_BYTES

PODS = 100
# In the scenario `where`, each pod has a namespace of its own, and one event in a hundred has the level `debug`.
NAMESPACES, ROUTED_LEVELS = 200, ["debug"] + ["info"] * 79 + ["warn", "error"] * 10
# The number of distinct events before their texts repeat.
TEXTS = 4096
# This share of the text events has a stack trace.
TRACE_SHARE, TRACE_FRAMES = 0.01, 20
# An event's own time is this long before the runtime's, so that a check can tell them apart.
OWN_TIME_LEAD_S = 60
WORDS = "order cart item stock price customer payment session cache query saved loaded sent checked for from".split()
# These placeholders have the length of their values. The ID has the pod's number and that of the event.
TIME, ID = "T" * 27, "bh:" + "I" * 21


def namespace(number: int) -> str:
    return f"team-{number}"


def padded(rng: random.Random, start: str, end: str = "") -> str:
    return f"{start} {' '.join(rng.choices(WORDS, k=50))}"[: POD_LINE_BYTES - len(end) - 1] + "." + end


def json_event(rng: random.Random, level: str = "") -> list[str]:
    fields = {
        "time": TIME,
        "level": level or rng.choice(["info"] * 7 + ["debug", "warn", "error"]),
        "method": rng.choice(["GET", "GET", "POST", "PUT"]),
        "http": {"status": rng.choice([200] * 8 + [404, 503]), "ms": rng.randrange(900)},
        "user": f"u{rng.randrange(10**6)}",
        "msg": ID,
    }
    return [padded(rng, json.dumps(fields, separators=(",", ":")).removesuffix('"}'), '"}')]


def text_event(rng: random.Random) -> list[str]:
    if rng.random() >= TRACE_SHARE:
        return [padded(rng, f"{TIME} {rng.choice(['INFO', 'INFO', 'WARN'])} [worker-{rng.randrange(8)}] Orders : {ID}")]
    frames = [f"\tat com.example.shop.Orders.{rng.choice(WORDS)}(Orders.java:{n + 1})" for n in range(TRACE_FRAMES)]
    return [padded(rng, f"{TIME} ERROR [main] Orders : {ID}"), "java.lang.IllegalStateException: no price", *frames]


@dataclass
class PodFiles:
    """`text_bytes` excludes the CRI prefixes and newlines. The events' own times are in `first_second`.

    `namespaces` has the namespace of each pod.
    """

    root: Path
    first_second: int
    namespaces: list[str]
    events: int = 0
    lines: int = 0
    text_bytes: int = 0

    def path(self, pod: int) -> Path:
        name = f"{self.namespaces[pod]}_pod-{pod}_00000000-0000-4000-8000-{pod:012}"
        return self.root / "pods" / name / "app" / "0.log"


def write(root: Path, make_event: Callable[[random.Random], list[str]], events: int) -> PodFiles:
    rng = random.Random(1)
    texts = [make_event(rng) for _ in range(TEXTS)]
    return write_texts(root, texts, ["load"] * PODS, events // PODS, lambda count: rng.choices(range(TEXTS), k=count))


def write_routed(root: Path, events: int) -> PodFiles:
    """The number of events is rounded up, so that every pod has exactly the shares of `ROUTED_LEVELS`."""
    rng, cycle = random.Random(1), len(ROUTED_LEVELS)
    texts = [json_event(rng, level) for level in ROUTED_LEVELS * (TEXTS // cycle)]

    def choose(count: int) -> list[int]:
        chosen = [rng.randrange(TEXTS // cycle) * cycle + number % cycle for number in range(count)]
        rng.shuffle(chosen)
        return chosen

    per_pod = -(-events // (NAMESPACES * cycle)) * cycle
    return write_texts(root, texts, [namespace(pod) for pod in range(NAMESPACES)], per_pod, choose)


def write_texts(
    root: Path, texts: list[list[str]], namespaces: list[str], per_pod: int, choose: Callable[[int], list[int]]
) -> PodFiles:
    """`choose` returns the indexes in `texts` of one pod's events."""
    files = PodFiles(root, int(time.time()) - OWN_TIME_LEAD_S, namespaces)
    own, runtime = (time.strftime("%FT%T", time.gmtime(files.first_second + lead)) for lead in (0, OWN_TIME_LEAD_S))
    templates = [
        "".join(f"{runtime}.{{1}}000Z stdout F {line.replace('{', '{{').replace('}', '}}')}\n" for line in lines)
        .replace(TIME, f"{own}.{{1}}Z")
        .replace(ID, "bh:{0}")
        for lines in texts
    ]
    sizes = [sum(map(len, lines)) for lines in texts]
    microseconds = [f"{number * 10**6 // per_pod:06}" for number in range(per_pod)]
    for pod in range(len(namespaces)):
        chosen = choose(per_pod)
        files.path(pod).parent.mkdir(parents=True)
        files.path(pod).write_text(
            "".join(templates[text].format(f"{pod:08x}:{n:012x}", microseconds[n]) for n, text in enumerate(chosen))
        )
        files.events += per_pod
        files.lines += sum(len(texts[text]) for text in chosen)
        files.text_bytes += sum(sizes[text] for text in chosen)
    return files
