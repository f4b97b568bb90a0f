//! The loop of one destination's sampler. All its state belongs to this one thread.
//!
//! Each turn reports new spans, decides the traces that are due, writes the kept ones to the journal, passes the frames
//! that are decided, and sends the messages that are due. That order keeps the invariants of [`Node`].
//!
//! A *round* is a periodic turn that also updates the [`Participants`], the members that take part. A
//! [`Stream`] *passes* a frame by copying the records of its kept traces for delivery. A trace is *late* if it is kept
//! after some of its records were passed. A *follower* is a destination that gets the logs of the kept traces.
//!
//! The [`Node`] is this member's state machine for the decisions. [`Kept`] remembers the kept traces, also in a
//! *journal* on disk, and the [`Feed`] sends them to the other nodes.

use super::SamplerSettings;
use super::feed::{Exchanged, Feed};
use super::kept::{Kept, traces_since};
use super::report::{Reporter, arrived_ms, summarise};
use super::stream::{Gate, Stream, StreamError};
use api::{SamplerStatus, SamplingLedger};
use config::CompiledSampling;
use futures_util::StreamExt;
use model::signal::Signal;
use process::sampling::Summariser;
use sampling::message::{Ack, Chunk, Message};
use sampling::{Doubt, Node, Participants, Rules, TraceId, key};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use store::Releases;
use store::reader::BATCH_BYTES;
use store::sampling::{Copier, Inbound, Peer};
use tokio::sync::mpsc::Receiver;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use wal::{Disk, Durability, Frame};

const PARTICIPANTS_FILE: &str = "members.json";
/// The pause while spans arrive quickly or copies wait for their sync. New frames are then still in the WAL's memory.
const BUSY_PAUSE_MS: u64 = 50;
/// The interval at which old files are removed and the list of members is saved.
const TIDY_EVERY_MS: u64 = 10_000;
/// The time for the last messages, and that for the last sync.
const STOP_TIMEOUT: Duration = Duration::from_millis(750);
/// The filters of the passed traces have `max_memory` divided by this.
const FILTERS_DIVISOR: usize = 8;

/// A gateway that sends this collector or edge its decisions: when it last did, and up to which time it has decided.
struct Upstream {
    heard_ms: u64,
    decided_ms: u64,
}

pub(super) struct Sampler {
    settings: SamplerSettings,
    releases: Arc<Releases>,
    files: Arc<dyn Disk>,
    rules: Rules,
    summariser: Summariser,
    node: Node,
    /// A random number, other than 0, by which other nodes notice a restart.
    incarnation: u64,
    kept: Kept,
    feed: Feed,
    /// The streams of the shards of traces come first, each with a reporter.
    streams: Vec<Stream>,
    reporters: Vec<Reporter>,
    upstream: BTreeMap<String, Upstream>,
    saved_participants: Participants,
    last_round_ms: u64,
    last_tidy_ms: u64,
    status: SamplerStatus,
}

impl Sampler {
    pub(super) fn new(settings: SamplerSettings, compiled: CompiledSampling, releases: Arc<Releases>) -> Sampler {
        let CompiledSampling { rules, summariser } = compiled;
        let now_ms = releases.store().telemetry().clock().now_ms();
        let files = releases.sampler_files(settings.id().name());
        // Versions up to 0.4 have written this file.
        let _ = files.remove("partings.json");
        let participants: Participants =
            serde_json::from_slice(&files.read_file(PARTICIPANTS_FILE).unwrap_or_default()).unwrap_or_default();
        let (kept, unfinished) = Kept::restore(files.clone(), &rules, now_ms);

        let streams = open_streams(&settings, &releases, &files, &rules, now_ms);
        let status = initial_status(&settings, &releases, &rules, &streams);

        let incarnation = fastrand::u64(1..);
        let mut sampler = Sampler {
            node: Node::new(settings.node.clone(), incarnation, rules.clone(), participants.clone(), now_ms),
            feed: Feed::new(settings.id().name(), &rules),
            reporters: releases.store().shards(Signal::Traces).iter().map(|_| Reporter::default()).collect(),
            upstream: BTreeMap::new(),
            saved_participants: participants,
            last_round_ms: 0,
            last_tidy_ms: 0,
            settings,
            releases,
            files,
            rules,
            summariser,
            incarnation,
            kept,
            streams,
            status,
        };
        // Tell the node if no span of an earlier run waits for a decision.
        if sampler.trace_streams().iter().all(|stream| stream.undecided().0 == 0) {
            sampler.node.start_empty(now_ms);
        }
        sampler.find_late(unfinished.into_iter());
        sampler.kept.begin(now_ms);
        sampler
    }

