"""Generates the Grafana dashboards from a list of panels.

A panel is a title, a unit, its queries and a description. The layout, the style and the template variables are derived.
`--check` verifies that the JSON files in the chart are current.
"""

import json
import sys
from pathlib import Path

FILES = Path(__file__).parent.parent / "bulkhead/files/dashboards"
# Every gateway exports this metric from startup, so it can fill the template variables. Alloy's dashboards use it too.
ANCHOR = "alloy_component_controller_running_components"
SELECTED = 'cluster=~"$cluster", namespace=~"$namespace", job=~"$job", instance=~"$instance"'
WIDTH, HEIGHT, COLUMNS = 8, 8, 3


def expand(text: str) -> str:
    """Expands `[...]` to the selected instances and the matchers in the brackets, and `$r` to the rate interval."""
    text = text.replace("[]", "{" + SELECTED + "}").replace("[", "{" + SELECTED + ", ").replace("]", "}")
    return text.replace("$r", "[$__rate_interval]")


def rate(metric: str, by: str, select: str = "") -> str:
    return f"sum by ({by}) (rate({metric}[{select}]$r))"


def quantile(metric: str, by: str, select: str = "") -> str:
    return f"histogram_quantile(0.99, sum by (le, {by}) (rate({metric}_bucket[{select}]$r)))"


