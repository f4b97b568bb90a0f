from datetime import timedelta

start_all()
machine.wait_for_unit("backends.service")
machine.wait_for_unit("bulkhead-probe.service")
machine.wait_for_unit("bulkhead-gateway.service")
machine.wait_until_succeeds("curl -sf http://127.0.0.1:12345/-/ready", timeout=timedelta(minutes=1))

with subtest("all acknowledged logs and traces are delivered"):
    for signal, port in {"logs": "grpc://127.0.0.1:4317", "traces": "http://127.0.0.1:4318"}.items():
        machine.succeed(
            f"loadgen run --endpoint {port} --signal {signal} --saturate --records 2000 --timeout 60 "
            f"--out /root/{signal}"
        )
        machine.succeed(f"loadgen verify --ledger /root/{signal} --report http://127.0.0.1:9999 --wait 30")

with subtest("host metrics are delivered by remote write"):
    machine.wait_until_succeeds(
        "curl -sf http://127.0.0.1:9999/series | jq -e '.samples > 100'", timeout=timedelta(minutes=1)
    )

with subtest("profiles from the probe are delivered to Pyroscope"):
    machine.wait_until_succeeds(
        "curl -sf http://127.0.0.1:9999/profiles | jq -e '.by_id | length > 0'", timeout=timedelta(minutes=2)
    )

with subtest("the probe keeps one capability, and the gateway has none"):
    for unit, capabilities in {"bulkhead-probe": "0000000000080000", "bulkhead-gateway": "0000000000000000"}.items():
        machine.succeed(f"grep -q '^CapPrm:.{capabilities}$' /proc/$(systemctl show -P MainPID {unit})/status")

with subtest("no problem is listed"):
    machine.succeed("gateway problems")
