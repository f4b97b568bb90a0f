//! Turns frames of the metrics WAL into remote-write requests.
//!
//! Frames must come once each and in order, because the running sums of OTLP deltas depend on them. A request holds a
//! series only once, so a request that a receiver has stored in part can be resent in parts.
//!
//! Each frame is split into [`Part`]s, which are then packed into requests. The parts of one *queue*, such as a scrape
//! target, are sent in order. [`Zeros`] are synthetic samples of 0 at the start times of OTLP series.

use super::otlp_metrics::{OtlpMetrics, Points, Round};
use super::zeros::Zeros;
use crate::checkpoints::{Checkpoints, StatePlace};
use crate::encoder::{self, Encoder as _};
use crate::push::{Push, TargetPart};
use crate::transform::{EncodePosition, PushBatch, RecipientFilter, SpecialStreams};
use bytes::Bytes;
use config::Relabel;
use metrics::relabel::{Rule, RuleError, Rules};
use metrics::remote_write::{Encoder, Options, Part, Protocol, SplitOptions, SplitRecord};
use metrics::translate::TranslateOptions;
use model::Malformed;
use model::drop_rule::DropRule;
use model::envelope::{FrameKind, IntakeMetadata};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use store::frame_codec::{self, DecodedFrame};
use store::{Ledger, QuarantineItem};
use wal::Frame;
use xxhash_rust::xxh3::xxh3_64;

/// The queue of all OTLP metrics, whose series are not bound to a connection.
const OTLP_QUEUE: u64 = 0;
/// The rule for points that are more than ten minutes ahead of their receipt. Scraped samples have the same limit.
const TOO_FAR_AHEAD: &str = "too_far_ahead";
/// The delay before metric metadata is first sent, and the interval at which it is repeated.
const METADATA_DELAY: Duration = Duration::from_secs(2);
const METADATA_EVERY: Duration = Duration::from_secs(60);
const COUNT_ACTIVE_EVERY: Duration = Duration::from_secs(5);
/// The series of a target are active for this long after its last frame, which is Prometheus' lookback.
const ACTIVE_FOR_NS: u64 = 300_000_000_000;

/// Returns the options of a destination, or the error of a relabelling rule that cannot be used.
pub fn options(to: &config::RemoteWrite) -> Result<Options, RuleError> {
    let rules: Vec<Rule> = to.write_relabel.iter().map(Relabel::rule).collect();
    Ok(Options {
        protocol: super::protocol(to),
        external_labels: to.external_labels.clone(),
        relabel: Rules::with_utf8(&rules, to.names.is_some())?,
        names: to.names.unwrap_or(model::names::Names::Utf8),
        native_histograms: to.native_histograms,
        samples_max: to.limits.samples.max(1),
        label_value_bytes: to.limits.label_value.map(|bytes| bytes as usize),
    })
}

/// Each scrape target has its own queue, which is never that of OTLP.
fn queue_of_target(intake_meta: &IntakeMetadata) -> u64 {
    xxh3_64(intake_meta.peer.as_bytes()).max(OTLP_QUEUE + 1)
}

struct LastScrape {
    series: u32,
    received_at_ns: u64,
}

pub(crate) struct SeriesEncoder {
    encoder: Encoder,
    samples_max: u32,
    /// The series that came by remote write, which are packed separately.
    waves: super::pushed::Waves,
    /// Translates OTLP metrics, and keeps the running sums of their deltas.
    sums: OtlpMetrics,
    zeros: Zeros,
    ledger: Arc<Ledger>,
    /// The targets that are not silent, by their queues.
    active: HashMap<u64, LastScrape>,
    /// The number of active series that was reported last, and the time of that report.
    counted: u64,
    counted_at: Instant,
    metadata_due_at: Option<Instant>,
    metadata_sent_at: Option<Instant>,
}

impl encoder::Encoder for SeriesEncoder {
    fn round(
        &mut self,
        filter: RecipientFilter<'_>,
        frames: &[Frame],
        position: &mut EncodePosition,
        _: SpecialStreams<'_>,
    ) -> Option<PushBatch> {
        Some(self.encode(filter, &frames[position.take_rest()?]))
    }

    fn checkpoints(&mut self) -> Option<&mut Checkpoints> {
        Some(&mut self.sums.checkpoints)
    }

    /// Updates the running sums from frames that are not sent.
    fn skip(&mut self, frames: &[Frame]) {
        for frame in frames {
            let is_missing_from_sums = self.sums.begin_record(frame.seq);
            if is_missing_from_sums
                && let Ok(DecodedFrame { kind: FrameKind::OtlpMetrics, intake_meta, raw }) = frame_codec::open(frame)
            {
                let _ = self.sums.request(&raw, &intake_meta, |_| Ok(()));
            }
        }
    }

