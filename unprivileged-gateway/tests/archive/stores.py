"""The places of an archive: a directory, Azurite and SeaweedFS. rclone and DuckDB read them without Bulkhead."""

import base64
import hmac
import shutil
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from unittest import SkipTest
from urllib.parse import urlencode

from testkit.checks import wait_for
from testkit.net import Json, free_port
from testkit.process import Server, output, run

KINDS = ["directory", "azurite", "seaweedfs"]
ACCOUNT, ACCOUNT_KEY = "test", base64.b64encode(b"the key of the account").decode()
KEY_ID, KEY_SECRET = "test-id", "the-secret-of-the-key"
BUCKET, PREFIX = "telemetry", "bulkhead/prod"


def program(name: str) -> str:
    if not (path := shutil.which(name)):
        raise SkipTest(f"{name} is not on the PATH")
    return path


@dataclass
class Store:
    """`settings` are the destination's. `remote` is rclone's name of the bucket, and is empty for a directory."""

    settings: Json
    files: Path
    remote: str = ""

    def download(self) -> None:
        if self.remote:
            output(program("rclone"), "sync", f"{self.remote}/{PREFIX}", self.files)

    def query(self, signal: str, columns: str, rest: str = "") -> list[tuple[Any, ...]]:
        # The training of an optimised build imports this module, and has no DuckDB.
        import duckdb

        self.download()
        query = f"select {columns} from '{self.files}/{signal}/**/*.parquet' {rest}"
        return list(duckdb.connect(config={"threads": 1}).sql(query).fetchall())


def secret_file(directory: Path, name: str, secret: str) -> Path:
    (directory / name).write_text(f"{secret}\n")
    return directory / name


def in_directory(directory: Path) -> Store:
    (directory / "archive").mkdir()
    return Store({"url": f"file://{directory}/archive"}, directory / "archive")


def with_bucket(server: Server, store: Store) -> Store:
    create = [program("rclone"), "mkdir", "--retries=1", "--low-level-retries=1", store.remote]
    wait_for("the bucket", lambda: server.expect_running() and run(*create).returncode == 0)
    return store


@contextmanager
def azurite(directory: Path, *tls_flags: object) -> Iterator[Store]:
    port = free_port()
    flags = ["--blobPort", port, "--inMemoryPersistence", "--disableTelemetry", "--skipApiVersionCheck", *tls_flags]
    with Server(program("azurite-blob"), directory, *flags, port=port) as server:
        server.start("env", f"AZURITE_ACCOUNTS={ACCOUNT}:{ACCOUNT_KEY}").wait_ready()
        endpoint = f"{'https' if tls_flags else 'http'}://127.0.0.1:{port}/{ACCOUNT}"
        place = {"url": f"az://{BUCKET}/{PREFIX}", "account": ACCOUNT, "endpoint": endpoint}
        settings = place | {"account_key_file": secret_file(directory, "account-key", ACCOUNT_KEY)}
        trust = f",override.ca_cert='{directory}/ca.pem'" if tls_flags else ""
        remote = f":azureblob,account={ACCOUNT},key='{ACCOUNT_KEY}',endpoint='{endpoint}'{trust}:{BUCKET}"
        yield with_bucket(server, Store(settings, directory / "copy", remote))


def account_signature() -> str:
    """It allows what the guide names, and no deletion."""
    fields = {"sp": "rwlc", "ss": "b", "srt": "co", "se": "2099-01-01T00:00:00Z", "sv": "2020-12-06"}
    signed = "{account}\n{sp}\n{ss}\n{srt}\n\n{se}\n\n\n{sv}\n\n".format(account=ACCOUNT, **fields)
    signature = hmac.digest(base64.b64decode(ACCOUNT_KEY), signed.encode(), "sha256")
    return urlencode(fields | {"sig": base64.b64encode(signature)})


def in_s3(directory: Path, server: Server) -> Store:
    key = {"access_key_id": KEY_ID, "secret_access_key_file": secret_file(directory, "secret-key", KEY_SECRET)}
    settings = {"url": f"s3://{BUCKET}/{PREFIX}", "endpoint": server.url(), "aws": key}
    access = f"provider=Other,access_key_id={KEY_ID},secret_access_key={KEY_SECRET},endpoint='{server.url()}'"
    return with_bucket(server, Store(settings, directory / "copy", f":s3,{access}:{BUCKET}"))


class SeaweedFs(Server):
    def arguments(self) -> Sequence[object]:
        (self.directory / "weed").mkdir(exist_ok=True)
        ports = [f"-{part}.port={free_port()}" for part in ("master", "volume", "filer")]
        ports += [f"-{part}.port.grpc={free_port()}" for part in ("master", "volume", "filer", "s3")]
        sizes = ["-master.volumeSizeLimitMB=256", "-volume.max=0", "-volume.minFreeSpace=0"]
        s3 = ["-s3", f"-s3.port={self.port}", "-s3.port.iceberg=0"]
        return ["server", "-dir=weed", "-ip=127.0.0.1", "-master.telemetry=false", *s3, *ports, *sizes]


@contextmanager
def seaweedfs(directory: Path) -> Iterator[Store]:
    with SeaweedFs(program("weed"), directory) as server:
        server.start("env", f"AWS_ACCESS_KEY_ID={KEY_ID}", f"AWS_SECRET_ACCESS_KEY={KEY_SECRET}").wait_ready()
        yield in_s3(directory, server)


@contextmanager
def started(kind: str, directory: Path) -> Iterator[Store]:
    if kind == "directory":
        yield in_directory(directory)
        return
    with (azurite if kind == "azurite" else seaweedfs)(directory) as store:
        yield store
