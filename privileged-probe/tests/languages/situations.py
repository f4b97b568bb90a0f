"""Profiles programs in ordinary situations in which stacks or names tend to be lost."""

import os
import re
import shutil
import signal
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from unittest import SkipTest

from testkit.net import free_port
from testkit.process import Process

from .node import Node, until
from .programs import NATIVE
from .stacks import INCOMPLETE, SAMPLES, check, count, measure

NGINX = """daemon off; master_process off; pid {directory}/nginx.pid; error_log stderr; events {{}}
http {{ access_log off; keepalive_requests 8; server {{
    listen 127.0.0.1:{port} ssl; ssl_protocols TLSv1.3; root {directory};
    ssl_certificate {directory}/tls.pem; ssl_certificate_key {directory}/tls.pem;
}} }}"""
TLS_CLIENT = """import http.client, ssl, sys
client = http.client.HTTPSConnection("127.0.0.1", sys.argv[1], context=ssl._create_unverified_context())
while True:
    client.request("GET", "/page")
    client.getresponse().read()"""


def with_own_c_library(node: Node, directory: Path, mode: str) -> tuple[Process, Callable[[], None]]:
    """Starts a program with a copy of the C library. Also returns a function that upgrades the copy, as dpkg does."""
    original = re.findall(r"/\S+/libc\.so\.6", Path("/proc/self/maps").read_text())[0]
    libraries = directory / f"libraries-{mode}"
    libraries.mkdir()
    copy = shutil.copy(original, libraries)
    process = node.run("env", f"LD_LIBRARY_PATH={libraries}", directory / "situations", mode)

    def upgrade() -> None:
        status = Path(f"/proc/{process.child.pid}/status")
        until("the signal handler", lambda: re.search(r"SigCgt:\s+0+200$", status.read_text(), re.MULTILINE))
        os.rename(shutil.copy(original, libraries / "new"), copy)
        process.child.send_signal(signal.SIGUSR1)

    return process, upgrade


def upgraded_library(node: Node, directory: Path) -> str:
    process, upgrade = with_own_c_library(node, directory, "busy")
    with process:
        measure(node, process, NATIVE, 10)
        upgrade()
        until("the new mapping", lambda: count(node.stacks(process.child.pid), "main;(.*cos|.*libm)"))
        return check(measure(node, process, "^_start;__libc_start_main;", SAMPLES), "^_start;__libc_start_main;.*main")


def library_deleted_before_the_first_sample(node: Node, directory: Path) -> str:
    process, upgrade = with_own_c_library(node, directory, "wait")
    with process:
        # The start of the program may have been sampled, in which case the probe has the library after all.
        upgrade()
        stacks = measure(node, process, "main", 10)
        if count(stacks, "__libc_start_main"):
            raise SkipTest("the probe has read the library during the program's start")
        text = until("the explanation", lambda: node.explanations(process.child.pid, "deleted_file"))
    assert "libraries-wait/libc.so.6" in text and "Restart" in text, text
    return text


def forks(node: Node, directory: Path) -> str:
    with node.run(shutil.copy(directory / "situations", directory / "forks"), "fork"):
        until("the parent's table", lambda: count(node.stacks("forks"), NATIVE))
        since = time.time() + 1
        until("samples", lambda: count(node.stacks("forks", since), NATIVE) >= SAMPLES)
        stacks = node.stacks("forks", since)

    # A child that exits has no user stack any more.
    return check([one for one in stacks if "do_exit" not in one[0]], "^_start;.*;main")


def debug_file(node: Node, directory: Path) -> str:
    """Names come from a debug file that is installed later, although the first process has exited."""
    root = Path(shutil.copytree(directory / "root", directory / "later"))
    (root / "usr/lib/debug").rename(root / "not-installed")
    with node.run("/usr/sbin/chroot", root, "/stripped") as first:
        assert not count(measure(node, first, r"\[stripped]|stripped\+0x", 10), "middle")
    with node.run("/usr/sbin/chroot", root, "/stripped") as second:
        # The first copy is incomplete.
        partial_copy = Path(shutil.copytree(root / "not-installed", root / "copy"))
        os.truncate(next(partial_copy.rglob("*.debug")), 300)
        refused = node.counts("files_refused").get("executable_no_names", 0)
        partial_copy.rename(root / "usr/lib/debug")
        until("the probe to try it", lambda: node.counts("files_refused").get("executable_no_names", 0) > refused)
        shutil.rmtree(root / "usr/lib/debug")
        (root / "not-installed").rename(root / "usr/lib/debug")
        return check(measure(node, second, NATIVE, 10), NATIVE)


def nginx_with_tls(node: Node, directory: Path) -> str:
    program = shutil.which("nginx", path="/usr/sbin")
    if not program:
        raise SkipTest("nginx is not installed")

    port, pem = free_port(), directory / "tls.pem"
    request = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=test"]
    subprocess.run([*request, "-keyout", pem, "-out", pem], check=True, capture_output=True)
    (directory / "page").write_bytes(bytes(200_000))
    (directory / "nginx.conf").write_text(NGINX.format(directory=directory, port=port))
    with node.run(program, "-e", "stderr", "-c", directory / "nginx.conf") as server:
        until("nginx to listen", (directory / "nginx.pid").exists)
        with node.run("/usr/bin/python3", "-c", TLS_CLIENT, port):
            return check(measure(node, server, "SSL_", SAMPLES), "main;")


def require_dotnet(directory: Path, dotnet: str) -> None:
    if not Path(dotnet).is_absolute() or not (directory / "chain.dll").exists():
        raise SkipTest(".NET is not installed")


def asp_net(node: Node, directory: Path, dotnet: str) -> str:
    require_dotnet(directory, dotnet)
    with node.run(dotnet, directory / "chain.dll", "shop") as process:
        stacks = measure(node, process, "Microsoft.AspNetCore.Server.Kestrel.*;Shop.Server.Cart", SAMPLES // 10)

    frames = [(frame, n) for stack, n in stacks for frame in stack.split(";")]
    unnamed = sum(n for frame, n in frames if frame.startswith("[dotnet]"))
    named = sum(n for frame, n in frames if re.match(r"(System|Microsoft|Shop|Interop)\b", frame))
    complete = 1 - count(stacks, INCOMPLETE) / count(stacks)
    figures = f"{named / (named + unnamed):.2%} of {named + unnamed} managed frames named, {complete:.2%} complete"
    assert named >= 0.95 * (named + unnamed) and complete >= 0.9, figures
    return figures


def dotnet_without_names(node: Node, directory: Path, dotnet: str) -> str:
    """The probe cannot read the assembly, so the profile names the setting that helps, and that setting does help."""
    require_dotnet(directory, dotnet)
    hidden = directory / "hidden"
    hidden.mkdir()
    for name in ("chain.dll", "chain.runtimeconfig.json"):
        shutil.copy(directory / name, hidden)
    # The probe takes only files that end in .dll for assemblies, so this one is like an assembly from memory.
    assembly = hidden / "chain.exe"
    (hidden / "chain.dll").rename(assembly)

    with node.run(dotnet, assembly) as process:
        measure(node, process, r"\[dotnet]", 10)
        assert "DOTNET_PerfMapEnabled=3" in node.explanations(process.child.pid, "dotnet")
    with node.run("env", "DOTNET_PerfMapEnabled=3", dotnet, assembly) as process:
        pattern = "Chain.Middle;Chain.Leaf"
        try:
            return check(measure(node, process, pattern, 50), pattern)
        finally:
            Path(f"/tmp/perf-{process.child.pid}.map").unlink(missing_ok=True)
