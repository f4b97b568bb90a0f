//! One sum: the last sample of each of its inputs, and the total of their increases.
//!
//! Invariants: the total of a counter never falls. An increase counts at the time of its sample, so the jitter of
//! scrapes does not move it between two points.

use super::message::{Increase, Kind, Part, Sample, Shape, Total};
use super::reading::Reading;
use std::collections::HashMap;

/// An input is forgotten when it has had no sample for this long, which is the lookback of Prometheus.
pub(super) const EXPIRE_MS: u64 = 300_000;
/// A point is written this long after its time, so that the samples up to that time have arrived.
const DELAY_MS: u64 = 5_000;
/// A new sum writes no point for this long, because its previous member may yet send its total.
const SETTLE_MS: u64 = 2_000;
/// An input that says that it has begun within this time counts from zero.
const YOUNG_MS: u64 = 120_000;
/// The number of an input's deltas that are remembered.
const PERIODS_MAX: usize = 8;
/// The number of inputs in one part of a sum that moves, unless they are histograms.
const PART_INPUTS: usize = 1_000;

struct Input {
    at_ms: u64,
    start_ms: u64,
    reading: Reading,
    /// The time at which its last sample has arrived.
    seen_ms: u64,
    is_stale: bool,
    /// The first sample, while the increase before it is unknown and may still come from another member.
    first: Option<Box<Increase>>,
    /// The end and the start of its last deltas, by which a sender's retry is recognised.
    periods: Vec<(u64, u64)>,
}

impl Input {
    /// Returns false if the delta is a repeat.
    fn note_delta(&mut self, at_ms: u64, start_ms: u64) -> bool {
        if self.periods.contains(&(at_ms, start_ms)) {
            return false;
        }
        self.periods.drain(..self.periods.len().saturating_sub(PERIODS_MAX - 1));
        self.periods.push((at_ms, start_ms));
        true
    }
}

pub(super) struct Sum {
    pub(super) shape: Shape,
    pub(super) total: Total,
    inputs: HashMap<u64, Input>,
}

/// Returns the approximate size of an input.
pub(super) fn input_bytes(reading: &Reading) -> usize {
    2 * size_of::<(u64, Input)>() + reading.bytes()
}

impl Sum {
    pub(super) fn new(shape: Shape, instance: String, now_ms: u64) -> Sum {
        Sum { shape, total: Total { instance, started_ms: now_ms, ..Total::default() }, inputs: HashMap::new() }
    }

    pub(super) fn bytes(&self) -> usize {
        let inputs: usize = self.inputs.values().map(|input| input_bytes(&input.reading)).sum();
        size_of::<Sum>() + self.shape.bytes() + self.total.reading.bytes() + inputs
    }

    /// Follows a reload, or metadata that has arrived late. Values of another kind cannot be continued.
    pub(super) fn reshape(&mut self, shape: Shape, instance: String) {
        if shape.kind != self.shape.kind {
            let Total { started_ms, exported_ms, .. } = self.total;
            self.total = Total { instance, started_ms, exported_ms, ..Total::default() };
            self.inputs.clear();
        }
        self.shape = shape;
    }

    pub(super) fn end_inputs(&mut self) {
        for input in self.inputs.values_mut() {
            input.is_stale = true;
        }
    }

    pub(super) fn has_input(&self, input: u64) -> bool {
        self.inputs.contains_key(&input)
    }

    /// Continues the series of the previous member, unless this one has already begun its own.
    pub(super) fn adopt(&mut self, mut total: Total) {
        if self.total.exported_ms == 0 {
            total.later.append(&mut self.total.later);
            self.total = total;
        }
    }

