"""Grafana dashboards from a list of panels.

A panel is a title, a unit and its questions; where it is, how it looks and the drop-down lists above follow from here. `--check` says whether
the JSON files in the chart are what this file makes.
"""

import json
import sys
from pathlib import Path

FILES = Path(__file__).parent.parent / "bulkhead/files/dashboards"
# Every gateway has it from its start, so that it fills the drop-down lists: Alloy's own boards do the same.
ANCHOR = "alloy_component_controller_running_components"
CHOSEN = 'cluster=~"$cluster", namespace=~"$namespace", job=~"$job", instance=~"$instance"'
WIDTH, HEIGHT, COLUMNS = 8, 8, 3


def fetch(text: str) -> str:
    """`[...]` behind a metric's name becomes the chosen instances and what else is in it; `$r` the interval of a rate."""
    text = text.replace("[]", "{" + CHOSEN + "}").replace("[", "{" + CHOSEN + ", ").replace("]", "}")
    return text.replace("$r", "[$__rate_interval]")


def rate(metric: str, by: str, select: str = "") -> str:
    return f"sum by ({by}) (rate({metric}[{select}]$r))"


def quantile(metric: str, by: str, select: str = "") -> str:
    return f"histogram_quantile(0.99, sum by (le, {by}) (rate({metric}_bucket[{select}]$r)))"


