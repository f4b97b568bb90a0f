"""Counts the IDs such as `id-logs-00017` in the requests that the backend has accepted.

The backend stands for several: the first segment of a path is their name. A request with a tenant counts for the name
`NAME/TENANT`.
"""

import re
import zlib
from collections import Counter
from collections.abc import Collection
from contextlib import suppress
from functools import cache

from testkit.backend import Backend, Push
from testkit.checks import wait_equal


def find_ids(data: bytes) -> list[str]:
    return [found.decode() for found in re.findall(rb"id-[a-z]+-\d{5}", data)]


@cache
def ids_in(push: Push) -> list[str]:
    return find_ids(content(push))


def content(push: Push) -> bytes:
    """Returns the decompressed body, followed by the gzipped profiles that it contains."""
    parts = [push.plain]
    for found in re.finditer(rb"\x1f\x8b\x08", push.plain):
        with suppress(zlib.error):
            parts.append(zlib.decompressobj(31).decompress(push.plain[found.start() :]))
    return b"\n".join(parts)


def name_of(push: Push) -> str:
    name = push.path.split("/")[1]
    return f"{name}/{push.tenant}" if push.tenant else name


def received(backend: Backend, name: str) -> Counter[str]:
    return Counter(id for push in list(backend.pushes) if name_of(push) == name for id in ids_in(push))


def has_text(backend: Backend, name: str, text: str) -> bool:
    return any(text.encode() in content(push) for push in list(backend.pushes) if name_of(push) == name)


def wait_delivered(backend: Backend, name: str, ids: Collection[str], seconds: float = 60) -> None:
    wait_equal(f"no record to be missing at {name}", lambda: sorted(ids - received(backend, name).keys()), [], seconds)
