"""`make edges`: checks that a core and many edges lose no acknowledged line through kills, bad links and outages.

Each edge joins with a token, and gets numbered lines over OTLP. The edges and the core are killed with SIGKILL and
restarted. The seed determines the links, the load and the times of the kills, but not the timing of the processes.
Lines may arrive more than once, because a core that is killed repeats what it has sent since it saved its position.
The directory with the logs and the data of all gateways is kept if the test fails.
"""

import json
import random
import shutil
import signal
import sys
import tempfile
import threading
import time
from argparse import ArgumentParser, Namespace
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from http.client import HTTPException
from pathlib import Path

from testkit.checks import Failed, expect, wait_for
from testkit.net import Json, free_port, request
from testkit.process import output, run
from testkit.programs import Gateway

from .bad_links import HOST, Conditions, Relay
from .box_lines import PROTOBUF, BoxBackend, line, otlp_request
from .reading import memory
from .stage import SHARED_TMP

# Edge number N has the Nth entry of each list, cyclically. The lengths are coprime, so 200 edges have all combinations.
PATHS = ["UDP", "UDP on a bad link", "TCP", "UDP on a bad link", "TCP on a bad link", "UDP", "UDP blocked"]
OPTIONS = ["defaults", "max_delay", "fresh_first", "defaults", "max_delay and fresh_first"]
JOINS = ["command", "token file", "token file and an early kill"]
DELAY_S, LOSSES = 0.3, (0.01, 0.05, 0.1)
OUTAGES, OUTAGE_S = 2, (5, 60)
CORE_DOWN_S, EDGE_DOWN_S = (1, 20), (0, 5)
# A request has a few lines. A burst exceeds the size of a backlog that `fresh_first` begins to overtake.
REQUEST_INTERVAL_S, LINES_MAX, BURST_LINES, BURST_SHARE = 2, 4, 600, 0.01
EXIT_UNAVAILABLE = 69
# Real edges do not share the core's CPUs. On a busy machine they would starve it, and every handshake would time out.
LOW_PRIORITY = ("nice", "-n", 15)
starting = threading.Semaphore(4)
# After a failure, this ends the threads of the edges at their next pause.
stopping = threading.Event()


def pause(seconds: float) -> None:
    expect(not stopping.wait(max(0, seconds)), "the run was interrupted")


class Core:
    def __init__(self, program: Path, directory: Path, backend: BoxBackend) -> None:
        self.port, self.peak_mib, self.anonymous_mib = free_port(), 0.0, 0.0
        receive = {"edge": {"listen": f"{HOST}:{self.port}", "listen_tcp": f"{HOST}:{self.port}", "join": {}}}
        send = {"loki": {"backend": {"url": backend.loki_url}}}
        self.gateway = Gateway(program, directory / "core", receive=receive, send=send)
        # The commands of many threads read this copy, because each start writes the configuration again.
        self.config = shutil.copy(self.gateway.write_config(), directory / "core" / "commands.yaml")

    def edges(self, *words: str) -> str:
        return output(self.gateway.program, "edges", *words, "-c", self.config)

    def listed(self) -> dict[str, str]:
        """Returns the state of each edge that `gateway edges` prints."""
        nodes = json.loads(self.edges("--format", "json"))["nodes"]
        states = {node["edge"]: node["state"] for node in nodes}
        expect(len(states) == len(nodes), "`gateway edges` lists an edge twice")
        return states

    def note_memory(self) -> None:
        sizes = memory(self.gateway)
        self.peak_mib, self.anonymous_mib = (
            max(self.peak_mib, sizes["VmHWM"]),
            max(self.anonymous_mib, sizes["RssAnon"]),
        )

    def restart(self, down_s: float) -> None:
        self.note_memory()
        self.gateway.stop(signal.SIGKILL)
        pause(down_s)
        self.gateway.start().wait_ready()


