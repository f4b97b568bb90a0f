from datetime import timedelta

start_all()
machine.wait_for_unit("bulkhead-probe.service")
machine.wait_until_succeeds("curl -sf http://127.0.0.1:12345/-/ready", timeout=timedelta(minutes=2))
lines = 2000


def write(first):
    """Appends lines with the markers that the backend counts to a file that only root and adm may read."""
    marks = f'for (i = {first}; i < {first + lines}; i++) printf "bh:00000007:%012x a line of the shop\\n", i'
    machine.succeed(f"umask 027; awk 'BEGIN {{ {marks} }}' >>/var/log/shop.log; chgrp adm /var/log/shop.log")


with subtest("five files are written, and each is rotated immediately"):
    for rotation in range(5):
        write(rotation * lines)
        if rotation == 2:
            machine.succeed("systemctl kill --signal=KILL bulkhead-probe")
        machine.succeed(f"mv /var/log/shop.log /var/log/shop.log.{rotation}")

with subtest("every line arrives"):
    machine.wait_until_succeeds(
        f"curl -sf 'http://127.0.0.1:9999/missing?lane=loki&sender=7&upto={5 * lines}' | jq -e '.missing == 0'",
        timeout=timedelta(minutes=2),
    )

with subtest("a directory of `extraGroups` is read, and the problem of another one names its group"):
    for group in ("web", "mail"):
        machine.succeed(f"install -d -m 0750 -g {group} /var/log/{group}")
        machine.succeed(f"install -m 0640 -g {group} <(echo bh:00000008:000000000000 GET) /var/log/{group}/a.log")
    machine.wait_until_succeeds(
        "curl -sf 'http://127.0.0.1:9999/missing?lane=loki&sender=8&upto=1' | jq -e '.missing == 0'",
        timeout=timedelta(minutes=2),
    )
    machine.wait_until_succeeds(
        "grep 'probe the group mail .*extraGroups' <(gateway problems --format json)", timeout=timedelta(minutes=2)
    )
