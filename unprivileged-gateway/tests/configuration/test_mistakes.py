"""Checks that what an operator writes is either understood, or named in an error or a warning.

Each place gets a valid input, and then a misspelled name, a trailing part and an unsupported form.
"""

import re
import shlex
from collections.abc import Callable
from functools import partial
from pathlib import Path
from threading import Event

import pytest
from testkit.checks import wait_for
from testkit.net import HttpServer, Json, Request, Response, free_address, request
from testkit.process import run
from testkit.programs import Gateway, Probe

# Gives an input to a program of `bin_dir` in an empty directory, and returns the program's errors and warnings.
type Reader = Callable[[Path, Path, str], str]

BASE = "{receive: {otlp: {}}, local_view: {}, storage: {path: data, max: 128MiB}}"
GUID = "11111111-2222-3333-4444-555555555555"
KUBECONFIG = """current-context: a
contexts: [{name: a, context: {cluster: a, user: a}}]
clusters: [{name: a, cluster: {server: 'http://MOCK'}}]
users: [{name: a, user: {token: secret}}]
"""


def command(bin_dir: Path, directory: Path, line: str) -> str:
    """Returns only the first line of each finding, because the excerpt below it repeats any input."""
    (directory / "base.yaml").write_text(BASE)
    words = [bin_dir / word if word == "gateway" else word for word in shlex.split(line)]
    result = run("env", "-i", "SITE=a", "BULKHEAD_CONFIG=base.yaml", *words, cwd=directory)
    found = re.findall(r"^(?:error|warning|failed)\b.*", result.stdout + result.stderr, re.MULTILINE)
    return "\n".join(found) or (f"exit code {result.returncode}" if result.returncode else "")


def file_of(line: str) -> Reader:
    def read(bin_dir: Path, directory: Path, text: str) -> str:
        (directory / "input").write_text(text)
        return command(bin_dir, directory, line)

    return read


def within(read: Reader, template: str) -> Reader:
    """Puts the input in the place of the template's `@`."""
    return lambda bin_dir, directory, text: read(bin_dir, directory, template.replace("@", text))


def logged(log: Path) -> str:
    return "\n".join(re.findall(r'^(?:.*"level":"(?:WARN|ERROR)"|error|warning|probe:).*', log.read_text(), re.M))


def probe(bin_dir: Path, directory: Path, text: str, flags: str = "", variables: str = "") -> str:
    (directory / "probe.yaml").write_text(text.replace("DIR", str(directory)))
    (directory / "pods").mkdir()
    own = ["--no-cpu", "--log-root", directory / "pods", "-c", "probe.yaml"]
    with Probe(bin_dir / "probe", directory, *own, *flags.split()) as process:
        process.start("env", "-i", *variables.split())
        wait_for("the probe", lambda: process.child.poll() or "ready:" in process.log.read_text(), interval=0.01)
        return re.sub(r".*(cpu|logs) is disabled.*\n?", "", logged(process.log))


def probe_flags(bin_dir: Path, directory: Path, text: str) -> str:
    return probe(bin_dir, directory, "", flags=text)


def probe_variables(bin_dir: Path, directory: Path, text: str) -> str:
    return probe(bin_dir, directory, "", variables=text)


def gateway_in(bin_dir: Path, directory: Path, **sections: Json) -> Gateway:
    storage = {"path": directory / "data", "max": "128MiB"}
    return Gateway(bin_dir / "gateway", directory, storage=storage, local_view={}, **sections)


def log_level(bin_dir: Path, directory: Path, text: str) -> str:
    with gateway_in(bin_dir, directory) as gateway:
        gateway.start("env", f"BULKHEAD_LOG_LEVEL={text}")
        wait_for("the gateway", lambda: gateway.child.poll() or gateway.is_ready(), interval=0.01)
        return logged(gateway.log)


def target_file(name: str, bin_dir: Path, directory: Path, text: str) -> str:
    (directory / name).write_text(text)
    with gateway_in(bin_dir, directory, scrape={"files": {"listed": {"paths": [directory / name]}}}) as gateway:
        gateway.start().wait_ready()
        wait_for("the job", lambda: "files/listed" in gateway.get("/api/v1/targets").text(), interval=0.01)
        return logged(gateway.log)


