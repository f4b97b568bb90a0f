"""Pushes logs to `receive.loki` with the libraries winston-loki and pino-loki, and kills the gateway meanwhile.

`pushers/shop.mjs` prints every record with the response to its push. Each acknowledged record must arrive, and every
entry that arrives must be a record as it was logged.
"""

import json
import shutil
import signal
from collections.abc import Iterator
from pathlib import Path

from testkit.backend import Backend, Entry
from testkit.checks import expect, expect_equal, wait_for
from testkit.net import Json, free_address
from testkit.process import Process

from .records import SECOND
from .stage import Trial, download, scenario, tool

CONTENT_TYPES = {
    "winston-protobuf": "application/x-protobuf",
    "winston-json": "application/json",
    "pino-json": "application/json",
}
# Each client has this many pushes acknowledged between two kills.
PUSHES = 5


class Client(Process):
    def __init__(self, work: Path, name: str, address: str) -> None:
        super().__init__(tool("node"), work, "shop.mjs", name, f"http://{address}", name=name)

    def batches(self) -> list[Json]:
        # The last line may be incomplete.
        return [json.loads(line) for line in self.stdout.read_bytes().split(b"\n")[:-1]]

    def count(self, has_response: bool) -> int:
        return sum(bool(batch["responses"]) == has_response for batch in self.expect_running().batches())

    def metadata(self, record: Json) -> dict[str, str]:
        """winston-loki sends no structured metadata in protobuf, and adds the level to it in JSON."""
        added = {"level": record["level"]} if self.name == "winston-json" else {}
        return {} if self.name == "winston-protobuf" else record["metadata"] | added

    def entries(self, batch: Json) -> Iterator[Entry]:
        for record in batch["records"]:
            labels = batch["labels"] | {"level": record["level"]}
            # The gateway adds the level as it does for every source.
            metadata = self.metadata(record) | {"detected_level": record["level"]}
            yield Entry(record["text"], record["ms"] * SECOND // 1000, labels, metadata)


def wait_for_more(clients: list[Client], pushes: int, has_response: bool) -> None:
    for client, before in [(client, client.count(has_response)) for client in clients]:
        what = f"{'acknowledged' if has_response else 'failed'} pushes of {client.name}"
        wait_for(what, lambda: client.count(has_response) >= before + pushes, interval=0.02)


def verify(client: Client, receiver: Backend) -> str:
    """Returns a line of figures."""
    batches = client.batches()
    completed = [batch for batch in batches if batch["responses"]]
    for batch in completed:
        success = {"status": 204, "type": CONTENT_TYPES[client.name]}
        expect_equal(f"the responses to a push of {client.name}", batch["responses"], [success])
    logged = {entry.text: entry for batch in batches for entry in client.entries(batch)}
    acknowledged = {entry.text for batch in completed for entry in client.entries(batch)}
    arrived = receiver.of_job(client.name)
    for entry in arrived:
        expect_equal(f"an entry of {client.name}", entry, logged.get(entry.text))
    unique = {entry.text for entry in arrived}
    expect(acknowledged <= unique, f"{len(acknowledged - unique)} acknowledged records of {client.name} were lost")
    return (
        f"{client.name}: {len(acknowledged):,} acknowledged, 0 lost, {len(arrived) - len(unique):,} repeated; "
        f"{len(unique - acknowledged):,} of {len(logged) - len(acknowledged):,} without a response arrived too"
    )


@scenario("python", short=True)
def test_push_while_killed(trial: Trial) -> None:
    work = shutil.copytree(Path(__file__).with_name("pushers"), trial.directory / "pushers")
    download(tool("npm"), "install", "--no-audit", "--no-fund", "--ignore-scripts", "--prefer-offline", cwd=work)
    receiver, address, kills = trial.recorder(), free_address(), 2 if trial.stage.short else 20
    gateway = trial.gateway(receiver.send, receive={"loki": {"listen": address}})
    clients = [trial.keep(Client(work, name, address)).start() for name in CONTENT_TYPES]
    for _ in range(kills):
        wait_for_more(clients, PUSHES, has_response=True)
        gateway.stop(signal.SIGKILL)
        wait_for_more(clients, 1, has_response=False)
        gateway.start().wait_ready()
    wait_for_more(clients, PUSHES, has_response=True)
    for client in clients:
        expect_equal(f"the exit code of {client.name}", client.stop(signal.SIGTERM), 0)
    wait_for("the backlog to drain", lambda: gateway.counts("loki/mock")[2] == 0)
    print(f"{kills} x SIGKILL", *(verify(client, receiver) for client in clients), sep="\n")
