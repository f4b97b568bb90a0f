//! One simulated member: a real WAL on a simulated disk, two sinks, and a disk for its state.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster::{HandOverRecord, OrphanedLogs};
use wal::simulated_disk::SimulatedDisk;
use wal::{Appended, Destination, DestinationId, Disk, Epoch, Log, LogOptions, NewFrame, NodeId, Outcome, Space};

use super::super::network::Prng;
use super::delivery_log::DeliveryLog;

/// All members have the same destinations.
pub(super) const SINKS: [&str; 2] = ["a", "b"];
/// Segments are small, so that they are rolled and deleted in a short run.
const SEGMENT_BYTES: u64 = 16 << 10;
const SPACE_BYTES: u64 = 64 << 20;
/// The number of bytes that a sink receives at a time.
const BATCH_BYTES: usize = 64 << 10;
/// The commit interval when only cursors have changed.
const IDLE_COMMIT: Duration = Duration::from_secs(1);
const RECORD_FILE: &str = "handed-over";

pub(super) fn sink(at: usize) -> DestinationId {
    DestinationId::new("sink", SINKS[at])
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Away,
    /// The member queries its successors, and neither accepts nor sends records.
    Returning,
    Serving,
    Leaving,
}

pub(super) struct SimMember {
    pub(super) at: usize,
    pub(super) phase: Phase,
    pub(super) starts: u64,
    /// When it last reported its backlog.
    pub(super) reported_at: Duration,
    pub(super) node: NodeId,
    pub(super) disk: SimulatedDisk,
    pub(super) state_disk: SimulatedDisk,
    pub(super) orphans: OrphanedLogs,
    log: Option<Log>,
    /// The sequence number and record of each frame that is appended but not yet acknowledged.
    unsure: Vec<(u64, u64)>,
    /// The records by their sequence number in this WAL.
    pub(super) records: BTreeMap<u64, u64>,
    /// The sink and sequence number of each frame that was sent but is not yet covered by a synced cursor.
    unsynced_sent: Vec<(usize, u64)>,
    committed: Duration,
    seed: u64,
}

/// Encodes a record as a WAL payload.
fn payload(record: u64) -> Vec<u8> {
    let mut bytes = record.to_le_bytes().to_vec();
    bytes.resize(16 + (record % 13) as usize * 12, 7);
    bytes
}

pub(super) fn record(payload: &[u8]) -> u64 {
    payload.first_chunk().copied().map_or(0, u64::from_le_bytes)
}

impl SimMember {
    pub(super) fn new(at: usize, seed: u64) -> SimMember {
        SimMember {
            at,
            phase: Phase::Away,
            starts: 0,
            reported_at: Duration::ZERO,
            node: NodeId([at as u8 + 1; 16]),
            disk: SimulatedDisk::new(seed),
            state_disk: SimulatedDisk::new(seed ^ 5),
            orphans: OrphanedLogs::default(),
            log: None,
            unsure: Vec::new(),
            records: BTreeMap::new(),
            unsynced_sent: Vec::new(),
            committed: Duration::ZERO,
            seed,
        }
    }

    pub(super) fn log(&self) -> &Log {
        self.log.as_ref().expect("a running member has an open WAL")
    }

    /// Opens the existing WAL. A disk fault during the start kills the process, and another start follows.
    pub(super) fn open(&mut self, now: Duration) -> Result<(), String> {
        if self.start(now).is_err() {
            self.log = None;
            self.disk.restart_process();
            self.start(now)?;
        }
        self.phase = Phase::Returning;
        Ok(())
    }

    fn start(&mut self, now: Duration) -> Result<(), String> {
        self.starts += 1;
        let mut rng = Prng(self.seed ^ (self.starts << 32));
        let epoch = Epoch { counter: self.starts, random: rng.roll() };
        let space = Space::new(SPACE_BYTES, &["logs"]);
        let options = LogOptions {
            segment_bytes: SEGMENT_BYTES,
            tail_bytes: 16 << 10,
            ..LogOptions::new("logs", self.node, epoch, space, Box::new(move || rng.roll()))
        };
        let (log, _) = Log::open(Arc::new(self.disk.clone()), options, stamp(now)).map_err(|e| e.to_string())?;
        let wanted = SINKS.map(|name| Destination { kind: "sink".into(), name: name.into(), ..Destination::default() });
        log.register(&wanted, stamp(now)).map_err(|e| format!("registration failed on a healthy disk: {e}"))?;
        self.log = Some(log);
        Ok(())
    }

