//! Native histograms, which hold a whole distribution in one sample.
//!
//! [`Span`]s locate the populated buckets, and [`Buckets`] holds their counts. [`Histogram::coarser`] merges adjacent
//! buckets, except custom ones (schema -53). The encoding is `prometheus.Histogram` in both protocols.

use model::Malformed;
use model::proto::remote_write::{bucket_span, histogram};
use model::wire::{self, Fields, Value, WireError, put_double, put_number, zigzag};

/// The schema of histograms whose bounds are listed in [`Histogram::custom_values`].
pub const CUSTOM_BUCKETS: i32 = -53;
/// The coarsest exponential schema, in which one bucket spans 16 powers of two.
pub const SCHEMA_MIN: i32 = -4;
/// The finest supported schema, with 256 buckets per power of two.
pub const SCHEMA_MAX: i32 = 8;
/// Schemas are defined up to this value, but receivers accept none above [`SCHEMA_MAX`].
const SCHEMA_DEFINED_MAX: i32 = 52;
/// The maximum number of buckets, spans or bounds in a histogram that is parsed.
pub(crate) const PARTS_MAX: usize = 1 << 16;

/// A number of observations. Float counts come from rates and gauges.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Count {
    Whole(u64),
    Float(f64),
}

impl Default for Count {
    fn default() -> Count {
        Count::Whole(0)
    }
}

impl Count {
    pub fn value(self) -> f64 {
        match self {
            Count::Whole(count) => count as f64,
            Count::Float(count) => count,
        }
    }
}

/// A run of consecutive buckets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Span {
    /// The gap after the previous span or, for the first span, the index of its first bucket.
    pub offset: i32,
    pub length: u32,
}

/// The buckets of one sign. Integer counts are stored in `deltas`, and float counts in `counts`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Buckets {
    pub spans: Vec<Span>,
    pub deltas: Vec<i64>,
    pub counts: Vec<f64>,
}

/// Whether the counter was reset since the previous sample.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u8)]
pub enum Reset {
    #[default]
    Unknown = 0,
    Yes = 1,
    No = 2,
    /// A gauge histogram, which has no resets.
    Gauge = 3,
}

/// One native histogram at one time.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Histogram {
    /// The timestamp in Unix milliseconds.
    pub at_ms: i64,
    /// The total count, including the zero bucket. Its variant determines whether the other counts are integers.
    pub count: Count,
    /// The sum of all observations, or a staleness marker if the series has ended.
    pub sum: f64,
    /// There are 2^schema buckets per power of two. It is [`SCHEMA_MIN`] to [`SCHEMA_MAX`], or [`CUSTOM_BUCKETS`].
    pub schema: i32,
    /// The zero bucket holds the observations whose absolute value is at most this.
    pub zero_threshold: f64,
    pub zero_count: Count,
    pub negative: Buckets,
    pub positive: Buckets,
    pub reset: Reset,
    /// The upper bounds of custom buckets.
    pub custom_values: Vec<f64>,
    /// The created timestamp in Unix milliseconds, which only remote write 2.0 has.
    pub began_ms: Option<i64>,
}

impl Buckets {
    pub fn len(&self) -> usize {
        self.deltas.len().max(self.counts.len())
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn clear(&mut self) {
        self.spans.clear();
        self.deltas.clear();
        self.counts.clear();
    }

    /// Yields the index and the count of each bucket.
    pub fn indexed(&self) -> impl Iterator<Item = (i64, f64)> {
        let runs = self.spans.iter().scan(0_i64, |end, span| {
            let first = *end + i64::from(span.offset);
            *end = first + i64::from(span.length);
            Some(first..*end)
        });
        let whole_counts = self.deltas.iter().scan(0_i64, |count, delta| {
            *count = count.wrapping_add(*delta);
            Some(*count as f64)
        });
        runs.flatten().zip(whole_counts.chain(self.counts.iter().copied()))
    }

    /// Merges groups of 2^`shift` adjacent buckets and drops empty ones. The spans must be valid
    /// ([`Histogram::check`]).
    fn regroup(&mut self, shift: u32) {
        if self.deltas.is_empty() {
            let counts = std::mem::take(&mut self.counts);
            self.counts = regrouped(&mut self.spans, &counts, shift);
            return;
        }
        let mut counts = std::mem::take(&mut self.deltas);
        let mut count = 0i64;
        for delta in &mut counts {
            count = count.wrapping_add(*delta);
            *delta = count;
        }
        self.deltas = regrouped(&mut self.spans, &counts, shift);
        let mut before = 0i64;
        for count in &mut self.deltas {
            let delta = count.wrapping_sub(before);
            before = *count;
            *count = delta;
        }
    }

    /// Validates the spans and counts, and returns the sum of the counts.
    fn check(&self, float: bool) -> Result<f64, &'static str> {
        let length: u64 = self.spans.iter().map(|span| u64::from(span.length)).sum();
        let held = if float { self.counts.len() } else { self.deltas.len() };
        if length != held as u64 {
            return Err("a histogram's spans do not match its number of buckets");
        }
        if self.spans.iter().skip(1).any(|span| span.offset < 0) {
            return Err("a histogram's spans overlap");
        }
        let mut count = 0i64;
        let whole = self.deltas.iter().map(|delta| {
            count = count.wrapping_add(*delta);
            count as f64
        });
        let counts: Vec<f64> = if float { self.counts.clone() } else { whole.collect() };
        if counts.iter().any(|count| *count < 0.0) {
            return Err("a histogram has a bucket with a negative count");
        }
        Ok(counts.iter().sum())
    }
}

