"""Measures what a small box writes to its disk and sends over its link, beside the Collector and vmagent.

Each figure comes from a box of its own, which is a network namespace with one link to the core. All boxes run at the
same time. The gateway reads ten lines a second from a file through the probe, and scrapes its host. The Collector gets
each line over OTLP at the moment at which it is written to the files, and sends it to the core with zstd. vmagent
scrapes a page with the latest samples of a gateway, and sends them to another vmagent. All links use TLS.

The bytes of a record include everything else on its link, such as acknowledgements, keep-alives and reports. The first
handshake is before the measurement. It needs root.
"""

import json
import random
import statistics
import time
from argparse import Namespace
from collections.abc import Callable
from contextlib import closing
from http.client import HTTPConnection
from itertools import pairwise
from pathlib import Path
from tempfile import TemporaryDirectory

from testkit.checks import Failed, expect, expect_equal, wait_equal, wait_for
from testkit.net import HttpServer, Json, Request, Response, free_port
from testkit.process import Server, output
from testkit.programs import Gateway, Probe, write_json

from .box_hardware import CORE, CORE_ADDRESS, Disk, Link, WakeUps, add_core, entered
from .box_lines import PROTOBUF, BoxBackend, line, otlp_request
from .lanes import mutual_tls
from .stage import LOAD_CORE, SHARED_TMP, SUT_CORE, P, Row, Stage, installed, otelcol_config

LINES_PER_S, SCRAPE_INTERVAL_S, DAY_S = 10, 15, 86_400
# A window that is a multiple of this has a whole number of scrapes, and of batches of 10 s.
PERIOD_S = 30
EDGE_ADDRESS, OTLP_ADDRESS, VMAGENT_ADDRESS = (f"{CORE_ADDRESS}:{port}" for port in (4319, 4318, 8429))
# The gateways differ in their section `node`, and the Collectors in the settings of their batch processor.
GATEWAYS: dict[str, Json] = {"bulkhead": {}, "bulkhead, `max_delay: 10s`": {"max_delay": "10s"}}
COLLECTORS: dict[str, Json] = {
    "otelcol": {},
    "otelcol, batches of 1 s": {"timeout": "1s"},
    "otelcol, batches of 10 s": {"timeout": "10s"},
}
# The loads of the boxes. The box with `DISK` has both lines and samples.
DISK, LINES, SAMPLES, IDLE = "disk", "lines", "samples", "idle"
FIGURES = {
    "disk_gb_per_day": "written to the disk in a day, GB",
    "bytes_per_line": "bytes on the link for a line",
    "bytes_per_sample": "bytes on the link for a sample",
    "idle_mb_per_day": "an idle link in a day, MB",
    "wake_ups_per_s": "wake-ups a second when idle",
}


class Box:
    """One system under one load. `write` gives it a line, if it takes lines."""

    def __init__(self, stage: Stage, system: str, load: str, number: int) -> None:
        self.system, self.load, self.name = system, load, f"shop{number:02}"
        self.link, self.directory = Link(stage, self.name, number), stage.directory / self.name
        self.directory.mkdir()
        self.disk: Disk | None = None
        self.write: Callable[[str], object] | None = None
        self.wake_ups: list[WakeUps] = []
        # Each arrival of samples at the backend adds the numbers of samples and of bytes on the link so far.
        self.arrivals = [(0, 0)]
        # All boxes get the same sequence of lines, except for their names.
        self.rng, self.lines, self.text_bytes = random.Random(1), 0, 0

    def add_line(self) -> None:
        if self.write:
            self.write(text := line(self.rng, self.name, self.lines))
            self.lines, self.text_bytes = self.lines + 1, self.text_bytes + len(text)

    def note_samples(self, count: int) -> None:
        if count != self.arrivals[-1][0]:
            self.arrivals.append((count, self.link.ip_bytes()))

    def bytes_per_sample(self) -> float:
        """Measures from arrival to arrival, because a scrape at the end of a fixed window would distort the result."""
        samples, link = (last - first for first, last in zip(self.arrivals[0], self.arrivals[-1]))
        expect(samples, f"no samples of {self.name} ({self.system}) have arrived")
        return link / samples

    def counters(self) -> list[int]:
        disk = self.disk.written_bytes() if self.disk else 0
        return [self.link.ip_bytes(), disk, *(process.count() for process in self.wake_ups)]


