//! Converts the processors of the OpenTelemetry Collector, which have the same names in Alloy.
//!
//! Those that filter or edit records become conditions and statements of OTTL, which keep levels and types.

mod attributes;
mod filter;
mod matchers;
mod statements;

use super::scope::{APPLIES_TO_SUBSET, Scope};
use super::{UNHIDDEN, percent};
use crate::conversion::{Conversion, SourceSection};
use crate::features::steps::put;
use crate::graph::{Action, Signal, Test, Tests};
use crate::source::Position;
use crate::value::Text;

/// Returns whether a processor becomes stages.
pub(crate) fn is_known(kind: &str) -> bool {
    matches!(kind, "attributes" | "resource" | "filter" | "probabilistic_sampler" | "transform") || is_detection(kind)
}

fn is_detection(kind: &str) -> bool {
    matches!(kind, "resourcedetection" | "resource_detection")
}

/// The settings of `batch` and `memory_limiter`, none of which changes a record.
const OF_BUILT_IN: [&str; 16] = [
    "timeout",
    "send_batch_size",
    "send_batch_max_size",
    "metadata_keys",
    "metadata_cardinality_limit",
    "check_interval",
    "limit",
    "limit_mib",
    "limit_percentage",
    "spike_limit",
    "spike_limit_mib",
    "spike_limit_percentage",
    "ballast_size_mib",
    "min_gc_interval_when_soft_limited",
    "min_gc_interval_when_hard_limited",
    "debug_metrics",
];

/// Reports a processor whose work the gateway does anyway. Returns false for any other.
pub(crate) fn built_in(conversion: &mut Conversion, part: SourceSection<'_>, kind: &str) -> bool {
    match kind {
        "batch" => conversion.not_needed(part, "is not needed, because records are batched automatically"),
        "memory_limiter" => conversion.not_needed(part, "is not needed, because the backlog is on disk"),
        _ => return false,
    }
    conversion.finish_without(part, &OF_BUILT_IN, "is not needed");
    true
}

/// The processor that the gateway replaces for remote write, but not for OTLP destinations.
pub(crate) const DELTAS: &str = "deltatocumulative";

/// Reports a [`DELTAS`] processor whose metrics all become series.
pub(crate) fn deltas(conversion: &mut Conversion, part: SourceSection<'_>) {
    conversion.finish_without(part, &["max_stale", "max_streams"], "does not apply");
    let what = "the destination adds up deltas itself, so `max_stale` and `max_streams` do not apply; in remote write, \
        each sum starts with a sample of 0";
    conversion.changed(part, what, "in `send.remote_write`, set `otlp.start_zeros` to `off` to omit that sample");
}

/// Reports the settings for signals that did not pass a processor. Call it after [`processor`] for all that did.
pub(crate) fn finish(conversion: &mut Conversion, part: SourceSection<'_>) {
    let keys = ["traces", "metrics", "logs", "trace_statements", "metric_statements", "log_statements"];
    let later = ["statements.trace", "statements.metric", "statements.log"];
    let conditions = ["spans", "trace_conditions", "metric_conditions", "log_conditions"];
    let mut irrelevant: Vec<_> = keys
        .into_iter()
        .chain(later)
        .chain(conditions)
        .map(|key| (key, "is not needed, because no such records pass it"))
        .collect();
    irrelevant.extend(crate::conversion::WITHOUT_EFFECT);
    irrelevant.push(("hash_seed", "is not needed"));
    conversion.finish(part, &irrelevant);
}

/// Whether a processor does anything to records of this signal.
fn is_for(part: SourceSection<'_>, kind: &str, signal: Signal) -> bool {
    let has = |name: &str| part.body.peek(name).is_some();
    match kind {
        "filter" => {
            has(signal.word())
                || has(&format!("{}_conditions", singular(signal)))
                || signal == Signal::Traces && has("spans")
        }
        "transform" => has(&format!("{}_statements", singular(signal))) || has("statements"),
        "probabilistic_sampler" => signal != Signal::Metrics,
        _ => true,
    }
}

/// Returns the singular of a signal, such as `trace` for `traces`.
fn singular(signal: Signal) -> &'static str {
    signal.word().trim_end_matches('s')
}

