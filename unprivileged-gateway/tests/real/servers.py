"""The real backends, configured to be small, to start quickly and to send no usage reports.

The limits of each tenant are in a file that is reloaded every second, so that scenarios can share one process.
"""

import json
from collections.abc import Mapping
from pathlib import Path

from testkit.checks import wait_for
from testkit.net import Json, free_port
from testkit.process import Server
from testkit.programs import write_json

MEASURED = "measured"


class Tenants(Server):
    """A server that reloads the limits of its tenants from a file."""

    ready_path = "/ready"

    def __init__(self, program: Path, directory: Path) -> None:
        super().__init__(program, directory)
        self.grpc = free_port()
        self.limits: dict[str, Json] = {}
        self.overrides = directory / "overrides.yaml"

    def config(self) -> Json:
        raise NotImplementedError

    def arguments(self) -> list[str]:
        file = write_json(self.directory / "config.yaml", self.config())
        write_json(self.overrides, {"overrides": self.limits})
        return [f"-config.file={file}"]

    def limit(self, tenant: str, **limits: Json) -> None:
        """Sets the limits of a tenant, and returns when the server applies them."""
        if self.limits.get(tenant) == limits:
            return
        before = self.loaded_limits()
        self.limits[tenant] = limits
        write_json(self.overrides, {"overrides": self.limits})
        wait_for("the server to reload its limits", lambda: self.loaded_limits() != before)

    def loaded_limits(self) -> str:
        """Returns the line of /metrics that has the hash of the loaded limits."""
        lines = self.get("/metrics").text().splitlines()
        return next(line for line in lines if "runtime_config_hash{" in line)

    def fetch(self, path: str, query: Mapping[str, object] | None = None, tenant: str = "") -> Json:
        return self.get(path, query, {"X-Scope-OrgID": tenant}).json()

    def listen(self) -> Json:
        return {
            "http_listen_address": "127.0.0.1",
            "http_listen_port": self.port,
            "grpc_listen_address": "127.0.0.1",
            "grpc_listen_port": self.grpc,
            "log_level": "warn",
        }


class Loki(Tenants):
    def config(self) -> Json:
        schema = {"from": "2024-01-01", "store": "tsdb", "object_store": "filesystem", "schema": "v13"}
        files = {"chunks_directory": str(self.directory / "chunks"), "rules_directory": str(self.directory / "rules")}
        return {
            "auth_enabled": True,
            "server": self.listen(),
            "common": {
                "instance_addr": "127.0.0.1",
                "path_prefix": str(self.directory),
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
        return self.url("/loki/api/v1/push")


class UnlimitedLoki(Loki):
    """A Loki whose rate limits do not affect the measurements of the tenant `MEASURED`."""

    def arguments(self) -> list[str]:
        rates = {"ingestion_rate_mb": 100, "ingestion_burst_size_mb": 200, "per_stream_rate_limit": "100MB"}
        self.limits[MEASURED] = rates
        return super().arguments()


class Tempo(Tenants):
    def __init__(self, program: Path, directory: Path) -> None:
        super().__init__(program, directory)
        self.otlp_grpc, self.otlp_http = free_port(), free_port()

    def config(self) -> Json:
        otlp = {
            "grpc": {"endpoint": f"127.0.0.1:{self.otlp_grpc}"},
            "http": {"endpoint": f"127.0.0.1:{self.otlp_http}"},
        }
        local = {
            "backend": "local",
            "local": {"path": str(self.directory / "blocks")},
            "wal": {"path": str(self.directory / "wal")},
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
    def __init__(self, program: Path, directory: Path) -> None:
        super().__init__(program, directory)
        self.raft = free_port()

    def arguments(self) -> list[str]:
        # Without these flags, its components would use port 9095 and the addresses of the machine's network interfaces.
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
            "compaction-worker.temp-dir": str(self.directory),
        }
        return [*super().arguments(), *(f"-{name}={value}" for name, value in flags.items())]

    def config(self) -> Json:
        return {
            "multitenancy_enabled": True,
            "server": self.listen(),
            "storage": {"backend": "filesystem", "filesystem": {"dir": str(self.directory / "blocks")}},
            "memberlist": {"bind_addr": ["127.0.0.1"], "bind_port": free_port()},
            "runtime_config": {"file": str(self.overrides), "period": "1s"},
            "analytics": {"reporting_enabled": False},
        }


class Victoria(Server):
    """VictoriaMetrics and VictoriaLogs share their flags, and return results as one JSON object per line."""

    ready_path = "/health"

    def arguments(self) -> list[str]:
        return [f"-httpListenAddr=127.0.0.1:{self.port}", f"-storageDataPath={self.directory / 'data'}"]

    def rows(self, path: str, query: Mapping[str, str]) -> list[Json]:
        return [json.loads(line) for line in self.get(path, query).body.splitlines()]


class VictoriaMetrics(Victoria):
    def samples(self, selector: str) -> list[float]:
        """Returns the values of all matching series. Without the flush, new series appear only after some seconds."""
        self.get("/internal/force_flush")
        return [float(value) for row in self.rows("/api/v1/export", {"match[]": selector}) for value in row["values"]]


class VictoriaLogs(Victoria):
    def lines(self) -> list[str]:
        return [row["_msg"] for row in self.rows("/select/logsql/query", {"query": "* | fields _msg"})]
