from datetime import timedelta
import base64

RECORDS = 50
POD = "/var/log/pods/shop_web-1_0a1b2c3d-0000-4000-8000-000000000001/app"
# The backend counts the records of each source as those of one sender.
SENDERS = {"journal": 101, "file": 102, "pod": 103, "syslog": 104, "push": 105}
# `write BATCH SOURCE...` gives each source the next numbered records.
WRITE = rf"""
set -e
PATH=$PATH:/run/current-system/sw/bin
first=$(($1 * {RECORDS}))
records() {{
    for i in $(seq $first $((first + {RECORDS} - 1))); do printf "$2" "$(printf 'bh:%08x:%012x' "$1" "$i")"; done
}}
shift
for source; do
    case $source in
    journal) records 101 '%s\n' | systemd-cat --identifier=shop ;;
    file) records 102 '%s\n' >>/var/log/shop.log ;;
    pod) mkdir -p {POD} && records 103 "$(date -u +%FT%T.%NZ) stdout F %s\n" >>{POD}/0.log ;;
    syslog) records 104 '<14>shop: %s\n' >/dev/tcp/127.0.0.1/1514 ;;
    push)
        values=$(records 105 "[\"$(date +%s%N)\", \"%s\"],")
        curl -sf --json "{{\"streams\": [{{\"stream\": {{\"job\": \"shop\"}}, \"values\": [${{values%,}}]}}]}}" \
            http://127.0.0.1:3500/loki/api/v1/push
        ;;
    esac
done
"""


def wait_until_ready():
    machine.wait_for_unit("bulkhead-probe.service")
    machine.wait_until_succeeds("curl -sf http://127.0.0.1:12345/-/ready", timeout=timedelta(minutes=2))


def write_and_reboot(boot):
    machine.succeed(f"bash /root/write {2 * boot} journal file pod", f"bash /root/write {boot} syslog push")
    machine.succeed(
        "loadgen run --endpoint grpc://127.0.0.1:4317 --signal logs --saturate --records 500 --timeout 60 "
        f"--first-sender {10 * boot + 1} --out /root/ledger-{boot}"
    )
    # A unit that starts before both services is stopped after them.
    machine.succeed(
        "systemd-run --unit=last-lines -p RemainAfterExit=yes -p Type=oneshot "
        "-p Before=bulkhead-gateway.service -p Before=bulkhead-probe.service "
        f'-p "ExecStop=$(command -v bash) /root/write {2 * boot + 1} journal file pod" $(command -v true)'
    )
    machine.shutdown()
    machine.start()
    wait_until_ready()


start_all()
wait_until_ready()
# The mock backend forgets everything in a reboot, so it stays down until the last one is over.
machine.succeed(
    f"echo {base64.b64encode(WRITE.encode()).decode()} | base64 -d >/root/write",
    "touch /root/backends-off && systemctl stop backends",
    "mkdir -p /etc/systemd/journald.conf.d",
    r"printf '[Journal]\nStorage=persistent\n' >/etc/systemd/journald.conf.d/persistent.conf",
    "mkdir -p /var/log/journal && systemd-tmpfiles --create --prefix=/var/log/journal",
    "systemctl restart systemd-journald && journalctl --flush",
)

with subtest("records are written before and during two shutdowns, and after the last boot"):
    write_and_reboot(0)
    write_and_reboot(1)
    machine.succeed("bash /root/write 4 journal file pod", "bash /root/write 2 syslog push")
    assert machine.succeed("journalctl --field=_BOOT_ID | wc -l").strip() == "3"

with subtest("every record of every source arrives once"):
    machine.succeed("rm /root/backends-off && systemctl start backends")
    for source, sender in SENDERS.items():
        count = RECORDS * (3 if source in ("syslog", "push") else 5)
        machine.wait_until_succeeds(
            f"curl -sf 'http://127.0.0.1:9999/missing?lane=loki&sender={sender}&upto={count}' "
            "| jq -e '., .missing == 0'",
            timeout=timedelta(minutes=2),
        )
    for boot in (0, 1):
        machine.succeed(f"loadgen verify --ledger /root/ledger-{boot} --report http://127.0.0.1:9999 --wait 30")
    machine.succeed("curl -sf http://127.0.0.1:9999/report | jq -ce '.senders, .duplicates == 0'")
