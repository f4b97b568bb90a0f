//! Converts the connector `count` of the Collector to stages `metric`.
//!
//! Limitation: stages count log records and spans, but not span events, metrics or their points.

use crate::conversion::{Conversion, SourceSection, slug};
use crate::features::steps::put;
use crate::graph::{Action, Signal, Tests};
use crate::value::Text;
use crate::yaml_output::{Map, Yaml};

pub(crate) const KIND: &str = "count";

/// For each signal, the key of its metrics and the name of its default metric.
const SIGNALS: [(Signal, &str, &str); 2] =
    [(Signal::Logs, "logs", "log.record.count"), (Signal::Traces, "spans", "trace.span.count")];

/// Writes the stages that count the records of a signal. `scope` selects those that reached the connector.
pub(crate) fn convert<'a>(
    conversion: &mut Conversion,
    part: SourceSection<'a>,
    signal: Signal,
    scope: Result<Tests, String>,
) {
    let Some((_, key, default)) = SIGNALS.into_iter().find(|(own, ..)| *own == signal) else {
        return conversion.lost(part, part.at, "metrics and their points are not counted", "count them in the backend");
    };
    let scope = match scope {
        Ok(scope) => scope,
        Err(why) => {
            let fix = "add a stage `metric` with a `where` that selects these records";
            return conversion.lose(part, format!("its {key} are not counted, because {why}"), fix);
        }
    };
    let section = part.below(key);
    let named = |all: SourceSection<'a>| all.body.0.iter().filter_map(move |it| Some((&it.name, all.below(&it.name)?)));
    let metrics: Vec<_> = section.into_iter().flat_map(named).collect();
    if metrics.is_empty() {
        put(conversion, part, &slug(default), signal, &scope, &action(default, Map::default(), Vec::new()));
    }
    for (name, metric) in metrics {
        let mut keys = Map::default();
        conversion.put_text(metric, "description", &mut keys, "description");
        let attributes = metric.each("attributes");
        let dimensions: Vec<Text> = attributes.filter_map(|one| dimension(conversion, one)).collect();
        keys.put_list("dimensions", dimensions);
        let conditions = conversion.texts(metric, "conditions");
        if !put(conversion, part, &slug(name), signal, &scope, &action(name, keys, conditions)) {
            conversion.lost(part, metric.at, format!("`{name}` has too many conditions"), "add its stage manually");
        }
    }
    if signal == Signal::Traces && part.body.peek("spanevents").is_none() {
        conversion.changed(part, "the default metric `trace.span.event.count` is not made", "");
    }
    let what = "its series have the service of their records and `collector_instance_id`, and no other resource";
    conversion.changed(part, what, "list the resource attributes that queries use in `dimensions`");
}

fn dimension(conversion: &mut Conversion, part: SourceSection<'_>) -> Option<Text> {
    let key = conversion.plain(part, "key")?;
    let before = match conversion.text(part, "default_value") {
        Some(_) => "with its default value",
        None => "not at all",
    };
    let what = format!("a record that lacks `{key}` is counted without that label, and was counted {before}");
    conversion.changed(part, what, "check queries that add up all series");
    Some(key.into())
}

fn action(name: &str, keys: Map, conditions: Vec<Text>) -> Action {
    let mut metric = Map::default();
    metric.put("name", Yaml::text(name));
    metric.add(&keys);
    metric.put("temporality", Yaml::word("delta"));
    Action::Metric { metric, conditions }
}
