from datetime import timedelta

start_all()
machine.wait_for_unit("bulkhead-probe.service")
machine.wait_for_unit("bulkhead-gateway.service")
machine.fail("systemctl is-failed bulkhead-probe-containers")
configuration = "/etc/bulkhead/gateway.yaml"

with subtest("the logs of pods are read when their directory appears"):
    probe = machine.succeed("systemctl show -P MainPID bulkhead-probe")
    machine.fail("test -e /var/log/pods")
    container = "/var/log/pods/shop_web-1_0a1b2c3d-0000-4000-8000-000000000001/app"
    machine.succeed(
        f"mkdir -p {container} && chmod 750 /var/log/pods",
        f'umask 027; echo "$(date -u +%FT%T.%NZ) stdout F first order" >{container}/0.log',
    )
    machine.wait_until_succeeds(
        "test $(gateway logs pod=web-1 | grep -c 'first order') = 1", timeout=timedelta(minutes=2)
    )
    assert machine.succeed("systemctl show -P MainPID bulkhead-probe") == probe

with subtest("the probe's command reads the service's configuration"):
    machine.succeed("{ probe doctor -c /etc/bulkhead/probe.yaml || true; } | grep /var/log/pods")

with subtest("the commands find the storage of the running and of the stopped service"):
    machine.succeed("gateway wal verify", f"gateway wal verify -c {configuration}")
    machine.succeed("systemctl stop bulkhead-gateway")
    machine.succeed("gateway wal verify", f"gateway wal verify -c {configuration}")

with subtest("they also find it if the configuration does not name it"):
    destination = 'send: { loki: { old: { url: "http://127.0.0.1:9/loki/api/v1/push" } } }'
    machine.succeed(
        f"mv {configuration} {configuration}.original",
        f"printf '%s\\n' 'http: {{ auth: none }}' 'logs: {{ journal: {{}} }}' '{destination}' >{configuration}",
        f"chmod 644 {configuration}",
        "systemctl start bulkhead-gateway",
        f"gateway wal stats -c {configuration} | grep loki/old",
        "systemctl stop bulkhead-gateway",
        "cd /etc/bulkhead && gateway wal stats -c gateway.yaml | grep loki/old",
    )

with subtest("they report an installed configuration that cannot be loaded"):
    machine.succeed(
        f"printf '%s\\n' node: '  name: ${{UNSET}}' >>{configuration}",
        "gateway wal verify 2>&1 | grep UNSET",
        f"mv {configuration}.original {configuration}",
    )

with subtest("the storage still belongs to the service after root has changed it"):
    machine.succeed("gateway wal forget loki/old")
    assert machine.succeed("find /var/lib/bulkhead/ -user root") == ""
    machine.succeed("systemctl start bulkhead-gateway", "gateway wal verify")
