from datetime import timedelta
import json

start_all()
machine.wait_for_unit("bulkhead-probe.service")
machine.wait_for_unit("bulkhead-gateway.service")


def expect_delivery(number):
    """Appends a line that only root can read, and waits until the backend has it."""
    name = "a" * 64
    time = machine.succeed("date -u +%FT%TZ").strip()
    line = json.dumps(
        {"log": f"bh:00000007:{number:012x} sold\n", "stream": "stdout", "time": time}, separators=(",", ":")
    )
    directory = f"/var/lib/docker/containers/{name}"
    machine.succeed(f"umask 077; mkdir -p {directory}; echo '{line}' >>{directory}/{name}-json.log")
    machine.wait_until_succeeds(
        f"curl -sf 'http://127.0.0.1:9999/missing?lane=loki&sender=7&upto={number + 1}' | jq -e '.missing == 0'",
        timeout=timedelta(minutes=2),
    )


with subtest("the unit that waits for the directory is restarted with the probe"):
    waiting = machine.succeed("systemctl show -P MainPID bulkhead-probe-containers").strip()
    machine.succeed("systemctl restart bulkhead-probe")
    assert machine.succeed("systemctl show -P MainPID bulkhead-probe-containers").strip() not in (waiting, "0")

with subtest("the directory is read when it appears, and the privileged unit then exits"):
    probe = machine.succeed("systemctl show -P MainPID bulkhead-probe")
    expect_delivery(0)
    assert machine.succeed("systemctl show -P MainPID bulkhead-probe") == probe
    machine.wait_until_fails("systemctl is-active bulkhead-probe-containers", timeout=timedelta(minutes=1))

with subtest("a restart mounts the directory again"):
    machine.succeed("systemctl restart bulkhead-probe")
    expect_delivery(1)

with subtest("the unit reports the refused directory"):
    machine.wait_until_succeeds("systemctl is-failed bulkhead-probe-containers", timeout=timedelta(minutes=1))
