//! Divides an incident at the times in which its route had recovered.
//!
//! The periods of a long time range can be longer than such a pause, so that its figures have one mark where those of a
//! short range have two.

use super::super::evidence::Outline;
use super::super::suspects::Suspect;
use super::super::times::Times;
use api::Cause;
use std::ops::Range;

/// One part of an incident, with a span of each examined trace that shows the incident.
struct Part<'a> {
    time: Range<u64>,
    shown: Vec<&'a Outline>,
    examined: usize,
    /// The bad requests that the incident explains.
    requests: f64,
}

/// Returns the parts of the time range in whose traces an incident shows. `bad` has the examined requests of the
/// suspect, and `shown` a span of each trace that shows it. It stays whole unless every part has examined requests.
pub(super) fn divide(
    whole: Cause,
    suspect: &Suspect,
    times: &Times,
    bad: &[&Outline],
    shown: &[&Outline],
) -> Vec<Cause> {
    let (mut parts, mut earlier_requests) = (Vec::new(), 0.0);
    for (time, requests) in times.parts(suspect.requests) {
        if time.end <= suspect.range.start {
            earlier_requests += requests as f64;
            continue;
        }

        let examined: Vec<_> = bad.iter().filter(|span| time.contains(&(span.end / 1_000_000))).collect();
        if examined.is_empty() || times.pauses.is_empty() {
            return vec![whole];
        }
        let of_trace = |bad: &&&Outline| shown.iter().copied().find(|span| span.trace_id == bad.trace_id);
        let shown: Vec<&Outline> = examined.iter().filter_map(of_trace).collect();
        let requests = requests as f64 * shown.len() as f64 / examined.len() as f64;
        parts.push(Part { time, shown, examined: examined.len(), requests });
    }

    parts.retain(|part| !part.shown.is_empty());
    if parts.is_empty() {
        return vec![whole];
    }

    let all = earlier_requests + parts.iter().map(|part| part.requests).sum::<f64>();
    let cause = |Part { time, shown, examined, requests }| Cause {
        since_ms: Some(time.start),
        until_ms: Some(time.end).filter(|end| *end < u64::MAX),
        requests: (whole.requests as f64 * requests / all).round() as u64,
        traces: whole.traces.min(shown.len() as u64),
        examined: examined as u64,
        example: shown[0].reference(),
        ..whole.clone()
    };
    parts.into_iter().map(cause).collect()
}
