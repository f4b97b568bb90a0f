//! One sum: its inputs, and the totals of their gains.
//!
//! Invariants: the total of a counter never falls. A gain counts at the time of its sample, and a point is written when
//! its samples have stopped arriving, so the wall clock has no say. An increase whose point is already written goes to
//! another series of the same sum.
//!
//! Limitation: a gauge has only one series, so the backlog of one sender is not added to the points of the others.

use super::inputs::{Gain, Input, Inputs};
use super::message::{Increase, Kind, Part, Shape, Total};
use super::reading::Reading;
use super::{DELAY_MS, Identity, LOOKBACK_MS, Point, heap_bytes};
use std::sync::Arc;

/// A silent input or series is remembered this long while there is memory, so that a sender's backlog continues it.
const REMEMBERED_MS: u64 = 3_600_000;
/// An increase that has missed its point by less than this goes into the next one.
const TOLERANCE_MS: u64 = 15_000;
/// The maximum number of series that a sum begins.
const TOTALS_MAX: usize = 8;
/// The number of inputs in one part of a sum that moves, unless they are histograms or deltas.
const PART_INPUTS: usize = 500;
/// The number of unwritten points that a series has while its senders are on time.
const USUAL_POINTS: usize = 2;

/// What decides the points of a sum besides its samples.
#[derive(Clone, Copy)]
pub(super) struct Turn {
    pub(super) now_ms: u64,
    pub(super) is_unwanted: bool,
    pub(super) is_full: bool,
}

pub(super) struct Sum {
    /// What it shares with other sums, which is all but `labels` and `group`.
    pub(super) shape: Arc<Shape>,
    pub(super) labels: Box<[u8]>,
    pub(super) group: u64,
    totals: Vec<Total>,
    inputs: Inputs,
    /// The size of what the inputs have on the heap.
    inputs_bytes: usize,
    /// The time of the last call of [`Sum::advance`].
    advanced_ms: u64,
}

impl Total {
    fn has_begun(&self) -> bool {
        self.started_ms <= self.exported_ms
    }

    /// Adds a gain to the point that covers its time, or else to the next one.
    fn add(&mut self, gain: &Gain, interval_ms: u64, now_ms: u64) {
        let at_ms = gain.at_ms.max(self.exported_ms + 2).next_multiple_of(interval_ms);
        if !self.has_begun() {
            let since_ms = gain.since_ms.clamp(at_ms.saturating_sub(LOOKBACK_MS), at_ms - 1);
            self.started_ms = self.started_ms.min(since_ms.max(self.exported_ms + 1));
        }
        self.seen_ms = now_ms;

        let index = self.later.binary_search_by_key(&at_ms, |point| point.at_ms).unwrap_or_else(|index| {
            // The senders have moved on, so the earlier points wait only for requests that are under way.
            for earlier in self.later[..index].iter_mut().rev().take(USUAL_POINTS) {
                earlier.due_ms = earlier.due_ms.min(now_ms + DELAY_MS);
            }
            self.later.reserve_exact(1 + self.later.len() / 4);
            self.later.insert(index, Increase { at_ms, ..Increase::default() });
            index
        });

        let is_last = index + 1 == self.later.len();
        let rest_ms = if is_last { (at_ms - gain.at_ms).min(interval_ms) } else { 0 };
        let point = &mut self.later[index];
        point.reading.add(&gain.reading);
        // A later sample of the same point shows that less of its interval is left.
        point.due_ms = if is_last || point.due_ms == 0 { now_ms + rest_ms + DELAY_MS } else { point.due_ms };
    }

    fn due_points(&self, now_ms: u64) -> usize {
        self.later.iter().take_while(|point| point.due_ms <= now_ms).count()
    }

    /// Makes the next increase begin the series again.
    fn end(&mut self) {
        self.reading = Reading::default();
        self.started_ms = u64::MAX;
    }

