from datetime import timedelta
import json

start_all()
for machine in machines:
    machine.wait_for_unit("multi-user.target")
gateway.wait_until_succeeds("curl -sf http://127.0.0.1:12345/-/ready", timeout=timedelta(minutes=2))
now = shop.succeed("date +%s").strip() + "000000000"
resource = {"attributes": [{"key": "service.name", "value": {"stringValue": "shop"}}]}
line = {"timeUnixNano": now, "body": {"stringValue": "bh:0000002a:000000000000 sold"}}
point = {"timeUnixNano": now, "asDouble": 42}
span = {
    "traceId": "5b8efff798038103d269b633813fc60c",
    "spanId": "eee19b7ec3c1b174",
    "name": "sell",
    "startTimeUnixNano": now,
    "endTimeUnixNano": now,
}
sent = {
    "logs": {"resourceLogs": [{"resource": resource, "scopeLogs": [{"logRecords": [line]}]}]},
    "metrics": {
        "resourceMetrics": [
            {"resource": resource, "scopeMetrics": [{"metrics": [{"name": "sold", "gauge": {"dataPoints": [point]}}]}]}
        ]
    },
    "traces": {"resourceSpans": [{"resource": resource, "scopeSpans": [{"spans": [span]}]}]},
}

with subtest("the gateway accepts logs, metrics and traces from another machine"):
    for signal, body in sent.items():
        shop.succeed(
            f"curl -sf -H 'content-type: application/json' -d '{json.dumps(body)}' http://gateway:4318/v1/{signal}"
        )

with subtest("the web UI is not reachable from another machine"):
    shop.fail("curl -s -m 3 http://gateway:12345/-/ready")

with subtest("each signal arrives at its backend"):
    gateway.wait_until_succeeds(
        "curl -sf 'http://127.0.0.1:9999/missing?lane=loki&sender=42&upto=1' | jq -e '.missing == 0'",
        timeout=timedelta(minutes=1),
    )
    gateway.wait_until_succeeds(
        "curl -sf http://127.0.0.1:9999/series | jq -e '.samples >= 1'", timeout=timedelta(minutes=1)
    )
    gateway.wait_until_succeeds(
        "curl -sf http://127.0.0.1:9999/report | jq -e '.doors[\"otlp/grpc\"].records >= 1'",
        timeout=timedelta(minutes=1),
    )
