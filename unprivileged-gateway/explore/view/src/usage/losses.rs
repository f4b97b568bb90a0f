//! What a change takes from one destination: the different messages, and the parents of the spans that remain.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The maximum size of the messages, and the estimated size of one without its text.
const MESSAGES_BYTES_MAX: usize = 512 << 10;
const MESSAGE_BYTES: usize = 64;
const SPANS_MAX: usize = 50_000;

/// The messages or the names of which a destination gets fewer records, or changed ones.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Messages {
    /// The records before the change less those after it.
    taken: HashMap<String, i64>,
    /// The taken records whose messages did not fit.
    pub(super) unlisted: u64,
    bytes: usize,
    /// The keys of the current frame, in which most messages cancel out, each with its number.
    #[serde(skip)]
    keys: HashMap<String, usize>,
    /// For the identity of a record, the number of its key and the hash of its text, the records before the change less
    /// those after it.
    #[serde(skip)]
    pending: BTreeMap<(u64, usize, u64), i64>,
}

impl Messages {
    /// The records of the first side are sent now, and those of the second with the change. A record whose text a stage
    /// changes has the same `identity` on both.
    pub(super) fn add(&mut self, key: &str, identity: u64, text: &str, side: usize, records: u64) {
        let next = self.keys.len();
        let number = self.keys.get(key).copied().unwrap_or_else(|| *self.keys.entry(key.to_owned()).or_insert(next));
        *self.pending.entry((identity, number, xxh3_64(text.as_bytes()))).or_default() +=
            if side == 0 { records as i64 } else { -(records as i64) };
    }

    /// Notes the records that the frame has lost, and gives `changed` those that only have another text now.
    pub(super) fn end_frame(&mut self, changed: &mut Messages) {
        let pending = Vec::from_iter(std::mem::take(&mut self.pending));
        let mut sums = vec![[0; 2]; self.keys.len()];
        for group in pending.chunk_by(|((one, ..), _), ((other, ..), _)| one == other) {
            let gained: i64 = group.iter().map(|(_, records)| (-records).max(0)).sum();
            let lost: i64 = group.iter().map(|(_, records)| (*records).max(0)).sum();
            let (mut to_pair, mut to_excuse) = (gained.min(lost), gained.min(lost));
            for &((_, number, _), records) in group {
                let (paired, excused) = (records.clamp(0, to_pair), (-records).clamp(0, to_excuse));
                to_pair -= paired;
                to_excuse -= excused;
                let [taken, rewritten] = &mut sums[number];
                *taken += records - paired + excused;
                *rewritten += paired;
            }
        }

        // A stage may also have changed what identifies the records.
        let is_none_lost = sums.iter().map(|[taken, _]| taken).sum::<i64>() == 0;
        for (key, number) in std::mem::take(&mut self.keys) {
            let [taken, rewritten] = sums[number];
            let (taken, rewritten) = if is_none_lost { (0, rewritten + taken.max(0)) } else { (taken, rewritten) };
            if rewritten > 0 {
                changed.note(key.clone(), rewritten);
            }
            if taken != 0 {
                self.note(key, taken);
            }
        }
    }

    fn note(&mut self, key: String, records: i64) {
        if let Some(sum) = self.taken.get_mut(&key) {
            *sum = sum.saturating_add(records);
        } else if self.bytes < MESSAGES_BYTES_MAX {
            self.bytes += MESSAGE_BYTES + key.len();
            self.taken.insert(key, records);
        } else {
            self.unlisted = self.unlisted.saturating_add(records.max(0) as u64);
        }
    }

    pub(super) fn scale(&mut self, factor: f64) {
        for records in self.taken.values_mut() {
            *records = (*records as f64 * factor).round() as i64;
        }
        self.unlisted = (self.unlisted as f64 * factor).round() as u64;
    }

    pub(super) fn merge(&mut self, other: Messages) {
        self.unlisted = self.unlisted.saturating_add(other.unlisted);
        for (key, records) in other.taken {
            self.note(key, records);
        }
    }

    /// Returns those that exceed what each of the others has lost.
    pub(super) fn beyond(&self, others: &[&Messages]) -> Messages {
        let excess = |(key, records): (&String, &i64)| {
            let known = others.iter().filter_map(|other| other.taken.get(key)).max().copied().unwrap_or(0);
            (key.clone(), records.saturating_sub(known))
        };
        let unlisted = self.unlisted.saturating_sub(others.iter().map(|other| other.unlisted).max().unwrap_or(0));
        Messages { taken: self.taken.iter().map(excess).collect(), unlisted, ..Messages::default() }
    }

    /// Returns the keys with their records, the most frequent first.
    pub(super) fn sorted(&self) -> Vec<(&str, u64)> {
        let taken = self.taken.iter().filter(|(_, records)| **records > 0);
        let mut taken: Vec<(&str, u64)> = taken.map(|(key, records)| (key.as_str(), *records as u64)).collect();
        taken.sort_by_key(|(key, records)| (std::cmp::Reverse(*records), *key));
        taken
    }
}

/// Matches spans with their parents, which may lie in other frames or on other nodes.
///
/// Above [`SPANS_MAX`], it keeps the spans whose hashes begin with zeros. All nodes keep the same ones.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Parents {
    /// For the hash of each span, whether each side has it, and the number of its children on the second side.
    spans: HashMap<u64, ([bool; 2], u32)>,
    zeros: u32,
}

impl Parents {
    pub(super) fn add(&mut self, side: usize, [trace_id, span_id, parent_id]: [&[u8]; 3]) {
        let hash = |id| xxh3_64_with_seed(id, xxh3_64(trace_id));

        self.update(hash(span_id), [side == 0, side == 1], 0);
        if side == 1 && !parent_id.is_empty() {
            self.update(hash(parent_id), [false; 2], 1);
        }
    }

    fn update(&mut self, hash: u64, is_sent: [bool; 2], children: u32) {
        if hash.leading_zeros() < self.zeros {
            return;
        }

        let (known, sum) = self.spans.entry(hash).or_default();
        *known = [known[0] || is_sent[0], known[1] || is_sent[1]];
        *sum = sum.saturating_add(children);
        if self.spans.len() > SPANS_MAX {
            self.keep(self.zeros + 1);
        }
    }

    fn keep(&mut self, zeros: u32) {
        self.zeros = zeros;
        self.spans.retain(|hash, _| hash.leading_zeros() >= zeros);
    }

    pub(super) fn merge(&mut self, other: Parents) {
        if other.zeros > self.zeros {
            self.keep(other.zeros);
        }
        for (hash, (is_sent, children)) in other.spans {
            self.update(hash, is_sent, children);
        }
    }

    /// Returns the number of the spans that are still sent, and whose parents no longer are.
    pub(super) fn orphans(&self) -> u64 {
        let removed = self.spans.values().filter(|(is_sent, _)| *is_sent == [true, false]);
        removed.map(|(_, children)| u64::from(*children)).sum::<u64>().saturating_mul(1 << self.zeros.min(32))
    }
}
