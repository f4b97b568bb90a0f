//! Sections and commands that are derived from the others, and settings that the WAL makes unnecessary.

use crate::conversion::Conversion;
use crate::report::ItemStatus;
use crate::value::{Piece, Text};
use crate::yaml_output::{Map, Yaml};
use std::collections::BTreeSet;

/// Settings of destinations that sending from the WAL makes unnecessary.
pub(crate) const SENDING: [(&str, &str); 23] = [
    ("batch_wait", "is not needed, because records are batched automatically"),
    ("batch_size", "is not needed, because records are batched automatically"),
    ("min_backoff_period", "is not needed, because the gateway retries indefinitely with its own backoff"),
    ("max_backoff_period", "is not needed, because the gateway retries indefinitely with its own backoff"),
    ("max_backoff_retries", "is not needed, because the backlog is on disk and is retried indefinitely"),
    ("retry_on_http_429", "is always enabled"),
    ("retry_on_failure", "is not needed, because the backlog is on disk and is retried indefinitely"),
    ("queue_config", "is not needed, because the backlog is on disk (`storage.max`)"),
    ("sending_queue", "is not needed, because the backlog is on disk (`storage.max`)"),
    ("wal", "is replaced by `storage`, which stores every record before it is acknowledged"),
    ("metadata_config", "is not needed"),
    ("send_exemplars", "is always enabled"),
    ("max_streams", "is not needed"),
    ("debug_metrics", "is not needed"),
    ("encoding", "is always protobuf"),
    ("write_buffer_size", "is not needed"),
    ("read_buffer_size", "is not needed"),
    ("balancer_name", "is not needed"),
    ("keepalive", "is not needed"),
    ("wait_for_ready", "is not needed"),
    ("http2_ping_timeout", "is not needed"),
    ("http2_read_idle_timeout", "is not needed"),
    ("disable_keep_alives", "is not needed"),
];

/// Adds the sections that the converted ones depend on, and puts all in the standard order.
pub(crate) fn sections(conversion: &mut Conversion) {
    crate::probe_command::name_containers(conversion);
    crate::process::line_metrics::route(conversion);
    crate::otlp::split_by_address(conversion);
    report_instances(conversion);
    crate::routes::write(conversion);
    crate::log_sources::marks::write(conversion);
    crate::external_labels::resolve(conversion);
    crate::listener_limits::complete(conversion);
    report_missing_destination(conversion);
    let has = |conversion: &Conversion, section: &str, keys: &[&str]| {
        conversion.out.map(&[section]).is_some_and(|map| keys.iter().any(|key| map.has(key)))
    };
    let of_node = has(conversion, "logs", &["pods", "files", "docker"]) || has(conversion, "profiles", &["cpu"]);
    let discovered = ["kubernetes", "servicemonitors", "podmonitors", "probes", "scrapeconfigs"];
    let of_cluster = has(conversion, "scrape", &discovered) || has(conversion, "profiles", &["pull"]);
    if of_node && !conversion.is_in_chart() {
        conversion.out.put("probe", Map::default());
        conversion
            .out
            .note("probe", "the privileged process that reads the log files and samples the stacks of this node");
    }
    if has(conversion, "logs", &["pods", "events"]) || has(conversion, "profiles", &["cpu"]) || of_cluster {
        let is_in_chart = conversion.is_in_chart();
        let of_pods = has(conversion, "logs", &["pods"]) || has(conversion, "profiles", &["cpu"]);
        let kubernetes = conversion.out.at(&["kubernetes"]);
        if of_pods && !of_cluster && !is_in_chart {
            let node = Text(vec![Piece::Variable { name: "K8S_NODE_NAME".into(), default: Some(String::new()) }]);
            kubernetes.put("node", Yaml::Text(node));
        }
    }
    crate::log_files::report_added_labels(conversion);
    conversion.pod_metadata.write(&mut conversion.out);
    if !conversion.out.has("http") && !conversion.out.is_empty() && !conversion.is_in_chart() {
        conversion.out.at(&["http"]).put("auth", Yaml::word("none"));
        conversion.out.note(
            "http",
            "any client that reaches the port can use the web UI; set `auth: { bearer_file: PATH }` to \
             require a token",
        );
    }
    if !conversion.web_hosts.is_empty() {
        conversion.out.at(&["http"]).put_list("hosts", std::mem::take(&mut conversion.web_hosts));
    }
    const ORDER: [&str; 16] = [
        "node",
        "storage",
        "memory",
        "http",
        "probe",
        "kubernetes",
        "receive",
        "logs",
        "scrape",
        "profiles",
        "process",
        "span_metrics",
        "service_graph",
        "send",
        "cluster",
        "local_view",
    ];
    conversion.out.order(&ORDER);
    commands(conversion);
}

