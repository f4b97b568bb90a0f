"""Reads the schema of the gateway's configuration, for the tests of files that repeat parts of it."""

import json
from pathlib import Path

SCHEMA = Path(__file__).resolve().parents[2] / "docs/config.schema.json"


def receiver_addresses() -> set[tuple[str, bool, str]]:
    """Returns each address below `receive`: its receiver, whether that is a map of listeners, and its key."""
    definitions = json.loads(SCHEMA.read_text())["$defs"]
    found = set()
    for receiver, schema in definitions["Receive"]["properties"].items():
        listener = schema.get("additionalProperties", schema)
        for key, setting in definitions[listener["$ref"].rsplit("/")[-1]]["properties"].items():
            if setting.get("format", "").startswith("address"):
                found.add((receiver, listener is not schema, key))
    return found
