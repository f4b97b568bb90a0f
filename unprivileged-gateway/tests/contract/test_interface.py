"""Compares the generated descriptions of the interface with those of the last release.

Other tests check that these files match the programs.
"""

import json
import re
from collections.abc import Callable, Iterator
from fnmatch import fnmatchcase

from testkit.checks import expect
from testkit.last_release import ROOT, release_commit
from testkit.net import Json
from testkit.process import output

# The entries that are gone on purpose, with the reason for each. `*` matches any text. A release empties this list.
REMOVED: dict[str, str] = {
    "key .send.pyroscope.NAME.limits.request": "It had no effect.",
    "GET /api/v1/stored/* ?limit": "It had no effect.",
    "GET /api/v1/stored/* ?order*": "It had no effect.",
    "GET /api/v1/stored/profile ?scope*": "It had no effect.",
    "GET /api/v1/*processes ?limit": "It had no effect.",
    "GET /api/v1/*profile ?limit": "It had no effect.",
    "GET /api/v1/status/node 200 .problem*": "The route is internal, and 0.7.0 reads `problems` instead.",
}


def schema_entries(document: Json, node: Json, path: str, parents: tuple[str, ...] = ()) -> Iterator[str]:
    """Yields the path of each key, and `PATH = VALUE` for its enumerated values. The names of types do not appear."""
    if not isinstance(node, dict):
        return
    if (reference := node.get("$ref")) and reference not in parents:
        types = document.get("$defs") or document["components"]["schemas"]
        yield from schema_entries(document, types[reference.rpartition("/")[2]], path, (*parents, reference))

    yield path
    values = node.get("enum", []) + ([node["const"]] if "const" in node else [])
    yield from (f"{path} = {json.dumps(value)}" for value in values)

    children = [("", choice) for key in ("anyOf", "oneOf", "allOf") for choice in node.get(key, [])]
    properties = node.get("properties", {}) | node.get("patternProperties", {})
    children += [(f".{key}", child) for key, child in properties.items()]
    children += [(".NAME", node.get("additionalProperties"))]
    children += [("[]", child) for child in (node.get("items"), *node.get("prefixItems", []))]
    for step, child in children:
        yield from schema_entries(document, child, path + step, parents)


def configuration(text: str) -> Iterator[str]:
    """Yields entries such as `key .storage.max`."""
    schema = json.loads(text)
    return schema_entries(schema, schema, "key ")


def http_api(text: str) -> Iterator[str]:
    """Yields entries such as `GET /api/v1/fleet ?limit` and `GET /api/v1/fleet 200 .nodes[].name`."""
    document = json.loads(text)
    for path, methods in document["paths"].items():
        for method, operation in methods.items():
            route = f"{method.upper()} {path}"
            for parameter in operation.get("parameters", []):
                yield from schema_entries(document, parameter["schema"], f"{route} ?{parameter['name']}")
            for name, body in {"request": operation.get("requestBody", {}), **operation["responses"]}.items():
                if body:
                    yield f"{route} {name}"
                if "$ref" in body:
                    body = document["components"]["responses"][body["$ref"].rpartition("/")[2]]
                for content in body.get("content", {}).values():
                    yield from schema_entries(document, content.get("schema"), f"{route} {name} ")


def commands(text: str) -> Iterator[str]:
    """Yields entries such as `gateway wal export` and `gateway logs --since`."""
    for command, section in re.findall(r"^##+ (.+)\n((?s:.*?))(?=^##|\Z)", text, re.M):
        yield command
        for flags in re.findall(r"^ {2,6}(?:(-\w), )?(--?\w[\w-]*)", section, re.M):
            yield from (f"{command} {flag}" for flag in flags if flag)
        if "(#configuration-flags)" in section:
            yield f"{command} with the configuration flags"


def metrics(text: str) -> Iterator[str]:
    """Yields entries such as `bulkhead_retries_total counter` and `bulkhead_retries_total {signal}`."""
    for name, kind, labels in re.findall(r"^\| `(\w+)` \| (counter|gauge|histogram|summary) \|(.*?)\|", text, re.M):
        yield f"{name} {kind}"
        yield from (f"{name} {{{label}}}" for label in re.findall(r"\w+", labels))


READERS: dict[str, Callable[[str], Iterator[str]]] = {
    "docs/config.schema.json": configuration,
    "docs/openapi.json": http_api,
    "docs/reference/commands.md": commands,
    "docs/reference/metrics.md": metrics,
}


def is_named(entry: str, pattern: str) -> bool:
    return fnmatchcase(entry, re.sub(r"[?[]", r"[\g<0>]", pattern))


def test_no_entry_of_the_last_release_is_gone() -> None:
    commit = release_commit()
    gone: list[str] = []
    total = 0
    for path, read in READERS.items():
        released = set(read(output("git", "show", f"{commit}:{path}", cwd=ROOT)))
        expect(released, f"no entry was found in {path} of the last release")
        gone += sorted(released.difference(read((ROOT / path).read_text())))
        total += len(released)

    unnamed = [entry for entry in gone if not any(is_named(entry, pattern) for pattern in REMOVED)]
    expect(not unnamed, "\n    ".join(["restore these entries of the last release, or add them to REMOVED:", *unnamed]))
    unused = [pattern for pattern in REMOVED if not any(is_named(entry, pattern) for entry in gone)]
    expect(not unused, f"REMOVED names entries that are not gone: {unused}")
    print(f"{total} entries, of which {len(gone)} are gone on purpose")
