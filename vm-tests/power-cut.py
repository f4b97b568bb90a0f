from datetime import timedelta
import base64

start_all()
machine.wait_for_unit("bulkhead-gateway.service")
machine.wait_until_succeeds("curl -sf http://127.0.0.1:12345/-/ready", timeout=timedelta(minutes=2))
# The files that the system has created at its first boot must survive.
machine.succeed("sync")

with subtest("records are acknowledged while the backends are down"):
    machine.succeed("systemctl stop backends")
    machine.succeed(
        "loadgen run --endpoint grpc://127.0.0.1:4317 --signal logs --saturate --records 5000 --timeout 60 "
        "--out /run/ledger"
    )
    # Copy the sender's ledger off the machine before the power cut.
    ledger = base64.b64encode(machine.succeed("cat /run/ledger").encode()).decode()

with subtest("after the power cut the gateway is ready, and all records are delivered"):
    machine.crash()
    machine.start()
    machine.wait_for_unit("bulkhead-gateway.service")
    machine.wait_until_succeeds("curl -sf http://127.0.0.1:12345/-/ready", timeout=timedelta(minutes=2))
    machine.succeed(f"echo {ledger} | base64 -d >/run/ledger")
    output = machine.succeed(
        "loadgen verify --ledger /run/ledger --report http://127.0.0.1:9999 --wait 30 | jq -c '[.acked > 100, .lost]'"
    )
    assert output.strip() == "[true,0]", output
