#!/usr/bin/env python3
"""Lets Nix build the flake in its sandbox, with this machine's compiler. Usage: build.py SDK_PYTHON [NAME...]

A NAME is a check of the flake, or `run` or `run-quick`, which send records to `nix run .#gateway` and to
`nix run .#gateway-quick`. By default these are all that need no virtual machine.
"""

import json
import platform
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from evaluator import Evaluator, Unavailable
from host import ROOT
from testkit.checks import Test, expect, run_tests, wait_equal
from testkit.net import Json
from testkit.process import output, run
from testkit.programs import Gateway, Sink

CHECKS = f".#checks.{platform.machine()}-linux"
PACKAGES = f".#packages.{platform.machine()}-linux"
SENDER = ROOT / "unprivileged-gateway/tests/senders/python/send.py"
RECORDS = 40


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


def passes(nix: Evaluator, check: str) -> str:
    started = time.monotonic()
    build(nix, check)
    return f"{time.monotonic() - started:.0f} s"


def delivers_what_an_sdk_sends(nix: Evaluator, python: str) -> None:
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


def quick_build_shows_what_an_sdk_sends(nix: Evaluator, python: str) -> None:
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


def main(python: str, *selected: str) -> int:
    try:
        if run("unshare", "--map-root-user", "--mount", "--pid", "--fork", "--mount-proc", "true").returncode:
            raise Unavailable("this process may not create the namespaces of Nix's sandbox")
        nix = Evaluator("build")
        nix.create_nixpkgs(binaries=None)
    except Unavailable as reason:
        print(f"SKIP building the flake: {reason}")
        return 0

    checks = json.loads(nix.run("eval", *nix.with_stub(), "--json", CHECKS, "--apply", "builtins.attrNames"))
    tests: dict[str, Test] = {name: partial(passes, nix, name) for name in checks if not name.startswith("vm-")}
    tests["run"] = partial(delivers_what_an_sdk_sends, nix, python)
    tests["run-quick"] = partial(quick_build_shows_what_an_sdk_sends, nix, python)
    if unknown := set(selected) - set(tests):
        raise SystemExit(f"error: there is no check named {', '.join(sorted(unknown))}; use {', '.join(tests)}")

    code = run_tests({name: tests[name] for name in selected or tests}, jobs=1)
    nix.run("store", "gc")
    return code


sys.exit(main(*sys.argv[1:]))