    /// `running_ms` is the time since which this gateway would have seen an input that begins.
    pub(super) fn add(&mut self, sample: Sample, running_ms: u64, now_ms: u64) {
        let Sample { input, at_ms, start_ms, reading, is_counted } = sample;
        let kind = self.shape.kind();
        let (known, reading) = match (self.inputs.get_mut(&input), reading) {
            (None, None) => return,
            (Some(known), None) => return known.is_stale |= at_ms >= known.at_ms,
            (Some(known), Some(reading)) => (known, reading),
            (None, Some(reading)) => {
                let is_young = start_ms > running_ms.max(now_ms.saturating_sub(YOUNG_MS));
                let is_whole = !is_counted && (kind == Kind::Delta || kind == Kind::Counter && is_young);
                if is_whole {
                    self.count(&reading, at_ms, now_ms);
                }
                let lacks_start = kind == Kind::Counter && !is_counted && !is_whole;
                let first = lacks_start.then(|| Box::new(Increase { at_ms, reading: reading.clone() }));
                let seen_ms = if is_counted { at_ms.min(now_ms) } else { now_ms };
                let periods = Vec::from_iter((kind == Kind::Delta).then_some((at_ms, start_ms)));
                self.inputs.insert(input, Input { at_ms, start_ms, reading, seen_ms, is_stale: false, first, periods });
                return;
            }
        };
        let is_newer = at_ms > known.at_ms;
        let increase = match kind {
            _ if is_counted => {
                let first = known.first.take().filter(|first| first.at_ms > at_ms);
                first.map(|first| first.reading.increase_since(&reading))
            }
            Kind::Gauge => None,
            Kind::Counter if !is_newer => None,
            Kind::Counter if start_ms > known.at_ms && known.start_ms != 0 => Some(reading.clone()),
            Kind::Counter => Some(reading.increase_since(&known.reading)),
            Kind::Delta => known.note_delta(at_ms, start_ms).then(|| reading.clone()),
        };
        if is_newer {
            let first = known.first.take();
            let periods = std::mem::take(&mut known.periods);
            *known = Input { at_ms, start_ms, reading, seen_ms: now_ms, is_stale: false, first, periods };
        }
        if let Some(increase) = increase {
            self.count(&increase, at_ms, now_ms);
        }
    }

    fn count(&mut self, increase: &Reading, at_ms: u64, now_ms: u64) {
        let at_ms = at_ms.clamp(now_ms.saturating_sub(2 * DELAY_MS), now_ms).next_multiple_of(self.interval_ms());
        let later = &mut self.total.later;
        let at = later.iter().position(|known| known.at_ms == at_ms).unwrap_or_else(|| {
            later.push(Increase { at_ms, reading: Reading::default() });
            later.len() - 1
        });
        later[at].reading.add(increase);
    }

    fn interval_ms(&self) -> u64 {
        self.shape.interval_ms.clamp(1, EXPIRE_MS)
    }

    /// Returns the time of the next point, if that is due.
    pub(super) fn due_ms(&self, now_ms: u64) -> Option<u64> {
        let at_ms = now_ms.saturating_sub(DELAY_MS) / self.interval_ms() * self.interval_ms();
        (at_ms > self.total.exported_ms && at_ms >= self.total.started_ms + SETTLE_MS).then_some(at_ms)
    }

    /// Brings the total to the time of a point. Returns whether the sum still has inputs.
    pub(super) fn advance(&mut self, at_ms: u64, now_ms: u64) -> bool {
        let is_gauge = self.shape.kind() == Kind::Gauge;
        // A counter that has missed a scrape continues from its last sample.
        self.inputs.retain(|_, input| now_ms < input.seen_ms + EXPIRE_MS && !(is_gauge && input.is_stale));
        let Total { reading, later, exported_ms, .. } = &mut self.total;
        *exported_ms = at_ms;
        for increase in later.extract_if(.., |increase| increase.at_ms <= at_ms) {
            reading.add(&increase.reading);
        }
        if is_gauge {
            *reading = Reading::default();
        }
        for input in self.inputs.values_mut() {
            input.first.take_if(|first| first.at_ms + YOUNG_MS < now_ms);
            if is_gauge {
                reading.add(&input.reading);
            }
        }
        !self.inputs.is_empty()
    }

    /// Returns the parts from which another member continues the sum. The first one has the total.
    pub(super) fn into_parts(self) -> Vec<Part> {
        let is_gauge = self.shape.kind() == Kind::Gauge;
        let mut parts = vec![Part { shape: self.shape.clone(), samples: Vec::new(), total: Some(self.total) }];
        let mut size = 0;
        for (input, last) in self.inputs.into_iter().filter(|(_, input)| !(is_gauge && input.is_stale)) {
            if size >= PART_INPUTS {
                parts.push(Part { shape: self.shape.clone(), samples: Vec::new(), total: None });
                size = 0;
            }
            size += 1 + last.reading.buckets.len();
            let Input { at_ms, start_ms, reading, .. } = last;
            let at = parts.len() - 1;
            parts[at].samples.push(Sample { input, at_ms, start_ms, reading: Some(reading), is_counted: true });
        }
        parts
    }
}
