//! The format of the quarantine WAL: its items, the [`Markers`] that change them, and the operator's cursor.
//!
//! A frame's payload is: envelope (kind 7) | header length (u32 LE) | [`Header`] (MessagePack map) | rejected bytes.

mod item_format;
pub mod markers;
mod summary;

pub use item_format::ItemFormat;
pub use markers::Markers;
pub use rmp_serde::encode::Error as EncodeError;
pub use summary::{Causes, Summary};

use model::envelope::{self, FrameKind, IntakeMetadata};
use serde::{Deserialize, Serialize};
use std::io;
use wal::Frame;
use wal::inspect::{Entry, Found, LocatedRecord, LogView};

/// The cursor that prevents the deletion of quarantined items until an operator resolves them.
const OPERATOR_READER: (&str, &str) = ("operator", "keep");

/// The reason of records whose tenant failed for too long.
pub const TENANT_FAILED: &str = "tenant_failed";
/// The reason of records whose tenant exceeds the maximum number.
pub const TOO_MANY_TENANTS: &str = "too_many_tenants";
/// The reason of records that an operator has taken out of a backlog.
pub const SET_ASIDE: &str = "set_aside";
/// The reason of records whose outcome is missing.
pub const UNACCOUNTED: &str = "unaccounted";

/// Metadata of a quarantined item.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    pub destination: String,
    pub signal: String,
    /// The sequence number of the original frame in the signal's WAL.
    pub seq: u64,
    pub reason: String,
    /// The backend's error text.
    pub text: String,
    /// The label sets of the item's streams, separated by spaces.
    pub labels: String,
    pub items: u64,
    /// The name of the payload's [`ItemFormat`].
    pub format: String,
    /// The time at which the item was quarantined, in Unix nanoseconds.
    pub at: u64,
    /// The `node.name` of the gateway that quarantined the item, which may since have been handed over.
    #[serde(default)]
    pub node: String,
    /// The tenant that was chosen for the item. It is empty if the destination chose none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub tenant: String,
    /// The item's [`IntakeMetadata::hidden`], which earlier versions did not write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hidden: Option<Vec<u32>>,
    /// Whether `hidden` also holds for the records of edges. Version 0.7 wrote it for them although they passed no
    /// stage.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub covers_edges: bool,
    /// Whether a stage may have changed the records after they were routed, so that a replay must not route them again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_tenant: bool,
    /// Whether another backend had confirmed the records, and their destination may give up such records.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_confirmed_elsewhere: bool,
}

impl Header {
    /// Whether the item may be the only copy of records that nothing is wrong with.
    pub fn must_be_kept(&self) -> bool {
        let is_valid = [TENANT_FAILED, TOO_MANY_TENANTS, SET_ASIDE, UNACCOUNTED].contains(&self.reason.as_str());
        is_valid && !self.is_confirmed_elsewhere
    }
}

/// Decodes the payload of a quarantine frame. Returns `None` if it is invalid or a marker.
pub fn open(payload: &[u8]) -> Option<(Header, &[u8])> {
    read(payload).filter(|(header, _)| header.format != markers::FORMAT)
}

fn read(payload: &[u8]) -> Option<(Header, &[u8])> {
    let (FrameKind::Quarantined, _, raw) = envelope::decode(payload).ok()? else { return None };
    let length = u32::from_le_bytes(raw.get(..4)?.try_into().ok()?) as usize;
    let header = rmp_serde::from_slice(raw.get(4..4usize.checked_add(length)?)?).ok()?;
    Some((header, raw.get(4 + length..)?))
}

/// Encodes the envelope and header that precede an item's bytes.
pub fn head(header: &Header) -> Result<Vec<u8>, EncodeError> {
    let encoded = rmp_serde::to_vec_named(header)?;
    let mut head = envelope::header(
        FrameKind::Quarantined,
        &IntakeMetadata { received_at: header.at, ..IntakeMetadata::default() },
    );
    head.extend_from_slice(&(encoded.len() as u32).to_le_bytes());
    head.extend_from_slice(&encoded);
    Ok(head)
}

/// Returns the destination that represents the operator in the quarantine WAL.
pub fn retaining_destination() -> wal::Destination {
    wal::Destination {
        kind: OPERATOR_READER.0.into(),
        name: OPERATOR_READER.1.into(),
        from: wal::StartAt::Oldest,
        was: None,
        on_remove: wal::OnRemove::Keep,
    }
}

/// Returns the first sequence number of the quarantine. All items below it are resolved.
pub fn quarantine_start(view: &LogView) -> u64 {
    view.cursor(&retaining_destination().id()).map_or(0, |cursor| cursor.seq)
}

/// Returns the frames from sequence number `from` on, both items and markers. Damaged ones are left out. After
/// an error the frames are incomplete, so the caller must stop.
pub fn frames(view: &LogView, from: u64) -> impl Iterator<Item = io::Result<Frame>> {
    view.walk(from).filter_map(|found| match found {
        Found::Record(LocatedRecord { entry: Entry::Frame(frame), .. }) => Some(Ok(*frame)),
        Found::Unreadable(range) if range.may_be_intact => {
            Some(Err(io::Error::other(format!("the file {} {}", range.file, range.why))))
        }
        _ => None,
    })
}

/// Like [`frames`], but it ends before the sequence number `end`.
pub fn frames_between(view: &LogView, from: u64, end: u64) -> impl Iterator<Item = io::Result<Frame>> {
    frames(view, from).take_while(move |frame| !frame.as_ref().is_ok_and(|frame| frame.seq >= end))
}
