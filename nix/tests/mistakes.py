"""Misspelled names, trailing parts and unsupported forms for the options of the modules that take free text.

Nothing is built. If the evaluation has no objection, the program gets the text of its generated configuration.
"""

import re
from pathlib import Path
from tempfile import TemporaryDirectory

from evaluator import Evaluator, NixError, system
from testkit.checks import wait_for
from testkit.process import run
from testkit.programs import Probe

KEY_FILE = 'settings.receive.edge.join.key_file = "/run/credentials/bulkhead-gateway.service/@"'
ADDRESSES = ["localhots:1 => localhots", "127.0.0.1:1x => 1x", "unix:/a => unix:/a"]
DURATIONS = ["1hr => 1hr", "1m30 => 1m30", "0.5m => 0.5m"]

# A row has a definition below `services.bulkhead`, a valid input for its `@`, and the bad inputs. The message must
# contain the text after ` => `. `DIR` is an empty directory.
# fmt: off
OPTIONS: list[tuple[str, str, list[str]]] = [
    ("gateway.@", 'settings.node.name = "a"',
        ["setings = { } => setings", 'settings.node.nme = "a" => nme', 'settings = "node: {}" => not of type',
         'settings."node.name" = "a" => node.name', 'settings.storage.retain.lgos = "1h" => lgos']),
    ('gateway.settings.node.max_delay = "@"', "10s", DURATIONS),
    ('gateway.settings.node.wait_for_clock = "@"', "10m", DURATIONS),
    ('gateway.settings.storage.retain.logs = "@"', "1h", DURATIONS),
    ('gateway.settings.local_view.window = "@"', "30m", DURATIONS),
    ('gateway.settings.storage.max = "@"', "1GiB", ["1Gb => 1Gb", "1GiB x => 1GiB x", "50% => 50%"]),
    ('gateway.settings.storage.path = "@"', "/var/lib/bulkhead/a",
        ["/var/lib/bulkhaed => bulkhaed", "/var/lib/bulkhead x => bulkhead x", "~/a => ~/a"]),
    ('gateway.settings.http.listen = "@"', "127.0.0.1:1", ADDRESSES),
    ('gateway.settings.receive.otlp.grpc = "@"', "off", ADDRESSES),
    ('gateway.settings.receive.otlp.http = "@"', "off", ADDRESSES),
    ('gateway.settings.receive.edge = { join = { }; listen = "@"; }', "127.0.0.1:1", ADDRESSES),
    ('gateway.settings.receive.edge = { join = { }; listen_tcp = "@"; }', "127.0.0.1:1", ADDRESSES),
    ('gateway.settings.cluster = { enabled = true; key_file = "/a"; listen = "@"; }', "127.0.0.1:1", ADDRESSES),
    ("gateway.settings.receive.edge = { join = { }; @; }", 'name_label = "a"',
        ['name_lable = "a" => name_lable', 'name_label = "a b" => a b', 'name_label = [ "a" ] => not of type']),
    ("gateway.settings = { local_view = { }; send.@; }", 'otlp.a.endpoint = "http://localhost:1"',
        ["otpl.a = { } => otpl", 'otlp.a.endpoint = "http://localhost:1 x" => endpoint', "otlp = [ 1 ] => otlp"]),
    (f'gateway = {{ credentials.join = "/a"; {KEY_FILE}; }}', "join",
        ["jion => `jion`", "join x => `join x`", "join/a => `join/a`"]),
    (f'gateway = {{ credentials.directory = "/a"; {KEY_FILE}; }}', "directory_a", ["directorya => `directorya`"]),
    (f'gateway.{KEY_FILE}; systemd.services.bulkhead-gateway.serviceConfig.LoadCredentialEncrypted = "join:/a"',
        "join", ["jion => `jion`"]),
    ('gateway.credentials."@" = "/a"', "a.pem", ["a:b => `a:b`", "a/b => `a/b`"]),
    ('gateway.credentials.a = "@"', "of-the-system", ["run/a => absolute", "~/a => absolute", "file:/a => absolute"]),
    ('gateway.environmentFile = "@"', "-/a.env", ["a.env => absolute", "~/a.env => absolute", "A=b => absolute"]),
    ("gateway.configFile = @", 'lib.mkIf false "/a"', ['"a.yaml" => not of type', '[ "/a" "/b" ] => not of type']),
    ('probe.extraGroups = [ "@" ]', "60", ["ngnix => ngnix", "60x => 60x"]),
    ("probe.settings.@", "cpu.hz = 9", ["cpu.hx = 9 => hx", 'cpu.hz = "9x" => 9x', '"cpu.hz" = 9 => cpu.hz']),
    ("probe.settings.logs.files.a = @", '[ "DIR/*.log" ]',
        ['{ pahts = [ "DIR/a" ]; } => pahts', '[ "DIR/*.{log" ] => {log', '[ "a.log" ] => a.log']),
    ("probe.settings.logs.pods.@", 'exclude = [ "*.gz" ]',
        ["exlude = [ ] => exlude", 'exclude = [ "*.gz,*.tmp" ] => *.gz,', 'exclude = "*.gz" => not of type']),
    ('probe.settings.logs.pods.max_age = "@"', "7d", DURATIONS),
    ('probe.settings.logs = { containers = [ "DIR" ]; docker.@; }', 'max_age = "7d"',
        ['max_aeg = "7d" => max_aeg', 'exclude = [ "*.gz,*.tmp" ] => *.gz,', 'start_at = "middle" => middle']),
    ('probe.settings.logs.containers = [ "@" ]', "DIR", ["DIRx => containersx", "DIR/* => /*", "~/a => ~/a"]),
    ('probe.settings.logs.link_roots = [ "@" ]', "DIR", ["DIRx => containersx", "DIR/* => /*", "~/a => ~/a"]),
]
# fmt: on

