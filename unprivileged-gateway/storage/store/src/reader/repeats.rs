//! Replaces the repeats of a log record with one record that has their number, for one destination (ADR 42).
//!
//! The WAL is divided into windows by the times of its frames. The first of equal records in a window passes, and the
//! first frame of the next window brings the counts. Records are equal only if their own times lie within one interval.
//!
//! For example, a window has the records A, B, A, A, A. The first A and B pass at once. The second A is kept as the
//! *carrier*, and is sent with a `repeat_count` of 3 when the window ends. The last two are only counted.
//!
//! If no frame arrives to end a window, [`WindowTimer`] appends an *idle marker*, which is a frame without records.
//!
//! Invariant: the result depends only on the frames since the start of the window. The cursor stays there, as it does
//! for an unfinished line, so a restart or a second read arrives at the same counts.
//!
//! Limitation: a record passes as it is if its window has no room for another count, or if thousands of different ones
//! lie between it and its repeat.

use super::file_lines::{append_idle_marker, is_idle_marker};
use super::router::InvalidRoute;
use super::whole::{WholeFrame, WholeRecords};
use crate::recipient::is_released;
use crate::{SignalLog, Store, frame_codec};
use config::Routing;
use logs::chunk::FileLabels;
use logs::chunk::join::LineAssembler;
use model::signal::Signal;
use process::route::Route;
use process::stored::{Choice, Stored};
use serde::{Deserialize, Serialize};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use wal::{DestinationId, Frame};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The attribute that holds the number of the repeats for which a record stands.
pub const REPEAT_COUNT: &str = "repeat_count";
/// The peer of the idle marker that ends all windows, because the gateway stops.
const STOP: &str = "stop";
/// The maximum numbers of records that a window remembers and that it counts, and the size of the latter.
const SEEN_MAX: usize = 4_096;
const COUNTED_MAX: usize = 1_024;
const COUNTED_BYTES_MAX: usize = 1 << 20;
/// A frame usually ends a window within this time, so that no idle marker is needed.
const MARKER_DELAY: Duration = Duration::from_millis(500);
const INTERVAL_MAX: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Occurrence {
    First,
    /// The record that will carry the count of its hash.
    Second {
        hash: u64,
    },
    Later,
}

impl Occurrence {
    fn is_first(self) -> bool {
        self == Occurrence::First
    }

    fn carrier_hash(self) -> Option<u64> {
        match self {
            Occurrence::Second { hash } => Some(hash),
            Occurrence::First | Occurrence::Later => None,
        }
    }
}

/// The records of one window.
#[derive(Clone, Default)]
pub struct Window {
    /// The time at which it ends in Unix nanoseconds, or 0 if it has no record.
    ends_at: u64,
    /// The frame from which it can be read again.
    first_seq: u64,
    /// The hashes of the records that have occurred. It is emptied at [`SEEN_MAX`].
    seen: HashSet<u64>,
    /// The own time of the first record with each content.
    first_times: HashMap<u64, u64>,
    /// The number of repeats of each hash, without the first occurrence.
    counts: HashMap<u64, u64>,
    carriers: Vec<Arc<Carrier>>,
    bytes: usize,
}

/// A frame with the second occurrences of some records. They are sent with their counts when the window ends.
struct Carrier {
    frame: Frame,
    /// The hash of each of its records, in order.
    hashes: Vec<u64>,
}

impl Window {
    pub fn first_needed_frame(&self) -> Option<u64> {
        self.ends_at().map(|_| self.first_seq)
    }

    pub fn ends_at(&self) -> Option<u64> {
        Some(self.ends_at).filter(|at| *at > 0)
    }

    fn is_empty(&self) -> bool {
        self.ends_at == 0
    }

    /// Returns the hash that equal records share, and remembers `at` if it is the first time of this content.
    ///
    /// A backlog arrives at once, but its records may be hours apart. So the hash also includes the number of whole
    /// intervals between this record and the first one with its content.
    fn hash_with_time(&mut self, content: u64, at: u64, interval_ns: u64) -> u64 {
        let first_at = *self.first_times.entry(content).or_insert(at);
        let intervals = at.wrapping_sub(first_at) as i64 / interval_ns as i64;
        if intervals == 0 { content } else { xxh3_64_with_seed(&intervals.to_le_bytes(), content) }
    }

