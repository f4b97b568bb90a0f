"""The numbered log lines of small boxes, and a backend that records what arrives from each box."""

import random
import re
import threading
from collections import Counter, defaultdict
from collections.abc import Iterable
from datetime import UTC, datetime

from testkit.backend import Backend
from testkit.net import Request, Response
from testkit.otlp import encode_request, log_record

PROTOBUF = {"Content-Type": "application/x-protobuf"}
LINE_ID = re.compile(r" box=(\S+) n=(\d+) .* trace=[0-9a-f]{16}$")
ROUTES = ("basket", "article", "receipt")
# A scrape maps the labels of each series to its value.
Scrape = dict[tuple[tuple[str, str], ...], float]


def line(rng: random.Random, box: str, number: int) -> str:
    """Returns an access log's line of about 142 bytes. Its random fields have about 12 bytes of entropy."""
    now = datetime.now(UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
    status = 200 if rng.random() < 0.9 else 404
    request = f"route=/v1/{rng.choice(ROUTES)}/{rng.randrange(10_000)} status={status} took_ms={rng.randrange(300)}"
    return f'{now} level=info msg="request served" box={box} n={number} {request} trace={rng.getrandbits(64):016x}'


def otlp_request(lines: Iterable[str], unix_ns: int) -> bytes:
    return encode_request("logs", {"service.name": "shop"}, [log_record(one, unix_ns) for one in lines])


class BoxBackend(Backend):
    """Indexes what arrives. A line belongs to the box that it names, and a sample to its `job`."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.lines: dict[str, Counter[int]] = defaultdict(Counter)
        self.samples: dict[str, dict[int, Scrape]] = defaultdict(lambda: defaultdict(dict))
        super().__init__()
        self.loki_url, self.remote_write_url = f"{self.url}/loki/api/v1/push", f"{self.url}/api/v1/write"

    def respond(self, request: Request) -> Response:
        with self.lock:
            response = super().respond(request)
            for found in filter(None, (LINE_ID.search(entry.text) for entry in self.entries)):
                self.lines[found[1]][int(found[2])] += 1
            for one in self.series("/api/v1/write"):
                self.samples[one.labels.get("job", "")][one.time][tuple(one.labels.items())] = one.value
            self.entries, self.pushes = [], []
        return response

    def arrivals(self, box: str) -> Counter[int]:
        """Returns how often each number has arrived."""
        with self.lock:
            return self.lines[box].copy()

    def sample_count(self, job: str) -> int:
        with self.lock:
            return sum(map(len, self.samples[job].values()))

    def scrapes(self, job: str) -> dict[int, Scrape]:
        """Returns the scrapes by their Unix time in milliseconds, oldest first."""
        with self.lock:
            return {unix_ms: dict(scrape) for unix_ms, scrape in sorted(self.samples[job].items())}
