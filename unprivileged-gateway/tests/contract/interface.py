"""Lists the interface of the current programs, in the format of the releases' `*.txt` files.

Everything is read from the running programs, and nothing from their sources.
"""

import json
import re
import signal
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from backends import Backends
from testkit.checks import Failed, wait_for
from testkit.net import JSON_TYPE, Json, free_address, request
from testkit.process import output, run
from testkit.programs import Gateway, write_json

HERE = Path(__file__).parent
# The keys below these fields are data, such as label names, and are not part of the interface.
DATA_FIELDS = "labels discoveredLabels attributes resource metadata damage enrichment meta ends reasons by_rule".split()
# These requests change the gateway's state, so they are sent last, once and in this order.
FINAL_REQUESTS = ("/wal/replay/", "/quarantine/replay", "/wal/forget/", "/wal/set-aside/", "/leave")
BODIES: dict[str, Json] = {
    "/api/v1/config/diff": {"files": [["new.yaml", "receive: { otlp: {} }\nlocal_view: {}\n"]], "variables": {}},
    "/api/v1/config/sample": {"text": "level=info x\n", "parse": "auto"},
    "/api/v1/fleet/{trace}": {"name": "b", "version": "0.1.0", "lag_ms": 1, "last_error": "error", "error_age_ms": 1},
}
# An entry for a field of a response begins with this word.
FIELD = "answer"


def command_line(bin_dir: Path, *words: str) -> Iterator[str]:
    """Yields entries such as `verb gateway wal`, `flag gateway run --storage` and `variable BULKHEAD_STORAGE`."""
    command, text = " ".join(words), output(bin_dir / words[0], *words[1:], "--help")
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
        node, parents = schema["$defs"][name] | node, (*parents, name)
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


def otlp_requests() -> Iterator[tuple[str, Json]]:
    """Yields each signal with an OTLP/JSON request of five records."""
    now, numbers = str(time.time_ns()), range(5)

    def attributes(key: str, value: str) -> Json:
        return {"attributes": [{"key": key, "value": {"stringValue": value}}]}

    lines = [{"timeUnixNano": now, "severityNumber": 9, "body": {"stringValue": f"id-logs-{n:05}"}} for n in numbers]
    span = {"name": "span", "kind": 2, "startTimeUnixNano": now, "endTimeUnixNano": now}
    spans = [{"traceId": f"{n + 1:032x}", "spanId": f"{n + 1:016x}", **span} for n in numbers]
    points = [{"timeUnixNano": now, "asDouble": 1, **attributes("number", str(n))} for n in numbers]
    resource = {"resource": attributes("service.name", "contract")}
    yield "logs", {"resourceLogs": [{**resource, "scopeLogs": [{"logRecords": lines}]}]}
    yield "traces", {"resourceSpans": [{**resource, "scopeSpans": [{"spans": spans}]}]}
    metrics = [{"name": "contract", "gauge": {"dataPoints": points}}]
    yield "metrics", {"resourceMetrics": [{**resource, "scopeMetrics": [{"metrics": metrics}]}]}


def fields(value: Json, path: str = "") -> Iterator[str]:
    """Yields a path such as `.data.activeTargets[].health` for every field of a JSON document."""
    if isinstance(value, dict):
        for key, child in value.items():
            yield f"{path}.{key}"
            if key not in DATA_FIELDS:
                yield from fields(child, f"{path}.{key}")
    elif isinstance(value, list):
        for child in value:
            yield from fields(child, f"{path}[]")


def route_entries(gateway: Gateway, route: str, placeholders: Json) -> Iterator[str]:
    """Requests a route such as `GET /metrics`, and yields the status and the fields or metrics of the response."""
    method, path = route.split()
    body = json.dumps(BODIES[path]).encode() if path in BODIES else b"" if method == "POST" else None
    response = request(gateway.url(path.format(**placeholders)), body)
    yield f"http {route} {response.status}"
    with suppress(ValueError):
        yield from (f"{FIELD} {route.partition('?')[0]} {field}" for field in fields(response.json()))
    if path == "/metrics":
        for name, labels in re.findall(r"^([a-zA-Z_:][\w:]*)(?:\{(.*?)\})? ", response.text(), re.M):
            yield f"metric {name}"
            yield from (f"metric {name}{{{label}}}" for label in re.findall(r'(\w+)="(?:[^"\\]|\\.)*"', labels))


