//! Finds the attribute values that are more frequent in the failed or the slow requests than in the others.
//!
//! A request has its route, the attributes of its span and those of its resource. A value that adds nothing to a larger
//! difference is omitted, such as the URL or the method of a route that is already reported.

use super::Sampled;
use crate::instance::NAME_BYTES_MAX;
use crate::services::baseline::BEGINS_ABOVE;
use crate::span::{REQUEST_FIELD, SpanResource, plain, term};
use api::{Comparison, Difference, Route};
use model::sort::CompactSort;
use serde_json::{Map, Value};
use std::collections::HashMap;
use std::sync::Arc;

const SHOWN_MAX: usize = 8;
/// The maximum number of distinct values. The newest requests come first, so a frequent value is always among them.
const VALUES_MAX: usize = 20_000;
/// The maximum number of attributes that are read of a span, and of a resource.
const ATTRIBUTES_MAX: usize = 128;
/// A value must occur in at least this many of the compared requests.
const REQUESTS_MIN: usize = 3;
/// The shares of the requests that have a value must differ by at least this much.
const GAP_MIN: f64 = 0.2;
/// The gap must also be this many standard errors, which is strict because thousands of values are tried.
const ERRORS_MIN: f64 = 4.0;
/// These attributes describe a failure, and so cannot explain it.
const OUTCOMES: [&str; 8] = [
    "error",
    "exception.",
    "otel.status",
    "http.status_",
    "http.response",
    "rpc.grpc.status_code",
    "rpc.response.",
    "grpc.error",
];

/// For each key and value, the indexes of the requests that have it, in ascending order.
type Values = HashMap<(String, String), Vec<u32>>;

fn attributes(json: &str) -> Vec<(String, String)> {
    let attributes: Map<String, Value> = serde_json::from_str(json).unwrap_or_default();
    let pairs = attributes.into_iter().take(ATTRIBUTES_MAX).map(|(key, value)| (key, plain(&value)));
    pairs.filter(|(key, value)| key.len().max(value.len()) <= NAME_BYTES_MAX).collect()
}

fn values(requests: &[&Sampled]) -> Values {
    let mut values = Values::new();
    let mut resource: Option<(&Arc<SpanResource>, Vec<_>)> = None;
    for (index, Sampled { span, .. }) in (0..).zip(requests) {
        if resource.as_ref().is_none_or(|(origin, _)| !Arc::ptr_eq(origin, &span.origin)) {
            resource = Some((&span.origin, attributes(span.origin.resource.get())));
        }
        let route = (REQUEST_FIELD.to_owned(), span.name.to_string());
        let shared = resource.iter().flat_map(|(_, pairs)| pairs.iter().cloned());
        for pair in [route].into_iter().chain(attributes(span.attributes.get())).chain(shared) {
            if let Some(indexes) = values.get_mut(&pair) {
                indexes.extend((indexes.last() != Some(&index)).then_some(index));
            } else if values.len() < VALUES_MAX {
                values.insert(pair, vec![index]);
            }
        }
    }
    values
}

/// How many requests have a value, out of how many.
#[derive(Clone, Copy)]
struct Frequency {
    with: usize,
    all: usize,
}

/// Returns how much more frequent a value is among the chosen requests, or `None` if that may be chance.
fn gap(chosen: Frequency, others: Frequency) -> Option<f64> {
    let share = |part: usize, whole: usize| part as f64 / whole as f64;
    let gap = share(chosen.with, chosen.all) - share(others.with, others.all);
    let pooled = share(chosen.with + others.with, chosen.all + others.all);
    let standard_error = (pooled * (1.0 - pooled) * (share(1, chosen.all) + share(1, others.all))).sqrt();
    (chosen.with >= REQUESTS_MIN && gap >= GAP_MIN && gap >= ERRORS_MIN * standard_error).then_some(gap)
}

fn comparison(route: &Route, values: &Values, is_chosen: &[bool], skipped: &[&str]) -> Comparison {
    let chosen = is_chosen.iter().filter(|is_chosen| **is_chosen).count();
    let others = is_chosen.len() - chosen;
    let split = |indexes: &[u32]| {
        let with = indexes.iter().filter(|index| is_chosen[**index as usize]).count();
        (with, indexes.len() - with)
    };
    let mut candidates: Vec<_> = values
        .iter()
        .filter(|((key, _), _)| !skipped.iter().any(|prefix| key.starts_with(prefix)))
        .filter_map(|(pair, indexes)| {
            let (with, others_with) = split(indexes);
            let gap = gap(Frequency { with, all: chosen }, Frequency { with: others_with, all: others })?;
            Some((gap, pair, indexes))
        })
        .collect();
    candidates.compact_sort_by(|a, b| {
        b.0.total_cmp(&a.0).then((a.1.0 != REQUEST_FIELD).cmp(&(b.1.0 != REQUEST_FIELD))).then(a.1.cmp(b.1))
    });
    let mut shown: Vec<(&(String, String), &Vec<u32>)> = Vec::new();
    for (_, pair, indexes) in candidates {
        // A value must make a difference among the requests that have an earlier value, or among those that lack it.
        let adds_to = |earlier: &Vec<u32>| {
            let (both, only): (Vec<u32>, Vec<u32>) = indexes.iter().partition(|at| earlier.binary_search(at).is_ok());
            let both = split(&both);
            let only = split(&only);
            let earlier = split(earlier);
            gap(Frequency { with: both.0, all: earlier.0 }, Frequency { with: both.1, all: earlier.1 }).is_some()
                || gap(
                    Frequency { with: only.0, all: chosen - earlier.0 },
                    Frequency { with: only.1, all: others - earlier.1 },
                )
                .is_some()
        };
        if shown.len() < SHOWN_MAX && shown.iter().all(|(_, earlier)| adds_to(earlier)) {
            shown.push((pair, indexes));
        }
    }
    let difference = |((key, value), indexes): (&(String, String), &Vec<u32>)| {
        let (with, others_with) = split(indexes);
        let search = format!("{} {}", route.search, term(key, value));
        Difference { key: key.clone(), value: value.clone(), search, requests: with as u64, others: others_with as u64 }
    };
    Comparison {
        requests: chosen as u64,
        others: others as u64,
        differences: shown.into_iter().map(difference).collect(),
    }
}

/// Returns the comparisons of the failed and of the slow requests, and the duration above which a request is slow.
pub(super) fn compare(route: &Route, spans: &[Sampled]) -> (Comparison, Comparison, Option<f64>) {
    let requests: Vec<&Sampled> = spans.iter().filter(|sampled| sampled.span.is_request()).collect();
    let mut durations: Vec<f64> = requests.iter().map(|request| request.duration_ms()).collect();
    durations.compact_sort_by(f64::total_cmp);
    // During a slowdown the p95 is itself slow, and would leave most slow requests among the others.
    let usual_ms = route.figures.slower_since_ms.and(route.figures.usual_p95_ms);
    let p95_ms = durations.get((95 * durations.len()).div_ceil(100).saturating_sub(1)).copied();
    let slow_above_ms = usual_ms.map(|usual| BEGINS_ABOVE * usual).or(p95_ms);
    let has_failed: Vec<bool> = requests.iter().map(|request| request.span.status == "error").collect();
    let is_slow: Vec<bool> = requests.iter().map(|request| Some(request.duration_ms()) > slow_above_ms).collect();
    let values = values(&requests);
    (comparison(route, &values, &has_failed, &OUTCOMES), comparison(route, &values, &is_slow, &[]), slow_above_ms)
}