class Edge:
    def __init__(self, number: int, settings: Namespace, directory: Path, core: Core, relay: Relay) -> None:
        self.name, self.core, self.settings = f"shop{number:03}", core, settings
        self.path, self.options, self.joins_by = (kinds[number % len(kinds)] for kinds in (PATHS, OPTIONS, JOINS))
        self.rng = random.Random(f"{settings.seed} {self.name}")
        self.acknowledged: set[int] = set()
        self.offered = self.kills = 0
        self.conditions = Conditions(DELAY_S, self.rng.choice(LOSSES), random.Random(self.rng.random()))
        port = relay.add_link(self.conditions) if "bad link" in self.path else core.port
        self.destination: Json = {"endpoint": f"{HOST}:{port}"}
        if self.path.startswith("TCP"):
            self.destination["transport"] = "tcp"
        if self.path == "UDP blocked":
            blocked = relay.add_link(Conditions(0, 1, random.Random(0)))
            self.destination = {"endpoint": f"{HOST}:{blocked}"}
        if "fresh_first" in self.options:
            self.destination["fresh_first"] = "1h"
        self.gateway = Gateway(
            settings.bin_dir / "gateway",
            directory / self.name,
            node={"name": self.name} | ({"max_delay": "10s"} if "max_delay" in self.options else {}),
            storage={"path": directory / self.name / "data", "max": "64MiB"},
            send={"edge": {"core": self.destination}},
        )

    def __str__(self) -> str:
        return f"{self.name} ({self.path}; {self.options}; joined by {self.joins_by})"

    def join(self) -> None:
        token = self.core.edges("invite", self.name).strip()
        if self.joins_by == "command":
            wait_for(f"{self} to join", lambda: self.try_join(token), self.settings.patience, interval=1)
        else:
            self.destination["join_token_file"] = self.gateway.directory / "token"
            self.destination["join_token_file"].write_text(token)
        self.start()
        if "early kill" in self.joins_by:
            # This is about the time for which the token is on its way.
            pause(self.rng.uniform(0, 6 * DELAY_S if "bad link" in self.path else 0.05))
            self.gateway.expect_running().child.kill()
            self.restart(0)

    def start(self) -> None:
        with starting:
            pause(0)
            self.gateway.start(*LOW_PRIORITY)
            wait_for(f"{self} to be ready", self.is_ready, self.settings.patience)

    def is_ready(self) -> bool:
        pause(0)
        return self.gateway.expect_running().is_ready()

    def try_join(self, token: str) -> bool:
        pause(0)
        result = run(*LOW_PRIORITY, self.gateway.program, "join", token, "-c", self.gateway.write_config())
        expect(result.returncode in (0, EXIT_UNAVAILABLE), f"{self} cannot join: {result.stderr.strip()}")
        return result.returncode == 0

    def expect_running(self) -> None:
        if self.gateway.child.poll() is not None:
            raise Failed(f"{self}: {self.gateway.exit_error()}")

    def restart(self, down_s: float) -> None:
        if self.gateway.child.wait() != -signal.SIGKILL:
            raise Failed(f"{self}: {self.gateway.exit_error()}")
        self.kills += 1
        pause(down_s)
        self.start()

    def send(self, rng: random.Random) -> None:
        """A request that fails is not repeated, so that only the gateways can cause duplicates."""
        count = BURST_LINES if rng.random() < BURST_SHARE else rng.randint(1, LINES_MAX)
        numbers = range(self.offered, self.offered + count)
        self.offered += count
        body = otlp_request([line(rng, self.name, number) for number in numbers], time.time_ns())
        with suppress(OSError, HTTPException):
            if request(f"{self.gateway.otlp_url}/v1/logs", body, PROTOBUF).status == 200:
                self.acknowledged.update(numbers)

    def live(self, start: float, end: float) -> None:
        """Joins at `start`, and has its load, its outages and its kills until `end`."""
        rng, load = self.rng, random.Random(self.rng.random())
        for _ in range(OUTAGES):
            begin = rng.uniform(start, end)
            self.conditions.outages.append((begin, min(end, begin + rng.uniform(*OUTAGE_S))))
        kills = sorted(rng.uniform(start, end) for _ in range(self.settings.edge_kills))
        pause(start - time.monotonic())
        self.join()
        for due in [*kills, end]:
            while time.monotonic() < due:
                self.expect_running()
                self.send(load)
                pause(min(due - time.monotonic(), load.uniform(0, 2 * REQUEST_INTERVAL_S)))
            if due < end:
                # The kill comes during a request, or shortly after its response.
                threading.Timer(rng.uniform(0, 0.03), self.gateway.child.kill).start()
                self.send(load)
                self.restart(rng.uniform(*EDGE_DOWN_S))
        self.send(load)

    def missing(self, backend: BoxBackend) -> list[int]:
        return sorted(self.acknowledged - backend.arrivals(self.name).keys())


def kill_all(edges: list[Edge]) -> None:
    """Does not wait, because on a busy machine it takes minutes to wait for one edge after the other."""
    for edge in edges:
        if hasattr(edge.gateway, "child"):
            edge.gateway.child.kill()


def disturb(settings: Namespace, core: Core, edges: list[Edge]) -> None:
    """Starts the edges one after the other, and kills the core once in each equal part of the whole time."""
    rng, started = random.Random(settings.seed), time.monotonic()
    total_s = len(edges) * settings.start_interval + settings.seconds
    with ThreadPoolExecutor(len(edges)) as pool:
        starts = (started + number * settings.start_interval for number in range(len(edges)))
        lives = [pool.submit(edge.live, start, started + total_s) for edge, start in zip(edges, starts)]

        def watch(until: float) -> None:
            while time.monotonic() < until:
                core.note_memory()
                for life in lives:
                    if life.done():
                        life.result()
                pause(min(1, until - time.monotonic()))

        try:
            for part in range(settings.core_kills):
                watch(started + (part + rng.random()) * total_s / settings.core_kills)
                down_s = rng.uniform(*CORE_DOWN_S)
                print(f"after {time.monotonic() - started:.0f} s, the core is killed for {down_s:.0f} s", flush=True)
                core.restart(down_s)
            watch(started + total_s)
            for life in lives:
                life.result()
        except BaseException:
            stopping.set()
            raise


