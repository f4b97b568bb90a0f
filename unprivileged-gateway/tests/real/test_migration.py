"""Converts the files in `old_files`, runs the results as their reports say, and checks what the backends get.

For Prometheus and the Collector, the real program runs the old file on the same input, and the outputs are compared.
"""

import grp
import json
import os
import re
import shlex
import socket
import textwrap
from collections.abc import Mapping
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from opentelemetry.proto.resource.v1.resource_pb2 import Resource
from opentelemetry.proto.trace.v1.trace_pb2 import Status
from testkit.backend import Backend
from testkit.checks import expect, expect_equal, wait_equal, wait_for
from testkit.net import JSON_TYPE, Json, fetch, free_port, request
from testkit.otlp import attributes, encode_request, pairs
from testkit.process import Process, Server, run
from testkit.programs import Gateway, Probe, write_json

from .records import PROTOBUF_TYPE, SECOND, Line, Span, gauges, logs, now, traces
from .stage import Trial, scenario

OLD_FILES = Path(__file__).with_name("old_files")
HOST = socket.gethostname()
# This is 2026-03-01T00:30:00Z.
PAST = 1_772_325_000 * SECOND


class Move:
    """One side of a scenario: an old file in which each `@NAME@` is filled in, and the programs that run it."""

    def __init__(self, trial: Trial, name: str, backend: Backend, side: str = "ours") -> None:
        self.trial, self.directory = trial, trial.directory / side
        self.directory.mkdir(parents=True)
        # The probe's user cannot enter the scenario's directory, whose path is also too long for a socket.
        self.logs = Path(trial.cleanup.enter_context(TemporaryDirectory()))
        self.logs.chmod(0o755)
        self.ports = {listener: free_port() for listener in ("otlp", "push", "syslog")}
        values = {"backend": backend.address, "logs": self.logs, "side": side, **self.ports}
        self.file, self.report = self.directory / name, ""
        self.file.write_text(re.sub(r"@(\w+)@", lambda found: str(values[found[1]]), (OLD_FILES / name).read_text()))

    def write(self, name: str, *lines: str) -> None:
        (self.logs / name).parent.mkdir(parents=True, exist_ok=True)
        (self.logs / name).write_text("".join(f"{line}\n" for line in lines))

    def convert(self, *flags: str, code: int = 0) -> Gateway:
        """Returns a gateway for the result. Only its storage, its admin port and the probe's socket are added."""
        gateway = Gateway(self.trial.stage.gateway, self.directory / "gateway", receive=None)
        outputs = "--output=converted.yaml", "--report=report.md"
        result = run(gateway.program, "convert", self.file, *flags, *outputs, cwd=gateway.directory)
        expect_equal(f"the exit code of convert ({result.stderr})", result.returncode, code)
        gateway.flags, self.report = ("-c", "converted.yaml"), (gateway.directory / "report.md").read_text()
        return gateway

    def command(self, program: str) -> list[str]:
        """Returns the arguments of a program in the report."""
        lines = re.findall(rf"^    {program} (.*)", self.report, re.MULTILINE)
        return shlex.split(lines[0]) if lines else []

    def start(self, *variables: str) -> Gateway:
        gateway = self.convert()
        if flags := self.command("probe"):
            # `Probe` sets the first flag, which names the gateway's user.
            probe = Probe(self.trial.stage.gateway.with_name("probe"), self.logs / "probe", *flags[2:])
            self.trial.keep(probe).start()
            gateway.config["probe"] = {"socket": probe.socket}
        return self.trial.keep(gateway).start("env", *variables).wait_ready()

    def start_old(self, program: str, port: int, *flags: object, variables: tuple[str, ...] = ()) -> None:
        server = Server(self.trial.programs[program].path, self.directory, *flags, port=port)
        self.trial.keep(server).start("env", *variables).wait_ready()

    def url(self, listener: str, path: str) -> str:
        return f"http://127.0.0.1:{self.ports[listener]}{path}"

    def export(self, signal: str, body: bytes, headers: Mapping[str, str] = PROTOBUF_TYPE) -> None:
        fetch(self.url("otlp", f"/v1/{signal}"), body, headers)

    def push(self, *lines: str) -> None:
        body = json.dumps({"streams": [{"stream": {"job": "tills"}, "values": [[str(PAST), line] for line in lines]}]})
        response = request(self.url("push", "/loki/api/v1/push"), body.encode(), JSON_TYPE)
        expect_equal("the status of a push", response.status, 204)