    /// Remembers or counts a record. A repeat for whose count there is no room is treated as a first occurrence.
    fn add(&mut self, hash: u64, record: &Stored<'_>) -> Occurrence {
        if let Some(count) = self.counts.get_mut(&hash) {
            *count += 1;
            return Occurrence::Later;
        }

        if self.seen.len() >= SEEN_MAX {
            self.seen.clear();
            self.first_times.retain(|content, _| self.counts.contains_key(content));
        }
        let has_room = self.counts.len() < COUNTED_MAX && self.bytes + record.bytes() <= COUNTED_BYTES_MAX;
        let is_new = self.seen.insert(hash);
        if is_new || !has_room {
            return Occurrence::First;
        }
        self.counts.insert(hash, 1);
        self.bytes += record.bytes();
        Occurrence::Second { hash }
    }

    /// Keeps the second occurrences of a frame, if it has any. Returns `false` if they cannot be extracted.
    fn keep_carriers(&mut self, whole: &WholeFrame<'_>, occurrences: &[Occurrence]) -> bool {
        let hashes: Vec<u64> = occurrences.iter().copied().filter_map(Occurrence::carrier_hash).collect();
        if hashes.is_empty() {
            return true;
        }

        let seconds = select_occurrences(whole, occurrences, |occurrence| occurrence.carrier_hash().is_some());
        let Some(frame) = seconds else { return false };
        self.bytes += frame.payload.len();
        self.carriers.push(Arc::new(Carrier { frame, hashes }));
        true
    }
}

/// The frames that replace one frame.
#[derive(Default)]
pub struct Merged {
    pub frames: Vec<Frame>,
    /// The number of records that were removed.
    pub repeats: u64,
    /// See [`super::router::Split::surplus`]. It includes the records that carry a count.
    pub surplus: i64,
}

/// The rules by which a destination has merged repeats. They are saved with its progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RepeatRules {
    current: Option<Routing>,
    /// The rules of the frames before a position. An open window can be read again only by the rules that made it.
    earlier: Option<(u64, Routing)>,
    /// The same for the changes after that one. `None` stands for a time without `repeats`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    between: Vec<(u64, Option<Routing>)>,
}

impl RepeatRules {
    pub fn of(routing: &Routing) -> RepeatRules {
        RepeatRules { current: routing.repeats.as_ref().map(|_| routing.clone()), ..RepeatRules::default() }
    }

    /// Returns the rules of a run that begins at `cursor`, after one that has read up to `read_upto`.
    pub fn followed_by(self, routing: &Routing, cursor: u64, read_upto: u64) -> RepeatRules {
        let new = RepeatRules::of(routing);
        let mut past: Vec<_> = self.past().collect();
        if self.current != new.current {
            past.push((read_upto, self.current));
        }
        past.retain(|(upto, _)| cursor < *upto);
        if new.current.is_none() && past.iter().all(|(_, rules)| rules.is_none()) {
            return new;
        }

        // The saved progress has the first change in `earlier`, and the others in `between`.
        let earlier = past.first().and_then(|(upto, rules)| Some((*upto, rules.clone()?)));
        if earlier.is_some() {
            past.remove(0);
        }
        RepeatRules { earlier, between: past, ..new }
    }

    /// Yields the earlier rules in order, each with the position at which it was replaced.
    fn past(&self) -> impl Iterator<Item = (u64, Option<Routing>)> {
        self.earlier.iter().map(|(upto, rules)| (*upto, Some(rules.clone()))).chain(self.between.iter().cloned())
    }

    pub fn is_empty(&self) -> bool {
        self.current.is_none() && self.past().next().is_none()
    }
}

struct Compiled {
    /// It wants the records whose repeats are merged.
    selected: Route,
    /// It says whether a record is sent at all, and to which tenant.
    destination: Route,
    interval_ns: u64,
    ignores_digits: bool,
}

