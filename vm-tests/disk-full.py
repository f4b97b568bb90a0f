from datetime import timedelta

start_all()
machine.wait_for_unit("bulkhead-gateway.service")
machine.wait_until_succeeds("curl -sf http://127.0.0.1:12345/-/ready", timeout=timedelta(minutes=2))
machine.succeed("systemctl stop backends")


def send(name, sender, options):
    machine.succeed(
        f"loadgen run --endpoint grpc://127.0.0.1:4317 --signal logs --first-sender {sender} --saturate {options} "
        f"--body-bytes 4000 --timeout 60 --out /run/{name} >/run/{name}.json"
    )


with subtest("senders are refused when the disk is full"):
    machine.succeed("fallocate -l $(($(stat -f -c '%a * %S' /) - 4 * 1024 * 1024)) /full")
    send("full", 1, "--duration 10")
    output = machine.succeed("jq -c '[.refused > 0, .broken, .]' /run/full.json")
    assert output.startswith("[true,0,"), output

with subtest("records are accepted again when space is freed"):
    machine.succeed("rm /full")
    machine.wait_until_succeeds("curl -sf http://127.0.0.1:12345/-/ready", timeout=timedelta(minutes=2))
    send("after", 100, "--records 500")
    machine.succeed("jq -e '.acked > 0' /run/after.json")

with subtest("acknowledged records are delivered, and refused ones are not"):
    machine.succeed("systemctl start backends")
    for name in ("full", "after"):
        output = machine.succeed(
            f"loadgen verify --ledger /run/{name} --report http://127.0.0.1:9999 --wait 60 "
            "| jq -c '[.lost, .stored_though_refused]'"
        )
        assert output.strip() == "[0,0]", output
