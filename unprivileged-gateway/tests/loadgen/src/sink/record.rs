//! Records the data that the sink received, by protocol, sender and sequence number.
//!
//! At most [`SENDERS_MAX`] senders are tracked. The records of further ones are only counted.

use super::profile::Profiles;
use crate::sequence_set::{Budget, SequenceSet};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::time::{SystemTime, UNIX_EPOCH};

/// The maximum number of tracked senders over all kinds of record.
const SENDERS_MAX: usize = 4_096;
/// The maximum number of runs that are reported for one sender. A set with more runs is incomplete anyway.
const RUNS_MAX: usize = 200_000;

/// A kind of record at a kind of listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RecordKind {
    Loki,
    OtlpLogs,
    OtlpTraces,
}

impl RecordKind {
    pub const ALL: [RecordKind; 3] = [RecordKind::Loki, RecordKind::OtlpLogs, RecordKind::OtlpTraces];

    pub const fn name(self) -> &'static str {
        match self {
            RecordKind::Loki => "loki",
            RecordKind::OtlpLogs => "otlp_logs",
            RecordKind::OtlpTraces => "otlp_traces",
        }
    }

    pub fn from_name(name: &str) -> Option<RecordKind> {
        RecordKind::ALL.into_iter().find(|l| l.name() == name)
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq)]
pub struct ListenerCounts {
    /// The requests that were read completely, whatever the response.
    pub requests: u64,
    /// The requests that got a fault, by HTTP status (or its equivalent for gRPC). 0 means no response.
    pub faulted: BTreeMap<u16, u64>,
    /// The requests that the simulated server refused by its own rules, by HTTP status (or its equivalent for gRPC).
    #[serde(default)]
    pub refused: BTreeMap<u16, u64>,
    /// The requests that could not be decompressed or decoded, and got a 400.
    pub malformed: u64,
    /// The size of the stored requests' bodies before decompression.
    pub wire_bytes: u64,
    /// The size of the stored requests' bodies after decompression.
    pub decoded_bytes: u64,
    /// The stored records, including duplicates.
    pub records: u64,
    /// The stored records that have no ID.
    pub unnumbered: u64,
    /// The total length of the lines in Loki's records.
    pub line_bytes: u64,
}

/// The reported sequence numbers of one sender.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct Sender {
    pub lane: RecordKind,
    pub sender: u32,
    pub unique: u64,
    pub duplicates: u64,
    pub untracked: u64,
    /// The half-open runs of received sequence numbers, if they were requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub runs: Option<Vec<(u64, u64)>>,
}

/// The response to `GET /report`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq)]
pub struct Report {
    #[serde(rename = "doors")]
    pub listeners: BTreeMap<String, ListenerCounts>,
    pub unique: u64,
    pub duplicates: u64,
    /// The numbers that did not fit into the bounded sets. Verification fails unless this is 0.
    pub untracked: u64,
    /// The records that a simulated server refused or dropped, by its reason and including duplicates.
    #[serde(default)]
    pub discarded: BTreeMap<String, u64>,
    /// The discarded records that the response did not mention.
    #[serde(default)]
    pub unreported: u64,
    pub senders: Vec<Sender>,
    pub first_at_ms: u64,
    pub last_at_ms: u64,
}

fn unix_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_millis() as u64)
}

#[derive(Default)]
pub struct SinkState {
    listeners: BTreeMap<&'static str, ListenerCounts>,
    senders: Vec<(RecordKind, u32, SequenceSet)>,
    budget: Budget,
    /// The index of the last sender, which is nearly always the next one too.
    recent: usize,
    unplaced: u64,
    discarded: BTreeMap<&'static str, u64>,
    unreported: u64,
    first_at_ms: u64,
    last_at_ms: u64,
    kept: VecDeque<serde_json::Value>,
    keep: usize,
    pub profiles: Profiles,
}

impl SinkState {
    /// `keep` is the number of records that are kept in full for `GET /recent`.
    pub fn new(keep: usize) -> SinkState {
        SinkState { keep, ..SinkState::default() }
    }

    pub fn listener(&mut self, name: &'static str) -> &mut ListenerCounts {
        self.listeners.entry(name).or_default()
    }

    pub fn tick(&mut self, lane: RecordKind, sender: u32, seq: u64) {
        let is_sender = |s: &(RecordKind, u32, SequenceSet)| s.0 == lane && s.1 == sender;
        if !self.senders.get(self.recent).is_some_and(is_sender) {
            self.recent = match self.senders.iter().position(is_sender) {
                Some(at) => at,
                None if self.senders.len() >= SENDERS_MAX => {
                    self.unplaced += 1;
                    return;
                }
                None => {
                    self.senders.push((lane, sender, SequenceSet::default()));
                    self.senders.len() - 1
                }
            };
        }
        self.senders[self.recent].2.insert(seq, &mut self.budget);
    }

    /// Counts records that a server refused or dropped.
    pub fn discard(&mut self, reason: &'static str, records: u64) {
        *self.discarded.entry(reason).or_default() += records;
    }

    pub fn add_unreported(&mut self, records: u64) {
        self.unreported += records;
    }

    pub fn touch(&mut self) {
        let now = unix_ms();
        self.last_at_ms = now;
        if self.first_at_ms == 0 {
            self.first_at_ms = now;
        }
    }

    pub fn keeps(&self) -> bool {
        self.keep > 0
    }

    /// Keeps a record, and adds its time of arrival as `at_ms`.
    pub fn keep(&mut self, mut record: serde_json::Value) {
        if self.keep == 0 {
            return;
        }
        record["at_ms"] = unix_ms().into();
        if self.kept.len() >= self.keep {
            self.kept.pop_front();
        }
        self.kept.push_back(record);
    }

    pub fn kept(&self) -> impl Iterator<Item = &serde_json::Value> {
        self.kept.iter()
    }

    pub fn take_kept(&mut self) -> Vec<serde_json::Value> {
        std::mem::take(&mut self.kept).into()
    }

    pub fn reset(&mut self) {
        *self = SinkState::new(self.keep);
    }

    pub fn presence(&self, lane: RecordKind, sender: u32) -> Option<&SequenceSet> {
        self.senders.iter().find(|s| s.0 == lane && s.1 == sender).map(|s| &s.2)
    }

    pub fn report(&self, runs: bool) -> Report {
        let senders: Vec<Sender> = self
            .senders
            .iter()
            .map(|(lane, sender, p)| Sender {
                lane: *lane,
                sender: *sender,
                unique: p.unique,
                duplicates: p.duplicates,
                untracked: p.untracked,
                runs: runs.then(|| p.runs()).filter(|r| r.len() <= RUNS_MAX),
            })
            .collect();
        Report {
            listeners: self.listeners.iter().map(|(name, listener)| ((*name).to_owned(), listener.clone())).collect(),
            unique: senders.iter().map(|s| s.unique).sum(),
            duplicates: senders.iter().map(|s| s.duplicates).sum(),
            untracked: senders.iter().map(|s| s.untracked).sum::<u64>() + self.unplaced,
            discarded: self.discarded.iter().map(|(reason, count)| ((*reason).to_owned(), *count)).collect(),
            unreported: self.unreported,
            senders,
            first_at_ms: self.first_at_ms,
            last_at_ms: self.last_at_ms,
        }
    }
}
