//! The requests and calls that the local view counts, in a bounded buffer.

use super::call::Call;
use super::read::{Kind, Span, Status};
use std::ops::Range;
use std::sync::Arc;

const BYTES_MAX: usize = 8 << 20;

/// A span by which work enters a service: a root, server or consumer span.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Request<'a> {
    pub service: &'a str,
    pub name: &'a str,
    pub kind: Kind,
    pub is_root: bool,
    pub has_failed: bool,
    pub duration_ns: u64,
    /// The time at which a gateway first received the span, in Unix nanoseconds.
    pub received_at: u64,
    /// The end of the span, which is never after `received_at`.
    pub ended_at: u64,
}

#[derive(Debug)]
struct HeldRequest {
    service: Arc<str>,
    name: Range<usize>,
    /// The request without its two names.
    rest: Request<'static>,
}

#[derive(Debug, Default)]
pub struct Facts {
    /// The number of requests and calls that did not fit.
    pub skipped: u64,
    requests: Vec<HeldRequest>,
    names: String,
    calls: Vec<Call>,
    bytes: usize,
}

impl Facts {
    pub fn requests(&self) -> impl Iterator<Item = Request<'_>> {
        let name = |held: &HeldRequest| &self.names[held.name.clone()];
        self.requests.iter().map(move |held| Request { service: &held.service, name: name(held), ..held.rest })
    }

    pub fn calls(&self) -> &[Call] {
        &self.calls
    }

    pub fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    fn reserve(&mut self, bytes: usize) -> bool {
        let fits = self.bytes + bytes <= BYTES_MAX;
        self.bytes += if fits { bytes } else { 0 };
        self.skipped += u64::from(!fits);
        fits
    }

    pub(super) fn add_span(&mut self, service: &Arc<str>, span: &Span<'_>, received_at: u64) {
        let Span { kind, duration_ns, .. } = *span;
        let is_root = span.parent == [0; 8];
        let has_failed = span.status == Status::Error;
        let is_request = is_root || matches!(kind, Kind::Server | Kind::Consumer);
        if is_request && self.reserve(size_of::<HeldRequest>() + service.len() + span.name.len()) {
            let start = self.names.len();
            self.names.push_str(&String::from_utf8_lossy(span.name));
            let ended_at = span.ended_at(received_at);
            let rest = Request { service: "", name: "", kind, is_root, has_failed, duration_ns, received_at, ended_at };
            self.requests.push(HeldRequest { service: service.clone(), name: start..self.names.len(), rest });
        }
    }

    pub(super) fn add_call(&mut self, call: Call) {
        if self.reserve(size_of::<Call>() + call.client().len() + call.server().len()) {
            self.calls.push(call);
        }
    }
}
