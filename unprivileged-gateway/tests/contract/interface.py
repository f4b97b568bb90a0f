"""Lists the interface of the current programs, in the format of the releases' `*.txt` files.

Everything is read from the running programs, and nothing from their sources. The entries that need a running
gateway come from served.py.
"""

import json
import re
from collections.abc import Iterator
from pathlib import Path

from backends import Backends
from served import served_entries
from testkit.net import Json, free_address
from testkit.process import output, run
from testkit.programs import write_json

HERE = Path(__file__).parent


def command_line(bin_dir: Path, *words: str) -> Iterator[str]:
    """Yields entries such as `verb gateway wal`, `flag gateway run --storage` and `variable BULKHEAD_STORAGE`."""
    command = " ".join(words)
    text = output(bin_dir / words[0], *words[1:], "--help")
    yield f"verb {command}"
    for pattern in (r"^ +(?:-\w, )?(--[a-z][\w-]*)", r"^ +(-\w)\b"):
        yield from (f"flag {command} {flag}" for flag in re.findall(pattern, text, re.M))
    yield from (f"variable {variable}" for variable in re.findall(r"\[env:\s+(\w+)", text))
    listing = re.search(r"^Commands:\n(.*?)(?:\n\n|\Z)", text, re.S | re.M)
    for name in re.findall(r"^  (?!help\b)(\w[\w-]*)", listing[1], re.M) if listing else []:
        yield from command_line(bin_dir, *words, name)


def is_hidden(bin_dir: Path, entry: str) -> bool:
    """Returns whether the entry is a command or flag that works although `--help` does not show it."""
    kind, program, *words = entry.split()
    if kind == "flag":
        result = run(bin_dir / program, *words[:-1], f"{words[-1]}=x", "--help")
        return not re.search("unexpected argument|unrecognized", result.stderr)
    return kind == "verb" and run(bin_dir / program, *words, "--help").returncode == 0


def configuration(schema: Json, node: Json, path: str = "", parents: tuple[str, ...] = ()) -> Iterator[str]:
    """Yields the keys, the enumerated values, and the default addresses, paths and ports."""
    if name := node.get("$ref", "").rpartition("/")[2]:
        if name in parents:
            return
        node = schema["$defs"][name] | node
        parents = (*parents, name)
    if path:
        yield f"key {path}"
    for value in node.get("enum", []) + ([node["const"]] if "const" in node else []):
        yield f"word {path} {json.dumps(value)}"
    default = node.get("default", "")
    if re.search(r":\d+$|^/", str(default)) or isinstance(default, int) and path.endswith("port"):
        yield f"default {path} {default}"
    children = [(path, choice) for key in ("anyOf", "oneOf", "allOf") for choice in node.get(key, [])]
    children += [(f"{path}.{key}".lstrip("."), child) for key, child in node.get("properties", {}).items()]
    children += [(f"{path}.NAME", node.get("additionalProperties")), (f"{path}[]", node.get("items"))]
    for child_path, child in children:
        if isinstance(child, dict):
            yield from configuration(schema, child, child_path, parents)


def accepted_examples(gateway: Path, release: Path) -> Iterator[str]:
    for path in release.glob("configs/*.yaml"):
        if run(gateway, "check", "--offline", "-c", path).returncode == 0:
            yield f"accepted {path.name}"


def write_case_files(directory: Path, backends: str) -> None:
    """Writes the files that the commands of exit-cases.txt name. `backends` is the address of the backends."""
    storage = {"path": directory / "other", "max": "64MiB"}
    http = {"listen": free_address(), "auth": "none"}
    valid = {"storage": storage, "http": http, "receive": {"otlp": {"http": "127.0.0.1:0"}}, "local_view": {}}
    write_json(directory / "valid.yaml", valid)
    write_json(directory / "invalid.yaml", {"sendd": {}})
    write_json(directory / "port-in-use.yaml", valid | {"http": http | {"listen": backends}})
    write_json(directory / "unwritable.yaml", valid | {"storage": storage | {"path": directory / "valid.yaml/data"}})
    write_json(directory / "refused.yaml", valid | {"send": {"loki": {"main": {"url": f"http://{backends}/loki"}}}})
    alloy = 'logging { level = "info" }\nprometheus.exporter.oracledb "x" { connection_string = "x" }\n'
    (directory / "unsupported.alloy").write_text(alloy)


def exit_codes(bin_dir: Path, directory: Path) -> Iterator[str]:
    """Runs the commands of exit-cases.txt, whose lines have the form `NAME = COMMAND`."""
    with Backends(refusals={"loki": 404}) as backends:
        write_case_files(directory, backends.address)
        for line in (HERE / "exit-cases.txt").read_text().splitlines():
            name, _, command = line.partition(" = ")
            program, *arguments = command.split()
            yield f"exit {name}: {run(bin_dir / program, *arguments, cwd=directory).returncode}"


def current_entries(bin_dir: Path, directory: Path, recorded: set[str]) -> set[str]:
    program = bin_dir / "gateway"
    schema = json.loads(output(program, "config", "schema"))
    found = {*command_line(bin_dir, "gateway"), *command_line(bin_dir, "probe"), *configuration(schema, schema)}
    found.update(served_entries(program, directory, recorded))
    found.update(exit_codes(bin_dir, directory))
    return found
