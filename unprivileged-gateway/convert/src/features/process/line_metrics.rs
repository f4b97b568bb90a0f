//! Converts the stage `metrics` of Promtail and Alloy to stages `metric`.
//!
//! The old programs showed these metrics among their own. They therefore go where those went, or else to a listener
//! for Prometheus. Limitation: gauges and the bytes of lines have no equivalent.

use super::context::StageContext;
use super::fields;
use crate::conversion::{Conversion, SourceSection};
use crate::graph::{Action, Destination, DestinationKind, Flow, Signal, SourceName, Test, exactly};
use crate::source::Position;
use crate::value::{Body, Text};
use crate::yaml_output::{Map, Yaml};
use std::collections::BTreeSet;

/// The port of the listener if the old program had none that the gateway can take over.
const PORT: &str = "8889";

/// One metric, in the form of either program.
struct Metric<'a> {
    name: String,
    kind: String,
    prefix: &'static str,
    part: SourceSection<'a>,
    /// The section with `action`, `value` and `buckets`.
    config: SourceSection<'a>,
}

pub(super) fn convert(conversion: &mut Conversion, part: SourceSection<'_>, context: &mut StageContext) {
    for entry in &part.body.0 {
        let Some(body) = entry.body() else { continue };
        entry.mark_used();
        let part = SourceSection { at: entry.at, body, ..part };
        let metric = match entry.name.strip_prefix("metric.") {
            Some(kind) => {
                let name = conversion.plain(part, "name").unwrap_or_default();
                Metric { name, kind: kind.to_owned(), prefix: "loki_process_custom_", part, config: part }
            }
            None => {
                let kind = conversion.plain(part, "type").unwrap_or_default().to_ascii_lowercase();
                let config = part.below("config").unwrap_or(part);
                Metric { name: entry.name.clone(), kind, prefix: "promtail_custom_", part, config }
            }
        };
        if let Err(why) = one(conversion, &metric, context) {
            let what = format!("the metric `{}` was not converted: {why}", metric.name);
            conversion.lose(part, what, "compute it with a recording rule of Loki");
        }
    }
}

fn one(conversion: &mut Conversion, metric: &Metric<'_>, context: &mut StageContext) -> Result<(), String> {
    let Metric { part, config, .. } = *metric;
    let action = conversion.plain(config, "action").unwrap_or_default().to_ascii_lowercase();
    let kind = match (metric.kind.as_str(), action.as_str()) {
        _ if conversion.flag(config, "count_entry_bytes") == Some(true) => return Err("it counts bytes".to_owned()),
        ("counter", "inc") => "counter",
        ("counter", "add") => "sum",
        ("histogram", _) => "histogram",
        _ => return Err("only counters and histograms are made of lines".to_owned()),
    };
    let prefix = conversion.plain(part, "prefix").filter(|prefix| !prefix.is_empty());
    let name = format!("{}{}", prefix.as_deref().unwrap_or(metric.prefix), metric.name);
    let mut out = Map::default();
    out.put("name", Yaml::text(name.as_str()));
    out.put("type", Yaml::word(kind));
    let source = conversion.plain(part, "source").unwrap_or_else(|| metric.name.clone());
    let mut test = None;
    if conversion.flag(config, "match_all") != Some(true) {
        let field = fields::field(conversion, context, &source)?.ok_or("its source is the line")?;
        let value = conversion.plain(config, "value").filter(|value| !value.is_empty());
        let regex = value.map_or_else(|| ".+".to_owned(), |value| exactly(&value));
        let found = context.pipeline.test(conversion, part, &field, Test::new(&source, regex))?;
        out.put_if_set("value", (kind != "counter").then(|| Yaml::text(found.field.as_str())));
        test = Some(found);
    }
    let buckets = conversion.texts(config, "buckets");
    let buckets: Vec<Yaml> = buckets.iter().filter_map(Text::plain).map(Yaml::word).collect();
    out.put_if_set("buckets", (!buckets.is_empty()).then_some(Yaml::List(buckets)));
    out.put_list("dimensions", context.pipeline.stream_labels().into_iter().map(Text::from));
    conversion.put_text(part, "description", &mut out, "description");
    conversion.put_duration(part, "max_idle_duration", &mut out, "expire_after");
    context.pipeline.measure(test, Action::Metric { metric: out, conditions: Vec::new() });
    if kind != "histogram" && !name.ends_with("_total") {
        conversion.changed(part, format!("`{name}` is now named `{name}_total`"), "change the queries for it");
    }
    let what = "its series have `collector_instance_id`, and the service of their lines as `job`";
    conversion.changed(part, what, "check queries that group by all labels");
    conversion.line_metrics.get_or_insert((part.id.to_owned(), part.at));
    Ok(())
}

/// Records where the metrics go, if there are any.
pub(crate) fn route(conversion: &mut Conversion) {
    let Some((id, at)) = conversion.line_metrics.take() else { return };
    let part = SourceSection { id: &id, at, body: &Body::default() };
    let is_own = |test: &Test| test.regex.split('|').any(|job| job == crate::features::exporters::built_in::OWN.job);
    let own_scrape = conversion.graph.flows.iter().find(|flow| flow.mark.iter().flatten().any(is_own));
    let to = match own_scrape {
        Some(flow) => flow.to.clone(),
        None => offer(conversion, part),
    };
    conversion.graph.flows.push(Flow::new(part, Signal::Metrics, SourceName::Process, to));
}

fn offer(conversion: &mut Conversion, part: SourceSection<'_>) -> BTreeSet<Position> {
    let port = conversion.own_port.clone().unwrap_or_else(|| Text::from(PORT));
    let mut out = Map::default();
    out.put("listen", Yaml::Text(Text::from("0.0.0.0:").join(port)));
    crate::features::listener::put_default_auth(&mut out);
    let id = conversion.graph.destinations.add(Destination::new(DestinationKind::Prometheus, "lines", part.at, out));
    let what = format!("the metrics of lines are offered for scraping by `{id}`");
    conversion.changed(part, what, "check that Prometheus scrapes its port");
    BTreeSet::from([part.at])
}
