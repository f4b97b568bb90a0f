//! Moves destinations from the workloads to the top-level `send`, where the manual has them.
//!
//! The gateway pods can then deliver for the collector pods, which `collector.sendThroughGateway` needs. Invariant: no
//! destination gets other records than before, with or without that value. If that cannot be assured, a destination
//! stays with the collector pods, and the chart refuses the value. One that only the gateway pods use stays with them,
//! so that its credentials are not mounted on every node.

use super::releases::is_enabled;
use crate::names::free_name;
use crate::yaml_output::{Map, Yaml};

/// The keys of a Loki destination that apply only to records in the form of OTLP.
const FOR_OTLP: [&str; 2] = ["line", "attribute_labels"];
/// The sections of a configuration that produce such records, and those that produce other signals.
const OTLP_LOGS: [&str; 3] = ["receive.otlp", "logs.journal", "logs.journals"];
const METRICS: [&str; 3] = ["scrape", "receive.otlp", "receive.remote_write"];
const PROFILES: [&str; 2] = ["profiles", "receive.otlp"];
/// Matches the `source` of the logs that a collector pod reads on its node.
const NODE_SOURCES: &str = "pods|files/.*|journal.*";
/// These variables differ between a collector pod and the gateway pod that would deliver for it.
const POD_VARIABLES: [&str; 4] = ["${K8S_NODE_NAME", "${HOSTNAME", "${POD_NAME", "${POD_IP"];
const SECRETS: &str = "/etc/bulkhead/secrets/";

pub(crate) fn move_destinations(values: &mut Map) {
    let mut shared = Map::default();
    match ["gateway", "collector"].map(|workload| is_enabled(values, workload)) {
        [true, true] => share(values, &mut shared),
        [has_gateway, _] => {
            let config = values.at(&[if has_gateway { "gateway" } else { "collector" }, "config"]);
            for (kind, name) in destinations(config) {
                if has_gateway || !config.map(&["send", &kind, &name]).is_some_and(names_its_pod) {
                    move_entry(config, &kind, &name, &mut shared, &name);
                }
            }
        }
    }

    if !shared.is_empty() {
        values.put("send", shared);
        values.order(&["send"]);
    }
}

fn share(values: &mut Map, shared: &mut Map) {
    let [mut gateway, mut collector] = ["gateway", "collector"].map(|name| values.at(&[name, "config"]).clone());
    let environments = ["gateway", "collector"].map(|name| environment(values.at(&[name])));
    let has_only_node_logs = has_any(&collector, &["logs"]) && !has_any(&collector, &["receive"]);
    let ignored: &[&str] = if has_any(&collector, &OTLP_LOGS) { &[] } else { &FOR_OTLP };

    for (kind, name) in destinations(&collector) {
        let own = collector.at(&["send", &kind, &name]).clone();
        // The same text may stand for different backends.
        if names_its_pod(&own) || (environments[0] != environments[1] && needs_environment(&own.clone().into())) {
            continue;
        }

        let of_gateway = gateway.map(&["send", &kind]).cloned().unwrap_or_default();
        let twin = of_gateway.entries().find(|(_, other)| other.map().is_some_and(|it| is_same(it, &own, ignored)));
        let has_only_logs = kind == "loki" || own.get("signals") == Some(&Yaml::List(vec![Yaml::word("logs")]));
        // The gateway pods' other destinations would get the nodes' records too, unless a `where` can tell those apart.
        let can_be_limited = has_only_logs && has_only_node_logs;
        let is_unambiguous = can_be_limited || all_have_twins(&of_gateway, collector.at(&["send", &kind]), ignored);

        if let Some((twin, _)) = twin.filter(|_| is_unambiguous) {
            move_entry(&mut gateway, &kind, twin, shared, twin);
            move_entry(&mut collector, &kind, &name, &mut Map::default(), &name);
        } else if (can_be_limited && limit_to_nodes(collector.at(&["send", &kind, &name])))
            || (of_gateway.is_empty() && !produces_for(&gateway, &kind))
        {
            let is_taken = |name: &str| of_gateway.has(name) || shared.map(&[&kind, name]).is_some();
            let new_name =
                if is_taken(&name) { free_name(&format!("{name}-nodes"), 0, is_taken) } else { name.clone() };
            move_entry(&mut collector, &kind, &name, shared, &new_name);
        }
    }

    for (kind, name) in destinations(&gateway) {
        let destination = gateway.at(&["send", &kind, &name]);
        let has_logs = matches!(destination.get("signals"), Some(Yaml::List(all)) if all.contains(&Yaml::word("logs")));
        if has_any(&collector, &["logs"]) && (kind == "loki" || has_logs) {
            exclude_nodes(destination);
        }
    }
    values.at(&["gateway"]).put("config", gateway);
    values.at(&["collector"]).put("config", collector);
}

