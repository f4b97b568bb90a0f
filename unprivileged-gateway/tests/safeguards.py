"""Checks with real processes that no secret is shown, no revoked client is admitted, and no rule is misreported.

Usage: safeguards.py BIN_DIR
"""

import json
import os
import signal
import ssl
import subprocess
import sys
from collections.abc import Callable
from functools import partial
from http.client import HTTPSConnection
from pathlib import Path
from tempfile import TemporaryDirectory

from testkit.checks import Test, expect, expect_equal, run_tests, wait_for
from testkit.net import Json, free_address
from testkit.process import certificate, output, run
from testkit.programs import Gateway, write_json

PROGRAM = Path(sys.argv[1]).absolute() / "gateway"
LOKI = {"url": "http://127.0.0.1:1/loki/api/v1/push"}


def revocation_list(directory: Path, name: str) -> str:
    """Lets `openssl ca` revoke a certificate that `root` has signed."""
    (directory / "index").touch()
    (directory / "ca.conf").write_text("[ca]\ndefault_ca=own\n[own]\ndatabase=index\ndefault_md=sha256\n")
    command = ["openssl", "ca", "-config", "ca.conf", "-cert", "root.pem", "-keyfile", "root.key"]
    output(*command, "-revoke", f"{name}.pem", cwd=directory)
    return output(*command, "-gencrl", "-crldays", 1, cwd=directory)


def listener_with(directory: Path, client_cas: bytes) -> Gateway:
    (directory / "clients.pem").write_bytes(client_cas)
    gateway = Gateway(PROGRAM, directory, local_view={})
    tls = {"cert_file": certificate(directory, "server", "root"), "key_file": directory / "server.key"}
    gateway.config["receive"]["otlp"] |= {"tls": tls | {"client_ca_file": directory / "clients.pem"}, "auth": "mtls"}
    return gateway


def admits(gateway: Gateway, name: str) -> bool:
    context = ssl.create_default_context(cafile=gateway.directory / "root.pem")
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.load_cert_chain(gateway.directory / f"{name}.pem", gateway.directory / f"{name}.key")
    connection = HTTPSConnection(gateway.otlp_url.removeprefix("http://"), context=context)
    try:
        connection.request("POST", "/v1/logs", "{}", {"Content-Type": "application/json"})
        return connection.getresponse().status == 200
    except OSError:
        return False


def list_after_a_ca_without_a_line_end(directory: Path) -> None:
    root = certificate(directory, "root").read_text().strip()
    for name in ("good", "revoked"):
        certificate(directory, name, "root")
    with listener_with(directory, (root + revocation_list(directory, "revoked")).encode()) as gateway:
        said = gateway.command("check").stdout
        expect("1 trusted CA, 1 revocation list and 1 revocation" in said, said)
        gateway.start().wait_ready()
        expect_equal("who is admitted", [admits(gateway, "good"), admits(gateway, "revoked")], [True, False])


def list_in_der(directory: Path) -> None:
    root = certificate(directory, "root").read_bytes()
    certificate(directory, "revoked", "root")
    (directory / "list").write_text(revocation_list(directory, "revoked"))
    output("openssl", "crl", "-in", "list", "-outform", "DER", "-out", "list.der", cwd=directory)
    result = listener_with(directory, root + (directory / "list.der").read_bytes()).command("check")
    expect(result.returncode != 0 and "binary data" in result.stderr, result.stdout + result.stderr)


def revoked_intermediate_ca(directory: Path) -> None:
    root = certificate(directory, "root").read_text()
    certificate(directory, "middle")
    middle = output("openssl", "x509", "-in", "middle.pem", "-CA", "root.pem", "-CAkey", "root.key", cwd=directory)
    (directory / "middle.pem").write_text(middle)
    certificate(directory, "good", "root")
    certificate(directory, "below", "middle")
    for lists, expected in (("", True), (revocation_list(directory, "middle"), False)):
        with listener_with(directory, (root + middle + lists).encode()) as gateway:
            gateway.start().wait_ready()
            expect_equal("who is admitted", [admits(gateway, "good"), admits(gateway, "below")], [True, expected])


def member(directory: Path, gossip: list[str], number: int) -> Gateway:
    key = directory / "key"
    key.write_text("the key that both members of this core have")
    cluster = {"listen": gossip[number], "join": gossip, "join_timeout": "10m", "key_file": key}
    receive = {"edge": {"listen": free_address(), "join": {"key_file": key}}}
    name = f"member-{number}"
    return Gateway(PROGRAM, directory / name, node={"name": name}, cluster=cluster, receive=receive, local_view={})


def member_that_missed_a_revocation(directory: Path) -> None:
    gossip = [free_address(), free_address()]
    first, second = member(directory, gossip, 0), member(directory, gossip, 1)
    send = {"edge": {"core": {"endpoint": second.config["receive"]["edge"]["listen"]}}}
    with first.start(), second.start(), Gateway(PROGRAM, directory / "box", send=send) as box:
        second.wait_ready()
        token = first.wait_ready().command("edges", "invite", "box").stdout.encode("utf-16")
        join = [str(PROGRAM), "join", "-", "-c", str(box.write_config())]
        wait_for("the box to join", lambda: subprocess.run(join, input=token, capture_output=True).returncode == 0)

        second.stop(signal.SIGTERM)
        wait_for("the member to be gone", lambda: len(first.get("/api/v0/web/peers").json()) == 1)
        result = first.command("edges", "revoke", "box")
        expect(result.returncode == 69 and "member-1" in result.stderr, result.stdout + result.stderr)

        first.stop(signal.SIGTERM)
        second.start()
        box.start()
        wait_for("the box to be told to wait", lambda: "first asks the other members" in box.log.read_text())
        first.start()
        wait_for("the box to be refused", lambda: "this edge has been revoked" in box.log.read_text())
        expect("an edge has connected" not in second.log.read_text(), "the member has admitted the box")