# title, unit, [(question, legend)], what one should know
BOARDS = {
    "overview": (
        "Bulkhead / Overview",
        [
            (
                "Accepted",
                "cps",
                [(rate("bulkhead_accepted_records_total", "signal"), "{{signal}}")],
                "Records that were on the disk before their sender was answered.",
            ),
            (
                "Sent",
                "cps",
                [(rate("bulkhead_sent_records_total", "destination, signal"), "{{destination}} {{signal}}")],
                "Records that destinations have confirmed.",
            ),
            (
                "Refused",
                "cps",
                [(rate("bulkhead_refused_records_total", "signal, reason"), "{{signal}}: {{reason}}")],
                "Their senders still hold them.",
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
                "They are lost.",
            ),
            (
                "Waiting",
                "short",
                [("sum by (destination, signal) (bulkhead_waiting_records[])", "{{destination}} {{signal}}")],
                "On the disk, and not yet with the destination.",
            ),
            (
                "Room taken in the log",
                "percentunit",
                [("max by (signal) (bulkhead_wal_fill_ratio[])", "{{signal}}")],
                "Senders are refused from 85 % on.",
            ),
            (
                "Commit, 99th percentile",
                "s",
                [(quantile("bulkhead_wal_commit_seconds", "signal"), "{{signal}}")],
                "One write and one sync. Every sender waits for one.",
            ),
            (
                "Processor time",
                "short",
                [("sum by (instance) (rate(alloy_resources_process_cpu_seconds_total[]$r))", "{{instance}}")],
                "Cores in use.",
            ),
            (
                "Memory",
                "bytes",
                [("max by (instance) (alloy_resources_process_resident_memory_bytes[])", "{{instance}}")],
                "Resident.",
            ),
            (
                "Age",
                "s",
                [("time() - max by (instance) (alloy_resources_process_start_time_seconds[])", "{{instance}}")],
                "Time since the start: a line that falls to zero is a restart.",
            ),
            (
                "Replicas and members",
                "short",
                [
                    ("count(alloy_build_info[])", "scraped"),
                    ("max(sum without (state) (cluster_node_peers[]))", "members, as the best informed one sees it"),
                ],
                "Two lines that stay apart: gateways that do not find each other, or that nothing scrapes.",
            ),
            (
                "Configuration",
                "short",
                [("min by (instance) (alloy_config_last_load_successful[])", "{{instance}}")],
                "0: the newest file was refused, and the one before it is in force.",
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
                "All should see the same.",
            ),
            (
                "Targets of each member",
                "short",
                [("sum by (instance) (prometheus_scrape_targets_gauge[])", "{{instance}}")],
                "Shared out by the ring.",
            ),
            (
                "Targets that moved",
                "cps",
                [(rate("prometheus_scrape_targets_moved_total", "instance"), "{{instance}}")],
                "After a member came, left or was lost.",
            ),
            (
                "News by gossip",
                "cps",
                [(rate("cluster_node_gossip_received_events_total", "event"), "{{event}}")],
                "By kind.",
            ),
            (
                "Health",
                "short",
                [("max by (instance) (cluster_node_gossip_health_score[])", "{{instance}}")],
                "0 is well; higher: this member's probes go unanswered.",
            ),
            (
                "Bytes on the wire",
                "Bps",
                [
                    (rate("cluster_transport_tx_bytes_total", "instance"), "{{instance}} packets"),
                    (rate("cluster_transport_stream_tx_bytes_total", "instance"), "{{instance}} streams"),
                ],
                "Sent.",
            ),
            (
                "Refused messages",
                "cps",
                [(rate("bulkhead_cluster_refused_total", "instance, reason"), "{{instance}}: {{reason}}")],
                "Unknown peers, another key, another cluster's name.",
            ),
            (
                "Handed over by members that left",
                "cps",
                [
                    (
                        rate("bulkhead_accepted_records_total", "instance, signal", 'source="leaver"'),
                        "{{instance}} took {{signal}}",
                    )
                ],
                "What a replica held when it was taken away.",
            ),
            (
                "Left behind",
                "short",
                [("max by (node) (bulkhead_orphaned_wal_records[])", "{{node}}")],
                "Records on volumes of members that were taken away before another member could take them over.",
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
                "Scraped by each gateway.",
            ),
            (
                "Failed scrapes",
                "cps",
                [(rate("bulkhead_scrape_failures_total", "reason"), "{{reason}}")],
                "The target was down, or its answer was no good.",
            ),
            (
                "Scrapes left out",
                "cps",
                [(rate("bulkhead_scrapes_missed_total", "instance, reason"), "{{instance}}: {{reason}}")],
                "The gateway's own fault: no target is called down for it.",
            ),
            (
                "Duration, 99th percentile",
                "s",
                [(quantile("prometheus_target_scrape_duration_seconds", "instance"), "{{instance}}")],
                "Of one scrape.",
            ),
            (
                "Samples",
                "cps",
                [(rate("prometheus_forwarded_samples_total", "instance"), "{{instance}}")],
                "After relabelling.",
            ),
            (
                "Samples out of order",
                "cps",
                [
                    (
                        rate("prometheus_target_scrapes_sample_out_of_order_total", "instance"),
                        "{{instance}} out of order",
                    ),
                    (
                        rate("prometheus_target_scrapes_sample_duplicate_timestamp_total", "instance"),
                        "{{instance}} twice",
                    ),
                ],
                "Left out at the scrape.",
            ),
            (
                "Objects of Kubernetes",
                "short",
                [("max by (role) (bulkhead_kubernetes_objects[])", "{{role}}")],
                "Known now.",
            ),
            (
                "Trouble with Kubernetes' API",
                "cps",
                [(rate("prometheus_sd_kubernetes_failures_total", "instance"), "{{instance}}")],
                "Targets stay as they were last known.",
            ),
            (
                "Limits that were hit",
                "cps",
                [
                    (rate("prometheus_target_scrapes_exceeded_sample_limit_total", "instance"), "{{instance}} samples"),
                    (
                        rate("prometheus_target_scrapes_exceeded_body_size_limit_total", "instance"),
                        "{{instance}} bytes",
                    ),
                ],
                "The whole scrape is refused.",
            ),
        ],
    ),
    "destinations": (
        "Bulkhead / Destinations",
        [
            (
                "Behind",
                "s",
                [("max by (destination, signal) (bulkhead_oldest_waiting_seconds[])", "{{destination}} {{signal}}")],
                "Age of the oldest record that the destination has not got.",
            ),
            (
                "Waiting",
                "bytes",
                [("sum by (destination, signal) (bulkhead_waiting_bytes[])", "{{destination}} {{signal}}")],
                "In the log.",
            ),
            (
                "Sent again",
                "cps",
                [(rate("bulkhead_retries_total", "destination, signal"), "{{destination}} {{signal}}")],
                "Requests.",
            ),
            (
                "Quarantined",
                "cps",
                [(rate("bulkhead_quarantined_records_total", "destination, reason"), "{{destination}}: {{reason}}")],
                "Rejected permanently, and kept: gateway wal quarantine list.",
            ),
            (
                "Loki: duration, 99th percentile",
                "s",
                [(quantile("loki_write_request_duration_seconds", "host, status_code"), "{{host}} {{status_code}}")],
                "Of one push.",
            ),
            (
                "Remote write: duration, 99th percentile",
                "s",
                [(quantile("prometheus_remote_storage_sent_batch_duration_seconds", "remote_name"), "{{remote_name}}")],
                "Of one request.",
            ),
            (
                "Remote write: concurrent requests",
                "short",
                [
                    ("max by (remote_name) (prometheus_remote_storage_shards[])", "{{remote_name}}"),
                    ("max by (remote_name) (prometheus_remote_storage_shards_max[])", "{{remote_name}} at most"),
                ],
                "Follows from what the receiver can take.",
            ),
            (
                "Bytes on the wire",
                "Bps",
                [
                    (rate("loki_write_sent_bytes_total", "host"), "{{host}}"),
                    (rate("prometheus_remote_storage_bytes_total", "remote_name"), "{{remote_name}}"),
                    (rate("pyroscope_write_sent_bytes_total", "endpoint"), "{{endpoint}}"),
                ],
                "Compressed.",
            ),
            (
                "Cut lines",
                "cps",
                [(rate("bulkhead_cut_lines_total", "destination"), "{{destination}}")],
                "Longer than the destination takes.",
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
                "Stacks",
                "cps",
                [(rate("bulkhead_probe_samples_total", "instance"), "{{instance}}")],
                "97 a second and busy processor.",
            ),
            (
                "Lost stacks",
                "cps",
                [(rate("bulkhead_probe_samples_lost_total", "instance, cause"), "{{instance}}: {{cause}}")],
                "They are lost.",
            ),
            (
                "How stacks end",
                "cps",
                [(rate("bulkhead_probe_stack_end_total", "reason"), "{{reason}}")],
                "All but `complete` broke off.",
            ),
            (
                "Log bytes",
                "Bps",
                [(rate("bulkhead_probe_log_bytes_total", "instance, state"), "{{instance}} {{state}}")],
                "Read, sent, and known to be on the gateway's disk.",
            ),
            (
                "Log bytes that will not be read",
                "Bps",
                [(rate("bulkhead_probe_log_bytes_dropped_total", "instance, reason"), "{{instance}}: {{reason}}")],
                "Files that were deleted or cut short before they were read.",
            ),
            (
                "Processor time",
                "short",
                [(rate("bulkhead_probe_cpu_seconds_total", "instance, part"), "{{instance}} {{part}}")],
                "Cores in use.",
            ),
            ("Memory", "bytes", [("max by (instance) (bulkhead_probe_resident_bytes[])", "{{instance}}")], "Resident."),
            (
                "Parsers",
                "cps",
                [(rate("bulkhead_probe_parsers_total", "instance, state"), "{{instance}} {{state}}")],
                "One short-lived process an executable.",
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
                "By source.",
            ),
            (
                "Processor time a million records",
                "s",
                [
                    (
                        "1e6 * sum by (instance) (rate(alloy_resources_process_cpu_seconds_total[]$r)) / sum by (instance) (rate(bulkhead_accepted_records_total[]$r))",
                        "{{instance}}",
                    )
                ],
                "What a record costs from listener to backend, while the load is steady.",
            ),
            (
                "Memory",
                "bytes",
                [("max by (instance) (alloy_resources_process_resident_memory_bytes[])", "{{instance}}")],
                "Resident.",
            ),
            (
                "Answer over gRPC, 99th percentile",
                "ms",
                [(quantile("rpc_server_duration_milliseconds", "instance"), "{{instance}}")],
                "The sync included.",
            ),
            (
                "Answer over HTTP, 99th percentile",
                "ms",
                [(quantile("http_server_duration_milliseconds", "instance"), "{{instance}}")],
                "The sync included.",
            ),
            (
                "Commit, 99th percentile",
                "s",
                [(quantile("bulkhead_wal_commit_seconds", "instance, signal"), "{{instance}} {{signal}}")],
                "One write and one sync.",
            ),
            (
                "In less out",
                "cps",
                [
                    (
                        "sum by (instance, destination) (rate(bulkhead_destination_accepted_records_total[]$r)) - sum by (instance, destination) (rate(bulkhead_sent_records_total[]$r))",
                        "{{instance}} {{destination}}",
                    )
                ],
                "Above zero for long: the destination does not keep up, and the log grows.",
            ),
            (
                "Refused",
                "cps",
                [(rate("bulkhead_refused_records_total", "instance, reason"), "{{instance}}: {{reason}}")],
                "Their senders still hold them.",
            ),
            (
                "Room taken in the log",
                "percentunit",
                [("max by (instance, signal) (bulkhead_wal_fill_ratio[])", "{{instance}} {{signal}}")],
                "",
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

    def panel(n: int, name: str, unit: str, questions: list, about: str) -> dict:
        place = {"x": n % COLUMNS * WIDTH, "y": n // COLUMNS * HEIGHT, "w": WIDTH, "h": HEIGHT}
        targets = [
            {"refId": chr(ord("A") + i), "datasource": source, "expr": fetch(text), "legendFormat": legend}
            for i, (text, legend) in enumerate(questions)
        ]
        return {
            "id": n + 1,
            "type": "timeseries",
            "title": name,
            "description": about,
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


def made() -> dict[Path, str]:
    return {FILES / f"{key}.json": json.dumps(board(key, *it), indent=1) + "\n" for key, it in BOARDS.items()}


if __name__ == "__main__":
    stale = [path for path, text in made().items() if not path.exists() or path.read_text() != text]
    if "--check" in sys.argv:
        sys.exit(f"not current, run helm/monitoring/boards.py: {', '.join(p.name for p in stale)}" if stale else 0)
    FILES.mkdir(parents=True, exist_ok=True)
    for path, text in made().items():
        path.write_text(text)