def kubeconfig(part: str, bin_dir: Path, directory: Path, text: str) -> str:
    """Puts the input in the place of a part of `KUBECONFIG`. `MOCK` is the address of an API server without objects."""
    watched, finished = Event(), Event()

    def respond(received: Request) -> Response:
        if "watch=true" in received.path:
            watched.set()
            finished.wait()
        return Response(200, b'{"metadata": {"resourceVersion": "1"}, "items": []}', "application/json")

    file = directory / "input"
    with HttpServer(respond) as api, gateway_in(bin_dir, directory, kubernetes={"kubeconfig": file}) as gateway:
        file.write_text(KUBECONFIG.replace(part, text).replace("MOCK", api.address))
        try:
            gateway.start("env", "-i")
            wait_for("a watch or a message", lambda: watched.is_set() or logged(gateway.log), interval=0.01)
            return logged(gateway.log)
        finally:
            finished.set()


def textfile(bin_dir: Path, directory: Path, text: str) -> str:
    (directory / "a.prom").write_text(f"{text}\n")
    listen = free_address()
    sections = {"scrape": {"host": {"textfile": directory}}, "send": {"prometheus": {"a": {"listen": listen}}}}
    with gateway_in(bin_dir, directory, **sections) as gateway:
        gateway.start().wait_ready()
        wait_for("the collection", lambda: "node_textfile_scrape_error" in request(f"http://{listen}/metrics").text())
        # The warnings of the other collectors depend on the machine.
        return "\n".join(line for line in logged(gateway.log).splitlines() if "a.prom" in line)


def workload_identity(bin_dir: Path, directory: Path, text: str) -> str:
    """`MOCK` is the address of the login host and the backend. The check is offline, so it requests no token."""
    with HttpServer(lambda _: Response(404)) as mock:
        own = f"AZURE_TENANT_ID=a AZURE_FEDERATED_TOKEN_FILE={directory}/token AZURE_AUTHORITY_HOST=https://MOCK"
        read = file_of(f"{own} {text} gateway check --offline -c base.yaml -c input".replace("MOCK", mock.address))
        # Without this key, missing variables would select the machine's metadata service.
        identity = "azuread: {workload_identity: {}}"
        return read(
            bin_dir, directory, f"send:\n  remote_write:\n    a: {{url: 'https://{mock.address}/write', {identity}}}"
        )


config = file_of("gateway check --offline -c base.yaml -c input")
flags = within(command, "gateway check --offline @")
variables = within(command, "@ gateway check --offline")
stage = within(config, "process: [{name: a, signal: logs, @}]")
drop = within(stage, "drop: @")
loki = within(config, "send: {loki: {a: {url: 'http://127.0.0.1:1/loki/api/v1/push', @}}}")
relabel = within(config, "scrape: {static: {a: {targets: ['127.0.0.1:1'], relabel: [{@}]}}}")
syslog = within(config, "receive: {syslog: {a: {tcp: '127.0.0.1:1514', @}}}")

