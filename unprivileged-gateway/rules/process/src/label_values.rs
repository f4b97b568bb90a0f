//! Limits the number of values of the labels that single records get, because each value is a stream at the backend.
//!
//! Each namespace or set of files has the limit for itself. A value that has not occurred for an hour no longer counts.
//! The counts are not stored, so they begin again after a restart or a reload.

use model::passthrough_hasher::PassthroughHasher;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::hash::BuildHasherDefault;
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The default of `logs.max_label_values`.
pub const LABEL_VALUES_MAX: u32 = 100;
/// A longer value is never a label.
const VALUE_BYTES_MAX: usize = 256;
/// The maximum number of values of all labels together.
const ALL_VALUES_MAX: usize = 65_536;
const UNUSED_NS: u64 = 3_600_000_000_000;
/// The minimum time between two searches for unused values.
const SWEEP_NS: u64 = 60_000_000_000;

type ByHash<T> = HashMap<u64, T, BuildHasherDefault<PassthroughHasher>>;

#[derive(Debug)]
pub(crate) struct LabelValues {
    /// The setting, as the counter of failures names it.
    name: Arc<str>,
    max: u32,
    seen: Mutex<Seen>,
}

#[derive(Debug, Default)]
struct Seen {
    /// For each value, the hash of its label and the time of its last use.
    values: ByHash<(u64, u64)>,
    counts: ByHash<u32>,
    swept_at: u64,
}

impl LabelValues {
    pub(crate) fn new(max: u32) -> LabelValues {
        LabelValues { name: "logs.max_label_values".into(), max, seen: Mutex::default() }
    }

    pub(crate) fn name(&self) -> &Arc<str> {
        &self.name
    }

    /// Returns whether the label may have this value. `now` is in Unix nanoseconds.
    pub(crate) fn admit(&self, scope: u64, name: &[u8], value: &[u8], now: u64) -> bool {
        if value.is_empty() || value.len() > VALUE_BYTES_MAX {
            return value.is_empty();
        }
        let label = xxh3_64_with_seed(name, scope);
        let key = xxh3_64_with_seed(value, label);
        let seen = &mut *self.seen.lock();
        if let Some((_, used_at)) = seen.values.get_mut(&key) {
            *used_at = now;
            return true;
        }
        if now.abs_diff(seen.swept_at) >= SWEEP_NS {
            seen.sweep(now);
        }
        let has_space = seen.values.len() < ALL_VALUES_MAX && seen.counts.get(&label).copied().unwrap_or(0) < self.max;
        if has_space {
            *seen.counts.entry(label).or_default() += 1;
            seen.values.insert(key, (label, now));
        }
        has_space
    }
}

impl Seen {
    fn sweep(&mut self, now: u64) {
        self.values.retain(|_, (_, used_at)| now.saturating_sub(*used_at) < UNUSED_NS);
        self.counts.clear();
        for (label, _) in self.values.values() {
            *self.counts.entry(*label).or_default() += 1;
        }
        self.swept_at = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_scope_has_its_own_limit_and_unused_values_are_forgotten() {
        let values = LabelValues::new(2);
        let admitted = |scope, value: &str, now| values.admit(scope, b"code", value.as_bytes(), now);
        assert_eq!(["a", "b", "c", "a", ""].map(|value| admitted(1, value, 0)), [true, true, false, true, true]);
        assert!(admitted(2, "c", 0) && values.admit(1, b"other", b"c", 0));
        assert!(!values.admit(2, b"code", &[b'x'; VALUE_BYTES_MAX + 1], 0));
        assert!(admitted(1, "a", UNUSED_NS - 1));
        assert_eq!(["c", "d"].map(|value| admitted(1, value, UNUSED_NS)), [true, false], "only `b` was unused");
    }
}
