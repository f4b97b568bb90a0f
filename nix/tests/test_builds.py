"""Lets Nix build the flake in its sandbox, with this machine's compiler. `make nix` runs it.

It builds the checks that need no virtual machine, and sends records to the programs of `nix run`.
"""

import json
import os
import platform
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest
from evaluator import Evaluator, Unavailable
from host import ROOT
from testkit.checks import expect, wait_equal
from testkit.net import Json
from testkit.process import output, run
from testkit.programs import Gateway, Sink

CHECKS = f".#checks.{platform.machine()}-linux"
PACKAGES = f".#packages.{platform.machine()}-linux"
SENDER = ROOT / "unprivileged-gateway/tests/senders/python/send.py"
RECORDS = 40

pytestmark = pytest.mark.alone


class GatewayOfFlake(Gateway):
    def __init__(self, nix: Evaluator, package: str, directory: Path, **sections: Json) -> None:
        super().__init__(Path("/usr/bin/env"), directory, **sections)
        self.nix = nix
        self.installable = f"{ROOT}#{package}"

    def arguments(self) -> Sequence[object]:
        return self.nix.command("run", *self.nix.with_stub(), self.installable, "--", *super().arguments())


def build(nix: Evaluator, name: str, outputs: str = CHECKS) -> Path:
    """Builds an output while printing its log. The link keeps the result for the next run."""
    link = nix.work / "results" / name
    command = nix.command("build", *nix.with_stub(), "--print-build-logs", "--out-link", link, f"{outputs}.{name}")
    expect(subprocess.run(command, cwd=ROOT).returncode == 0, "the build failed; its log is above")
    return link


@pytest.fixture(scope="module")
def python() -> str:
    return os.environ.get("BULKHEAD_SDK_PYTHON") or pytest.skip("BULKHEAD_SDK_PYTHON is not set; `make nix` sets it")


@pytest.fixture(scope="module")
def nix(python: str) -> Iterator[Evaluator]:
    if run("unshare", "--map-root-user", "--mount", "--pid", "--fork", "--mount-proc", "true").returncode:
        pytest.skip("building the flake: this process may not create the namespaces of Nix's sandbox")
    try:
        evaluator = Evaluator("build")
        evaluator.create_nixpkgs(binaries=None)
    except Unavailable as reason:
        pytest.skip(f"building the flake: {reason}")
    yield evaluator
    evaluator.run("store", "gc")


def test_checks(nix: Evaluator, subtests: pytest.Subtests) -> None:
    """BULKHEAD_CHECKS selects checks by their names."""
    known = json.loads(nix.run("eval", *nix.with_stub(), "--json", CHECKS, "--apply", "builtins.attrNames"))
    for name in os.environ.get("BULKHEAD_CHECKS", "").split() or [name for name in known if not name.startswith("vm-")]:
        with subtests.test(name):
            expect(name in known, f"there is no check named {name}; use {', '.join(known)}")
            build(nix, name)


def test_run(nix: Evaluator, python: str) -> None:
    build(nix, "bulkhead-gateway")
    loadgen = build(nix, "bulkhead-loadgen") / "bin/loadgen"

    with tempfile.TemporaryDirectory(dir=nix.work) as directory, Sink(loadgen, Path(directory), "--keep=1000") as sink:
        sink.start().wait_ready()
        # This compression uses the library of the package `zstd`.
        traces = {"endpoint": f"http://{sink.otlp_grpc}", "signals": ["traces"], "compression": "zstd"}
        send = {"loki": {"logs": {"url": sink.loki_url}}, "otlp": {"traces": traces}}

        with GatewayOfFlake(nix, "gateway", Path(directory), send=send) as gateway:
            gateway.start().wait_ready()
            sent = json.loads(output(python, SENDER, "http", gateway.otlp_url, RECORDS))

            def received() -> dict[str, int]:
                return {name: door["records"] for name, door in sink.get("/report").json()["doors"].items()}

            wait_equal("all records", received, {"loki": len(sent["logs"]), "otlp/grpc": len(sent["spans"])})


def test_run_quick(nix: Evaluator, python: str) -> None:
    build(nix, "gateway-quick", PACKAGES)

    with (
        tempfile.TemporaryDirectory(dir=nix.work) as directory,
        GatewayOfFlake(nix, "gateway-quick", Path(directory), local_view={}) as gateway,
    ):
        gateway.start().wait_ready()
        sent = json.loads(output(python, SENDER, "http", gateway.otlp_url, RECORDS))

        def shown() -> int:
            return len(gateway.get("/api/v1/logs", {"limit": 1000, "service": "python-http"}).json()["lines"])

        wait_equal("the lines in the local view", shown, len(sent["logs"]))
