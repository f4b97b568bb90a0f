//! Admits the first label sets of each metric, and finds the label that makes the others differ.
//!
//! Limitation: each gateway admits for itself, and begins again after a restart or a reload.

use std::collections::{BTreeMap, HashMap};
use xxhash_rust::xxh3::xxh3_64;

/// The maximum number of label sets of all metrics of a stage, which take about 32 MiB.
const ADMITTED_MAX: usize = 1_000_000;
/// A label set gives up its place when it has had no sample for this long.
const IDLE_S: u32 = 600;
const SWEEP_EVERY_S: u32 = 60;
/// The maximum numbers of metrics whose excess is examined, of the labels of each, and of the values of a label.
const EXAMINED_MAX: usize = 100;
const LABELS_MAX: usize = 32;
const VALUES_MAX: usize = 256;
const NAME_BYTES_MAX: usize = 200;

/// A metric that has more label sets than its stage allows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Overflow {
    pub stage: String,
    pub metric: String,
    /// The label that has the most values among the label sets beyond the limit.
    pub label: String,
}

#[derive(Debug, Default)]
struct Excess {
    seen_s: u32,
    /// The hashes of each label's values. They stop growing when one label has reached the maximum.
    values: BTreeMap<String, Vec<u64>>,
}

#[derive(Debug, Default)]
pub(super) struct Budget {
    /// The metric of each label set, and the time of its last sample.
    admitted: HashMap<u64, (u64, u32)>,
    sizes: HashMap<u64, u32>,
    excesses: BTreeMap<String, Excess>,
    swept_s: u32,
}

impl Budget {
    pub(super) fn admits(&mut self, metric: &str, label_set: u64, max: u32, now_s: u32) -> bool {
        if now_s.abs_diff(self.swept_s) >= SWEEP_EVERY_S {
            self.sweep(now_s);
        }
        if let Some((_, seen_s)) = self.admitted.get_mut(&label_set) {
            *seen_s = now_s;
            return true;
        }
        let metric = xxh3_64(metric.as_bytes());
        let has_room = self.admitted.len() < ADMITTED_MAX && self.sizes.get(&metric).is_none_or(|size| *size < max);
        if has_room {
            self.admitted.insert(label_set, (metric, now_s));
            *self.sizes.entry(metric).or_default() += 1;
        }
        has_room
    }

    fn sweep(&mut self, now_s: u32) {
        self.swept_s = now_s;
        self.admitted.retain(|_, (_, seen_s)| now_s.abs_diff(*seen_s) < IDLE_S);
        self.excesses.retain(|_, excess| now_s.abs_diff(excess.seen_s) < IDLE_S);
        self.sizes.clear();
        for (metric, _) in self.admitted.values() {
            *self.sizes.entry(*metric).or_default() += 1;
        }
    }

    /// Notes the labels of a set that was not admitted.
    pub(super) fn examine<'a>(&mut self, metric: &str, labels: impl Iterator<Item = (&'a str, &'a str)>, now_s: u32) {
        if !self.excesses.contains_key(metric) && self.excesses.len() < EXAMINED_MAX && metric.len() <= NAME_BYTES_MAX {
            self.excesses.insert(metric.to_owned(), Excess::default());
        }
        let Some(Excess { seen_s, values }) = self.excesses.get_mut(metric) else { return };
        *seen_s = now_s;
        if values.values().any(|hashes| hashes.len() >= VALUES_MAX) {
            return;
        }
        for (name, value) in labels.filter(|(name, _)| name.len() <= NAME_BYTES_MAX) {
            if !values.contains_key(name) && values.len() < LABELS_MAX {
                values.insert(name.to_owned(), Vec::new());
            }
            let hash = xxh3_64(value.as_bytes());
            if let Some(hashes) = values.get_mut(name).filter(|hashes| !hashes.contains(&hash)) {
                hashes.push(hash);
            }
        }
    }

    pub(super) fn overflows(&self, stage: &str) -> Vec<Overflow> {
        let overflow = |(metric, excess): (&String, &Excess)| {
            let label = excess.values.iter().max_by_key(|(_, hashes)| hashes.len()).map(|(name, _)| name.clone());
            Overflow { stage: stage.to_owned(), metric: metric.clone(), label: label.unwrap_or_default() }
        };
        self.excesses.iter().map(overflow).collect()
    }
}
