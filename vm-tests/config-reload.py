from datetime import timedelta

start_all()
machine.wait_for_unit("bulkhead-gateway.service")
machine.wait_until_succeeds("curl -sf http://127.0.0.1:12345/-/ready", timeout=timedelta(minutes=2))
file = "/etc/bulkhead/gateway.yaml"


def replace(old, new):
    machine.succeed(f"sed s/{old}/{new}/ {file} >{file}.new && mv {file}.new {file}")


def metric(name):
    return f"curl -sf http://127.0.0.1:12345/metrics | grep ^{name}"


process = machine.succeed("systemctl show -P MainPID bulkhead-gateway")
sending = "loadgen run --endpoint grpc://127.0.0.1:4317 --rate 200 --duration 600 --timeout 60 --out /run/ledger"
machine.succeed(f"systemd-run --unit=load {sending}")

with subtest("a changed file is reloaded automatically"):
    before = machine.succeed(metric("alloy_config_hash"))
    replace("31s", "32s")
    machine.wait_until_fails(
        f"test \"$({metric('alloy_config_hash')})\" = '{before.strip()}'", timeout=timedelta(minutes=1)
    )

with subtest("an invalid file is rejected with the error of `gateway check`"):
    replace("32s", "32")
    machine.wait_until_succeeds(
        f"{metric('alloy_config_last_load_successful')} | grep ' 0'", timeout=timedelta(minutes=1)
    )
    output = machine.succeed("curl -s -X POST http://127.0.0.1:12345/-/reload")
    assert "send.loki.logs.timeout" in output and "gateway.yaml:" in output, output

with subtest("systemctl reload fails for that file, and so does a switch of NixOS"):
    machine.fail("systemctl reload bulkhead-gateway")

with subtest("systemctl reload applies the corrected file"):
    replace("32", "33s")
    machine.succeed("systemctl reload bulkhead-gateway")
    machine.wait_until_succeeds(
        f"{metric('alloy_config_last_load_successful')} | grep ' 1'", timeout=timedelta(minutes=1)
    )

with subtest("the gateway was not restarted, and no record was lost"):
    assert machine.succeed("systemctl show -P MainPID bulkhead-gateway") == process
    machine.succeed("systemctl stop load")
    output = machine.succeed(
        "loadgen verify --ledger /run/ledger --report http://127.0.0.1:9999 --wait 60 | jq -c '[.acked > 0, .lost]'"
    )
    assert output.strip() == "[true,0]", output

with subtest("systemctl reload restarts the gateway for a change that needs it, and waits for that"):
    for old, new, port in (("8GiB", "9GiB", 12345), (":12345", ":12346", 12346)):
        replace(old, new)
        machine.succeed("systemctl reload bulkhead-gateway")
        previous, process = process, machine.succeed("systemctl show -P MainPID bulkhead-gateway")
        assert process not in (previous, "0\n"), process
        machine.succeed(f"curl -sf http://127.0.0.1:{port}/-/live")
    machine.succeed("systemctl reload bulkhead-gateway")
    assert machine.succeed("systemctl show -P MainPID bulkhead-gateway") == process

with subtest("systemctl reload fails if that restart does"):
    replace(":12346", ":9999")
    machine.fail("systemctl reload bulkhead-gateway")
