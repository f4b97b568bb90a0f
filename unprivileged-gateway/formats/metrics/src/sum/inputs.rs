//! The last sample of each input of one sum, and what a new sample adds to the sum.

use super::message::{Increase, Kind, RecentReset, Sample};
use super::reading::Reading;
use super::{AHEAD_MAX_MS, DELAY_MS, LOOKBACK_MS, YOUNG_MS, heap_bytes};
use crate::derived::mix;
use std::collections::HashMap;

/// An input remembers its deltas for at least [`LOOKBACK_MS`], within these numbers.
const DELTAS_MIN: usize = 8;
const DELTAS_MAX: usize = 1_024;
/// A large first value counts if it is at most this many times the increase up to the next sample.
const FIRST_VALUE_FACTOR: f64 = 2.0;
/// Up to this number of inputs are kept in a list, which is smaller than a table.
const LISTED_MAX: usize = 16;

pub(super) struct Input {
    pub(super) at_ms: u64,
    start_ms: u64,
    pub(super) reading: Reading,
    /// The time of the steady clock at which its last sample has arrived.
    pub(super) seen_ms: u64,
    /// Whether a gauge is no longer part of its sum.
    pub(super) has_ended: bool,
    /// The first sample, while another member may have the samples before it.
    pub(super) first: Option<Box<Increase>>,
    reset: Option<Box<RecentReset>>,
    /// See the fields of [`Sample`].
    delta_ids: Box<[u64]>,
    older_deltas: u32,
    may_be_new: bool,
}

/// What a sum gains between two times. For a gauge it may be negative.
pub(super) struct Gain {
    pub(super) since_ms: u64,
    pub(super) at_ms: u64,
    pub(super) reading: Reading,
}

impl Gain {
    fn at(at_ms: u64, reading: Reading) -> Gain {
        Gain { since_ms: at_ms, at_ms, reading }
    }
}

fn delta_id(sample: &Sample) -> u64 {
    if sample.delta_id == 0 { mix(sample.at_ms, sample.start_ms) } else { sample.delta_id }
}

impl Input {
    /// Returns the input that begins with a sample, and its first gain. A stale marker begins none.
    pub(super) fn begin(sample: Sample, kind: Kind, is_clustered: bool, now_ms: u64) -> Option<(Input, Gain)> {
        let Sample { at_ms, is_new, .. } = sample;
        let reading = sample.reading.as_ref()?;

        let is_whole = kind != Kind::Counter || is_new;
        let gain = Gain::at(at_ms, if is_whole { reading.clone() } else { Reading::default() });
        let may_continue = is_clustered && (kind == Kind::Gauge || !is_whole);
        let first = may_continue.then(|| Increase { at_ms, reading: reading.clone(), due_ms: now_ms });
        let delta_ids = if kind == Kind::Delta { vec![delta_id(&sample)] } else { Vec::new() };
        Some((Input::of_sample(Sample { seen_ms: now_ms, first, delta_ids, ..sample }), gain))
    }

