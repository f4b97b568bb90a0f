//! Random traces, the policies, and what they select by the oracle's own reckoning.

use crate::records::{field, marker, number};
use fastrand::Rng;
use model::envelope::{FrameKind, IntakeMetadata};
use model::signal::Signal;
use serde_json::{Value, json};
use store::intake::IncomingFrame;
use telemetry::source::Source;

pub(super) const WAIT_MS: u64 = 6_000;
/// With these settings, a span that is still undecided at this age is sent without a policy.
const OVERDUE_MS: u64 = 21_250;
/// A member has decided a span this long after it has got it, unless a fault delays the decision.
const DECIDED_MS: u64 = WAIT_MS * 3 / 2;
const SLOW_MS: u64 = 2_000;
const MANY_SPANS: usize = 5;

pub(super) fn settings() -> Value {
    let has = |key: &str| json!({ "boolean_attribute": { "key": key, "value": true } });
    json!({
        "decision_wait": format!("{WAIT_MS}ms"),
        "patience": "8s",
        "policies": [
            { "status_code": { "status_codes": ["ERROR"] } },
            { "latency": { "threshold_ms": SLOW_MS } },
            { "span_count": { "min_spans": MANY_SPANS } },
            { "and": { "and_sub_policy": [has("a"), has("b")] } },
        ],
    })
}

#[derive(Clone, Debug)]
pub(super) struct Span {
    pub(super) trace: usize,
    /// The time at which it is sent.
    pub(super) sent_ms: u64,
    /// A late span is sent long after the decision.
    pub(super) is_late: bool,
    /// The member that has acknowledged it, or has taken it over before its decision.
    pub(super) holder: Option<Holder>,
    /// Each span takes a millisecond from this time on, so only several together are slow.
    start_ms: u64,
    is_error: bool,
    attribute: Option<&'static str>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Holder {
    pub(super) member: usize,
    pub(super) since_ms: u64,
}

impl Span {
    /// Gives the span to the successor if the leaving member may not have decided it. Its wait then begins again.
    pub(super) fn hand_over(&mut self, leaving: usize, successor: Holder) {
        if self.holder.is_some_and(|it| it.member == leaving && successor.since_ms < it.since_ms + DECIDED_MS) {
            self.holder = Some(successor);
        }
    }

    /// Whether it has gone from one leaving member to the next for so long that it is sent without a policy.
    pub(super) fn is_overdue(&self) -> bool {
        self.holder.is_some_and(|holder| holder.since_ms > self.sent_ms + OVERDUE_MS)
    }
}

pub(super) fn random_trace(rng: &mut Rng, trace: usize, now_ms: u64) -> Vec<Span> {
    let late = usize::from(rng.u8(..5) == 0);
    let span = |at: usize| Span {
        trace,
        sent_ms: now_ms + if at < late { rng.u64(4 * WAIT_MS..9 * WAIT_MS) } else { rng.u64(..WAIT_MS / 3) },
        is_late: at < late,
        holder: None,
        start_ms: 1_000 + rng.u64(..SLOW_MS * 5 / 4),
        is_error: rng.u8(..100) < if at < late { 50 } else { 3 },
        attribute: [Some("a"), Some("b")].get(rng.usize(..8)).copied().flatten(),
    };
    (0..late + 1 + fastrand::usize(..MANY_SPANS)).map(span).collect()
}

/// Whether a policy selects these spans of one trace. Of a late span only an error counts.
pub(super) fn is_selected(spans: &[&Span]) -> bool {
    let timely: Vec<_> = spans.iter().filter(|span| !span.is_late).collect();
    let starts = || timely.iter().map(|span| span.start_ms);
    let has = |key| timely.iter().any(|span| span.attribute == Some(key));
    spans.iter().any(|span| span.is_error)
        || starts().max().zip(starts().min()).is_some_and(|(last, first)| last + 1 - first > SLOW_MS)
        || timely.len() >= MANY_SPANS
        || has("a") && has("b")
}

pub(super) fn frame(spans: &[(usize, &Span)], received_at: u64) -> IncomingFrame {
    let encode = |(id, span): &(usize, &Span)| {
        let time = |number: u8, ms: u64| [&[number << 3 | 1][..], &(ms * 1_000_000).to_le_bytes()].concat();
        let attribute = span
            .attribute
            .filter(|_| !span.is_late)
            .map(|key| field(9, [field(1, key), field(2, number(2, 1))].concat()));
        let fields = [
            field(1, (span.trace as u128 + 1).to_be_bytes()),
            field(2, (*id as u64 + 1).to_be_bytes()),
            field(5, marker(*id)),
            time(7, span.start_ms),
            time(8, span.start_ms + 1),
            attribute.unwrap_or_default(),
            field(15, number(3, if span.is_error { 2 } else { 0 })),
        ];
        field(2, fields.concat())
    };
    let body = field(1, field(2, spans.iter().flat_map(encode).collect::<Vec<u8>>()));
    IncomingFrame {
        signal: Signal::Traces,
        kind: FrameKind::OtlpTraces,
        items: spans.len() as u32,
        intake_meta: IntakeMetadata {
            received_at,
            peer: format!("s{}", fastrand::u8(..)),
            ..IntakeMetadata::default()
        },
        body: vec![body.into()],
        source: Source::OtlpHttp,
        origin: None,
    }
}
