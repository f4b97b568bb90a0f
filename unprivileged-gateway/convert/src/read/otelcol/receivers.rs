//! Converts the Collector's receivers that are built in, other than `filelog`.

use super::{kind, stem};
use crate::conversion::{Conversion, SourceSection};
use crate::features::process::scope::RecordSource;
use crate::features::{log_sources, otlp};
use crate::graph::{Flow, Signal, SourceKind, SourceName};
use crate::read::prometheus;
use crate::report::Cost;
use crate::source::Position;
use crate::value::{Body, Value};
use crate::yaml_output::{Map, Yaml};
use std::collections::BTreeSet;

/// Converts a receiver whose metrics led to the exporters `to`. Returns `None` if it is not built in.
pub(super) fn receiver(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    name: &str,
    root: SourceSection<'_>,
    to: BTreeSet<Position>,
) -> Option<RecordSource> {
    let find = |auth: &Value| authenticator(root, auth);
    if let Some(sources) = log_sources::receiver(conversion, part, kind(name), &stem(name), &find) {
        return Some(RecordSource::Lines(sources));
    }
    let before = conversion.graph.sources.all().len();
    match kind(name) {
        "otlp" => {
            match part.below("protocols") {
                Some(listeners) => otlp::receiver(conversion, part, listeners, "127.0.0.1", &find),
                None => conversion.lose(part, "it has no listener", "add `grpc` or `http` below `receive.otlp`"),
            }
            return Some(RecordSource::Otlp);
        }
        "prometheus" => {
            conversion.not_needed(part, "became the scrape jobs of its `config`");
            if let Some(config) = part.below("config") {
                crate::features::scrape_job::report_otlp_form(conversion, part);
                let empty = Body::default();
                let global = config.below("global").unwrap_or(SourceSection { body: &empty, ..config });
                let common = prometheus::job_defaults(conversion, global);
                prometheus::jobs(conversion, config, &common);
            }
            if let Some(allocator) = part.below("target_allocator") {
                allocator.body.mark_all_used();
                let fix = "add its jobs below `scrape.kubernetes`, and add `scrape.servicemonitors`";
                conversion.lost(part, allocator.at, "the jobs of the target allocator are not scraped", fix);
            }
            conversion.finish(
                part,
                &[("config.global.evaluation_interval", "applies only to rules, which the gateway does not evaluate")],
            );
        }
        "hostmetrics" | "host_metrics" => {
            let mut out = Map::default();
            conversion.put_duration(part, "collection_interval", &mut out, "interval");
            if let Some(root) = conversion.text(part, "root_path") {
                let root = root.strip_suffix("/").unwrap_or(root);
                out.put("proc", Yaml::Text(root.clone().join("/proc".into())));
                out.put_if_set("root", (!root.is_empty()).then_some(Yaml::Text(root)));
            }
            if let Some(scrapers) = part.below("scrapers") {
                for scraper in &scrapers.body.0 {
                    scraper.mark_used();
                }
                scrapers.body.mark_all_used();
                conversion.costly(
                    Cost::Volume,
                    part,
                    "all host metrics are collected, whatever `scrapers` selects",
                    "",
                );
                if let Some(entry) = scrapers.body.peek("process") {
                    let fix = "run process-exporter beside the gateway, and list it below `scrape.static`";
                    conversion.lost(part, entry.at, "there are no metrics of single processes", fix);
                }
            }
            conversion.finish(part, &[("initial_delay", "is not needed")]);
            crate::features::scrape_job::section(conversion, part, SourceKind::Host, out);
            conversion.changed(
                part,
                "host metrics use node-exporter's names",
                "change queries for `system_...` accordingly",
            );
        }
        "prometheusremotewrite" | "prometheus_remote_write" => {
            crate::features::remote_write_receiver::collector(conversion, part, &find);
            conversion.graph.flows.push(Flow::new(part, Signal::Metrics, SourceName::RemoteWrite, to));
            return Some(RecordSource::RemoteWrite);
        }
        _ => return None,
    }
    let mark = conversion.graph.add_scrapes(part, before, to);
    Some(RecordSource::Scrapes(mark.map(|test| test.regex)))
}

/// Returns the kind and the settings of the extension that the `auth` of a listener names.
pub(super) fn authenticator<'a>(root: SourceSection<'a>, auth: &Value) -> Option<(&'a str, SourceSection<'a>)> {
    let Value::Text(name) = &auth.body()?.peek("authenticator")?.value else { return None };
    let entry = root.body.below("extensions")?.take(name.plain()?)?;
    Some((kind(&entry.name), SourceSection { id: &entry.name, at: entry.at, body: entry.body()? }))
}
