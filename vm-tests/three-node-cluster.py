from datetime import timedelta

start_all()
for machine in machines:
    machine.wait_for_unit("multi-user.target")


def sees(machine, names, own=None):
    """Waits until a member reports exactly these members, including itself."""
    alive = '[.peers[] | select(.state != "terminating" and .state != "dead")]'
    peers = f"{alive} | (map(.name) | sort) == {sorted(names)!r}".replace("'", '"')
    machine.wait_until_succeeds(
        f"curl -sf http://127.0.0.1:12345/api/v0/web/cluster | jq -e '{peers}'", timeout=timedelta(minutes=3)
    )


def owned(machine):
    return int(
        machine.succeed(
            "curl -sf http://127.0.0.1:12345/api/v0/web/cluster | jq '[.peers[] | select(.isSelf)][0].owned_targets'"
        )
    )


with subtest("three members find each other, and each target has one owner"):
    for machine in machines:
        sees(machine, ["one", "two", "three"])
    retry(lambda _: sum(owned(machine) for machine in machines) == 30)

with subtest("a partitioned member continues alone, and the others take over its targets"):
    three.block()
    sees(three, ["three"])
    for machine in (one, two):
        sees(machine, ["one", "two"])
    retry(lambda _: owned(three) == 30)
    retry(lambda _: owned(one) + owned(two) == 30)

with subtest("the member rejoins when the partition ends"):
    three.unblock()
    for machine in machines:
        sees(machine, ["one", "two", "three"])
    retry(lambda _: sum(owned(machine) for machine in machines) == 30)
