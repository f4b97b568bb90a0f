"""Starts the system under test on one core, and the load generator and the sink on another."""

import json
import os
import re
import shutil
import signal
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

from testkit.checks import Failed, expect, expect_equal
from testkit.net import Json, free_address, free_port
from testkit.process import Process, Server, run
from testkit.programs import Gateway, Sink, write_json

P = TypeVar("P", bound=Process)
Row = dict[str, Json]

SUT_CORE, LOAD_CORE = 0, 1
# The probe's user may be unable to reach the project's directory. Nix's sandbox has no /var/tmp.
SHARED_TMP = "/var/tmp" if os.path.isdir("/var/tmp") else None
# These systems are the gateway with additional keys of `storage`.
VARIANTS: dict[str, Json] = {
    "bulkhead, storage.compress": {"compress": True},
    "bulkhead, commit_window 80ms": {"commit_window": "80ms"},
}
# This system is the gateway without the settings for searches and the web UI.
FORWARDING = "bulkhead, forwarding only"
PACKAGE_CONFIG = Path(__file__).resolve().parents[3] / "packaging/deb/gateway.yaml"
# This system is another build of the gateway, which shows the effect of a change within one run.
EARLIER = "bulkhead, earlier build"
ALLOY_CONFIG = """\
otelcol.receiver.otlp "in" {
  grpc { endpoint = "%s" }
  output { logs = [otelcol.processor.batch.b.input] }
}
otelcol.processor.batch "b" { output { logs = [otelcol.exporter.loki.l.input] } }
otelcol.exporter.loki "l" { forward_to = [loki.write.w.receiver] }
loki.write "w" { endpoint { url = "%s" } }
"""


@dataclass
class System:
    """A program to measure. `durability` describes where a record is when it is acknowledged."""

    name: str
    binary: Path | None
    kind: str
    durability: str


def installed(bin_dir: Path, name: str) -> Path | None:
    """Returns the program in `bin_dir` or, for a name in upper case, the one that this environment variable names."""
    if not name.isupper():
        return bin_dir / name if (bin_dir / name).exists() else None
    if path := os.environ.get(name):
        expect(os.access(path, os.X_OK), f"{name}={path} is not an executable file")
    return Path(path) if path else None


def package_setting(key: str) -> dict[str, str]:
    """Returns a map of the package's configuration that is written on one line."""
    found = re.search(rf"^ *{key}: {{(.*)}}$", PACKAGE_CONFIG.read_text(), re.MULTILINE)
    if not found:
        raise Failed(f"{PACKAGE_CONFIG} has no line `{key}: {{ ... }}`; adapt the benchmark to its new form")
    return dict(re.findall(r"(\w+): (\w+)", found[1]))


def as_installed(sections: Json) -> Json:
    """Adds the package's settings that cost time for each record: retention with its index, and the local view."""
    storage = {"retain": package_setting("retain"), **sections["storage"]}
    return {"local_view": package_setting("local_view"), **sections, "storage": storage}


def collectors(bin_dir: Path) -> list[System]:
    ours = ("bulkhead", FORWARDING, *VARIANTS)
    return [
        *(System(name, installed(bin_dir, "gateway"), "ours", "synced") for name in ours),
        System(EARLIER, installed(bin_dir, "BENCH_EARLIER"), "ours", "synced"),
        System("Alloy", installed(bin_dir, "BENCH_ALLOY"), "alloy", "in memory"),
        System("otelcol", installed(bin_dir, "BENCH_OTELCOL"), "otelcol", "in memory"),
        System("otelcol, file queue", installed(bin_dir, "BENCH_OTELCOL"), "otelcol", "synced"),
        System("rotel", installed(bin_dir, "BENCH_ROTEL"), "rotel", "in memory"),
    ]


def otelcol_config(
    directory: Path, receivers: Json, exporter: Json, queue: Path | None = None, signal: str = "logs"
) -> Path:
    """With a directory for the queue, the Collector syncs each request before it responds, as the gateway does."""
    pipeline = {"receivers": list(receivers), "processors": ["batch"], "exporters": ["otlphttp"]}
    sections: Json = {
        "receivers": receivers,
        "processors": {"batch": {}},
        "exporters": {"otlphttp": exporter},
        "service": {"telemetry": {"metrics": {"level": "none"}}, "pipelines": {signal: pipeline}},
    }
    if queue:
        # The batch processor would acknowledge from memory, so the exporter batches behind its queue instead.
        pipeline["processors"], sections["service"]["extensions"] = [], ["file_storage"]
        sections["extensions"] = {"file_storage": {"directory": queue, "create_directory": True, "fsync": True}}
        exporter["sending_queue"] = {"storage": "file_storage", "block_on_overflow": True, "batch": {}}
    return write_json(directory / "config", sections)


def rotel_arguments(grpc: str, sink: Sink) -> list[object]:
    receivers = ["--otlp-grpc-endpoint", grpc, "--otlp-http-endpoint", free_address()]
    exporter = ["--otlp-exporter-protocol", "grpc", "--otlp-exporter-endpoint", f"http://{sink.otlp_grpc}"]
    return ["start", *receivers, "--exporter", "otlp", *exporter]