def lines(backend: Backend, path: str, *labels: str) -> list[Json]:
    """Returns each line with its tenant and the values of some labels."""
    entries = backend.entries_at(path)
    return sorted([entry.text, tenant, *(entry.labels.get(name) for name in labels)] for tenant, entry in entries)


def labels_of(backend: Backend, path: str, name: str) -> dict[str, str]:
    def first() -> dict[str, str] | None:
        return next((series.labels for series in backend.series(path) if series.labels["__name__"] == name), None)

    return wait_for(f"the series {name}", first)


def span_with(values: Mapping[str, str], trace_id: bytes) -> bytes:
    """Returns a request with one span that has these attributes, an event, a link and a status."""
    span = Span("pay", trace_id, b"spanspan", PAST).message(
        attributes=attributes(values),
        events=[{"name": "retry", "attributes": attributes({"try": "2"})}],
        links=[{"trace_id": trace_id, "span_id": b"previous"}],
        status=Status(message="declined", code=Status.STATUS_CODE_ERROR),
    )
    return encode_request("traces", {"service.name": "shop"}, [span], {"name": "till", "version": "1.2"})


@scenario("python", short=True)
def test_converted_alloy_file_delivers_as_before(trial: Trial) -> None:
    backend = trial.recorder()
    move = Move(trial, "shop.alloy", backend)
    move.write("orders/debug.log", "excluded")
    move.write("orders/main.log", '{"where":{"depot":"east"},"order":"7","text":"packed"}', "no JSON")
    move.start(f"OTLP_URL=http://{backend.address}/otlp", "HOSTNAME=cellar")
    move.export("logs", logs("shop", [Line("led nowhere")]))
    move.export("metrics", gauges("shop", [("led_nowhere", 1, now())]))
    move.export("traces", traces("shop", [Span("pay")]))
    with socket.create_connection(("127.0.0.1", move.ports["syslog"])) as connection:
        connection.sendall(b"<13>1 2026-03-01T00:30:00Z scale weigh - - - tared\n")
    move.push("heartbeat", "paid")
    expected = [
        ["heartbeat", "fake", "tills", None, None, "api"],
        ["no JSON", "fake", "orders", None, None, None],
        ["packed", "fake", "orders", "east", None, None],
        ["paid", "fake", "tills", None, None, "api"],
        ["tared", "fake", "devices", None, "scale", None],
    ]
    wait_equal("all lines", lambda: lines(backend, "/all/push", "job", "depot", "device", "via"), expected)
    wait_equal("the lines after the filter", lambda: lines(backend, "/quiet/push"), [["paid", "fake"]])
    orders = [entry.metadata.get("order") for _, entry in backend.entries_at("/all/push") if entry.text == "packed"]
    expect_equal("the structured metadata", orders, ["7"])
    kept = {"job": "doors", "instance": "cellar", "query": "module=open&target=front", "cluster": "north"}
    expect_equal("the labels", labels_of(backend, "/write", "doors_open"), {"__name__": "doors_open", **kept})
    wait_equal("the spans", lambda: len(backend.records("/otlp/v1/traces")), 1)

    def metrics() -> dict[str, Resource]:
        return {metric.message.name: metric.resource for metric in backend.records("/otlp/v1/metrics")}

    service = pairs(wait_for("the series as OTLP", lambda: metrics().get("doors_open")))
    expect_equal("their service", (service["service.name"], service["service.instance.id"]), ("doors", "cellar"))
    # The metric was stored before the next scrape, so it would have arrived by the time of its series.
    scrapes = len(backend.series("/write")), len(backend.records("/otlp/v1/metrics"))
    wait_for(
        "more series",
        lambda: len(backend.series("/write")) > scrapes[0] and len(backend.records("/otlp/v1/metrics")) > scrapes[1],
    )
    names = metrics().keys() | {series.labels["__name__"] for series in backend.series("/write")}
    expect("led_nowhere" not in names, "a metric that had no destination was forwarded")


