//! Reads the frames of a survey on one node, within a fixed time.
//!
//! Each segment gets an equal share of the time. If that does not suffice, the counts of its first frames are
//! scaled up to all of them, so every part of a long range is represented. Series cannot be scaled, and are counted
//! separately in the last minutes of a range.

use super::pass::{Detail, Flows, Pass};
use super::plan::{Change, Deliveries, STORAGE, deliveries};
use super::sums::{Flow, REPEATS};
use super::{OtherSide, Sums, Survey};
use crate::disk::{Stopped, Turn};
use api::SeriesOverflow;
use config::Config;
use logs::chunk::FileLabels;
use logs::chunk::join::LineAssembler;
use metrics::derived::Instruments;
use metrics::sum::{Identity, SeriesAggregator};
use model::envelope::{self, FrameKind};
use model::signal::Signal;
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};
use store::derived::{frame_of, frame_of_sums};
use store::intake::IncomingFrame;
use store::process::Stages;
use store::reader::file_lines::{self, OTLP_LINE_BYTES};
use store::reader::whole::WholeRecords;
use store::{Releases, Store};
use telemetry::source::Source;
use wal::{Codec, DestinationId, Frame, Log, SegmentInfo};

/// The times for the series and for the amounts. Together they leave time for the response to another node.
const SERIES_TIME: Duration = Duration::from_millis(2_500);
const AMOUNTS_TIME: Duration = Duration::from_millis(3_500);
/// A series is active for this long after its last sample, as in Prometheus.
const ACTIVE_MS: u64 = 300_000;
const OPEN_LINES_BYTES_MAX: usize = 8 << 20;
/// The maximum number of frames that are searched for examples.
const EXAMPLE_FRAMES_MAX: u32 = 200;
const DROPPING_ACTIONS: [&str; 2] = ["drop", "sample"];
const MS_NS: u64 = 1_000_000;

/// The frames of one segment that belong to one range.
struct Piece {
    signal: Signal,
    /// The position of its WAL among those of the signal.
    shard: usize,
    log: Log,
    outlet: store::Outlet,
    segment: SegmentInfo,
    range: Range<u64>,
    side: usize,
}

impl Piece {
    fn bytes(&self) -> u64 {
        self.segment.offsets.end.saturating_sub(self.segment.offsets.start).max(1)
    }

    /// A segment that has been deleted meanwhile has none. They end at a failed read, which is noted in `failure`.
    fn frames(&self, failure: &OnceCell<io::Error>) -> impl Iterator<Item = Frame> {
        let note = |error| _ = failure.set(error);
        let reader = wal::if_present(self.log.read_segment(&self.segment, self.segment.offsets.clone()));
        let all = reader.map_err(note).ok().flatten().into_iter().flatten();
        let all = all.map_while(move |read| read.map_err(note).ok());
        let is_wanted =
            |frame: &Frame| self.range.contains(&(frame.appended_at / MS_NS)) && !self.log.is_handed_over(frame.seq);
        let prepare = |frame| self.outlet.prepare(self.log.name(), &frame).map(std::borrow::Cow::into_owned);
        let all = all.map(|(_, frame)| frame).filter(is_wanted);
        all.map_while(move |frame| prepare(frame).map_err(io::Error::other).map_err(note).ok())
    }

    /// Returns the number of its records, if that is known without reading them.
    fn records(&self) -> Option<u64> {
        let SegmentInfo { begun_at, sealed_at, items, seqs, .. } = &self.segment;
        let is_within = self.range.contains(&(begun_at / MS_NS)) && self.range.contains(&((*sealed_at)? / MS_NS));
        (is_within && !self.log.is_handed_over(seqs.start)).then(|| items.end.saturating_sub(items.start))
    }
}

