//! A node's partial result for one page of a search, and the merging of the results of several nodes.
//!
//! Every record has a key that begins with its time, and that does not depend on the node that holds it. A [`Part`] has
//! all matches from the cursor up to its `next` key. Merging preserves this property, so parts can be merged in any
//! order. A cursor is little more than a key, so no node keeps state between the pages of a search.
//!
//! Records with the same time and content are shown as often as the node with the most copies has them. Limitation: if
//! one timestamp has more records than fit into a page, a request that was retried to another node may be shown twice.

use super::held::Held;
use api::{NodeAnswer, SearchPage, Searched};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::{BTreeMap, HashMap};

/// The maximum number of records in a page.
pub const PAGE_RECORDS_MAX: usize = 5_000;
/// A page ends before the record that would make it larger, unless that is its first.
const PAGE_BYTES_MAX: usize = 2 << 20;
/// However many nodes have matches, each may return this many records and bytes.
const NODE_SIZE_MIN: SizeLimit = SizeLimit { records: 100, bytes: 128 << 10 };

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Order {
    #[default]
    Newest,
    Oldest,
}

impl Order {
    /// Converts a time or a position to a number that ascends in this order, or back.
    pub(super) fn rank(self, value: u64) -> u64 {
        if self == Order::Newest { !value } else { value }
    }
}

/// The ranks of a record's time, receive time, position in its request, and hash.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct SortKey(pub(super) [u64; 4]);

impl SortKey {
    /// Returns the key that precedes all records of a time.
    pub(super) fn first_of(time: u64) -> SortKey {
        SortKey([time, 0, 0, 0])
    }

    pub(super) fn time(self) -> u64 {
        self.0[0]
    }

    /// Returns the time and the hash, which are the same for all copies of a record.
    fn time_and_hash(self) -> (u64, u64) {
        (self.0[0], self.0[3])
    }
}

/// The position at which a search continues.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cursor {
    pub(super) from: SortKey,
    /// The number of nodes that had matches for the previous page. The size of the next page is split among them.
    holders: u64,
}

impl std::fmt::Display for Cursor {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for number in self.from.0 {
            write!(out, "{number:x}.")?;
        }
        write!(out, "{:x}", self.holders)
    }
}

impl std::str::FromStr for Cursor {
    type Err = ();

    fn from_str(text: &str) -> Result<Cursor, ()> {
        let numbers: Vec<_> = text.splitn(5, '.').map(|number| u64::from_str_radix(number, 16)).collect();
        match numbers[..] {
            [Ok(time), Ok(received), Ok(index), Ok(hash), Ok(holders)] => {
                Ok(Cursor { from: SortKey([time, received, index, hash]), holders })
            }
            _ => Err(()),
        }
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Paging {
    pub order: Order,
    pub cursor: Cursor,
    /// The maximum number of records, from 1 to [`PAGE_RECORDS_MAX`].
    pub limit: usize,
}

/// The maximum size of a page or a part.
#[derive(Clone, Copy)]
pub(super) struct SizeLimit {
    records: usize,
    bytes: usize,
}

impl Paging {
    fn page_size(&self) -> SizeLimit {
        SizeLimit { records: self.limit.clamp(1, PAGE_RECORDS_MAX), bytes: PAGE_BYTES_MAX }
    }

    /// Returns how much one node collects, which is twice its even share of a page. If each node collected a whole
    /// page, the merge would discard most of what they send.
    pub(super) fn node_size(&self) -> SizeLimit {
        let page = self.page_size();
        let nodes = self.cursor.holders.max(2);
        let share_of = |total: usize| (2 * total as u64 / nodes) as usize;

        SizeLimit {
            records: share_of(page.records).max(NODE_SIZE_MIN.records).min(page.records),
            bytes: share_of(page.bytes).max(NODE_SIZE_MIN.bytes),
        }
    }
}

/// The matches of one or more nodes from the cursor on.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Part {
    #[serde(with = "as_list")]
    records: BTreeMap<SortKey, Box<RawValue>>,
    /// The first key that has not been searched, or `None` if the search is complete.
    next: Option<SortKey>,
    /// The numbers of unreadable records, each with the rank of a time near them.
    pub(super) unreadable: Vec<(u64, u64)>,
    /// The number of nodes that have found records.
    holders: u64,
    /// The time before which a node has deleted records, in Unix milliseconds.
    pub(super) deleted_before_ms: Option<u64>,
    pub nodes: Vec<NodeAnswer>,
    /// Version 0.7.0 discards a part of a search with operators unless this is set.
    pub knows_operators: bool,
    #[serde(skip)]
    bytes: usize,
}

/// Serialises the records as a list of pairs, because the key of a JSON object cannot be a list.
mod as_list {
    use super::{BTreeMap, Deserialize, RawValue, SortKey};