/// Merges buckets, updates `spans` in place, and returns the new counts.
fn regrouped<T: Copy + Default + PartialEq + std::ops::AddAssign>(
    spans: &mut Vec<Span>,
    counts: &[T],
    shift: u32,
) -> Vec<T> {
    let mut merged: Vec<T> = Vec::with_capacity(counts.len());
    let mut rows: Vec<Span> = Vec::with_capacity(spans.len());
    let mut counts = counts.iter();
    let mut index = 0i32;
    let mut last = None;
    for span in spans.iter() {
        index = index.wrapping_add(span.offset);
        for _ in 0..span.length {
            let Some(count) = counts.next() else { break };
            // Bucket i ends at base^i, so a merged pair keeps the bound of its upper bucket.
            let target = (index.wrapping_sub(1) >> shift).wrapping_add(1);
            index = index.wrapping_add(1);
            if *count == T::default() {
                continue;
            }
            if last == Some(target)
                && let Some(into) = merged.last_mut()
            {
                *into += *count;
                continue;
            }
            let next = last.and_then(|before: i32| before.checked_add(1));
            if next == Some(target)
                && let Some(row) = rows.last_mut()
            {
                row.length += 1;
            } else {
                let offset = next.map_or(target, |next| target.wrapping_sub(next));
                rows.push(Span { offset, length: 1 });
            }
            merged.push(*count);
            last = Some(target);
        }
    }
    *spans = rows;
    merged
}

impl Histogram {
    /// Returns the number of positive and negative buckets, excluding the zero bucket.
    pub fn buckets(&self) -> usize {
        self.negative.len() + self.positive.len()
    }

    /// Drops empty buckets.
    pub fn compact(&mut self) {
        self.negative.regroup(0);
        self.positive.regroup(0);
    }

    /// Halves the resolution. Returns `false` without a change if the resolution cannot be reduced.
    pub fn coarser(&mut self) -> bool {
        if self.schema <= SCHEMA_MIN {
            return false;
        }
        self.schema -= 1;
        self.negative.regroup(1);
        self.positive.regroup(1);
        true
    }