    pub(super) async fn run(mut self, mut inbox: Receiver<Inbound>, stop: CancellationToken) {
        loop {
            let pause_ms = self.turn(self.now_ms());
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                Some(exchanged) = self.feed.in_flight.next() => self.finish_exchange(exchanged),
                Some((message, reply)) = inbox.recv() => drop(reply.send(self.receive(message))),
                () = pause(pause_ms) => {}
            }
        }
        drop(inbox);
        self.stop().await;
    }

    /// Does what is due, and returns the time until the next turn.
    fn turn(&mut self, now_ms: u64) -> u64 {
        let is_round = !(self.last_round_ms..self.last_round_ms + self.node.round_ms(now_ms)).contains(&now_ms);
        if is_round {
            self.last_round_ms = now_ms;
            self.follow_members(now_ms);
            self.note_progress(now_ms);
        }

        let read_bytes = self.report(now_ms);
        let cursors = self.cursors();
        // `loop_back` is a message of this member to itself, which reports the traces that it decides itself.
        if is_round || self.node.has_full_report(&self.settings.node) {
            self.node.loop_back(&cursors, now_ms);
            self.node.decide(now_ms);
        }
        self.give_up(now_ms);
        self.add_kept(now_ms);
        self.save_changed_participants();
        if is_round {
            self.node.loop_back(&cursors, now_ms);
        }

        let has_more = self.pass(now_ms);
        if let Some(peers) = self.releases.samplers().peers() {
            let is_last = false;
            self.feed.send(peers, &mut self.node, &self.kept, is_last, now_ms);
        }
        if now_ms.abs_diff(self.last_tidy_ms) >= TIDY_EVERY_MS {
            self.tidy(now_ms);
        }
        self.publish(now_ms);

        if has_more || read_bytes >= BATCH_BYTES { 0 } else { self.pause_ms(read_bytes, now_ms) }
    }

    /// Returns the time until the next round or message, or a shorter one while spans arrive or copies are unfinished.
    fn pause_ms(&self, read_bytes: usize, now_ms: u64) -> u64 {
        let is_busy = read_bytes > 0 || self.streams.iter().any(|it| it.has_unsynced() || !it.late.is_idle());
        let next_ms = self.feed.next_ms().unwrap_or(u64::MAX).min(self.last_round_ms + self.node.round_ms(now_ms));
        let pause_ms = next_ms.saturating_sub(now_ms);
        if !is_busy {
            return pause_ms;
        }
        let has_read_little = read_bytes < BATCH_BYTES / 16;
        pause_ms.min(if has_read_little { 4 * BUSY_PAUSE_MS } else { BUSY_PAUSE_MS })
    }

    fn trace_streams(&self) -> &[Stream] {
        &self.streams[..self.reporters.len()]
    }

    /// Returns the position of the first undecided frame in each shard of traces.
    fn cursors(&self) -> Vec<u64> {
        self.trace_streams().iter().map(|stream| stream.position).collect()
    }

    fn follow_members(&mut self, now_ms: u64) {
        let peers = self.releases.samplers().peers().map(|peers| peers.list()).unwrap_or_default();
        let member = |peer: &Peer| if let Peer::Member(name) = peer { Some(name.clone()) } else { None };
        self.node.set_members(&peers.iter().filter_map(member).collect::<Vec<_>>(), now_ms);
        self.feed.set_nodes(peers);
        self.feed.forget(|name| self.node.participants().has(name));
        self.upstream.retain(|_, gateway| now_ms < gateway.heard_ms + self.rules.patience_ms);
    }

    fn now_ms(&self) -> u64 {
        self.releases.store().telemetry().clock().now_ms()
    }

    /// Returns the keys of the kept traces whose earlier records may not have been copied.
    fn unfinished(&self) -> Vec<u64> {
        self.streams.iter().flat_map(|stream| stream.late.unfinished()).map(key).collect()
    }

    /// A sampler that always has late traces is never caught up, so it lists the ones that are left.
    fn note_progress(&mut self, now_ms: u64) {
        let mut has_progressed = false;
        for stream in &mut self.streams {
            has_progressed |= std::mem::take(&mut stream.late.has_progressed);
        }
        if has_progressed {
            self.kept.note_progress(self.unfinished(), now_ms);
        }
    }

    /// Gives the node the summaries of new spans, and returns the number of bytes that were read.
    fn report(&mut self, now_ms: u64) -> usize {
        let mut bytes = 0;
        for (reporter, stream) in self.reporters.iter_mut().zip(&self.streams) {
            // The stream reads the same frames, and reports the error.
            bytes += reporter.report(&stream.copier, &self.summariser, &self.kept, &mut self.node, now_ms).unwrap_or(0);
        }
        bytes
    }

    /// Keeps the traces of the frames that have waited too long.
    fn give_up(&mut self, now_ms: u64) {
        for (shard, stream) in self.streams[..self.reporters.len()].iter_mut().enumerate() {
            let node = &self.node;
            let is_overdue = |frame: &Frame| {
                node.is_overdue(arrived_ms(frame), now_ms) && !node.is_decided(shard, frame.seq, arrived_ms(frame))
            };
            for frame in stream.give_up(is_overdue) {
                summarise(&self.summariser, &frame, &mut |_, id, _| {
                    // An ID of 0 means that the span has no trace, so there is nothing to decide.
                    if id != 0 && self.kept.traces.get(key(id)).is_none() {
                        self.node.keep(id, Doubt::Unreachable);
                    }
                });
            }
        }
    }

    /// Takes the newly kept traces from the node, counts them, and writes them to the journal.
    fn add_kept(&mut self, now_ms: u64) {
        let chunks = self.kept.add(self.node.take_kept(now_ms), now_ms);
        for group in chunks.iter().filter(|chunk| chunk.is_own).flat_map(|chunk| &chunk.groups) {
            *self.status.kept_traces.entry(group.policy.clone()).or_default() += group.ids().count() as u64;
        }
        self.find_late(chunks.iter().flat_map(|chunk: &Chunk| &chunk.groups).flat_map(traces_since));
        self.kept.write(chunks, self.streams.iter().all(|stream| stream.late.is_idle()), now_ms);
    }

    /// Queues a search for the records of newly kept traces that were passed since the time given with each.
    fn find_late(&mut self, traces: impl Iterator<Item = (TraceId, u64)>) {
        // The time comes from the spans, whose clocks may be ahead of the steady one.
        let offset_ms = self.releases.store().telemetry().clock().offset_ms().min(0);
        for (id, since_ms) in traces {
            for stream in &mut self.streams {
                let ranges = stream.passed.ranges(key(id), since_ms.saturating_add_signed(offset_ms)).collect();
                if !stream.late.add(id, ranges) {
                    self.status.incomplete_traces += 1;
                }
            }
        }
    }

    /// Returns whether a stream has more to do at once.
    fn pass(&mut self, now_ms: u64) -> bool {
        let Sampler { node, rules, kept, status, .. } = self;
        let decided_ms = self.upstream.values().map(|gateway| gateway.decided_ms).fold(node.decided_ms(), u64::min);

        let mut has_more = false;
        let mut error = None;
        for stream in &mut self.streams {
            let shard = stream.copier.shard().shard;
            let signal = stream.signal();
            let gate = Gate {
                is_decided: &|frame: &Frame| match signal {
                    Signal::Traces => node.is_decided(shard, frame.seq, arrived_ms(frame)),
                    _ => is_log_frame_decided(frame, rules, decided_ms, now_ms),
                },
                applied_after_ms: rules.patience_ms + 3 * rules.round_ms(),
            };
            let ledger = ledger_of(status, stream);
            stream.late.search(&stream.copier, self.releases.samplers());
            match advance_stream(stream, &gate, kept, ledger, now_ms) {
                Ok(stream_has_more) => has_more |= stream_has_more,
                Err(failure) => error = Some(failure.to_string()),
            }
        }

        if status.error.is_none()
            && let Some(error) = &error
        {
            tracing::warn!(destination = status.destination, error, "tail sampling cannot continue, will retry");
        }
        status.error = error;
        has_more
    }

    fn receive(&mut self, mut message: Message) -> Ack {
        let now_ms = self.now_ms();
        let has_followers = !self.settings.followers.is_empty();
        let clock_offset_ms = now_ms.wrapping_sub(message.now_ms) as i64;
        self.kept.receive(std::mem::take(&mut message.kept), clock_offset_ms);
        // A gateway sends an incarnation of 0 to its collectors and edges, which are not members.
        if message.incarnation == 0 {
            self.note_upstream(message, now_ms);
            return Ack { incarnation: self.incarnation, has_followers, ..Ack::default() };
        }

        // A last message may name a member that has joined since the last round.
        if message.is_last {
            self.follow_members(now_ms);
        } else {
            self.feed.note_message(&message.sender, message.incarnation);
        }
        Ack { has_followers, ..self.node.receive(message, now_ms) }
    }

    /// Notes up to which time a gateway has decided, converted from its clock to that of this node.
    fn note_upstream(&mut self, message: Message, now_ms: u64) {
        let decided_ms = (now_ms + message.decided_ms).saturating_sub(message.now_ms);
        let known = self.upstream.get(&message.sender).map_or(0, |gateway| gateway.decided_ms);
        self.upstream.insert(message.sender, Upstream { heard_ms: now_ms, decided_ms: decided_ms.max(known) });
    }

    fn finish_exchange(&mut self, exchanged: Exchanged) {
        let cursors = self.cursors();
        let now_ms = self.now_ms();
        self.feed.finish(exchanged, &mut self.node, &self.kept, &cursors, now_ms);
    }

    /// Saves the participants, unless only their times have changed.
    fn save_changed_participants(&mut self) {
        let participants = self.node.participants();
        if *participants != self.saved_participants && participants.differs_from(&self.saved_participants) {
            self.save_participants();
        }
    }

    /// Without the file, a member that restarts during a partition would take itself for the whole cluster.
    fn save_participants(&mut self) {
        let participants = self.node.participants();
        if *participants == self.saved_participants {
            return;
        }
        self.saved_participants = participants.clone();
        let bytes = serde_json::to_vec(participants).unwrap_or_default();
        if let Err(error) = self.files.replace_file(PARTICIPANTS_FILE, &bytes, Durability::Synced) {
            tracing::debug!(%error, "cannot save the members of tail sampling");
        }
    }

    fn tidy(&mut self, now_ms: u64) {
        self.last_tidy_ms = now_ms;
        if self.node.participants().has_members() {
            self.save_participants();
        } else {
            self.save_changed_participants();
        }
        let needed_ms = now_ms.saturating_sub(self.rules.late_ms + self.rules.give_up_ms());
        let useful_ms = now_ms.saturating_sub(self.settings.retain.as_millis() as u64);
        self.kept.journal.trim(useful_ms, needed_ms, self.settings.journal_bytes_max);
        let bytes_max = self.rules.memory_bytes / FILTERS_DIVISOR / self.streams.len().max(1);
        for stream in &mut self.streams {
            stream.expire(needed_ms, bytes_max);
        }
    }

    fn publish(&mut self, now_ms: u64) {
        for ledger in &mut self.status.ledgers {
            let of_shards = self.streams.iter().filter(|stream| is_of(ledger, stream)).map(Stream::undecided);
            let (records, oldest): (Vec<u64>, Vec<Option<u64>>) = of_shards.unzip();
            ledger.undecided = records.into_iter().sum();
            ledger.oldest_ms = oldest.into_iter().flatten().min().map_or(0, |at_ms| now_ms.saturating_sub(at_ms));
        }

        let filters: usize = self.streams.iter().map(|stream| stream.passed.memory_bytes()).sum();
        self.status.memory_bytes = (self.node.judge().memory_bytes() + self.kept.memory_bytes() + filters) as u64;
        self.status.open_traces = self.node.judge().open_traces() as u64;
        let decided_ms = self.node.decided_ms();
        let offset_ms = self.releases.store().telemetry().clock().offset_ms();
        self.status.decided_until_ms = if decided_ms > 0 { decided_ms.saturating_add_signed(-offset_ms) } else { 0 };
        self.status.missing_members = self.node.missing_members(now_ms);
        self.status.exchanged_bytes += std::mem::take(&mut self.feed.sent_bytes);
        self.releases.store().telemetry().sampling().set(self.status.clone());
    }

    /// Repeats the last messages until all nodes have every decision, which this member may never send again.
    async fn send_last(&mut self, now_ms: u64) {
        let samplers = self.releases.samplers().clone();
        let Some(peers) = samplers.peers() else { return };
        self.feed.begin_stop(&peers.list(), &self.kept, now_ms);
        while !self.feed.has_stopped() {
            let is_last = true;
            self.feed.send(peers, &mut self.node, &self.kept, is_last, now_ms);
            let Some(exchanged) = self.feed.in_flight.next().await else { return };
            self.finish_exchange(exchanged);
            pause(BUSY_PAUSE_MS / 10).await;
        }
    }

    /// Continues until the late records are copied and all copies are synced.
    async fn finish_copies(&mut self, now_ms: u64) {
        loop {
            for stream in &mut self.streams {
                stream.close(now_ms);
                stream.late.search(&stream.copier, self.releases.samplers());
                let ledger = ledger_of(&mut self.status, stream);
                // `stop` notes what is left, which the next process or the successor copies.
                let _ = stream.copy_late(&self.kept, ledger);
            }
            if self.streams.iter().all(|stream| !stream.has_unsynced() && stream.late.is_idle()) {
                break;
            }
            pause(BUSY_PAUSE_MS / 5).await;
        }
    }

    /// Tells the other members that this one stops, and lets the cursors pass what has been copied.
    async fn stop(mut self) {
        let now_ms = self.now_ms();
        self.add_kept(now_ms);
        self.node.stop();
        self.save_changed_participants();
        let _ = timeout(STOP_TIMEOUT, self.send_last(now_ms)).await;

        let _ = timeout(STOP_TIMEOUT, self.finish_copies(now_ms)).await;
        for stream in &mut self.streams {
            stream.close(now_ms);
        }

        self.kept.write(Vec::new(), self.streams.iter().all(|stream| stream.late.is_idle()), now_ms);
        self.kept.note_progress(self.unfinished(), now_ms);
        let destination = self.settings.id().name().to_owned();
        self.releases.samplers().leave_farewell(Message { destination, ..self.node.farewell() });
    }
}

