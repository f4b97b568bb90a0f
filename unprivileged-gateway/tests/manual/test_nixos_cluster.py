"""Follows the guide for a cluster on NixOS, on three machines that are network namespaces at one bridge.

Nix evaluates the guide's `bulkhead.nix`, and each gateway runs with the resulting settings. The NixOS module is not
used: nix/tests and vm-tests cover its units, its firewall and its credentials.
"""

import json
import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest
from testkit.checks import expect
from testkit.net import Json

from .page import BLOCK, DOCS, Command, File, sections, steps
from .shell import Shell
from .sink import SINK, expect_line

ADDRESSES = {"node1": "10.0.0.11", "node2": "10.0.0.12", "node3": "10.0.0.13"}
# Each machine has backends of its own.
HOSTS = "127.0.0.1 localhost loki.example.org prometheus.example.org\n"
MODULE_DEFAULTS = """
storage: { path: /var/lib/bulkhead, retain: { logs: 6h } }
http: { listen: 127.0.0.1:12345 }
receive: { otlp: { http: 127.0.0.1:4318 } }
"""

# The network exists until this script's input ends.
NETWORK = "ip link add hub type bridge && ip address add 10.0.0.1/24 dev hub && ip link set hub up && echo up && cat"
# This runs in a machine's namespaces, with that of the network as descriptor 9.
BOOT = """
set -e
name=$1 address=$2 hosts=$3
shift 3
echo $name > /proc/sys/kernel/hostname
mount --bind $hosts /etc/hosts
ip link add eth0 type veth peer name $name netns /proc/self/fd/9
nsenter --net=/proc/self/fd/9 ip link set $name master hub up
ip address add $address/24 dev eth0
ip link set eth0 up
ip route add default via 10.0.0.1
exec "$@"
"""


def gateway_options(module: str) -> Json:
    """Evaluates a NixOS module that uses nothing of nixpkgs, and returns `services.bulkhead.gateway`."""
    installed = subprocess.run([DOCS.parent / "nix/tests/install.sh"], text=True, capture_output=True, check=False)
    if installed.returncode:
        pytest.skip(f"Nix cannot be installed: {installed.stderr[-200:]}")

    nix = [installed.stdout.strip(), "--extra-experimental-features", "nix-command", "--store", "dummy://"]
    result = subprocess.run([*nix, "eval", "--json", "--expr", module], text=True, capture_output=True, check=False)
    expect(result.returncode == 0, f"bulkhead.nix cannot be evaluated: {result.stderr}")
    return json.loads(result.stdout)["services"]["bulkhead"]["gateway"]


def boot(stack: ExitStack, work: Path, programs: list[Path]) -> list[Shell]:
    pipe = subprocess.PIPE
    command = ["unshare", "--map-root-user", "--net", "sh", "-c", NETWORK]
    network = stack.enter_context(subprocess.Popen(command, stdin=pipe, stdout=pipe))
    assert network.stdout
    if not network.stdout.readline():
        pytest.skip("a bridge cannot be created")

    (work / "hosts").write_text(HOSTS)
    enter = ["nsenter", f"--target={network.pid}", "--user", "--net", "--preserve-credentials"]
    enter += ["sh", "-c", 'exec "$@" 9</proc/self/ns/net', "enter"]
    namespaces = ["unshare", "--net", "--uts", "--pid", "--fork", "--kill-child", "--mount-proc"]
    machines = []
    for name, address in ADDRESSES.items():
        (work / name).mkdir()
        launcher = [*enter, *namespaces, "sh", "-c", BOOT, "boot", name, address, str(work / "hosts")]
        machines.append(stack.enter_context(Shell(work / name, programs, launcher)))
    return machines


def start_service(machine: Shell) -> None:
    machine.run("gateway run >> gateway.log 2>&1 & service=$!")
    machine.wait_for("curl -sSf 127.0.0.1:12345/-/ready", lambda _: True, "a ready gateway")


def deploy(machine: Shell, options: Json) -> None:
    key_file = options["settings"]["cluster"]["key_file"]
    machine.run(f"install -D -m 0400 {options['credentials'][Path(key_file).name]} {key_file}")
    machine.write(File("/etc/bulkhead/1-module.yaml", MODULE_DEFAULTS, False))
    machine.write(File("/etc/bulkhead/2-settings.yaml", json.dumps(options["settings"]) + "\n", False))
    machine.run('export BULKHEAD_CONFIG=/etc/bulkhead && sudo() { "$@"; }')
    start_service(machine)


def follow_steps(parts: dict[str, str], options: Json, machines: list[Shell]) -> None:
    node1, _, node3 = machines
    ((_, copy_key),) = BLOCK.findall(parts["1. Create the key"])
    # The directories of each machine are below one that has its name.
    node1.run('ssh() { local host=${1#root@}; shift; "${@//node1/$host}"; }')
    node1.run(copy_key)
    for machine in machines:
        machine.run(SINK)
        deploy(machine, options)

    peers, send, search = steps(parts["4. Check the cluster"])
    for machine, step in (node1, peers), (node3, send), (node1, search):
        machine.follow(step)
    expect_line(node3, "hello from node3", "service_name", "shop")

    node3.run("kill $service && wait $service")
    for failing in steps(parts["5. Stop a member"]):
        assert isinstance(failing, Command)
        node1.follow(Command(f"! {failing.text}", failing.output))
    start_service(node3)
    node1.follow(search)

    (leave,) = steps(parts["Adding and removing a machine"])
    node3.follow(leave)
    node3.run("wait $service")
    node1.follow(search)


def test_the_guide_for_a_cluster_on_nixos_works(programs: list[Path], directory: Path) -> None:
    parts = sections(sections((DOCS / "guides/nix.md").read_text())["A cluster on NixOS"], level=3)
    _, (_, module) = BLOCK.findall(parts["2. Configure the machines"])
    options = gateway_options(module)

    with ExitStack() as stack:
        follow_steps(parts, options, boot(stack, directory, programs))
