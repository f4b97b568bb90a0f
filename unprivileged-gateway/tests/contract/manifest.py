"""Checks what the manifest of a storage archive states. README.md describes the keys of a manifest."""

import json
from collections.abc import Collection, Iterator
from urllib.parse import urlencode

from testkit.backend import Backend
from testkit.checks import Failed, expect, expect_equal, wait_for
from testkit.net import Json
from testkit.programs import Gateway

from .ids import find_ids, has_text, name_of, received, wait_delivered

# A page is smaller than most results, so that the searches have to follow their cursors.
PAGE_SIZE = 15
MAX_PAGES = 100
# A manifest does not name the backend of its releases, because it is always this one.
RELEASE_BACKEND = "loki"


def expect_held_back(backend: Backend, name: str, ids: Collection[str]) -> None:
    early = sorted(ids & received(backend, name).keys())
    expect(not early, f"{name} received {len(early)} records before they were requested, such as {early[:3]}")


def check_quarantine(gateway: Gateway, backend: Backend, quarantined: dict[str, list[str]]) -> None:
    listed = gateway.get("/api/v1/wal/quarantine").json()["records"]
    expect_equal("the number of quarantined records", listed, sum(map(len, quarantined.values())))
    for name, ids in quarantined.items():
        expect_held_back(backend, name, ids)
    gateway.post("/api/v1/wal/quarantine/replay")
    for name, ids in quarantined.items():
        wait_delivered(backend, name, ids)


def search(gateway: Gateway, query: str) -> Iterator[str]:
    """Yields the ID of each record on all pages of a search such as `logs?q=parcel`."""
    parameters: dict[str, object] = {"from_ms": 1, "limit": PAGE_SIZE}
    for _ in range(MAX_PAGES):
        page = gateway.get(f"/api/v1/search/{query}&{urlencode(parameters)}").json()
        for record in page["records"]:
            ids = find_ids(json.dumps(record).encode())
            expect(ids, f"the search {query} found a record without an ID: {record!s:.300}")
            yield ids[0]
        if not page["searched"]["has_more"]:
            return
        parameters["cursor"] = page["next"]
    raise Failed(f"the search {query} has more than {MAX_PAGES} pages")


def check_release(gateway: Gateway, backend: Backend, trace: str, ids: list[str]) -> None:
    """`ids` is empty if the earlier gateway has already released the trace."""

    def finished_release() -> Json:
        result = gateway.post(f"/api/v1/release?trace_id={trace}").json()
        return None if result["is_running"] else result

    expect_held_back(backend, RELEASE_BACKEND, ids)
    released = wait_for(f"the release of the trace {trace}", finished_release)["logs"]
    # The number is smaller if the request had to be repeated.
    expect(released <= len(ids), f"the trace {trace} released {released} lines instead of {len(ids)}")
    wait_delivered(backend, RELEASE_BACKEND, ids)


def check_stored(gateway: Gateway, backend: Backend, manifest: Json) -> None:
    """Waits for the backlogs, and then requests the records that the gateway does not send by itself."""
    for name, ids in manifest["waiting"].items():
        wait_delivered(backend, name, ids)
    if "quarantined" in manifest:
        check_quarantine(gateway, backend, manifest["quarantined"])
    for query, ids in manifest.get("found", {}).items():
        expect_equal(f"the result of the search {query}", sorted(search(gateway, query)), sorted(ids))
    for trace, ids in manifest.get("releases", {}).items():
        check_release(gateway, backend, trace, ids)


def allowed_counts(manifest: Json, name: str) -> dict[str, float]:
    """Returns how often each record may arrive at a backend. Other records must not arrive there."""
    due = manifest["waiting"].get(name, []) + manifest.get("quarantined", {}).get(name, [])
    if name == RELEASE_BACKEND:
        due += [id for ids in manifest.get("releases", {}).values() for id in ids]
    repeats: float = 1 if manifest["ended_by"] == "SIGKILL" else 0
    if "probe" in manifest:
        # The unpacked files have new inodes, so the probe may read their old lines again.
        repeats = float("inf")
    allowed = dict.fromkeys(manifest["delivered"].get(name, []), repeats)
    # A scraped series may arrive a second time, as a staleness marker.
    return allowed | {id: 2 if id.startswith("id-scrapes") else 1 for id in due}


def check_received(backend: Backend, manifest: Json) -> None:
    """Checks everything that has arrived. The gateways must have exited, so that nothing more can arrive."""
    for name in sorted(set(map(name_of, backend.pushes))):
        allowed = allowed_counts(manifest, name)
        counts = received(backend, name)
        foreign = sorted(counts.keys() - allowed.keys())
        expect(not foreign, f"{name} received {len(foreign)} records that belong elsewhere, such as {foreign[:3]}")
        repeated = [id for id, count in counts.items() if count > allowed[id]]
        expect(not repeated, f"{name} received {len(repeated)} records too often, such as {repeated[:3]}")
    for name, texts in manifest.get("texts", {}).items():
        missing = [text for text in texts if not has_text(backend, name, text)]
        expect(not missing, f"{name} did not receive the texts {missing}")
