//! Limits the size of a configuration after its aliases and variables are expanded.
//!
//! A short text can use a long value many times. So every value is charged before it is copied, and all files of one
//! load share one [`SizeLimit`].

use crate::finding::Finding;
use crate::source::Place;

/// The maximum size of all values. It is twice the size of the largest file.
const BYTES_MAX: usize = 8 << 20;
/// The overhead that each key and value is charged in addition to its text.
pub(super) const NODE_BYTES: usize = 32;

/// Counts the bytes of one load.
#[derive(Default)]
pub(super) struct SizeLimit {
    used: usize,
}

impl SizeLimit {
    /// Charges the bytes and returns whether they are within the limit. The first failure adds a finding.
    pub(super) fn charge(&mut self, bytes: usize, place: Place, findings: &mut Vec<Finding>) -> bool {
        let was_exceeded = self.is_exceeded();
        self.used = self.used.saturating_add(bytes);
        if self.is_exceeded() && !was_exceeded {
            let mib = BYTES_MAX >> 20;
            let message = format!("the configuration is larger than {mib} MiB with its aliases and variables expanded");
            findings.push(Finding::error("", Some(place), message).help("use long values less often, or shorten them"));
        }
        !self.is_exceeded()
    }

    pub(super) fn is_exceeded(&self) -> bool {
        self.used > BYTES_MAX
    }
}