    fn bytes(&self) -> usize {
        let buckets: usize = self.later.iter().take(USUAL_POINTS).map(|point| heap_bytes(point.reading.bytes())).sum();
        let points = self.later.capacity().min(USUAL_POINTS) * size_of::<Increase>();
        heap_bytes(self.instance.len()) + heap_bytes(self.reading.bytes()) + heap_bytes(points) + buckets
    }

    fn backlog_bytes(&self) -> usize {
        let point = size_of::<Increase>() + self.later.first().map_or(0, |point| point.reading.bytes());
        self.later.len().saturating_sub(USUAL_POINTS) * point
    }
}

impl Sum {
    pub(super) fn new(shape: Arc<Shape>, labels: Box<[u8]>, group: u64, now_ms: u64) -> Sum {
        let inputs = Inputs::default();
        Sum { shape, labels, group, totals: Vec::new(), inputs, inputs_bytes: 0, advanced_ms: now_ms }
    }

    /// Returns the size without [`Sum::backlog_bytes`].
    pub(super) fn bytes(&self) -> usize {
        let own = [size_of::<Sum>(), self.labels.len(), self.totals.capacity() * size_of::<Total>()].map(heap_bytes);
        let totals: usize = self.totals.iter().map(Total::bytes).sum();
        own.into_iter().sum::<usize>() + totals + self.inputs.bytes() + self.inputs_bytes
    }

    /// Returns the size of the points that wait because a sender is catching up.
    pub(super) fn backlog_bytes(&self) -> usize {
        self.totals.iter().map(Total::backlog_bytes).sum()
    }

    /// Follows a reload, or metadata that has arrived late. Values of another kind cannot be continued.
    pub(super) fn reshape(&mut self, shape: Arc<Shape>, identity: &Identity) {
        let is_other_kind = shape.kind != self.shape.kind;
        self.shape = shape;
        if is_other_kind {
            self.inputs = Inputs::default();
            self.inputs_bytes = 0;
            let exported_ms = self.totals.iter().map(|total| total.exported_ms).max().unwrap_or(0);
            self.totals.clear();
            self.begin_total(identity).exported_ms = exported_ms;
        }
    }

    fn begin_total(&mut self, identity: &Identity) -> &mut Total {
        let first = identity.instance(&self.shape);
        let late = (1..).map(|number| format!("{first}-late{number}"));
        let is_free = |name: &String| self.totals.iter().all(|total| total.instance != *name);
        let instance = std::iter::once(first.clone()).chain(late).find(is_free).unwrap_or_default();

        self.totals.reserve_exact(1);
        self.totals.push(Total { instance, started_ms: u64::MAX, ..Total::default() });
        let last = self.totals.len() - 1;
        &mut self.totals[last]
    }

    /// Removes all inputs of a gauge with its next point.
    pub(super) fn end_inputs(&mut self, identity: &Identity, now_ms: u64) {
        let at_ms = self.inputs.iter().map(|(_, input)| input.at_ms).max().unwrap_or(0) + 1;
        let mut gains = Vec::new();
        self.inputs.retain(|input| {
            gains.extend(input.end(at_ms));
            true
        });
        for gain in gains {
            self.count(&gain, identity, now_ms);
        }
    }

