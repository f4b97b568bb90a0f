//! Converts the integrations of Grafana Agent that produce metrics.
//!
//! Those for the host, its containers and the Agent itself are built in. Another one becomes its standalone exporter if
//! that has a flag for each of its settings. Otherwise it stays in the Agent, which sends its series to the gateway.

use crate::conversion::{Conversion, SourceSection, slug};
use crate::features::exporters::built_in::{self, BuiltIn, CONTAINERS, HOST, OWN};
use crate::features::exporters::{self, Identity};
use crate::features::{beside, relabel, scrape_job};
use crate::graph::{Flow, Signal, SourceKind, SourceName};
use crate::source::Position;
use crate::value::{Setting, Text, Value, as_text};
use crate::yaml_output::{Map, Yaml};
use std::collections::BTreeSet;

/// The maps below `integrations` that are not converted here.
const OTHER_MAPS: [&str; 4] = ["eventhandler", "labels", "metrics", "http_tls_config"];
/// The settings that every integration has.
const COMMON: [&str; 6] =
    ["enabled", "instance", "scrape_interval", "scrape_timeout", "relabel_configs", "metric_relabel_configs"];
/// The URL of a `receive.remote_write` with its defaults.
const WRITE_URL: &str = "http://127.0.0.1:9201/api/v1/write";

/// What all integrations share.
struct IntegrationDefaults<'a> {
    /// The defaults of scrape jobs.
    defaults: &'a Map,
    labels: Map,
    /// The Agent's HTTP port, which is part of the default `instance`.
    port: Text,
}

/// Converts the section `integrations`, whose series led to the destinations `to`. Returns whether any is enabled.
pub(super) fn convert(
    conversion: &mut Conversion,
    all: SourceSection<'_>,
    root: SourceSection<'_>,
    defaults: &Map,
    to: BTreeSet<Position>,
) -> bool {
    let port = root.body.peek("server").and_then(|server| as_text(&server.body()?.peek("http_listen_port")?.value));
    let mut given = Map::default();
    conversion.put_labels(all, "labels", &mut given, "labels");
    let shared =
        IntegrationDefaults { defaults, labels: given.at(&["labels"]).clone(), port: port.unwrap_or("12345".into()) };
    let is_integration = |entry: &&Setting| match &entry.value {
        Value::Map(_) => !OTHER_MAPS.contains(&entry.name.as_str()),
        _ => entry.name.ends_with("_configs") && entry.name != "relabel_configs",
    };
    let before = conversion.graph.sources.all().len();
    let mut staying = Vec::new();
    for entry in all.body.0.iter().filter(is_integration) {
        let name = entry.name.as_str();
        let id = format!("integrations.{}", entry.name);
        for one in all.each(name).map(|one| SourceSection { id: &id, ..one }) {
            // An entry without `enabled` runs only with the feature `integrations-next`, which has other labels.
            match conversion.flag(one, "enabled") {
                Some(false) => conversion.unconnected(one, "it is not enabled"),
                Some(true) if shared.scrape(conversion, one, name) => {}
                _ => {
                    beside::report(conversion, one, name, "Grafana Agent");
                    staying.extend((staying.last() != Some(&name)).then_some(name));
                }
            }
        }
    }
    let has_jobs = conversion.graph.sources.all().len() != before;
    if has_jobs {
        conversion.graph.add_scrapes(all, before, to.clone());
    }
    if !staying.is_empty() {
        conversion.graph.sources.entry(SourceKind::RemoteWrite).section.note(beside::NOTE);
        conversion.graph.flows.push(Flow::new(all, Signal::Metrics, SourceName::RemoteWrite, to));
        let about = format!(
            "Restart Grafana Agent with `-server.http.address=127.0.0.1:12346`, with only the integrations `{}`, and \
             with this in place of `prometheus_remote_write` and `metrics.global.remote_write`:",
            staying.join("`, `")
        );
        conversion.report.command(about, [format!("remote_write: [ {{ url: \"{WRITE_URL}\" }} ]")]);
    }
    has_jobs || !staying.is_empty()
}

impl IntegrationDefaults<'_> {
    /// Writes the job of an integration. Returns false if it has to stay in the Agent.
    fn scrape(&self, conversion: &mut Conversion, part: SourceSection<'_>, name: &str) -> bool {
        let exporter = match name {
            "agent" => return self.built_in(conversion, part, OWN),
            "node_exporter" if !built_in::needs_node_exporter(part) => {
                return self.built_in(conversion, part, BuiltIn { job: "integrations/node_exporter", ..HOST });
            }
            "cadvisor" => return self.built_in(conversion, part, CONTAINERS),
            "node_exporter" => "unix",
            "mysqld_exporter" => "mysql",
            _ => name.trim_end_matches("_exporter"),
        };
        if exporter != "unix" && !exporters::is_covered(part, exporter, &COMMON) {
            return false;
        }
        let mut settings = self.defaults.clone();
        let mut rules = Map::default();
        conversion.put_duration(part, "scrape_interval", &mut settings, "interval");
        conversion.put_duration(part, "scrape_timeout", &mut settings, "timeout");
        scrape_job::fit_times(conversion, part, &mut settings);
        for (theirs, ours) in [("relabel_configs", "relabel"), ("metric_relabel_configs", "metric_relabel")] {
            scrape_job::rules(conversion, &Vec::from_iter(part.each(theirs)), &mut rules, ours);
        }
        let hostname = Text::variable("HOSTNAME".to_owned());
        let identity = Identity {
            job: Text::from(format!("integrations/{name}")),
            host: hostname.clone().join(":".into()).join(self.port.clone()),
            instance: conversion.text(part, "instance"),
        };
        let Some((address, targets)) = exporters::convert(conversion, part, exporter, identity) else { return false };
        for (_, mut labels) in targets {
            let mut out = Map::default();
            out.put_list("targets", [address.clone()]);
            out.add(&settings);
            labels.put("agent_hostname", Yaml::Text(hostname.clone()));
            labels.add(&self.labels);
            out.put("labels", labels);
            out.add(&rules);
            scrape_job::add(conversion, part, SourceKind::StaticJob, &slug(name), out);
        }
        true
    }

    /// Converts an integration that is built in, which always succeeds.
    fn built_in(&self, conversion: &mut Conversion, part: SourceSection<'_>, section: BuiltIn) -> bool {
        let mut times = self.defaults.clone();
        conversion.put_duration(part, "scrape_interval", &mut times, "interval");
        conversion.skip(part, &[("scrape_timeout", "is not needed")]);
        let instance = match conversion.text(part, "instance") {
            Some(name) => relabel::replace(None, "instance", Some(Yaml::Text(name))),
            None => relabel::replace(
                Some("instance"),
                "instance",
                Some(Yaml::Text(Text::from("$1:").join(self.port.clone()))),
            ),
        };
        let mut labels = vec![relabel::replace(Some("instance"), "agent_hostname", None), instance];
        labels.extend(self.labels.entries().map(|(name, value)| relabel::replace(None, name, Some(value.clone()))));
        let mut rules: Vec<Yaml> = labels.into_iter().map(Yaml::Map).collect();
        rules.extend(built_in::target_rules(conversion, &Vec::from_iter(part.each("relabel_configs")), section));
        rules.extend(part.each("metric_relabel_configs").filter_map(|rule| relabel::rule(conversion, rule)));
        built_in::write(conversion, part, section, times.remove("interval"), rules);
        true
    }
}
