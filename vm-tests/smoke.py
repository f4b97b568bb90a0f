start_all()
machine.wait_for_unit("backends.service")
machine.wait_for_unit("bulkhead-probe.service")
machine.wait_for_unit("bulkhead-gateway.service")
machine.wait_until_succeeds("curl -sf http://127.0.0.1:12345/-/ready", timeout=60)

with subtest("logs and traces: each one that was acknowledged arrives"):
    for signal, port in {"logs": "grpc://127.0.0.1:4317", "traces": "http://127.0.0.1:4318"}.items():
        machine.succeed(
            f"loadgen run --endpoint {port} --signal {signal} --saturate --records 2000 --timeout 60 --out /root/{signal}"
        )
        machine.succeed(f"loadgen verify --ledger /root/{signal} --report http://127.0.0.1:9999 --wait 30")

with subtest("metrics: this machine's own arrive by remote write"):
    machine.wait_until_succeeds("curl -sf http://127.0.0.1:9999/series | jq -e '.samples > 100'", timeout=60)

with subtest("profiles: the probe samples, the gateway names, Pyroscope gets them"):
    machine.wait_until_succeeds("curl -sf http://127.0.0.1:9999/profiles | jq -e '.by_id | length > 0'", timeout=120)

with subtest("the probe keeps one capability, the gateway none"):
    for unit, held in {"bulkhead-probe": "0000000000080000", "bulkhead-gateway": "0000000000000000"}.items():
        machine.succeed(f"grep -q '^CapPrm:.{held}$' /proc/$(systemctl show -P MainPID {unit})/status")