@scenario("python", short=True)
def test_converted_promtail_file_delivers_as_before(trial: Trial) -> None:
    backend = trial.recorder()
    move = Move(trial, "promtail.yml", backend)
    move.write("a/b/night.log", "01.03.2026 09:30 backup failed", "  disk full")
    move.write("a/noon.log", "not selected")
    move.write("c-json.log", r'{"log":"started\n","stream":"stderr","time":"2026-03-01T00:30:00Z"}')
    move.start()
    with socket.socket(type=socket.SOCK_DGRAM) as sender:
        sender.sendto(b"<34>Mar  1 00:30:00 scale weigh: stuck", ("127.0.0.1", move.ports["syslog"]))
    move.push("paid")
    expected = [
        ["01.03.2026 09:30 backup failed\n  disk full", "office", "night", "backup", None, None, None],
        ["paid", "rest", "tills", None, None, None, "api"],
        ["started", "shop", "containers", None, "stderr", None, None],
        ["stuck", "rest", "devices", None, None, "critical", None],
    ]
    wait_equal("the lines", lambda: lines(backend, "/push", "job", "step", "stream", "severity", "via"), expected)
    times = {entry.time for _, entry in backend.entries_at("/push") if entry.text != "stuck"}
    expect_equal("the times of the lines that have their own", times, {PAST})


@scenario("python", short=True)
def test_converted_collector_pipelines_keep_their_own_rules(trial: Trial) -> None:
    backend = trial.recorder()
    move = Move(trial, "otelcol-processors.yml", backend)
    token = "sixteen-characters"
    gateway = move.start(f"TOKEN={token}", "HOSTNAME=cellar")
    expect_equal("the status without a token", request(move.url("otlp", "/v1/logs"), b"", PROTOBUF_TYPE).status, 401)
    headers = PROTOBUF_TYPE | {"Authorization": f"Bearer {token}"}
    move.export(
        "logs", logs("shop", [Line(f"{area} pin=12", attributes={"area": area}) for area in ("cart", "login")]), headers
    )
    move.export("traces", b"".join(span_with({"who": "c7"}, bytes([n + 1]) * 16) for n in range(200)), headers)
    move.export("metrics", gauges("shop", [("tills_open", 2, now())]), headers)

    def bodies(path: str) -> list[str]:
        return [record.message.body.string_value for record in backend.records(path)]

    wait_equal("all log records", lambda: bodies("/all/v1/logs"), ["cart pin=12", "login pin=?"])
    wait_equal("the audit's records", lambda: bodies("/some/v1/logs"), ["login pin=?"])
    wait_equal("all spans", lambda: len(backend.records("/all/v1/traces")), 200)
    span = backend.records("/all/v1/traces")[0]
    expected = {"service.name": "shop", "host.name": "cellar", "os.type": "linux", "customer": "c7"}
    expect_equal("the attributes of a span", pairs(span.resource) | pairs(span.message), expected)
    ledger = ("sent", "unwanted")
    wait_equal("the sampler's spans", lambda: sum(map(gateway.destination("otlp/some-traces").get, ledger)), 200)
    expect(60 < (sampled := len(backend.records("/some/v1/traces"))) < 140, f"{sampled} of 200 spans were sampled")
    expect_equal("the origin of a pushed series", labels_of(backend, "/write", "tills_open").get("origin"), "pushed")
    scraped = {"__name__": "doors_shut", "job": "doors", "instance": "127.0.0.1"}
    expect_equal("the labels of a scraped series", labels_of(backend, "/write", "doors_shut"), scraped)


