"""Checks that no revoked client or edge is admitted."""

import signal
import ssl
import subprocess
from http.client import HTTPSConnection
from pathlib import Path

from testkit.checks import expect, expect_equal, wait_for
from testkit.net import free_address
from testkit.process import certificate, output
from testkit.programs import Gateway


def revocation_list(directory: Path, name: str) -> str:
    """Lets `openssl ca` revoke a certificate that `root` has signed."""
    (directory / "index").touch()
    (directory / "ca.conf").write_text("[ca]\ndefault_ca=own\n[own]\ndatabase=index\ndefault_md=sha256\n")
    command = ["openssl", "ca", "-config", "ca.conf", "-cert", "root.pem", "-keyfile", "root.key"]
    output(*command, "-revoke", f"{name}.pem", cwd=directory)
    return output(*command, "-gencrl", "-crldays", 1, cwd=directory)


def listener_with(bin_dir: Path, directory: Path, client_cas: bytes) -> Gateway:
    (directory / "clients.pem").write_bytes(client_cas)
    gateway = Gateway(bin_dir / "gateway", directory, local_view={})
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


def test_a_list_after_a_ca_without_a_line_end_is_read(bin_dir: Path, directory: Path) -> None:
    root = certificate(directory, "root").read_text().strip()
    for name in ("good", "revoked"):
        certificate(directory, name, "root")
    with listener_with(bin_dir, directory, (root + revocation_list(directory, "revoked")).encode()) as gateway:
        said = gateway.command("check").stdout
        expect("1 trusted CA, 1 revocation list and 1 revocation" in said, said)
        gateway.start().wait_ready()
        expect_equal("who is admitted", [admits(gateway, "good"), admits(gateway, "revoked")], [True, False])


def test_a_list_in_der_is_an_error(bin_dir: Path, directory: Path) -> None:
    root = certificate(directory, "root").read_bytes()
    certificate(directory, "revoked", "root")
    (directory / "list").write_text(revocation_list(directory, "revoked"))
    output("openssl", "crl", "-in", "list", "-outform", "DER", "-out", "list.der", cwd=directory)
    result = listener_with(bin_dir, directory, root + (directory / "list.der").read_bytes()).command("check")
    expect(result.returncode != 0 and "binary data" in result.stderr, result.stdout + result.stderr)


def test_a_revoked_intermediate_ca_admits_no_client(bin_dir: Path, directory: Path) -> None:
    root = certificate(directory, "root").read_text()
    certificate(directory, "middle")
    middle = output("openssl", "x509", "-in", "middle.pem", "-CA", "root.pem", "-CAkey", "root.key", cwd=directory)
    (directory / "middle.pem").write_text(middle)
    certificate(directory, "good", "root")
    certificate(directory, "below", "middle")
    for lists, expected in (("", True), (revocation_list(directory, "middle"), False)):
        with listener_with(bin_dir, directory, (root + middle + lists).encode()) as gateway:
            gateway.start().wait_ready()
            expect_equal("who is admitted", [admits(gateway, "good"), admits(gateway, "below")], [True, expected])


def member(bin_dir: Path, directory: Path, gossip: list[str], number: int) -> Gateway:
    key = directory / "key"
    key.write_text("the key that both members of this core have")
    cluster = {"listen": gossip[number], "join": gossip, "join_timeout": "10m", "key_file": key}
    receive = {"edge": {"listen": free_address(), "join": {"key_file": key}}}
    name = f"member-{number}"
    return Gateway(
        bin_dir / "gateway", directory / name, node={"name": name}, cluster=cluster, receive=receive, local_view={}
    )


def test_a_member_that_missed_a_revocation_refuses_the_edge(bin_dir: Path, directory: Path) -> None:
    gossip = [free_address(), free_address()]
    first, second = member(bin_dir, directory, gossip, 0), member(bin_dir, directory, gossip, 1)
    send = {"edge": {"core": {"endpoint": second.config["receive"]["edge"]["listen"]}}}
    with first.start(), second.start(), Gateway(bin_dir / "gateway", directory / "box", send=send) as box:
        second.wait_ready()
        token = first.wait_ready().command("edges", "invite", "box").stdout.encode("utf-16")
        join = [str(box.program), "join", "-", "-c", str(box.write_config())]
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
