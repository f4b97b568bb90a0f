//! Streams that a destination rate-limits by name: they wait separately while all others continue.
//!
//! Their refused entries wait in memory; later ones stay in the log and are read again, in portions, from where the stream was left out. Pushes hold
//! one stream and are no larger and no more frequent than the limit allows, where the destination states it. A stream that stays over its limit for
//! longer than `stream_patience` goes to quarantine, oldest records first.

use crate::dispatch::Load;
use crate::exporter::PushPayload;
use crate::response::SendResult;
use crate::run::{DestinationLoop, Done};
use crate::transform::{EncodePosition, Part};
use futures_util::stream::FuturesUnordered;
use model::chunk::join::LineAssembler;
use std::collections::{BTreeSet, VecDeque};
use std::future::Future;
use std::pin::Pin;
use std::time::{Duration, Instant};
use store::reader::retry::Backoff;

/// Log bytes that are read again at a time.
const READ_BYTES: usize = 256 << 10;
/// Refusals do not make pushes smaller than this.
const PUSH_BYTES_MIN: usize = 32 << 10;
/// Longest pause of a stream whose limit is not stated.
const LONGEST: Duration = Duration::from_secs(10);
/// Reason of records that were over the limit of their stream for too long.
const STREAM_LIMITED: &str = "stream_limited";

/// A batch that was sent without these streams.
struct Skipped {
    end: u64,
    batch: u64,
    since: Instant,
}

/// Streams that were limited together.
pub(super) struct Limited {
    number: u64,
    streams: BTreeSet<String>,
    queue: VecDeque<PushPayload>,
    skipped: VecDeque<Skipped>,
    /// Where the streams were left out first and are read again, and where lines began that were open there.
    from: Option<(u64, u64)>,
    joiner: Option<LineAssembler>,
    /// The batch that is being encoded has entries of these streams.
    is_met: bool,
    is_in_flight: bool,
    since: Instant,
    due: Instant,
    backoff: Backoff,
    /// Bytes a second that the destination allows each stream.
    rate: Option<u64>,
    /// Halved by each refusal: a push above the burst, which the destination does not state, is never taken.
    push_bytes: usize,
}

impl Limited {
    pub(super) fn streams(&self) -> impl Iterator<Item = &String> {
        self.streams.iter()
    }

    /// A batch begins that leaves them out. `lead`: where lines began that are open there.
    pub(super) fn follows(&mut self, lead: u64, first: u64) {
        self.from.get_or_insert((lead, first));
    }

    pub(super) fn met(&mut self, streams: &BTreeSet<String>) {
        self.is_met |= !self.streams.is_disjoint(streams);
    }

    /// A batch ends before `end`. True: it has entries that are read again, and must stay open.
    pub(super) fn passes(&mut self, end: u64, batch: u64) -> bool {
        let is_met = std::mem::take(&mut self.is_met);
        if is_met {
            self.skipped.push_back(Skipped { end, batch, since: Instant::now() });
        } else if self.skipped.is_empty() {
            (self.from, self.joiner) = (None, None);
        }
        is_met
    }

    pub(super) fn due(&self) -> Option<Instant> {
        let has_more = !self.queue.is_empty() || !self.skipped.is_empty();
        (!self.is_in_flight && has_more).then_some(self.due)
    }

    /// Nothing of them waits: they can go with the others from the next batch on.
    pub(super) fn is_over(&self) -> bool {
        self.queue.is_empty() && self.skipped.is_empty() && !self.is_in_flight
    }

    fn waits_since(&self) -> Instant {
        self.skipped.front().map_or(self.since, |skipped| skipped.since.min(self.since))
    }
}

impl DestinationLoop {
    /// Entries that were refused because of a limit of their stream.
    pub(super) fn limit(&mut self, outgoing: PushPayload, rate: Option<u64>, text: &str) {
        let now = Instant::now();
        let mut streams: BTreeSet<String> = outgoing.push.streams.iter().cloned().collect();
        if let Some(known) = self.limited.iter_mut().find(|limited| !limited.streams.is_disjoint(&streams)) {
            // What was refused again comes before what was read later.
            match known.queue.front().is_some_and(|next| next.seqs.start >= outgoing.seqs.start) {
                true => known.queue.push_front(outgoing),
                false => known.queue.push_back(outgoing),
            }
            known.rate = rate.or(known.rate);
            return;
        }
        let (destination, signal) = (&self.setup.id, self.setup.signal);
        let stream = streams.first().map_or("", String::as_str);
        tracing::warn!(%destination, %signal, stream, answer = text, "stream is over its limit, its records wait");
        let number = self.limited.last().map_or(0, |limited| limited.number + 1);
        let mut backoff = Backoff::default();
        let due = now + backoff.next(fastrand::f64(), None);
        self.limited.push(Limited {
            number,
            streams: std::mem::take(&mut streams),
            queue: [outgoing].into(),
            skipped: VecDeque::new(),
            from: None,
            joiner: None,
            is_met: false,
            is_in_flight: false,
            since: now,
            due,
            backoff,
            rate,
            push_bytes: usize::MAX,
        });
    }