class Stage(ExitStack):
    """The processes of one round. They are stopped, and their data is deleted, when the `with` block is left."""

    sut: Server
    sink: Sink

    def __init__(self, system: System, directory: Path, loadgen: Path) -> None:
        super().__init__()
        assert system.binary
        self.system, self.binary, self.directory, self.loadgen = system, system.binary, directory, loadgen
        self.data, self.grpc_port, self.first_sender = directory / "data", free_port(), 0
        self.grpc = f"127.0.0.1:{self.grpc_port}"
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir(parents=True)
        self.callback(shutil.rmtree, self.data, ignore_errors=True)

    def start(self, process: P, core: int | str, *wrapper: object) -> P:
        process.stop_signal = signal.SIGTERM
        self.enter_context(process)
        return process.start(*wrapper, "taskset", "-c", core, "env", f"GOMAXPROCS={len(str(core).split(','))}")

    def start_sink(self, *flags: str) -> Sink:
        self.sink = self.start(Sink(self.loadgen, self.directory, *flags), LOAD_CORE).wait_ready()
        return self.sink

    def start_sink_for_otelcol(self, *flags: str) -> Json:
        """Returns the settings of the exporter. By default, the collector drops what it cannot send in time."""
        endpoint = f"http://{self.start_sink(*flags).otlp_http}"
        return {"endpoint": endpoint, "compression": "none", "sending_queue": {"block_on_overflow": True}}

    def arrived(self) -> int:
        """Returns the number of entries at the sink, including repeated ones."""
        return sum(listener["records"] for listener in self.sink.get("/report").json()["doors"].values())

    def verify_sink(self, numbered: int, entries: int, text_bytes: int) -> None:
        """Checks that the sink has this many entries, of which `numbered` have different IDs."""
        report = self.sink.get("/report").json()
        (listener,) = report["doors"].values()
        found, expected = (report["unique"], report["duplicates"], listener["records"]), (numbered, 0, entries)
        expect_equal("unique, repeated and all entries", found, expected)
        # The sink counts only Loki's bytes.
        expect_equal("bytes of text", listener["line_bytes"], text_bytes if self.system.kind == "ours" else 0)

    def start_sut(self, server: Server) -> None:
        self.sut = self.start(server, SUT_CORE).wait_ready(30)

    def gateway(self, name: str = "gateway", storage_max: str = "16GiB", **sections: Json) -> Gateway:
        storage = {"path": self.data / name, "max": storage_max, **VARIANTS.get(self.system.name, {})}
        receive = {"otlp": {"grpc": self.grpc, "http": "off"}}
        sections = {"storage": storage, "receive": receive, **sections}

        if self.system.name != FORWARDING:
            sections = as_installed(sections)
        return Gateway(self.binary, self.directory / name, **sections)

    def start_collector(self, otlp_compression: str | None = None, signal: str = "logs", **options: Json) -> None:
        """Starts a sink, and the system with an OTLP/gRPC receiver. With a compression, the gateway sends OTLP."""
        sink, config = self.start_sink(), self.directory / "config"
        otlp = {"endpoint": f"http://{sink.otlp_http}", "compression": otlp_compression or "none"}
        arguments: list[object]
        match self.system.kind:
            case "ours":
                by_otlp = {"otlp": {"sink": {**otlp, "protocol": "http"}}}
                send = by_otlp if otlp_compression else {"loki": {"sink": {"url": sink.loki_url}}}
                return self.start_sut(self.gateway(send=send, **options))
            case "alloy":
                config.write_text(ALLOY_CONFIG % (self.grpc, sink.loki_url))
                listen = f"--server.http.listen-addr={free_address()}"
                arguments = ["run", "--disable-reporting", listen, f"--storage.path={self.data}", config]
            case "otelcol":
                receiver = {"otlp": {"protocols": {"grpc": {"endpoint": self.grpc}}}}
                queue = self.data if self.system.durability == "synced" else None
                arguments = ["--config", otelcol_config(self.directory, receiver, otlp, queue, signal)]
            case _:
                arguments = rotel_arguments(self.grpc, sink)
        self.start_sut(Server(self.binary, self.directory, *arguments, port=self.grpc_port))

    def load(self, flags: str, *wrapper: object) -> Process:
        """Starts `loadgen run`, with sender numbers that no earlier load has used."""
        self.first_sender += 100
        arguments = f"run --endpoint grpc://{self.grpc} --first-sender {self.first_sender} {flags}"
        return self.generate(arguments, *wrapper)

    def generate(self, arguments: str, *wrapper: object) -> Process:
        name = f"load-{self.first_sender}"
        generator = Process(self.loadgen, self.directory, *arguments.split(), "--out", f"{name}.ledger", name=name)
        return self.start(generator, LOAD_CORE, *wrapper)

    def verify(self, load: Process, seconds: int) -> Json:
        """Compares a load's acknowledged records with those at the sink. Exit code 3 means that some are missing."""
        ledger = self.directory / f"{load.name}.ledger"
        result = run(self.loadgen, "verify", "--ledger", ledger, "--report", self.sink.url(), "--wait", seconds)
        expect(result.returncode in (0, 3), f"cannot verify the records: {result.stderr.strip()}")
        return json.loads(result.stdout)
