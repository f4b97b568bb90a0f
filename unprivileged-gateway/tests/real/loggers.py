"""Runs real programs with their usual loggers, and returns the events that they wrote.

The programs are in `writers`. Each runs in its own directory, where both of its outputs go to the file `log`. Before
each event it appends a line to the file `events`: the Unix time in milliseconds, the size of `log`, the level, and the
words `timed` and `traced` if the event has a time or the trace ID. An event ends where the next one begins, so no log
is parsed here. For the servers, this module writes those lines. What precedes the first event is ignored.
"""

import os
import shutil
import signal
import subprocess
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import Self

import pytest
from testkit.checks import expect, wait_for
from testkit.net import free_port, request
from testkit.process import ENVIRONMENT, Server, output, run

from .nginx import COMMON_HTTP, COMMON_MAIN
from .records import SECOND, now
from .stage import download, tool

MILLISECOND = SECOND // 1000
TRACE_ID, SPAN_ID = "7c1e5a90d3b24f68a1c0e9d47b35f826", "3f9a61c2e07d48b5"
DEBIAN_PYTHON = "/usr/bin/python3"
# Many loggers write the local time without a zone. In UTC, a gateway that ignores the local zone would pass.
IN_ZONE = ("env", "TZ=Europe/Vienna")


@dataclass(frozen=True)
class Event:
    """`level` is a value of `detected_level`, `crash` for an uncaught error, or `none`."""

    text: str
    level: str
    # The Unix times in nanoseconds that the event may have. It is empty if the logger writes no time.
    times: range
    trace_id: str


