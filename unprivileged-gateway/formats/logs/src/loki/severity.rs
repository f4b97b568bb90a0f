//! Renders a record's severity in as few bytes as possible.
//!
//! OTLP has a severity number and a severity text, and Loki expects `detected_level`. All three would add 70 bytes to
//! every line. So `detected_level` is sent for every record with a severity, `severity_text` only if it differs from
//! that in more than case, and `severity_number` only if it is not the lowest of its level's four numbers.
//!
//! A sender uses few severities, so each is rendered once and then copied.

use super::metadata::{Pair, name_hash, plain_pair};
use crate::level::{LEVELS, of_value};

/// The name of the pair that holds the level.
pub(super) const LEVEL: &str = "detected_level";
/// The number of cached severities. There is one slot per severity number, including 0 for unset.
const SLOTS: usize = 32;
/// Longer severity texts share one extra slot, which is cleared after each push.
const KEPT_TEXT_BYTES: usize = 64;
/// The maximum number of pairs that a severity produces.
const PAIRS: usize = 3;

/// The severity of a record as structured metadata.
#[derive(Default)]
pub(super) struct Severity {
    number: i32,
    text: Vec<u8>,
    pub(super) rendered: Vec<u8>,
    /// The hashes of the names in `rendered`. Unused elements are 0.
    pub(super) names: [u64; PAIRS],
    pub(super) entries: usize,
    pub(super) size: usize,
    /// The part of `size` that is `detected_level`.
    pub(super) level_bytes: usize,
}

/// A cache of rendered severities, keyed by number and text.
pub(super) struct Severities {
    slots: Vec<Severity>,
}

impl Default for Severities {
    fn default() -> Severities {
        // The last slot is for texts too long to keep.
        Severities { slots: (0..=SLOTS).map(|_| Severity::default()).collect() }
    }
}

impl Severities {
    /// `number` and `text` come from the record, and are 0 and empty if unset.
    #[inline]
    pub(super) fn get(&mut self, number: i32, text: &[u8]) -> &Severity {
        let kept = text.len() <= KEPT_TEXT_BYTES;
        let slot = &mut self.slots[if kept { number as usize % SLOTS } else { SLOTS }];
        if slot.number != number || slot.text != text {
            render(slot, number, text);
        }
        slot
    }
}

impl Severities {
    /// Releases a text that was too long to keep.
    pub(super) fn release_oversized(&mut self) {
        self.slots[SLOTS] = Severity::default();
    }
}

#[cold]
fn render(slot: &mut Severity, number: i32, text: &[u8]) {
    *slot = Severity { number, text: text.to_vec(), ..Severity::default() };
    if number == 0 && text.is_empty() {
        return;
    }
    let level = level(number, text);
    let mut add = |name: &str, value: &[u8]| {
        let Pair { hash, size } = plain_pair(&mut slot.rendered, name, value);
        slot.names[slot.entries] = hash;
        slot.entries += 1;
        slot.size += size;
    };
    if !text.is_empty() && text.to_ascii_lowercase() != level.as_bytes() {
        add("severity_text", text);
    }
    let first_of_four = (1..=24).contains(&number) && number % 4 == 1;
    if number != 0 && !first_of_four {
        add("severity_number", number.to_string().as_bytes());
    }
    add(LEVEL, level.as_bytes());
    slot.level_bytes = LEVEL.len() + level.len();
}

/// Returns Loki's name for the level, from the number if it is valid, or else from the text.
pub fn level(number: i32, text: &[u8]) -> &'static str {
    if let 1..=24 = number {
        return LEVELS[(number as usize - 1) / 4];
    }
    of_value(text).unwrap_or("unknown")
}

/// The precomputed hashes of the metadata names of the record's own fields.
pub(super) struct FieldNames {
    pub(super) trace_id: u64,
    pub(super) span_id: u64,
    pub(super) event_name: u64,
}

impl Default for FieldNames {
    fn default() -> FieldNames {
        let [trace_id, span_id, event_name] = ["trace_id", "span_id", "event_name"].map(|n| name_hash(n.as_bytes()));
        FieldNames { trace_id, span_id, event_name }
    }
}