    fn pass(&mut self, seq: u64) {
        self.sums.begin_record(seq);
    }

    fn due_metadata(&mut self, now: Instant) -> Option<(Vec<Part>, Option<Instant>)> {
        Some(self.metadata(now))
    }
}

impl SeriesEncoder {
    pub(crate) fn new(options: Options, translation: TranslateOptions, place: StatePlace, ledger: Arc<Ledger>) -> Self {
        SeriesEncoder {
            samples_max: options.samples_max,
            encoder: Encoder::new(options),
            waves: Default::default(),
            sums: OtlpMetrics::open(translation, place),
            zeros: Zeros::default(),
            ledger,
            active: HashMap::new(),
            counted: 0,
            counted_at: telemetry::now(),
            metadata_due_at: None,
            metadata_sent_at: None,
        }
    }

    fn encode(&mut self, filter: RecipientFilter<'_>, frames: &[Frame]) -> PushBatch {
        let mut out = PushBatch::default();
        let mut parts = Vec::new();
        for frame in frames {
            if frame.is_done(filter.id) {
                self.skip(std::slice::from_ref(frame));
                continue;
            }
            self.ledger.account().remote.read();
            if let Err(e) = self.split(frame, &mut parts, &mut out) {
                out.rejected.push(filter.malformed(frame, &e.to_string()));
            }
        }
        out.pushes = self.zeros.pack_with(parts, |parts| pack(parts, self.encoder.protocol(), self.samples_max));
        out.pushes.extend(self.waves.take(self.encoder.protocol()));
        self.count_active();
        out
    }

    /// Adds the parts of a frame to `parts`, or to the waves if it came by remote write.
    fn split(&mut self, frame: &Frame, parts: &mut Vec<TargetPart>, out: &mut PushBatch) -> Result<(), Malformed> {
        self.sums.begin_record(frame.seq);
        let DecodedFrame { kind, intake_meta, raw } = frame_codec::open(frame)?;
        let received_at_ns = intake_meta.received_at;
        let record = match kind {
            FrameKind::Series if intake_meta.is_pushed() => self.encoder.split_pushed(&raw)?,
            FrameKind::Series => self.encoder.split(&raw, SplitOptions::default())?,
            FrameKind::OtlpMetrics => self.split_otlp(frame.seq, &intake_meta, raw, parts.len(), out)?,
            _ => return Err(Malformed { part: "record", what: "the frame contains no metrics", at: 0 }),
        };

        out.surplus += i64::from(record.added);
        let remote = &self.ledger.account().remote;
        for (rule, count) in record.dropped {
            remote.dropped(rule, count);
            *out.dropped.entry(rule).or_default() += u64::from(count);
        }
        for part in &record.parts {
            remote.entered(part.tally);
        }
        if intake_meta.is_pushed() {
            self.waves.add(record.parts, frame.seq, received_at_ns);
            return Ok(());
        }

        let queue = if kind == FrameKind::Series { queue_of_target(&intake_meta) } else { OTLP_QUEUE };
        self.note_active(queue, &record.parts, received_at_ns);
        let seq = frame.seq;
        parts.extend(record.parts.into_iter().map(|part| TargetPart { queue, line: None, seq, received_at_ns, part }));
        Ok(())
    }

    /// Notes the number of series in the latest scrape of a queue's target.
    fn note_active(&mut self, queue: u64, parts: &[Part], received_at_ns: u64) {
        // A large scrape consists of several frames with the same receive time.
        let in_earlier_frames = match self.active.get(&queue) {
            Some(last) if last.received_at_ns == received_at_ns => last.series,
            _ => 0,
        };
        let series = parts.iter().map(|part| part.tally.items()).fold(in_earlier_frames, u32::saturating_add);
        self.active.insert(queue, LastScrape { series, received_at_ns });
    }

