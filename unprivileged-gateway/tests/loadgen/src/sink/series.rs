//! A remote-write receiver that remembers every sample and detects conflicting ones.
//!
//! [`OrderingRules`] decides how late samples are treated: Prometheus rejects the whole request, and Mimir keeps the
//! other samples. Series are identified by a 64-bit hash, and their labels are not kept.

use crate::wire::{Fields, Malformed, Value, messages};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};
use std::hash::{DefaultHasher, Hasher};

/// How a receiver treats a sample that is older than the newest of its series, or conflicts with it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum OrderingRules {
    /// Accept and count all samples.
    #[default]
    Any,
    /// Reject the whole request.
    Prometheus,
    /// Reject the invalid samples with an error, and store the others.
    Mimir,
}

/// The samples of a series in time order, each as Unix milliseconds and the bits of the value or a histogram's hash.
#[derive(Default)]
struct SeriesSamples(Vec<(i64, u64)>);

/// All stored series.
#[derive(Default)]
pub struct Series {
    pub order: OrderingRules,
    by_series: HashMap<u64, SeriesSamples>,
    /// The metadata of metric families by name, from remote write 1.0.
    pub families: BTreeMap<String, Family>,
    pub counts: Counts,
}

/// The content of a `prometheus.MetricMetadata`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Family {
    /// The numeric value of `MetricType`.
    pub kind: u64,
    pub help: String,
    pub unit: String,
}

/// The counters of the remote-write listener.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    pub series: u64,
    /// The distinct samples, including histograms.
    pub samples: u64,
    pub histograms: u64,
    pub exemplars: u64,
    /// The metadata entries, including duplicates.
    pub families: u64,
    pub stale_markers: u64,
    /// The samples that were received again with the same value.
    pub repeated: u64,
    /// The samples that were received again with another value.
    pub conflicting: u64,
    /// The new samples that were older than the newest of their series.
    pub late: u64,
    /// The requests that were refused because of their order.
    pub refused: u64,
}

/// One sample to be stored.
struct StoredSample {
    series: u64,
    at_ms: i64,
    bits: u64,
    histogram: bool,
}

#[derive(Default)]
pub struct DecodedRequest {
    entries: Vec<StoredSample>,
    exemplars: u64,
    families: u64,
    described: Vec<(String, Family)>,
    pub samples: u64,
    pub histograms: u64,
}

/// Prometheus' staleness marker, `StaleNaN`.
const STALE: u64 = 0x7ff0_0000_0000_0002;

/// Returns the hash that identifies a series. The labels must be sorted by name.
pub fn identity<'a>(labels: impl Iterator<Item = (&'a str, &'a str)>) -> u64 {
    let mut hasher = DefaultHasher::new();
    for (name, value) in labels {
        for text in [name, value] {
            hasher.write(text.as_bytes());
            hasher.write_u8(0xff);
        }
    }
    hasher.finish()
}

impl Series {
    pub fn new(order: OrderingRules) -> Series {
        Series { order, ..Series::default() }
    }

    /// Stores the samples that the ordering rules allow. The error holds the receiver's message and the number stored.
    pub fn store(&mut self, request: &DecodedRequest) -> Result<(), (&'static str, u64)> {
        let check = |series: &Series, sample: &StoredSample| series.evaluate(sample);
        let bad = request.entries.iter().find_map(|sample| check(self, sample).err());
        if let (OrderingRules::Prometheus, Some(why)) = (self.order, bad) {
            self.counts.refused += 1;
            return Err((why, 0));
        }
        let mut stored = 0;
        for sample in &request.entries {
            if self.order == OrderingRules::Any || self.evaluate(sample).is_ok() {
                self.put(sample);
                stored += 1;
            }
        }
        self.counts.exemplars += request.exemplars;
        self.counts.families += request.families;
        self.families.extend(request.described.iter().cloned());
        match (self.order, bad) {
            (OrderingRules::Mimir, Some(why)) => {
                self.counts.refused += 1;
                Err((why, stored))
            }
            _ => Ok(()),
        }
    }

