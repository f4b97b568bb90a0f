#!/usr/bin/env python3
"""Lets Nix build the flake in its sandbox, with this machine's compiler. Usage: build.py SDK_PYTHON [NAME...]

A NAME is a check of the flake, or `run`, which sends records to `nix run .#gateway`. By default these are all that need
no virtual machine.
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
from testkit.checks import Skipped, Test, expect, run_tests, wait_equal
from testkit.process import output, run
from testkit.programs import Gateway, Sink

CHECKS = f".#checks.{platform.machine()}-linux"
RECORDS = 40


class GatewayOfFlake(Gateway):
    nix: Evaluator

    def arguments(self) -> Sequence[object]:
        return self.nix.command("run", *self.nix.with_stub(), f"{ROOT}#gateway", "--", *super().arguments())


def build(nix: Evaluator, check: str) -> Path:
    """Builds a check while printing its log. The link keeps the result for the next run."""
    link = nix.work / "results" / check
    command = nix.command("build", *nix.with_stub(), "--print-build-logs", "--out-link", link, f"{CHECKS}.{check}")
    expect(subprocess.run(command, cwd=ROOT).returncode == 0, "the build failed; its log is above")
    return link


def passes(nix: Evaluator, check: str) -> str:
    started = time.monotonic()
    if build(nix, check).resolve().name.endswith("-skipped"):
        raise Skipped("this machine has another version of the tool that this check of the flake runs")
    return f"{time.monotonic() - started:.0f} s"


def delivers_what_an_sdk_sends(nix: Evaluator, python: str) -> None:
    build(nix, "bulkhead-gateway")
    loadgen = build(nix, "bulkhead-loadgen") / "bin/loadgen"

    with tempfile.TemporaryDirectory(dir=nix.work) as directory, Sink(loadgen, Path(directory), "--keep=1000") as sink:
        sink.start().wait_ready()
        # This compression uses the library of the package `zstd`.
        traces = {"endpoint": f"http://{sink.otlp_grpc}", "signals": ["traces"], "compression": "zstd"}
        send = {"loki": {"logs": {"url": sink.loki_url}}, "otlp": {"traces": traces}}

        with GatewayOfFlake(Path("/usr/bin/env"), Path(directory), send=send) as gateway:
            gateway.nix = nix
            gateway.start().wait_ready()
            sender = ROOT / "unprivileged-gateway/tests/senders/python/send.py"
            sent = json.loads(output(python, sender, "http", gateway.otlp_url, RECORDS))

            def received() -> dict[str, int]:
                return {name: door["records"] for name, door in sink.get("/report").json()["doors"].items()}

            wait_equal("all records", received, {"loki": len(sent["logs"]), "otlp/grpc": len(sent["spans"])})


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
    if unknown := set(selected) - set(tests):
        raise SystemExit(f"error: there is no check named {', '.join(sorted(unknown))}; use {', '.join(tests)}")

    code = run_tests({name: tests[name] for name in selected or tests}, jobs=1)
    nix.run("store", "gc")
    return code


sys.exit(main(*sys.argv[1:]))