# Each panel is (title, unit, [(query, legend)], description).
BOARDS = {
    "overview": (
        "Bulkhead / Overview",
        [
            (
                "Accepted",
                "cps",
                [(rate("bulkhead_accepted_records_total", "signal"), "{{signal}}")],
                "Records per second that were synced to the WAL and acknowledged.",
            ),
            (
                "Sent",
                "cps",
                [(rate("bulkhead_sent_records_total", "destination, signal"), "{{destination}} {{signal}}")],
                "Records per second that destinations have acknowledged.",
            ),
            (
                "Refused",
                "cps",
                [(rate("bulkhead_refused_records_total", "signal, reason"), "{{signal}}: {{reason}}")],
                "Records per second that were refused. The senders still have them.",
            ),
            (
                "Dropped and damaged",
                "cps",
                [
                    (rate("bulkhead_dropped_records_total", "signal, rule"), "{{signal}}: {{rule}}"),
                    (
                        rate("bulkhead_destination_dropped_records_total", "destination, rule"),
                        "{{destination}}: {{rule}}",
                    ),
                    (rate("bulkhead_destination_damaged_records_total", "destination"), "{{destination}}: damaged"),
                ],
                "Records per second that will not be delivered.",
            ),
            (
                "Backlog",
                "short",
                [("sum by (destination, signal) (bulkhead_waiting_records[])", "{{destination}} {{signal}}")],
                "Records that are in the WAL and not yet delivered.",
            ),
            (
                "WAL usage",
                "percentunit",
                [("max by (signal) (bulkhead_wal_fill_ratio[])", "{{signal}}")],
                "Senders are refused at 85 %.",
            ),
            (
                "Commit duration, 99th percentile",
                "s",
                [(quantile("bulkhead_wal_commit_seconds", "signal"), "{{signal}}")],
                "The duration of one write and sync of the WAL. Every request waits for a commit.",
            ),
            (
                "CPU usage",
                "short",
                [("sum by (instance) (rate(alloy_resources_process_cpu_seconds_total[]$r))", "{{instance}}")],
                "The number of CPU cores in use.",
            ),
            (
                "Memory",
                "bytes",
                [("max by (instance) (alloy_resources_process_resident_memory_bytes[])", "{{instance}}")],
                "Resident memory of the process.",
            ),
            (
                "Uptime",
                "s",
                [("time() - max by (instance) (alloy_resources_process_start_time_seconds[])", "{{instance}}")],
                "The time since the process started. A drop to zero indicates a restart.",
            ),
            (
                "Replicas and members",
                "short",
                [
                    ("count(alloy_build_info[])", "scraped"),
                    ("max(sum without (state) (cluster_node_peers[]))", "largest reported cluster size"),
                ],
                "A lasting difference means that some gateways have not joined the cluster or are not scraped.",
            ),
            (
                "Configuration loaded",
                "short",
                [("min by (instance) (alloy_config_last_load_successful[])", "{{instance}}")],
                "0 means that the newest configuration was rejected and the previous one is still active.",
            ),
        ],
    ),
    "cluster": (
        "Bulkhead / Cluster",
        [
            (
                "Members by state",
                "short",
                [("sum by (instance, state) (cluster_node_peers[])", "{{instance}} sees {{state}}")],
                "All members should report the same numbers.",
            ),
            (
                "Targets per member",
                "short",
                [("sum by (instance) (prometheus_scrape_targets_gauge[])", "{{instance}}")],
                "The hash ring distributes the targets among the members.",
            ),
            (
                "Reassigned targets",
                "cps",
                [(rate("prometheus_scrape_targets_moved_total", "instance"), "{{instance}}")],
                "Targets are reassigned when a member joins, leaves or fails.",
            ),
            (
                "Gossip events",
                "cps",
                [(rate("cluster_node_gossip_received_events_total", "event"), "{{event}}")],
                "Received gossip events per second, by type.",
            ),
            (
                "Gossip health score",
                "short",
                [("max by (instance) (cluster_node_gossip_health_score[])", "{{instance}}")],
                "0 is healthy. A higher score means that this member's probes get no response.",
            ),
            (
                "Bytes sent",
                "Bps",
                [
                    (rate("cluster_transport_tx_bytes_total", "instance"), "{{instance}} packets"),
                    (rate("cluster_transport_stream_tx_bytes_total", "instance"), "{{instance}} streams"),
                ],
                "Bytes per second that are sent to other members.",
            ),
            (
                "Refused messages",
                "cps",
                [(rate("bulkhead_cluster_refused_total", "instance, reason"), "{{instance}}: {{reason}}")],
                "Messages from unknown peers, or with a different key or cluster name.",
            ),
            (
                "Hand-over",
                "cps",
                [
                    (
                        rate("bulkhead_accepted_records_total", "instance, signal", 'source="leaver"'),
                        "{{instance}} received {{signal}}",
                    )
                ],
                "Records per second that were received from the backlog of leaving members.",
            ),
            (
                "Orphaned records",
                "short",
                [("max by (node) (bulkhead_orphaned_wal_records[])", "{{node}}")],
                "Records on the volumes of members that were removed before they could hand over their backlog.",
            ),
        ],
    ),
    "scrape": (
        "Bulkhead / Scrape",
        [
            (
                "Targets",
                "short",
                [("sum by (instance) (prometheus_scrape_targets_gauge[])", "{{instance}}")],
                "The number of targets that each gateway scrapes.",
            ),
            (
                "Failed scrapes",
                "cps",
                [(rate("bulkhead_scrape_failures_total", "reason"), "{{reason}}")],
                "The target was down, or its response was invalid.",
            ),
            (
                "Skipped scrapes",
                "cps",
                [(rate("bulkhead_scrapes_missed_total", "instance, reason"), "{{instance}}: {{reason}}")],
                "Scrapes that the gateway skipped. Their targets are not marked as down.",
            ),
            (
                "Scrape duration, 99th percentile",
                "s",
                [(quantile("prometheus_target_scrape_duration_seconds", "instance"), "{{instance}}")],
                "The duration of one scrape.",
            ),
            (
                "Samples",
                "cps",
                [(rate("prometheus_forwarded_samples_total", "instance"), "{{instance}}")],
                "Scraped samples per second, after relabelling.",
            ),
            (
                "Out-of-order and duplicate samples",
                "cps",
                [
                    (
                        rate("prometheus_target_scrapes_sample_out_of_order_total", "instance"),
                        "{{instance}} out of order",
                    ),
                    (
                        rate("prometheus_target_scrapes_sample_duplicate_timestamp_total", "instance"),
                        "{{instance}} duplicate",
                    ),
                ],
                "Samples that were discarded during the scrape.",
            ),
            (
                "Kubernetes objects",
                "short",
                [("max by (role) (bulkhead_kubernetes_objects[])", "{{role}}")],
                "The number of objects that the gateway currently tracks.",
            ),
            (
                "Kubernetes API errors",
                "cps",
                [(rate("prometheus_sd_kubernetes_failures_total", "instance"), "{{instance}}")],
                "While requests fail, the last known targets are kept.",
            ),
            (
                "Exceeded limits",
                "cps",
                [
                    (rate("prometheus_target_scrapes_exceeded_sample_limit_total", "instance"), "{{instance}} samples"),
                    (
                        rate("prometheus_target_scrapes_exceeded_body_size_limit_total", "instance"),
                        "{{instance}} bytes",
                    ),
                ],
                "A scrape that exceeds a limit is rejected entirely.",
            ),
        ],
    ),
    "destinations": (
        "Bulkhead / Destinations",
        [
            (
                "Lag",
                "s",
                [("max by (destination, signal) (bulkhead_oldest_waiting_seconds[])", "{{destination}} {{signal}}")],
                "The age of the oldest undelivered record.",
            ),
            (
                "Backlog",
                "bytes",
                [("sum by (destination, signal) (bulkhead_waiting_bytes[])", "{{destination}} {{signal}}")],
                "Bytes that are in the WAL and not yet delivered.",
            ),
            (
                "Retries",
                "cps",
                [(rate("bulkhead_retries_total", "destination, signal"), "{{destination}} {{signal}}")],
                "Retried requests per second.",
            ),
            (
                "Quarantined",
                "cps",
                [(rate("bulkhead_quarantined_records_total", "destination, reason"), "{{destination}}: {{reason}}")],
                "Records that were rejected and quarantined. `gateway wal quarantine list` shows them.",
            ),
            (
                "Loki: duration, 99th percentile",
                "s",
                [(quantile("loki_write_request_duration_seconds", "host, status_code"), "{{host}} {{status_code}}")],
                "The duration of one push request.",
            ),
            (
                "Remote write: duration, 99th percentile",
                "s",
                [(quantile("prometheus_remote_storage_sent_batch_duration_seconds", "remote_name"), "{{remote_name}}")],
                "The duration of one remote-write request.",
            ),
            (
                "Remote write: concurrent requests",
                "short",
                [
                    ("max by (remote_name) (prometheus_remote_storage_shards[])", "{{remote_name}}"),
                    ("max by (remote_name) (prometheus_remote_storage_shards_max[])", "{{remote_name}} maximum"),
                ],
                "The concurrency adapts to the receiver's capacity.",
            ),
            (
                "Bytes sent",
                "Bps",
                [
                    (rate("loki_write_sent_bytes_total", "host"), "{{host}}"),
                    (rate("prometheus_remote_storage_bytes_total", "remote_name"), "{{remote_name}}"),
                    (rate("pyroscope_write_sent_bytes_total", "endpoint"), "{{endpoint}}"),
                ],
                "Bytes per second after compression.",
            ),
            (
                "Truncated lines",
                "cps",
                [(rate("bulkhead_cut_lines_total", "destination"), "{{destination}}")],
                "Log lines that were truncated to the destination's length limit.",
            ),
        ],
    ),
    "probe": (
        "Bulkhead / Probe",
        [
            (
                "Connected",
                "short",
                [("min by (instance) (bulkhead_probe_connected[])", "{{instance}}")],
                "1 while the probe socket is open.",
            ),
            (
                "Stack samples",
                "cps",
                [(rate("bulkhead_probe_samples_total", "instance"), "{{instance}}")],
                "By default, the probe takes 97 samples per second on each busy CPU.",
            ),
            (
                "Lost stack samples",
                "cps",
                [(rate("bulkhead_probe_samples_lost_total", "instance, cause"), "{{instance}}: {{cause}}")],
                "Stack samples per second that were lost, by cause.",
            ),
            (
                "Unwind results",
                "cps",
                [(rate("bulkhead_probe_stack_end_total", "reason"), "{{reason}}")],
                "Stacks by the reason that unwinding stopped. All but `complete` and `kernel_only` are truncated.",
            ),
            (
                "Log bytes",
                "Bps",
                [(rate("bulkhead_probe_log_bytes_total", "instance, state"), "{{instance}} {{state}}")],
                "Bytes per second that the probe has read and sent, and that the gateway has synced.",
            ),
            (
                "Lost log bytes",
                "Bps",
                [(rate("bulkhead_probe_log_bytes_dropped_total", "instance, reason"), "{{instance}}: {{reason}}")],
                "Bytes in files that were deleted or truncated before they were read.",
            ),
            (
                "CPU usage",
                "short",
                [(rate("bulkhead_probe_cpu_seconds_total", "instance, part"), "{{instance}} {{part}}")],
                "The number of CPU cores in use.",
            ),
            (
                "Memory",
                "bytes",
                [("max by (instance) (bulkhead_probe_resident_bytes[])", "{{instance}}")],
                "Resident memory of the process.",
            ),
            (
                "Parsers",
                "cps",
                [(rate("bulkhead_probe_parsers_total", "instance, state"), "{{instance}} {{state}}")],
                "The probe starts one short-lived parser process per executable.",
            ),
        ],
    ),
    "load-test": (
        "Bulkhead / Load test",
        [
            (
                "Accepted",
                "cps",
                [(rate("bulkhead_accepted_records_total", "instance, source"), "{{instance}} {{source}}")],
                "Accepted records per second, by source.",
            ),
            (
                "CPU time per million records",
                "s",
                [
                    (
                        "1e6 * sum by (instance) (rate(alloy_resources_process_cpu_seconds_total[]$r))"
                        " / sum by (instance) (rate(bulkhead_accepted_records_total[]$r))",
                        "{{instance}}",
                    )
                ],
                "The CPU cost from the listener to the backend. It is meaningful only under a steady load.",
            ),
            (
                "Memory",
                "bytes",
                [("max by (instance) (alloy_resources_process_resident_memory_bytes[])", "{{instance}}")],
                "Resident memory of the process.",
            ),
            (
                "gRPC response time, 99th percentile",
                "ms",
                [(quantile("rpc_server_duration_milliseconds", "instance"), "{{instance}}")],
                "The response time includes the sync of the WAL.",
            ),
            (
                "HTTP response time, 99th percentile",
                "ms",
                [(quantile("http_server_duration_milliseconds", "instance"), "{{instance}}")],
                "The response time includes the sync of the WAL.",
            ),
            (
                "Commit duration, 99th percentile",
                "s",
                [(quantile("bulkhead_wal_commit_seconds", "instance, signal"), "{{instance}} {{signal}}")],
                "The duration of one write and sync of the WAL.",
            ),
            (
                "Backlog growth",
                "cps",
                [
                    (
                        "sum by (instance, destination) (rate(bulkhead_destination_accepted_records_total[]$r))"
                        " - sum by (instance, destination) (rate(bulkhead_sent_records_total[]$r))",
                        "{{instance}} {{destination}}",
                    )
                ],
                "Accepted minus sent records per second. If it stays above zero, the destination is not keeping up.",
            ),
            (
                "Refused",
                "cps",
                [(rate("bulkhead_refused_records_total", "instance, reason"), "{{instance}}: {{reason}}")],
                "Records per second that were refused. The senders still have them.",
            ),
            (
                "WAL usage",
                "percentunit",
                [("max by (instance, signal) (bulkhead_wal_fill_ratio[])", "{{instance}} {{signal}}")],
                "Senders are refused at 85 %.",
            ),
        ],
    ),
}


