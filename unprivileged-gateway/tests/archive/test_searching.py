"""A gateway with an empty disk searches an archive, reads little of it, and names what it cannot read."""

import json
import random
import re
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import duckdb
import pytest
from testkit.net import OPENER, Json
from testkit.otlp import log_record
from testkit.programs import Gateway

from .gateways import HOUR_NS, THEN_NS, archives, archiving, around, send, span, wait_until_sent
from .stores import BUCKET, PREFIX, Store, account_signature, azurite

HOURS, RECORDS_PER_HOUR = 30, 400
TIMES = [THEN_NS + number * HOUR_NS // RECORDS_PER_HOUR for number in range(HOURS * RECORDS_PER_HOUR)]
EVERYTHING = ["--archive", "year", "--since", "100d"]


def trace_of(number: int) -> bytes:
    return random.Random(number).randbytes(16)


def fill(bin_dir: Path, directory: Path, store: Store) -> None:
    with archiving(bin_dir, directory, store, "writer").start().wait_ready() as writer:
        for service, first in [("cart", 0), ("bank", 1)]:
            own = list(enumerate(TIMES))[first::2]
            send(writer, "logs", (log_record(f"order {n}", at, trace_id=trace_of(n)) for n, at in own), service)
            send(writer, "traces", (span(f"pay {n}", at, trace_of(n)) for n, at in own), service)
        wait_until_sent(writer)


@pytest.fixture
def reader(bin_dir: Path, directory: Path, local: Store) -> Iterator[Gateway]:
    fill(bin_dir, directory, local)
    with archiving(bin_dir, directory, local).start().wait_ready() as gateway:
        yield gateway


def numbers(text: str) -> list[int]:
    return [int(number) for number in re.findall(r"(?:order|pay) (\d+)", text)]


def search(gateway: Gateway, records: str, **query: object) -> tuple[list[Json], int]:
    """Returns the records of all pages, and the bytes that were read."""
    found, cursor = [], ""
    while True:
        page = gateway.get(f"/api/v1/search/{records}", {"archive": "year", "cursor": cursor, **query}).json()
        found += page["records"]
        if not page["searched"]["has_more"]:
            return found, page["searched"]["archive"]["bytes"]
        cursor = page["next"]


def test_commands_find_what_a_model_finds(bin_dir: Path, directory: Path, store: Store) -> None:
    fill(bin_dir, directory, store)
    with archiving(bin_dir, directory, store).start().wait_ready() as gateway:
        assert numbers(gateway.command("logs", *EVERYTHING).stdout) == list(range(len(TIMES)))

        at = THEN_NS + 7 * HOUR_NS
        found = gateway.command("logs", "--archive", "year", "service=bank 99", *around(at, 90))
        near = (number for number, own in enumerate(TIMES) if abs(own - at) <= 1.5 * HOUR_NS)
        assert numbers(found.stdout) == [number for number in near if number % 2 and "99" in str(number)] != []
        assert re.search(r"read .*B of the archive", found.stderr)

        assert numbers(gateway.command("traces", trace_of(777).hex(), *EVERYTHING).stdout) == [777]
        assert gateway.command("logs", "--since", "100d").stdout == "", "the archive is searched only if asked"


def test_pages_in_both_orders_have_each_line_once(reader: Gateway) -> None:
    for order, step in [("oldest", 1), ("newest", -1)]:
        lines, _ = search(reader, "logs", order=order, limit=333)
        assert numbers(json.dumps([line["line"] for line in lines])) == list(range(len(TIMES)))[::step]


def test_only_the_hours_and_row_groups_that_can_match_are_read(reader: Gateway) -> None:
    _, all_bytes = search(reader, "logs", q="nothing")
    _, of_hour = search(reader, "logs", q="nothing", from_ms=THEN_NS // 10**6, to_ms=THEN_NS // 10**6 + 1)
    assert of_hour < 2 * all_bytes / HOURS

    # These objects are so small that their footers are most of a first search, and the gateway keeps those.
    for records in ("logs", "spans"):
        _, all_bytes = search(reader, records, q="nothing")
        found, of_trace = search(reader, records, trace_id=trace_of(777).hex())
        assert len(found) == 1
        assert of_trace < 4 * all_bytes / HOURS


def test_a_search_stops_at_its_limit(reader: Gateway, local: Store) -> None:
    reader.config["send"] = archives(local, search_limit="100KiB")
    reader.reload()
    result = reader.command("logs", *EVERYTHING)
    assert result.returncode != 0
    assert "send.archive.year.search_limit" in result.stderr


def test_foreign_damaged_and_huge_files_are_skipped_and_named(reader: Gateway, local: Store) -> None:
    first, second, *_ = hours = sorted(local.files.glob("logs/*/*/*/hour=*"))
    duckdb.connect().sql(f"copy (select 1 as Body) to '{first}/other.parquet'")
    (first / "empty.parquet").touch()
    (first / "loop").symlink_to("loop")
    (first / "notes\x1b.txt").write_text("text")
    with (first / "huge.parquet").open("wb") as huge:
        huge.seek(1 << 36)
        huge.write((0xFFFF_FFF0).to_bytes(4, "little") + b"PAR1")
    for file in second.iterdir():
        content = bytearray(file.read_bytes())
        footer_start = len(content) - 8 - int.from_bytes(content[-8:-4], "little")
        content[footer_start // 2] ^= 1
        file.write_bytes(content)
    for file in hours[2].iterdir():
        file.write_bytes(file.read_bytes()[:-100])

    result = reader.command("logs", *EVERYTHING)
    intact = [number for number in range(len(TIMES)) if number // RECORDS_PER_HOUR not in (1, 2)]
    assert numbers(result.stdout) == intact, result.stderr
    names = [
        "other.parquet",
        "empty.parquet",
        "huge.parquet",
        *(file.name for hour in hours[1:3] for file in hour.iterdir()),
    ]
    assert [name for name in names if name not in result.stderr] == []
    assert "empty.parquet: Bulkhead has not written it" in result.stderr
    assert result.returncode == 1
    assert "\x1b" not in result.stderr
    assert reader.metric("process_resident_memory_bytes") < 300 << 20


def test_a_name_that_is_no_path_hides_no_object(bin_dir: Path, directory: Path) -> None:
    with azurite(directory) as store, archiving(bin_dir, directory, store).start().wait_ready() as gateway:
        send(gateway, "logs", [log_record("order 1", THEN_NS)])
        wait_until_sent(gateway)
        hour = time.strftime("logs/year=%Y/month=%m/day=%d/hour=%H", time.gmtime(THEN_NS // 10**9))
        url = f"{store.settings['endpoint']}/{BUCKET}/{PREFIX}/{hour}//odd.parquet?{account_signature()}"
        OPENER.open(urllib.request.Request(url, b"text", {"x-ms-blob-type": "BlockBlob"}, method="PUT")).close()
        result = gateway.command("logs", *EVERYTHING)
    assert numbers(result.stdout) == [1], result.stderr
    assert "odd.parquet" in result.stderr


def test_a_later_redact_applies_to_what_is_found(reader: Gateway) -> None:
    reader.config["process"] = [{"name": "orders", "signal": "logs", "redact": {"*": "order 77+"}}]
    reader.reload()
    lines, _ = search(reader, "logs", trace_id=trace_of(777).hex())
    assert len(lines) == 1
    assert "777" not in lines[0]["line"]
