"""The Python SDK sends deltas to a cluster whose members are restarted, added and removed."""

import signal
import subprocess
import time
from itertools import pairwise
from pathlib import Path

from testkit.checks import expect, expect_equal, wait_equal, wait_for
from testkit.net import Json, free_address
from testkit.process import ENVIRONMENT
from testkit.programs import Gateway, Prometheus

from .nginx import PlainNginx
from .stage import Trial, scenario

MEMBERS = 4
EXPORTS_PER_STEP = 12
INTERVAL_S = 0.25


def create_members(trial: Trial, prometheus: Prometheus) -> list[Gateway]:
    key = trial.directory / "key"
    key.write_text("a key that all members know")
    gossip = [free_address() for _ in range(MEMBERS)]
    members = []
    for number, address in enumerate(gossip):
        cluster = {"listen": address, "join": gossip, "key_file": key, "hand_over_port": 0, "join_timeout": "0s"}
        send = {"remote_write": {"p": {"url": prometheus.push_url(), "native_histograms": False}}}
        name = f"member-{number}"
        gateway = Gateway(trial.stage.gateway, trial.directory / name, node={"name": name}, cluster=cluster, send=send)
        members.append(trial.keep(gateway))
    return members


def increase(prometheus: Prometheus, name: str) -> float:
    """Adds up the increases between all samples, as `increase()` does before it extrapolates."""
    total = 0.0
    for series in prometheus.query(f"{name}[1h]"):
        values = [float(value) for _, value in series["values"]]
        total += sum(after - before if after >= before else after for before, after in pairwise(values))
    return total


class Sender:
    def __init__(self, trial: Trial, endpoint: str) -> None:
        command = [str(trial.programs["sdk"].path), str(Path(__file__).with_name("senders") / "counting.py"), endpoint]
        self.child = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=ENVIRONMENT
        )
        trial.cleanup.callback(self.child.kill)
        self.exports = 0

    def export(self, times: int) -> None:
        assert self.child.stdin and self.child.stdout
        for _ in range(times):
            print(file=self.child.stdin, flush=True)
            expect_equal("the sender's output", self.child.stdout.readline(), "exported\n")
            self.exports += 1
            time.sleep(INTERVAL_S)  # This is the interval of the exports.


@scenario("prometheus", since=(3, 0), needs=["nginx", "sdk"])
def test_deltas_through_changing_members_are_counted_once(trial: Trial) -> None:
    """nginx passes each request to the next member that accepts a connection."""
    prometheus = trial.keep(Prometheus(trial.program.path, trial.directory / "prometheus")).start().wait_ready()
    members = create_members(trial, prometheus)
    servers = "".join(f"server {member.otlp_url.removeprefix('http://')} max_fails=0;" for member in members)
    proxy = "location / { proxy_pass http://members; }"
    nginx = PlainNginx(
        trial.programs["nginx"].path, trial.directory / "nginx", proxy, f"upstream members {{{servers}}}"
    )
    for server in (*members[:3], trial.keep(nginx)):
        server.start().wait_ready()
    sender = Sender(trial, nginx.url())

    sender.export(EXPORTS_PER_STEP)
    for member, how in ((members[0], signal.SIGTERM), (members[1], signal.SIGKILL)):
        member.stop(how)
        sender.export(EXPORTS_PER_STEP)
        member.start().wait_ready()
    members[3].start().wait_ready()
    sender.export(EXPORTS_PER_STEP)
    expect_equal("the exit code of `leave`", members[2].command("leave").returncode, 0)
    wait_for("the member to exit", lambda: members[2].child.poll() is not None)
    sender.export(EXPORTS_PER_STEP)
    members[2].start().wait_ready()
    sender.export(EXPORTS_PER_STEP)

    for name, each in (("orders_total", 10), ("wait_count", 1), ("size_sum", 2)):
        wait_equal(f"the increase of {name}", lambda: increase(prometheus, name), each * sender.exports)
    rows: Json = prometheus.query("sum(increase(orders_total[1h]))")
    extrapolated = float(rows[0]["value"][1])
    expect(abs(extrapolated - 10 * sender.exports) <= 10 * MEMBERS, f"`increase()` gives {extrapolated}")
    print(f"{10 * sender.exports} were sent and stored, and `sum(increase())` gives {extrapolated:.0f}")
