from datetime import timedelta

start_all()
machine.wait_for_unit("bulkhead-gateway.service")
machine.wait_until_succeeds("curl -sf http://127.0.0.1:12345/-/ready", timeout=timedelta(minutes=2))
machine.succeed(
    "systemd-run --unit=load $(command -v loadgen) run --endpoint grpc://127.0.0.1:4317 --signal logs "
    "--rate 300 --duration 40 --timeout 20 --batch 20 --out /root/ledger"
)

with subtest("systemd restarts a killed gateway, three times"):
    for _ in range(3):
        pid = machine.succeed("systemctl show -P MainPID bulkhead-gateway").strip()
        machine.wait_until_succeeds(
            "curl -sf http://127.0.0.1:9999/report | jq -e '.unique > 0'", timeout=timedelta(minutes=1)
        )
        machine.succeed("curl -sf -X POST http://127.0.0.1:9999/fault -d '{\"status\":503}'")
        machine.succeed("systemctl kill --signal=KILL bulkhead-gateway bulkhead-probe")
        machine.succeed("curl -sf -X POST http://127.0.0.1:9999/fault -d '{}'")
        machine.wait_until_succeeds(
            f"test $(systemctl show -P MainPID bulkhead-gateway) -gt 1 && ! test -e /proc/{pid}",
            timeout=timedelta(minutes=1),
        )
        machine.wait_until_succeeds("curl -sf http://127.0.0.1:12345/-/ready", timeout=timedelta(minutes=1))

with subtest("the watchdog restarts a gateway that hangs"):
    pid = machine.succeed("systemctl show -P MainPID bulkhead-gateway").strip()
    machine.succeed(f"kill -STOP {pid}")
    machine.wait_until_succeeds(
        f"test $(systemctl show -P MainPID bulkhead-gateway) -gt 1 && ! test -e /proc/{pid}",
        timeout=timedelta(minutes=3),
    )
    machine.wait_until_succeeds("curl -sf http://127.0.0.1:12345/-/ready", timeout=timedelta(minutes=1))

with subtest("every acknowledged record is delivered"):
    machine.wait_until_fails("systemctl is-active load", timeout=timedelta(minutes=3))
    output = machine.succeed(
        "loadgen verify --ledger /root/ledger --report http://127.0.0.1:9999 --wait 30 | jq -c '[.acked > 1000, .lost]'"
    )
    assert output.strip() == "[true,0]", output
