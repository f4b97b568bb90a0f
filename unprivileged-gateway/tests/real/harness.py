"""Processes, ports and waiting: what every scenario needs.

Everything listens on 127.0.0.1 and writes below the folder of its scenario. Processes end with the `with` block that started them.
"""

import json
import os
import signal
import socket
import subprocess
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, Self, TypeVar
from urllib.parse import urlencode

T = TypeVar("T")
Json = Any

# Neither a proxy of this machine's environment nor a usage report gets between the programs.
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class Failed(Exception):
    """What the scenario expects did not happen."""


def expect(what: str, found: object, wanted: object) -> None:
    if found != wanted:
        raise Failed(f"{what}: {found!r} instead of {wanted!r}")


def wait_for(what: str, probe: Callable[[], T | None], seconds: float = 60) -> T:
    """The first result of `probe` that is true. An error of the connection counts as no result."""
    end = time.monotonic() + seconds
    last = ""
    while time.monotonic() < end:
        try:
            result = probe()
            if result:
                return result
            last = repr(result)
        except (OSError, ValueError) as error:
            last = str(error)
        time.sleep(0.1)
    raise Failed(f"{what}: not within {seconds:.0f} s (last: {last[:300]})")


def wait_equal(what: str, probe: Callable[[], object], wanted: object, seconds: float = 60) -> None:
    """Waits until `probe` gives `wanted`; an error of the connection counts as another value."""
    end = time.monotonic() + seconds
    last: object = None
    while time.monotonic() < end:
        try:
            last = probe()
        except (OSError, ValueError) as error:
            last = error
        if last == wanted:
            return
        time.sleep(0.1)
    raise Failed(f"{what}: {str(last)[:300]} instead of {str(wanted)[:300]} after {seconds:.0f} s")


PORTS_IN_USE: set[int] = set()


def free_port() -> int:
    """No port is returned twice: a server may bind its port long after it was chosen."""
    while True:
        with socket.socket() as listener:
            listener.bind(("127.0.0.1", 0))
            port: int = listener.getsockname()[1]
            if port not in PORTS_IN_USE:
                PORTS_IN_USE.add(port)
                return port


@dataclass
class Answer:
    status: int
    body: bytes

    def json(self) -> Json:
        return json.loads(self.body)

    def text(self) -> str:
        return self.body.decode(errors="replace")


def call(
    port: int, path: str, body: bytes | None = None, headers: Mapping[str, str] | None = None, seconds: float = 30
) -> Answer:
    request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", data=body, headers=dict(headers or {}))
    try:
        with OPENER.open(request, timeout=seconds) as answer:
            return Answer(answer.status, answer.read())
    except urllib.error.HTTPError as error:
        return Answer(error.code, error.read())


class Process:
    """A program with a folder of its own, which can be killed and started again."""

    def __init__(self, program: Path, folder: Path) -> None:
        self.program, self.folder = program, folder
        self.log = folder / "log"
        self.child: subprocess.Popen[bytes] | None = None
        folder.mkdir(parents=True, exist_ok=True)

    def arguments(self) -> list[str]:
        """Writes the configuration and names it. Called at each start."""
        raise NotImplementedError

    def is_ready(self) -> bool:
        raise NotImplementedError

    def start(self) -> Self:
        command = [str(self.program), *self.arguments()]
        with self.log.open("ab") as log:
            self.child = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=self.folder, env=ENVIRONMENT
            )
        return self

    def wait_ready(self, seconds: float = 180) -> Self:
        def ready() -> bool:
            if self.child is not None and self.child.poll() is not None:
                raise Failed(f"{self.program} ended with {self.child.returncode}: {self.last_words()}")
            return self.is_ready()

        wait_for(f"{self.program.name} is ready", ready, seconds)
        return self

    def end(self, how: signal.Signals = signal.SIGKILL) -> None:
        if self.child is not None:
            self.child.send_signal(how)
            try:
                self.child.wait(60)
            except subprocess.TimeoutExpired:
                self.child.kill()
                self.child.wait()
            self.child = None

    def last_words(self, size: int = 600) -> str:
        return self.log.read_text(errors="replace")[-size:].strip()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.end()


class Server(Process):
    """A backend. `tenant` lets scenarios with different limits share one process."""

    name = ""
    ready = "/ready"

    def __init__(self, program: Path, folder: Path) -> None:
        super().__init__(program, folder)
        self.port = free_port()

    def is_ready(self) -> bool:
        return call(self.port, self.ready).status == 200

    def get(self, path: str, query: Mapping[str, object] | None = None, tenant: str = "") -> Answer:
        """The response to a GET request. Raises `ValueError` unless its status is 200."""
        answer = call(
            self.port, f"{path}?{urlencode(query or {})}", headers={"X-Scope-OrgID": tenant} if tenant else {}
        )
        if answer.status != 200:
            raise ValueError(f"HTTP {answer.status} from {path}: {answer.text()[:200]}")
        return answer

    def fetch(self, path: str, query: Mapping[str, object] | None = None, tenant: str = "") -> Json:
        return self.get(path, query, tenant).json()

    def metric(self, name: str, *labels: str) -> float:
        return metric(self.port, name, *labels)


