//! Counts the connections of the push listeners, and the requests that were repaired or repeated.

use crate::exposition::Family;
use crate::source::Source;
use parking_lot::Mutex;
use std::collections::BTreeMap;

#[derive(Default)]
pub struct Listeners(Mutex<BTreeMap<Source, Counts>>);

#[derive(Default)]
struct Counts {
    open: u64,
    limited: BTreeMap<&'static str, u64>,
    repaired: u64,
    repeated: u64,
}

impl Listeners {
    pub fn connections(&self, source: Source, change: i64) {
        let mut all = self.0.lock();
        let counts = all.entry(source).or_default();
        counts.open = counts.open.saturating_add_signed(change);
    }

    pub fn closed_early(&self, source: Source, reason: &'static str) {
        *self.0.lock().entry(source).or_default().limited.entry(reason).or_default() += 1;
    }

    pub fn repaired(&self, source: Source) {
        self.0.lock().entry(source).or_default().repaired += 1;
    }

    pub fn repeated(&self, source: Source) {
        self.0.lock().entry(source).or_default().repeated += 1;
    }

    pub(super) fn families(&self) -> [Family; 4] {
        let mut open = Family::gauge("bulkhead_receiver_connections", "Open connections of a listener.");
        let mut closed = Family::counter(
            "bulkhead_receiver_connections_closed",
            "Connections closed early: after one request (over_limit), without a response (too_many from one \
             address), or during the handshake.",
        );
        let mut repaired = Family::counter(
            "bulkhead_receiver_repaired_requests",
            "Requests that were accepted after invalid text, IDs or records in them were replaced or removed.",
        );
        let mut repeated = Family::counter(
            "bulkhead_receiver_repeated_requests",
            "Duplicate remote-write requests that were acknowledged without being stored again.",
        );
        let mut all = self.0.lock();
        let source = Source::RemoteWrite;
        repeated.count(vec![("source", source.name().to_owned())], all.entry(source).or_default().repeated);
        for &source in Source::ALL.iter().filter(|source| source.is_listener()) {
            let counts = all.entry(source).or_default();
            let label = ("source", source.name().to_owned());
            open.count(vec![label.clone()], counts.open);
            repaired.count(vec![label.clone()], counts.repaired);
            for reason in ["over_limit", "too_many", "handshake"] {
                let count = counts.limited.get(reason).copied().unwrap_or(0);
                closed.count(vec![label.clone(), ("reason", reason.to_owned())], count);
            }
        }
        [open, closed, repaired, repeated]
    }
}
