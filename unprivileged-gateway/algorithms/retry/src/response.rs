//! Describes a response together with the attempt that got it.

use crate::{Failed, Failure, Invalid};
use std::time::Duration;

/// The circumstances in which an entry, or one record of it, was sent and got its response.
#[derive(Clone, Copy)]
pub(crate) struct Attempt {
    /// The number of the request, in the order of sending.
    pub(crate) serial: u64,
    pub(crate) took: Duration,
    /// Whether one record was sent to test the destination.
    pub(crate) is_trial: bool,
    /// Whether the engine's memory was full when the response came.
    pub(crate) was_full: bool,
    /// Whether the time or the memory for finding the entry's failing records is used up.
    pub(crate) is_overdue: bool,
    /// Whether the caller has asked for the request while it was in flight.
    pub(crate) is_withdrawn: bool,
}

/// A response that is not a success.
#[derive(Clone, Copy)]
pub(crate) struct Response {
    pub(crate) kind: ResponseKind,
    pub(crate) attempt: Attempt,
}

#[derive(Clone, Copy)]
pub(crate) enum ResponseKind {
    /// See [`crate::Verdict::Invalid`].
    Invalid(Invalid),
    Failed(Failed),
}

impl Response {
    /// Whether the destination itself calls some records invalid, so that no proof is needed.
    pub(crate) fn blames_records(self) -> bool {
        matches!(self.kind, ResponseKind::Invalid(_))
    }

    pub(crate) fn may_refuse_repeat(self) -> bool {
        matches!(self.kind, ResponseKind::Invalid(Invalid { may_be_repeat: true, .. }))
    }

    pub(crate) fn failure(self) -> Option<Failure> {
        match self.kind {
            ResponseKind::Invalid(_) => None,
            ResponseKind::Failed(failed) => Some(failed.failure),
        }
    }

    pub(crate) fn is_general(self) -> bool {
        matches!(self.kind, ResponseKind::Failed(Failed { is_general: true, .. }))
    }

    pub(crate) fn hash(self) -> u64 {
        match self.kind {
            ResponseKind::Invalid(_) => 0,
            ResponseKind::Failed(failed) => failed.response,
        }
    }
}
