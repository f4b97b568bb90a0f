//! Checks that the WAL has space and keeps up, appends a frame, and reports when it is synced.
//!
//! Limitation: after many failed writes the oldest receipts are discarded and then count as synced, so a receipt must
//! be awaited within seconds.

use crate::incoming::{IncomingFrame, RETRY_AFTER, Refusal, RefusalClass, RefusalReason, unavailable};
use crate::{SignalLog, Store, frame_codec, is_sharded};
use model::record_limit::TOO_MANY_RECORDS;
use model::signal::Signal;
use std::sync::atomic::Ordering;
use telemetry::source::Source;
use wal::{Appended, Codec, NewFrame, Outcome, Refused, Stream, Watermark};
use xxhash_rust::xxh3::xxh3_64;

/// Senders are refused while more than this many bytes wait for the next sync of a WAL.
pub(super) const PENDING_BYTES_MAX: usize = 24 << 20;
/// The fill level of a signal's WAL at which pushes are refused, and files, journal and stacks are no longer read.
pub const PUSH_REFUSED_FROM: f64 = 0.85;
/// The fill level at which scrapes are skipped. Their series are small, and are needed most when space is short.
pub const SCRAPE_SKIPPED_FROM: f64 = 0.95;
/// The start of the peer of a frame of sums. The rest names their target, which has its own queue at a destination.
pub(crate) const SUM_PEER: &str = "sum/";

/// An appended frame whose sync can be awaited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receipt {
    pub signal: Signal,
    shard: usize,
    seq: u64,
}

impl Receipt {
    pub(crate) fn new(signal_log: &SignalLog, seq: u64) -> Receipt {
        Receipt { signal: signal_log.signal, shard: signal_log.shard, seq }
    }

    /// Returns the number of the frame if it is in this WAL.
    pub(crate) fn seq_in(self, signal_log: &SignalLog) -> Option<u64> {
        (self.signal == signal_log.signal && self.shard == signal_log.shard).then_some(self.seq)
    }
}

/// The result of an append. Only `New` and `Duplicate` may be acknowledged, after their receipt is synced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppendResult {
    /// The frame was appended and is not synced yet.
    New(Receipt),
    /// The WAL already has the whole frame. Nothing was stored.
    Duplicate(Receipt),
    /// The WAL already has a part of the frame. Nothing was stored; append the source's bytes `from..to` separately.
    Trim { from: u64, to: u64 },
    /// Earlier data is missing. Nothing was stored; resend from position `to`, or declare a gap.
    Rewind { to: u64 },
    /// Nothing is to be stored, because `process` dropped the records, and the source has no position to record.
    Dropped,
}

impl AppendResult {
    pub(crate) fn of(signal_log: &SignalLog, appended: Appended) -> AppendResult {
        match appended {
            Appended::New { seq } => AppendResult::New(Receipt::new(signal_log, seq)),
            Appended::Duplicate { seq } => AppendResult::Duplicate(Receipt::new(signal_log, seq)),
            Appended::Trim { from, to } => AppendResult::Trim { from, to },
            Appended::Rewind { to } => AppendResult::Rewind { to },
        }
    }
}

/// What is appended with a frame.
#[derive(Clone, Copy, Default)]
pub(crate) struct Extras<'a> {
    /// The request as its sender has compressed it.
    pub(crate) original: Option<&'a [u8]>,
    /// The source's previous frame. If the WAL has refused that one, it refuses this one too, which keeps their order.
    pub(crate) after: Option<Receipt>,
    /// The payload of a second frame in the same commit, for the journal of sums and other derived metrics.
    pub(crate) companion: Option<&'a [u8]>,
    /// The fingerprints that its records have passed; see [`crate::hiding`].
    pub(crate) passed: &'a [u32],
}