    /// Adds the samples of a part, and the series that it brings. `is_saved` says that its times are this member's.
    pub(super) fn add(&mut self, part: Part, is_saved: bool, identity: &Identity, now_ms: u64) {
        let kind = self.shape.kind();
        let received_ms = if part.received_ms == 0 { u64::MAX - DELAY_MS } else { part.received_ms };
        match part.total {
            Some(total) if is_saved => {
                self.totals.reserve_exact(1);
                self.totals.push(total);
            }
            Some(total) => self.adopt(total, identity, now_ms),
            None => {}
        }
        if kind == Kind::Gauge {
            self.follow_clock(received_ms);
        }

        for mut sample in part.samples {
            let id = sample.input;
            if !is_saved {
                sample.seen_ms = now_ms;
                if let Some(first) = &mut sample.first {
                    first.due_ms = now_ms;
                }
            }

            let gain = if let Some(known) = self.inputs.get_mut(id) {
                self.inputs_bytes -= known.heap_bytes();
                let gain = if sample.is_counted {
                    known.join(Input::of_sample(sample), kind)
                } else {
                    known.follow(sample, kind, received_ms, now_ms)
                };
                self.inputs_bytes += known.heap_bytes();
                gain
            } else {
                let (input, gain) = if sample.is_counted {
                    (Input::of_sample(sample), None)
                } else {
                    let Some((input, gain)) = Input::begin(sample, kind, identity.is_clustered(), now_ms) else {
                        continue;
                    };
                    (input, Some(gain))
                };
                self.inputs_bytes += input.heap_bytes();
                self.inputs.insert(id, input);
                gain
            };

            if let Some(gain) = gain {
                // A sender whose clock is ahead must not move the sum into the future.
                self.count(&Gain { at_ms: gain.at_ms.min(received_ms + DELAY_MS), ..gain }, identity, now_ms);
            }
        }
    }

    /// Lets a gauge continue at the present time after the clock has been set back.
    fn follow_clock(&mut self, received_ms: u64) {
        let future_ms = received_ms.saturating_add(2 * DELAY_MS + self.shape.interval());
        for total in self.totals.iter_mut().filter(|total| total.exported_ms > future_ms) {
            total.exported_ms = 0;
            total.later.retain(|point| point.at_ms <= future_ms);
            total.end();
        }
    }

    fn count(&mut self, gain: &Gain, identity: &Identity, now_ms: u64) {
        let latest_before = |ms: u64| {
            let earlier = self.totals.iter().enumerate().filter(|(_, total)| total.exported_ms < ms);
            earlier.max_by_key(|(_, total)| total.exported_ms).map(|(index, _)| index)
        };
        let earliest = || self.totals.iter().enumerate().min_by_key(|(_, it)| it.exported_ms).map(|(index, _)| index);

        let is_nothing = gain.reading == Reading::default();
        let may_begin = self.shape.kind() != Kind::Gauge && self.totals.len() < TOTALS_MAX;
        let index = latest_before(gain.at_ms).or_else(|| latest_before(gain.at_ms.saturating_add(TOLERANCE_MS)));
        let interval_ms = self.shape.interval();
        let total = match index.or_else(|| earliest().filter(|_| !may_begin)) {
            Some(index) => &mut self.totals[index],
            None if is_nothing && !self.totals.is_empty() => return,
            None => self.begin_total(identity),
        };
        total.add(gain, interval_ms, now_ms);
    }

    /// Continues a series of the previous member. It replaces those that have not begun here.
    fn adopt(&mut self, mut total: Total, identity: &Identity, now_ms: u64) {
        let is_same = |own: &Total| own.instance == total.instance && own.started_ms == total.started_ms;
        if self.totals.iter().any(|own| is_same(own) && own.exported_ms >= total.exported_ms) {
            return;
        }
        self.totals.retain(|own| !is_same(own));

        total.seen_ms = now_ms;
        total.later.sort_by_key(|point| point.at_ms);
        let interval_ms = self.shape.interval();
        let last = total.later.len().saturating_sub(1);
        for (index, point) in total.later.iter_mut().enumerate() {
            // If samples are still to come, they set the time more exactly.
            point.due_ms = now_ms + DELAY_MS + if index == last { interval_ms } else { 0 };
        }

        let mut displaced: Vec<Total> = self.totals.extract_if(.., |own| own.exported_ms == 0).collect();
        let is_gauge = self.shape.kind() == Kind::Gauge;
        // A gauge continues from its latest point, because the changes that are already written are no longer known.
        if let Some(own) = self.totals.first_mut().filter(|own| is_gauge && own.exported_ms < total.exported_ms) {
            std::mem::swap(own, &mut total);
        }
        if self.totals.iter().any(|own| is_gauge || own.instance == total.instance) {
            displaced.push(total);
        } else {
            self.totals.push(total);
        }
        for Increase { at_ms, reading, .. } in displaced.into_iter().flat_map(|total| total.later) {
            self.count(&Gain { since_ms: at_ms.saturating_sub(interval_ms), at_ms, reading }, identity, now_ms);
        }
    }

