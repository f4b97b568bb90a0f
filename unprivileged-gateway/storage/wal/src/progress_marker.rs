//! Names and reads progress markers. A marker is an empty file whose name holds the position that every destination has
//! passed, so that a full disk can save it.
//!
//! Invariant: a marker applies only while the segment that it names is the newest. Every later one has a snapshot with
//! the cursors themselves, and may register a destination at an earlier position.

use crate::state::{Cursor, LiveState};

const MARKER_SUFFIX: &str = ".passed";

pub(crate) fn marker_name(newest_segment: u64, passed: &Cursor) -> String {
    format!("{newest_segment:x}-{:x}-{:x}-{:x}{MARKER_SUFFIX}", passed.seq, passed.items, passed.bytes)
}

/// Reverses [`marker_name`].
pub(crate) fn parse_marker(name: &str) -> Option<(u64, Cursor)> {
    let mut numbers = name.strip_suffix(MARKER_SUFFIX)?.split('-').map(|hex| u64::from_str_radix(hex, 16).ok());
    let mut next = || numbers.next().flatten();
    Some((next()?, Cursor { seq: next()?, items: next()?, bytes: next()?, sent_upto: 0 }))
}

/// Moves the recovered cursors to the position of a valid progress marker among the file `names`.
pub(crate) fn apply_markers(names: &[String], newest_segment: u64, state: &mut LiveState) {
    for (_, passed) in names.iter().filter_map(|name| parse_marker(name)).filter(|(n, _)| *n == newest_segment) {
        for d in state.destinations.values_mut().filter(|d| d.cursor.seq < passed.seq) {
            d.cursor = Cursor { sent_upto: d.cursor.sent_upto, ..passed };
        }
    }
}