class Log:
    """The output of one program. `resolution` is that of its times, in nanoseconds."""

    def __init__(self, parent: Path, name: str, resolution: int = MILLISECOND) -> None:
        self.name, self.resolution = name, resolution
        self.directory = parent / name
        self.directory.mkdir()
        self.file, self.announcements = self.directory / "log", self.directory / "events"
        self.file.touch()
        self.announcements.touch()
        self.events: list[Event] = []

    def announce(self, event: str) -> None:
        with self.announcements.open("a") as file:
            print(now() // MILLISECOND, self.file.stat().st_size, event, file=file)

    def close(self) -> Self:
        self.announce("end")
        text = self.file.read_bytes()
        announced = [line.split() for line in self.announcements.read_text().splitlines()]
        for (began, start, level, *has), (ended, end, *_) in pairwise(announced):
            earliest = int(began) * MILLISECOND // self.resolution * self.resolution
            times = range(earliest, (int(ended) + 1) * MILLISECOND) if "timed" in has else range(0)
            written = text[int(start) : int(end)].decode()
            self.events.append(Event(written, level, times, TRACE_ID if "traced" in has else ""))
        expect(self.events and all(event.text for event in self.events), f"{self.name} wrote: {text[-900:]!r}")
        return self

    def run(self, *command: object) -> Self:
        """The exit code is ignored, because most of the programs end with a crash."""
        words = list(map(str, [*IN_ZONE, f"TRACE_ID={TRACE_ID}", f"SPAN_ID={SPAN_ID}", *command]))
        with self.file.open("ab") as file:
            subprocess.run(words, cwd=self.directory, env=ENVIRONMENT, stdout=file, stderr=file, timeout=120)
        return self.close()


def python(work: Path) -> Iterator[Log]:
    for style in ("default", "asctime", "traced"):
        yield Log(work, f"python-{style}").run(tool("python3"), work / "shop.py", style)


def java(work: Path) -> Iterator[Log]:
    output(tool("javac"), "Plain.java", cwd=work)
    yield Log(work, "java-util-logging", SECOND).run(tool("java"), "-Duser.language=en", "-cp", work, "Plain")
    download(tool("mvn"), "-B", "-q", "dependency:copy-dependencies", "-DoutputDirectory=jars", cwd=work)
    classes = f"{work}:{work}/jars/*"
    output(tool("javac"), "-cp", classes, "Spring.java", cwd=work)
    spring = [tool("java"), "-cp", classes, "Spring", "--spring.application.name=shop"]
    # Micrometer Tracing sets this property when it is on the class path.
    yield Log(work, "spring-boot").run(*spring, "--logging.expect-correlation-id=true")
    for style in ("ecs", "logstash"):
        yield Log(work, f"spring-boot-{style}").run(*spring, f"--logging.structured.format.console={style}")


def node(work: Path) -> Iterator[Log]:
    download(tool("npm"), "install", "--no-audit", "--no-fund", cwd=work)
    yield Log(work, "node-pino").run(tool("node"), work / "shop.mjs")


def go(work: Path) -> Iterator[Log]:
    output(tool("go"), "build", "-o", "shop-go", "shop.go", cwd=work)
    yield Log(work, "go-log", SECOND).run(work / "shop-go", "log")
    for style in ("text", "json"):
        yield Log(work, f"go-slog-{style}").run(work / "shop-go", style)


def zap(work: Path) -> Iterator[Log]:
    download(tool("go"), "build", "-mod=mod", "-o", "../shop-zap", cwd=work / "zap")
    for style in ("production", "development"):
        yield Log(work, f"go-zap-{style}").run(work / "shop-zap", style)


def flask(work: Path) -> Iterator[Log]:
    # Debian's Flask is installed only for Debian's Python.
    if not Path(DEBIAN_PYTHON).exists() or run(DEBIAN_PYTHON, "-c", "import flask").returncode:
        pytest.skip("python3-flask is not installed")
    yield Log(work, "flask", SECOND).run(DEBIAN_PYTHON, work / "flask_shop.py")


def php(work: Path) -> Iterator[Log]:
    settings = ["log_errors=1", "display_errors=0", "error_log=log", "date.timezone=America/New_York"]
    yield Log(work, "php", SECOND).run(tool("php"), "-n", *(f"-d{one}" for one in settings), work / "shop.php")


def redis(work: Path) -> Iterator[Log]:
    log, port = Log(work, "redis"), free_port()
    server = Server(tool("redis-server"), log.directory, "--bind", "127.0.0.1", "--port", port, port=port)
    server.stdout = log.file
    client = [tool("redis-cli"), "-p", port]
    with server.start(*IN_ZONE):
        wait_for("Redis", lambda: server.expect_running() and run(*client, "PING").returncode == 0)
        for level, number in (("info", "redis.LOG_NOTICE"), ("warn", "redis.LOG_WARNING")):
            log.announce(f"{level} timed")
            output(*client, "EVAL", f"redis.log({number}, 'the ERROR count is {level}')", 0)
        yield log.close()


def ruby(work: Path) -> Iterator[Log]:
    yield Log(work, "ruby").run(tool("ruby"), work / "shop.rb")


def rust(work: Path) -> Iterator[Log]:
    output(tool("rustc"), "--edition=2021", "-g", "-o", "shop-rust", "shop.rs", cwd=work)
    yield Log(work, "rust").run("RUST_BACKTRACE=0", work / "shop-rust")
    yield Log(work, "rust-backtrace").run("RUST_BACKTRACE=1", work / "shop-rust")


def dotnet(work: Path) -> Iterator[Log]:
    offline = ["env", "DOTNET_CLI_TELEMETRY_OPTOUT=1", "DOTNET_CLI_WORKLOAD_UPDATE_NOTIFY_DISABLE=1"]
    offline += ["DOTNET_GENERATE_ASPNET_CERTIFICATE=false", "DOTNET_SYSTEM_GLOBALIZATION_INVARIANT=1", tool("dotnet")]
    output(*offline, "build", "shop.csproj", "--source", work, "--disable-build-servers", "-o", "built", cwd=work)
    yield Log(work, "dotnet").run(*offline, work / "built" / "shop.dll")


def nginx(work: Path) -> Iterator[Log]:
    access, errors = Log(work, "nginx-access", SECOND), Log(work, "nginx-error", SECOND)
    program = os.environ.get("BULKHEAD_NGINX_BIN") or tool("nginx")
    server = Server(program, work / "nginx", "-p", work / "nginx", "-c", "nginx.conf", "-e", "stderr")
    (server.directory / "nginx.conf").write_text(f"""
        {COMMON_MAIN} error_log {errors.file} warn;
        http {{
            {COMMON_HTTP} access_log {access.file};
            server {{
                listen 127.0.0.1:{server.port};
                location /orders {{ return 200; }}
                location /payments {{ proxy_pass http://127.0.0.1:{free_port()}; }}
                location /stock {{ set $unset $unset; return 200; }}
            }}
        }}""")
    server.stop_signal = signal.SIGTERM
    with server.start(*IN_ZONE):
        server.wait_ready()
        levels = {"/orders?id=17": "", "/missing.png": "error", "/stock": "warn", "/payments": "error"}
        for path, level in levels.items():
            size = access.file.stat().st_size
            access.announce("none timed")
            if level:
                errors.announce(f"{level} timed")
            request(server.url(path))
            wait_for("nginx to log the request", lambda: access.file.stat().st_size > size, interval=0.01)
    yield access.close()
    yield errors.close()


def postgresql(work: Path) -> Iterator[Log]:
    log, data = Log(work, "postgresql"), work / "postgresql" / "data"
    data.mkdir()
    user: list[str] = []
    # PostgreSQL refuses to run as root.
    if os.geteuid() == 0:
        shutil.chown(data, "nobody")
        user = ["setpriv", "--reuid=nobody", "--regid=65534", "--clear-groups"]
    output(*user, *IN_ZONE, tool("initdb"), "--no-sync", "--no-locale", "-A", "trust", "-U", "shop", data, cwd=work)
    port = free_port()
    server = Server(tool("postgres"), log.directory, "-D", data, "-h", "127.0.0.1", "-p", port, "-k", "", port=port)
    server.log, server.stop_signal = log.file, signal.SIGQUIT
    psql = [tool("psql"), "-X", "-h", "127.0.0.1", "-p", port, "-U", "shop", "postgres", "-c"]
    statements = [
        ("error", "INSERT INTO orders\nVALUES (17),\n       (17)"),
        ("warn", "COMMIT"),
        ("error", "SELECT lower(id)\nFROM orders"),
        ("error", "DO $$\nBEGIN\n\n  PERFORM 1 / 0;\nEND $$"),
        ("fatal", "SELECT pg_terminate_backend(pg_backend_pid())"),
    ]
    with server.start(*user, *IN_ZONE):
        wait_for("PostgreSQL", lambda: server.expect_running() and run(*psql, "SELECT 1").returncode == 0)
        output(*psql, "CREATE TABLE orders (id int PRIMARY KEY)")
        log.announce("info timed")
        output(*psql, "SET log_statement = 'all'", "-c", "SELECT id\nFROM orders\nWHERE id > 16\nORDER BY id")
        for level, statement in statements:
            log.announce(f"{level} timed")
            run(*psql, statement)
        yield log.close()


Runtime = Callable[[Path], Iterator[Log]]
# These take a second, and need nothing that `make test-all` does not install anyway.
QUICK: list[Runtime] = [python, nginx]
RUNTIMES: list[Runtime] = [*QUICK, java, node, go, zap, flask, php, ruby, rust, dotnet, postgresql, redis]
