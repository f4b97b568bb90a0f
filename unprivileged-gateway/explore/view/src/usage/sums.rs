//! The counts of one or more nodes, in a bounded size.
//!
//! Invariant: the amounts of a flow's senders are complete. Causes that do not fit are counted under an empty name.

use super::distinct::Distinct;
use super::examples::Examples;
use super::losses::{Messages, Parents};
use crate::instance::NAME_BYTES_MAX;
use crate::patterns::Patterns;
use crate::value::head;
use api::SeriesOverflow;
use model::signal::Signal;
use process::stored::Stored;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// The numbers of hashes that are kept of the series of a metric and of the values of a label, while there is room.
const SERIES_KEPT: usize = 4_096;
const LABEL_DIVISOR: usize = 8;
const KEPT_MIN: usize = 128;
const SENDERS_MAX: usize = 2_000;
const ATTRIBUTES_MAX: usize = 4_000;
const LABELS_MAX: usize = 24;
/// The estimated sizes of a row without its hashes, and of a hash.
const ROW_BYTES: usize = 400;
const HASH_BYTES: usize = 5;
/// The maximum size of the rows in memory, and in a node's response.
const BYTES_MAX: usize = 32 << 20;
const ENCODED_BYTES_MAX: usize = 3 << 20;

/// Separates the namespace, the service and the name in a key.
pub(super) const SEPARATOR: char = '\u{1f}';
/// The key of what `repeats` has saved. No rule of `hold_back` has an empty name.
pub(super) const REPEATS: &str = "";
/// The key of the senders that do not fit.
const OTHER_SENDERS: &str = "\u{1f}(other)";

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Amount {
    pub(super) records: u64,
    pub(super) bytes: u64,
    pub(super) errors: u64,
}

impl Amount {
    pub(super) fn of(record: &Stored<'_>, bytes: usize) -> Amount {
        Amount { records: record.items().into(), bytes: bytes as u64, errors: 0 }
    }
}

impl std::ops::AddAssign for Amount {
    fn add_assign(&mut self, other: Amount) {
        self.records = self.records.saturating_add(other.records);
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.errors = self.errors.saturating_add(other.errors);
    }
}

pub(super) fn add_sides(sums: &mut [Amount; 2], more: [Amount; 2]) {
    for (sum, amount) in sums.iter_mut().zip(more) {
        *sum += amount;
    }
}

/// One span name or metric of one sender.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Row {
    pub(super) amounts: [Amount; 2],
    pub(super) series: [Distinct; 2],
    pub(super) labels: BTreeMap<String, [Distinct; 2]>,
}

impl Row {
    pub(super) fn merge(&mut self, other: &Row, kept: usize) {
        add_sides(&mut self.amounts, other.amounts);
        for side in 0..2 {
            self.series[side].merge(&other.series[side], kept);
            for (name, theirs) in &other.labels {
                if let Some(values) = self.label(name) {
                    values[side].merge(&theirs[side], kept / LABEL_DIVISOR);
                }
            }
        }
    }

    fn label(&mut self, name: &str) -> Option<&mut [Distinct; 2]> {
        if !self.labels.contains_key(name) && self.labels.len() < LABELS_MAX {
            self.labels.insert(name.to_owned(), Default::default());
        }
        self.labels.get_mut(name)
    }

    fn hashes(&self) -> usize {
        self.series.iter().chain(self.labels.values().flatten()).map(Distinct::len).sum()
    }

    /// Returns the number by which the rows of a flow are ranked.
    fn weight(&self) -> (u64, u64) {
        (self.series.iter().map(Distinct::count).sum(), self.amounts.iter().map(|amount| amount.bytes).sum())
    }
}

/// The records of one signal that one destination gets.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Flow {
    pub(super) senders: HashMap<String, [Amount; 2]>,
    /// A key is that of the sender, followed by the name.
    pub(super) rows: HashMap<String, Row>,
    /// The columns are the records and the bytes of the first side, and then those of the second.
    pub(super) patterns: Patterns,
    /// A key is that of the sender, followed by the name. Those that come after the limit is reached are omitted.
    pub(super) attributes: HashMap<String, [Amount; 2]>,
    /// For each rule of `hold_back` and for [`REPEATS`], what it has taken and what was sent in its place or released.
    pub(super) savings: BTreeMap<String, [Amount; 2]>,
    pub(super) examples: Examples,
    /// A key is that of the sender, followed by the level and the message or the name.
    pub(super) messages: Messages,
    pub(super) parents: Parents,
    /// The messages of the records that are still sent, but with another text.
    pub(super) changed: Messages,
    /// How often the number of hashes that a row keeps was halved.
    halvings: u32,
    /// The size of what was added since the rows were last reduced.
    #[serde(skip)]
    added_bytes: usize,
}

