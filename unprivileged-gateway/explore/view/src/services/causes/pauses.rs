//! Divides an incident at the times in which its route had recovered.
//!
//! The periods of a long time range can be longer than such a pause, so that its figures have one mark where those of a
//! short range have two.

use super::super::evidence::Outline;
use super::super::times::Times;
use super::describe::{Stated, reference};
use api::Cause;
use std::ops::Range;

/// Returns one incident for each part in whose traces it shows. It stays whole unless every part has examined traces.
pub(super) fn divide<'a>(whole: Stated<'a>, times: Option<&Times>) -> Vec<Stated<'a>> {
    let Some(times) = times.filter(|times| !times.pauses.is_empty()) else { return vec![whole] };
    let is_in = |span: &Outline, time: &Range<u64>| time.contains(&(span.end / 1_000_000));

    let mut parts = Vec::new();
    for (time, requests) in times.parts(whole.leading.suspect.requests) {
        let examined: Vec<&Outline> = whole.leading.bad.iter().copied().filter(|span| is_in(span, &time)).collect();
        if examined.is_empty() {
            return vec![whole];
        }

        let of_trace = |bad: &&Outline| whole.shown.iter().copied().find(|span| span.trace_id == bad.trace_id);
        let shown: Vec<&Outline> = examined.iter().filter_map(of_trace).collect();
        let explained = requests as f64 * shown.len() as f64 / examined.len() as f64;
        parts.extend(shown.first().map(|example| (time, explained, reference(example), shown.len(), examined.len())));
    }
    if parts.is_empty() {
        return vec![whole];
    }

    let all: f64 = parts.iter().map(|(_, explained, ..)| explained).sum();
    let stated = |(time, explained, example, traces, examined): (Range<u64>, f64, _, usize, usize)| {
        let cause = Cause {
            since_ms: Some(time.start),
            until_ms: Some(time.end).filter(|end| *end < u64::MAX),
            requests: (whole.cause.requests as f64 * explained / all).round() as u64,
            traces: whole.cause.traces.min(traces as u64),
            examined: examined as u64,
            example,
            ..whole.cause.clone()
        };
        Stated { cause, leading: whole.leading.clone(), shown: Vec::new(), ..whole }
    };
    parts.into_iter().map(stated).collect()
}
