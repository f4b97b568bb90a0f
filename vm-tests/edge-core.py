from datetime import timedelta
import base64

start_all()
core.succeed("loadgen certificates /root/tls core edge")
for file in ("ca.pem", "edge.pem", "edge.key"):
    text = base64.b64encode(core.succeed(f"cat /root/tls/{file}").encode()).decode()
    edge.succeed(f"mkdir -p /root/tls; echo {text} | base64 -d >/root/tls/{file}")
for machine in (core, edge):
    machine.succeed("systemctl restart bulkhead-gateway")
    machine.wait_until_succeeds("curl -sf http://127.0.0.1:12345/-/ready", timeout=timedelta(minutes=2))


def send(signal, port):
    edge.succeed(
        f"loadgen run --endpoint {port} --signal {signal} --saturate --records 2000 --timeout 60 --out /root/{signal}"
    )


def verify(signal):
    """Compares what the edge acknowledged with what reached the core's backends."""
    text = base64.b64encode(edge.succeed(f"cat /root/{signal}").encode()).decode()
    core.succeed(f"echo {text} | base64 -d >/root/{signal}")
    output = core.succeed(
        f"loadgen verify --ledger /root/{signal} --report http://127.0.0.1:9999 --wait 60 "
        "| jq -c '[.acked > 100, .lost, .duplicated]'"
    )
    assert output.strip() == "[true,0,0]", output


with subtest("records accepted by the edge reach the core's backends exactly once"):
    send("logs", "grpc://127.0.0.1:4317")
    verify("logs")

with subtest("records accepted during a network outage are delivered afterwards"):
    edge.block()
    send("traces", "http://127.0.0.1:4318")
    edge.unblock()
    verify("traces")
