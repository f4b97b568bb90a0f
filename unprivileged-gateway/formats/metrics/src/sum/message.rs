//! What a stage passes to a [`super::SeriesAggregator`], and what members send to each other. The tags must not change.

use super::reading::Reading;
use crate::derived::mix;
use prost::Message;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A counter that appears with at most this value has begun at zero. If that is wrong, the error is as small.
const FIRST_VALUE_MAX: f64 = 1_000.0;

/// How the samples of a series relate to each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Kind {
    /// A sample replaces the last one.
    Gauge = 0,
    /// A sample includes the earlier ones, unless the series was reset.
    Counter = 1,
    /// A sample is added to the earlier ones.
    Delta = 2,
}

/// The form in which a sum is written, which is that of its inputs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub(super) enum Form {
    Series = 0,
    NativeHistogram = 1,
    Gauge = 2,
    MonotonicSum = 3,
    Sum = 4,
    ExplicitHistogram = 5,
    ExponentialHistogram = 6,
}

/// Everything about a sum but its values.
#[derive(Clone, PartialEq, Message)]
pub struct Shape {
    #[prost(string, tag = "1")]
    pub stage: String,
    #[prost(uint64, tag = "2")]
    pub interval_ms: u64,
    #[prost(string, tag = "3")]
    pub source: String,
    #[prost(string, tag = "4")]
    pub tenant: String,
    /// The labels of a series or the attributes of a point, as [`model::attributes::put`] writes them.
    #[prost(bytes = "vec", tag = "5")]
    pub labels: Vec<u8>,
    /// The attributes of a point's resource, in the same encoding.
    #[prost(bytes = "vec", tag = "6")]
    pub resource: Vec<u8>,
    /// A hash that the series of one classic histogram share. It chooses the member that adds them up.
    #[prost(fixed64, tag = "7")]
    pub group: u64,
    #[prost(enumeration = "Kind", tag = "8")]
    pub kind: i32,
    #[prost(enumeration = "Form", tag = "9")]
    pub(super) form: i32,
    /// The name and the unit of an OTLP metric.
    #[prost(string, tag = "10")]
    pub name: String,
    #[prost(string, tag = "11")]
    pub(super) unit: String,
    /// The upper bounds of explicit or custom buckets.
    #[prost(double, repeated, tag = "12")]
    pub(super) bounds: Vec<f64>,
    #[prost(double, tag = "13")]
    pub(super) zero_threshold: f64,
    /// Whether the kind comes from the name, because no metadata has stated it.
    #[prost(bool, tag = "14")]
    pub is_guessed: bool,
    /// The description of an OTLP metric.
    #[prost(string, tag = "15")]
    pub(super) description: String,
}

impl Shape {
    /// Hashes only what shows in the output, so that two sums never write the same series.
    pub(super) fn id(&self) -> u64 {
        let texts = [self.tenant.as_bytes(), &self.labels, &self.resource, self.name.as_bytes(), self.unit.as_bytes()];
        let of_texts = texts.into_iter().fold(self.form as u64, |seed, text| xxh3_64_with_seed(text, seed));
        let bounds = self.bounds.iter().chain([&self.zero_threshold]);
        bounds.fold(of_texts, |seed, bound| xxh3_64_with_seed(&bound.to_le_bytes(), seed))
    }

    pub(super) fn bytes(&self) -> usize {
        size_of::<Shape>() + self.encoded_len()
    }

