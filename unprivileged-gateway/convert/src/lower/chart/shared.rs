//! Moves destinations from the workloads to the top-level `send`, where the manual has them.
//!
//! The replicas can then deliver for the node agents, which `collector.sendThroughGateway` needs. Invariant: no
//! destination gets other records than before. One that only the replicas use stays with them, so that its credentials
//! are not mounted on every node.

use super::releases::is_enabled;
use crate::yaml_output::{Map, Yaml};

/// The keys of a Loki destination that apply only to records in the form of OTLP.
const FOR_OTLP: [&str; 2] = ["line", "attribute_labels"];
/// The sections of a configuration that produce such records, and those that produce each signal.
const OTLP_LOGS: [&str; 3] = ["receive.otlp", "logs.journal", "logs.journals"];
const LOGS: [&str; 4] = ["logs", "receive.otlp", "receive.loki", "receive.syslog"];
const METRICS: [&str; 4] = ["scrape", "receive.otlp", "receive.remote_write", "process"];
const PROFILES: [&str; 2] = ["profiles", "receive.otlp"];
const SECRETS: &str = "/etc/bulkhead/secrets/";

pub(crate) fn move_destinations(values: &mut Map) {
    let mut shared = Map::default();
    match ["gateway", "collector"].map(|workload| is_enabled(values, workload)) {
        [true, true] => share(values, &mut shared),
        [has_gateway, _] => {
            let config = values.at(&[if has_gateway { "gateway" } else { "collector" }, "config"]);
            for (kind, name) in destinations(config) {
                move_entry(config, &kind, &name, &mut shared);
            }
        }
    }

    if !shared.is_empty() {
        values.put("send", shared);
        values.order(&["send"]);
    }
}

/// Moves each destination of the node agents that the replicas have too, or that they would send nothing to.
fn share(values: &mut Map, shared: &mut Map) {
    let [mut gateway, mut collector] = ["gateway", "collector"].map(|name| values.at(&[name, "config"]).clone());
    let ignored: &[&str] = if has_any(&collector, &OTLP_LOGS) { &[] } else { &FOR_OTLP };
    let environments = ["gateway", "collector"].map(|name| environment(values.at(&[name])));

    for (kind, name) in destinations(&collector) {
        let Some(own) = collector.map(&["send", &kind, &name]).cloned() else { continue };
        // The same text may stand for different backends.
        if environments[0] != environments[1] && needs_its_pod(&Yaml::Map(own.clone())) {
            continue;
        }

        let of_gateway = gateway.map(&["send", &kind]).cloned().unwrap_or_default();
        let twin = of_gateway.entries().find(|(_, other)| other.map().is_some_and(|it| is_same(it, &own, ignored)));
        if let Some((twin, _)) = twin {
            move_entry(&mut gateway, &kind, twin, shared);
            move_entry(&mut collector, &kind, &name, &mut Map::default());
        } else if of_gateway.is_empty() && !has_any(&gateway, sources_for(&kind)) {
            move_entry(&mut collector, &kind, &name, shared);
        }
    }
    values.at(&["gateway"]).put("config", gateway);
    values.at(&["collector"]).put("config", collector);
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

fn move_entry(config: &mut Map, kind: &str, name: &str, shared: &mut Map) {
    let send = config.at(&["send"]);
    send.at(&[kind]).move_to(name, shared.at(&[kind]));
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

fn sources_for(kind: &str) -> &'static [&'static str] {
    match kind {
        "loki" => &LOGS,
        "pyroscope" => &PROFILES,
        "remote_write" => &METRICS,
        _ => &["receive", "logs", "scrape", "profiles"],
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

/// Returns whether a value has a variable, or a file other than those of the Secret that both workloads get.
fn needs_its_pod(value: &Yaml) -> bool {
    match value {
        Yaml::Map(keys) => keys.entries().any(|(_, value)| needs_its_pod(value)),
        Yaml::List(items) => items.iter().any(needs_its_pod),
        _ => value.plain().is_none_or(|text| text.starts_with('/') && !text.starts_with(SECRETS)),
    }
}
