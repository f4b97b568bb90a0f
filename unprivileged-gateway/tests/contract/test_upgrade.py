"""Replaces the programs of the last release with the current ones, one at a time and under load. See README.md."""

import json
import os
import re
import secrets
import signal
from collections.abc import Collection, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import count, product
from pathlib import Path

import pytest
from testkit.backend import Backend
from testkit.checks import expect, expect_equal, wait_equal, wait_for
from testkit.net import Json, Response, free_address
from testkit.process import output, run
from testkit.programs import Gateway, Probe

from .ids import find_ids, has_text, received, wait_delivered
from .test_storage import check_log
from .traffic import DELIVERY_SECONDS, SIGNALS, Traffic, attributes

DEBUG, SPAN_ERROR = 5, {"code": 2}
PLANTED_PROBLEM = "probe_disconnected"
KEEP_ERRORS = {"decision_wait": "3s", "policies": [{"name": "errors", "status_code": {"status_codes": ["ERROR"]}}]}


class Rig:
    """The backends, the gateways and the traffic of one scenario. `old` and `new` are directories of programs."""

    def __init__(self, old: Path, new: Path, directory: Path, stack: ExitStack) -> None:
        self.old, self.new, self.directory, self.stack = old, new, directory, stack
        self.backend = stack.enter_context(Backend())
        # This one gets the traces that tail sampling keeps, and has no outages.
        self.sampled = stack.enter_context(Backend())
        self.absent_probe = {"socket": directory / "absent.sock"}
        self.gateways: list[Gateway] = []
        self.traffic: dict[Gateway, Traffic] = {}

    def destinations(self) -> Json:
        url = self.backend.url
        return {
            "loki": {"logs": {"url": f"{url}/logs/loki/api/v1/push"}},
            "otlp": {"traces": {"endpoint": f"{url}/traces", "protocol": "http", "signals": ["traces"]}},
            "remote_write": {"metrics": {"url": f"{url}/metrics"}},
        }

    def gateway(self, name: str, version: Path, **sections: Json) -> Gateway:
        gateway = Gateway(version / "gateway", self.directory / name, node={"name": name}, local_view={}, **sections)
        gateway.name = name
        gateway.config["storage"]["retain"] = {"logs": "1h", "traces": "1h"}
        self.gateways.append(self.stack.enter_context(gateway))
        return gateway

    def start_with_traffic(self, gateway: Gateway) -> None:
        gateway.start().wait_ready()
        self.traffic[gateway] = self.stack.enter_context(Traffic(gateway))
        self.traffic[gateway].wait_for_more()

    def start_as_new(self, gateway: Gateway) -> None:
        gateway.program = self.new / "gateway"
        gateway.start().wait_ready()

    def describe(self, gateway: Gateway) -> str:
        return f"the {'old' if version_of(gateway) == self.old else 'new'} {gateway.name}"

    @contextmanager
    def outage(self) -> Iterator[None]:
        self.backend.refusal = Response(503)
        yield
        self.backend.refusal = None

    def wait_for_backlog(self, gateway: Gateway) -> None:
        """Waits for a backlog of each signal, while the gateway's destinations are down."""
        for traffic in self.traffic.values():
            if traffic.url == gateway.otlp_url:
                traffic.wait_for_more()

        def has_backlog() -> bool:
            return all(gateway.metric("bulkhead_waiting_records", f'signal="{name}"') for name in SIGNALS)

        wait_for(f"a backlog on {self.describe(gateway)}", has_backlog)

    def wait_delivered(self) -> None:
        for traffic in self.traffic.values():
            traffic.wait_delivered(self.backend)

    def finish(self) -> None:
        """Checks that every acknowledged record has arrived exactly once, and that no gateway has logged an error."""
        for traffic in self.traffic.values():
            traffic.wait_for_more()
            traffic.stop()
        self.wait_delivered()
        for gateway in reversed(self.gateways):
            expect_equal(f"the quarantine of {gateway.name}", gateway.quarantine(), [])
            stop(gateway)
            check_log(gateway)

        for name in SIGNALS:
            repeated = [id for id, times in received(self.backend, name).items() if times > 1]
            expect(not repeated, f"{name} received {len(repeated)} records twice, such as {repeated[:3]}")
        print(f"{sum(len(received(self.backend, name)) for name in SIGNALS)} records")