/// Converts one processor for one signal, or reports why it has no scope.
pub(crate) fn processor(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    kind: &str,
    stem: &str,
    signal: Signal,
    scope: Result<Scope, String>,
) {
    if !is_for(part, kind, signal) {
        return conversion.not_needed(part, &format!("does nothing to {signal}"));
    }
    let scope = match scope {
        Ok(scope) => scope,
        Err(why) => return conversion.lose(part, format!("it was not converted for {signal}, because {why}"), WHERE),
    };
    let context = ProcessorContext { stem, signal, at: part.at, scope: &scope, is_resource: kind == "resource" };
    match kind {
        _ if is_detection(kind) => context.detection(conversion, part),
        "filter" => context.filter(conversion, part),
        "transform" => context.transform(conversion, part),
        "probabilistic_sampler" => {
            let share =
                conversion.plain(part, "sampling_percentage").and_then(|share| share.parse().ok()).and_then(percent);
            match share {
                Some(share) => {
                    context.write(conversion, part, &Tests::new(), &Action::Sample(share));
                    conversion.changed(
                        part,
                        "traces are sampled by a different hash of their ID, and get no threshold in `tracestate`",
                        "sample in only one place",
                    );
                }
                None => conversion.lost(
                    part,
                    part.at,
                    "it has no valid `sampling_percentage`",
                    "add a stage such as `sample: 10%` to `process`",
                ),
            }
        }
        _ => context.attributes(conversion, part),
    }
}

/// The fix for a processor that has no scope.
const WHERE: &str = "add a stage to `process` with a `where` that selects these records";

#[derive(Clone, Copy)]
struct ProcessorContext<'a> {
    stem: &'a str,
    signal: Signal,
    /// The position of the processor.
    at: Position,
    scope: &'a Scope,
    /// Whether the processor changes only the attributes of resources.
    is_resource: bool,
}

impl ProcessorContext<'_> {
    fn write(self, conversion: &mut Conversion, part: SourceSection<'_>, chosen: &Tests, action: &Action) {
        let writes = matches!(action, Action::Set(..));
        let chosen = match self.scope {
            Scope::Records(scope) => [scope.clone(), chosen.clone()].concat(),
            Scope::Branch(branch) if conversion.graph.add_filter(part, self.signal, branch, chosen, action) => return,
            Scope::Branch(_) => {
                let statements = if let Action::Ottl(keys) = action { keys.get("transform") } else { None };
                let fix = if statements.is_some_and(statements::any_hides) { UNHIDDEN } else { WHERE };
                let what = format!("it was not converted for {}, because {APPLIES_TO_SUBSET}", self.signal);
                return conversion.lost(part, part.at, what, fix);
            }
        };
        if !put(conversion, part, self.stem, self.signal, &chosen, action) {
            let fix = "add several stages to `process` manually";
            return conversion.lost(part, part.at, "it has too many conditions on one attribute", fix);
        }
        if writes {
            let what = "attributes are set on the resource, and a record's own attribute of the same name is removed";
            conversion.changed(
                SourceSection { at: self.at, ..part },
                what,
                "check whether a query distinguishes resource attributes from record attributes",
            );
        }
    }

    /// Converts the detection of resource attributes, of which only those of the host are known to the gateway.
    fn detection(self, conversion: &mut Conversion, part: SourceSection<'_>) {
        let overrides = conversion.flag(part, "override") != Some(false);
        let detectors = conversion.texts(part, "detectors");
        let detectors = if detectors.is_empty() { vec![Text::from("env")] } else { detectors };
        let fix = "add a stage to `process` that sets these attributes";
        for detector in detectors.iter().map(|name| name.plain().unwrap_or("a variable")) {
            if detector == "env" {
                let what = "the attributes in the variable OTEL_RESOURCE_ATTRIBUTES are not added";
                conversion.changed(part, what, format!("if the old program had that variable, {fix}"));
                continue;
            } else if detector != "system" {
                if let Some(settings) = &part.below(detector) {
                    settings.body.mark_all_used();
                }
                conversion.lost(
                    part,
                    part.at,
                    format!("the attributes of the detector `{detector}` are not added"),
                    fix,
                );
                continue;
            }
            let system = part.below("system");
            let sources = system.map(|system| conversion.texts(system, "hostname_sources")).unwrap_or_default();
            if sources.first().and_then(Text::plain) != Some("os") {
                let what = "`host.name` is the host name of the kernel, which may lack the domain";
                conversion.changed(part, what, "set the variable HOSTNAME if queries need the full name");
            }
            for (name, value) in [("host.name", Text::variable("HOSTNAME".to_owned())), ("os.type", "linux".into())] {
                let setting = system.and_then(|system| system.below("resource_attributes")?.below(name));
                if setting.and_then(|setting| conversion.flag(setting, "enabled")) != Some(false) {
                    let missing = Tests::from_iter((!overrides).then(|| Test::new(name, "")));
                    self.write(conversion, part, &missing, &Action::Set(name.to_owned(), value));
                }
            }
        }
        conversion.skip(part, &[("timeout", "is not needed")]);
    }
}
