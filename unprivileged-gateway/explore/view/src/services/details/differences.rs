//! Finds the attribute values that are more frequent in the failed or the slow requests than in the others.
//!
//! A request has its route, the attributes of its span and those of its resource. A value that adds nothing to a larger
//! difference is omitted, such as the URL or the method of a route that is already reported.

use super::{Sampled, Scope};
use crate::grid::add_columns;
use crate::instance::NAME_BYTES_MAX;
use crate::services::periods::POINTS;
use crate::span::SpanResource;
use api::{Comparison, Difference, Route};
use expression::REQUEST_NAME;
use expression::query::field_term;
use expression::{Arena, Map};
use serde::{Deserialize, Serialize};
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

/// These attributes differ between any two connections or processes, and so explain nothing.
const EPHEMERAL: [&str; 5] = ["net.peer.port", "net.sock.peer.port", "network.peer.port", "client.port", "thread.id"];
/// These attributes name an instance, which sets requests apart only if another one runs at the same time.
const INSTANCES: [&str; 7] = [
    "service.instance.id",
    "process.pid",
    "process.parent_pid",
    "k8s.pod.name",
    "k8s.pod.uid",
    "container.id",
    "host.name",
];
/// The instance that a new one replaces may end requests for this long.
const HANDOVER_MS: u64 = 10_000;
/// Of two attributes that set the same requests apart, the one that comes first here is shown.
const PREFERRED: [&str; 2] = ["service.version", REQUEST_NAME];
/// The maximum number of requests of all nodes, and the size of the values that one node sends.
const REQUESTS_MAX: usize = 200_000;
const VALUES_BYTES_MAX: usize = 2 << 20;

/// The examined requests of one or more nodes, reduced to what a comparison needs.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Requests {
    /// The duration of each in milliseconds, and whether it has failed.
    outcomes: Vec<(f32, bool)>,
    /// The end of each. Version 0.4.0 does not send them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    ends_ms: Vec<u64>,
    /// Each key and value with the indexes of the requests that have it, in ascending order.
    values: Vec<((String, String), Vec<u32>)>,
    /// The number of requests in each period.
    pub(super) trend: Vec<u64>,
}

fn attributes(map: Map<'_>) -> Vec<(String, String)> {
    let arena = Arena::default();
    let text = |bytes: &[u8]| (bytes.len() <= NAME_BYTES_MAX).then(|| String::from_utf8_lossy(bytes).into_owned());
    let pairs = map.pairs(&arena).unwrap_or_default().iter().take(ATTRIBUTES_MAX);
    let pairs = pairs.filter_map(|(key, value)| text(key).zip(text(value.to_text(&arena).ok()?)));
    pairs.filter(|(key, _)| !EPHEMERAL.contains(&key.as_str())).collect()
}

impl Requests {
    pub(super) fn of(scope: &Scope, spans: &[Sampled]) -> Requests {
        let mut requests = Requests { trend: vec![0; POINTS as usize], ..Requests::default() };
        let mut values: HashMap<(String, String), Vec<u32>> = HashMap::new();
        let mut resource: Option<(&Arc<SpanResource>, Vec<_>)> = None;
        for (index, sampled) in (0..).zip(spans.iter().filter(|sampled| sampled.span.is_request)) {
            let span = &sampled.span;
            requests.outcomes.push((sampled.duration_ms() as f32, span.has_failed));
            requests.ends_ms.push(sampled.at_ms);
            if let Some(column) = scope.column(sampled.at_ms) {
                requests.trend[column] += 1;
            }
            if resource.as_ref().is_none_or(|(origin, _)| !Arc::ptr_eq(origin, &span.origin)) {
                resource = Some((&span.origin, attributes(span.origin.attributes())));
            }
            let route = (REQUEST_NAME.to_owned(), span.name());
            let shared = resource.iter().flat_map(|(_, pairs)| pairs.iter().cloned());
            for pair in [route].into_iter().chain(attributes(span.head().attributes())).chain(shared) {
                if let Some(indexes) = values.get_mut(&pair) {
                    indexes.extend((indexes.last() != Some(&index)).then_some(index));
                } else if values.len() < VALUES_MAX {
                    values.insert(pair, vec![index]);
                }
            }
        }
        requests.values = values.into_iter().collect();
        requests.keep_frequent(VALUES_BYTES_MAX);
        requests
    }

    fn keep_frequent(&mut self, bytes_max: usize) {
        self.values.sort_by(|a, b| b.1.len().cmp(&a.1.len()).then_with(|| a.0.cmp(&b.0)));
        let mut bytes = 0;
        self.values.retain(|((key, value), indexes)| {
            bytes += key.len() + value.len() + 16 + size_of_val(&indexes[..]);
            bytes <= bytes_max
        });
    }