    /// Translates an OTLP request into parts, which will follow `parts_before` others, and queues their zeros.
    fn split_otlp(
        &mut self,
        seq: u64,
        intake_meta: &IntakeMetadata,
        raw: Bytes,
        parts_before: usize,
        out: &mut PushBatch,
    ) -> Result<SplitRecord, Malformed> {
        let SeriesEncoder { encoder, sums, zeros, ledger, .. } = self;
        let mut record = SplitRecord::default();
        // This holds each round's zeros, with the number of parts that precede them.
        let mut zeros_by_round = Vec::new();
        let points = sums.request(&raw, intake_meta, |round| {
            let preceding = parts_before + record.parts.len();
            let zero_parts = split_round(encoder, round, &mut record)?;
            zeros_by_round.push((preceding, zero_parts));
            Ok(())
        })?;

        let remote = &ledger.account().remote;
        let received_at_ns = intake_meta.received_at;
        for (preceding, parts) in zeros_by_round {
            for part in parts {
                remote.entered(part.tally);
                zeros.add(preceding, TargetPart { queue: OTLP_QUEUE, line: None, seq, received_at_ns, part });
            }
        }
        sums.report_collisions(&ledger.id);

        count_in_points(&mut record, &points, ledger, out);
        let skipped = [(DropRule::NotNewer.name(), points.repeated), (TOO_FAR_AHEAD, points.too_far_ahead)];
        record.dropped.extend(skipped.into_iter().filter(|(_, count)| *count > 0));
        remote.restarted(points.restarted);
        if points.unfit > 0 {
            let why = points.why.unwrap_or("the data point cannot be represented as a series");
            let item = QuarantineItem::new(&ledger.id, ledger.signal, seq, "no_series", why, "otlp");
            out.rejected.push(item.with_labels(sums.first_unfit()).with_payload(raw, points.unfit.into()));
        }
        Ok(record)
    }

    /// Periodically forgets silent targets, and reports the number of active series.
    fn count_active(&mut self) {
        if telemetry::now() - self.counted_at >= COUNT_ACTIVE_EVERY {
            self.counted_at = telemetry::now();
            let newest = self.active.values().map(|scrape| scrape.received_at_ns).max().unwrap_or(0);
            self.active.retain(|_, scrape| scrape.received_at_ns + ACTIVE_FOR_NS >= newest);
            let series = self.active.values().map(|scrape| u64::from(scrape.series)).sum();
            self.ledger.account().remote.active(std::mem::replace(&mut self.counted, series), series);
        }
    }

    /// Returns the metric metadata that is due, and when more is due.
    fn metadata(&mut self, now: Instant) -> (Vec<Part>, Option<Instant>) {
        if !self.encoder.has_families() {
            return (Vec::new(), None);
        }
        let soon = now + METADATA_DELAY;
        let earliest = self.metadata_sent_at.map_or(soon, |at| soon.max(at + METADATA_EVERY));
        let at = *self.metadata_due_at.get_or_insert(earliest);
        if at > now {
            return (Vec::new(), Some(at));
        }
        self.metadata_due_at = None;
        self.metadata_sent_at = Some(now);
        (self.encoder.families(), None)
    }
}

impl Drop for SeriesEncoder {
    fn drop(&mut self) {
        self.ledger.account().remote.active(self.counted, 0);
    }
}

/// Adds the samples of one round of a translation to `record`, and returns the parts with its zeros.
fn split_round(encoder: &mut Encoder, round: Round<'_>, record: &mut SplitRecord) -> Result<Vec<Part>, Malformed> {
    // `once` keeps a series from occurring twice in a part. Late samples are older than some that were sent, and may
    // be rejected, so they get parts of their own.
    append(record, encoder.split(round.series, SplitOptions { once: true, late: false })?);
    append(record, encoder.split(round.late, SplitOptions { once: true, late: true })?);
    // Zeros are split like late samples, because the other series already provide their metric families.
    Ok(encoder.split(round.zeros, SplitOptions { once: true, late: true })?.parts)
}

/// The added samples are left out, because [`count_in_points`] counts all samples of the parts.
fn append(record: &mut SplitRecord, more: SplitRecord) {
    record.parts.extend(more.parts);
    for (rule, count) in more.dropped {
        *record.dropped.entry(rule).or_default() += count;
    }
}

/// Moves the dropped samples of `record` to `out` as a proportional number of points, and reports the surplus.
///
/// The WAL counts OTLP points, whereas rules and backends count samples. If 10 points become 40 samples and a rule
/// drops 8 of those, 2 points count as dropped. The other 32 samples stand for 8 points, so the surplus is 24.
fn count_in_points(record: &mut SplitRecord, points: &Points, ledger: &Ledger, out: &mut PushBatch) {
    let mut kept_points = u64::from(points.translated);
    for (rule, samples) in std::mem::take(&mut record.dropped) {
        ledger.account().remote.dropped(rule, samples);
        let share = u64::from(samples) * u64::from(points.translated);
        let dropped_points = share.div_ceil(points.samples.max(1).into()).min(kept_points);
        kept_points -= dropped_points;
        *out.dropped.entry(rule).or_default() += dropped_points;
    }
    let kept_samples: u32 = record.parts.iter().map(|part| part.tally.items()).sum();
    out.surplus += i64::from(kept_samples) - kept_points as i64;
}

#[derive(Default)]
struct OpenRequest {
    parts: Vec<TargetPart>,
    samples: u32,
    /// The series of its OTLP parts.
    series: HashSet<u64>,
}