impl Flow {
    pub(super) fn kept(&self) -> usize {
        (SERIES_KEPT >> self.halvings.min(16)).max(KEPT_MIN)
    }

    pub(super) fn sender(&mut self, key: &str) -> &mut [Amount; 2] {
        let key = if self.senders.len() < SENDERS_MAX || self.senders.contains_key(key) { key } else { OTHER_SENDERS };
        if !self.senders.contains_key(key) {
            self.senders.insert(key.to_owned(), Default::default());
        }
        self.senders.get_mut(key).expect("the key was just inserted")
    }

    pub(super) fn saving(&mut self, rule: &str) -> &mut [Amount; 2] {
        if !self.savings.contains_key(rule) {
            self.savings.insert(rule.to_owned(), Default::default());
        }
        self.savings.get_mut(rule).expect("the key was just inserted")
    }

    /// `sender` is the key of the sender, and is the same again afterwards.
    pub(super) fn add_attribute(&mut self, sender: &mut String, name: &[u8], side: usize, bytes: u64) {
        let length = sender.len();
        sender.push(SEPARATOR);
        sender.push_str(head(&String::from_utf8_lossy(name), NAME_BYTES_MAX));

        let mut amounts = [Amount::default(); 2];
        amounts[side] = Amount { records: 1, bytes, errors: 0 };
        self.add_to_attribute(sender, amounts);
        sender.truncate(length);
    }

    fn add_to_attribute(&mut self, key: &str, amounts: [Amount; 2]) {
        if let Some(sums) = self.attributes.get_mut(key) {
            add_sides(sums, amounts);
        } else if self.attributes.len() < ATTRIBUTES_MAX {
            self.attributes.insert(key.to_owned(), amounts);
        }
    }

    pub(super) fn row(&mut self, key: &str) -> &mut Row {
        if self.added_bytes > BYTES_MAX / 2 {
            self.reduce(BYTES_MAX / 2);
        }
        if !self.rows.contains_key(key) {
            self.added_bytes += ROW_BYTES + key.len();
            self.rows.insert(key.to_owned(), Row::default());
        }
        self.rows.get_mut(key).expect("the key was just inserted")
    }

    /// Adds the hashes of some series, and the names and the hashed values of their labels.
    pub(super) fn add_series(&mut self, key: &str, side: usize, series: &[u64], labels: &[(String, u64)]) {
        let kept = self.kept();
        let row = self.row(key);
        let mut added = series.iter().filter(|hash| row.series[side].add(**hash, kept)).count();
        for (name, value) in labels {
            added += usize::from(row.label(name).is_some_and(|values| values[side].add(*value, kept / LABEL_DIVISOR)));
        }
        self.added_bytes += added * HASH_BYTES;
    }

    /// Gives half of the size to the largest rows, and half to their hashes.
    fn reduce(&mut self, bytes_max: usize) {
        self.added_bytes = 0;
        let rows_max = bytes_max / 2 / ROW_BYTES;
        if self.rows.len() > rows_max {
            let kept = self.kept();
            let mut rows: Vec<(String, Row)> = self.rows.drain().collect();
            rows.sort_by_cached_key(|(_, row)| std::cmp::Reverse(row.weight()));
            let smaller = rows.split_off(rows_max);
            self.rows.extend(rows);
            for (key, row) in smaller {
                let sender = key.rsplit_once(SEPARATOR).map_or("", |(sender, _)| sender);
                let sender = if self.senders.contains_key(sender) { sender } else { OTHER_SENDERS };
                let row = Row { labels: BTreeMap::new(), ..row };
                self.rows.entry(format!("{sender}{SEPARATOR}")).or_default().merge(&row, kept);
            }
        }
        while self.kept() > KEPT_MIN && self.rows.values().map(Row::hashes).sum::<usize>() * HASH_BYTES > bytes_max / 2
        {
            self.halvings += 1;
            let kept = self.kept();
            for row in self.rows.values_mut() {
                let labels = row.labels.values_mut().flatten().map(|values| (values, kept / LABEL_DIVISOR));
                for (distinct, kept) in row.series.iter_mut().map(|series| (series, kept)).chain(labels) {
                    distinct.truncate(kept);
                }
            }
        }
    }

