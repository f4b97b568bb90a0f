from datetime import timedelta

start_all()
machine.wait_for_unit("bulkhead-gateway.service")
machine.wait_until_succeeds("curl -sf http://127.0.0.1:12345/-/ready", timeout=timedelta(minutes=2))
backlog = (
    "curl -sf http://127.0.0.1:12345/metrics "
    "| grep '^bulkhead_waiting_records{.*destination=\"loki/logs\"' | grep -o '[0-9.]*$'"
)

with subtest("without a backend, records are accepted and kept in the WAL"):
    machine.succeed("systemctl stop backends")
    # On a slow machine, some records are refused.
    sending = (
        "loadgen run --endpoint http://127.0.0.1:4318 --signal logs --saturate "
        "--records 20000 --timeout 60 --out /root/ledger"
    )
    accepted = int(machine.succeed(f"{sending} | jq .acked"))
    assert accepted > 100
    machine.wait_until_succeeds(f"test $({backlog} | cut -d. -f1) -ge {accepted}", timeout=timedelta(seconds=30))

with subtest("the backlog is kept while the backend responds with errors"):
    # The gateway is paused, because the backend would accept a retry before its fault is set.
    machine.succeed("systemctl kill --signal=STOP bulkhead-gateway", "systemctl start backends")
    machine.wait_until_succeeds(
        "curl -sf -X POST http://127.0.0.1:9999/fault -d '{\"status\":500}'", timeout=timedelta(seconds=30)
    )
    machine.succeed("systemctl kill --signal=CONT bulkhead-gateway")
    failed_requests = "curl -sf http://127.0.0.1:9999/report | jq -e '.doors.loki.faulted | length > 0'"
    machine.wait_until_succeeds(failed_requests, timeout=timedelta(minutes=2))
    machine.succeed(f"test $({backlog} | cut -d. -f1) -ge {accepted}")

with subtest("all records are delivered when the backend recovers"):
    machine.succeed("curl -sf -X POST http://127.0.0.1:9999/fault -d '{}'")
    output = machine.succeed(
        "loadgen verify --ledger /root/ledger --report http://127.0.0.1:9999 --wait 60 | jq -c '[.acked, .lost]'"
    )
    assert output.strip() == f"[{accepted},0]", output
