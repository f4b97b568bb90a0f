"""Sends with OpenTelemetry's web SDK in Chromium, and with Pyroscope's SDKs for Python and Node.js."""

import gzip
import os
import shutil
import signal
from pathlib import Path

from testkit.backend import Backend
from testkit.checks import expect, expect_equal, wait_equal, wait_for
from testkit.messages import PyroscopePush, decode, from_labels
from testkit.net import HttpServer, Request, Response, free_address, free_port, request
from testkit.process import Process, output
from testkit.programs import Gateway

from .nginx import PlainNginx
from .stage import Trial, download, scenario, tool

PUSH = "/push.v1.PusherService/Push"
PYTHON_SDK = "pyroscope-io==2.0.1"
SPANS = 10
PUSHES = 3
CHROMIUM_FLAGS = (
    "--headless --disable-gpu --no-first-run --disable-background-networking --disable-component-update --disable-sync"
    " --remote-debugging-port=0"
)


def with_node_modules(trial: Trial) -> Path:
    work = shutil.copytree(Path(__file__).with_name("senders"), trial.directory / "senders")
    download(tool("npm"), "install", "--no-audit", "--no-fund", "--ignore-scripts", "--prefer-offline", cwd=work)
    return work


@scenario("nginx")
def test_a_web_page_sends_through_the_proxy_of_its_own_host(trial: Trial) -> None:
    chromium, work = tool("chromium"), with_node_modules(trial)
    output(tool("npx"), "esbuild", "--bundle", "page.mjs", "--outfile=site/page.js", cwd=work)
    (work / "site/index.html").write_text('<script src="page.js"></script>')
    (work / "token").write_text("the token of the proxy")

    backend, port = trial.recorder(), free_port()
    receive = {"otlp": {"http": f"0.0.0.0:{port}", "grpc": free_address(), "auth": {"bearer_file": work / "token"}}}
    gateway = trial.gateway({"otlp": {"mock": {"endpoint": backend.url, "protocol": "http"}}}, receive=receive)
    proxy = f'proxy_pass http://127.0.0.1:{port}/; proxy_set_header Authorization "Bearer the token of the proxy";'
    server = f"root {work}/site; types {{ text/html html; }} location /otlp-http/ {{ {proxy} }}"
    nginx = trial.keep(PlainNginx(trial.program.path, trial.directory / "nginx", server)).start().wait_ready()

    flags = [*CHROMIUM_FLAGS.split(), f"--user-data-dir={work}/profile", *(["--no-sandbox"] * (os.geteuid() == 0))]
    browser = trial.keep(Process(chromium, work, *flags, nginx.url("/")))
    browser.stop_signal = signal.SIGTERM
    browser.start()
    names = {f"click {number}" for number in range(SPANS)}
    wait_equal("the spans", lambda: {span.message.name for span in backend.records("/v1/traces")}, names)
    expect_equal("the problems", gateway.get("/api/v1/problems").json()["problems"], [])


def pushed_profiles(body: bytes) -> list[tuple[dict[str, str], bytes]]:
    """Returns the public labels and the uncompressed content of each profile of a `PushRequest`."""
    found = []
    for series in decode(PyroscopePush, body).series:
        labels = from_labels(series.labels)
        labels = {name: value for name, value in labels.items() if name == "__name__" or not name.startswith("__")}
        for profile in (sample.raw_profile for sample in series.samples):
            found.append((labels, gzip.decompress(profile) if profile.startswith(b"\x1f\x8b") else profile))
    return found


class Tap(HttpServer):
    """Passes requests on to a gateway, and keeps each uncompressed body with the status of its response."""

    def __init__(self, gateway: Gateway) -> None:
        self.passed: list[tuple[bytes, int]] = []
        self.gateway = gateway
        super().__init__(self.respond)

    def respond(self, sent: Request) -> Response:
        response = request(self.gateway.otlp_url + sent.path, sent.body, dict(sent.headers.items()))
        is_compressed = sent.headers["Content-Encoding"] == "gzip"
        self.passed.append((gzip.decompress(sent.body) if is_compressed else sent.body, response.status))
        return response

    def accepted(self, sender: Process) -> list[bytes]:
        """Lets a sender push several times, and returns the bodies."""
        with sender.start():
            wait_for("the pushes", lambda: len(self.passed) >= PUSHES or not sender.expect_running(), 120)
            passed = list(self.passed)
        expect_equal("the statuses", {status for _, status in passed}, {200})
        return [body for body, _ in passed]


def to_pyroscope(backend: Backend) -> dict[str, object]:
    return {"pyroscope": {"mock": {"url": backend.url}}}


@scenario("python")
def test_profiles_of_the_python_sdk_arrive_unchanged(trial: Trial) -> None:
    work = shutil.copytree(Path(__file__).with_name("senders"), trial.directory / "senders")
    download(trial.program.path, "-m", "pip", "install", "--quiet", "--target=.", PYTHON_SDK, cwd=work)
    backend, address = trial.recorder(), free_address()
    receive = {"otlp": {"http": address, "grpc": free_address(), "tenant_header": "X-Scope-OrgID"}}
    send = {"pyroscope": {"mock": {"url": backend.url, "tenant": {"from": ["sender_tenant"], "default": "other"}}}}
    gateway = trial.gateway(send, receive=receive)
    gateway.otlp_url = f"http://{address}"
    tap = trial.cleanup.enter_context(Tap(gateway))
    bodies = tap.accepted(Process(trial.program.path, work, "profiled.py", f"http://{tap.address}"))

    sent = [profile for body in bodies for profile in pushed_profiles(body)]
    expect(sent and all(labels["service_name"] == "shop" for labels, _ in sent), f"the SDK has sent {sent!s:.300}")

    def missing() -> int:
        arrived = [
            profile for tenant, body in backend.bodies(PUSH) if tenant == "north" for profile in pushed_profiles(body)
        ]
        return sum(profile not in arrived for profile in sent)

    wait_equal("the missing profiles", missing, 0)
    print(f"{len(sent)} of {len(sent)} profiles have arrived")


@scenario("python")
def test_profiles_of_the_nodejs_sdk_are_pushed_and_pulled(trial: Trial) -> None:
    work, backend, port = with_node_modules(trial), trial.recorder(), free_port()
    target = {"targets": [f"127.0.0.1:{port}"], "types": ["cpu", "memory"], "paths": {"memory": "/debug/pprof/heap"}}
    trial.keep(Process(tool("node"), work, "profiled.mjs", "serve", port, name="served")).start()
    gateway = trial.gateway(to_pyroscope(backend), profiles={"pull": {"interval": "3s", "static": {"shop": target}}})
    tap = trial.cleanup.enter_context(Tap(gateway))
    sent = tap.accepted(Process(tool("node"), work, "profiled.mjs", "push", f"http://{tap.address}"))
    wait_for("the pushed profiles", lambda: set(sent) <= {push.body for push in backend.pushes})

    def pulled() -> set[str]:
        return {labels["__name__"] for _, body in backend.bodies(PUSH) for labels, _ in pushed_profiles(body)}

    wait_equal("the pulled types", pulled, {"process_cpu", "memory"})
    print(f"{len(sent)} of {len(sent)} pushes have arrived")
