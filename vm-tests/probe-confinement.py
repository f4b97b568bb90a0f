from datetime import timedelta

start_all()
machine.wait_for_unit("bulkhead-probe.service")
machine.wait_until_succeeds("curl -sf http://127.0.0.1:12345/-/ready", timeout=timedelta(minutes=2))
probe = machine.succeed("systemctl show -P MainPID bulkhead-probe").strip()
gateway = machine.succeed("systemctl show -P MainPID bulkhead-gateway").strip()

with subtest("the probe has no network"):
    machine.fail(f"nsenter --target {probe} --net curl -s -m 3 http://127.0.0.1:12345/-/ready")
    machine.succeed(
        f"test $(nsenter --target {probe} --net ls /sys/class/net | wc -l) -le 1 "
        f"|| test $(nsenter --target {probe} --net ip -o link | wc -l) = 1"
    )

with subtest("both run as non-root with seccomp and NoNewPrivs, and only the probe has a capability"):
    for pid, capabilities in {probe: "0000000000080000", gateway: "0000000000000000"}.items():
        for line in (
            f"CapPrm:.{capabilities}",
            f"CapEff:.{capabilities}",
            "CapAmb:.0000000000000000",
            "NoNewPrivs:.1",
            "Seccomp:.2",
        ):
            machine.succeed(f"grep -q '^{line}$' /proc/{pid}/status")
        machine.fail(f"grep -qP '^Uid:\\t0\\t' /proc/{pid}/status")

with subtest("the root file system is read-only for both"):
    for pid in (probe, gateway):
        machine.succeed(f"grep -qE '^[^ ]+ / ro,' <(awk '{{print $1, $2, $4}}' /proc/{pid}/mounts)")

with subtest("the probe socket is accessible only to the gateway's group"):
    machine.succeed("test $(stat -c %a:%G /run/bulkhead/probe.sock) = 660:bulkhead")

with subtest("the gateway's state directory is not accessible to other users"):
    machine.succeed("test $(stat -c %a /var/lib/private/bulkhead) = 700")
