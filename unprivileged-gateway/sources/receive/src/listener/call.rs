//! Counts the outcome and the duration of one request.

use super::counters::{Counters, FinishedRequest};
use super::errors::RequestError;
use model::signal::Signal;
use std::time::Instant;
use telemetry::source::Source;

/// A request in progress.
pub(crate) struct Call<'a> {
    counters: &'a dyn Counters,
    source: Source,
    pub(crate) signal: Option<Signal>,
    started: Instant,
    pub(crate) wire_bytes: u64,
}

impl<'a> Call<'a> {
    pub(crate) fn start(counters: &'a dyn Counters, source: Source, signal: Option<Signal>) -> Call<'a> {
        Call { counters, source, signal, started: Instant::now(), wire_bytes: 0 }
    }

    pub(crate) fn responded(&self, code: u16) {
        let Call { source, signal, wire_bytes, .. } = *self;
        self.counters.responded(FinishedRequest { source, signal, code, took: self.started.elapsed(), wire_bytes });
    }

    pub(crate) fn refused(&self, error: &RequestError) {
        self.counters.refused(self.source, self.signal, error.reason(), error.records());
    }

    pub(crate) fn refused_because(&self, reason: &'static str) {
        self.counters.refused(self.source, self.signal, reason, 1);
    }
}