/// Reports the label that OTLP metrics get when they become series. Call it before the routes are written.
fn report_instances(conversion: &mut Conversion) {
    let routes = &conversion.routes;
    let of_otlp = routes.flows.iter().filter(|flow| flow.signal == "metrics" && flow.names == ["otlp"]);
    let reached: BTreeSet<_> = of_otlp.flat_map(|flow| &flow.to).collect();
    for to in routes.destinations.iter().filter(|to| to.path[0] != "otlp" && reached.contains(&to.at)) {
        let what = "OTLP senders without `service.instance.id` get the label `instance` from their pod or their host";
        let fix = "check queries and alerts that compare whole series of such senders";
        conversion.report.add(ItemStatus::Changed, to.at, &format!("send.{}", to.path.join(".")), what, fix);
    }
}

fn report_missing_destination(conversion: &mut Conversion) {
    let has = |sections: &[&str]| sections.iter().any(|section| conversion.out.has(section));
    let is_reported = conversion.report.of(ItemStatus::Lost).any(|item| item.fix.contains("--send-to"));
    if !has(&["receive", "logs", "scrape", "profiles"]) {
        let what = "the result has no source, so a gateway would collect nothing";
        conversion.report.add(ItemStatus::Changed, Default::default(), "sources", what, "check that this is intended");
    } else if !has(&["send", "local_view"]) && !is_reported {
        let what = "the result has no destination, so it sends nothing";
        conversion.report.add(ItemStatus::Lost, Default::default(), "send", what, "add a destination below `send`");
    }
}

/// Adds the commands that start the converted configuration to the report.
fn commands(conversion: &mut Conversion) {
    let mut variables = BTreeSet::new();
    for (_, value) in conversion.out.entries() {
        required_variables(value, &mut variables);
    }
    // The gateway knows the host name without the variable.
    let has_host_name = variables.remove("HOSTNAME");
    let is_in_chart = conversion.is_in_chart();
    if is_in_chart {
        variables.remove("K8S_NODE_NAME");
    } else if has_host_name && conversion.is_from_kubernetes {
        let what = "in a pod of Bulkhead's chart, the variable HOSTNAME is the name of the pod";
        let fix = "write K8S_NODE_NAME instead if the old pod had the name of its node there";
        conversion.report.add(ItemStatus::Changed, Default::default(), "HOSTNAME", what, fix);
    }
    if !variables.is_empty() {
        let about = "Give the gateway these variables, with the values that the old program had:";
        conversion.report.command(about, variables.iter().map(|name| format!("{name}=...")));
    }
    crate::probe_command::write(conversion);
    let report = &mut conversion.report;
    if is_in_chart {
        let install = "helm install bulkhead helm/bulkhead -f values.yaml";
        return report.command("Save the result as `values.yaml`, and install the chart:", [install]);
    }
    report.command("Save the result as `gateway.yaml`, and check it:", ["gateway check -c gateway.yaml"]);
    report.command(
        "Start the gateway, after the old program has released any ports that both use:",
        ["gateway run -c gateway.yaml"],
    );
}

/// Collects the variables that have no default.
fn required_variables<'y>(value: &'y Yaml, found: &mut BTreeSet<&'y str>) {
    match value {
        Yaml::Word(_) => {}
        Yaml::Text(text) => found.extend(text.0.iter().filter_map(|piece| match piece {
            Piece::Variable { name, default: None } => Some(name.as_str()),
            _ => None,
        })),
        Yaml::List(items) => {
            for item in items {
                required_variables(item, found);
            }
        }
        Yaml::Map(map) => {
            for (_, value) in map.entries() {
                required_variables(value, found);
            }
        }
    }
}
