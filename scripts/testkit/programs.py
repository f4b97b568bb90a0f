"""The programs that several test suites start. Configurations are written as JSON, which is valid YAML."""

import json
import os
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path

from .checks import Failed
from .net import Json, free_address, free_port, request
from .process import Process, Server, run


def write_json(path: Path, value: Json) -> Path:
    path.write_text(json.dumps(value, ensure_ascii=False, default=str))
    return path


class Gateway(Server):
    """A gateway whose API needs no token, and which receives OTLP over HTTP at `otlp_url`.

    `sections` replace the sections of the configuration that have the same name, and `None` removes one.
    """

    ready_path = "/-/ready"

    def __init__(self, program: Path, directory: Path, **sections: Json) -> None:
        super().__init__(program, directory)
        otlp = free_address()
        self.otlp_url = f"http://{otlp}"
        defaults = {
            "storage": {"path": directory / "data", "max": "1GiB"},
            "http": {"listen": f"127.0.0.1:{self.port}", "auth": "none"},
            "receive": {"otlp": {"http": otlp}},
        }
        self.config: Json = {name: section for name, section in (defaults | sections).items() if section is not None}

    def write_config(self) -> Path:
        return write_json(self.directory / "gateway.yaml", self.config)

    def arguments(self) -> Sequence[object]:
        return ["run", *self.flags, "-c", self.write_config()]

    def reload(self) -> None:
        """Applies the changes that were made to `config`."""
        self.write_config()
        self.post("/-/reload")

    def command(self, *words: str) -> subprocess.CompletedProcess[str]:
        """Runs `gateway WORDS` with this configuration."""
        return run(self.program, *words, "-c", self.write_config())

    def status(self) -> Json:
        return self.get("/api/v1/status").json()

    def destination(self, name: str) -> Json:
        """Returns the status of the destination KIND/NAME."""
        for row in self.status()["destinations"]:
            if f"{row['kind']}/{row['name']}" == name:
                return row
        raise Failed(f"the gateway has no destination {name}")

    def counts(self, name: str) -> tuple[int, int, int]:
        """Returns a destination's numbers of sent, quarantined and waiting records."""
        row = self.destination(name)
        return row["sent"], row["quarantined"], row["waiting"]["records"]

    def quarantine(self) -> list[Json]:
        return list(self.get("/api/v1/wal/quarantine?limit=1000").json()["items"])


class Probe(Process):
    """A probe that accepts this user's gateway. It drops root, so every user must be able to reach `directory`."""

    def __init__(self, program: Path, directory: Path, *flags: object) -> None:
        state = directory / "state"
        self.socket = state / "socket"
        own = ["--socket", self.socket, "--state", state, "--peer-uid", os.getuid()]
        super().__init__(program, directory, *own, *flags)
        state.mkdir()
        state.chmod(0o777)
        directory.chmod(0o755)


class Sink(Server):
    """`loadgen sink` without limits, which simulates all backends. Its own `port` is the control port."""

    ready_path = "/healthy"

    def __init__(self, loadgen: Path, directory: Path, *flags: object, name: str = "sink") -> None:
        super().__init__(loadgen, directory, *flags, name=name)
        self.loki, self.otlp_grpc, self.otlp_http, self.remote_write = (free_address() for _ in range(4))
        self.loki_url = f"http://{self.loki}/loki/api/v1/push"
        self.remote_write_url = f"http://{self.remote_write}/api/v1/write"

    def arguments(self) -> Sequence[object]:
        listeners = f"--loki={self.loki} --otlp-grpc={self.otlp_grpc} --otlp-http={self.otlp_http}"
        listeners += f" --remote-write={self.remote_write} --control=127.0.0.1:{self.port}"
        return ["sink", *listeners.split(), '--settings={"accept_all":true}', *self.flags]

    def fault(self, **fault: Json) -> None:
        """Sets the fault to simulate. Without arguments it clears the fault."""
        self.post("/fault", json.dumps(fault).encode())


class Prometheus(Server):
    """A Prometheus that accepts remote write. `config` is its configuration file."""

    ready_path = "/-/ready"

    def __init__(self, program: Path, directory: Path, *flags: object, config: Json = None) -> None:
        super().__init__(program, directory, *flags, name="prometheus")
        self.config = config or {}

    def arguments(self) -> Sequence[object]:
        config = write_json(self.directory / "prometheus.yaml", self.config)
        listen = [f"--web.listen-address=127.0.0.1:{self.port}", "--web.enable-remote-write-receiver"]
        return [f"--config.file={config}", f"--storage.tsdb.path={self.directory / 'data'}", *listen, *self.flags]

    def push_url(self) -> str:
        return self.url("/api/v1/write")

    def query(self, expression: str, **parameters: object) -> list[Json]:
        return list(self.get("/api/v1/query", {"query": expression, **parameters}).json()["data"]["result"])

    def samples(self, selector: str) -> list[float]:
        """Returns the values from two hours ago to three hours ahead, ordered by series and then by time."""
        rows = self.query(f"{selector}[5h]", time=time.time() + 3 * 3600)
        return [float(value) for row in rows for _, value in row["values"]]


class Jaeger(Server):
    """Jaeger 2, which keeps traces in memory. Its own `port` is that of the query API."""

    ready_path = "/api/services"
    TRACES_MAX = 1_000_000

    def __init__(self, program: Path, directory: Path, host: str = "127.0.0.1") -> None:
        """`host` is the address at which it receives OTLP."""
        super().__init__(program, directory)
        self.host = host
        self.otlp_grpc, self.otlp_http = free_port(), free_port()

    def otlp_url(self) -> str:
        return f"http://{self.host}:{self.otlp_http}"

    def arguments(self) -> list[str]:
        def listen(host: str, grpc: int, http: int) -> Json:
            return {"grpc": {"endpoint": f"{host}:{grpc}"}, "http": {"endpoint": f"{host}:{http}"}}

        extensions = {
            "jaeger_storage": {"backends": {"memory": {"memory": {"max_traces": self.TRACES_MAX}}}},
            "jaeger_query": {"storage": {"traces": "memory"}, **listen("127.0.0.1", free_port(), self.port)},
        }
        config = {
            "extensions": extensions,
            "receivers": {"otlp": {"protocols": listen(self.host, self.otlp_grpc, self.otlp_http)}},
            "exporters": {"jaeger_storage_exporter": {"trace_storage": "memory"}},
            "service": {
                "extensions": list(extensions),
                "pipelines": {"traces": {"receivers": ["otlp"], "exporters": ["jaeger_storage_exporter"]}},
                "telemetry": {"metrics": {"level": "none"}},
            },
        }
        return ["--config", str(write_json(self.directory / "jaeger.yaml", config))]

    def is_ready(self) -> bool:
        """The receivers start after the query API. They return 404 for this path."""
        return super().is_ready() and request(self.otlp_url() + "/").status == 404

    def traces(self, service: str) -> list[Json]:
        """Returns the traces as Jaeger's web UI requests them, except that repeated spans are not merged."""
        query = {"service": service, "limit": self.TRACES_MAX, "raw": "true"}
        return self.get("/api/traces", query).json()["data"] or []