impl Store {
    /// Appends a frame of sums with its [`Extras::companion`]. Sums skip the stages, which their inputs have passed.
    pub(crate) fn append_finished(
        &self,
        signal_log: &SignalLog,
        incoming: &IncomingFrame,
        companion: &[u8],
    ) -> Result<AppendResult, Refusal> {
        let stages = self.outlet().hiding.stages();
        let passed = stages.hiding.marks.of(incoming.signal);
        let mark = self.outlet().hiding.stored_mark(incoming.signal, passed);
        let header = model::envelope::header_with_hidden(incoming.kind, &incoming.intake_meta, mark);
        let extras = Extras { companion: Some(companion), passed, ..Extras::default() };
        let appended = self.append_frame(signal_log, incoming, &header, extras)?;
        crate::usage::count(incoming, self.telemetry());
        Ok(appended)
    }

    /// Compresses a frame if that is configured, and copies it into the WAL's next group commit.
    pub(crate) fn append_frame(
        &self,
        signal_log: &SignalLog,
        incoming: &IncomingFrame,
        header: &[u8],
        Extras { original, after, companion, passed }: Extras<'_>,
    ) -> Result<AppendResult, Refusal> {
        // Stages may have made the records smaller, and readers must accept every frame that is acknowledged.
        if incoming.body.iter().any(|part| incoming.kind.has_too_many_records(part)) {
            return Err(too_large(TOO_MANY_RECORDS.to_owned()));
        }

        let mut parts: Vec<&[u8]> = Vec::with_capacity(incoming.body.len() + 1);
        parts.push(header);
        parts.extend(incoming.body.iter().map(|part| &part[..]));
        crate::refused_tenants::check(signal_log, incoming, &parts)?;

        let raw_len = parts.iter().map(|part| part.len()).sum::<usize>() as u32;
        let compressed = frame_codec::compress(incoming.kind, signal_log.compresses.load(Ordering::Relaxed), &parts);
        if let Some(block) = &compressed {
            parts.clear();
            parts.push(block);
        }

        // For the WAL, 0 means that the frame follows no other.
        let previous_seq = after.and_then(|receipt| receipt.seq_in(signal_log)).unwrap_or(0);
        // Destinations with `intake: false` or tail sampling do not get new frames, so the frame is done for them.
        let draining = signal_log.draining.load();
        let frame = NewFrame {
            parts: &parts,
            items: incoming.items,
            codec: if compressed.is_some() { Codec::Lz4 } else { Codec::Raw },
            raw_len,
            hops: 0,
            origin: incoming.origin.as_ref(),
            done: &draining,
            appended_at: incoming.intake_meta.received_at,
            after: previous_seq,
            may_overtake: false,
            original: if signal_log.keeps_originals.load(Ordering::Relaxed) { original } else { None },
        };

        let appended = self.append_passed(signal_log, frame, companion, passed);
        let appended = appended.map_err(|refused| self.refusal(signal_log, &refused))?;
        signal_log.committer.wake(signal_log.log.pending().bytes, incoming.source.is_urgent());

        Ok(AppendResult::of(signal_log, appended))
    }

    /// Appends a frame whose records have passed these fingerprints, and its [`Extras::companion`].
    pub(crate) fn append_passed(
        &self,
        SignalLog { signal, log, .. }: &SignalLog,
        frame: NewFrame<'_>,
        companion: Option<&[u8]>,
        passed: &[u32],
    ) -> Result<Appended, Refused> {
        self.outlet().hiding.append(*signal, log, passed, || match companion {
            Some(companion) => log.append_with(frame, companion),
            None => log.append(frame),
        })
    }

    pub(crate) fn outcome(&self, receipt: Receipt) -> Outcome {
        self.shards(receipt.signal)[receipt.shard].log.outcome(receipt.seq)
    }

    /// Waits for the sync that covers a frame. This is cancel safe.
    pub async fn wait_synced(&self, receipt: Receipt) -> Result<(), Refusal> {
        let signal_log = self.shard_for(receipt.signal, receipt.shard)?;
        // This changes after every commit, successful or not.
        let mut rounds = signal_log.committer.rounds();
        loop {
            match signal_log.log.outcome(receipt.seq) {
                Outcome::Synced => return Ok(()),
                Outcome::Refused => {
                    let why = signal_log.log.stats().closed.unwrap_or_else(|| "a write or sync failed".into());
                    return Err(unavailable(
                        RefusalReason::DiskFailed,
                        format!("cannot write to the {} WAL in {}: {why}", signal_log.log.name(), self.0.path),
                    ));
                }
                Outcome::Pending => drop(rounds.changed().await),
            }
        }
    }

