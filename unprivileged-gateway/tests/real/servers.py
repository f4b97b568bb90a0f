"""The backends, with settings that suit a test: small, quick to be ready, no usage reports.

Limits are set for each tenant in a file that Loki, Tempo and Pyroscope read again every second, so that scenarios share one process.
"""

import json
import threading
import time
from collections.abc import Mapping
from pathlib import Path

from harness import Json, Server, call, free_port, wait_for


class Tenants(Server):
    """A server that reads limits of tenants from a file while it runs."""

    def __init__(self, program: Path, folder: Path) -> None:
        super().__init__(program, folder)
        self.grpc = free_port()
        self.limits: dict[str, Json] = {}
        self.overrides = folder / "overrides.yaml"
        self.lock = threading.Lock()

    def config(self) -> Json:
        raise NotImplementedError

    def arguments(self) -> list[str]:
        file = self.folder / "config.yaml"
        file.write_text(json.dumps(self.config(), indent=1))
        self.overrides.write_text(json.dumps({"overrides": self.limits}))
        return [f"-config.file={file}"]

    def limit(self, tenant: str, **limits: Json) -> None:
        """Sets the limits of a tenant, and returns when the server applies them."""
        with self.lock:
            if self.limits.get(tenant) == limits:
                return
            before = self.limits_in_force()
            self.limits[tenant] = limits
            self.overrides.write_text(json.dumps({"overrides": self.limits}))
            wait_for("the server has read its limits", lambda: self.limits_in_force() != before)

    def limits_in_force(self) -> str:
        """The line with the hash of the limits in their own form, which is not the text of the file."""
        lines = call(self.port, "/metrics").text().splitlines()
        return next(line for line in lines if "runtime_config_hash{" in line)

    def listen(self) -> Json:
        return {
            "http_listen_address": "127.0.0.1",
            "http_listen_port": self.port,
            "grpc_listen_address": "127.0.0.1",
            "grpc_listen_port": self.grpc,
            "log_level": "warn",
        }


class Loki(Tenants):
    name = "loki"

    def config(self) -> Json:
        schema = {"from": "2024-01-01", "store": "tsdb", "object_store": "filesystem", "schema": "v13"}
        files = {"chunks_directory": str(self.folder / "chunks"), "rules_directory": str(self.folder / "rules")}
        return {
            "auth_enabled": True,
            "server": self.listen(),
            "common": {
                "instance_addr": "127.0.0.1",
                "path_prefix": str(self.folder),
                "replication_factor": 1,
                "ring": {"kvstore": {"store": "inmemory"}},
                "storage": {"filesystem": files},
            },
            "schema_config": {"configs": [{**schema, "index": {"prefix": "index_", "period": "24h"}}]},
            "ingester": {"lifecycler": {"min_ready_duration": "0s", "final_sleep": "0s"}},
            "runtime_config": {"file": str(self.overrides), "period": "1s"},
            "limits_config": {"max_entries_limit_per_query": 0},
            "analytics": {"reporting_enabled": False},
        }

    def push_url(self) -> str:
        return f"http://127.0.0.1:{self.port}/loki/api/v1/push"


class Tempo(Tenants):
    name = "tempo"

    def __init__(self, program: Path, folder: Path) -> None:
        super().__init__(program, folder)
        self.otlp_grpc, self.otlp_http = free_port(), free_port()

    def config(self) -> Json:
        otlp = {
            "grpc": {"endpoint": f"127.0.0.1:{self.otlp_grpc}"},
            "http": {"endpoint": f"127.0.0.1:{self.otlp_http}"},
        }
        local = {
            "backend": "local",
            "local": {"path": str(self.folder / "blocks")},
            "wal": {"path": str(self.folder / "wal")},
        }
        return {
            "multitenancy_enabled": True,
            "server": self.listen(),
            "distributor": {"receivers": {"otlp": {"protocols": otlp}}},
            "ingester": {
                "trace_idle_period": "1s",
                "flush_check_period": "1s",
                "lifecycler": {"min_ready_duration": "0s"},
            },
            "storage": {"trace": local},
            "memberlist": {"bind_addr": ["127.0.0.1"], "bind_port": free_port()},
            "usage_report": {"reporting_enabled": False},
        }


