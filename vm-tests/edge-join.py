from datetime import timedelta

start_all()
core.succeed("od -An -N32 -tx1 /dev/urandom | tr -d ' \\n' >/root/join", "systemctl restart bulkhead-gateway")
north.wait_for_unit("bulkhead-gateway.service")


def invite(name):
    return core.succeed(f"gateway edges invite {name}").strip()


def wait_until_listed(name):
    core.wait_until_succeeds(
        f"gateway edges | grep -E '^{name} +[^ ]+ +(ok|behind|failing) '", timeout=timedelta(minutes=2)
    )


with subtest("root lets a running box join, with a token from the core's credential"):
    north.succeed(f"gateway join {invite('north')}")
    wait_until_listed("north")

with subtest("a box joins over TCP with a token in a credential, and starts again with the used token"):
    south.succeed(f"echo {invite('south')} >/root/token", "systemctl restart bulkhead-gateway")
    wait_until_listed("south")
    south.succeed("systemctl stop bulkhead-gateway")
    core.succeed("gateway edges remove south")
    south.succeed("systemctl start bulkhead-gateway")
    wait_until_listed("south")

with subtest("root lets a box join before its service has ever run"):
    north.succeed("systemctl stop bulkhead-gateway", "rm -r /var/lib/bulkhead /var/lib/private/bulkhead")
    north.succeed(f"gateway join {invite('new')}", "systemctl start bulkhead-gateway")
    wait_until_listed("new")