    pub(super) fn merge(&mut self, other: Requests) {
        let offset = self.outcomes.len() as u32;
        let count = other.outcomes.len();
        if self.outcomes.len() + count > REQUESTS_MAX {
            return;
        }
        self.ends_ms.resize(self.outcomes.len(), u64::MAX);
        self.ends_ms.extend(other.ends_ms.into_iter().take(count));
        self.outcomes.extend(other.outcomes);
        add_columns(&mut self.trend, &other.trend);
        let mut values: HashMap<_, _> = std::mem::take(&mut self.values).into_iter().collect();
        for (pair, indexes) in other.values {
            let valid = indexes.into_iter().filter(|index| (*index as usize) < count);
            values.entry(pair).or_default().extend(valid.map(|index| offset + index));
        }
        self.values = values.into_iter().collect();
        self.keep_frequent(8 * VALUES_BYTES_MAX);
    }

    /// Returns the comparisons of the failed and of the slow requests, and the duration above which a request is slow.
    pub(super) fn compare(&self, route: &Route) -> (Comparison, Comparison, Option<f64>) {
        let mut durations: Vec<f64> = self.outcomes.iter().map(|(ms, _)| f64::from(*ms)).collect();
        durations.sort_by(f64::total_cmp);
        let p95_ms = durations.get((95 * durations.len()).div_ceil(100).saturating_sub(1)).copied();
        // During a slowdown the p95 may itself be slow, and would leave most slow requests among the others.
        let slow_above_ms = route.figures.slow_above_ms.or(p95_ms);

        // The bad requests before an incident belong to another one, and are on neither side.
        let choose = |since_ms: Option<u64>, is_bad: &dyn Fn(f32, bool) -> bool| -> Vec<Option<bool>> {
            let side = |(index, (ms, has_failed)): (usize, &(f32, bool))| {
                Some(is_bad(*ms, *has_failed)).filter(|is_bad| !is_bad || Some(self.end_ms(index)) >= since_ms)
            };
            self.outcomes.iter().enumerate().map(side).collect()
        };
        let has_failed = choose(route.figures.errors_since_ms, &|_, has_failed| has_failed);
        let is_slow = choose(route.figures.slower_since_ms, &|ms, _| Some(f64::from(ms)) > slow_above_ms);
        (comparison(route, self, &has_failed, &OUTCOMES), comparison(route, self, &is_slow, &[]), slow_above_ms)
    }

    fn end_ms(&self, index: usize) -> u64 {
        self.ends_ms.get(index).copied().unwrap_or(u64::MAX)
    }

    /// Whether no other requests have ended in the time of these.
    fn are_alone(&self, indexes: &[u32]) -> bool {
        let ends = indexes.iter().map(|index| self.end_ms(*index as usize));
        let first_ms = ends.clone().min().unwrap_or(0).saturating_add(HANDOVER_MS);
        let time = first_ms..=ends.clone().max().unwrap_or(0).saturating_sub(HANDOVER_MS);
        let own = ends.filter(|ms| time.contains(ms)).count();
        own > 0 && self.ends_ms.iter().filter(|ms| time.contains(ms)).count() < own + REQUESTS_MIN
    }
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

fn comparison(route: &Route, requests: &Requests, is_chosen: &[Option<bool>], skipped: &[&str]) -> Comparison {
    let [chosen, others] = [true, false].map(|side| is_chosen.iter().filter(|it| **it == Some(side)).count());
    let split = |indexes: &[u32]| {
        let on = |side| indexes.iter().filter(|index| is_chosen[**index as usize] == Some(side)).count();
        (on(true), on(false))
    };
    let mut candidates: Vec<_> = requests
        .values
        .iter()
        .filter(|((key, _), _)| !skipped.iter().any(|prefix| key.starts_with(prefix)))
        .filter_map(|(pair, indexes)| {
            let (with, others_with) = split(indexes);
            let gap = gap(Frequency { with, all: chosen }, Frequency { with: others_with, all: others })?;
            let is_only_instance = INSTANCES.contains(&&*pair.0) && requests.are_alone(indexes);
            (!is_only_instance).then_some((gap, pair, indexes))
        })
        .collect();
    let rank = |key: &str| PREFERRED.iter().position(|preferred| *preferred == key).unwrap_or(PREFERRED.len());
    candidates.sort_by(|a, b| b.0.total_cmp(&a.0).then(rank(&a.1.0).cmp(&rank(&b.1.0))).then(a.1.cmp(b.1)));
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
        let search = format!("{} {}", route.search, field_term(key, value));
        Difference { key: key.clone(), value: value.clone(), search, requests: with as u64, others: others_with as u64 }
    };
    Comparison {
        requests: chosen as u64,
        others: others as u64,
        differences: shown.into_iter().map(difference).collect(),
    }
}