def metric(port: int, name: str, *labels: str) -> float:
    """The sum of a metric's samples whose labels hold all these texts."""
    total = 0.0
    for line in call(port, "/metrics").text().splitlines():
        series, _, value = line.rpartition(" ")
        if series.split("{")[0] == name and all(label in series for label in labels):
            total += float(value)
    return total


class Gateway(Process):
    """The gateway with OTLP over HTTP, one destination or more, and its API."""

    def __init__(
        self, program: Path, folder: Path, send: Mapping[str, Json], more: Mapping[str, Json] | None = None
    ) -> None:
        super().__init__(program, folder)
        self.http, self.otlp = free_port(), free_port()
        self.config: dict[str, Json] = {
            "storage": {"path": str(folder / "data"), "max": "1GiB"},
            "http": {"listen": f"127.0.0.1:{self.http}", "auth": "none"},
            "receive": {"otlp": {"http": f"127.0.0.1:{self.otlp}"}},
            "send": send,
            **(more or {}),
        }

    def write_config(self) -> str:
        file = self.folder / "gateway.yaml"
        file.write_text(json.dumps(self.config, indent=1, ensure_ascii=False))  # JSON is YAML
        return str(file)

    def arguments(self) -> list[str]:
        return ["run", "-c", self.write_config()]

    def reload(self) -> None:
        """Applies the changes of `config`."""
        self.write_config()
        answer = call(self.http, "/-/reload", b"")
        expect(f"the status of the reload ({answer.text()[:300]})", answer.status, 200)

    def command(self, *words: str) -> subprocess.CompletedProcess[str]:
        """Runs `gateway WORDS` with this configuration."""
        command = [str(self.program), *words, "-c", self.write_config()]
        return subprocess.run(command, capture_output=True, text=True, timeout=120, env=ENVIRONMENT, check=False)

    def is_ready(self) -> bool:
        return call(self.http, "/-/ready").status == 200

    def offer(self, signal: str, request: bytes) -> Answer:
        return call(self.otlp, f"/v1/{signal}", request, {"Content-Type": "application/x-protobuf"})

    def accept(self, signal: str, request: bytes) -> None:
        answer = self.offer(signal, request)
        if answer.status != 200:
            raise Failed(f"the gateway refused {signal}: HTTP {answer.status}: {answer.text()[:300]}")

    def ingest(self, service: str, push: tuple[bytes, str]) -> None:
        """A profile as Pyroscope's SDKs push it."""
        seconds = int(time.time())
        query = urlencode(
            {"name": service, "from": seconds - 10, "until": seconds, "spyName": "gospy", "sampleRate": 100}
        )
        answer = call(self.otlp, f"/ingest?{query}", push[0], {"Content-Type": push[1]})
        expect("answer of /ingest", answer.status, 200)

    def destination(self, name: str) -> Json:
        """The entry of `/api/v1/status`; `name` is KIND/NAME."""
        for row in call(self.http, "/api/v1/status").json()["destinations"]:
            if f"{row['kind']}/{row['name']}" == name:
                return row
        raise Failed(f"{name} is not in the status")

    def counts(self, name: str) -> tuple[int, int, int]:
        """Records sent, quarantined, waiting."""
        row = self.destination(name)
        return row["sent"], row["quarantined"], row["waiting"]["records"]

    def quarantine(self) -> list[Json]:
        items: list[Json] = call(self.http, "/api/v1/wal/quarantine?limit=1000").json()["items"]
        return items

    def metric(self, name: str, *labels: str) -> float:
        return metric(self.http, name, *labels)


class Target:
    """A program that is scraped. `page` gives body and content type for a path, and is called at each scrape."""

    def __init__(self, page: Callable[[str], tuple[bytes, str]]) -> None:
        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                body, kind = page(self.path)
                self.send_response(200)
                self.send_header("Content-Type", kind)
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, *_: object) -> None:
                pass

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.address = f"127.0.0.1:{self.server.server_port}"
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.server.shutdown()
        self.server.server_close()


class Application:
    """The process of `application.py`. Without `periodic` it exports metrics only at the end of each round."""

    def __init__(self, endpoint: str, python: Path, log: Path, periodic: bool = True) -> None:
        script = Path(__file__).with_name("application.py")
        command = [str(python), str(script), endpoint, "1000" if periodic else "inf"]
        with log.open("wb") as errors:
            self.child = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors, text=True, env=ENVIRONMENT
            )

    def begin(self, orders: int) -> None:
        assert self.child.stdin is not None
        self.child.stdin.write(f"{orders}\n")
        self.child.stdin.flush()

    def finish(self) -> int:
        """Orders served so far, once the gateway has accepted everything about them."""
        assert self.child.stdout is not None
        output = self.child.stdout.readline().split()
        if len(output) != 2 or output[1] != "True":
            raise Failed(f"the SDK did not deliver: {output}")
        return int(output[0])

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.child.kill()
        self.child.wait()
