//! Recognises the copies that releases have appended, and the destination that each is addressed to.
//!
//! Invariant: a copy is never compressed, so its mark is read without decoding the frame.

use crate::marks::Marks;
use bytes::Bytes;
use config::Config;
use model::envelope::{self, IntakeMetadata};
use wal::{Codec, DestinationId, Frame};

/// Returns [`IntakeMetadata::released`] of a stored payload. It is empty if another gateway has released it.
fn mark(codec: Codec, payload: &[u8]) -> Option<&str> {
    if codec == Codec::Raw { envelope::released(payload) } else { None }
}

/// Returns the destination that a stored payload is addressed to, if it is a copy.
pub(crate) fn addressee(codec: Codec, payload: &[u8]) -> Option<&str> {
    mark(codec, payload).filter(|name| !name.is_empty())
}

/// Whether a frame is a copy, or holds records that another gateway has released to this one.
pub(crate) fn is_released(frame: &Frame) -> bool {
    mark(frame.codec, &frame.payload).is_some()
}

/// Whether a frame only repeats records of earlier frames, so that searches and statistics must skip it. Records that
/// an edge has released to this gateway are new here, and are not a copy.
pub fn is_copy(frame: &Frame) -> bool {
    addressee(frame.codec, &frame.payload).is_some()
}

/// Returns a frame as another gateway gets it. A copy loses its address, which means nothing there, and stays marked as
/// released.
pub fn forwarded(frame: Frame) -> Frame {
    if !is_copy(&frame) {
        return frame;
    }
    let Ok((kind, intake_meta, raw)) = envelope::decode(&frame.payload) else { return frame };
    let header = envelope::header(kind, &IntakeMetadata { released: Some(String::new()), ..intake_meta });
    let payload = Bytes::from([&header, raw].concat());
    Frame { raw_len: payload.len() as u32, payload, ..frame }
}

/// The names under which copies are addressed to one destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recipient {
    id: DestinationId,
    /// The name before a rename.
    pub(crate) was: Option<DestinationId>,
    /// It makes a destination restart when the stages hide something else, so that it encodes its requests again.
    hidden: Marks,
}

impl Recipient {
    pub fn new(config: &Config, id: &DestinationId) -> Recipient {
        let was = config.send.find(id.as_str()).and_then(|to| to.common().was.as_ref());
        let was = was.map(|was| DestinationId::new(id.kind(), was));
        // If another destination now has the previous name, the copies under that name belong to it.
        Recipient {
            id: id.clone(),
            was: was.filter(|was| config.send.find(was.as_str()).is_none()),
            hidden: Marks::new(config),
        }
    }

    pub(crate) fn named(id: &DestinationId) -> Recipient {
        Recipient { id: id.clone(), was: None, hidden: Marks::default() }
    }

    pub fn id(&self) -> &DestinationId {
        &self.id
    }

    /// Returns the path of the destination's section in the configuration.
    pub fn section(&self) -> String {
        format!("send.{}.{}", self.id.kind(), self.id.name())
    }

    /// Returns the name before a rename, without the kind.
    pub fn previous_name(&self) -> Option<&str> {
        self.was.as_ref().map(DestinationId::name)
    }

    /// Marks a frame as done for this destination if it is marked so under the previous name.
    pub fn follow_rename(&self, frame: &mut Frame) {
        if let Some(was) = self.was.as_ref().filter(|was| frame.is_done(was)) {
            let mark = if frame.was_delivered(was) { self.id.delivered() } else { self.id.clone() };
            frame.done.push(mark.to_string());
        }
    }

    /// Whether the frame is a copy for another destination.
    pub fn is_foreign(&self, frame: &Frame) -> bool {
        addressee(frame.codec, &frame.payload).is_some_and(|name| !self.is_named(name))
    }

    /// Whether `name`, given as `KIND/NAME`, is the destination's current or previous name.
    pub(crate) fn is_named(&self, name: &str) -> bool {
        self.id.as_str() == name || self.was.as_ref().is_some_and(|was| was.as_str() == name)
    }
}