def verify(settings: Namespace, core: Core, edges: list[Edge], backend: BoxBackend) -> list[str]:
    """Prints the results, and returns the problems."""

    def is_complete() -> bool:
        core.note_memory()
        return not any(edge.missing(backend) for edge in edges)

    ended = time.monotonic()
    with suppress(Failed):
        wait_for("all lines", is_complete, settings.patience, interval=1)
    waited_s, names = time.monotonic() - ended, {edge.name for edge in edges}
    with suppress(Failed):
        wait_for(
            "all edges to be ok", lambda: core.listed() == dict.fromkeys(names, "ok"), settings.patience, interval=2
        )
    states = core.listed()
    for edge in edges:
        edge.expect_running()
    kill_all(edges)
    core.restart(0)
    remembered = core.listed()

    problems, missing, repeated, unacknowledged = [], 0, 0, 0
    for edge in edges:
        arrivals, lost = backend.arrivals(edge.name), edge.missing(backend)
        missing, repeated = missing + len(lost), repeated + arrivals.total() - len(arrivals)
        unacknowledged += len(arrivals.keys() - edge.acknowledged)
        if lost:
            problems.append(f"{edge}: {len(lost)} lines are missing, from number {lost[0]} to {lost[-1]}")
        if not edge.acknowledged:
            problems.append(f"{edge} has acknowledged no line")
        if (state := states.get(edge.name, "not listed")) != "ok":
            problems.append(f"{edge} is {state} at the end")
        if edge.name not in remembered:
            problems.append(f"{edge} is not listed after its end and a restart of the core")
    acknowledged, offered = sum(len(edge.acknowledged) for edge in edges), sum(edge.offered for edge in edges)
    print(f"kills: {sum(edge.kills for edge in edges)} of edges, and {settings.core_kills} of the core")
    print(f"lines: {offered:,} sent, {acknowledged:,} acknowledged, {missing:,} missing, {repeated:,} duplicates")
    print(f"lines that arrived without an acknowledgement: {unacknowledged:,}")
    print(f"wait for the last line after the load: {waited_s:.0f} s")
    print(f"the core's peak memory: {core.peak_mib:.0f} MiB resident, and {core.anonymous_mib:.0f} MiB anonymous")
    print(f"`gateway edges` lists {len(states)} of {len(edges)}, and {len(remembered)} after a restart without edges")
    return problems


def parse_arguments() -> Namespace:
    parser = ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("bin_dir", type=Path, help="directory with the gateway")
    add("--edges", type=int, default=200)
    add("--seed", type=int, default=1)
    add("--start-interval", type=float, default=0.5, help="seconds between the first starts of two edges")
    add("--seconds", type=float, default=70, help="duration of the load after the last edge's start")
    add("--edge-kills", type=int, default=2, help="number of kills of each edge")
    add("--core-kills", type=int, default=3)
    add("--patience", type=float, default=300, help="seconds to wait for a join, for the last line and for the list")
    settings = parser.parse_args()
    if settings.edges < 1:
        parser.error("--edges must be at least 1")
    return settings


def main() -> None:
    settings = parse_arguments()
    program = settings.bin_dir / "gateway"
    expect(program.is_file(), f"{settings.bin_dir} has no gateway; `make edges` builds it")
    directory = Path(tempfile.mkdtemp(prefix="bulkhead-edges-", dir=SHARED_TMP))
    print(f"{settings.edges} edges with seed {settings.seed}; the logs are in {directory}", flush=True)
    with ExitStack() as stack:
        backend = stack.enter_context(BoxBackend())
        core = Core(program, directory, backend)
        relay = stack.enter_context(Relay(core.port))
        stack.enter_context(core.gateway).start().wait_ready()
        edges = [Edge(number, settings, directory, core, relay) for number in range(settings.edges)]
        for edge in edges:
            stack.enter_context(edge.gateway)
        stack.callback(kill_all, edges)
        disturb(settings, core, edges)
        problems = verify(settings, core, edges, backend)
        print(f"UDP packets on bad and blocked links: {relay.passed:,} passed, {relay.dropped:,} dropped")
    expect(not problems, "\n".join([f"{len(problems)} checks failed; the logs are in {directory}", *problems]))
    shutil.rmtree(directory)
    print("1 passed, 0 failed")


if __name__ == "__main__":
    # Exiting by an exception stops the gateways.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    try:
        main()
    except Failed as failure:
        sys.exit(f"error: {failure}")