class Site:
    """A core with its backend, and the boxes. `figures` has a number for each system, or the reason why it has none."""

    def __init__(self, stage: Stage) -> None:
        self.stage = stage
        self.boxes: list[Box] = []
        self.figures: dict[str, Row] = {system: {} for system in (*GATEWAYS, *COLLECTORS, "vmagent")}
        self.shared = Path(stage.enter_context(TemporaryDirectory(dir=SHARED_TMP)))
        self.shared.chmod(0o755)
        self.client_tls, self.server_tls = mutual_tls(stage)
        add_core(stage)
        with entered(CORE):
            self.backend = stage.enter_context(BoxBackend())
        receive = {
            "edge": {"listen": EDGE_ADDRESS, "join": {}},
            "otlp": {"http": OTLP_ADDRESS, "grpc": "off", "auth": "mtls", "tls": self.server_tls},
        }
        send = {
            "loki": {"backend": {"url": self.backend.loki_url}},
            "remote_write": {"backend": {"url": self.backend.remote_write_url}},
        }
        storage = {"path": stage.data / CORE, "max": "1GiB"}
        core = Gateway(stage.binary, stage.directory / CORE, storage=storage, receive=receive, send=send)
        self.core = self.start(CORE, core)

    def start(self, role: str, process: P) -> P:
        with entered(role):
            return self.stage.start(process, f"{SUT_CORE},{LOAD_CORE}").wait_ready()

    def add_box(self, system: str, load: str) -> Box:
        self.boxes.append(Box(self.stage, system, load, len(self.boxes) + 1))
        return self.boxes[-1]

    def omit(self, system: str, reason: str, *figures: str) -> None:
        """Without `figures`, the reason applies to all."""
        self.figures[system] |= dict.fromkeys(figures or FIGURES, reason)

    def add_gateway(self, system: str, load: str) -> Box:
        box, stage = self.add_box(system, load), self.stage
        file = self.shared / box.name / "app.log"
        probe = Probe(stage.binary.with_name("probe"), file.parent, "--no-cpu", "--files", f"app={file}")
        # The probe's positions and the WAL share the disk. The log file and the programs' own logs are not on it.
        state = probe.socket.parent
        if load == DISK:
            try:
                box.disk = Disk(stage, state)
            except (Failed, OSError) as error:
                self.omit(system, f"ext4 cannot be mounted on a loop device: {error}", "disk_gb_per_day")
        gateway = Gateway(
            stage.binary,
            box.directory,
            node={"name": box.name, **GATEWAYS[system]},
            storage={"path": state / "gateway", "max": "256MiB"},
            send={"edge": {"core": {"endpoint": EDGE_ADDRESS}}},
        )
        if load in (DISK, SAMPLES):
            gateway.config["scrape"] = {"host": {"job": box.name, "interval": f"{SCRAPE_INTERVAL_S}s"}}
        if load != SAMPLES:
            gateway.config |= {"probe": {"socket": probe.socket}, "logs": {"files": {"app": {}}}}
            log = stage.enter_context(file.open("w", buffering=1))
            file.chmod(0o644)
            box.write = lambda text: log.write(f"{text}\n")
            box.wake_ups.append(WakeUps(self.start(box.name, probe)))
        with entered(CORE):
            token = output(stage.binary, "edges", "invite", box.name, "-c", self.core.write_config()).strip()
        with entered(box.name):
            output(stage.binary, "join", token, "-c", gateway.write_config())
            box.wake_ups.insert(0, WakeUps(self.start(box.name, gateway)))
            wait_for("the probe", lambda: not box.write or gateway.get("/api/v1/probe").json()["connected"])
        return box

    def add_collector(self, program: Path, system: str, load: str) -> None:
        box, port = self.add_box(system, load), free_port()
        tls = {key.replace("server_name", "server_name_override"): value for key, value in self.client_tls.items()}
        receivers = {"otlp": {"protocols": {"http": {"endpoint": f"127.0.0.1:{port}"}}}}
        exporter = {"endpoint": f"https://{OTLP_ADDRESS}", "compression": "zstd", "tls": tls}
        config = otelcol_config(box.directory, receivers, exporter)
        write_json(config, json.loads(config.read_text()) | {"processors": {"batch": COLLECTORS[system]}})
        box.wake_ups.append(
            WakeUps(self.start(box.name, Server(program, box.directory, "--config", config, port=port)))
        )

        def write(text: str) -> None:
            with entered(box.name), closing(HTTPConnection("127.0.0.1", port, timeout=30)) as connection:
                connection.request("POST", "/v1/logs", otlp_request([text], time.time_ns()), PROTOBUF)
                expect_equal("the status of the Collector's response", connection.getresponse().status, 200)

        box.write = write

    def add_vmagent_receiver(self, program: Path) -> None:
        """It accepts vmagent's own protocol, and passes the samples on as standard remote write."""
        flags = [f"-httpListenAddr={VMAGENT_ADDRESS}", "-tls", f"-tlsCertFile={self.server_tls['cert_file']}"]
        # By default it closes each connection after two minutes, which would cost the sender handshakes.
        flags += [f"-tlsKeyFile={self.server_tls['key_file']}", "-http.connTimeout=0"]
        flags += [f"-remoteWrite.url={self.backend.remote_write_url}", "-remoteWrite.forcePromProto"]
        flags += [f"-remoteWrite.tmpDataPath={self.stage.data / 'vmagent'}"]
        port = free_port()
        flags += [f"-httpListenAddr=127.0.0.1:{port}", "-tls=false"]
        self.start(CORE, Server(program, self.stage.directory / "vmagent", *flags, port=port))

    def add_vmagent(self, program: Path, load: str, original: Box) -> None:
        box, port = self.add_box("vmagent", load), free_port()
        flags = [f"-httpListenAddr=127.0.0.1:{port}", f"-remoteWrite.tmpDataPath={self.stage.data / box.name}"]
        flags += [f"-remoteWrite.url=https://{VMAGENT_ADDRESS}/api/v1/write", "-remoteWrite.forceVMProto"]
        flags += [f"-remoteWrite.tlsCAFile={self.client_tls['ca_file']}", f"-remoteWrite.tlsServerName={CORE}"]
        if load == SAMPLES:
            wait_for("the first scrape of a gateway", lambda: self.backend.scrapes(original.name))
            with entered(box.name):
                target = self.stage.enter_context(HttpServer(lambda request: self.page(request, original)))
            targets = [{"targets": [target.address], "labels": {"instance": box.name}}]
            job = {"job_name": box.name, "scrape_interval": f"{SCRAPE_INTERVAL_S}s", "static_configs": targets}
            flags += [f"-promscrape.config={write_json(box.directory / 'scrape.yaml', {'scrape_configs': [job]})}"]
        box.wake_ups.append(WakeUps(self.start(box.name, Server(program, box.directory, *flags, port=port))))

    def page(self, _: Request, original: Box) -> Response:
        """Returns the latest scrape of `original`, without the labels and series that each scraper adds itself."""
        lines = []
        for series, value in list(self.backend.scrapes(original.name).values())[-1].items():
            labels = {key: text for key, text in series if key not in ("job", "instance")}
            name = labels.pop("__name__")
            if name != "up" and not name.startswith("scrape_"):
                pairs = ",".join(f"{key}={json.dumps(text, ensure_ascii=False)}" for key, text in labels.items())
                lines.append(f"{name}{{{pairs}}} {value!r}\n")
        return Response(200, "".join(lines).encode())

    def add_boxes(self, bin_dir: Path) -> None:
        expect(installed(bin_dir, "probe"), f"{bin_dir} has no probe; `make bench` builds it")
        scraping = [self.add_gateway(system, SAMPLES) for system in GATEWAYS]
        for system in GATEWAYS:
            for load in (DISK, LINES, IDLE):
                self.add_gateway(system, load)
        for system in COLLECTORS:
            if program := installed(bin_dir, "BENCH_OTELCOL"):
                self.omit(system, "its queue is in memory", "disk_gb_per_day")
                self.omit(system, "this build of the Collector cannot scrape", "bytes_per_sample")
                for load in (LINES, IDLE):
                    self.add_collector(program, system, load)
            else:
                self.omit(system, "BENCH_OTELCOL names no program")
        if program := installed(bin_dir, "BENCH_VMAGENT"):
            self.omit("vmagent", "its queue is in memory", "disk_gb_per_day")
            self.omit("vmagent", "vmagent takes no logs", "bytes_per_line")
            self.add_vmagent_receiver(program)
            for load in (SAMPLES, IDLE):
                self.add_vmagent(program, load, scraping[0])
        else:
            self.omit("vmagent", "BENCH_VMAGENT names no program")

    def apply_load(self, seconds: int) -> None:
        started = time.monotonic()
        for tick in range(1, seconds * LINES_PER_S + 1):
            for box in self.boxes:
                if box.load in (DISK, LINES):
                    box.add_line()
                elif box.load == SAMPLES:
                    box.note_samples(self.backend.sample_count(box.name))
                elif tick % LINES_PER_S == 0:
                    for process in box.wake_ups:
                        process.count()
            time.sleep(max(0, started + tick / LINES_PER_S - time.monotonic()))
        late_s = time.monotonic() - started - seconds
        expect(late_s < max(1, seconds / 100), f"the lines were written {late_s:.1f} s too late")

    def verify_lines(self, box: Box) -> None:
        what = f"the number of lines of {box.name} ({box.system}, {box.load})"
        wait_equal(what, lambda: len(self.backend.arrivals(box.name).keys() & range(box.lines)), box.lines)
        expect_equal(f"{what}, with repeated ones", self.backend.arrivals(box.name).total(), box.lines)

    def verified_series(self, box: Box, start_ms: float, end_ms: float) -> float:
        """Checks that all scrapes of the window have arrived, and returns their mean number of samples."""
        what = f"the scrapes of {box.name} ({box.system}, {box.load})"
        last_ms = end_ms - SCRAPE_INTERVAL_S * 1000
        wait_for(what, lambda: any(at > last_ms for at in self.backend.scrapes(box.name)), interval=0.5)
        scrapes = self.backend.scrapes(box.name)
        longest_s = max(later - earlier for earlier, later in pairwise(sorted([*scrapes, start_ms]))) / 1000
        expect(longest_s < 1.5 * SCRAPE_INTERVAL_S, f"{what} have a gap of {longest_s:.0f} s")
        sizes = [len(scrape) for at, scrape in scrapes.items() if start_ms <= at <= end_ms]
        expect(min(sizes) > 0.8 * max(sizes), f"{what} have from {min(sizes)} to {max(sizes)} samples")
        return statistics.mean(sizes)


