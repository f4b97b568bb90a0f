"""Starts `loadgen sink` in a shell, and asks it what has arrived.

`testkit.backend` cannot serve here: it is outside the shell's network namespace, and one recipe sends over gRPC.
"""

import json

from .shell import Shell

CONTROL = "127.0.0.1:9999"
SINK = (
    "loadgen sink --loki 127.0.0.1:3100 --remote-write 127.0.0.1:9090 --otlp-grpc 127.0.0.1:14317"
    f" --otlp-http 127.0.0.1:14318 --control {CONTROL} --keep 1000 > sink.log 2>&1 &"
)


def expect_line(shell: Shell, *parts: str) -> None:
    """Waits until the sink has a record whose text and labels contain all parts."""

    def has_record(output: str) -> bool:
        return any(all(part in str(record) for part in parts) for record in json.loads(output))

    shell.wait_for(f"curl -sS {CONTROL}/recent", has_record, f"a record with {parts}")


def expect_records(shell: Shell, *protocols: str) -> None:
    def has_records(output: str) -> bool:
        return all(json.loads(output)["doors"].get(protocol, {}).get("records") for protocol in protocols)

    shell.wait_for(f"curl -sS {CONTROL}/report", has_records, f"records for each of {protocols}")
