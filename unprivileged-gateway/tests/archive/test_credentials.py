"""Each credential works with a real store, and a wrong setting is explained and loses no record."""

import base64
import json
import time
from pathlib import Path
from urllib.parse import unquote

import pytest
from testkit.checks import wait_for
from testkit.net import HttpServer, Json, Request, Response, free_address, free_port
from testkit.otlp import log_record
from testkit.process import Server, certificate, output
from testkit.programs import Gateway

from . import stores
from .gateways import THEN_NS, YEAR, archives, archiving, around, send, wait_until_sent
from .stores import ACCOUNT_KEY, KEY_ID, KEY_SECRET, PREFIX, Store, account_signature, program, secret_file

CLIENT = "00000000-0000-0000-0000-00000000000c"


def write(gateway: Gateway, text: str, *wrapper: str) -> None:
    send(gateway.start(*wrapper).wait_ready(), "logs", [log_record(text, THEN_NS)])
    wait_until_sent(gateway)


def with_credential(store: Store, **credential: Json) -> Store:
    settings = {key: value for key, value in store.settings.items() if key not in ("account_key_file", "aws")}
    return Store(settings | credential, store.files, store.remote)


def issue_azure_token(request: Request) -> Response:
    """Azurite checks the audience and the times of a token, but not its signature."""
    is_for_storage = "https://storage.azure.com" in unquote(request.path + request.body.decode())
    now = int(time.time())
    claims = {"iat": now - 60, "nbf": now - 60, "exp": now + 3600, "iss": "https://sts.windows.net/t/"}
    parts = [
        {"alg": "none", "typ": "JWT"},
        claims | {"aud": "https://storage.azure.com" if is_for_storage else "other"},
    ]
    token = "".join(base64.urlsafe_b64encode(json.dumps(part).encode()).decode().rstrip("=") + "." for part in parts)
    body = {"access_token": token, "token_type": "Bearer", "expires_in": 3600}
    return Response(200, json.dumps(body).encode(), "application/json")


def test_azure_takes_a_signature_and_both_identities(bin_dir: Path, directory: Path) -> None:
    ca, own = certificate(directory, "ca"), certificate(directory, "azurite", "ca")
    tls_flags = ["--oauth", "basic", "--cert", own, "--key", own.with_suffix(".key")]
    with stores.azurite(directory, *tls_flags) as store, HttpServer(issue_azure_token) as tokens:
        workload = {"client_id": CLIENT, "tenant_id": "t", "token_file_path": secret_file(directory, "token", "pod")}
        credentials: Json = {
            "signature": {"sas_file": secret_file(directory, "sas", account_signature())},
            "workload": {"azuread": {"workload_identity": workload, "authority_host": f"http://{tokens.address}/"}},
            "managed": {"azuread": {"managed_identity": {"endpoint": f"http://{tokens.address}"}}},
        }
        for name, credential in credentials.items():
            to = with_credential(store, tls={"ca_file": ca}, **credential)
            with archiving(bin_dir, directory, to, name) as gateway:
                write(gateway, name)
                assert name in gateway.command("logs", "--archive", "year", *around(THEN_NS)).stdout
        assert sorted(store.query("logs", "Body")) == sorted((name,) for name in credentials)


def issue_aws_key(request: Request) -> Response:
    if "WebIdentityToken=pod" not in request.path + request.body.decode():
        return Response(403)
    key = f"<AccessKeyId>{KEY_ID}</AccessKeyId><SecretAccessKey>{KEY_SECRET}</SecretAccessKey>"
    key += "<SessionToken>session</SessionToken><Expiration>2099-01-01T00:00:00Z</Expiration>"
    result = f"<AssumeRoleWithWebIdentityResult><Credentials>{key}</Credentials></AssumeRoleWithWebIdentityResult>"
    return Response(200, f"<AssumeRoleWithWebIdentityResponse>{result}</AssumeRoleWithWebIdentityResponse>".encode())


