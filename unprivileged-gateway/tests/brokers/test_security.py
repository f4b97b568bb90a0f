"""Each way to authenticate works in both directions, and a wrong one makes records wait without showing a secret."""

import base64
import json
import time
from pathlib import Path
from urllib.parse import parse_qs

import pytest
from testkit.backend import Backend
from testkit.checks import wait_equal
from testkit.net import HttpServer, Json, Request, Response
from testkit.process import certificate
from testkit.programs import Gateway

from .broker import PASSWORD, USER
from .clients import Kafka
from .event_hubs import EventHubs
from .gateways import DESTINATION, logs_from, logs_to, reading, send_lines, texts, wait_for_problem, writing

pytestmark = pytest.mark.xdist_group("kafka-security")


def unsigned_token() -> str:
    parts = [{"alg": "none"}, {"sub": USER, "iat": int(time.time()), "exp": int(time.time()) + 3600}]
    return "".join(base64.urlsafe_b64encode(json.dumps(part).encode()).decode().rstrip("=") + "." for part in parts)


class Tokens(HttpServer):
    def __init__(self) -> None:
        self.scopes: set[str] = set()
        super().__init__(self.issue)

    def issue(self, request: Request) -> Response:
        self.scopes.update(parse_qs(request.body.decode()).get("scope", []))
        body = {"access_token": unsigned_token(), "token_type": "Bearer", "expires_in": 3600}
        return Response(200, json.dumps(body).encode(), "application/json")


def file_with(directory: Path, name: str, secret: str) -> Path:
    (directory / name).write_text(f"{secret}\n")
    return directory / name


def with_password(kafka: Kafka, directory: Path, password: str = PASSWORD, **more: Json) -> Json:
    basic = {"user": USER, "password_file": file_with(directory, "password", password)}
    return {"brokers": [kafka.broker.address("sasl")], "tls": {"ca_file": kafka.broker.ca}, "basic": basic} | more


def pair(bin_dir: Path, directory: Path, topic: str, backend: Backend, access: Json) -> tuple[Gateway, Gateway]:
    source = access | logs_from(topic, "otlp_proto")
    return writing(bin_dir, directory, access | logs_to(topic)), reading(bin_dir, directory, source, backend)


def expect_both_directions(bin_dir: Path, directory: Path, kafka: Kafka, backend: Backend, access: Json) -> None:
    writer, reader = pair(bin_dir, directory, kafka.topic(), backend, access)
    for gateway in (writer, reader):
        checked = gateway.command("check")
        assert checked.returncode == 0, checked.stdout + checked.stderr
    with writer.start().wait_ready(), reader.start():
        send_lines(writer, ["through"])
        wait_equal("the lines", lambda: texts(backend), ["through"])


@pytest.mark.parametrize("way", ["tls", "mutual", "plain", "scram_sha256", "scram_sha512", "bearer_file", "oauth2"])
def test_each_way_to_connect(bin_dir: Path, directory: Path, kafka: Kafka, backend: Backend, way: str) -> None:
    broker, own = kafka.broker, certificate(kafka.broker.directory, "client", "ca")
    tls = {"ca_file": broker.ca}
    sasl = {"brokers": [broker.address("sasl")], "tls": tls}
    with Tokens() as tokens:
        secret = file_with(directory, "secret", "of-the-client")
        oauth2 = {"token_url": f"http://{tokens.address}/", "client_id": "c", "client_secret_file": secret}
        mutual = tls | {"cert_file": own, "key_file": own.with_suffix(".key")}
        ways: Json = {
            "tls": {"brokers": [broker.address("tls")], "tls": tls},
            "mutual": {"brokers": [broker.address("mutual")], "tls": mutual},
            "bearer_file": sasl | {"bearer_file": file_with(directory, "token", unsigned_token())},
            "oauth2": sasl | {"oauth2": oauth2},
        }
        access = ways.get(way) or with_password(kafka, directory, sasl=way)
        expect_both_directions(bin_dir, directory, kafka, backend, access)


def test_event_hubs_takes_an_azure_identity(bin_dir: Path, directory: Path, kafka: Kafka, backend: Backend) -> None:
    client = "11111111-2222-3333-4444-555555555555"
    workload = {"client_id": client, "tenant_id": "t", "token_file_path": file_with(directory, "token", "pod")}
    with Tokens() as tokens, EventHubs(kafka.broker) as proxy:
        azuread = {"workload_identity": workload, "authority_host": f"http://{tokens.address}/"}
        expect_both_directions(bin_dir, directory, kafka, backend, proxy.settings(azuread=azuread))
    assert (tokens.scopes, proxy.refused) == ({"https://127.0.0.1/.default"}, [])


def test_check_names_what_is_wrong(bin_dir: Path, directory: Path, kafka: Kafka, backend: Backend) -> None:
    broker, topic = kafka.broker, kafka.topic()
    for access, name, expected in [
        ({"brokers": [broker.address("tls")], "tls": {}}, topic, "certificate verify failed"),
        (with_password(kafka, directory, "a-wrong-password"), topic, "check the credential"),
        (broker.settings(), "missing", "missing"),
    ]:
        for gateway in pair(bin_dir, directory, name, backend, access):
            checked = gateway.command("check")
            printed = checked.stdout + checked.stderr
            assert checked.returncode != 0 and expected in printed and "a-wrong-password" not in printed, printed


def test_a_corrected_password_needs_no_reload(bin_dir: Path, directory: Path, kafka: Kafka, backend: Backend) -> None:
    access = with_password(kafka, directory, "a-wrong-password", sasl="scram_sha512")
    writer, reader = pair(bin_dir, directory, kafka.topic(), backend, access)
    writer.config["send"]["kafka"]["k"]["timeout"] = "2s"
    with writer.start().wait_ready(), reader.start().wait_ready():
        send_lines(writer, ["waits"])
        for gateway in (writer, reader):
            problems = wait_for_problem(gateway, "check the credential")
            assert "a-wrong-password" not in problems + gateway.log.read_text()
        assert writer.counts(DESTINATION) == (0, 0, 1)

        file_with(directory, "password", PASSWORD)
        wait_equal("the lines", lambda: texts(backend), ["waits"], 120)


def test_records_wait_for_a_right(bin_dir: Path, directory: Path, kafka: Kafka, backend: Backend) -> None:
    topic = kafka.topic()
    kafka.set_denied(topic, USER, True)

    writer, reader = pair(bin_dir, directory, topic, backend, with_password(kafka, directory))
    with writer.start().wait_ready(), reader.start().wait_ready():
        send_lines(writer, ["waits"])
        for gateway in (writer, reader):
            wait_for_problem(gateway, "allow this user to access the topic", topic)
        assert writer.counts(DESTINATION) == (0, 0, 1)

        kafka.set_denied(topic, USER, False)
        wait_equal("the lines", lambda: texts(backend), ["waits"], 120)
