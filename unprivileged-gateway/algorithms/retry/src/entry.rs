//! A request in the backlog: where it is in its life, and what its failures have shown.

use crate::Request;
use crate::evidence::Failures;
use crate::group::GroupId;
use std::time::Instant;

/// ```text
///  Ready ---> InFlight ---> settled, or split into parts that are Ready
///               ^  |  \
///               |  v   '--> Withdrawing ---> settled
///             Pausing
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EntryState {
    /// The request may be sent when it is its turn.
    Ready,
    /// The request has failed. It is retried at `soon` if another one has been accepted since, and otherwise at `due`.
    Pausing {
        soon: Instant,
        due: Instant,
    },
    InFlight,
    /// The request is in flight, and the caller gets it back if it fails.
    Withdrawing,
}

impl EntryState {
    pub(crate) fn is_in_flight(self) -> bool {
        matches!(self, EntryState::InFlight | EntryState::Withdrawing)
    }
}

/// How far the failures of a request, or of the one that it is a part of, point to its records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Blame {
    None,
    /// It has failed more often than chance explains.
    Suspect,
    /// Other requests were accepted between those failures, so they do not indicate an outage.
    Explained,
}

/// Whether a request can be split further.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Extent {
    Unknown,
    /// It has one record, or cannot be split.
    Single,
    /// Its group has also counted it in [`crate::group::IsolatedGroup::failed_records`].
    FailedAlone,
}

/// What [`crate::sieve`] knows about the streams of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sifted {
    No,
    /// The destination has accepted all of them before.
    Accepted,
    /// At least one of them is new, or was refused before.
    Doubtful,
    /// The request is half of one that was refused.
    Half,
}

#[derive(Clone, Debug)]
pub(crate) struct Entry<R> {
    pub(crate) request: R,
    pub(crate) state: EntryState,
    pub(crate) blame: Blame,
    pub(crate) extent: Extent,
    pub(crate) sifted: Sifted,
    pub(crate) group: Option<GroupId>,
    /// The number of places that are reserved for the entry's parts, starting at its own place.
    /// A place orders the parts of one request. A new request has all places, and halves that must stay in order each
    /// get half of them.
    pub(crate) span: u64,
    pub(crate) waiting_since: Instant,
    /// When the records were first isolated.
    pub(crate) isolated_at: Option<Instant>,
    pub(crate) failures: Failures,
    /// The time of the first failure of this request or its parent.
    pub(crate) failed_at: Option<Instant>,
}

impl<R: Request> Entry<R> {
    pub(crate) fn new(request: R, waiting_since: Instant) -> Entry<R> {
        Entry {
            request,
            state: EntryState::Ready,
            blame: Blame::None,
            extent: Extent::Unknown,
            sifted: Sifted::No,
            group: None,
            span: u64::MAX,
            waiting_since,
            isolated_at: None,
            failures: Failures::default(),
            failed_at: None,
        }
    }

    /// Returns the entry for a part of this request. The part has no failures of its own yet.
    pub(crate) fn part(&self, request: R) -> Entry<R> {
        let Entry { group, span, isolated_at, failed_at, blame, sifted, .. } = *self;
        let mut part =
            Entry { group, span, isolated_at, failed_at, blame, sifted, ..Entry::new(request, self.waiting_since) };
        part.failures.follow(&self.failures);
        part
    }

    pub(crate) fn is_suspect(&self) -> bool {
        self.blame >= Blame::Suspect
    }

    pub(crate) fn is_explained(&self) -> bool {
        self.blame == Blame::Explained
    }

    pub(crate) fn is_single(&self) -> bool {
        self.extent >= Extent::Single
    }
}