def board(key: str, title: str, panels: list) -> dict:
    source = {"type": "prometheus", "uid": "${datasource}"}
    names = ["cluster", "namespace", "job", "instance"]

    def variable(name: str) -> dict:
        before = ", ".join(f'{n}=~"${n}"' for n in names[: names.index(name)])
        query = f"label_values({ANCHOR}{{{before}}}, {name})"
        return {
            "name": name,
            "type": "query",
            "datasource": source,
            "query": {"query": query, "refId": name},
            "definition": query,
            "refresh": 2,
            "sort": 1,
            "multi": True,
            "includeAll": True,
            "allValue": ".*",
            "current": {"text": "All", "value": "$__all"},
        }

    def panel(n: int, name: str, unit: str, queries: list, description: str) -> dict:
        place = {"x": n % COLUMNS * WIDTH, "y": n // COLUMNS * HEIGHT, "w": WIDTH, "h": HEIGHT}
        targets = [
            {"refId": chr(ord("A") + i), "datasource": source, "expr": expand(text), "legendFormat": legend}
            for i, (text, legend) in enumerate(queries)
        ]
        return {
            "id": n + 1,
            "type": "timeseries",
            "title": name,
            "description": description,
            "datasource": source,
            "gridPos": place,
            "targets": targets,
            "fieldConfig": {
                "defaults": {"unit": unit, "min": 0, "custom": {"fillOpacity": 10, "showPoints": "never"}},
                "overrides": [],
            },
            "options": {
                "legend": {"displayMode": "list", "placement": "bottom"},
                "tooltip": {"mode": "multi", "sort": "desc"},
            },
        }

    return {
        "uid": f"bulkhead-{key}",
        "title": title,
        "tags": ["bulkhead"],
        "schemaVersion": 39,
        "version": 1,
        "editable": True,
        "refresh": "30s",
        "time": {"from": "now-3h", "to": "now"},
        "timezone": "browser",
        "links": [
            {
                "type": "dashboards",
                "tags": ["bulkhead"],
                "title": "Bulkhead",
                "asDropdown": True,
                "includeVars": True,
                "keepTime": True,
            }
        ],
        "templating": {
            "list": [
                {"name": "datasource", "type": "datasource", "query": "prometheus", "label": "Data source"},
                *map(variable, names),
            ]
        },
        "panels": [panel(n, *it) for n, it in enumerate(panels)],
    }


def generated() -> dict[Path, str]:
    return {FILES / f"{key}.json": json.dumps(board(key, *it), indent=1) + "\n" for key, it in BOARDS.items()}


if __name__ == "__main__":
    stale = [path for path, text in generated().items() if not path.exists() or path.read_text() != text]
    if "--check" in sys.argv:
        sys.exit(f"out of date: {', '.join(p.name for p in stale)}; run helm/monitoring/boards.py" if stale else 0)
    FILES.mkdir(parents=True, exist_ok=True)
    for path, text in generated().items():
        path.write_text(text)