    /// Starts the sync of a frame that would otherwise wait for `node.max_delay`.
    pub fn urge(&self, receipt: Receipt) {
        if let Some(shard) = self.shards(receipt.signal).get(receipt.shard)
            && shard.log.outcome(receipt.seq) == Outcome::Pending
        {
            let is_urgent = true;
            shard.committer.wake(0, is_urgent);
        }
    }

    /// Returns the synced ranges from which a source resumes after a restart, or `None` if the source is unknown.
    pub fn synced_watermark(&self, signal: Signal, stream: &Stream) -> Option<Watermark> {
        self.log(signal)?.log.synced_watermark(stream)
    }

    /// Hashes the sender's address, so that its records stay in order across connections. Sources other than listeners
    /// use the first shard, which has their watermarks.
    pub(crate) fn choose_shard(&self, incoming: &IncomingFrame) -> usize {
        if !is_sharded(incoming.signal) || !incoming.source.is_listener() {
            return 0;
        }
        (xxh3_64(incoming.intake_meta.peer.as_bytes()) % self.0.intake_shards as u64) as usize
    }

    pub(super) fn log_for(&self, signal: Signal) -> Result<&SignalLog, Refusal> {
        self.shard_for(signal, 0)
    }

    pub(crate) fn shard_for(&self, signal: Signal, shard: usize) -> Result<&SignalLog, Refusal> {
        self.shards(signal).get(shard).filter(|signal_log| signal_log.served.load(Ordering::Relaxed)).ok_or_else(|| {
            unavailable(
                RefusalReason::Unserved,
                format!("no destination is configured for {signal}; add one or enable the local view"),
            )
        })
    }

    pub(super) fn check_capacity(&self, signal_log: &SignalLog, source: Source) -> Result<(), Refusal> {
        self.check_capacity_below(signal_log, refused_from(source))
    }

    /// `limit` is the fill level from which the frame is refused.
    pub(super) fn check_capacity_below(&self, signal_log: &SignalLog, limit: f64) -> Result<(), Refusal> {
        let pressure = self.0.space.pressure(signal_log.signal.name());
        // When space is short, the backlogs of destinations that are no longer configured are shortened.
        self.limit_unconfigured(signal_log.signal, pressure.fraction);
        if pressure.fraction >= limit {
            return Err(self.full(signal_log, pressure.fraction));
        }

        if signal_log.log.pending().bytes > PENDING_BYTES_MAX {
            let path = &self.0.path;
            return Err(unavailable(
                RefusalReason::DiskSlow,
                format!("the {} WAL in {path} is waiting for a slow disk; retry later", signal_log.signal),
            ));
        }
        Ok(())
    }

    pub(super) fn refusal(&self, signal_log: &SignalLog, refused: &Refused) -> Refusal {
        match refused {
            Refused::Full { fraction, .. } => self.full(signal_log, *fraction),
            Refused::TooLarge { .. } => too_large(refused.to_string()),
            Refused::Overtakes { .. } => unavailable(RefusalReason::Order, refused.to_string()),
            Refused::Closed { .. } => unavailable(RefusalReason::Closed, refused.to_string()),
        }
    }

    fn full(&self, signal_log: &SignalLog, fraction: f64) -> Refusal {
        let mut message = format!(
            "the {} WAL in {} is {:.0} % full because its destinations are behind; fix them or raise storage.max",
            signal_log.signal,
            self.0.path,
            fraction * 100.0
        );
        for id in signal_log.log.unconfigured() {
            message += &format!("; {id} is no longer configured, and `gateway wal forget {id}` removes its backlog");
        }
        Refusal { class: RefusalClass::Exhausted, reason: RefusalReason::Full, message, retry_after: Some(RETRY_AFTER) }
    }
}

pub(crate) fn too_large(message: String) -> Refusal {
    Refusal { class: RefusalClass::Invalid, reason: RefusalReason::TooLarge, message, retry_after: None }
}

fn refused_from(source: Source) -> f64 {
    if source.expects_ack() { PUSH_REFUSED_FROM } else { SCRAPE_SKIPPED_FROM }
}