/// Returns the pieces of a range, the newest first.
fn pieces(store: &Store, signal: Signal, range: &Range<u64>, side: usize) -> Vec<Piece> {
    let mut pieces = Vec::new();
    for (shard, log) in store.shards(signal).iter().map(|shard| &shard.log).enumerate() {
        let overlaps = |it: &SegmentInfo| {
            it.begun_at / MS_NS < range.end && it.sealed_at.is_none_or(|at| at / MS_NS >= range.start)
        };
        let piece = |segment| Piece {
            signal,
            shard,
            log: log.clone(),
            outlet: store.outlet().clone(),
            segment,
            range: range.clone(),
            side,
        };
        pieces.extend(log.segments().into_iter().filter(overlaps).map(piece));
    }
    pieces.sort_by_key(|piece| std::cmp::Reverse(piece.segment.begun_at));
    pieces
}

/// The stages of a change, and the series that they make.
struct Trial {
    stages: Arc<Stages>,
    has_stages: bool,
    is_everywhere: bool,
    instruments: Instruments,
    aggregator: SeriesAggregator,
    /// The name and the interval of each stage that makes series.
    intervals: Vec<(String, Duration)>,
    example_frames: u32,
}

impl Trial {
    fn new(config: &Config, change: &Change, now_ms: u64) -> Result<Trial, String> {
        // The new stages may read fields that the active ones have parsed and not stored.
        let parsers = config.process.iter().filter(|stage| stage.parse.is_some() && !change.process.is_empty());
        let parsers = parsers.filter(|stage| change.process.iter().all(|new| new.name != stage.name));
        let changed = Config { process: parsers.chain(&change.process).cloned().collect(), ..config.clone() };
        let mut instruments = Instruments::new(fastrand::u64(..));
        instruments.configure(changed.instruments(&config.node.name), now_ms * MS_NS);
        let interval =
            |it: &config::Stage| it.metric.as_ref().map(|it| it.interval).or(it.sum.as_ref().map(|it| it.interval));
        Ok(Trial {
            stages: Stages::previewed(&changed, Default::default()).map_err(|error| error.to_string())?,
            has_stages: !change.process.is_empty(),
            is_everywhere: change.is_everywhere(),
            instruments,
            aggregator: SeriesAggregator::new(Identity::new("gateway".into(), "gateway".into())),
            intervals: changed
                .process
                .iter()
                .filter_map(|stage| Some((stage.name.clone(), interval(stage)?)))
                .collect(),
            example_frames: 0,
        })
    }
}

struct Scan<'a> {
    files: &'a FileLabels,
    /// The first read that has failed. The sums are then too low.
    failure: &'a OnceCell<io::Error>,
    /// The two sides of each WAL, by its signal and its shard.
    passes: BTreeMap<(Signal, usize), [Pass; 2]>,
    trial: Option<Trial>,
    has_edge: bool,
    now_ms: u64,
    sums: Sums,
}

/// Returns this node's sums, or why the change is invalid or the WAL cannot be read. It blocks.
pub fn survey(
    releases: &Releases,
    stages: &Stages,
    config: &Config,
    survey: &Survey,
    turn: &mut Turn<'_>,
) -> Result<Result<Sums, String>, Stopped> {
    let files = file_lines::labels(config);
    let store = releases.store();
    let failure = OnceCell::new();
    let mut scan = match Scan::new(releases, config, survey, &files, &failure) {
        Ok(scan) => scan,
        Err(why) => return Ok(Err(why)),
    };
    let earlier = if let OtherSide::Earlier(range) = &survey.other_side { Some(range) } else { None };
    let ranges: Vec<&Range<u64>> = [&survey.range].into_iter().chain(earlier).collect();
    let signals: BTreeSet<Signal> = scan.passes.keys().map(|(signal, _)| *signal).collect();
    let started = Instant::now();
    for (side, range) in ranges.iter().enumerate().filter(|_| signals.contains(&Signal::Metrics)) {
        let last_minutes = range.start.max(range.end.saturating_sub(ACTIVE_MS))..range.end;
        let deadline = started + SERIES_TIME * (side as u32 + 1) / ranges.len() as u32;
        scan.count_series(pieces(store, Signal::Metrics, &last_minutes, side), deadline, turn)?;
    }
    let mut all = Vec::new();
    for signal in signals {
        all.extend(ranges.iter().enumerate().flat_map(|(side, range)| pieces(store, signal, range, side)));
        scan.sums.held_from_ms.extend(held_from_ms(store, signal).map(|from_ms| (signal, from_ms)));
    }
    // The small segments leave the rest of their time to the large ones.
    all.sort_by_key(Piece::bytes);
    scan.count_amounts(&all, started + SERIES_TIME + AMOUNTS_TIME, turn)?;
    if let Some(error) = failure.get() {
        return Ok(Err(format!("cannot read the WAL: {error}; check the disk, and try again")));
    }
    let from_ms = scan.sums.held_from_ms.values().copied().min().unwrap_or(0).max(survey.range.start);
    scan.count_made_series(survey.range.end.saturating_sub(from_ms));
    let overflow = |it: process::Overflow| SeriesOverflow { stage: it.stage, metric: it.metric, label: it.label };
    scan.sums.overflows.extend(stages.overflows().into_iter().map(overflow));
    if scan.trial.is_none() {
        list_rules(store, config, &mut scan.sums);
    }
    Ok(Ok(scan.sums))
}