    /// Multiplies the amounts. The series are counted in full, and stay as they are.
    pub(super) fn scale(&mut self, factor: f64) {
        let scale = |number: &mut u64| *number = (*number as f64 * factor).round() as u64;
        let maps = self.senders.values_mut().chain(self.attributes.values_mut()).chain(self.savings.values_mut());
        for amount in maps.chain(self.rows.values_mut().map(|row| &mut row.amounts)).flatten() {
            for number in [&mut amount.records, &mut amount.bytes, &mut amount.errors] {
                scale(number);
            }
        }
        self.patterns.scale(scale);
        self.messages.scale(factor);
        self.changed.scale(factor);
    }

    pub(super) fn merge(&mut self, other: Flow) {
        for (key, amounts) in other.senders {
            add_sides(self.sender(&key), amounts);
        }
        for (key, row) in other.rows {
            let kept = self.kept();
            self.added_bytes += row.hashes() * HASH_BYTES;
            self.row(&key).merge(&row, kept);
        }
        for (key, amounts) in other.attributes {
            self.add_to_attribute(&key, amounts);
        }
        for (rule, amounts) in other.savings {
            add_sides(self.saving(&rule), amounts);
        }
        self.patterns.merge(other.patterns);
        self.messages.merge(other.messages);
        self.changed.merge(other.changed);
        self.parents.merge(other.parents);
        self.examples.merge(other.examples);
    }
}

#[derive(Default, Serialize, Deserialize)]
pub struct Sums {
    pub(super) flows: BTreeMap<(String, Signal), Flow>,
    /// The time of the oldest frame of each signal.
    pub(super) held_from_ms: BTreeMap<Signal, u64>,
    pub(super) overflows: BTreeSet<SeriesOverflow>,
    /// The rules that are active on some node, with their destinations and signals.
    pub(super) active_rules: BTreeSet<(String, Signal, String)>,
    /// The records that each stage has dropped since its node started, by the name and the signal of the stage.
    pub(super) dropped: BTreeMap<(String, Signal), u64>,
    /// For each signal, the records that the stages of a change would drop, and those that they were tried on.
    pub(super) tried: BTreeMap<Signal, [u64; 2]>,
    pub(super) is_estimate: bool,
    /// The nodes that a change does not apply to, because they have other rules.
    pub(super) unchanged_nodes: Vec<String>,
}

impl Sums {
    /// Fields are identified by position, so any change of a contained type needs a new version.
    pub const VERSION: &str = "3";

    pub fn merge(&mut self, mut other: Sums) {
        for (key, flow) in other.flows {
            self.flows.entry(key).or_default().merge(flow);
        }
        for (signal, from_ms) in other.held_from_ms {
            let known = self.held_from_ms.entry(signal).or_insert(from_ms);
            *known = from_ms.min(*known);
        }
        self.overflows.append(&mut other.overflows);
        self.active_rules.append(&mut other.active_rules);
        for (stage, records) in other.dropped {
            let sum = self.dropped.entry(stage).or_default();
            *sum = sum.saturating_add(records);
        }
        for (signal, [dropped, of]) in other.tried {
            let sums = self.tried.entry(signal).or_default();
            *sums = [sums[0].saturating_add(dropped), sums[1].saturating_add(of)];
        }
        self.is_estimate |= other.is_estimate;
        self.unchanged_nodes.append(&mut other.unchanged_nodes);
    }

    pub fn encode(mut self) -> Vec<u8> {
        let with_rows = self.flows.values().filter(|flow| !flow.rows.is_empty()).count();
        for flow in self.flows.values_mut() {
            flow.reduce(ENCODED_BYTES_MAX / with_rows.max(1));
        }
        rmp_serde::to_vec(&self).expect("MessagePack can represent every value of these types")
    }

    pub fn decode(bytes: &[u8]) -> Result<Sums, String> {
        rmp_serde::from_slice(bytes).map_err(|error| format!("its usage is invalid: {error}"))
    }
}