class Pyroscope(Tenants):
    name = "pyroscope"

    def __init__(self, program: Path, folder: Path) -> None:
        super().__init__(program, folder)
        self.raft = free_port()

    def arguments(self) -> list[str]:
        # Its parts find each other by these; otherwise by port 9095 and by the addresses of the machine's network interfaces.
        rings = ["segment-writer.lifecycler.addr", "ingester.lifecycler.addr", "query-frontend.instance-addr"]
        rings += [
            f"{ring}.ring.instance-addr"
            for ring in ("compactor", "distributor", "overrides-exporter", "query-scheduler")
        ]
        flags = {ring: "127.0.0.1" for ring in rings}
        flags |= {part: f"127.0.0.1:{self.grpc}" for part in ("metastore.address", "query-backend.address")}
        raft = ("bind-address", "advertise-address", "server-id")
        flags |= {f"metastore.raft.{part}": f"127.0.0.1:{self.raft}" for part in raft}
        flags |= {f"{part}.min-ready-duration": "0s" for part in ("metastore", "segment-writer", "ingester")}
        flags |= {
            "architecture.storage": "v2",
            "self-profiling.disable-push": "true",
            "compaction-worker.temp-dir": str(self.folder),
        }
        return [*super().arguments(), *(f"-{name}={value}" for name, value in flags.items())]

    def config(self) -> Json:
        return {
            "multitenancy_enabled": True,
            "server": self.listen(),
            "storage": {"backend": "filesystem", "filesystem": {"dir": str(self.folder / "blocks")}},
            "memberlist": {"bind_addr": ["127.0.0.1"], "bind_port": free_port()},
            "runtime_config": {"file": str(self.overrides), "period": "1s"},
            "analytics": {"reporting_enabled": False},
        }


class Prometheus(Server):
    name = "prometheus"
    ready = "/-/ready"

    def __init__(self, program: Path, folder: Path, flags: tuple[str, ...] = (), storage: Json = None) -> None:
        super().__init__(program, folder)
        self.flags, self.storage = flags, storage or {}

    def arguments(self) -> list[str]:
        file = self.folder / "prometheus.yaml"
        file.write_text(json.dumps({"storage": self.storage}))
        data = self.folder / "data"
        listen = f"--web.listen-address=127.0.0.1:{self.port}"
        own = [f"--config.file={file}", f"--storage.tsdb.path={data}", listen, "--web.enable-remote-write-receiver"]
        return [*own, *self.flags]

    def push_url(self) -> str:
        return f"http://127.0.0.1:{self.port}/api/v1/write"

    def samples(self, selector: str) -> list[float]:
        """The values of the last hours, series by series in the order of their time, as Grafana's table reads them."""
        query = {"query": f"{selector}[5h]", "time": time.time() + 3 * 3600}
        series = self.fetch("/api/v1/query", query)["data"]["result"]
        return [float(value) for one in series for _, value in one["values"]]


class Victoria(Server):
    """VictoriaMetrics and VictoriaLogs share their flags, and return results as one JSON object per line."""

    ready = "/health"

    def arguments(self) -> list[str]:
        return [f"-httpListenAddr=127.0.0.1:{self.port}", f"-storageDataPath={self.folder / 'data'}"]

    def rows(self, path: str, query: Mapping[str, str]) -> list[Json]:
        return [json.loads(line) for line in self.get(path, query).body.splitlines()]


class VictoriaMetrics(Victoria):
    name = "victoriametrics"

    def samples(self, selector: str) -> list[float]:
        """The values of all matching series. Without the flush, new series would be found some seconds later."""
        self.get("/internal/force_flush")
        return [float(value) for row in self.rows("/api/v1/export", {"match[]": selector}) for value in row["values"]]


class VictoriaLogs(Victoria):
    name = "victorialogs"

    def lines(self) -> list[str]:
        return [row["_msg"] for row in self.rows("/select/logsql/query", {"query": "* | fields _msg"})]


class Jaeger(Server):
    """Jaeger 2, which keeps traces in memory. Its own `port` is that of the query API."""

    name = "jaeger"
    ready = "/api/services"
    TRACES_MAX = 1_000_000

    def __init__(self, program: Path, folder: Path) -> None:
        super().__init__(program, folder)
        self.otlp_grpc, self.otlp_http = free_port(), free_port()

    def arguments(self) -> list[str]:
        def listen(grpc: int, http: int) -> Json:
            return {"grpc": {"endpoint": f"127.0.0.1:{grpc}"}, "http": {"endpoint": f"127.0.0.1:{http}"}}

        extensions = {
            "jaeger_storage": {"backends": {"memory": {"memory": {"max_traces": self.TRACES_MAX}}}},
            "jaeger_query": {"storage": {"traces": "memory"}, **listen(free_port(), self.port)},
        }
        config = {
            "extensions": extensions,
            "receivers": {"otlp": {"protocols": listen(self.otlp_grpc, self.otlp_http)}},
            "exporters": {"jaeger_storage_exporter": {"trace_storage": "memory"}},
            "service": {
                "extensions": list(extensions),
                "pipelines": {"traces": {"receivers": ["otlp"], "exporters": ["jaeger_storage_exporter"]}},
                "telemetry": {"metrics": {"level": "none"}},
            },
        }
        file = self.folder / "jaeger.yaml"
        file.write_text(json.dumps(config, indent=1))
        return [f"--config={file}"]

    def is_ready(self) -> bool:
        """The receivers start after the query API. They answer 404 to this path."""
        return super().is_ready() and call(self.otlp_http, "/").status == 404

    def traces(self, service: str) -> list[Json]:
        """The traces as Jaeger's web UI requests them, except that repeated spans are not merged."""
        query = {"service": service, "limit": self.TRACES_MAX, "raw": "true"}
        return self.fetch("/api/traces", query)["data"] or []
