"""Turns a checkout of a public collection of logs into a directory for `accuracy.py`.

    accuracy_sources.py loghub|lnav|fail2ban|crowdsec CHECKOUT DIRECTORY

The expected values are the collections' own. Keep the checkouts and the directories outside of this repository.
"""

import csv
import json
import re
import sys
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from pathlib import Path
from zoneinfo import ZoneInfo

Values = dict[str, str]
# A log is a name and its records, each with its expected values.
Log = tuple[str, list[tuple[str, Values]]]

LEVELS = {"v": "trace", "d": "debug", "i": "info", "w": "warn", "e": "error", "notice": "info", "warning": "warn"}
LEVELS |= {"severe": "error", "debug2": "debug", "debug3": "debug", "debug4": "debug", "debug5": "debug"}
# For each system, these are the columns of its time, their layout, and whether its column `Level` is one.
LOGHUB = {
    "Android": ("Date Time", "%m-%d %H:%M:%S.%f", True),
    "Apache": ("Time", "%a %b %d %H:%M:%S %Y", True),
    "BGL": ("Timestamp", "%s", True),
    "HDFS": ("Date Time", "%y%m%d %H%M%S", True),
    "HPC": ("Time", "%s", False),
    "Hadoop": ("Date Time", "%Y-%m-%d %H:%M:%S,%f", True),
    "HealthApp": ("Time", "%Y%m%d-%H:%M:%S:%f", False),
    "Linux": ("Month Date Time", "%b %d %H:%M:%S", False),
    "Mac": ("Month Date Time", "%b %d %H:%M:%S", False),
    "OpenSSH": ("Date Day Time", "%b %d %H:%M:%S", False),
    "OpenStack": ("Date Time", "%Y-%m-%d %H:%M:%S.%f", True),
    "Proxifier": ("Time", "%m.%d %H:%M:%S", False),
    "Spark": ("Date Time", "%y/%m/%d %H:%M:%S", True),
    "Thunderbird": ("Timestamp", "%s", False),
    "Windows": ("Date Time", "%Y-%m-%d %H:%M:%S", True),
    "Zookeeper": ("Date Time", "%Y-%m-%d %H:%M:%S,%f", True),
}
# The collection has put a label or the name of the file before each line of these systems.
LOGHUB_PREFIXED = ("BGL", "OpenStack", "Thunderbird")


def level(name: str) -> str:
    return LEVELS.get(name.lower(), name.lower())


def time_text(time: datetime, has_year: bool) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%S" if has_year else "%m-%dT%H:%M:%S")


def loghub(checkout: Path) -> Iterator[Log]:
    for system, (columns, layout, has_level) in LOGHUB.items():
        log = checkout / system / f"{system}_2k.log"
        rows = csv.DictReader(Path(f"{log}_structured.csv").read_text().splitlines())
        records: list[tuple[str, Values]] = []
        for line, row in zip(log.read_text().splitlines(), rows, strict=True):
            written = " ".join(row[column] for column in columns.split())
            time = datetime.fromtimestamp(int(written), UTC) if layout == "%s" else datetime.strptime(written, layout)
            values = {"time": time_text(time, time.year > 1900)} | ({"level": level(row["Level"])} if has_level else {})
            records.append((line.partition(" ")[2] if system in LOGHUB_PREFIXED else line, values))
        yield system, records


def lnav(checkout: Path) -> Iterator[Log]:
    """The samples are single records. lnav also derives levels from statuses and from words such as `failed`."""
    for path in sorted(checkout.glob("src/formats/*.json")):
        for name, entry in json.loads(path.read_text()).items():
            for number, sample in enumerate(entry.get("sample", []) if isinstance(entry, dict) else []):
                values = {"level": level(sample["level"])} if "level" in sample else {}
                yield f"{name}-{number}", [(sample["line"], values)]


def fail2ban(checkout: Path) -> Iterator[Log]:
    """Its tests run in Central Europe, and put times without a year into 2004 or 2005."""
    for path in sorted(path for path in checkout.glob("fail2ban/tests/files/logs/*") if path.is_file()):
        text = path.read_text(errors="replace")
        for number, (expected, line) in enumerate(re.findall(r"^# ?failJSON:(.*)\n([^#\n].*)", text, re.MULTILINE)):
            if written := json.loads(expected).get("time"):
                time = datetime.strptime(written[:19], "%Y-%m-%dT%H:%M:%S")
                has_year = time.year not in (2004, 2005) or str(time.year) in line
                # Without the year, the change of the clocks falls on another day.
                time = time if has_year else time.replace(year=datetime.now().year)
                in_utc = time.replace(tzinfo=ZoneInfo(ZONES["fail2ban"])).astimezone(UTC)
                yield f"{path.name}-{number}", [(line, {"time": time_text(in_utc, has_year)})]


def crowdsec(checkout: Path) -> Iterator[Log]:
    """The tests of its parsers assert the time of each line. One without a year is in the year of the test's run."""
    for path in sorted(checkout.glob(".tests/*/parser.assert")):
        text = path.read_text(errors="replace")
        logs = [log for log in path.parent.glob("*.log")]
        lines = logs[0].read_text(errors="replace").splitlines() if len(logs) == 1 else []
        start = r'^results\["s02-enrich"\]\["crowdsecurity/dateparse-enrich"\]\[(\d+)\]\.Evt\.'
        messages = dict(re.findall(start + r'Parsed\["message"\] == (".*")$', text, re.MULTILINE))
        for number, written in re.findall(start + r'Enriched\["MarshaledTime"\] == "(.*)"$', text, re.MULTILINE):
            message = re.sub(r"\\(.)", r"\1", messages.get(number, '""')[1:-1])
            matching = {line for line in lines if message and line.endswith(message)}
            if len(matching) == 1:
                line, time = matching.pop(), datetime.fromisoformat(written).astimezone(UTC)
                yield f"{path.parent.name}-{number}", [(line, {"time": time_text(time, str(time.year) in line)})]


SOURCES: dict[str, Callable[[Path], Iterator[Log]]] = {one.__name__: one for one in (loghub, lnav, fail2ban, crowdsec)}
ZONES = {"fail2ban": "Europe/Zurich"}


def main(source: str, checkout: str, destination: str) -> None:
    directory = Path(destination)
    directory.mkdir(parents=True, exist_ok=True)
    (directory / "zone").write_text(ZONES.get(source, "UTC"))
    for name, records in SOURCES[source](Path(checkout)):
        rows, number = [], 1
        for text, values in records:
            rows.append(json.dumps({"line": number, **values}) + "\n")
            number += text.count("\n") + 1
        (directory / f"{name}.log").write_text("".join(text + "\n" for text, _ in records))
        (directory / f"{name}.expected").write_text("".join(rows))


if __name__ == "__main__":
    if len(sys.argv) != 4 or sys.argv[1] not in SOURCES:
        sys.exit(__doc__)
    main(*sys.argv[1:])