    /// Returns `None` for a repeat, and for a sample that a later one already includes.
    pub(super) fn follow(&mut self, sample: Sample, kind: Kind, received_ms: u64, now_ms: u64) -> Option<Gain> {
        if kind == Kind::Delta && sample.reading.is_some() && !self.note_delta(delta_id(&sample), now_ms) {
            return None;
        }
        let Sample { at_ms, start_ms, reading, is_new, .. } = sample;
        let Some(reading) = reading else { return if kind == Kind::Gauge { self.end(at_ms) } else { None } };

        // An earlier sample may have taken longer, through another member.
        let is_after = |first: &mut Box<Increase>| at_ms < first.at_ms && first.at_ms - at_ms < YOUNG_MS;
        if kind == Kind::Counter
            && let Some(first) = self.first.take_if(is_after)
        {
            let increase = if is_new { first.reading.clone() } else { first.reading.increase_since(&reading) };
            self.may_be_new = false;
            self.first = (!is_new).then(|| Box::new(Increase { at_ms, reading, due_ms: now_ms }));
            return Some(Gain { since_ms: at_ms, at_ms: first.at_ms, reading: increase });
        }

        let precedes = |reset: &&mut RecentReset| {
            reset.at_ms < at_ms && at_ms < reset.until_ms && !reading.is_reset_since(&reset.reading)
        };
        if let Some(reset) = self.reset.as_deref_mut().filter(precedes) {
            let gain = Gain { since_ms: reset.at_ms, at_ms, reading: reading.minus(&reset.reading) };
            *reset = RecentReset { at_ms, reading, until_ms: reset.until_ms };
            return Some(gain);
        }

        let gain = match kind {
            Kind::Delta => Gain::at(at_ms, reading.clone()),
            _ if !self.is_followed_by(at_ms, &reading, kind, received_ms) => return None,
            Kind::Gauge if self.has_ended => Gain::at(at_ms, reading.clone()),
            Kind::Gauge => Gain::at(at_ms, reading.minus(&self.reading)),
            Kind::Counter => {
                self.reset.take_if(|reset| reset.until_ms + LOOKBACK_MS < at_ms || at_ms < reset.until_ms);
                self.reset = self.reset_by(at_ms, &reading).or(self.reset.take());
                let has_restarted = self.start_ms != 0 && self.at_ms < start_ms && start_ms < at_ms;
                let mut increase = if has_restarted { reading.clone() } else { reading.increase_since(&self.reading) };
                if std::mem::take(&mut self.may_be_new) && self.has_risen_as_fast(&reading) {
                    increase.add(&self.reading);
                    self.first = None;
                }
                Gain { since_ms: self.at_ms.min(at_ms), at_ms, reading: increase }
            }
        };

        self.at_ms = at_ms;
        self.start_ms = start_ms;
        self.reading = if kind == Kind::Delta { Reading::default() } else { reading };
        self.seen_ms = now_ms;
        self.has_ended = false;
        Some(gain)
    }

    /// Whether the second sample of a counter shows that the first value could have risen in one interval.
    fn has_risen_as_fast(&self, second: &Reading) -> bool {
        self.reading.value <= FIRST_VALUE_FACTOR * (second.value - self.reading.value)
    }

    /// Returns the reset of a counter, if the next known sample shows one.
    fn reset_by(&self, until_ms: u64, reading: &Reading) -> Option<Box<RecentReset>> {
        let reset = || Box::new(RecentReset { at_ms: self.at_ms, reading: self.reading.clone(), until_ms });
        reading.is_reset_since(&self.reading).then(reset)
    }

    /// A sample also follows one from the future, because the clock has been set back since then.
    fn is_followed_by(&self, at_ms: u64, reading: &Reading, kind: Kind, received_ms: u64) -> bool {
        let present_ms = received_ms.saturating_add(DELAY_MS);
        let is_after_step = at_ms <= present_ms && present_ms < self.at_ms;
        // After a small step, a lower value is more likely the repeat of a sender whose clock is ahead.
        let is_certain = || self.at_ms - received_ms > AHEAD_MAX_MS;
        at_ms > self.at_ms
            || is_after_step && (kind == Kind::Gauge || is_certain() || !reading.is_reset_since(&self.reading))
    }

    /// Removes a gauge from its sum at a time.
    pub(super) fn end(&mut self, at_ms: u64) -> Option<Gain> {
        if self.has_ended || at_ms < self.at_ms {
            return None;
        }
        self.has_ended = true;
        Some(Gain::at(at_ms, Reading::default().minus(&self.reading)))
    }

    /// Returns false if the delta is a repeat.
    fn note_delta(&mut self, id: u64, now_ms: u64) -> bool {
        if self.delta_ids.contains(&id) {
            return false;
        }

        let known = self.delta_ids.len();
        let mut forgotten = known.saturating_sub(DELTAS_MAX - 1);
        if now_ms / LOOKBACK_MS != self.seen_ms / LOOKBACK_MS {
            forgotten = forgotten.max(known.saturating_sub(DELTAS_MIN).min(self.older_deltas as usize));
            self.older_deltas = known as u32;
        }
        self.older_deltas = self.older_deltas.saturating_sub(forgotten as u32);
        self.delta_ids = self.delta_ids[forgotten..].iter().copied().chain([id]).collect();
        true
    }

