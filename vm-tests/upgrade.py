from datetime import timedelta

start_all()
machine.wait_for_unit("bulkhead-gateway.service")
state = "/var/lib/private/bulkhead"
machine.wait_until_succeeds("curl -sf http://127.0.0.1:12345/-/ready", timeout=timedelta(minutes=2))

for version in machine.succeed("ls /etc/golden").split():
    with subtest(f"the records that {version} acknowledged are delivered"):
        machine.succeed(
            "systemctl stop bulkhead-gateway",
            f"rm -rf /root/golden {state}/*; mkdir /root/golden",
            f"base64 -d /etc/golden/{version} | tar -xz -C /root/golden",
            f"cp -r /root/golden/state/. {state}; chown -R --reference={state} {state}/*",
            "systemctl restart backends",
        )
        # The stored lines are older than the week that Loki accepts by default.
        machine.wait_until_succeeds(
            """curl -sf -d '{"loki":{"reject_old_samples":false}}' http://127.0.0.1:9999/settings""",
            timeout=timedelta(minutes=1),
        )
        machine.succeed("systemctl start bulkhead-gateway")
        for signal in ("logs", "traces"):
            verify = f"loadgen verify --ledger /root/golden/{signal}.ledger --report http://127.0.0.1:9999 --wait 60"
            output = machine.succeed(f"{verify} | jq -c '[.acked > 0, .lost]'")
            assert output.strip() == "[true,0]", output
