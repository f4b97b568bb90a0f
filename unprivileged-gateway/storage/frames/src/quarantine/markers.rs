//! Markers: frames of the quarantine that change earlier items.
//!
//! A resolution marker holds the hashes of the frames that were replayed or purged. A rename marker moves the earlier
//! items of a destination to a new name. Later items keep the name that they were written with, so a name can be
//! reused. Earlier versions read a rename marker as a resolution marker without hashes.
//!
//! Invariant: a marker follows the items that it changes, so releasing the oldest frames never revives an item.

use super::{EncodeError, Header, head, read};
use std::collections::{BTreeMap, BTreeSet};

/// The `format` in the header of every marker.
pub(super) const FORMAT: &str = "dealt_with";
/// The `reason` of a rename marker. Its `destination` is the new name, and its `text` the old one.
const RENAMED: &str = "renamed";

/// Encodes a resolution marker. `at` is the current time in Unix nanoseconds.
pub fn resolution(hashes: &[u128], at: u64) -> Result<Vec<u8>, EncodeError> {
    let mut payload = head(&Header { format: FORMAT.into(), at, ..Header::default() })?;
    payload.extend(hashes.iter().flat_map(|hash| hash.to_le_bytes()));
    Ok(payload)
}

/// Encodes a rename marker. `at` is the current time in Unix nanoseconds.
pub fn rename(old: &str, new: &str, at: u64) -> Result<Vec<u8>, EncodeError> {
    let format = FORMAT.into();
    let reason = RENAMED.into();
    let text = old.into();
    let destination = new.into();
    head(&Header { format, reason, text, destination, at, ..Header::default() })
}

/// The markers that have been read. Each resolved item takes 16 bytes.
#[derive(Clone, Debug, Default)]
pub struct Markers {
    resolved: BTreeSet<u128>,
    /// The old and the new name, by the sequence number of their marker.
    renames: BTreeMap<u64, (String, String)>,
}

impl Markers {
    /// Records a frame if it is a marker, and returns whether it is one. This is idempotent.
    pub fn read(&mut self, seq: u64, payload: &[u8]) -> bool {
        let Some((header, hashes)) = read(payload).filter(|(header, _)| header.format == FORMAT) else { return false };
        self.resolved.extend(hashes.as_chunks().0.iter().map(|hash| u128::from_le_bytes(*hash)));
        if header.reason == RENAMED {
            self.renames.insert(seq, (header.text, header.destination));
        }
        true
    }

    pub fn is_resolved(&self, hash: u128) -> bool {
        self.resolved.contains(&hash)
    }

    /// Returns the header of item `seq` with the current name of its destination.
    pub fn renamed(&self, seq: u64, mut header: Header) -> Header {
        for (old, new) in self.renames.range(seq..).map(|(_, names)| names) {
            if header.destination == *old {
                header.destination.clone_from(new);
            }
        }
        header
    }

    /// Returns a number that grows with every new resolution and rename.
    pub(super) fn count(&self) -> usize {
        self.resolved.len() + self.renames.len()
    }
}