def measure(stage: Stage, settings: Namespace) -> Row:
    site, window = Site(stage), settings.edge_window
    site.add_boxes(settings.bin_dir)
    site.apply_load(settings.edge_warmup)
    for box in site.boxes:
        del box.arrivals[:-1]
    before, start_ms = [box.counters() for box in site.boxes], time.time() * 1000
    site.apply_load(window)
    after, end_ms = [box.counters() for box in site.boxes], time.time() * 1000
    # One line shows that an idle box was able to deliver.
    for box in site.boxes:
        if box.load == IDLE:
            box.add_line()
    for box, first, last in zip(site.boxes, before, after):
        link, disk, *wake_ups = ((now - then) / window for then, now in zip(first, last))
        site.verify_lines(box)
        series = site.verified_series(box, start_ms, end_ms) if box.load in (DISK, SAMPLES) else 0
        figures = site.figures[box.system]
        if box.disk:
            figures["disk_gb_per_day"] = disk * DAY_S / 1e9
        elif box.load == LINES:
            figures |= {"bytes_per_line": link / LINES_PER_S, "line_bytes": box.text_bytes / box.lines}
        elif box.load == SAMPLES:
            figures |= {"bytes_per_sample": box.bytes_per_sample(), "series": series}
        elif box.load == IDLE:
            figures |= {"idle_mb_per_day": link * DAY_S / 1e6, "wake_ups_per_s": sum(wake_ups), "wake_ups": wake_ups}
    return {"figures": site.figures, "lines": sum(box.lines for box in site.boxes)}