    /// Stops the process. If `power` is set, unsynced data is lost too.
    pub(super) fn end(&mut self, power: bool, deliveries: &mut DeliveryLog) {
        self.log = None;
        self.phase = Phase::Away;
        self.unsure.clear();
        // Records sent beyond the synced cursor may be sent again, as after any crash.
        for (sink, number) in self.unsynced_sent.drain(..) {
            deliveries.allow_duplicate(sink, self.records.get(&number).copied());
        }
        for disk in [&self.disk, &self.state_disk] {
            if power {
                disk.power_cut();
            } else {
                disk.restart_process();
            }
        }
    }

    /// Appends a record from a sender.
    pub(super) fn take(&mut self, record: u64, now: Duration) {
        let bytes = payload(record);
        let frame = NewFrame { parts: &[&bytes], items: 1, appended_at: stamp(now), ..NewFrame::default() };
        if let Ok(Appended::New { seq }) = self.log().append(frame) {
            self.records.insert(seq, record);
            self.unsure.push((seq, record));
        }
    }

    /// Does the work of the commit thread.
    pub(super) fn commit(&mut self, now: Duration, deliveries: &mut DeliveryLog) {
        let Some(log) = self.log.clone() else { return };
        if log.pending().frames > 0 || now >= self.committed + IDLE_COMMIT {
            self.committed = now;
            if log.is_closed() {
                let _ = log.reopen(stamp(now));
            }
            let _ = log.commit(stamp(now));
        }
        self.unsure.retain(|(seq, record)| match log.outcome(*seq) {
            Outcome::Pending => true,
            Outcome::Synced => {
                deliveries.acknowledged(*record);
                false
            }
            Outcome::Refused => false,
        });
        let kept = |at: usize| log.cursor_synced(&sink(at)).map_or(0, |cursor| cursor.seq);
        let kept = [kept(0), kept(1)];
        self.unsynced_sent.retain(|(sink, number)| *number >= kept[*sink]);
    }

    /// Sends a batch of the backlog to a sink that is up.
    pub(super) fn send(&mut self, at: usize, deliveries: &mut DeliveryLog) -> Result<(), String> {
        let log = self.log().clone();
        let id = sink(at);
        let Some(cursor) = log.cursor(&id).filter(|cursor| cursor.seq < log.stats().synced_seq) else { return Ok(()) };
        let batch = log.reader(cursor.seq).read(BATCH_BYTES).map_err(|e| e.to_string())?;
        let Some(last) = batch.frames.last().map(|f| f.seq).or(batch.skipped.last().map(|s| s.to - 1)) else {
            return Ok(());
        };
        for frame in batch.frames.iter().filter(|frame| !frame.is_done(&id)) {
            self.unsynced_sent.push((at, frame.seq));
            deliveries.delivered(at, record(&frame.payload), self.at)?;
        }
        log.advance(&id, last + 1, batch.frames.iter().map(|f| u64::from(f.items)).sum(), last + 1);
        Ok(())
    }

    /// The backlog of the slowest sink, in records.
    pub(super) fn backlog(&self) -> u64 {
        self.log().stats().destinations.iter().map(|d| d.waiting.items).max().unwrap_or_default()
    }

    pub(super) fn note(&self) -> HandOverRecord {
        HandOverRecord::read(&String::from_utf8_lossy(&self.state_disk.content(RECORD_FILE).unwrap_or_default()))
    }

    /// Replaces the hand-over record with a synced new file, as the gateway does.
    pub(super) fn write_record(&self, note: &HandOverRecord) -> std::io::Result<()> {
        let file = self.state_disk.create("new")?;
        file.write_all_at(note.text().as_bytes(), 0)?;
        file.sync_data()?;
        self.state_disk.rename("new", RECORD_FILE)?;
        self.state_disk.sync_dir()
    }

    pub(super) fn delete_record(&self) {
        let _ = self.state_disk.remove(RECORD_FILE);
    }
}

/// Converts virtual time to the WAL's clock, in Unix nanoseconds.
pub(super) fn stamp(now: Duration) -> u64 {
    1_700_000_000_000_000_000 + now.as_nanos() as u64
}
