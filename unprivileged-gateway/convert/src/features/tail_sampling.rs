//! Converts the processor `tail_sampling` of the Collector and of Alloy to the key of that name in a destination.
//!
//! The policies have the same keys in the gateway, so they are copied. One that the gateway refuses is found when the
//! result is loaded.

use crate::conversion::{Conversion, SourceSection};
use crate::graph::Destination;
use crate::value::{Setting, Value};
use crate::yaml_output::{Map, Yaml};

pub(crate) const KIND: &str = "tail_sampling";

/// The keys that hold a list, which Alloy writes as repeated blocks.
const LISTS: [&str; 4] = ["and_sub_policy", "drop_sub_policy", "composite_sub_policy", "rate_allocation"];
/// Policies are nested at most three levels deep, each with a section and a list.
const DEPTH_MAX: usize = 8;

/// The default of `late_window`.
const LATE_WINDOW: &str = "15m";

const IN_THE_WAL: &str = "is not needed, because spans wait in the WAL";
const IRRELEVANT: [(&str, &str); 7] = [
    ("num_traces", IN_THE_WAL),
    ("expected_new_traces_per_sec", IN_THE_WAL),
    ("block_on_overflow", IN_THE_WAL),
    ("drop_pending_traces_on_shutdown", IN_THE_WAL),
    ("decision_cache", "is replaced by `late_window`"),
    ("sample_on_first_match", "is not needed"),
    ("debug_metrics", "is not needed"),
];

/// How the traces of one destination have passed the samplers.
pub(crate) struct Way<'a> {
    pub(crate) samplers: Vec<SourceSection<'a>>,
    /// Whether some traces have reached the destination without passing them.
    pub(crate) has_bypass: bool,
    /// Whether a processor has changed or dropped spans after a sampler.
    pub(crate) has_later_steps: bool,
}

/// Gives a destination its `tail_sampling`.
pub(crate) fn put(conversion: &mut Conversion, way: &Way<'_>, to: &mut Destination) {
    let path = to.id.to_string();
    let [part] = way.samplers[..] else {
        return report_lost(conversion, way, &format!("`{path}` has several samplers, so it gets all traces"));
    };
    if way.has_bypass {
        let what = format!("only some traces of `{path}` were sampled, so it gets all traces");
        return report_lost(conversion, way, &what);
    }
    if part.each("policies").chain(part.each("policy")).any(|policy| policy.body.peek("probabilistic").is_some()) {
        let what = "traces that are kept by chance get the sampling threshold in their trace state, as `ot=th:...`";
        conversion.changed(part, what, "check whether the backend scales its counts by it");
    }
    let mut section = Map::default();
    conversion.put_duration(part, "decision_wait", &mut section, "decision_wait");
    let policies = part.each("policies").chain(part.each("policy"));
    let policies: Vec<Yaml> = policies.map(|policy| copy(conversion, policy, 0).into()).collect();
    section.put("policies", Yaml::List(policies));
    to.keys().put(KIND, section);
    // The chart retains traces for longer.
    if !conversion.is_in_chart() {
        let storage = conversion.graph.storage.get_or_insert_default();
        storage.keys.at(&["retain"]).put("traces", Yaml::word(LATE_WINDOW));
        storage.note("spans that were not chosen stay on disk, so that a late error can send them");
    }
    conversion.finish(part, &IRRELEVANT);
    conversion.kept(part, &format!("{path}.{KIND}"));
    if way.has_later_steps {
        let what = "its policies see the spans as the processors after it have left them";
        conversion.changed(part, what, "check that no policy reads what those processors change or drop");
    }
}

fn report_lost(conversion: &mut Conversion, way: &Way<'_>, what: &str) {
    for part in &way.samplers {
        conversion.lose(*part, what, "give each sampler a destination of its own, with `where` and `tail_sampling`");
    }
}

fn copy(conversion: &mut Conversion, part: SourceSection<'_>, depth: usize) -> Map {
    let mut out = Map::default();
    for entry in part.body.0.iter().filter(|_| depth < DEPTH_MAX) {
        let name = entry.name.as_str();
        match &entry.value {
            _ if out.has(name) => {}
            _ if name == "cache_max_size" => conversion.skip(part, &[(name, "is not needed")]),
            _ if name == "error_mode" => error_mode(conversion, part),
            _ if LISTS.contains(&name) => {
                let items = part.each(name).map(|item| copy(conversion, item, depth + 1).into());
                out.put(name, Yaml::List(items.collect()));
            }
            Value::Map(_) => {
                let inner = part.below(name).map(|inner| copy(conversion, inner, depth + 1));
                // The types without settings have no section in the gateway.
                out.put_if_set(name, inner.filter(|inner| !inner.is_empty()).map(Yaml::Map));
            }
            Value::List(_) => out.put_list(name, conversion.texts(part, name)),
            _ => out.put_if_set(name, scalar(conversion, part, entry)),
        }
    }
    out
}

fn scalar(conversion: &mut Conversion, part: SourceSection<'_>, entry: &Setting) -> Option<Yaml> {
    let text = conversion.read(part, entry)?;
    let is_text = ["name", "key", "hash_salt", "policy"].contains(&entry.name.as_str());
    let is_typed = |plain: &&str| !is_text && (plain.parse::<f64>().is_ok() || plain.parse::<bool>().is_ok());
    Some(text.plain().filter(is_typed).map_or_else(|| Yaml::Text(text.clone()), Yaml::word))
}

fn error_mode(conversion: &mut Conversion, part: SourceSection<'_>) {
    if conversion.plain(part, "error_mode").as_deref() == Some("propagate") {
        conversion.changed(part, "a condition that fails does not hold, and the other ones are still tried", "");
    }
}