def token_only_on_a_terminal(directory: Path) -> None:
    gateway = Gateway(PROGRAM, directory, local_view={})
    del gateway.config["http"]["auth"]
    with gateway.start():
        wait_for("the banner", lambda: "WAL" in gateway.stdout.read_text())
    token_file = directory / "data/token"
    token, said = token_file.read_text().strip(), gateway.stdout.read_text() + gateway.log.read_text()
    expect(token not in said and str(token_file) in said, said)

    screen, terminal = os.openpty()
    gateway.stdout = Path(os.ttyname(terminal))
    for variables, is_shown in (([], True), (["KUBERNETES_SERVICE_HOST=127.0.0.1"], False)):
        with gateway.start("env", "-i", *variables), open(screen, closefd=False) as lines:
            expect_equal("the token is shown", token in next(line for line in lines if "web UI" in line), is_shown)


def stage_gives(stage: Json, case: Json, directory: Path) -> None:
    gateway = Gateway(PROGRAM, directory, local_view={}, process=[{"name": "a", "signal": "logs", **stage}])
    result = gateway.command("test", str(write_json(directory / "tests", {"tests": [{"name": "a", **case}]})))
    expect(result.returncode == 0, result.stdout + result.stderr)


def stage_that_skips_edges(directory: Path) -> None:
    receive = {"otlp": {}, "edge": {"listen": free_address(), "join": {}}}
    transform = {"transform": ['delete_key(attributes, "pin")']}
    for keys, count in ((transform, 1), (transform | {"where": {"source": ".*"}}, 0), ({"delete": ["pin"]}, 0)):
        stage = {"name": "a", "signal": "logs", **keys}
        gateway = Gateway(PROGRAM, directory, local_view={}, receive=receive, process=[stage])
        said = gateway.command("check", "--offline")
        expect(said.returncode == 0 and said.stderr.count("warning:") == count, said.stderr)
        expect(said.stderr.count("`receive.edge` do not pass") == count, said.stderr)


def stage_that_hides_a_route(directory: Path) -> None:
    send = {"loki": {"a": LOKI | {"tenant": {"from": ["team"], "default": "shared"}}}}
    for name, count in (("team", 1), ("pin", 0)):
        gateway = Gateway(PROGRAM, directory, send=send, process=[{"name": "a", "signal": "logs", "delete": [name]}])
        said = gateway.command("check", "--offline").stderr
        expect(said.count("by which `send.loki.a` routes") == count, said)


def check_names_what_it_has_read(directory: Path) -> None:
    write_json(directory / "gateway.yaml", {"send": {"loki": LOKI}})
    unnamed = run(PROGRAM, "check", "--offline", cwd=directory)
    expect("valid" not in unnamed.stdout and "./gateway.yaml was not read" in unnamed.stderr, unnamed.stdout)
    named = run(PROGRAM, "check", "--offline", "gateway.yaml", cwd=directory)
    expect(named.returncode != 0 and "`send.loki` needs a name" in named.stderr, named.stderr)


def offered_rule_with_other_settings(directory: Path) -> None:
    cause = {"action": "sample", "destination": "loki/a", "signal": "logs", "name": "noise", "service": "shop"}
    with Gateway(PROGRAM, directory, send={"loki": {"a": LOKI}}) as gateway:
        offer = gateway.start().wait_ready().get("/api/v1/usage/rule", cause | {"percent": 50}).json()
        (directory / "rule.yaml").write_text(offer["yaml"])
        gateway.stop()
        gateway.flags = ("-c", "rule.yaml")
        gateway.start().wait_ready()
        for percent, note in ((50, "already in force"), (1, "replaces the rule")):
            notes = json.dumps(gateway.get("/api/v1/usage/rule", cause | {"percent": percent}).json())
            expect(note in notes, notes)


EMAIL = {"line": "a", "attributes": {"user.email": "ann"}}
STAGES: dict[str, tuple[Json, Json, Json]] = {
    "set finds another spelling": ({"set": {"user_email": "x"}}, EMAIL, {"attributes": {"user.email": "x"}}),
    "rename finds another spelling": ({"rename": {"user_email": "who"}}, EMAIL, {"attributes": {"who": "ann"}}),
}


def in_directory(check: Callable[[Path], None]) -> None:
    with TemporaryDirectory(prefix="bulkhead-safeguards-") as directory:
        check(Path(directory))


if __name__ == "__main__":
    CHECKS = [
        list_after_a_ca_without_a_line_end,
        list_in_der,
        revoked_intermediate_ca,
        member_that_missed_a_revocation,
        token_only_on_a_terminal,
        stage_that_skips_edges,
        stage_that_hides_a_route,
        check_names_what_it_has_read,
        offered_rule_with_other_settings,
    ]
    TESTS: dict[str, Test] = {check.__name__.replace("_", " "): partial(in_directory, check) for check in CHECKS}
    for title, (settings, log, wanted) in STAGES.items():
        TESTS[title] = partial(in_directory, partial(stage_gives, settings, {"log": log, "expect": wanted}))
    sys.exit(run_tests(TESTS, jobs=2))