def full_gateway(program: Path, directory: Path, backends: str) -> Gateway:
    """Returns a gateway that uses enough features to show every route and metric."""
    job = {"targets": [backends], "interval": "1s", "timeout": "1s"}
    jobs = {
        "contract": job,
        "page": {**job, "path": "/page", "relabel": [{"target_label": "site", "replacement": "a"}]},
    }
    otlp = {"endpoint": f"http://{backends}/traces", "protocol": "http", "compression": "none", "signals": ["traces"]}
    names = {"loki": "loki", "remote_write": "metrics", "pyroscope": "profiles"}
    send = {kind: {"contract": {"url": f"http://{backends}/{name}"}} for kind, name in names.items()}
    gateway = Gateway(
        program,
        directory,
        node={"name": "contract"},
        scrape={"self": {"interval": "1s"}, "host": {"interval": "1s"}, "static": jobs},
        cluster={"name": "contract", "listen": free_address(), "hand_over_port": 0},
        local_view={},
        process=[{"name": "contract", "signal": "logs", "drop": {"line": "id-logs-00002"}}],
        send={**send, "otlp": {"contract": otlp}},
    )
    gateway.config["receive"]["otlp"]["grpc"] = free_address()
    return gateway


def served(gateway: Gateway, recorded: set[str]) -> set[str]:
    """Returns the entries of a running gateway for the recorded routes, and then stops it."""
    found = set()
    for name, body in otlp_requests():
        status = request(f"{gateway.otlp_url}/v1/{name}", json.dumps(body).encode(), JSON_TYPE).status
        found.add(f"http POST /v1/{name} {status} (OTLP over HTTP, JSON)")
    item = wait_for("a quarantined record", gateway.quarantine)[0]

    def scraped_target() -> Json:
        targets = gateway.get("/api/v1/targets").json()["data"]["activeTargets"]
        return next((one for one in targets if one["scrapeUrl"].endswith("/page") and one["health"] == "up"), None)

    target = wait_for("the first scrape", scraped_target)
    placeholders = {"trace": f"{1:032x}", "held": item["id"], "piece": 999_999}
    placeholders |= {"pool": target["scrapePool"], "key": target["key"]}
    routes = sorted({match[1] for entry in recorded if (match := re.fullmatch(r"http (\w+ \S+) \d+", entry))})
    final = [route for part in FINAL_REQUESTS for route in routes if part in route]
    awaited = {entry for entry in recorded if entry.startswith(("metric ", f"{FIELD} GET"))}

    def has_awaited_entries() -> bool:
        for route in (route for route in routes if route not in final):
            found.update(route_entries(gateway, route, placeholders))
        return awaited <= found

    # Some fields and metrics appear only after a few scrapes. The caller reports those that never appear.
    with suppress(Failed):
        wait_for("the recorded fields and metrics", has_awaited_entries, 30, interval=0.5)
    for command in ("services", "logs", "logs --grep absent", "traces", "top --by service", "diff"):
        found.add(f"exit gateway {command}, a gateway runs: {gateway.command(*command.split()).returncode}")
    for route in final:
        found.update(route_entries(gateway, route, placeholders))
    return found | {f"exit gateway run, SIGTERM: {gateway.stop(signal.SIGTERM)}"}


def exit_codes(bin_dir: Path, directory: Path, used_address: str) -> Iterator[str]:
    """Runs the commands of exit-cases.txt, whose lines have the form `NAME = COMMAND`."""
    storage, http = {"path": directory / "other", "max": "64MiB"}, {"listen": free_address(), "auth": "none"}
    valid = {"storage": storage, "http": http, "receive": {"otlp": {"http": "127.0.0.1:0"}}, "local_view": {}}
    write_json(directory / "valid.yaml", valid)
    write_json(directory / "invalid.yaml", {"sendd": {}})
    write_json(directory / "port-in-use.yaml", valid | {"http": http | {"listen": used_address}})
    write_json(directory / "unwritable.yaml", valid | {"storage": storage | {"path": directory / "valid.yaml/data"}})
    alloy = 'logging { level = "info" }\nprometheus.exporter.oracledb "x" { connection_string = "x" }\n'
    (directory / "unsupported.alloy").write_text(alloy)
    for line in (HERE / "exit-cases.txt").read_text().splitlines():
        name, _, command = line.partition(" = ")
        program, *arguments = command.split()
        yield f"exit {name}: {run(bin_dir / program, *arguments, cwd=directory).returncode}"


def current_entries(bin_dir: Path, directory: Path, recorded: set[str]) -> set[str]:
    program = bin_dir / "gateway"
    schema = json.loads(output(program, "config", "schema"))
    found = {*command_line(bin_dir, "gateway"), *command_line(bin_dir, "probe"), *configuration(schema, schema)}
    with Backends(rejected="id-logs-00001") as backends, full_gateway(program, directory, backends.address) as gateway:
        found |= served(gateway.start().wait_ready(), recorded)
        return found | set(exit_codes(bin_dir, directory, backends.address))