    /// Whether [`Sum::advance`] has a point to write, or may have something to forget.
    pub(super) fn is_due(&self, turn: Turn) -> bool {
        let is_idle = || self.totals.iter().all(|total| total.later.is_empty());
        self.totals.iter().any(|total| total.due_points(turn.now_ms) > 0)
            || turn.is_unwanted && is_idle()
            || self.advanced_ms + LOOKBACK_MS <= turn.now_ms
    }

    /// Passes the points that are due to `write`. Returns false if the sum has ended.
    pub(super) fn advance(&mut self, turn: Turn, write: &mut dyn FnMut(Point<'_>)) -> bool {
        self.advanced_ms = turn.now_ms;
        if self.shape.kind() == Kind::Gauge {
            self.advance_gauge(turn.now_ms, write);
        } else {
            self.advance_counters(turn, write);
        }

        if turn.is_unwanted && self.totals.iter().all(|total| total.later.is_empty()) {
            for total in self.totals.iter().filter(|total| total.has_begun()) {
                let at_ms = total.exported_ms + 1;
                write(Point {
                    shape: &self.shape,
                    labels: &self.labels,
                    total,
                    at_ms,
                    is_first: false,
                    has_ended: true,
                });
            }
            return false;
        }
        self.forget(turn)
    }

    fn advance_counters(&mut self, turn: Turn, write: &mut dyn FnMut(Point<'_>)) {
        let Sum { shape, labels, totals, .. } = self;
        let latest = totals.iter().enumerate().max_by_key(|(_, total)| total.exported_ms).map(|(index, _)| index);

        for (index, total) in totals.iter_mut().enumerate() {
            let due: Vec<Increase> = total.later.drain(..total.due_points(turn.now_ms)).collect();
            // Senders of deltas are silent while nothing happens, but a rate needs points then too.
            let is_continued = shape.kind() == Kind::Delta && Some(index) == latest && !turn.is_unwanted;
            let mut is_open = false;

            for Increase { at_ms, reading, due_ms } in due {
                let is_first = !total.has_begun();
                let has_ended = is_continued && !is_first && due_ms > total.seen_ms + LOOKBACK_MS + shape.interval();
                total.reading.add(&reading);
                total.started_ms = total.started_ms.min(at_ms - 1);
                total.exported_ms = at_ms;
                write(Point { shape, labels, total, at_ms, is_first, has_ended });

                is_open = !has_ended;
                if has_ended {
                    total.end();
                }
            }

            if is_continued && is_open && total.later.is_empty() {
                let at_ms = (total.exported_ms + 1).next_multiple_of(shape.interval());
                total.later.push(Increase {
                    at_ms,
                    reading: Reading::default(),
                    due_ms: turn.now_ms + shape.interval(),
                });
            }
            total.later.shrink_to(USUAL_POINTS);
        }
    }

    /// The value at a point is that of the inputs now, less the changes after the point. So rounding errors do not add
    /// up.
    fn advance_gauge(&mut self, now_ms: u64, write: &mut dyn FnMut(Point<'_>)) {
        let Sum { shape, labels, totals, inputs, .. } = self;
        let Some(total) = totals.first_mut() else { return };
        let due = total.due_points(now_ms);
        let Some(until_ms) = due.checked_sub(1).map(|last| total.later[last].at_ms) else { return };

        let newest_ms = inputs.iter().map(|(_, input)| input.seen_ms).max().unwrap_or(0);
        let mut value = Reading::default();
        let mut has_inputs = false;
        inputs.retain(|input| {
            let expires_ms = input.at_ms + LOOKBACK_MS;
            if (expires_ms <= until_ms || input.seen_ms + LOOKBACK_MS <= newest_ms)
                && let Some(gain) = input.end(u64::MAX)
            {
                let index = total.later.partition_point(|point| point.at_ms < expires_ms.min(until_ms));
                total.later[index].reading.add(&gain.reading);
            }
            if !input.has_ended {
                value.add(&input.reading);
                has_inputs = true;
            }
            true
        });

        let mut values = Vec::new();
        for point in total.later.iter().rev() {
            let earlier = value.minus(&point.reading);
            values.push((point.at_ms, std::mem::replace(&mut value, earlier)));
        }
        let last_ms = values[0].0;
        total.later.drain(..due);
        total.later.shrink_to(USUAL_POINTS);

        for (at_ms, value) in values.into_iter().rev().take(due) {
            let has_ended = !has_inputs && at_ms == last_ms;
            let is_first = !total.has_begun();
            total.reading = value;
            total.started_ms = total.started_ms.min(at_ms - 1);
            total.exported_ms = at_ms;
            if !(is_first && has_ended) {
                write(Point { shape, labels, total, at_ms, is_first, has_ended });
            }
            if has_ended {
                total.end();
            }
        }
    }

    /// Forgets silent inputs and series. Returns whether any series is left.
    fn forget(&mut self, Turn { now_ms, is_full, .. }: Turn) -> bool {
        let remembered_ms = if is_full { LOOKBACK_MS } else { REMEMBERED_MS };
        let is_gauge = self.shape.kind() == Kind::Gauge;
        // After an outage, the points that are still to be written need the inputs.
        let is_needed = is_gauge && self.totals.iter().any(|total| !total.later.is_empty());

        let mut bytes = 0;
        self.inputs.retain(|input| {
            input.first.take_if(|first| first.due_ms + LOOKBACK_MS <= now_ms);
            let is_kept =
                if is_gauge && input.has_ended { false } else { is_needed || now_ms < input.seen_ms + remembered_ms };
            bytes += if is_kept { input.heap_bytes() } else { 0 };
            is_kept
        });
        self.inputs_bytes = bytes;

        self.totals.retain(|total| !total.later.is_empty() || now_ms < total.seen_ms + remembered_ms);
        !self.totals.is_empty()
    }

    /// Returns its first series with all increases so far.
    pub(super) fn preview(&self) -> Total {
        let mut total = self.totals.first().cloned().unwrap_or_default();
        for point in std::mem::take(&mut total.later) {
            total.reading.add(&point.reading);
        }
        total
    }

    /// Returns the parts from which the sum can be continued. Its series come first.
    pub(super) fn to_parts(&self) -> Vec<Part> {
        let shape = Shape { labels: self.labels.to_vec(), group: self.group, ..Shape::clone(&self.shape) };
        let with_total = |total: &Total| Part { total: Some(total.clone()), ..Part::of(shape.clone(), Vec::new()) };
        let mut parts: Vec<Part> = self.totals.iter().map(with_total).collect();

        let mut size = 0;
        // The parts are numbered, so the journal must give the same ones again.
        let mut inputs: Vec<(u64, &Input)> = self.inputs.iter().collect();
        inputs.sort_unstable_by_key(|(id, _)| *id);
        for (id, input) in inputs {
            if size >= PART_INPUTS || parts.is_empty() {
                parts.push(Part::of(shape.clone(), Vec::new()));
                size = 0;
            }
            let sample = input.to_sample(id);
            size += 1 + input.reading.buckets.len() + sample.delta_ids.len();
            let last = parts.len() - 1;
            parts[last].samples.push(sample);
        }
        parts
    }
}
