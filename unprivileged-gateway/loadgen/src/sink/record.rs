//! Records what arrived at the sink, by protocol, sender and sequence number.
//!
//! Limitation: senders are bounded at [`SENDERS_MAX`], later ones are only counted.

use super::profile::Profiles;
use crate::sequence_set::{Budget, SequenceSet};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::time::{SystemTime, UNIX_EPOCH};

/// Senders tracked, over all record kinds.
const SENDERS_MAX: usize = 4_096;
/// Runs printed for one sender; a set with more runs than this is incomplete anyway.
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

/// Counters of one listener.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq)]
pub struct ListenerCounts {
    /// Requests read to their end, whatever the answer.
    pub requests: u64,
    /// Requests answered with a fault, by status (gRPC: the HTTP counterpart; 0: no answer at all).
    pub faulted: BTreeMap<u16, u64>,
    /// Requests that the simulated server refused by its own rules, by status (gRPC: the HTTP counterpart).
    #[serde(default)]
    pub refused: BTreeMap<u16, u64>,
    /// Requests that were no snappy, gzip, zstd or protobuf of the right shape: answered 400.
    pub malformed: u64,
    /// Bytes of bodies as they came, of stored requests.
    pub wire_bytes: u64,
    /// The same after decompression.
    pub decoded_bytes: u64,
    /// Records stored, repeats included.
    pub records: u64,
    /// Records stored that carried no number.
    pub unnumbered: u64,
    /// Of Loki's records: the length of their lines.
    pub line_bytes: u64,
}

/// The sequence numbers of one sender, as printed.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct Sender {
    pub lane: RecordKind,
    pub sender: u32,
    pub unique: u64,
    pub duplicates: u64,
    pub untracked: u64,
    /// Half-open runs of the sequences present; only on request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub runs: Option<Vec<(u64, u64)>>,
}

/// Everything a sink knows, as `GET /report` prints it.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq)]
pub struct Report {
    #[serde(rename = "doors")]
    pub listeners: BTreeMap<String, ListenerCounts>,
    pub unique: u64,
    pub duplicates: u64,
    /// Numbers that the bounded sets could not hold; the verification refuses a report where this is not 0.
    pub untracked: u64,
    /// Records that a simulated server refused or dropped, by its own reason; repeats included.
    #[serde(default)]
    pub discarded: BTreeMap<String, u64>,
    /// Those of them that the response did not mention.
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
    /// Where the last number went: the next one nearly always goes there too.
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
    /// `keep`: how many records to keep in full for `GET /recent`.
    pub fn new(keep: usize) -> SinkState {
        SinkState { keep, ..SinkState::default() }
    }

    pub fn listener(&mut self, name: &'static str) -> &mut ListenerCounts {
        self.listeners.entry(name).or_default()
    }

    pub fn tick(&mut self, lane: RecordKind, sender: u32, seq: u64) {
        let fits = |s: &(RecordKind, u32, SequenceSet)| s.0 == lane && s.1 == sender;
        if !self.senders.get(self.recent).is_some_and(fits) {
            self.recent = match self.senders.iter().position(fits) {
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

    /// Counts what a server refused or dropped.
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

    /// Adds the time at which it came. Unit: Unix milliseconds.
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
