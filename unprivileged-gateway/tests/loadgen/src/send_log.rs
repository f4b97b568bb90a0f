//! The ledger, which records the sequence numbers that were acknowledged, refused or got no response.
//!
//! It is an append-only file of JSON lines: a header, then runs of sequence numbers with one outcome, then the summary.
//! Adjacent acknowledged runs of a sender are merged before they are written, which keeps the file small. If the
//! generator is killed, the last second is lost.

use crate::Signal;
use crate::sequence_set::normalise_ranges;
use crate::summary::Summary;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Write};
use std::path::Path;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The response was 2xx or gRPC 0, so the receiver is now responsible for these records.
    Acked,
    /// The response was an error, so the sender is still responsible for these records.
    Refused(Refusal),
    /// The connection broke or the request timed out. The records may or may not have been stored.
    Unanswered(String),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    /// The gRPC code or HTTP status.
    pub code: u16,
    pub message: String,
    /// The delay from RetryInfo or Retry-After.
    pub retry_after_ms: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Line {
    Begin {
        version: u32,
        endpoint: String,
        signal: Signal,
        batch: usize,
        started_ms: u64,
    },
    /// The sender, the first sequence number, and the count.
    Acked(u32, u64, u64),
    Refused(u32, u64, u64, Refusal),
    Broken(u32, u64, u64, String),
    End(Box<Summary>),
}

/// Half-open runs by sender.
pub type Runs = BTreeMap<u32, Vec<(u64, u64)>>;

pub struct Writer {
    out: Option<BufWriter<File>>,
    /// The last acknowledged run of each sender, which has not been written yet.
    open: BTreeMap<u32, (u64, u64)>,
    failed: Option<io::Error>,
}

impl Writer {
    /// Without a path, nothing is written.
    pub fn create(path: Option<&Path>) -> io::Result<Writer> {
        let out = path.map(File::create).transpose()?.map(BufWriter::new);
        Ok(Writer { out, open: BTreeMap::new(), failed: None })
    }

    pub fn write(&mut self, line: &Line) {
        let Some(out) = &mut self.out else { return };
        let written =
            serde_json::to_writer(&mut *out, line).map_err(io::Error::from).and_then(|()| out.write_all(b"\n"));
        if let Err(e) = written {
            self.failed.get_or_insert(e);
        }
    }

    pub fn account(&mut self, sender: u32, from: u64, count: u64, outcome: &Outcome) {
        match outcome {
            Outcome::Acked => match self.open.get_mut(&sender) {
                Some(open) if open.1 == from => open.1 = from + count,
                _ => {
                    if let Some(open) = self.open.insert(sender, (from, from + count)) {
                        self.write(&Line::Acked(sender, open.0, open.1 - open.0));
                    }
                }
            },
            Outcome::Refused(refusal) => self.write(&Line::Refused(sender, from, count, refusal.clone())),
            Outcome::Unanswered(why) => self.write(&Line::Broken(sender, from, count, why.clone())),
        }
    }

    /// Writes all outcomes so far to the file.
    pub fn flush(&mut self) {
        for (sender, (from, upto)) in std::mem::take(&mut self.open) {
            self.write(&Line::Acked(sender, from, upto - from));
        }
        if let Some(Err(e)) = self.out.as_mut().map(Write::flush) {
            self.failed.get_or_insert(e);
        }
    }

    /// Flushes, and returns the first write error, since an incomplete ledger must not be used for verification.
    pub fn finish(mut self) -> io::Result<()> {
        self.flush();
        self.failed.map_or(Ok(()), Err)
    }
}

/// The content of a ledger.
#[derive(Clone, Debug, Default)]
pub struct SendLog {
    pub signal: Option<Signal>,
    pub acked: Runs,
    pub refused: Runs,
    pub broken: Runs,
    pub refusals: Vec<Refusal>,
    pub summary: Option<Box<Summary>>,
}

impl SendLog {
    /// Fails on an I/O error or an invalid line. An incomplete last line is skipped, since the writer may have been
    /// killed.
    pub fn read(path: &Path) -> io::Result<SendLog> {
        let mut ledger = SendLog::default();
        let mut lines = BufReader::new(File::open(path)?).lines().peekable();
        while let Some(line) = lines.next() {
            match serde_json::from_str(&line?) {
                Ok(line) => ledger.add(line),
                Err(_) if lines.peek().is_none() => break,
                Err(e) => return Err(io::Error::other(format!("{}: invalid line in the ledger: {e}", path.display()))),
            }
        }
        for runs in [&mut ledger.acked, &mut ledger.refused, &mut ledger.broken] {
            for r in runs.values_mut() {
                *r = normalise_ranges(std::mem::take(r));
            }
        }
        Ok(ledger)
    }

    fn add(&mut self, line: Line) {
        let put = |runs: &mut Runs, sender, from: u64, count: u64| {
            runs.entry(sender).or_default().push((from, from.saturating_add(count)));
        };
        match line {
            Line::Begin { signal, .. } => self.signal = Some(signal),
            Line::Acked(sender, from, count) => put(&mut self.acked, sender, from, count),
            Line::Refused(sender, from, count, refusal) => {
                put(&mut self.refused, sender, from, count);
                self.refusals.push(refusal);
            }
            Line::Broken(sender, from, count, _) => put(&mut self.broken, sender, from, count),
            Line::End(summary) => self.summary = Some(summary),
        }
    }
}