@pytest.fixture
def rig(bin_dir: Path, directory: Path) -> Iterator[Rig]:
    if not (path := os.environ.get("BULKHEAD_RELEASE_BIN_DIR")):
        pytest.skip("BULKHEAD_RELEASE_BIN_DIR is not set; `make test-all STEP=upgrade` builds the last release")
    old, new = Path(path).resolve(), bin_dir.resolve()
    assert old != new, "BULKHEAD_RELEASE_BIN_DIR and BULKHEAD_BIN_DIR are the same directory"
    with ExitStack() as stack:
        yield Rig(old, new, directory, stack)


def version_of(gateway: Gateway) -> Path:
    return Path(gateway.program).parent


def stop(gateway: Gateway) -> None:
    expect_equal(f"the exit code of {gateway.name}", gateway.stop(signal.SIGTERM), 0)


def command(version: Path, gateway: Gateway, *words: str) -> str:
    """Returns the output of a command of this version. `problems` exits with 1 if it has found any."""
    result = run(version / "gateway", words[0], "-c", "gateway.yaml", *words[1:], cwd=gateway.directory)
    if result.returncode not in ((0, 1) if words[0] == "problems" else (0,)):
        raise OSError(f"`{' '.join(result.args)}` exited with {result.returncode}: {result.stderr[-600:]}")
    return result.stdout


def search(gateway: Gateway, route: str, nodes: Collection[str], **query: object) -> Json:
    """Returns the response to a search, in which all of `nodes` must have taken part."""
    response = gateway.get(f"/api/v1/search/{route}", {"from_ms": 1, **query}).json()
    errors = {node["name"]: node["error"] for node in response["searched"]["nodes"]}
    if any(errors.get(name, "it was not asked") for name in nodes):
        raise ValueError(f"{sorted(nodes)} should have responded, but the nodes and their errors are {errors}")
    return response


def found_ids(gateway: Gateway, route: str, nodes: Collection[str], **query: object) -> list[str]:
    """Returns the sorted IDs on all pages of a search."""
    ids: list[str] = []
    while True:
        page = search(gateway, route, nodes, limit=1000, **query)
        ids += [find_ids(json.dumps(record).encode())[0] for record in page["records"]]
        if not page["searched"]["has_more"]:
            return sorted(ids)
        query["cursor"] = page["next"]


def check_searches(rig: Rig, asked: Gateway, nodes: Collection[str], lines: list[str]) -> None:
    """Searches for all acknowledged lines and spans, and for `lines` with an operator."""
    who = rig.describe(asked)

    def missing(route: str, ids: set[str]) -> list[str]:
        return sorted(ids.difference(found_ids(asked, route, nodes)))

    for name, route in (("logs", "logs"), ("traces", "spans")):
        ids = {id for traffic in rig.traffic.values() for id in traffic.acknowledged[name]}
        wait_equal(f"a search of {who} to miss no {route}", partial(missing, route, ids), [])

    either = " OR ".join(lines)
    wait_equal(f"{who} to find `{either}`", lambda: found_ids(asked, "logs", nodes, q=either), sorted(lines))


def check_count(rig: Rig, asked: Gateway, nodes: Collection[str], lines: list[str]) -> None:
    def total() -> Json:
        return search(asked, "count", nodes, q=" OR ".join(lines))["total"]["count"]

    wait_equal(f"the count of {lines} at {rig.describe(asked)}", total, len(lines))


def check_problems(rig: Rig, asked: Gateway, gateways: list[Gateway]) -> None:
    """Each of `gateways` has the problem of `Rig.absent_probe`."""

    def nodes() -> list[str]:
        problems = [row for row in asked.get("/api/v1/problems").json()["problems"] if row["kind"] == PLANTED_PROBLEM]
        return sorted({name for row in problems for name in (row["node"], *row["other_nodes"])})

    names = sorted(gateway.name for gateway in gateways)
    wait_equal(f"the nodes with {PLANTED_PROBLEM} at {rig.describe(asked)}", nodes, names, 120)


def check_commands(rig: Rig, asked: Gateway, nodes: Collection[str], lines: list[str]) -> None:
    """The commands of both versions must show the data of all nodes."""
    services = [traffic.service for traffic in rig.traffic.values()]
    cases = {
        ("problems",): [f"on {len(nodes)} nodes", "probe"],
        ("services",): services,
        ("services", "--since=1h"): services,
        ("traces", "--count-by=service"): services,
        ("traces", f"--service={services[-1]}"): [services[-1], "GET /"],
        ("logs", " OR ".join(lines)): lines,
    }

    def missing(version: Path, words: tuple[str, ...]) -> list[str]:
        printed = command(version, asked, *words)
        return [text for text in cases[words] if not re.search(rf"\b{re.escape(text)}(?!\w)", printed)]

    for version, words in product((rig.new, rig.old), cases):
        what = f"`{version}/gateway {' '.join(words)}` to omit nothing of {rig.describe(asked)}"
        wait_equal(what, partial(missing, version, words), [])