    /// Checks that Prometheus would accept the histogram.
    pub(crate) fn check(&self) -> Result<(), &'static str> {
        if self.schema != CUSTOM_BUCKETS && !(SCHEMA_MIN..=SCHEMA_DEFINED_MAX).contains(&self.schema) {
            return Err("a histogram has an invalid schema");
        }
        let float = matches!(self.count, Count::Float(_));
        let buckets = self.negative.check(float)? + self.positive.check(float)? + self.zero_count.value();
        let count = self.count.value();
        if count < 0.0 || self.zero_count.value() < 0.0 {
            return Err("a histogram has a negative count");
        }
        // NaN observations are counted, but are in no bucket.
        let fits = float || if self.sum.is_nan() { buckets <= count } else { buckets == count };
        if fits { Ok(()) } else { Err("a histogram's buckets do not add up to its count") }
    }

    /// Appends the histogram as a length-delimited field.
    pub fn put(&self, out: &mut Vec<u8>, field: u32) {
        let message = wire::open(out, field);
        match self.count {
            Count::Whole(count) => put_number(out, histogram::COUNT_INT, count),
            Count::Float(count) => put_double(out, histogram::COUNT_FLOAT, count),
        }
        put_double(out, histogram::SUM, self.sum);
        put_number(out, histogram::SCHEMA, zigzag(i64::from(self.schema)));
        put_double(out, histogram::ZERO_THRESHOLD, self.zero_threshold);
        match self.zero_count {
            Count::Whole(count) => put_number(out, histogram::ZERO_COUNT_INT, count),
            Count::Float(count) => put_double(out, histogram::ZERO_COUNT_FLOAT, count),
        }
        put_buckets(out, histogram::NEGATIVE_SPANS, &self.negative);
        put_buckets(out, histogram::POSITIVE_SPANS, &self.positive);
        if self.reset != Reset::Unknown {
            put_number(out, histogram::RESET_HINT, self.reset as u64);
        }
        put_number(out, histogram::TIMESTAMP, self.at_ms as u64);
        if !self.custom_values.is_empty() {
            out.extend(const { wire::two_byte_key(histogram::CUSTOM_VALUES, wire::LEN) });
            put_doubles(out, &self.custom_values);
        }
        if let Some(began_ms) = self.began_ms {
            out.extend(const { wire::two_byte_key(histogram::START_TIMESTAMP, wire::VARINT) });
            wire::put_varint(out, began_ms as u64);
        }
        wire::close(out, message);
    }

    /// Decodes a `prometheus.Histogram`.
    pub fn read(raw: &[u8]) -> Result<Histogram, Malformed> {
        let malformed = |what| Malformed { part: "native histogram", what, at: 0 };
        let mut histogram = Histogram::default();
        for field in Fields(raw) {
            let (number, value) = field.map_err(|error| malformed(error.text()))?;
            histogram.read_field(number, value).map_err(|error| malformed(error.text()))?;
        }
        Ok(histogram)
    }

    fn read_field(&mut self, number: u32, value: Value<'_>) -> Result<(), WireError> {
        match number {
            histogram::COUNT_INT => self.count = Count::Whole(varint(value)?),
            histogram::COUNT_FLOAT => self.count = Count::Float(double(value)?),
            histogram::SUM => self.sum = double(value)?,
            histogram::SCHEMA => self.schema = unzigzag(varint(value)?) as i32,
            histogram::ZERO_THRESHOLD => self.zero_threshold = double(value)?,
            histogram::ZERO_COUNT_INT => self.zero_count = Count::Whole(varint(value)?),
            histogram::ZERO_COUNT_FLOAT => self.zero_count = Count::Float(double(value)?),
            histogram::NEGATIVE_SPANS => self.negative.spans.push(span(value)?),
            histogram::NEGATIVE_DELTAS => deltas(value, &mut self.negative.deltas)?,
            histogram::NEGATIVE_COUNTS => doubles(value, &mut self.negative.counts)?,
            histogram::POSITIVE_SPANS => self.positive.spans.push(span(value)?),
            histogram::POSITIVE_DELTAS => deltas(value, &mut self.positive.deltas)?,
            histogram::POSITIVE_COUNTS => doubles(value, &mut self.positive.counts)?,
            histogram::RESET_HINT => {
                let all = [Reset::Yes, Reset::No, Reset::Gauge];
                let number = varint(value)?;
                self.reset = all.into_iter().find(|reset| *reset as u64 == number).unwrap_or_default();
            }
            histogram::TIMESTAMP => self.at_ms = varint(value)? as i64,
            histogram::CUSTOM_VALUES => doubles(value, &mut self.custom_values)?,
            histogram::START_TIMESTAMP => self.began_ms = Some(varint(value)? as i64),
            _ => {}
        }
        let parts = [self.negative.spans.len(), self.positive.spans.len(), self.buckets(), self.custom_values.len()];
        if parts.into_iter().any(|length| length > PARTS_MAX) { Err(WireError::Short) } else { Ok(()) }
    }
}

fn put_doubles(out: &mut Vec<u8>, values: &[f64]) {
    wire::put_varint(out, values.len() as u64 * 8);
    for value in values {
        out.extend(value.to_le_bytes());
    }
}

/// Appends the spans, deltas and counts as three consecutive fields, starting at `field`.
fn put_buckets(out: &mut Vec<u8>, field: u32, buckets: &Buckets) {
    for span in &buckets.spans {
        let message = wire::open(out, field);
        put_number(out, bucket_span::OFFSET, zigzag(i64::from(span.offset)));
        put_number(out, bucket_span::LENGTH, u64::from(span.length));
        wire::close(out, message);
    }
    if !buckets.deltas.is_empty() {
        let packed = wire::open(out, field + 1);
        for delta in &buckets.deltas {
            wire::put_varint(out, zigzag(*delta));
        }
        wire::close(out, packed);
    }
    if !buckets.counts.is_empty() {
        out.push(wire::len_key(field + 2));
        put_doubles(out, &buckets.counts);
    }
}

pub(crate) fn unzigzag(value: u64) -> i64 {
    (value >> 1) as i64 ^ -((value & 1) as i64)
}

pub(crate) fn varint(value: Value<'_>) -> Result<u64, WireError> {
    if let Value::Varint(value) = value { Ok(value) } else { Err(WireError::Type) }
}

pub(crate) fn double(value: Value<'_>) -> Result<f64, WireError> {
    if let Value::Fixed64(bits) = value { Ok(f64::from_bits(bits)) } else { Err(WireError::Type) }
}