    pub(super) fn interval(&self) -> u64 {
        self.interval_ms.clamp(1, super::LOOKBACK_MS)
    }
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Sample {
    /// A hash of the series that it belongs to, as that was received.
    #[prost(fixed64, tag = "1")]
    pub(super) input: u64,
    #[prost(uint64, tag = "2")]
    pub(super) at_ms: u64,
    /// The time since which the series counts, or 0 if that is unknown.
    #[prost(uint64, tag = "3")]
    pub(super) start_ms: u64,
    /// It is `None` for a stale marker.
    #[prost(message, optional, tag = "4")]
    pub(super) reading: Option<Reading>,
    /// Whether it is the last sample that a saved or moved sum has added. Only such a one has the fields 7 to 12.
    #[prost(bool, tag = "5")]
    pub(super) is_counted: bool,
    /// Whether its series has just begun at zero.
    #[prost(bool, tag = "6")]
    pub(super) is_new: bool,
    /// The first sample, if the increase before it is unknown.
    #[prost(message, optional, tag = "7")]
    pub(super) first: Option<Increase>,
    #[prost(uint64, tag = "8")]
    pub(super) seen_ms: u64,
    #[prost(bool, tag = "9")]
    pub(super) has_ended: bool,
    /// The IDs of the last deltas.
    #[prost(fixed64, repeated, tag = "10")]
    pub(super) delta_ids: Vec<u64>,
    #[prost(message, optional, tag = "11")]
    pub(super) reset: Option<RecentReset>,
    /// The number of `delta_ids` that are forgotten next.
    #[prost(uint32, tag = "12")]
    pub(super) older_deltas: u32,
    /// What a delta has in common only with its retries. It is 0 in the samples of versions up to 0.5.
    #[prost(fixed64, tag = "13")]
    pub(super) delta_id: u64,
    /// Whether its series has just appeared, and the next sample has to show that it has begun at zero.
    #[prost(bool, tag = "14")]
    pub(super) may_be_new: bool,
}

/// The last known sample before a reset. A later one from before the reset may still be on its way.
#[derive(Clone, PartialEq, Message)]
pub(super) struct RecentReset {
    #[prost(uint64, tag = "1")]
    pub(super) at_ms: u64,
    #[prost(message, required, tag = "2")]
    pub(super) reading: Reading,
    /// The time of the first sample after the reset.
    #[prost(uint64, tag = "3")]
    pub(super) until_ms: u64,
}

/// An increase that belongs into the points from a time on.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Increase {
    #[prost(uint64, tag = "1")]
    pub(super) at_ms: u64,
    #[prost(message, required, tag = "2")]
    pub(super) reading: Reading,
    /// The time of the steady clock at which its point is written.
    #[prost(uint64, tag = "3")]
    pub(super) due_ms: u64,
}

/// One series that a sum writes. A sum has further ones for increases whose time the first has passed.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Total {
    /// The value of the label that keeps it apart from the same sum of other gateways.
    #[prost(string, tag = "1")]
    pub(super) instance: String,
    /// The time of its zero. The series has not begun while that is after `exported_ms`.
    #[prost(uint64, tag = "2")]
    pub(super) started_ms: u64,
    /// The time of its last point, or 0.
    #[prost(uint64, tag = "3")]
    pub(super) exported_ms: u64,
    #[prost(message, required, tag = "4")]
    pub(super) reading: Reading,
    /// The increases of the points that are not written yet, in the order of their times.
    #[prost(message, repeated, tag = "5")]
    pub(super) later: Vec<Increase>,
    /// The time of the steady clock at which it has got its last increase.
    #[prost(uint64, tag = "6")]
    pub(super) seen_ms: u64,
}

/// Samples for one sum, or a sum that moves to another member.
#[derive(Clone, PartialEq, Message)]
pub struct Part {
    #[prost(message, required, tag = "1")]
    pub(super) shape: Shape,
    #[prost(message, repeated, tag = "2")]
    pub(super) samples: Vec<Sample>,
    #[prost(message, optional, tag = "3")]
    pub(super) total: Option<Total>,
    /// The wall clock of the gateway that has received the samples, or 0.
    #[prost(uint64, tag = "4")]
    pub(super) received_ms: u64,
    /// The time of the steady clock since which it waits for its owner.
    #[prost(uint64, tag = "5")]
    pub(super) held_ms: u64,
}

impl Part {
    pub(super) fn of(shape: Shape, samples: Vec<Sample>) -> Part {
        Part { shape, samples, ..Part::default() }
    }

    pub fn kind(&self) -> Kind {
        self.shape.kind()
    }

    /// Notes the time of receipt. Returns false if a sample is so far ahead of it that backends reject it.
    pub fn receive_at(&mut self, received_ms: u64) -> bool {
        self.received_ms = received_ms;
        received_ms == 0 || self.samples.iter().all(|sample| sample.at_ms <= received_ms + super::AHEAD_MAX_MS)
    }

    /// Adds the wait to the time of receipt, or late samples would look as if the wall clock had been set back.
    pub(super) fn after_wait(mut self, now_ms: u64) -> Part {
        let held_ms = std::mem::take(&mut self.held_ms);
        self.received_ms += if self.received_ms == 0 { 0 } else { now_ms.saturating_sub(held_ms) };
        self
    }

    /// Makes an input that no member has seen count from zero, if there is evidence that it has just begun there.
    /// `has_appeared` says that its target did not have it before. `start_ms` applies if the sample states no start.
    pub fn begin_input(&mut self, has_appeared: bool, start_ms: u64) {
        let Some(first) = self.samples.first_mut() else { return };
        let start_ms = if first.start_ms > 0 { first.start_ms } else { start_ms };
        let is_young = start_ms > 0 && first.at_ms.abs_diff(start_ms) < super::YOUNG_MS;

        // In OTLP, a start at the time of the point says only that the sender has not seen the series before.
        if is_young && start_ms != first.at_ms {
            first.is_new = true;
        } else if is_young || has_appeared {
            first.is_new = first.reading.as_ref().is_none_or(|reading| reading.value <= FIRST_VALUE_MAX);
            first.may_be_new = !first.is_new;
        }
    }