/// Returns whether the collector pods have each destination of the gateway pods too.
fn all_have_twins(of_gateway: &Map, of_collector: &Map, ignored: &[&str]) -> bool {
    let others = || of_collector.entries().filter_map(|(_, other)| other.map());
    of_gateway.entries().filter_map(|(_, one)| one.map()).all(|one| others().any(|other| is_same(one, other, ignored)))
}

/// Keeps the gateway pods' own records from a destination. Returns false if its `where` does not allow that.
fn limit_to_nodes(destination: &mut Map) -> bool {
    match destination.map(&["where"]).and_then(|conditions| conditions.get("source")) {
        // It names sources of the collector pods already, unless it only excludes some.
        Some(sources) => sources.map().is_none(),
        None => {
            destination.at(&["where"]).put("source", Yaml::text(NODE_SOURCES));
            true
        }
    }
}

fn exclude_nodes(destination: &mut Map) {
    let conditions = destination.at(&["where"]);
    let excluded = match conditions.get("source") {
        None => NODE_SOURCES.to_owned(),
        Some(Yaml::Map(test)) => {
            format!("{}|{NODE_SOURCES}", test.get("not").and_then(Yaml::plain).unwrap_or_default())
        }
        Some(_) => return,
    };
    conditions.at(&["source"]).put("not", Yaml::text(excluded));
    conditions
        .note("source", "keeps the lines of the nodes out, which the collector pods send through the gateway pods");
}

/// Returns the kind and the name of each destination. Offered metrics are a port of their workload, and never move.
fn destinations(config: &Map) -> Vec<(String, String)> {
    let mut all = Vec::new();
    for (kind, entries) in config.map(&["send"]).into_iter().flat_map(Map::entries) {
        let names = entries.map().filter(|_| kind != "prometheus").into_iter().flat_map(Map::entries);
        all.extend(names.map(|(name, _)| (kind.to_owned(), name.to_owned())));
    }
    all
}

fn move_entry(config: &mut Map, kind: &str, name: &str, shared: &mut Map, new_name: &str) {
    let send = config.at(&["send"]);
    send.at(&[kind]).move_to(name, shared.at(&[kind]), new_name);
    if send.at(&[kind]).is_empty() {
        send.remove(kind);
    }
    if send.is_empty() {
        config.remove("send");
    }
}

/// Compares two destinations without their comments, the order of their keys, and the `ignored` keys.
fn is_same(one: &Map, other: &Map, ignored: &[&str]) -> bool {
    let mut keys = one.entries().chain(other.entries()).map(|(key, _)| key);
    keys.all(|key| ignored.contains(&key) || one.get(key) == other.get(key))
}

/// Returns whether a workload may have records for a kind of destination.
fn produces_for(config: &Map, kind: &str) -> bool {
    match kind {
        "pyroscope" => has_any(config, &PROFILES),
        "remote_write" => has_any(config, &METRICS) || config.has("process"),
        _ => true,
    }
}

/// Returns whether one of the sections has a setting. The chart's defaults are turned off with `null`.
fn has_any(config: &Map, sections: &[&str]) -> bool {
    sections.iter().any(|section| {
        let (above, key) = section.split_once('.').map_or((None, *section), |(above, key)| (Some(above), key));
        match config.map(above.as_slice()).and_then(|keys| keys.get(key)) {
            Some(Yaml::Map(keys)) => keys.is_empty() || keys.entries().any(|(_, value)| value.plain() != Some("null")),
            value => value.is_some_and(|value| value.plain() != Some("null")),
        }
    })
}

/// Returns the settings of a workload that give variables and files their content.
fn environment(workload: &Map) -> [Option<Yaml>; 4] {
    ["extraEnv", "envFrom", "extraVolumes", "extraVolumeMounts"].map(|key| workload.get(key).cloned())
}

fn names_its_pod(destination: &Map) -> bool {
    let mut text = String::new();
    destination.write(0, &mut text);
    POD_VARIABLES.iter().any(|variable| text.contains(variable))
}

/// Returns whether a value has a variable, or a file other than those of the Secret that both workloads get.
fn needs_environment(value: &Yaml) -> bool {
    match value {
        Yaml::Map(keys) => keys.entries().any(|(_, value)| needs_environment(value)),
        Yaml::List(items) => items.iter().any(needs_environment),
        _ => value.plain().is_none_or(|text| text.starts_with('/') && !text.starts_with(SECRETS)),
    }
}