impl Compiled {
    fn new(routing: &Routing) -> Result<Compiled, InvalidRoute> {
        let settings = routing.repeats.clone().unwrap_or_default();
        let compile = |route| Route::new(&route, Signal::Logs).map_err(|errors| InvalidRoute { errors });
        let mut destination = routing.route().unwrap_or_default();
        for rule in &mut destination.held_back {
            // A share is chosen by the content of a record, which its count would change. So it is not merged.
            rule.sent_millionths = 0;
        }
        Ok(Compiled {
            selected: compile(settings.route())?,
            destination: compile(destination)?,
            interval_ns: (settings.interval.as_nanos() as u64).max(1),
            ignores_digits: settings.ignore_digits,
        })
    }

    /// Returns the hash that equal records share, if a record is merged. Only those that are sent together are equal.
    fn identity(&self, record: &Stored<'_>) -> Option<u64> {
        if !self.selected.wants(record.record()) {
            return None;
        }
        let tenant = self.destination.wanted_by(record.record())?;
        Some(xxh3_64_with_seed(tenant.as_bytes(), record.identity(self.ignores_digits)))
    }
}

pub struct Repeats {
    whole: WholeRecords,
    current: Option<Compiled>,
    /// See [`RepeatRules::past`].
    earlier: Vec<(u64, Option<Compiled>)>,
}

impl Repeats {
    /// Returns `None` if nothing is merged.
    pub fn new(id: &DestinationId, rules: &RepeatRules, files: &FileLabels) -> Result<Option<Repeats>, InvalidRoute> {
        let compile =
            |(upto, routing): (u64, Option<Routing>)| Ok((upto, routing.as_ref().map(Compiled::new).transpose()?));
        let repeats = Repeats {
            whole: WholeRecords::new(id, files, Signal::Logs),
            current: rules.current.as_ref().map(Compiled::new).transpose()?,
            earlier: rules.past().map(compile).collect::<Result<_, InvalidRoute>>()?,
        };
        Ok((!rules.is_empty()).then_some(repeats))
    }

    /// Removes the window and returns it, if a frame ends it. Frames may be slightly out of order.
    fn take_ended(&self, window: &mut Window, frame: &Frame) -> Option<Window> {
        let ends_at = window.ends_at()?;
        // A frame that is far older also ends the window, as after the clock has been set back.
        let earliest = ends_at.saturating_sub(2 * INTERVAL_MAX.as_nanos() as u64);
        if (earliest..ends_at).contains(&frame.appended_at) && !is_stop_marker(frame) {
            return None;
        }
        Some(std::mem::take(window))
    }

    /// Returns the rules of the frame `seq`, or `None` if the destination had no `repeats` then.
    fn rules_at(&self, seq: u64) -> Option<&Compiled> {
        match self.earlier.iter().find(|(upto, _)| seq < *upto) {
            Some((_, rules)) => rules.as_ref(),
            None => self.current.as_ref(),
        }
    }

    /// Adds a record of `frame` to the window. One that no rule merges is not added, and counts as a first occurrence.
    fn note(&self, window: &mut Window, record: &Stored<'_>, frame: &Frame) -> Occurrence {
        let Some(rules) = self.rules_at(frame.seq) else { return Occurrence::First };
        let Some(content) = rules.identity(record) else { return Occurrence::First };

        let hash = window.hash_with_time(content, record.time_ns(), rules.interval_ns);
        if window.is_empty() {
            window.ends_at = (frame.appended_at + 1).next_multiple_of(rules.interval_ns);
        }
        window.add(hash, record)
    }

    /// Returns the records of a frame that are no repeats, after the counts of a window that it ends.
    pub fn merge(&self, frame: Frame, lines: &mut LineAssembler, window: &mut Window) -> Merged {
        let mut merged = Merged::default();
        if let Some(ended) = self.take_ended(window, &frame) {
            merged.frames = self.counts(&ended, &frame);
            merged.surplus += merged.frames.iter().map(|frame| i64::from(frame.items)).sum::<i64>();
        }
        if is_released(&frame) {
            // Released records are sent as they are.
            merged.frames.push(frame);
            return merged;
        }

        if window.is_empty() {
            window.first_seq = lines.first_needed_frame().unwrap_or(frame.seq);
        }
        let (frames, surplus) = self.whole.assemble(&frame, lines);
        merged.surplus += surplus;
        for assembled in frames {
            let rest = self.move_repeats_to_window(&assembled, window);
            merged.repeats += u64::from(assembled.items.saturating_sub(rest.items));
            if rest.items > 0 {
                merged.frames.push(rest);
            }
        }
        merged
    }