fn list_rules(store: &Store, config: &Config, sums: &mut Sums) {
    for (id, delivery) in deliveries(config) {
        let held = delivery.routing.hold_back.into_iter().map(|(name, rule)| (rule.signal.signal(), name));
        let repeats = delivery.routing.repeats.map(|_| (Signal::Logs, REPEATS.to_owned()));
        sums.active_rules.extend(held.chain(repeats).map(|(signal, name)| (id.clone(), signal, name)));
    }

    let stages = store.telemetry().rules().into_iter().filter(|stage| DROPPING_ACTIONS.contains(&stage.action));
    sums.dropped.extend(stages.map(|stage| ((stage.name, stage.signal), stage.counts.changed)));
}

fn is_chunk(whole: &WholeRecords, frame: &Frame) -> bool {
    whole.open(frame).is_some_and(|opened| opened.decoded.kind == FrameKind::LogChunk)
}

fn held_from_ms(store: &Store, signal: Signal) -> Option<u64> {
    let oldest = |log: &Log| Some(log.search_reader(0).read(1).ok()?.frames.first()?.appended_at / MS_NS);
    store.shards(signal).iter().filter_map(|shard| oldest(&shard.log)).min()
}

impl<'a> Scan<'a> {
    fn new(
        releases: &Releases,
        config: &Config,
        survey: &Survey,
        files: &'a FileLabels,
        failure: &'a OnceCell<io::Error>,
    ) -> Result<Scan<'a>, String> {
        let now_ms = telemetry::unix_ms();
        let mut old = deliveries(config);
        let mut sums = Sums::default();
        let (mut new, signals, trial): (Deliveries, BTreeSet<Signal>, _) = match &survey.other_side {
            OtherSide::Earlier(_) => (old.clone(), Signal::ALL.into(), None),
            OtherSide::Changed(change) if change.applies_to(config) => {
                (change.apply(&old), change.signals(&old), Some(Trial::new(config, change, now_ms)?))
            }
            OtherSide::Changed(_) => {
                sums.unchanged_nodes.push(config.node.name.clone());
                Default::default()
            }
        };
        if let (OtherSide::Changed(change), Some(_)) = (&survey.other_side, &trial) {
            old.extend(change.storage());
            new.extend(change.storage());
        }