@scenario("otelcol-converted")
def test_converted_processors_give_the_records_of_the_collector(trial: Trial) -> None:
    backend = trial.recorder()
    ours, theirs = (Move(trial, "otelcol-edits.yml", backend, side) for side in ("ours", "theirs"))
    ours.start()
    theirs.start_old("otelcol-converted", theirs.ports["otlp"], "--config", theirs.file)
    spans = b"".join(span_with({"who": str(n % 10), "service.name": "own"}, os.urandom(16)) for n in range(200))
    bodies = ['{"status":503}', '{"status":"200"}', "{no JSON", "x" * 18_000_000]
    requests = {
        "logs": logs("shop", [Line(body, attributes={"audited": "no"}) for body in bodies]),
        "traces": spans + traces("lab", [Span("dropped") for _ in range(20)]),
        "metrics": gauges("shop", [(name, 2, now()) for name in ("tills_open", "tills_created")]),
    }

    def decoded(side: str, signal: str) -> list[str]:
        records = (str(record.decoded())[:4_000] for record in backend.records(f"/{side}/v1/{signal}"))
        # The report says that the gateway adds the threshold.
        return sorted(record.replace("'trace_state': 'ot=th:c', ", "") for record in records)

    for signal, body in requests.items():
        ours.export(signal, body)
        theirs.export(signal, body)
        wait_for(f"the Collector's {signal}", lambda: decoded("theirs", signal))
        wait_equal(
            f"the {signal} that differ", lambda: {*decoded("ours", signal)} ^ {*decoded("theirs", signal)}, set()
        )
        print(f"{len(decoded('ours', signal))} records of {signal} are equal in every field")


@scenario("python", short=True)
def test_printed_command_of_the_probe_reads_files_with_their_real_owners(trial: Trial) -> None:
    if os.geteuid() != 0:
        pytest.skip("only root can start the probe as the report says")
    backend = trial.recorder()
    move = Move(trial, "promtail-system.yml", backend)
    container = f"containers/{'ab' * 32}"
    log = f"{container}/{'ab' * 32}-json.log"
    move.write("auth.log", "accepted after 1", "refused after 3")
    move.write(log, r'{"log":"started\n","stream":"stderr","time":"2026-03-01T00:30:00Z"}')
    os.chown(move.logs / "auth.log", 0, grp.getgrnam("adm").gr_gid)
    for name, mode in {"auth.log": 0o640, log: 0o640, container: 0o710, "containers": 0o710}.items():
        (move.logs / name).chmod(mode)
    gateway = move.convert(f"--send-to=http://{backend.address}")
    replaced = {"GATEWAY_UID": "0", "--containers": f"--containers={move.logs}/containers"}
    flags = [replaced.get(flag, flag) for flag in move.command("probe")]
    # Neither directory exists, as on a new machine.
    state, socket_path = move.logs / "state", move.logs / "run/probe.sock"
    program = trial.stage.gateway.with_name("probe")
    trial.keep(Process(program, move.directory, *flags, "--state", state, "--socket", socket_path)).start()
    gateway.config["probe"] = {"socket": socket_path}
    trial.keep(gateway).start().wait_ready()
    expected = [
        ["accepted after 1", None, "system"],
        ["refused after 3", None, "system"],
        ["started", None, "containers"],
    ]
    wait_equal("the lines", lambda: lines(backend, "/loki/api/v1/push", "job"), expected)
    wait_for("the saved positions", lambda: any(state.iterdir()))

    def counted() -> dict[str, str]:
        page = fetch(move.url("push", "/metrics")).body.decode()
        return dict(re.findall(r"^promtail_custom_(\w+_(?:total|sum))\{.*\} (\d+)", page, re.MULTILINE))

    wait_equal("the metrics of the lines", counted, {"refusals_total": "1", "tries_sum": "4"})


@scenario("prometheus", since=(3, 0), short=True)
def test_converted_prometheus_file_writes_the_same_series(trial: Trial) -> None:
    backend = trial.recorder()
    ours, theirs = (Move(trial, "prometheus.yml", backend, side) for side in ("ours", "theirs"))
    for move in ours, theirs:
        (move.directory / "targets").mkdir()
        write_json(move.directory / "targets/a.json", [{"targets": [backend.address], "labels": {"rack": "4"}}])
    port = free_port()
    flags = f"--config.file={theirs.file}", f"--web.listen-address=127.0.0.1:{port}"
    theirs.start_old(
        "prometheus", port, *flags, "--scrape.discovery-reload-interval=100ms", variables=("CLUSTER=north",)
    )
    ours.start("CLUSTER=north")

    def newest(side: str) -> dict[str, float]:
        return {
            json.dumps([one.tenant, one.labels], sort_keys=True): one.value for one in backend.series(f"/{side}/write")
        }

    # Six targets have three series about the scrape and two of their own, of which one is dropped.
    wait_equal("the number of Prometheus' series", lambda: len(newest("theirs")), 29)
    wait_equal("the series that differ", lambda: newest("ours").items() ^ newest("theirs").items(), set())
    print("29 series have the same tenant, labels and value")


