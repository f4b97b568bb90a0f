//! Decides how a step of one pipeline is kept away from the records of the others.
//!
//! All records pass `process`. A step that all records of some sources passed becomes stages with a condition that
//! selects those sources. A filter that lay before only some destinations becomes their `where`.

use crate::conversion::Conversion;
use crate::features::log_sources::Sources;
use crate::graph::{Branch, Signal, SourceId, Step, Test, Tests, are_disjoint};
use std::collections::BTreeSet;

/// The reason why a step is lost if it has no scope.
pub(crate) const APPLIES_TO_SUBSET: &str = "it applies to only some of the data that the destinations get";

pub(crate) enum Scope {
    /// The records that meet these conditions, whatever their destination.
    Records(Tests),
    Branch(Branch),
}

/// A source of the old configuration, as stages see its records.
#[derive(Clone)]
pub(crate) enum RecordSource {
    Otlp,
    /// OTLP from the topics of Kafka.
    Kafka(SourceId),
    /// The metrics of spans, which have the form of OTLP.
    SpanMetrics,
    Lines(Sources),
    /// Scraped series, with an expression for their `job` if it is known.
    Scrapes(Option<String>),
    RemoteWrite,
}

/// Returns conditions that hold for the records of `mine` and not for those of `others`, if there are such.
pub(crate) fn select(
    conversion: &Conversion,
    signal: Signal,
    mine: &[RecordSource],
    others: &[RecordSource],
) -> Option<Tests> {
    if others.is_empty() {
        return Some(Tests::new());
    }
    if let Some(tests) = by_source(mine, others) {
        return Some(tests);
    }
    let tests = if signal == Signal::Logs { of_logs(conversion, mine, others) } else { of_metrics(mine, others) }?;
    // A step that has changed the field on these records would hide them from the condition.
    let is_hidden = |step: &Step, test: &Test| {
        let is_other = |own: &Test| own.field == test.field && !own.is_negated && own.regex != test.regex;
        // `job` selects the lines of files, which a step for pods does not change.
        let is_for_pods = signal == Signal::Logs && test.field == "job" && step.tests.contains(&Test::new("pod", ".+"));
        test.field != "source"
            && !step.tests.iter().any(is_other)
            && !is_for_pods
            && step.action.may_change(&test.field)
    };
    let is_intact = !conversion.graph.steps.of(signal, 0).any(|step| tests.iter().any(|test| is_hidden(step, test)));
    is_intact.then_some(tests)
}

fn is_otlp(origin: &RecordSource) -> bool {
    matches!(origin, RecordSource::Otlp | RecordSource::Kafka(_) | RecordSource::SpanMetrics)
}

/// Returns a condition on `source`, if one of the origins is Kafka and all of `mine` have a name that no other has.
fn by_source(mine: &[RecordSource], others: &[RecordSource]) -> Option<Tests> {
    let name = |origin: &RecordSource| match origin {
        RecordSource::Otlp => Some("otlp".to_owned()),
        RecordSource::Kafka(id) => Some(id.source_name().to_string()),
        _ => None,
    };
    let own: BTreeSet<String> = mine.iter().map(name).collect::<Option<_>>()?;
    let has_kafka = mine.iter().chain(others).any(|origin| matches!(origin, RecordSource::Kafka(_)));
    let is_apart = !others.iter().filter_map(name).any(|other| own.contains(&other));
    (has_kafka && is_apart).then(|| vec![Test::new("source", Vec::from_iter(own).join("|"))])
}

/// Returns the sources of these origins, if all of them read lines.
fn lines(origins: &[RecordSource]) -> Option<Sources> {
    let mut all = Sources::default();
    for origin in origins {
        let RecordSource::Lines(sources) = origin else { return None };
        all.add(sources);
    }
    Some(all)
}

fn of_logs(conversion: &Conversion, mine: &[RecordSource], others: &[RecordSource]) -> Option<Tests> {
    if mine.iter().all(is_otlp) {
        return lines(others).map(|_| vec![Test::new("source", "otlp")]);
    }
    let own = lines(mine)?;
    let shares_pods = |other: &RecordSource| match other {
        RecordSource::Lines(other) => other.pods.iter().any(|a| own.pods.iter().any(|b| !are_disjoint(a, b))),
        _ => false,
    };
    own.selector(conversion).filter(|_| !others.iter().any(shares_pods))
}

fn of_metrics(mine: &[RecordSource], others: &[RecordSource]) -> Option<Tests> {
    let is_derived = |origin: &RecordSource| matches!(origin, RecordSource::SpanMetrics);
    for (derived, rest, is_negated) in [(mine, others, false), (others, mine, true)] {
        if derived.iter().all(is_derived) && !rest.iter().any(is_derived) {
            return Some(vec![Test::new("source", "span_metrics").negated(is_negated)]);
        }
    }

    // OTLP metrics lack the labels `instance` and `job`, which every scraped series has.
    if mine.iter().all(is_otlp) {
        return (!others.iter().any(is_otlp)).then(|| vec![Test::new("instance", "")]);
    }
    let job = |origin: &RecordSource| if let RecordSource::Scrapes(job) = origin { job.clone() } else { None };
    let names = |jobs: Vec<String>| jobs.iter().flat_map(|job| job.split('|')).map(str::to_owned).collect();
    let theirs: BTreeSet<String> = names(others.iter().filter_map(job).collect());
    let are_known = others.iter().all(|other| is_otlp(other) || job(other).is_some());
    // A monitor's job is unknown here, but it is the name of a service and so cannot contain a dot.
    let is_apart =
        |jobs: &BTreeSet<String>| jobs.is_disjoint(&theirs) && (are_known || jobs.iter().all(|job| job.contains('.')));
    match mine.iter().map(job).collect::<Option<_>>().map(names).filter(is_apart) {
        Some(jobs) => Some(vec![Test::new("job", Vec::from_iter(jobs).join("|"))]),
        None => (mine.iter().all(|origin| matches!(origin, RecordSource::Scrapes(_))) && others.iter().all(is_otlp))
            .then(|| vec![Test::new("instance", ".+")]),
    }
}