/// Puts each part into the first request that has space and does not precede an earlier part of its queue.
fn pack(parts: Vec<TargetPart>, protocol: Protocol, samples_max: u32) -> Vec<Push> {
    /// The number of samples that keeps further parts out of a request.
    const FULL: u32 = u32::MAX;
    let mut requests = Vec::<OpenRequest>::new();
    let mut last_of_queue = HashMap::<u64, usize>::new();
    for target in parts {
        // In protocol 2 each part has its own symbol table.
        let is_alone = protocol == Protocol::Two || target.part.is_late;
        let previous = last_of_queue.get(&target.queue).copied();
        let shared = if is_alone { None } else { request_to_join(&requests, &target.part, previous, samples_max) };
        let at = shared.unwrap_or(requests.len());
        if shared.is_none() {
            requests.push(OpenRequest::default());
        }

        last_of_queue.insert(target.queue, at);
        let request = &mut requests[at];
        request.samples = if is_alone { FULL } else { request.samples + target.part.tally.items() };
        request.series.extend(&target.part.series);
        request.parts.push(target);
    }
    requests.into_iter().map(|request| Push::series(protocol, request.parts)).collect()
}

/// Returns the index of the first request that a part may join. The last part of its queue is in request `previous`.
fn request_to_join(requests: &[OpenRequest], part: &Part, previous: Option<usize>, samples_max: u32) -> Option<usize> {
    /// The number of newest requests that are searched for space.
    const OPEN_MAX: usize = 8;
    // Only the series of OTLP parts are known, so two parts of a target never share a request.
    let are_series_known = !part.series.is_empty();
    let earliest = match previous {
        Some(at) if are_series_known && part.series.iter().all(|id| !requests[at].series.contains(id)) => at,
        Some(at) => at + 1,
        None => 0,
    };
    let first = earliest.max(requests.len().saturating_sub(OPEN_MAX));
    (first..requests.len()).find(|at| requests[*at].samples.saturating_add(part.tally.items()) <= samples_max)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Packs parts of (queue, samples, series), and returns the numbers of the parts in each request.
    fn packed(protocol: Protocol, parts: &[(u64, u32, &[u64])]) -> Vec<Vec<u64>> {
        let part = |(seq, (queue, samples, series)): (u64, &(u64, u32, &[u64]))| {
            let mut part = Part::default();
            part.tally.samples = *samples;
            part.series = series.to_vec();
            TargetPart { queue: *queue, line: None, seq, received_at_ns: 0, part }
        };
        let pushes = pack((0..).zip(parts).map(part).collect(), protocol, 20);
        pushes.iter().map(|push| push.target_parts().iter().map(|part| part.seq).collect()).collect()
    }

    #[test]
    fn targets_share_requests_and_each_keeps_its_order() {
        let parts: [(u64, u32, &[u64]); 5] = [(1, 15, &[]), (2, 10, &[]), (2, 1, &[]), (3, 5, &[]), (1, 1, &[])];
        assert_eq!(packed(Protocol::One, &parts), [vec![0, 3], vec![1, 4], vec![2]]);
        assert_eq!(packed(Protocol::Two, &parts).len(), 5);
    }

    #[test]
    fn zeros_share_a_request_unless_that_would_overtake_a_sample_of_their_series() {
        let part = |seq, series| {
            let mut part = Part::default();
            part.tally.samples = 1;
            part.series = vec![series];
            TargetPart { queue: OTLP_QUEUE, line: None, seq, received_at_ns: 0, part }
        };
        // Each of three frames has one series and its zero. The third is a restart of the first.
        let mut zeros = Zeros::default();
        let parts = vec![part(0, 7), part(1, 8), part(2, 7)];
        for (preceding, part) in parts.iter().enumerate() {
            zeros.add(preceding, part.clone());
        }
        let pushes = zeros.pack_with(parts, |parts| pack(parts, Protocol::One, 20));
        let shown: Vec<_> = pushes.iter().map(|push| (push.content, push.seqs.clone())).collect();
        use crate::push::Content::{Records, StartZeros};
        assert_eq!(shown, [(StartZeros, 0..2), (Records, 0..2), (StartZeros, 2..3), (Records, 2..3)]);
    }

    #[test]
    fn otlp_parts_share_a_request_only_if_no_series_comes_twice() {
        let parts: [(u64, u32, &[u64]); 4] = [(0, 2, &[1, 2]), (0, 1, &[3]), (0, 1, &[2]), (0, 1, &[5])];
        assert_eq!(packed(Protocol::One, &parts), [[0, 1], [2, 3]]);
    }
}