        let from_ns = survey.range.start.saturating_mul(MS_NS);
        let mut passes = BTreeMap::new();
        let is_sent = |signal: &Signal| old.values().chain(new.values()).any(|to| to.signals.contains(signal));
        for signal in signals.into_iter().filter(|signal| trial.is_some() || is_sent(signal)) {
            for (at, shard) in releases.store().shards(signal).iter().enumerate() {
                let past = trial.is_none().then_some((releases, &shard.log));
                let pass = |side, deliveries| Pass::new(config, deliveries, files, (signal, side), from_ns, past);
                passes.insert((signal, at), [pass(0, &old)?, pass(1, &new)?]);
            }
        }
        Ok(Scan { files, failure, passes, trial, has_edge: config.send.gateways().next().is_some(), now_ms, sums })
    }

    fn whole_records(&self, signal: Signal) -> WholeRecords {
        WholeRecords::new(&DestinationId::new("usage", "survey"), self.files, signal)
    }

    fn add(&mut self, signal: Signal, flows: Flows) {
        for (destination, flow) in flows {
            self.sums.flows.entry((destination, signal)).or_default().merge(flow);
        }
    }

    /// Counts the newest scrape of each target, and everything that was pushed.
    fn count_series(&mut self, pieces: Vec<Piece>, deadline: Instant, turn: &mut Turn<'_>) -> Result<(), Stopped> {
        let whole = self.whole_records(Signal::Metrics);
        let mut flows = Flows::new();
        let mut scraped_at = HashMap::new();
        'pieces: for piece in pieces {
            for frame in piece.frames(self.failure).collect::<Vec<_>>().iter().rev() {
                turn.pass()?;
                if Instant::now() >= deadline {
                    self.sums.is_estimate = true;
                    break 'pieces;
                }
                let Some(opened) = whole.open(frame) else { continue };
                let meta = &opened.decoded.intake_meta;
                let is_scrape = opened.decoded.kind == FrameKind::Series && meta.source.is_empty() && !meta.is_pushed();
                // The host and the gateway itself have no address, and two jobs may share one.
                let target = || (meta.peer.clone(), store::job_of_scrape(&opened.decoded.raw).to_owned());
                if !is_scrape || *scraped_at.entry(target()).or_insert(meta.received_at) == meta.received_at {
                    self.count(&whole, frame, None, &piece, Detail::Series, &mut flows);
                }
            }
        }
        self.add(Signal::Metrics, flows);
        Ok(())
    }

    fn count_amounts(&mut self, pieces: &[Piece], deadline: Instant, turn: &mut Turn<'_>) -> Result<(), Stopped> {
        let detail = if self.trial.is_some() { Detail::Losses } else { Detail::Causes };
        for (done, piece) in pieces.iter().enumerate() {
            let time_left = deadline.saturating_duration_since(Instant::now());
            let until = Instant::now() + time_left / (pieces.len() - done) as u32;
            let whole = self.whole_records(piece.signal);
            let mut lines = LineAssembler::new(OTLP_LINE_BYTES, OPEN_LINES_BYTES_MAX);
            let mut flows = Flows::new();
            let mut counted = 0;
            let mut frames = piece.frames(self.failure).peekable();
            while let Some(frame) = frames.next_if(|_| counted == 0 || Instant::now() < until) {
                turn.pass()?;
                counted += u64::from(frame.items);
                let is_chunk = piece.signal == Signal::Logs && self.has_edge && is_chunk(&whole, &frame);
                for part in whole.assemble(&frame, &mut lines).0 {
                    self.count(&whole, &part, is_chunk.then_some(&frame), piece, detail, &mut flows);
                }
            }
            for pass in self.passes.get_mut(&(piece.signal, piece.shard)).into_iter().flatten() {
                pass.end_windows(detail, &mut flows);
            }
            for flow in flows.values_mut() {
                flow.messages.end_frame(&mut flow.changed);
            }
            if frames.peek().is_some() {
                let all =
                    piece.records().unwrap_or_else(|| counted + frames.map(|it| u64::from(it.items)).sum::<u64>());
                self.sums.is_estimate = true;
                for flow in flows.values_mut() {
                    flow.scale(all as f64 / counted as f64);
                }
            }
            self.add(piece.signal, flows);
        }
        Ok(())
    }

    /// Counts a frame of whole records for its side, or for both sides of a change.
    fn count(
        &mut self,
        whole: &WholeRecords,
        frame: &Frame,
        chunk: Option<&Frame>,
        piece: &Piece,
        detail: Detail,
        flows: &mut Flows,
    ) {
        let Some((passes, opened)) = self.passes.get_mut(&(piece.signal, piece.shard)).zip(whole.open(frame)) else {
            return;
        };
        let before = passes[piece.side].count(&opened, chunk, detail, flows);
        let Some(trial) = &mut self.trial else { return };
        let is_processed = trial.is_everywhere || frame.hops == 0;
        let (changed, tally) =
            if is_processed { trial.stages.reapply(piece.signal, &opened) } else { Default::default() };
        if is_processed && trial.has_stages && detail == Detail::Losses {
            let [dropped, of] = self.sums.tried.entry(piece.signal).or_default();
            *dropped += u64::from(tally.dropped_total());
            *of += u64::from(frame.items);
        }
        for (stage, measurements) in &tally.measured {
            trial.instruments.add(stage, measurements.stored(), self.now_ms * MS_NS);
        }
        if detail == Detail::Series {
            trial.aggregator.apply(trial.aggregator.plan_samples(tally.summed, false, self.now_ms));
        }
        let reopened = changed.as_ref().and_then(|frame| whole.open(frame));
        let new = reopened.as_ref().unwrap_or(&opened);
        let after = passes[1].count(new, chunk.filter(|_| !trial.has_stages), detail, flows);
        for destination in before.keys().chain(after.keys()).collect::<BTreeSet<_>>() {
            let [old_amount, new_amount] = [&before, &after].map(|it| it.get(destination).copied().unwrap_or_default());
            let Flow { examples, messages, changed: changed_messages, .. } =
                flows.entry(destination.clone()).or_default();
            messages.end_frame(changed_messages);
            if destination == STORAGE {
                continue;
            }

            let loses_errors = old_amount.errors > new_amount.errors;
            let may_differ =
                (old_amount != new_amount || changed.is_some()) && trial.example_frames < EXAMPLE_FRAMES_MAX;
            if (may_differ || loses_errors && examples.errors.is_empty()) && examples.wants_more(loses_errors) {
                trial.example_frames += 1;
                examples.add(&passes[0].sent(&opened, destination), &passes[1].sent(new, destination));
            }
        }
    }

    /// Counts what the stages of a change would have written in a range of this length.
    fn count_made_series(&mut self, length_ms: u64) {
        let whole = self.whole_records(Signal::Metrics);
        let Some((trial, [_, pass])) = self.trial.as_mut().zip(self.passes.get_mut(&(Signal::Metrics, 0))) else {
            return;
        };
        let mut made: Vec<(IncomingFrame, Duration)> = Vec::new();
        // The first export has a zero for each series, so the second one is counted.
        for (stage, interval) in &trial.intervals {
            let mut exports = Vec::new();
            trial.instruments.export(stage, self.now_ms * MS_NS, &mut Vec::new());
            trial.instruments.export(stage, self.now_ms * MS_NS, &mut exports);
            made.extend(exports.into_iter().map(|export| (frame_of(export, Source::Process), *interval)));
        }
        let interval = trial.intervals.last().map(|(_, interval)| *interval).unwrap_or_default();
        made.extend(trial.aggregator.preview(self.now_ms).into_iter().map(|it| (frame_of_sums(it), interval)));
        let mut all = Flows::new();
        for (incoming, interval) in made {
            let payload = [envelope::header(incoming.kind, &incoming.intake_meta), incoming.body.concat()].concat();
            let raw_len = payload.len() as u32;
            let frame = Frame {
                items: incoming.items,
                codec: Codec::Raw,
                raw_len,
                payload: payload.into(),
                ..Frame::default()
            };
            let Some(opened) = whole.open(&frame) else { continue };
            let mut flows = Flows::new();
            pass.count(&opened, None, Detail::Senders, &mut flows);
            for (destination, mut flow) in flows {
                flow.scale(length_ms as f64 / interval.as_millis().max(1) as f64);
                all.entry(destination).or_default().merge(flow);
            }
            pass.count(&opened, None, Detail::Series, &mut all);
            for destination in pass.destinations() {
                let flow = self.sums.flows.entry((destination.to_owned(), Signal::Metrics)).or_default();
                if let Some(sent) = pass.sent(&opened, destination).into_iter().next() {
                    flow.examples.add_made(sent.example);
                }
            }
        }
        self.add(Signal::Metrics, all);
    }
}
