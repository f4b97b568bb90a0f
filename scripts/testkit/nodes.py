"""Reads and writes vm-tests/runner/nodes.json, which describes the nodes of each scenario as the NixOS modules do.

Most nodes have the same units, so each distinct text is stored once, under the first place at which it occurs.
"""

import json
from pathlib import Path

from testkit.net import Json

FILE = Path(__file__).resolve().parents[2] / "vm-tests/runner/nodes.json"


def load() -> dict[str, Json]:
    """Returns the description of each node, by scenario and node name."""
    scenarios: dict[str, Json] = json.loads(FILE.read_text())
    seen: dict[str, Json] = {}
    for scenario, nodes in scenarios.items():
        for name, node in nodes.items():
            for part, key, place in _shareable(f"{scenario}/{name}", node):
                seen[place] = part[key] = seen[part[key]] if isinstance(part[key], str) else part[key]
    return scenarios


def text(scenarios: dict[str, Json]) -> str:
    """Returns the content of the file."""
    stored = json.loads(json.dumps(scenarios, sort_keys=True))
    places: dict[str, str] = {}
    for scenario, nodes in stored.items():
        for name, node in nodes.items():
            for part, key, place in _shareable(f"{scenario}/{name}", node):
                first = places.setdefault(json.dumps(part[key]), place)
                if first != place:
                    part[key] = first
    return json.dumps(stored, indent=1) + "\n"


def _shareable(prefix: str, node: Json) -> list[tuple[Json, str, str]]:
    """Returns each value that may be replaced with the name of a place: its container, its key and its own place."""
    files = [(node["files"], path, f"{prefix} {path}") for path in node["files"]]
    return files + [(node, key, f"{prefix} {key}") for key in ("links", "programs")]