# A row has the place, its reader, a valid input, and the bad inputs. The message must contain the text after ` => `.
# fmt: off
PLACES: list[tuple[str, Reader, str, list[str]]] = [
    ("documents", config, "node: {name: a}",
        ["nod: {} => nod", "node: {}\n---\nnode: {} => document", "node: !a {} => tag"]),
    ("merged and repeated keys", within(config, "node: {@}"), "<<: {name: a}",
        ["<<: {nme: a} => nme", "name: a, name: b => duplicate", "<<: a => node"]),
    ("removed keys", config, "node: null",
        ["local_veiw: null => local_veiw", "node: null x => node", "process: [null] => process.0"]),
    ("flattened and untagged settings", loki, "headers: {a: {file: /a}}",
        ["bearer_fle: /a => bearer_fle", "headers: {a: {file: /a, b: c}} => `b`", "tenant: [a] => tenant"]),
    ("references to variables", within(config, "node:\n  name: @"), "${SITE}",
        ["${STIE} => STIE", "${SITE x} => reference", "${env:SITE} => reference",
         "${ SITE } => a space", "${SITE:-a{2}b} => SITE"]),
    ("paths", within(config, "storage: {path: @}"), "/data",
        ["~/data => storage.path", "$HOME/data => HOME", "[/data] => storage.path"]),
    ("durations", within(loki, "max_age: @"), "1h30m", ["1hr => 1hr", "1h30 => 1h30", "1.5h => 1.5h"]),
    ("sizes and rates", within(loki, "max_rate: @"), "1MiB", ["1Mb => 1Mb", "1MiB/m => 1MiB/m", "50% => 50%"]),
    ("percentages", within(stage, "sample: @"), "10%", ["1O% => sample", "10%x => sample", "0.1 => sample"]),
    ("addresses", within(config, "http: {listen: '@'}"), "localhost:1",
        ["localhots:1 => listen", "localhost:1/a => listen", "unix:/a => listen"]),
    ("networks", within(syslog, "proxy_protocol_from: [@]"), "127.0.0.0/8",
        ["127.0.O.0/8 => 127.0.O", "127.0.0.0/8x => 8x", "127.* => 127.*"]),
    ("URLs", within(config, "send: {otlp: {a: {endpoint: '@'}}}"), "http://localhost:1",
        ["htp://localhost => endpoint", "http://localhost:1#a => endpoint", "http://a:b@localhost => endpoint"]),
    ("exemptions from a proxy", within(loki, "proxy: 'http://localhost:1', no_proxy: '@'"), "a.test,127.0.0.0/8",
        ["a.test;b.test => no_proxy", "127.0.0.0/8x => no_proxy", "http://a.test => no_proxy"]),
    ("targets", within(config, "scrape: {static: {a: {targets: ['@']}}}"), "dns+a.test:1",
        ["dsn+a.test:1 => targets", "a.test:1,b.test:1 => targets", "http://a.test => targets"]),
    ("members", within(config, "cluster: {key_file: /a, join: ['@']}"), "dns+a.test:1",
        ["dsn+a.test:1 => join", "a.test:1,b.test:1 => join", "http://a.test => join"]),
    ("regular expressions", within(drop, "{user: '@'}"), "a|b", [r"\p{Greeek} => user", "a) => user", "(?=a) => user"]),
    ("conditions", within(drop, "{@}"), "level: {not: error}",
        ["level: {not: errro} => errro", "size: {gt: 5x} => 5x", "level: info, user: null => user"]),
    ("searches", within(drop, "'@'"), "level!=error",
        ["level!=errro => errro", "size>5x => 5x", "a=1 && b=2 => &&", "level=info ) => )"]),
    ("OTTL", within(stage, "transform: ['@']"), 'replace_pattern(body, "(a)", "$1")',
        ['sett(body, "a") => sett', 'set(body, "a") wehre true => wehre', 'set(body.a, "a") => body.a',
         'replace_pattern(body, "(a)", "$1_x") => 1_x']),
    ("parsers", within(stage, "parse: {format: json, @}"), "line: msg",
        ["time: {field: t, zone: UCT2} => UCT2", "time: {field: t, layout: '%F %Q'} => %Q", "line: '{{.a}}' => line"]),
    ("relabelling rules", relabel, "action: keep, source_labels: [a], regex: b",
        ["action: kep => kep", "target_label: a, modulus: 3 => modulus", "action: keep, regex: b => source_labels"]),
    ("replacements", within(relabel, "source_labels: [a], target_label: b, regex: '(?P<id>.*)', replacement: @"), "$id",
        ["$di => $di", "$1_x => 1_x", r"\1 => \1"]),
    ("label selectors", within(config, "{kubernetes: {}, scrape: {podmonitors: {selector: '@'}}}"), "a in (b)",
        ["a ni (b) => selector", "a=b c => selector", "a=~b => selector"]),
    ("patterns of target files", within(config, "scrape: {files: {a: {@}}}"), "paths: ['/a/*.json']",
        ["pahts: [/a] => pahts", "paths: ['/a/*/b'] => paths", "paths: ['/a/*.{json,yaml}'] => paths"]),
    ("--set", within(flags, "--set @"), "node.name=a",
        ["node.nme=a => nme", "node.name=a,storage.max=1GiB => storage.max", "process[0].name=a => unknown key"]),
    ("flags", flags, "--format text", ["--fromat text => fromat", "--http localhost:1x => 1x", "--format xml => xml"]),
    ("variables", variables, "BULKHEAD_LOG_LEVEL=info",
        ["BULKHEAD_STORGE=a => STORGE", "BULKHEAD_CONFIG_FILE=a => CONFIG_FILE", "BULKHEAD_SET=a => BULKHEAD_SET",
         "BULKHEAD_LOG_LEVL=info => LOG_LEVL", "TZ=Europe/Berln => TZ"]),
    ("a variable beside its flag", within(command, "@ gateway check --offline --set node.name=a"), "",
        ["BULKHEAD_SET=storage.mx=1GiB => storage"]),
    ("log levels", log_level, "info,gateway::scrape=debug",
        ["info,gateway::scrap=debug => scrap", "info,x => `x`", "scrape:debug => scrape:debug"]),
    ("token files", file_of("gateway check --set http.auth.bearer_file=input"), "0123456789abcdef\n",
        ["\n => empty", "a\nb => several lines", "a\0 => UTF-8"]),
    ("the token for reading", file_of("gateway check --set http.read_token_file=input"), "0123456789abcdef\n",
        ["\n => empty", "a\nb => several lines", "a\0 => UTF-8"]),
    ("target files in YAML", partial(target_file, "a.yaml"), "- targets: []",
        ["- {targets: [], lables: {}} => lables", "[]\n---\n- targets: [] => document", "targets: [] => a.yaml"]),
    ("target files in JSON", partial(target_file, "a.json"), '[{"targets": []}]',
        ['[{"tragets": []}] => tragets', "[] [] => trailing", '{"targets": []} => a.json']),
    ("the cluster of a kubeconfig", partial(kubeconfig, "{server: 'http://MOCK'}"), "{server: 'http://MOCK'}",
        ["{srver: 'http://MOCK'} => cluster url is missing",
         "{server: 'http://MOCK'} junk => failed to parse kubeconfig", "{server: 'ftp://MOCK'} => `server`"]),
    ("the user of a kubeconfig", partial(kubeconfig, "token: secret"), "token: a",
        ["auth-provider: {name: zz} => provider zz not supported"]),
    ("textfiles", textfile, "# TYPE a gauge\na 1",
        ["# TYPE a gauges\na 1 => gauges", "a 1 junk => junk", "a 1 1700000000000 => has a timestamp"]),
    ("Azure's client ID", workload_identity, f"AZURE_CLIENT_ID={GUID}",
        [f"AZURE_CLEINT_ID={GUID} => AZURE_CLIENT_ID", f"AZURE_CLIENT_ID={GUID}x => GUID",
         "AZURE_CLIENT_ID=my-identity => GUID"]),
    ("Azure's login host", within(workload_identity, f"AZURE_CLIENT_ID={GUID} AZURE_AUTHORITY_HOST='@'"),
        "https://MOCK/", ["htps://MOCK => authority_host", "https://MOCK x => authority_host",
                          "https://MOCK/ x => authority_host", "ftp://MOCK => authority_host"]),
    ("test files", within(file_of("gateway test input"), "tests:\n- name: a\n  log: {line: a}\n  expect: @"),
        "{line: a}", ["{lnie: a} => lnie", "{line: a}\n---\ntests: [] => document", "{labels: {a: b}} => labels"]),
    ("files of rules", file_of("gateway relabel input"), "- target_label: a",
        ["- target_lable: a => target_lable", "[]\n---\n[] => document", "target_label: a => list"]),
    ("the probe's documents", probe, "cpu: {hz: 9}",
        ["cpu: {<<: {hx: 9}} => hx", "cpu: {}\n---\nlogs: {} => document", "cpu: {hz: 9, hz: 8} => hz",
         "cpu: {}\n...\nlogs: {} => document", "logs: {pods: {exclude: !keep.log }} => exclude",
         "cpu:\u00a0{hz: 9} => no-break space"]),
    ("the probe's sets", within(probe, "logs: {files: {a: {paths: DIR/pods/*.log, @}}}"), "max_age: 7d",
        ["exlude: a => exlude", "max_age: 7d1 => 7d1", "start_at: middle => middle"]),
    ("the probe's patterns", within(probe, "logs: {pods: {exclude: '@'}}"), "*.{gz,tmp}",
        ["*.{gz,tmp => *.{gz", "*.gz,*.tmp => *.gz,", r".*\.gz$ => .gz$", "${SITE}.log => SITE"]),
    ("the probe's flags", probe_flags, "--max-age pods=7d",
        ["--max-age pdos=7d => pdos", "--max-age pods=7d,x => 7d,x", "--window 2m => 2m"]),
    ("the probe's files beside --files", partial(probe, flags="--no-logs --files b=/b"), "logs: {}",
        ["logs: {files: {a: /a}} => logs.files"]),
    ("the probe's variables", probe_variables, "BULKHEAD_EXCLUDE=pods=a",
        ["BULKHEAD_EXLUDE=pods=a => EXLUDE", "BULKHEAD_HZ=9x => 9x", "BULKHEAD_NO_LOGS=maybe => maybe"]),
]
# fmt: on

VALID = [pytest.param(read, valid, id=place) for place, read, valid, _ in PLACES]
MISTAKES = [
    pytest.param(read, mistake, named, id=f"{place}: {mistake}")
    for place, read, _, mistakes in PLACES
    for mistake, _, named in (row.rpartition(" => ") for row in mistakes)
]


@pytest.mark.parametrize(("read", "text"), VALID)
def test_a_valid_input_is_accepted(bin_dir: Path, directory: Path, read: Reader, text: str) -> None:
    assert read(bin_dir, directory, text) == ""


@pytest.mark.parametrize(("read", "text", "named"), MISTAKES)
def test_a_mistake_is_reported(bin_dir: Path, directory: Path, read: Reader, text: str, named: str) -> None:
    found = read(bin_dir, directory, text)
    assert found, "it is accepted in silence"
    assert named.lower() in found.lower()
