//! Connections of the OTLP listeners, and requests that had to be repaired.

use crate::destination::lock;
use crate::exposition::Family;
use crate::source::Source;
use std::collections::BTreeMap;
use std::sync::Mutex;

const LISTENERS: [Source; 2] = [Source::OtlpGrpc, Source::OtlpHttp];

#[derive(Default)]
pub struct Listeners(Mutex<BTreeMap<Source, Counts>>);

#[derive(Default)]
struct Counts {
    open: u64,
    limited: BTreeMap<&'static str, u64>,
    repaired: u64,
}

impl Listeners {
    pub fn connections(&self, source: Source, change: i64) {
        let mut all = lock(&self.0);
        let counts = all.entry(source).or_default();
        counts.open = counts.open.saturating_add_signed(change);
    }

    pub fn closed_early(&self, source: Source, reason: &'static str) {
        *lock(&self.0).entry(source).or_default().limited.entry(reason).or_default() += 1;
    }

    pub fn repaired(&self, source: Source) {
        lock(&self.0).entry(source).or_default().repaired += 1;
    }

    pub(super) fn families(&self) -> [Family; 3] {
        let mut open = Family::gauge("bulkhead_receiver_connections", "Open connections of an OTLP listener.");
        let mut closed = Family::counter(
            "bulkhead_receiver_connections_closed",
            "Connections closed early: after one request (over_limit), unanswered (too_many of one address), or in the handshake.",
        );
        let mut repaired = Family::counter(
            "bulkhead_receiver_repaired_requests",
            "Requests that were taken after invalid text, ids or records in them were replaced or left out.",
        );
        let mut all = lock(&self.0);
        for source in LISTENERS {
            let (counts, label) = (all.entry(source).or_default(), ("source", source.name().to_owned()));
            open.count(vec![label.clone()], counts.open);
            repaired.count(vec![label.clone()], counts.repaired);
            for reason in ["over_limit", "too_many", "handshake"] {
                let count = counts.limited.get(reason).copied().unwrap_or(0);
                closed.count(vec![label.clone(), ("reason", reason.to_owned())], count);
            }
        }
        [open, closed, repaired]
    }
}
