"""Generates values.schema.json and the README's table from values.yaml and the gateway's schema.

A comment `# -- text` documents the key below it, and `# @schema {...}` narrows the type that follows from its default.
The comments are read line by line, so the parents of a documented key must be written in block style.
"""

import json
import re

import yaml

from .chart import CHART, ROOT

BEGIN, END = "<!-- values -->", "<!-- end -->"
STRING_OR_FALSE = {"type": ["string", "boolean"], "not": {"const": True}}
# These patterns replace the formats of the gateway's schema.
FORMATS = {
    "duration": r"([0-9]+(w|d|h|m|s|ms|us|ns))+",
    "size": r"[0-9]+(B|kB|MB|GB|KiB|MiB|GiB|TiB)",
    "address": r".*:[0-9]+",
    "address-or-off": r"off|.*:[0-9]+",
}
TYPES = {str: "string", bool: "boolean", int: "integer", list: "array", dict: "object", type(None): "null"}
QUANTITIES = {"type": "object", "additionalProperties": {"type": ["string", "number"]}}
RESOURCES = {
    "type": "object",
    "additionalProperties": False,
    "properties": {"requests": QUANTITIES, "limits": QUANTITIES},
}
PORT = {
    "name": {"type": "string", "maxLength": 15},
    "port": {"type": "integer", "minimum": 1, "maximum": 65535},
    "protocol": {"enum": ["TCP", "UDP"]},
}
PORTS = {
    "type": "array",
    "items": {"type": "object", "additionalProperties": False, "required": ["name", "port"], "properties": PORT},
}
PATHS = {"type": "array", "minItems": 1, "items": {"type": "string", "pattern": "^/"}}
SKIPPING = {
    "exclude": {"type": "array", "items": {"type": "string", "pattern": r"^(/.+|\*\*/.+|[^/]+)$"}},
    "start_at": {"enum": ["beginning", "end"]},
    "max_age": {"type": "string", "pattern": "^([1-9][0-9]*(w|d|h|m|s|ms|us|ns))+$"},
}
POD_FILES = {"type": "object", "additionalProperties": False, "properties": SKIPPING}
# Each keyword applies only to its own type, so a list is checked as PATHS and a map as POD_FILES with `paths`.
FILE_SET = {
    **PATHS,
    **POD_FILES,
    "type": ["array", "object"],
    "required": ["paths"],
    "properties": {"paths": PATHS, **SKIPPING},
}


def comments(text):
    """Yields the path, the description and the `@schema` of each documented key."""
    stack, words, narrower = [], [], {}
    for line in text.splitlines():
        if found := re.match(r"\s*# @schema (.*)", line):
            narrower = yaml.safe_load(found[1])
        elif found := re.match(r"\s*# -- (.*)", line):
            words = [found[1]]
        elif words and (found := re.match(r"\s*# (.*)", line)):
            words.append(found[1])
        elif found := re.match(r"( *)([A-Za-z]\w*):", line):
            stack = [(indent, key) for indent, key in stack if indent < len(found[1])] + [(len(found[1]), found[2])]
            if words:
                yield ".".join(key for _, key in stack), " ".join(words), narrower
            words, narrower = [], {}
        else:
            words, narrower = [], {}


def value_at(values, path):
    for key in path.split("."):
        values = values[key]
    return values


def leaf(default, text, narrower):
    schema = {"description": text}
    if "$ref" in narrower:
        # Draft 7 ignores the siblings of a reference.
        return {**schema, "allOf": [narrower]}
    return {**schema, "type": TYPES[type(default)], **narrower}


def accepts_off(node: dict) -> bool:
    return node.get("format") == "address-or-off" or "`off`" in node.get("description", "")


def to_draft_7(node):
    """Converts the gateway's schema to draft 7, and allows for Helm reading an unquoted `off` as false."""
    if isinstance(node, list):
        return [to_draft_7(item) for item in node]
    if not isinstance(node, dict):
        return node
    if "$ref" in node:
        return {"$ref": node["$ref"].replace("#/$defs/", "#/definitions/")}
    out = {key: to_draft_7(value) for key, value in node.items() if key not in ("default", "format")}
    if "properties" in node:
        # These keys are the names of settings, among which are `default` and `format`.
        out["properties"] = {name: to_draft_7(setting) for name, setting in node["properties"].items()}
    if isinstance(node.get("type"), str):
        pattern = FORMATS.get(node.get("format"))
        if node["type"] == "string" and pattern:
            out["pattern"] = rf"^({pattern}|.*\$\{{.*)$"
        if node["type"] in ("integer", "boolean", "number"):
            out |= {"type": [node["type"], "string"], "pattern": r"\$\{"}
        if "off" in (words := node.get("enum", [node.get("const")])):
            out.pop("const", None)
            out |= {"type": ["string", "boolean"], "enum": [*words, False]}
        elif node["type"] == "string" and "enum" not in node and accepts_off(node):
            out |= STRING_OR_FALSE
    if "anyOf" in node and accepts_off(node):
        out["anyOf"] = [STRING_OR_FALSE if form == {"type": "string"} else form for form in out["anyOf"]]
    if node.get("type") == "object":
        # Helm removes a null only where the chart has a default; the templates remove the others.
        out["type"] = ["object", "null"]
    return out


def schema(values, documented):
    def section(node, path):
        out = {"type": "object", "additionalProperties": False, "properties": {}}
        for key, default in node.items():
            at = f"{path}.{key}".lstrip(".")
            if at in documented:
                out["properties"][key] = leaf(default, *documented[at])
            elif isinstance(default, dict):
                out["properties"][key] = section(default, at)
            else:
                raise ValueError(f"values.yaml: {at} has no `# --` comment")
        return out

    config = to_draft_7(json.loads((ROOT / "docs/config.schema.json").read_text()))
    definitions = {**config.pop("$defs"), "Resources": RESOURCES, "Ports": PORTS}
    definitions |= {"PodFiles": POD_FILES, "FileSet": FILE_SET}
    config = {key: config[key] for key in ("type", "additionalProperties", "properties")}
    top = section(values, "")
    # Helm also passes the parent chart's `global`, which can have any keys.
    top["properties"]["global"]["additionalProperties"] = True
    definitions["Config"] = config
    return {
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": "Values of the chart bulkhead",
        **top,
        "definitions": definitions,
    }


def table(values, documented):
    rows = ["| value | default | meaning |", "|---|---|---|"]
    for path, (text, narrower) in documented.items():
        default = value_at(values, path)
        shown = "" if default in ("", None) else f"`{json.dumps(default)}`"
        if "Config" in str(narrower):
            shown = "see values.yaml"
        rows.append(f"| `{path}` | {shown} | {text} |".replace("|  |", "| |"))
    return "\n".join(rows)


def values_with_comments():
    text = (CHART / "values.yaml").read_text()
    return yaml.safe_load(text), {path: (words, narrower) for path, words, narrower in comments(text)}


def schema_file() -> str:
    return json.dumps(schema(*values_with_comments()), indent=1) + "\n"


def readme() -> str:
    before, rest = (CHART / "README.md").read_text().split(BEGIN)
    return f"{before}{BEGIN}\n{table(*values_with_comments())}\n{END}{rest.split(END, 1)[1]}"