def test_s3_takes_a_web_identity_and_the_variables_of_aws(bin_dir: Path, directory: Path) -> None:
    """rclone's server checks signatures, and unlike SeaweedFS accepts a session that it has not issued."""
    port = free_port()
    (directory / "buckets").mkdir()
    flags = ["serve", "s3", "buckets", f"--addr=127.0.0.1:{port}", f"--auth-key={KEY_ID},{KEY_SECRET}"]
    with Server(program("rclone"), directory, *flags, port=port) as server, HttpServer(issue_aws_key) as sts:
        store = stores.in_s3(directory, server.start().wait_ready())
        token = secret_file(directory, "token", "pod")
        identity = {"role_arn": "arn:role", "web_identity_token_file": token, "sts_endpoint": f"http://{sts.address}"}
        with archiving(bin_dir, directory, with_credential(store, aws=identity), "web") as gateway:
            write(gateway, "web")

        variables = [f"AWS_ACCESS_KEY_ID={KEY_ID}", f"AWS_SECRET_ACCESS_KEY={KEY_SECRET}"]
        with archiving(bin_dir, directory, with_credential(store), "plain") as gateway:
            write(gateway, "plain", "env", *variables)
        assert sorted(store.query("logs", "Body")) == [("plain",), ("web",)]


def mistakes(store: Store, directory: Path) -> list[tuple[Json, str]]:
    """Returns wrong settings, each with the advice that it must get."""
    url = store.settings["url"]
    if not store.remote:
        return [({"url": f"{url}/unmounted"}, "create or mount the directory")]
    wrong = secret_file(directory, "wrong", base64.b64encode(b"hunter2").decode())
    silent = ({"endpoint": f"http://{free_address()}"}, "no response")
    if url.startswith("s3"):
        return [silent, ({"aws": store.settings["aws"] | {"secret_access_key_file": wrong}}, "check the credentials")]
    return [silent, ({"url": "az://missing"}, "create the container"), ({"account_key_file": wrong}, "its key")]


def test_a_wrong_setting_is_explained_and_records_wait(bin_dir: Path, directory: Path, store: Store) -> None:
    with archiving(bin_dir, directory, store) as gateway:
        checked = gateway.command("check")
        assert checked.returncode == 0, checked.stdout + checked.stderr
        gateway.start().wait_ready()
        wrong = mistakes(store, directory)
        for waiting, (settings, advice) in enumerate(wrong, 1):
            gateway.config["send"] = archives(store, **settings)
            checked = gateway.command("check")
            assert checked.returncode != 0
            assert advice in checked.stdout + checked.stderr

            gateway.reload()
            send(gateway, "logs", [log_record("kept", THEN_NS)])
            wait_for("the advice in the status", lambda: advice in str(gateway.destination(YEAR)))
            assert gateway.counts(YEAR) == (0, 0, waiting)
        wait_for("the problem", lambda: YEAR in gateway.command("problems").stdout)

        gateway.config["send"] = archives(store)
        gateway.reload()
        wait_until_sent(gateway)
        shown = gateway.get("/api/v1/config").text() + gateway.log.read_text()
    assert [secret for secret in (ACCOUNT_KEY, KEY_SECRET) if secret in shown] == []
    assert store.query("logs", "Body") == [("kept",)] * len(wrong)
    assert {file.suffix for file in store.files.rglob("*") if file.is_file()} == {".parquet"}, "`check` leaves nothing"


@pytest.mark.parametrize("url", ["https://shop.blob.core.windows.net/logs", "az://logs?sig=hunter2", "file://archive"])
def test_a_wrong_url_is_refused(bin_dir: Path, directory: Path, url: str) -> None:
    checked = archiving(bin_dir, directory, Store({"url": url}, directory)).command("check", "--offline")
    assert checked.returncode != 0
    assert "az://CONTAINER/PREFIX" in checked.stdout + checked.stderr
    assert "hunter2" not in checked.stdout + checked.stderr


def test_an_object_in_the_archive_tier_is_named(bin_dir: Path, directory: Path) -> None:
    with stores.azurite(directory) as store, archiving(bin_dir, directory, store).start().wait_ready() as gateway:
        send(gateway, "logs", [log_record("cold", THEN_NS)])
        wait_until_sent(gateway)
        output(program("rclone"), "settier", "Archive", f"{store.remote}/{PREFIX}/logs")
        found = gateway.command("logs", "--archive", "year", *around(THEN_NS))
    assert found.returncode != 0
    assert ".parquet" in found.stderr
    assert "rehydrate" in found.stderr.lower()
