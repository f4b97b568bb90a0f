"""The scenario `search`: queries of a large WAL with a cold cache, beside `grep` and VictoriaLogs with the same lines.

The lines cover five hours. They come from 20 services, have words of a vocabulary of 20,000, and share a trace ID with
three others. One service has an incident for 2 % of the time. Apart from that, errors are rare, and every block has
warnings of every service, which is the worst case for the index.
"""

import json
import os
import random
import statistics
import string
import time
from argparse import Namespace
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import cache
from itertools import accumulate
from pathlib import Path
from threading import Event

from opentelemetry.proto.logs.v1.logs_pb2 import LogRecord
from testkit.checks import expect_equal, wait_for
from testkit.net import Json, free_address, free_port, request
from testkit.otlp import encode_request, log_record
from testkit.process import Server, run

from .lanes import LOADS, measure_load
from .prepared import BATCH, SEVERITIES, Sender
from .reading import memory, reset_peak, scheduled_seconds
from .stage import SUT_CORE, Row, Stage, System, installed

SERVICES, PER_BATCH, VARIANTS, VOCABULARY = 20, 4, 50, 20_000
HOURS, RARE_LINES = 5, 10
# The number of the batch replaces these bytes of each time, trace ID and order number.
BLANK_TIME, BLANK_TRACE, BLANK_ORDER = b"\xf5" * 6, b"\xf6" * 8, b"N" * 7
RARE_WORD, SERVICE = "deadlocked", "service-1"
LOAD = f"{LOADS['50k'][1]} --connections 4"
SEARCHES = 3
COUNT_TITLE = "lines by level and service, in columns of five minutes"
COUNTED_NS = 6 * 3600 * 10**9
# No index can exclude a block for this query.
FULL_SCAN = {"q": "/no.such.line/"}


@dataclass(frozen=True)
class Query:
    title: str
    parameters: dict[str, str]
    logsql: str
    # The text that `grep` searches for. It cannot relate a level to a service.
    text: str | None = None
    limit: int | None = None


@cache
def vocabulary() -> tuple[list[str], list[float]]:
    """Returns words, and cumulative weights by Zipf's law."""
    rng = random.Random(0)
    letters = [4 if letter in "aeioutnrs" else 1 for letter in string.ascii_lowercase]
    words = ["".join(rng.choices(string.ascii_lowercase, letters, k=rng.randint(2, 10))) for _ in range(VOCABULARY)]
    return words, list(accumulate(1 / rank for rank in range(1, VOCABULARY + 1)))


@cache
def template(variant: int, errors: int, has_rare_word: bool) -> bytes:
    """Returns a request in which `errors` lines of the second service have failed."""
    rng, (words, weights) = random.Random(variant), vocabulary()

    def record(index: int) -> LogRecord:
        turn, position = divmod(index, PER_BATCH)
        level = "error" if position == 1 and turn < errors else "warn" if turn == 200 else "info"
        start = RARE_WORD if has_rare_word and index == 0 else ""
        body = (
            f"order-{BLANK_ORDER.decode()}{index:03} {start} {' '.join(rng.choices(words, cum_weights=weights, k=40))}"
        )
        at = int.from_bytes((index * 32).to_bytes(2, "little") + BLANK_TIME, "little")
        ids = {"trace_id": BLANK_TRACE + b"trace%03d" % turn, "span_id": rng.randbytes(8)}
        return log_record(
            body[:200], at, None, severity_number=SEVERITIES[level][1], severity_text=level.upper(), **ids
        )

    def resource(position: int) -> bytes:
        name = f"service-{(variant * PER_BATCH + position) % SERVICES}"
        return encode_request("logs", {"service.name": name}, map(record, range(position, BATCH, PER_BATCH)))

    return b"".join(map(resource, range(PER_BATCH)))