/// Opens a stream for each shard of traces, and then one for each follower and shard of logs.
fn open_streams(
    settings: &SamplerSettings,
    releases: &Arc<Releases>,
    files: &Arc<dyn Disk>,
    rules: &Rules,
    now_ms: u64,
) -> Vec<Stream> {
    let of_logs = settings.followers.iter().map(|follower| (Signal::Logs, follower));
    let mut streams = Vec::new();
    for (signal, (recipient, routing)) in [(Signal::Traces, &settings.sampled)].into_iter().chain(of_logs) {
        for shard in releases.store().shards(signal) {
            let copier = Copier::new(releases, shard, recipient.clone(), routing, &settings.files);
            streams.push(Stream::new(copier, files.clone(), rules, now_ms));
        }
    }
    streams
}

/// Continues the status from before a reload, if any, with a counter for each reason to keep a trace.
fn initial_status(settings: &SamplerSettings, releases: &Releases, rules: &Rules, streams: &[Stream]) -> SamplerStatus {
    let mut status = releases.store().telemetry().sampling().get(settings.id().as_str()).unwrap_or_default();
    status.destination = settings.id().to_string();
    status.ledgers.retain(|ledger| streams.iter().any(|stream| is_of(ledger, stream)));
    for name in rules.policies.iter().filter(|policy| !policy.drops).map(|policy| &policy.name) {
        status.kept_traces.entry(name.clone()).or_default();
    }
    for doubt in Doubt::ALL {
        status.kept_traces.entry(doubt.name().to_owned()).or_default();
    }
    status
}