DESCRIPTION = """with %s.config; {
    messages = warnings ++ map (it: it.message) (lib.filter (it: !it.assertion) assertions);
    text = environment.etc."bulkhead/%s.yaml".source.content;
}"""


def gateway_messages(program: Path, file: Path) -> list[str]:
    """Returns only the first line of each finding, because the excerpt below it repeats any input."""
    result = run("env", "-i", program, "check", "--offline", "-c", file)
    found = re.findall(r"^(?:error|warning)\b.*", result.stdout + result.stderr, re.M)
    return found or ([f"exit code {result.returncode}"] if result.returncode else [])


def probe_messages(program: Path, file: Path) -> list[str]:
    with Probe(program, file.parent, "--no-cpu", "--log-root", file.parent / "pods", "-c", file) as probe:
        probe.start("env", "-i")
        wait_for("the probe", lambda: probe.child.poll() or "ready:" in probe.log.read_text(), interval=0.01)
        found = re.findall(r'^(?:.*"level":"(?:WARN|ERROR)"|error|warning|probe:).*', probe.log.read_text(), re.M)
        # Whether a valid directory can be mounted depends on the machine.
        return [line for line in found if not re.search("cpu is disabled|cannot mount.*os error", line)]


def messages(nix: Evaluator, binaries: Path, line: str) -> str:
    """Returns the errors and warnings for a definition below `services.bulkhead`."""
    name, read = ("probe", probe_messages) if line.startswith("probe") else ("gateway", gateway_messages)
    with TemporaryDirectory(prefix="bulkhead-input-") as directory:
        logs, file = Path(directory, "containers"), Path(directory, "input.yaml")
        logs.mkdir()
        Path(directory, "pods").mkdir()
        settings = f"{{ services.bulkhead.enable = true; services.bulkhead.{line.replace('DIR', str(logs))}; }}"
        try:
            found = nix.value(DESCRIPTION % (system(settings), name))
        except NixError as error:
            # The trace before the last message quotes the input.
            return str(error).rpartition("error: ")[2]

        file.write_text(found["text"])
        return "\n".join(found["messages"] or read(binaries / name, file))
