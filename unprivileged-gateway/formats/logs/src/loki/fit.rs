//! Trims structured metadata that exceeds Loki's limits, so that the line is still stored.
//!
//! The record's own fields have priority, then the shorter pairs. Long values are truncated, and the order is kept.

use super::Limits;
use super::entry::CUT_MARKER;
use super::metadata::pairs;
use model::proto::loki::{entry_adapter, label_pair_adapter, stream_adapter};
use model::wire::{Fields, Value, put_bytes, put_varint};
use std::cmp::Reverse;

/// The metadata names of the record's own fields.
const RECORD_FIELDS: [&[u8]; 6] =
    [b"trace_id", b"span_id", b"detected_level", b"event_name", b"severity_text", b"severity_number"];

/// Rewrites the entry that begins at `start` with metadata that fits the limits.
#[cold]
pub(super) fn fit(out: &mut Vec<u8>, start: usize, limits: &Limits) {
    let Some(Ok((_, Value::Bytes(content)))) = Fields(&out[start..]).next() else { return };
    let mut fitted = Vec::with_capacity(content.len());
    let mut metadata = Vec::new();
    let mut fields = Fields(content);
    loop {
        let before = fields.0;
        let Some(Ok((number, _))) = fields.next() else { break };
        let whole = &before[..before.len() - fields.0.len()];
        if number == entry_adapter::STRUCTURED_METADATA { &mut metadata } else { &mut fitted }.extend_from_slice(whole);
    }
    for (name, value) in fitting(pairs(&metadata).map(|(name, value, _)| (name, value)).collect(), limits) {
        let mut pair = Vec::with_capacity(name.len() + value.len() + 8);
        put_bytes(&mut pair, label_pair_adapter::NAME, name);
        put_bytes(&mut pair, label_pair_adapter::VALUE, &value);
        put_bytes(&mut fitted, entry_adapter::STRUCTURED_METADATA, &pair);
    }
    out.truncate(start);
    out.push(model::wire::len_key(stream_adapter::ENTRIES));
    put_varint(out, fitted.len() as u64);
    out.extend_from_slice(&fitted);
}

/// Returns the pairs that are kept, with their values truncated where necessary.
pub(super) fn fitting<'a>(pairs: Vec<(&'a [u8], &'a [u8])>, limits: &Limits) -> Vec<(&'a [u8], Vec<u8>)> {
    let mut kept: Vec<usize> = (0..pairs.len()).collect();
    kept.sort_by_key(|i| {
        let (name, value) = pairs[*i];
        // A nested value is rendered only as far as the limit, so any length beyond it must not matter.
        (Reverse(RECORD_FIELDS.contains(&name)), name.len() + value.len().min(limits.metadata_bytes), name)
    });
    kept.truncate(limits.metadata_entries);
    // At least the names must fit.
    let mut names = 0;
    kept.retain(|i| {
        let fits = names + pairs[*i].0.len() <= limits.metadata_bytes;
        names += if fits { pairs[*i].0.len() } else { 0 };
        fits
    });
    kept.sort_unstable();
    let space = limits.metadata_bytes - names;
    let needed = |longest: usize| kept.iter().map(|i| pairs[*i].1.len().min(longest)).sum::<usize>();
    // Binary search for the maximum value length at which all pairs fit.
    let mut fits = 0;
    let mut over = kept.iter().map(|i| pairs[*i].1.len()).max().unwrap_or(0) + 1;
    while over - fits > 1 {
        let middle = fits + (over - fits) / 2;
        if needed(middle) <= space { fits = middle } else { over = middle }
    }
    kept.into_iter().map(|i| (pairs[i].0, shortened(pairs[i].1, fits))).collect()
}

fn shortened(value: &[u8], longest: usize) -> Vec<u8> {
    let mut out = value.to_vec();
    super::entry::cut(&mut out, 0, longest);
    debug_assert!(out.len() <= longest || longest < CUT_MARKER.len());
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fitted(pairs: &[(&str, &str)], entries: usize, bytes: usize) -> Vec<(String, String)> {
        let limits = Limits { metadata_entries: entries, metadata_bytes: bytes, ..Limits::default() };
        let pairs = pairs.iter().map(|(name, value)| (name.as_bytes(), value.as_bytes())).collect();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        fitting(pairs, &limits).iter().map(|(name, value)| (text(name), text(value))).collect()
    }

    #[test]
    fn long_values_are_truncated_and_short_ones_are_kept() {
        let pairs = [("stack", &"s".repeat(500)[..]), ("user", "ann"), ("trace_id", "0123456789abcdef")];
        let left = fitted(&pairs, 9, 100);
        assert_eq!(left[1..], [("user".into(), "ann".into()), ("trace_id".into(), "0123456789abcdef".into())]);
        assert!(left[0].1.ends_with("s...[cut]") && left[0].1.len() == 100 - 17 - 3 - 16, "{left:?}");
    }

    #[test]
    fn length_beyond_the_limit_does_not_decide_which_pair_stays() {
        for (a, b) in [(101, 500), (500, 101)] {
            assert_eq!(fitted(&[("a", &"x".repeat(a)), ("b", &"x".repeat(b))], 1, 100)[0].0, "a");
        }
    }

    #[test]
    fn record_fields_and_short_pairs_are_kept_if_there_are_too_many() {
        let pairs = [("long", "a long value"), ("trace_id", "0123456789abcdef"), ("a", "1"), ("b", "2")];
        let names: Vec<String> = fitted(&pairs, 2, 1_000).into_iter().map(|(name, _)| name).collect();
        assert_eq!(names, ["trace_id", "a"]);
        assert!(fitted(&pairs, 0, 1_000).is_empty() && fitted(&pairs, 9, 0).is_empty());
    }
}