    /// Joins what two members know of one input. Returns the gain between the samples of one and those of the other.
    pub(super) fn join(&mut self, mut other: Input, kind: Kind) -> Option<Gain> {
        if other.at_ms > self.at_ms {
            std::mem::swap(self, &mut other);
        }
        self.reset = self.reset.take().or(other.reset.take());
        self.may_be_new = false;
        self.older_deltas = 0;
        let own = std::mem::replace(&mut self.delta_ids, std::mem::take(&mut other.delta_ids));
        for id in own {
            self.note_delta(id, self.seen_ms);
        }

        let first =
            std::mem::replace(&mut self.first, other.first.take()).filter(|first| first.at_ms >= other.at_ms)?;
        let reading = match kind {
            Kind::Counter => {
                self.reset = other.reset_by(first.at_ms, &first.reading).or(self.reset.take());
                first.reading.increase_since(&other.reading)
            }
            Kind::Gauge if !other.has_ended => Reading::default().minus(&other.reading),
            _ => return None,
        };
        Some(Gain { since_ms: other.at_ms, at_ms: first.at_ms, reading })
    }

    pub(super) fn to_sample(&self, input: u64) -> Sample {
        Sample {
            input,
            at_ms: self.at_ms,
            start_ms: self.start_ms,
            reading: Some(self.reading.clone()),
            is_counted: true,
            is_new: false,
            first: self.first.as_deref().cloned(),
            seen_ms: self.seen_ms,
            has_ended: self.has_ended,
            delta_ids: self.delta_ids.to_vec(),
            older_deltas: self.older_deltas,
            delta_id: 0,
            may_be_new: self.may_be_new,
            reset: self.reset.as_deref().cloned(),
        }
    }

    /// Reverses [`Input::to_sample`].
    pub(super) fn of_sample(sample: Sample) -> Input {
        let Sample { at_ms, start_ms, reading, first, seen_ms, has_ended, delta_ids, reset, .. } = sample;
        let reading = reading.unwrap_or_default();
        Input {
            at_ms,
            start_ms,
            reading,
            seen_ms,
            has_ended,
            first: first.map(Box::new),
            reset: reset.map(Box::new),
            delta_ids: delta_ids.into(),
            older_deltas: sample.older_deltas,
            may_be_new: sample.may_be_new,
        }
    }

    pub(super) fn heap_bytes(&self) -> usize {
        let first = self.first.as_ref().map_or(0, |first| heap_bytes(size_of::<Increase>()) + first.reading.bytes());
        let reset = self.reset.as_ref().map_or(0, |it| heap_bytes(size_of::<RecentReset>()) + it.reading.bytes());
        heap_bytes(self.reading.bytes()) + first + reset + heap_bytes(size_of_val(&*self.delta_ids))
    }
}

pub(super) enum Inputs {
    Listed(Vec<(u64, Input)>),
    Hashed(HashMap<u64, Input>),
}

impl Default for Inputs {
    fn default() -> Inputs {
        Inputs::Listed(Vec::new())
    }
}

impl Inputs {
    pub(super) fn get_mut(&mut self, id: u64) -> Option<&mut Input> {
        match self {
            Inputs::Listed(list) => list.iter_mut().find(|(known, _)| *known == id).map(|(_, input)| input),
            Inputs::Hashed(table) => table.get_mut(&id),
        }
    }

    /// The input must be new.
    pub(super) fn insert(&mut self, id: u64, input: Input) {
        match self {
            Inputs::Listed(list) if list.len() < LISTED_MAX => {
                list.reserve_exact(1);
                list.push((id, input));
            }
            Inputs::Listed(list) => *self = Inputs::Hashed(list.drain(..).chain([(id, input)]).collect()),
            Inputs::Hashed(table) => drop(table.insert(id, input)),
        }
    }

    pub(super) fn iter(&self) -> Box<dyn Iterator<Item = (u64, &Input)> + '_> {
        match self {
            Inputs::Listed(list) => Box::new(list.iter().map(|(id, input)| (*id, input))),
            Inputs::Hashed(table) => Box::new(table.iter().map(|(id, input)| (*id, input))),
        }
    }

    pub(super) fn retain(&mut self, mut keep: impl FnMut(&mut Input) -> bool) {
        match self {
            Inputs::Listed(list) => list.retain_mut(|(_, input)| keep(input)),
            Inputs::Hashed(table) => {
                table.retain(|_, input| keep(input));
                table.shrink_to(2 * table.len());
            }
        }
    }

    /// Returns the size without what each input has on the heap.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Inputs::Listed(list) => heap_bytes(list.capacity() * size_of::<(u64, Input)>()),
            Inputs::Hashed(table) => super::table_bytes(table),
        }
    }
}