    /// Identifies a delta by its [`crate::retried::request_id`] and its number in that request.
    pub fn identify_delta(&mut self, request_id: u128, number: u64, received_ns: u64) {
        for sample in &mut self.samples {
            // Without a time, the next request may have the same bytes.
            let receipt = if sample.at_ms == 0 { received_ns } else { 0 };
            sample.delta_id = mix(mix(request_id as u64, number), receipt);
        }
    }

    /// Replaces the samples with stale markers.
    pub fn end_input(&mut self) {
        for sample in &mut self.samples {
            sample.reading = None;
        }
    }

    pub(super) fn is_of_moved_sum(&self) -> bool {
        self.total.is_some() || self.samples.iter().any(|sample| sample.is_counted)
    }

    /// Whether it has more than stale markers.
    pub fn has_value(&self) -> bool {
        self.samples.iter().any(|sample| sample.reading.is_some())
    }

    /// Returns the approximate size in memory.
    pub fn bytes(&self) -> usize {
        let readings = self.samples.iter().filter_map(|sample| sample.reading.as_ref()).map(Reading::bytes);
        size_of::<Part>() + self.shape.bytes() + self.samples.len() * size_of::<Sample>() + readings.sum::<usize>()
    }
}

/// What the [`super::Registry`] of one member has learnt.
#[derive(Clone, PartialEq, Message)]
pub struct News {
    #[prost(fixed64, repeated, tag = "1")]
    pub(super) label_sets: Vec<u64>,
    /// The metric of each label set.
    #[prost(fixed64, repeated, tag = "2")]
    pub(super) metrics: Vec<u64>,
    #[prost(fixed64, repeated, tag = "3")]
    pub(super) inputs: Vec<u64>,
    /// A `WriteRequest` that has only metadata.
    #[prost(bytes = "vec", tag = "4")]
    pub(super) families: Vec<u8>,
    /// Whether the sums of that member have used up their memory.
    #[prost(bool, tag = "5")]
    pub(super) is_full: bool,
    /// The tenant whose senders have stated `families`.
    #[prost(string, tag = "6")]
    pub(super) tenant: String,
}

/// One step of a [`super::SeriesAggregator`]. The same steps in the same order give the same state, so they are its
/// journal.
///
/// A batch between members is a step with only `parts` and `news`.
#[derive(Clone, PartialEq, Message)]
pub struct Change {
    #[prost(message, repeated, tag = "1")]
    pub(super) parts: Vec<Part>,
    #[prost(message, optional, tag = "2")]
    pub news: Option<News>,
    /// The time of the steady clock.
    #[prost(uint64, tag = "3")]
    pub(super) now_ms: u64,
    /// The number of the first part that waits for its owner, or 0 if all parts are added here.
    #[prost(uint64, tag = "4")]
    pub(super) waits_from: u64,
    /// The sums that begin to wait for another owner.
    #[prost(fixed64, repeated, tag = "5")]
    pub(super) released: Vec<u64>,
    /// The numbers of the waiting parts that are added here, and of those that their owner has taken.
    #[prost(uint64, repeated, tag = "6")]
    pub(super) kept: Vec<u64>,
    #[prost(uint64, repeated, tag = "7")]
    pub(super) forwarded: Vec<u64>,
    /// The sums whose due points are written.
    #[prost(fixed64, repeated, tag = "8")]
    pub(super) advanced: Vec<u64>,
    /// Whether their stage is gone, and whether memory is short.
    #[prost(bool, tag = "9")]
    pub(super) is_unwanted: bool,
    #[prost(bool, tag = "10")]
    pub(super) is_full: bool,
    /// Whether the parts are this member's own saved sums, whose times are those of its steady clock.
    #[prost(bool, tag = "11")]
    pub(super) is_saved: bool,
    /// Whether the parts wait even if their sum is here.
    #[prost(bool, tag = "12")]
    pub(super) holds_all: bool,
    /// The saved number of changes that have released sums.
    #[prost(uint64, tag = "13")]
    pub(super) releases: u64,
}

impl Change {
    pub fn of_news(news: News) -> Change {
        Change { news: Some(news), ..Change::default() }
    }

    pub fn has_parts(&self) -> bool {
        !self.parts.is_empty()
    }

    pub fn releases_sums(&self) -> bool {
        !self.released.is_empty()
    }

    /// Whether a batch is more than a probe, or a warning that soon expires.
    pub fn is_worth_storing(&self) -> bool {
        self.has_parts() || self.news.as_ref().is_some_and(|news| !news.is_full)
    }

    pub fn is_empty(&self) -> bool {
        let lists = [&self.released, &self.kept, &self.forwarded, &self.advanced];
        self.parts.is_empty() && self.news.is_none() && lists.iter().all(|list| list.is_empty())
    }
}