    type Records = BTreeMap<SortKey, Box<RawValue>>;

    pub(super) fn serialize<S: serde::Serializer>(records: &Records, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(records)
    }

    pub(super) fn deserialize<'a, D: serde::Deserializer<'a>>(deserializer: D) -> Result<Records, D::Error> {
        Ok(Vec::deserialize(deserializer)?.into_iter().collect())
    }
}

impl Part {
    /// Returns the empty part of this node.
    pub(super) fn of(held: Held) -> Part {
        Part { deleted_before_ms: held.deleted_before_ms, nodes: vec![held.node], ..Part::default() }
    }

    /// Returns the part of a node that has not responded.
    pub fn missing(name: String, error: String) -> Part {
        Part { nodes: vec![NodeAnswer { name, held_since_ms: None, error: Some(error) }], ..Part::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Whether a record with this key would be in the part.
    pub(super) fn admits(&self, key: SortKey) -> bool {
        self.next.is_none_or(|next| key < next)
    }

    /// Adds a record, and removes the last ones if the part is then larger than `size`.
    pub(super) fn add(&mut self, key: SortKey, record: Box<RawValue>, size: SizeLimit) {
        if !self.admits(key) {
            return;
        }

        self.holders = self.holders.max(1);
        self.bytes += record.get().len();
        if let Some(replaced) = self.records.insert(key, record) {
            self.bytes -= replaced.get().len();
        }

        while self.records.len() > size.records || (self.bytes > size.bytes && self.records.len() > 1) {
            let Some((last, record)) = self.records.pop_last() else { break };
            self.next = Some(last);
            self.bytes -= record.get().len();
        }
    }

    /// Ends the part before a key.
    pub(super) fn end_before(&mut self, next: SortKey) {
        if self.admits(next) {
            self.next = Some(next);
            let removed = self.records.split_off(&next);
            self.bytes -= removed.values().map(|record| record.get().len()).sum::<usize>();
        }
    }

    /// Ends the part between two times if it can, so that all copies of a record are compared within one page.
    pub(super) fn align(&mut self) {
        if let Some(next) = self.next
            && let Some((first, _)) = self.records.first_key_value()
            && first.time() < next.time()
        {
            self.end_before(SortKey::first_of(next.time()));
        }
    }

    /// Adds the matches of another part, and omits those that are copies of records in this one.
    pub fn merge(&mut self, mut other: Part, paging: &Paging) {
        if let Some(next) = other.next {
            self.end_before(next);
        }

        // Records with the same key are copies. Each remaining record of this part can still stand for one record of
        // the other that has the same time and content.
        let mut unmatched_copies = HashMap::<_, usize>::new();
        for key in self.records.keys() {
            if other.records.remove(key).is_none() {
                *unmatched_copies.entry(key.time_and_hash()).or_default() += 1;
            }
        }

        // The sum is taken first, because `add` changes `self.holders`.
        let holders = self.holders.saturating_add(other.holders);
        for (key, record) in other.records {
            match unmatched_copies.get_mut(&key.time_and_hash()) {
                Some(copies) if *copies > 0 => *copies -= 1,
                _ => self.add(key, record, paging.page_size()),
            }
        }
        self.align();

        self.holders = holders;
        self.unreadable.extend(other.unreadable);
        self.deleted_before_ms = self.deleted_before_ms.max(other.deleted_before_ms);
        self.nodes.extend(other.nodes);
    }

    /// Returns the result, with each record as JSON.
    pub fn into_page(self, order: Order) -> SearchPage<Box<RawValue>> {
        let mut unreadable: u64 = 0;
        for &(time, records) in &self.unreadable {
            if self.admits(SortKey::first_of(time)) {
                unreadable = unreadable.saturating_add(records);
            }
        }

        SearchPage {
            records: self.records.into_values().collect(),
            next: self.next.map(|from| Cursor { from, holders: self.holders }.to_string()).unwrap_or_default(),
            searched: Searched {
                has_more: self.next.is_some(),
                reached_ms: self.next.map_or(0, |next| order.rank(next.time()).min(telemetry::now_ns()) / 1_000_000),
                unreadable,
                deleted_before_ms: self.deleted_before_ms,
                nodes: self.nodes,
                archive: None,
            },
        }
    }
}