class Lines:
    def __init__(self, gib: float) -> None:
        self.batches = int(gib * 2**30 / len(template(0, 0, False)))
        self.begun = time.time_ns() - HOURS * 3600 * 10**9

    def batch(self, number: int) -> bytes:
        in_incident = 0.60 <= number / self.batches < 0.62
        errors = 25 if in_incident else int(number % 101 == 0)
        encoded = template(number % VARIANTS, errors, number % -(-self.batches // RARE_LINES) == 1)
        at = self.begun + number * HOURS * 3600 * 10**9 // self.batches
        encoded = encoded.replace(BLANK_TIME, at.to_bytes(8, "little")[2:]).replace(BLANK_TRACE, b"%08d" % number)
        return encoded.replace(b"order-" + BLANK_ORDER, b"order-%07d" % number)

    def send(self, port: int, path: str) -> None:
        for first in range(0, self.batches, 500):
            Sender([self.batch(number) for number in range(first, min(first + 500, self.batches))]).post(port, path)

    def queries(self) -> list[Query]:
        trace, order = f"{self.batches // 3:08}trace007", f"order-{self.batches // 3:07}123"
        trace_id, of_service = trace.encode().hex(), f'"service.name":="{SERVICE}"'
        errors = {"service": SERVICE, "level": "error"}, f"{of_service} severity_number:=17"
        warnings = {"service": SERVICE, "level": "warn"}, f"{of_service} severity_number:=13"
        return [
            Query("a trace by its ID", {"trace_id": trace_id}, f"trace_id:={trace_id}", trace),
            Query("errors of one service, the newest 200", *errors, limit=200),
            Query("errors of one service, all", *errors),
            Query("warnings of one service, which are in every block", *warnings),
            Query("a rare word", {"q": RARE_WORD}, RARE_WORD, RARE_WORD),
            Query("an order number", {"q": order}, f'"{order}"', order),
        ]


def victoria_logs(bin_dir: Path) -> System:
    return System("VictoriaLogs", installed(bin_dir, "BENCH_VICTORIALOGS"), "victorialogs", "in memory")


def files(directory: Path, pattern: str = "*") -> list[Path]:
    return sorted(path for path in directory.rglob(pattern) if path.is_file())


def size(paths: list[Path]) -> int:
    return sum(path.stat().st_size for path in paths)


def cold(directory: Path, rounds: int, search: Callable[[], int]) -> Row:
    """Runs a search several times, each after removing the directory's files from the page cache."""
    seconds, found = [], 0
    for _ in range(rounds):
        os.sync()
        for path in files(directory):
            if path.exists():
                with path.open("rb") as file:
                    os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        started = time.monotonic()
        found = search()
        seconds.append(time.monotonic() - started)
    return {"seconds": statistics.median(seconds), "found": found}


def pages(gateway: Server, query: Query) -> Iterator[int]:
    """Yields the number of lines of each page."""
    cursor, wanted = "", query.limit or 2**62
    while wanted:
        page = gateway.get(
            "/api/v1/search/logs", query.parameters | {"limit": min(wanted, 5000), "cursor": cursor}
        ).json()
        yield len(page["records"])
        cursor, wanted = page["next"], wanted - len(page["records"]) if page["searched"]["has_more"] else 0


def count(gateway: Server) -> int:
    parameters = {"by": "service,level", "from_ms": (time.time_ns() - COUNTED_NS) // 10**6, "step_ms": 300_000}
    return int(gateway.get("/api/v1/search/count", parameters).json()["total"]["count"])


def grep(directory: Path, word: str) -> int:
    command = "taskset", "-c", SUT_CORE, "env", "LC_ALL=C", "grep", "-ahoF", word, *files(directory, "*.seg")
    return len(run(*command).stdout.splitlines())


def cpu_of_searches(gateway: Server) -> tuple[float, float]:
    """Returns the CPU seconds of the threads that have ended, which are those of searches, and of the others."""
    # This is the ID of the clock that counts the CPU time of a process.
    total, others = time.clock_gettime(~gateway.child.pid << 3 | 2), scheduled_seconds(gateway)
    return total - others, others


def index_cost(stage: Stage, load: Callable[[], object]) -> float | None:
    """Returns the CPU of indexing the records of a load, as a share of that of receiving and delivering them.

    It is `None` if the load was too short to fill a segment.
    """

    def wait_for_index() -> None:
        def is_done() -> bool:
            names = {
                (task / "comm").read_text().strip() for task in Path(f"/proc/{stage.sut.child.pid}/task").iterdir()
            }
            sealed = files(stage.data / "gateway" / "logs", "*.seg")[:-1]
            newest = [path for path in sealed if path.stat().st_size > 2**20][-1:]
            return "search" not in names and all(files(stage.data, f"logs-{path.stem}.index") for path in newest)

        wait_for("the index", is_done, 600)

    def counters() -> tuple[float, ...]:
        wait_for_index()
        segments = files(stage.data / "gateway" / "logs", "*.seg")
        return *cpu_of_searches(stage.sut), size(segments[:-1]), size(segments)

    before = counters()
    load()
    index, others, indexed_bytes, stored_bytes = (after - earlier for after, earlier in zip(counters(), before))
    # The newest segment is not indexed yet, so the costs are compared for each byte.
    return index / indexed_bytes / (others / stored_bytes) if indexed_bytes else None


def under_load(stage: Stage, settings: Namespace, query: Query, searches: int) -> Row:
    done = Event()

    def search() -> None:
        while not done.is_set():
            any(done.is_set() for _ in pages(stage.sut, query))

    with ThreadPoolExecutor(SEARCHES) as pool:
        running = [pool.submit(search) for _ in range(searches)]
        try:
            row = measure_load(stage, settings, LOAD)
        finally:
            done.set()
        [future.result() for future in running]
    return row | {"searches": searches}


def first_searches(stage: Stage, queries: list[Query]) -> list[Row]:
    """Times the first search for a trace and that for an order number. Then it waits until the texts are indexed."""
    of_keys = {path: path.stat().st_mtime_ns for path in files(stage.data, "logs-*.index")}

    timings = []
    for query in (queries[0], queries[-1]):
        row = cold(stage.data, 1, lambda: sum(pages(stage.sut, query)))
        timings.append(row | {"query": f"{query.title}, the first time", "system": "bulkhead"})

    started = time.monotonic()
    wait_for("the index of texts", lambda: all(path.stat().st_mtime_ns > at for path, at in of_keys.items()), 600)
    waited = {"seconds": time.monotonic() - started, "found": 0}
    return [*timings, waited | {"query": "from then until all texts are indexed", "system": "bulkhead"}]


def measure_gateway(stage: Stage, settings: Namespace, lines: Lines) -> Row:
    port, queries = free_port(), lines.queries()
    sections: Json = {
        "storage": {"path": stage.data / "gateway", "max": "16GiB", "retain": {"logs": "1d"}},
        "receive": {"otlp": {"grpc": stage.grpc, "http": f"127.0.0.1:{port}"}},
        # The backlog of a backend that is down keeps the lines, even where the disk is too full for `retain`.
        "send": {"loki": {"sink": {"url": stage.start_sink().loki_url}, "down": {"url": f"http://{free_address()}"}}},
    }
    stage.start_sut(stage.gateway(**sections))

    def fill() -> None:
        lines.send(port, "/v1/logs")
        wait_for("the lines at the sink", lambda: stage.arrived() >= lines.batches * BATCH, 600)

    costs: list[Row] = [{"load": "the lines above, at saturation", "cpu": index_cost(stage, fill)}]
    wal_bytes = size(files(stage.data, "*.seg"))
    reset_peak(stage.sut)

    timings = first_searches(stage, queries)
    for query in queries:
        row = cold(stage.data, settings.rounds, lambda: sum(pages(stage.sut, query)))
        timings.append(row | {"query": query.title, "system": "bulkhead"})
        if word := query.text:
            by_grep = cold(stage.data, 1, lambda: grep(stage.data, word))
            expect_equal(f"the lines of {query.title}", row["found"], by_grep["found"])
            timings.append(by_grep | {"query": query.title, "system": "grep"})
    counted = cold(stage.data, settings.rounds, lambda: count(stage.sut))
    expect_equal("the counted lines", counted["found"], lines.batches * BATCH)
    timings.append(counted | {"query": COUNT_TITLE, "system": "bulkhead"})
    peak_mib = memory(stage.sut)["VmHWM"]
    disk = size(files(stage.data, "*.index")) / wal_bytes

    scan = Query("a scan", FULL_SCAN, "")
    latencies: list[Row] = []
    quiet = index_cost(stage, lambda: latencies.append(under_load(stage, settings, scan, 0)))
    costs.append({"load": LOADS["50k"][0], "cpu": quiet})
    latencies.append(under_load(stage, settings, scan, SEARCHES))
    costs = [cost | {"disk": disk} for cost in costs if cost["cpu"] is not None]
    return {"timings": timings, "costs": costs, "latencies": latencies, "bytes": wal_bytes, "peak_mib": peak_mib}


def measure_victoria_logs(stage: Stage, settings: Namespace, lines: Lines) -> Row:
    port = free_port()
    flags = f"-httpListenAddr=127.0.0.1:{port}", f"-storageDataPath={stage.data}", "-insert.maxQueueDuration=5m"
    stage.start_sut(Server(stage.binary, stage.directory, *flags, port=port))

    def search(logsql: str, limit: int | None = None) -> list[Row]:
        response = stage.sut.get("/select/logsql/query", {"query": logsql} | ({"limit": limit} if limit else {}))
        return [json.loads(line) for line in response.body.splitlines()]

    lines.send(port, "/insert/opentelemetry/v1/logs")
    request(stage.sut.url("/internal/force_flush"))
    wait_for("the lines", lambda: search("* | count() as lines")[0]["lines"] == str(lines.batches * BATCH), 120)
    merges = "vl_active_merges"
    wait_for("the end of the merges", lambda: stage.sut.metric(merges) == 0, 600)
    reset_peak(stage.sut)
    timings = [
        cold(stage.data, settings.rounds, lambda: len(search(query.logsql, query.limit)))
        | {"query": query.title, "system": stage.system.name}
        for query in lines.queries()
    ]
    stats = '_time:6h | stats by (_time:5m, "service.name", severity_number) count() as lines'
    counted = cold(stage.data, settings.rounds, lambda: sum(int(row["lines"]) for row in search(stats)))
    timings.append(counted | {"query": COUNT_TITLE, "system": stage.system.name})
    return {"timings": timings, "bytes": size(files(stage.data)), "peak_mib": memory(stage.sut)["VmHWM"]}