/// Decodes a `BucketSpan`, which is the same in expositions and in remote write.
pub(crate) fn span(value: Value<'_>) -> Result<Span, WireError> {
    let Value::Bytes(raw) = value else { return Err(WireError::Type) };
    let mut span = Span::default();
    for field in Fields(raw) {
        match field? {
            (bucket_span::OFFSET, value) => span.offset = unzigzag(varint(value)?) as i32,
            (bucket_span::LENGTH, value) => span.length = varint(value)? as u32,
            _ => {}
        }
    }
    Ok(span)
}

/// Decodes a `repeated sint64`, packed or unpacked.
pub(crate) fn deltas(value: Value<'_>, into: &mut Vec<i64>) -> Result<(), WireError> {
    match value {
        Value::Varint(value) => into.push(unzigzag(value)),
        Value::Bytes(mut packed) => {
            while !packed.is_empty() {
                into.push(unzigzag(wire::varint(&mut packed)?));
            }
        }
        _ => return Err(WireError::Type),
    }
    Ok(())
}

/// Decodes a `repeated double`, packed or unpacked.
pub(crate) fn doubles(value: Value<'_>, into: &mut Vec<f64>) -> Result<(), WireError> {
    match value {
        Value::Fixed64(bits) => into.push(f64::from_bits(bits)),
        Value::Bytes(packed) => {
            let (values, rest) = packed.as_chunks();
            if !rest.is_empty() {
                return Err(WireError::Short);
            }
            into.extend(values.iter().map(|bytes| f64::from_le_bytes(*bytes)));
        }
        _ => return Err(WireError::Type),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn whole(spans: &[(i32, u32)], counts: &[i64]) -> Buckets {
        let spans = spans.iter().map(|(offset, length)| Span { offset: *offset, length: *length }).collect();
        let before = std::iter::once(&0).chain(counts);
        let deltas = counts.iter().zip(before).map(|(count, before)| count - before).collect();
        Buckets { spans, deltas, counts: Vec::new() }
    }

    #[test]
    fn adjacent_buckets_are_merged_and_empty_ones_dropped() {
        // Buckets 1, 2, 3, 4 hold 1, 2, 0, 4; bucket 9 holds 5.
        let positive = whole(&[(1, 4), (4, 1), (3, 0)], &[1, 2, 0, 4, 5]);
        let mut histogram = Histogram { count: Count::Whole(12), schema: 0, positive, ..Histogram::default() };
        assert_eq!(histogram.check(), Ok(()));
        histogram.compact();
        assert_eq!(histogram.positive, whole(&[(1, 2), (1, 1), (4, 1)], &[1, 2, 4, 5]));
        assert!(histogram.coarser());
        // Buckets 1 and 2 now end at base^1, 3 and 4 at base^2, and 9 at base^5.
        assert_eq!((histogram.schema, &histogram.positive), (-1, &whole(&[(1, 2), (2, 1)], &[3, 4, 5])));
        assert_eq!(histogram.check(), Ok(()));
        while histogram.coarser() {}
        assert_eq!((histogram.schema, &histogram.positive), (-4, &whole(&[(1, 1)], &[12])));
    }

    #[test]
    fn float_buckets_are_merged_too() {
        let spans = vec![Span { offset: -1, length: 3 }];
        let negative = Buckets { spans, counts: vec![0.5, 0.25, 1.0], ..Buckets::default() };
        let mut histogram = Histogram { count: Count::Float(1.75), schema: 3, negative, ..Histogram::default() };
        assert!(histogram.coarser());
        // Buckets -1 and 0 end at base^0, bucket 1 at base^1.
        assert_eq!(histogram.negative.spans, [Span { offset: 0, length: 2 }]);
        assert_eq!(histogram.negative.counts, [0.75, 1.0]);
    }

    #[test]
    fn inconsistent_histogram_is_rejected() {
        let valid = Histogram { count: Count::Whole(3), positive: whole(&[(0, 2)], &[1, 2]), ..Histogram::default() };
        assert_eq!(valid.check(), Ok(()));
        let cases = [
            (Histogram { count: Count::Whole(4), ..valid.clone() }, "add up"),
            (Histogram { schema: -5, ..valid.clone() }, "invalid schema"),
            (Histogram { positive: whole(&[(0, 3)], &[1, 2]), ..valid.clone() }, "do not match"),
            (Histogram { positive: whole(&[(0, 1), (-1, 1)], &[1, 2]), ..valid.clone() }, "overlap"),
            (Histogram { positive: whole(&[(0, 2)], &[4, -1]), ..valid.clone() }, "negative count"),
        ];
        for (histogram, why) in cases {
            assert!(histogram.check().is_err_and(|text| text.contains(why)), "{histogram:?}");
        }
        assert_eq!(Histogram { count: Count::Whole(4), sum: f64::NAN, ..valid }.check(), Ok(()));
    }
}