/// Whether a frame of logs has waited long enough for the decisions, which are complete up to `decided_ms`.
fn is_log_frame_decided(frame: &Frame, rules: &Rules, decided_ms: u64, now_ms: u64) -> bool {
    // A log line arrives before its span, which is exported only when it ends. So it waits for later decisions.
    let needed_ms = arrived_ms(frame) + rules.wait_ms / 2;
    needed_ms <= decided_ms || needed_ms + rules.give_up_ms() < now_ms
}

/// Passes a stream's decided frames, and continues its late copies. Returns whether it has more to do at once.
fn advance_stream(
    stream: &mut Stream,
    gate: &Gate<'_>,
    kept: &mut Kept,
    ledger: &mut SamplingLedger,
    now_ms: u64,
) -> Result<bool, StreamError> {
    let has_frames = stream.pass(gate, kept, ledger, now_ms)?;
    stream.copy_late(kept, ledger)?;
    Ok(has_frames || stream.late.is_reading())
}

async fn pause(ms: u64) {
    if ms == 0 { tokio::task::yield_now().await } else { sleep(Duration::from_millis(ms)).await }
}

fn is_of(ledger: &SamplingLedger, stream: &Stream) -> bool {
    ledger.destination == stream.copier.destination().as_str() && ledger.signal == stream.signal().name()
}

fn ledger_of<'a>(status: &'a mut SamplerStatus, stream: &Stream) -> &'a mut SamplingLedger {
    let at = status.ledgers.iter().position(|ledger| is_of(ledger, stream)).unwrap_or_else(|| {
        let destination = stream.copier.destination().to_string();
        status.ledgers.push(SamplingLedger {
            destination,
            signal: stream.signal().name().into(),
            ..Default::default()
        });
        status.ledgers.len() - 1
    });
    &mut status.ledgers[at]
}