    /// Returns the records that carry the counts of a window, in the place of the frame that ends it.
    pub fn counts(&self, window: &Window, ending: &Frame) -> Vec<Frame> {
        window.carriers.iter().filter_map(|carrier| self.with_counts(carrier, &window.counts, ending)).collect()
    }

    /// Notes the records of a frame in the window, and returns a frame with only the first occurrences. A frame that
    /// cannot be read or split is returned as it is.
    fn move_repeats_to_window(&self, frame: &Frame, window: &mut Window) -> Frame {
        let Some(whole) = self.whole.open(frame) else { return frame.clone() };
        let mut occurrences = Vec::new();
        whole.stored().visit(&mut |record| occurrences.push(self.note(window, record, whole.frame)));

        let are_carriers_kept = window.keep_carriers(&whole, &occurrences);
        if !are_carriers_kept || occurrences.iter().copied().all(Occurrence::is_first) {
            return frame.clone();
        }
        select_occurrences(&whole, &occurrences, Occurrence::is_first).unwrap_or_else(|| frame.clone())
    }

    /// Returns a carrier with its counts, in the place of the frame that has ended its window.
    fn with_counts(&self, carrier: &Carrier, counts: &HashMap<u64, u64>, ending: &Frame) -> Option<Frame> {
        let whole = self.whole.open(&carrier.frame)?;
        let counts: Vec<String> = carrier.hashes.iter().map(|hash| counts[hash].to_string()).collect();
        let mut counts = counts.iter();
        let mut add_count =
            |_: &Stored<'_>| counts.next().map_or(Choice::Keep, |count| Choice::Add(REPEAT_COUNT, count));
        let part = whole.stored().select(&mut add_count).ok()?;
        Some(Frame { seq: ending.seq, appended_at: ending.appended_at, ..whole.with_part(part) })
    }
}

fn is_stop_marker(frame: &Frame) -> bool {
    frame.items == 0 && frame_codec::open(frame).is_ok_and(|it| is_idle_marker(&it) && it.intake_meta.peer == STOP)
}

/// Returns a frame with only the wanted occurrences. `noted` has the result of [`Repeats::note`] for each record.
fn select_occurrences(
    whole: &WholeFrame<'_>,
    noted: &[Occurrence],
    is_wanted: impl Fn(Occurrence) -> bool,
) -> Option<Frame> {
    let mut occurrences = noted.iter().copied();
    let part = whole.stored().select(&mut |_| {
        let occurrence = occurrences.next().unwrap_or(Occurrence::First);
        if is_wanted(occurrence) { Choice::Keep } else { Choice::Drop }
    });
    Some(whole.with_part(part.ok()?))
}

/// Ends a window while no frames arrive.
#[derive(Default)]
pub struct WindowTimer {
    /// The end of the window in Unix nanoseconds, and when an idle marker is due for it.
    planned: Option<(u64, Instant)>,
}

impl WindowTimer {
    /// Returns when to call [`WindowTimer::append`], or `None` if no window is open.
    pub fn due(&mut self, window: &Window) -> Option<Instant> {
        if self.planned.map(|(at, _)| at) != window.ends_at() {
            let left = |at: u64| Duration::from_nanos(at.saturating_sub(telemetry::now_ns())).min(INTERVAL_MAX);
            self.planned = window.ends_at().map(|at| (at, telemetry::now() + left(at) + MARKER_DELAY));
        }
        self.planned.map(|(_, due)| due)
    }

    /// Appends an idle marker that ends the window, and plans another in case this one is lost.
    pub fn append(&mut self, shard: &SignalLog) {
        let Some((ends_at, due)) = &mut self.planned else { return };
        append_idle_marker(&shard.log, "", telemetry::now_ns().max(*ends_at));
        shard.committer.wake(shard.log.pending().bytes, true);
        *due = telemetry::now() + 5 * MARKER_DELAY;
    }
}

impl Store {
    /// Makes the destinations send their counts now. A successor would otherwise send the open windows again.
    pub fn end_repeats(&self) {
        for shard in self.shards(Signal::Logs) {
            append_idle_marker(&shard.log, STOP, telemetry::now_ns());
        }
    }
}