def wait_for_members(rig: Rig, members: list[Gateway]) -> None:
    def participants(member: Gateway) -> list[str]:
        peers = member.get("/api/v1/cluster").json()["peers"]
        return sorted(peer["name"] for peer in peers if peer["state"] == "participant")

    names = sorted(member.name for member in members)
    for member in members:
        wait_equal(f"the members that {rig.describe(member)} sees", partial(participants, member), names)


def check_tail_sampling(rig: Rig, members: list[Gateway]) -> None:
    """Each member gets the failed span of one trace. The others keep their spans only if they have its summary."""
    healthy = [rig.traffic[member].send("traces")[0] for member in members]
    ids: list[str] = []
    for failing in members:
        trace = secrets.token_hex(16)
        ids += rig.traffic[failing].send("traces", traceId=trace, status=SPAN_ERROR)
        ids += [rig.traffic[other].send("traces", traceId=trace)[0] for other in members if other is not failing]
    wait_delivered(rig.sampled, "sampled", ids, DELIVERY_SECONDS)
    expect_equal("the healthy spans that were kept", healthy & received(rig.sampled, "sampled").keys(), set())


def check_mixed_cluster(rig: Rig, members: list[Gateway]) -> None:
    """The first member is new, and the last one is old."""
    wait_for_members(rig, members)
    for member in members:
        rig.traffic[member].wait_for_more()

    names = [member.name for member in members]
    lines = [rig.traffic[member].acknowledged["logs"][-1] for member in members]
    for asked in (members[0], members[-1]):
        check_searches(rig, asked, names, lines)
        check_count(rig, asked, names, lines)
        check_problems(rig, asked, members)
        check_commands(rig, asked, names, lines)
    check_tail_sampling(rig, members)


def hand_over(rig: Rig, leaver: Gateway, members: list[Gateway]) -> None:
    """The others must deliver the backlog and find the retained records while the member is away."""
    others = [member for member in members if member is not leaver]
    with rig.outage():
        rig.wait_for_backlog(leaver)
        command(rig.new, leaver, "leave")
        leaver.finish(60)
    rig.wait_delivered()

    lines = rig.traffic[leaver].acknowledged["logs"]
    for asked in others:
        check_searches(rig, asked, [other.name for other in others], [lines[0], lines[-1]])

    rig.start_as_new(leaver)
    wait_for_members(rig, members)


def test_a_cluster_is_upgraded_one_member_at_a_time(rig: Rig) -> None:
    key = rig.directory / "cluster.key"
    key.write_text(secrets.token_hex(32))
    send = rig.destinations()
    sampled = {"endpoint": f"{rig.sampled.url}/sampled", "tail_sampling": KEEP_ERRORS}
    send["otlp"]["sampled"] = send["otlp"]["traces"] | sampled
    addresses = {name: free_address() for name in ("alder", "birch", "cedar")}
    cluster = {"join": list(addresses.values()), "key_file": key, "hand_over_port": 0}
    members = [
        rig.gateway(name, rig.old, cluster=cluster | {"listen": address}, send=send, probe=rig.absent_probe)
        for name, address in addresses.items()
    ]
    for member in members:
        rig.start_with_traffic(member)
    wait_for_members(rig, members)
    rig.wait_delivered()

    # A member chooses its successor, so the one that leaves is the only one of its version.
    first, second, third = members
    for replaced, leaver in ((first, first), (second, third)):
        with rig.outage():
            rig.wait_for_backlog(replaced)
            stop(replaced)
            rig.start_as_new(replaced)
        check_mixed_cluster(rig, members)
        hand_over(rig, leaver, members)
    rig.finish()


def join_edge(rig: Rig, core: Gateway, name: str, version: Path, **settings: Json) -> Gateway:
    """Starts an edge that keeps its debug lines to itself. Each side runs the command of its own version."""
    link = {"endpoint": core.config["receive"]["edge"]["listen"], "allow_queries": True, **settings}
    link["where"] = {"level": {"not": "debug"}}
    edge = rig.gateway(name, version, send={"edge": {"core": link}}, probe=rig.absent_probe)
    token = command(version_of(core), core, "edges", "invite", f"site-{name}").strip()
    output(edge.program, "join", "-c", edge.write_config(), token)
    rig.start_with_traffic(edge)
    return edge