    /// Sends one push of each limited stream whose time has come.
    pub(super) fn send_limited(&mut self, work: &mut FuturesUnordered<Pin<Box<dyn Future<Output = Done>>>>) {
        let now = Instant::now();
        for at in 0..self.limited.len() {
            if self.limited[at].due().is_none_or(|due| due > now) {
                continue;
            }
            if self.limited[at].queue.is_empty() {
                self.read_again(at);
            }
            let limited = &mut self.limited[at];
            let Some(mut outgoing) = limited.queue.pop_front() else { continue };
            let most = limited.rate.and_then(|rate| usize::try_from(rate).ok()).unwrap_or(usize::MAX);
            while outgoing.bytes() > most.min(limited.push_bytes)
                && !outgoing.is_single()
                && let Some([first, second]) = outgoing.halves()
            {
                limited.queue.push_front(second);
                outgoing = first;
            }
            limited.is_in_flight = true;
            let number = limited.number;
            let request = self.request(&outgoing);
            work.push(Box::pin(async move {
                let answer = request.await;
                Done::SentLimited(number, outgoing, answer)
            }));
        }
    }

    /// Reads the next frames for streams that were left out of them, and releases the finished batches.
    fn read_again(&mut self, at: usize) {
        let Limited { from, skipped, joiner, streams, .. } = &mut self.limited[at];
        let (Some((lead, first)), Some(end)) = (*from, skipped.back().map(|skipped| skipped.end)) else { return };
        let (streams, known) = (streams.clone(), joiner.take());
        let batch = skipped.front().map_or(0, |skipped| skipped.batch);
        // A log that cannot be read now is read when the stream is due again.
        let Ok(read) = self.setup.log.reader(if known.is_some() { first } else { lead }).read(READ_BYTES) else {
            return;
        };
        let frames: Vec<_> = read.frames.into_iter().filter(|frame| frame.seq < end).collect();
        let begin = frames.partition_point(|frame| frame.seq < first);
        let mut joiner = known.unwrap_or_else(|| {
            let mut joiner = self.setup.joiner.new_empty();
            self.reader().skim(&mut joiner, &frames[..begin]);
            joiner
        });
        let mut next = frames.last().map_or(end, |frame| frame.seq + 1);
        if next <= first && !frames.is_empty() {
            // Everything read precedes the resume position: lines were open for longer than one read.
            self.limited[at].from = Some((next, first));
            self.limited[at].joiner = None;
            return;
        }
        let mut walk = EncodePosition::new(Part { frames: begin..frames.len(), streams: Some(streams) }, joiner);
        let mut pushes = Vec::new();
        while let Some(round) = self.round(&frames, &mut walk, &BTreeSet::new()) {
            pushes.extend(round.pushes);
        }
        joiner = walk.into_joiner();
        for push in pushes {
            let seqs = frames[push.frames.start].seq..frames[push.frames.end - 1].seq + 1;
            self.tracker.hold(batch);
            let format = self.setup.out.format();
            let outgoing = PushPayload::new(push, batch, seqs, self.setup.signal, format);
            self.limited[at].queue.push_back(outgoing);
        }
        next = next.max(first);
        let limited = &mut self.limited[at];
        (limited.from, limited.joiner) = (Some((next, next)), Some(joiner));
        while let Some(done) = limited.skipped.pop_front_if(|skipped| skipped.end <= next) {
            self.tracker.finish(done.batch, Default::default());
        }
    }

    pub(super) fn answered_limited(&mut self, number: u64, outgoing: PushPayload, answer: SendResult) {
        let (now, patience) = (Instant::now(), self.setup.stream_patience);
        let Some(limited) = self.limited.iter_mut().find(|limited| limited.number == number) else { return };
        limited.is_in_flight = false;
        let is_too_late = now.duration_since(limited.waits_since()) >= patience;
        match answer {
            SendResult::RetryStreams { text, .. } if is_too_late => {
                limited.due = now;
                self.reject(outgoing, STREAM_LIMITED, &text);
            }
            SendResult::RetryStreams { after, ref text, .. } => {
                limited.push_bytes = (outgoing.bytes() / 2).max(PUSH_BYTES_MIN);
                limited.due = now + limited.backoff.next(fastrand::f64(), after).min(LONGEST);
                self.setup.ledger.failed(text.clone(), limited.due.duration_since(now));
                self.accepted(outgoing, answer);
            }
            SendResult::Retry { after, text, .. } => {
                let pause = limited.backoff.next(fastrand::f64(), after).min(LONGEST);
                limited.due = now + pause;
                limited.queue.push_front(outgoing);
                self.setup.ledger.failed(text, pause);
            }
            SendResult::TooLarge { text } | SendResult::Refused { text, .. } => {
                match outgoing.halves().filter(|_| !outgoing.is_single()) {
                    Some([first, second]) => {
                        limited.queue.push_front(second);
                        limited.queue.push_front(first);
                    }
                    None => self.reject(outgoing, "refused", &text),
                }
            }
            answer => {
                let pause = limited.rate.map_or(0.0, |rate| outgoing.bytes() as f64 / rate.max(1) as f64);
                (limited.due, limited.since) = (now + Duration::from_secs_f64(pause), now);
                limited.backoff = Backoff::default();
                self.setup.ledger.succeeded();
                self.accepted(outgoing, answer);
            }
        }
    }
}
