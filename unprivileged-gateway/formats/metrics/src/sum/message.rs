//! What a stage passes to a [`super::Summer`], and what members send to each other. The tags must not change.

use super::reading::Reading;
use prost::Message;
use xxhash_rust::xxh3::xxh3_64_with_seed;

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
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Sample {
    /// A hash of the series that it belongs to.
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
    /// Whether it is the last sample that the sum's previous member has added.
    #[prost(bool, tag = "5")]
    pub(super) is_counted: bool,
}

/// An increase that belongs into the points from a time on.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Increase {
    #[prost(uint64, tag = "1")]
    pub(super) at_ms: u64,
    #[prost(message, required, tag = "2")]
    pub(super) reading: Reading,
}

/// The state of a sum other than its inputs.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Total {
    /// The value of the label that keeps it apart from the same sum of other gateways.
    #[prost(string, tag = "1")]
    pub(super) instance: String,
    #[prost(uint64, tag = "2")]
    pub(super) started_ms: u64,
    /// The time of its last point, or 0.
    #[prost(uint64, tag = "3")]
    pub(super) exported_ms: u64,
    #[prost(message, required, tag = "4")]
    pub(super) reading: Reading,
    #[prost(message, repeated, tag = "5")]
    pub(super) later: Vec<Increase>,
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
}

impl Part {
    /// Returns the approximate size in memory.
    pub fn bytes(&self) -> usize {
        let readings = self.samples.iter().filter_map(|sample| sample.reading.as_ref()).map(Reading::bytes);
        size_of::<Part>() + self.shape.bytes() + self.samples.len() * size_of::<Sample>() + readings.sum::<usize>()
    }
}

/// Encoded batches can be concatenated.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Parts {
    #[prost(message, repeated, tag = "1")]
    pub(super) parts: Vec<Part>,
}