def check_core(rig: Rig, core: Gateway, edges: list[Gateway]) -> None:
    def reports() -> Json:
        nodes = core.get("/api/v1/fleet").json()["nodes"]
        return {node["name"]: (node["edge"], node["state"]) for node in nodes}

    for edge in edges:
        rig.traffic[edge].wait_for_more()
    rig.wait_delivered()
    # Each edge reports the error about its absent probe.
    expected = {edge.name: (f"site-{edge.name}", "failing") for edge in edges}
    wait_equal(f"the reports at {rig.describe(core)}", reports, expected, 120)
    check_problems(rig, core, edges)

    names = [core.name, *(edge.name for edge in edges)]
    kept = [id for edge in edges for id in rig.traffic[edge].send("logs", 2, severityNumber=DEBUG)]
    check_searches(rig, core, names, kept)
    check_commands(rig, core, names, kept)
    expect_equal("the debug lines on the core", found_ids(core, "logs", [], q=" OR ".join(kept), scope="node"), [])
    for edge in edges:
        expect(has_text(rig.backend, "logs", f'edge="site-{edge.name}"'), f"no line has the label of {edge.name}")


def replace_on_link(rig: Rig, replaced: Gateway, core: Gateway, edges: list[Gateway]) -> None:
    """Replaces the core or an edge while all of them have a backlog."""
    with rig.outage():
        rig.wait_for_backlog(core)
        stop(core)
        for edge in edges:
            rig.wait_for_backlog(edge)
            # This request of 2 MB does not compress well, so it is sent in pieces.
            traffic = rig.traffic[edge]
            traffic.acknowledged["logs"].extend(traffic.send("logs", **attributes({"pad": secrets.token_hex(10**6)})))

        if replaced is not core:
            stop(replaced)
            core.start().wait_ready()
        rig.start_as_new(replaced)


@pytest.mark.parametrize("is_core_first", [True, False], ids=["core-first", "edge-first"])
def test_a_core_and_its_edges_are_upgraded(rig: Rig, is_core_first: bool) -> None:
    address = free_address()
    listener = {"listen": address, "listen_tcp": address, "join": {}, "name_label": "edge"}
    core = rig.gateway("core", rig.old, receive={"edge": listener}, send=rig.destinations()).start().wait_ready()
    edge = join_edge(rig, core, "till", rig.old, fresh_first="50m")
    rig.wait_delivered()

    first, second = (core, edge) if is_core_first else (edge, core)
    replace_on_link(rig, first, core, [edge])
    # This one joins a core of the other version, through the tunnel.
    edges = [edge, join_edge(rig, core, "kiosk", version_of(edge), transport="tcp")]
    check_core(rig, core, edges)

    replace_on_link(rig, second, core, edges)
    check_core(rig, core, edges)
    rig.finish()


@pytest.mark.skipif(os.geteuid() != 0, reason="the probe needs root")
def test_a_gateway_and_then_its_probe_are_upgraded(rig: Rig) -> None:
    """Lines are also written while each of them is down."""
    files = rig.directory / "files"
    (files / "pods").mkdir(parents=True)
    numbers = count()
    written: list[str] = []

    def write_lines() -> None:
        ids = [f"id-lines-{next(numbers):05}" for _ in range(500)]
        with (files / "app.txt").open("a") as file:
            file.writelines(f"{id}\n" for id in ids)
        written.extend(ids)

    def probe_state() -> Json:
        return gateway.get("/api/v1/probe").json()

    def check_lines_arrive() -> None:
        write_lines()
        wait_for("the probe to connect", lambda: probe.expect_running() and probe_state()["connected"])
        wait_delivered(rig.backend, "logs", written, DELIVERY_SECONDS)
        wait_for("the probe's status", lambda: probe_state()["status"])

    write_lines()
    flags = ["--no-cpu", f"--log-root={files}/pods", f"--files=app={files}/*.txt"]
    probe = rig.stack.enter_context(Probe(rig.old / "probe", rig.directory, *flags)).start()
    sections = {"probe": {"socket": probe.socket}, "logs": {"files": {"app": {}}}, "send": rig.destinations()}
    gateway = rig.gateway("node", rig.old, **sections)
    rig.start_with_traffic(gateway)
    check_lines_arrive()

    with rig.outage():
        write_lines()
        rig.wait_for_backlog(gateway)
        stop(gateway)
        write_lines()
        rig.start_as_new(gateway)
    check_lines_arrive()
    # An old probe closes the connection if it gets a message that it does not know.
    expect_equal("the last error of the probe's connection", probe_state()["last_error"], None)

    expect_equal("the exit code of the probe", probe.stop(signal.SIGTERM), 0)
    write_lines()
    probe.program = rig.new / "probe"
    probe.start()
    check_lines_arrive()
    check_log(probe)
    rig.finish()