    fn evaluate(&self, sample: &StoredSample) -> Result<(), &'static str> {
        match self.by_series.get(&sample.series).and_then(|series_samples| series_samples.0.last()) {
            Some((newest, _)) if sample.at_ms < *newest => Err("out of order sample"),
            Some((newest, bits)) if sample.at_ms == *newest && sample.bits != *bits => {
                Err("duplicate sample for timestamp")
            }
            _ => Ok(()),
        }
    }

    fn put(&mut self, sample: &StoredSample) {
        let counts = &mut self.counts;
        let series_samples = &mut self.by_series.entry(sample.series).or_default().0;
        counts.series += u64::from(series_samples.is_empty());
        let at = series_samples.partition_point(|(at_ms, _)| *at_ms < sample.at_ms);
        match series_samples.get(at) {
            Some((at_ms, bits)) if *at_ms == sample.at_ms => {
                let same = *bits == sample.bits;
                counts.repeated += u64::from(same);
                counts.conflicting += u64::from(!same);
                return;
            }
            Some(_) => counts.late += 1,
            None => {}
        }
        series_samples.insert(at, (sample.at_ms, sample.bits));
        counts.samples += 1;
        counts.histograms += u64::from(sample.histogram);
        counts.stale_markers += u64::from(!sample.histogram && sample.bits == STALE);
    }

    /// Returns the bits of a series' value at a time.
    pub fn at(&self, series: u64, at_ms: i64) -> Option<u64> {
        let series_samples = &self.by_series.get(&series)?.0;
        series_samples.binary_search_by_key(&at_ms, |(at_ms, _)| *at_ms).ok().map(|at| series_samples[at].1)
    }
}

/// Decodes a request of either version. Like real receivers, it rejects unsorted, duplicate or empty labels.
pub fn read(is_v2: bool, bytes: &[u8]) -> Result<DecodedRequest, Malformed> {
    let mut request = DecodedRequest::default();
    let symbols: Vec<&str> =
        if is_v2 { messages(bytes, 4).map(|text| str_of(text?)).collect::<Result<_, _>>()? } else { Vec::new() };
    if is_v2 && symbols.first().is_some_and(|first| !first.is_empty()) {
        return Err(Malformed);
    }
    for family in messages(bytes, 3).filter(|_| !is_v2) {
        request.described.push(described(family?)?);
        request.families += 1;
    }
    let (series, histograms, exemplars) = if is_v2 { (5, 3, 4) } else { (1, 4, 3) };
    for one in messages(bytes, series) {
        let one = one?;
        let labels = if is_v2 { by_number(one, &symbols)? } else { by_name(one)? };
        if labels.is_empty() || !labels.is_sorted_by(|a, b| a.0 < b.0) || labels.iter().any(|(_, v)| v.is_empty()) {
            return Err(Malformed);
        }
        let series = identity(labels.into_iter());
        for sample in messages(one, 2) {
            let mut bits = 0;
            let mut at_ms = 0;
            for field in Fields(sample?) {
                match field? {
                    (1, Value::Int(value)) => bits = value,
                    (2, Value::Int(value)) => at_ms = value as i64,
                    _ => {}
                }
            }
            request.entries.push(StoredSample { series, at_ms, bits, histogram: false });
            request.samples += 1;
        }
        for histogram in messages(one, histograms) {
            let histogram = histogram?;
            let at = Fields(histogram).flatten().find_map(|field| match field {
                (15, Value::Int(value)) => Some(value as i64),
                _ => None,
            });
            let mut hasher = DefaultHasher::new();
            hasher.write(histogram);
            let at_ms = at.ok_or(Malformed)?;
            request.entries.push(StoredSample { series, at_ms, bits: hasher.finish(), histogram: true });
            request.histograms += 1;
        }
        request.exemplars += messages(one, exemplars).count() as u64;
        request.families += if is_v2 { messages(one, 5).count() as u64 } else { 0 };
    }
    Ok(request)
}

fn described(family: &[u8]) -> Result<(String, Family), Malformed> {
    let text = |number| messages(family, number).next().unwrap_or(Ok(&[])).and_then(str_of).map(str::to_owned);
    let kind = Fields(family).flatten().find_map(|field| match field {
        (1, Value::Int(kind)) => Some(kind),
        _ => None,
    });
    Ok((text(2)?, Family { kind: kind.unwrap_or_default(), help: text(4)?, unit: text(5)? }))
}

