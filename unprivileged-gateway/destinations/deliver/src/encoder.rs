//! Turns frames into the requests of one kind of destination.
//!
//! Only [`Encoder::round`] is required. The other methods serve encoders with state, backends that report single
//! records, and the replay of the quarantine.

use crate::checkpoints::Checkpoints;
use crate::push::Push;
use crate::response::Response;
use crate::transform::{EncodePosition, PushBatch, RecipientFilter, SpecialStreams};
use bytes::Bytes;
use metrics::remote_write;
use retry::Throttle;
use std::collections::BTreeSet;
use std::time::Instant;
use store::quarantine::Header;
use wal::Frame;

pub(crate) trait Encoder: Send {
    /// Encodes the next frames and advances `position`, or returns `None` at its end.
    ///
    /// A frame that [`Frame::is_done`] for the destination must be skipped. Every record of the others must appear in a
    /// push, or as rejected or dropped.
    fn round(
        &mut self,
        filter: RecipientFilter<'_>,
        frames: &[Frame],
        position: &mut EncodePosition,
        special: SpecialStreams<'_>,
    ) -> Option<PushBatch>;

    /// Returns the checkpoints of an encoder whose output depends on earlier frames.
    fn checkpoints(&mut self) -> Option<&mut Checkpoints> {
        None
    }

    /// Updates that state from frames that are not sent.
    fn skip(&mut self, _frames: &[Frame]) {}

    /// Notes that the frames before `seq` have nothing more for this encoder, so that its checkpoints keep up.
    fn pass(&mut self, _seq: u64) {}

    /// Returns the metric metadata that is due and when more is due, or `None` if this kind never sends any.
    fn due_metadata(&mut self, _now: Instant) -> Option<(Vec<remote_write::Part>, Option<Instant>)> {
        None
    }

    /// Returns the records that a response names as not stored, or leaves in doubt. The backend has stored the others.
    fn partial_result(&mut self, _tenant: &str, _push: &Push, _response: &Response) -> Option<PartialResult> {
        None
    }

    /// Returns whether a response names records, which shows that the backend has read the request.
    fn names_records(&self, _push: &Push, _response: &Response) -> bool {
        false
    }

    /// Omits from later requests what [`Remedy::Reduced`] has removed. Returns a warning the first time.
    fn reduce(&mut self) -> Option<&'static str> {
        None
    }

    /// Returns the body for a request that the quarantine holds in the kind's own format.
    fn restore_request(&self, stored: &Bytes) -> Result<Bytes, String> {
        Ok(stored.clone())
    }

    /// Completes a request that was encoded from a quarantined item of another format.
    fn restore_labels(&self, _item: &Header, request: Bytes) -> Result<Bytes, String> {
        Ok(request)
    }
}

pub(crate) struct PartialResult {
    pub(crate) named: Vec<Named>,
    pub(crate) is_any_stored: bool,
}

/// Records that the backend has not stored, for one reason.
pub(crate) struct Named {
    /// The records in the form in which they are to be resent, or unchanged if there is no remedy.
    pub(crate) push: Push,
    /// Their positions in the push that was sent.
    pub(crate) numbers: BTreeSet<usize>,
    pub(crate) remedy: Remedy,
    pub(crate) reason: &'static str,
    /// The part of the response that describes them. It is not masked.
    pub(crate) text: String,
}

pub(crate) enum Remedy {
    /// The records are quarantined.
    None,
    /// The records are sent again at once, in a request of their own.
    Again,
    /// The records are sent again without a part that the backend does not support.
    Reduced,
    Slower(Throttle),
    /// The backend has too many streams. The records are sent again later, unless too many streams wait already.
    Later(Throttle),
}
