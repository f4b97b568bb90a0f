"""Checks that a request is either understood, or refused with a message that names its mistake."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from testkit.backend import TENANT_HEADER, Backend
from testkit.net import JSON_TYPE, Response, request
from testkit.programs import Gateway

FILES = '"files": [["a", "{receive: {otlp: {}}, local_view: {}, storage: {path: data, max: 128MiB}}"]]'


@pytest.fixture
def gateway(bin_dir: Path, directory: Path) -> Iterator[Gateway]:
    with Backend() as backend, Gateway(bin_dir / "gateway", directory, local_view={}, send=backend.send) as gateway:
        gateway.config["storage"]["max"] = "128MiB"
        gateway.config["receive"]["otlp"]["tenant_header"] = TENANT_HEADER
        yield gateway.start().wait_ready()


def check(response: Response, named: str | None) -> None:
    """`named` is a text that the error must contain, or `None` if the request is valid."""
    assert (response.status == 200) == (named is None), response.text()
    if named:
        assert named.lower() in response.text().lower()


@pytest.mark.parametrize(
    ("route", "body", "named"),
    [
        ("config/sample", '{"text": "a", "parse": "json"}', None),
        ("config/sample", '{"text": "a", "prase": "json"}', "prase"),
        ("config/sample", '{"text": "a"} x', "trailing"),
        ("config/sample", '{"text": ["a"]}', "string"),
        ("config/diff", '{FILES, "variables": {}}', None),
        ("config/diff", '{FILES, "varaibles": {}}', "varaibles"),
        ("config/diff", '{FILES, "variables": {}}}', "trailing"),
        ("config/diff", '{FILES, "variables": []}', "map"),
        ("release/alertmanager", '{"alerts": []}', None),
        ("release/alertmanager", '{"alrets": []}', "alerts"),
        ("release/alertmanager", '{"alerts": []} x', "trailing"),
        ("release/alertmanager", '{"alerts": {}}', "sequence"),
    ],
)
def test_a_body_is_accepted_or_its_mistake_is_named(gateway: Gateway, route: str, body: str, named: str | None) -> None:
    check(request(gateway.url(f"/api/v1/{route}"), body.replace("FILES", FILES).encode(), JSON_TYPE), named)


@pytest.mark.parametrize(
    ("name", "value", "named"),
    [
        (TENANT_HEADER, "a", None),
        *((TENANT_HEADER, value, "OrgID") for value in ("a b", "a,b", "a|b")),
        ("Content-Encoding", "identity", None),
        *(("Content-Encoding", value, "Encoding") for value in ("gzpi", "identity, gzip", "br")),
        ("Content-Type", "application/json", None),
        *(("Content-Type", value, "json") for value in ("application/jsno", "application/jsonl", "text/xml")),
    ],
)
def test_a_header_is_accepted_or_named(gateway: Gateway, name: str, value: str, named: str | None) -> None:
    check(request(f"{gateway.otlp_url}/v1/logs", b"{}", JSON_TYPE | {name: value}), named)


def test_millions_of_empty_records_are_refused(gateway: Gateway) -> None:
    # Protobuf's classes would need hundreds of megabytes for these records, so this spells out the keys and lengths.
    resource = b"\x0a\x18\x0a\x16\x0a\x0cservice.name\x12\x06\x0a\x04shop"
    body = b"\x0a\x9f\x80\x80\x02" + resource + b"\x12\x80\x80\x80\x02" + b"\x12\x00" * (2 << 20)
    assert request(f"{gateway.otlp_url}/v1/logs", body, {"Content-Type": "application/x-protobuf"}).status == 413