/// Returns the strings that a fault can match: `{name="value",...}` for each series, and `# TYPE name` for each family
/// of version 1.0.
pub fn named(is_v2: bool, bytes: &[u8]) -> Result<Vec<String>, Malformed> {
    let symbols: Vec<&str> =
        if is_v2 { messages(bytes, 4).map(|text| str_of(text?)).collect::<Result<_, _>>()? } else { Vec::new() };
    let mut named = Vec::new();
    for one in messages(bytes, if is_v2 { 5 } else { 1 }) {
        let labels = if is_v2 { by_number(one?, &symbols)? } else { by_name(one?)? };
        let labels: Vec<String> = labels.iter().map(|(name, value)| format!("{name}={value:?}")).collect();
        named.push(format!("{{{}}}", labels.join(",")));
    }
    for family in messages(bytes, 3).filter(|_| !is_v2) {
        named.push(format!("# TYPE {}", described(family?)?.0));
    }
    Ok(named)
}

fn str_of(bytes: &[u8]) -> Result<&str, Malformed> {
    std::str::from_utf8(bytes).map_err(|_| Malformed)
}

fn by_name(series: &[u8]) -> Result<Vec<(&str, &str)>, Malformed> {
    let part = |label, number| messages(label, number).next().unwrap_or(Ok(&[])).and_then(str_of);
    messages(series, 1).map(|label| label.and_then(|label| Ok((part(label, 1)?, part(label, 2)?)))).collect()
}

fn by_number<'a>(series: &[u8], symbols: &[&'a str]) -> Result<Vec<(&'a str, &'a str)>, Malformed> {
    let mut numbers = Vec::new();
    for packed in messages(series, 1) {
        let mut value = 0usize;
        let mut shift = 0;
        for byte in packed? {
            value |= usize::from(byte & 0x7f) << shift;
            shift += 7;
            if *byte < 0x80 {
                numbers.push(*symbols.get(value).ok_or(Malformed)?);
                value = 0;
                shift = 0;
            } else if shift > 28 {
                return Err(Malformed);
            }
        }
    }
    if numbers.len() % 2 == 1 {
        return Err(Malformed);
    }
    Ok(numbers.chunks(2).map(|pair| (pair[0], pair[1])).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(entries: &[(u64, i64, u64)]) -> DecodedRequest {
        let sample = |(series, at_ms, bits): &(u64, i64, u64)| StoredSample {
            series: *series,
            at_ms: *at_ms,
            bits: *bits,
            histogram: false,
        };
        DecodedRequest { entries: entries.iter().map(sample).collect(), ..DecodedRequest::default() }
    }

    #[test]
    fn each_receiver_is_as_strict_as_the_one_it_simulates() {
        let late = request(&[(1, 5, 0), (2, 20, 7)]);
        for (order, expected, samples) in [
            (OrderingRules::Any, Ok(()), 3),
            (OrderingRules::Prometheus, Err(("out of order sample", 0)), 1),
            (OrderingRules::Mimir, Err(("out of order sample", 1)), 2),
        ] {
            let mut series = Series { order, ..Series::default() };
            assert_eq!(series.store(&request(&[(1, 10, 1)])), Ok(()));
            assert_eq!(series.store(&request(&[(1, 10, 1)])), Ok(()), "repeating the newest sample must be accepted");
            assert_eq!(series.store(&late), expected, "{order:?}");
            assert_eq!((series.counts.samples, series.counts.repeated), (samples, 1), "{order:?}");
        }
    }

    #[test]
    fn another_value_for_a_known_timestamp_is_a_conflict_and_does_not_replace_it() {
        let mut series = Series::default();
        assert!(series.store(&request(&[(1, 10, 1), (1, 10, 2), (1, 20, 1), (1, 10, 1)])).is_ok());
        assert_eq!((series.counts.conflicting, series.counts.repeated, series.counts.samples), (1, 1, 2));
        assert_eq!((series.at(1, 10), series.at(1, 15)), (Some(1), None));
    }
}