@scenario("otelcol", short=True)
def test_converted_collector_file_sends_the_same_records(trial: Trial) -> None:
    backend = trial.recorder()
    ours, theirs = (Move(trial, "otelcol-routes.yml", backend, side) for side in ("ours", "theirs"))
    theirs.start_old("otelcol", theirs.ports["otlp"], "--config", theirs.file, variables=("TENANT=shop",))
    ours.start("TENANT=shop")
    records = [Line("paid", PAST, {"till": "1"}, b"t" * 16, b"spanspan"), Line("bezahlt für 倉庫", PAST)]
    for move in ours, theirs:
        move.export("logs", logs("shop", records))
        move.export("traces", span_with({"till": "1"}, b"t" * 16) + span_with({}, b"u" * 16))
        move.export("metrics", gauges("shop", [("tills.open", 2.5, PAST)]))
    counts = {"shop/v1/logs": 2, "shop/v1/traces": 2, "shop/v1/metrics": 1, "archive/v1/logs": 2}

    def decoded(side: str, path: str) -> list[str]:
        return sorted(str(record.decoded()) for record in backend.records(f"/{side}/{path}"))

    def counted(side: str) -> set[str]:
        return {record.message.name for record in backend.records(f"/{side}/counts/v1/metrics")}

    for side in "ours", "theirs":
        wait_equal(f"the span metrics of {side}", lambda: counted(side), {"traces.span.metrics.calls"})
        wait_equal(f"the records of {side}", lambda: {path: len(decoded(side, path)) for path in counts}, counts)
        paths = {one.path.removeprefix(f"/{side}/") for one in backend.pushes if one.path.startswith(f"/{side}/")}
        expect_equal(f"the paths of {side}", paths, {*counts, "counts/v1/metrics"})
    for path in counts:
        expect_equal(f"the records at {path}", decoded("ours", path), decoded("theirs", path))
    print(f"{sum(counts.values())} records at {len(counts)} paths are equal in every field")


@scenario("otelcol", short=True)
def test_converted_collector_file_connects_a_collector_beside_the_gateway(trial: Trial) -> None:
    backend = trial.recorder()
    move = Move(trial, "otelcol-beside.yml", backend)
    gateway = move.convert(code=4)
    pipelines = textwrap.dedent(re.findall(r"`beside.yaml`:\n\n((?:(?:    .*)?\n)+)", move.report)[0])
    # The Collector of the tests lacks both components too, so others stand in. The fixed ports may be in use.
    listen, exporter = free_port(), free_port()
    stand_ins = {"zipkin": "otlp/zipkin", "pulsar": "otlphttp/pulsar", ":4318": f":{listen}", ":14318": f":{exporter}"}
    (move.directory / "beside.yaml").write_text(pipelines)
    converted = gateway.directory / "converted.yaml"
    converted.write_text(converted.read_text().replace(":14318", f":{exporter}"))
    for path in move.file, move.directory / "beside.yaml":
        path.write_text(re.sub(rf"(?:{'|'.join(stand_ins)})\b", lambda found: stand_ins[found[0]], path.read_text()))
    gateway.config["receive"] = {"otlp": {"http": f"127.0.0.1:{listen}"}}
    gateway.config["process"] = [{"name": "mark", "signal": "traces", "set": {"via": "gateway"}}]
    trial.keep(gateway).start().wait_ready()
    flags = [move.file if flag == "OLD_FILE" else flag for flag in move.command("otelcol-contrib")]
    move.start_old("otelcol", move.ports["otlp"], *flags)
    move.export("traces", traces("shop", [Span("pay")]))
    spans = wait_for("a span at the backend", lambda: backend.records("/out/v1/traces"))
    expect_equal("the way of the spans", [pairs(span.resource).get("via") for span in spans], ["gateway"])
