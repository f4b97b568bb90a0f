//! Translates data points. Each is read in place, compared with the state of its series, and written.

use super::classic::{ExplicitHistogram, numbers};
use super::generations::LabelsHash;
use super::native::{ExponentialHistogram, Reset, unzigzag};
use super::series_state::{Added, CumulativeSum, Order};
use super::series_writer::{Exemplar, milliseconds};
use super::start_zero::StartZero;
use super::walk::Walk;
use super::{POINT_BYTES_MAX, STALE, member};
use crate::scrape::AHEAD_MAX_MS;
use model::any_value::EncodeError;
use model::proto::otlp::{
    data_point, exponential_histogram_data_point, histogram_data_point, number_data_point, summary_data_point,
    value_at_quantile,
};
use model::wire::{Fields, Value, WireError};

/// The `DataPointFlags` bit that marks the end of a series.
pub(super) const NO_RECORDED_VALUE: u64 = 1;

/// The properties that all points of a metric share.
pub(super) struct Family<'a> {
    pub(super) name: &'a str,
    /// The number of the `Metric` field that holds the points.
    pub(super) kind: u32,
    pub(super) delta: bool,
    /// Whether exemplars are written, which is the case for counters and histograms.
    pub(super) exemplars: bool,
    /// Whether the values count up from zero, as in counters, histograms and summaries.
    pub(super) only_grows: bool,
}

/// The fields that every kind of point has.
#[derive(Default)]
pub(super) struct Common<'a> {
    pub(super) start_ms: Option<i64>,
    pub(super) at_ms: i64,
    pub(super) ended: bool,
    pub(super) exemplars: Vec<Exemplar<'a>>,
}

/// The numbers of the common fields, which differ between kinds of point.
struct FieldNumbers {
    attributes: u32,
    exemplars: u32,
    flags: u32,
}

/// A point that produces a sample.
struct Recorded {
    /// Whether the point starts a running sum.
    begins: bool,
    zero: Option<StartZero>,
}

impl Walk<'_, '_> {
    /// Adds the point's attributes to the labels, and passes its kind-specific fields to `other`. Returns `None` if the
    /// labels exceed the limits, the time is too far in the future, or the point is a delta that was already added.
    fn common<'a>(
        &mut self,
        family: &Family<'_>,
        point: &'a [u8],
        field_numbers: &FieldNumbers,
        mut other: impl FnMut(u32, Value<'a>) -> Result<(), WireError>,
    ) -> Result<Option<Common<'a>>, EncodeError> {
        let mut common = Common::default();
        let mut time = None;
        for field in Fields(point) {
            match field? {
                (data_point::START_TIME_UNIX_NANO, Value::Fixed64(ns)) => common.start_ms = milliseconds(ns),
                (data_point::TIME_UNIX_NANO, Value::Fixed64(ns)) => time = milliseconds(ns),
                (n, Value::Bytes(attribute)) if n == field_numbers.attributes => {
                    self.writer.point_labels.attribute(attribute)?
                }
                (n, Value::Varint(flags)) if n == field_numbers.flags => common.ended = flags & NO_RECORDED_VALUE != 0,
                (n, Value::Bytes(exemplar)) if n == field_numbers.exemplars => {
                    if family.exemplars {
                        common.exemplars.push(Exemplar::read(exemplar)?);
                    }
                }
                (n, value) => other(n, value)?,
            }
        }
        common.at_ms = time.unwrap_or(self.received_ms);
        // Deltas without a time cannot be deduplicated, because two equal deltas have the same bytes.
        // A copy that was made for a full WAL has deltas that were added when its original was dropped.
        let is_copy = self.request.1.released.is_some();
        if family.delta && (is_copy || time.is_some() && self.is_retry()) {
            self.writer.counts.repeated += 1;
            return Ok(None);
        }
        // Without a true receive time there is nothing to compare with.
        if self.received_ms > 0
            && !self.is_clock_doubted
            && common.at_ms > self.received_ms.saturating_add(AHEAD_MAX_MS)
        {
            self.writer.counts.too_far_ahead += 1;
            return Ok(None);
        }
        if family.delta
            && let Some(id) = &self.options.member
        {
            self.writer.point_labels.join(member::LABEL, id.as_bytes());
        }
        if !self.writer.point_labels.sort_and_dedup() {
            self.reject_point("a series would have more than 128 labels, or one longer than 16 KiB");
            return Ok(None);
        }
        Ok(Some(common))
    }

    /// Returns the key of the point's series in the state.
    fn key(&mut self, family: &Family<'_>) -> LabelsHash {
        let series = self.writer.begin((family.name, ""), None);
        let key = self.writer.key(&series, family.kind);
        self.writer.discard(series);
        key
    }

    /// Records a non-delta point. Returns `None` for a duplicate. A late point is written separately from the others.
    fn record(&mut self, key: LabelsHash, family: &Family<'_>, point: &Common<'_>) -> Option<Recorded> {
        let (order, before) = self.series_state.observe(key, point.at_ms);
        self.state.note_writer(before, point.at_ms);
        self.writer.is_late = order == Order::Late;
        if order == Order::Repeated {
            self.writer.counts.repeated += 1;
            return None;
        }
        let zero = StartZero::of_cumulative(self.options.start_zeros, family, point, before, self.received_ms);
        Some(Recorded { begins: false, zero })
    }

    /// Adds a delta to its running sum. `add` maps the old sum to the new one, and reports whether the sum starts with
    /// this delta. Returns `None` if the delta produces no sample, because a later sample will include it.
    fn add_delta(
        &mut self,
        key: LabelsHash,
        family: &Family<'_>,
        point: &mut Common<'_>,
        add: impl FnOnce(Option<CumulativeSum>) -> (CumulativeSum, bool),
    ) -> Option<Recorded> {
        let own_ms = point.at_ms;
        let mut begins = false;
        let mut was_running = false;
        let Added { is_written, before, evicted } = self.series_state.add(key, &mut point.at_ms, |before| {
            was_running = before.as_ref().is_some_and(|before| !matches!(before, CumulativeSum::Ended));
            let sum;
            (sum, begins) = if point.ended { (CumulativeSum::Ended, false) } else { add(before) };
            sum
        });
        let restarted = &mut self.writer.counts.restarted;
        *restarted = restarted.saturating_add(evicted).saturating_add(u32::from(begins && was_running));
        self.state.note_writer(before, own_ms);
        self.writer.counts.repeated += u32::from(!is_written);
        let zero = StartZero::of_delta(self.options.start_zeros, family, point, before).filter(|_| begins);
        is_written.then_some(Recorded { begins, zero })
    }

    pub(super) fn reject_point(&mut self, why: &'static str) {
        self.writer.counts.unfit += 1;
        self.writer.counts.why.get_or_insert(why);
    }

    /// Translates a point of a gauge or sum.
    pub(super) fn number(&mut self, family: &Family<'_>, point: &[u8]) -> Result<(), EncodeError> {
        let mut value = None;
        let field_numbers = FieldNumbers {
            attributes: number_data_point::ATTRIBUTES,
            exemplars: number_data_point::EXEMPLARS,
            flags: number_data_point::FLAGS,
        };
        let common = self.common(family, point, &field_numbers, |field, found| {
            match (field, found) {
                (number_data_point::AS_DOUBLE, Value::Fixed64(bits)) => value = Some(f64::from_bits(bits)),
                (number_data_point::AS_INT, Value::Fixed64(bits)) => value = Some(bits as i64 as f64),
                _ => {}
            }
            Ok(())
        })?;
        let Some(mut common) = common else { return Ok(()) };
        // A point without a value is treated as if it had the no-value flag.
        common.ended |= value.is_none();
        let mut value = common.unless_ended(value.unwrap_or_default());
        let mut series = self.writer.begin((family.name, ""), None);
        // A gauge and a sum with the same name are one series.
        let key = self.writer.key(&series, 0);
        let recorded = if family.delta {
            self.fill_gap(key, &common, |writer, sum| {
                if let CumulativeSum::Number(sum) = sum {
                    writer.sample((family.name, ""), None, *sum, common.at_ms);
                }
                Ok(())
            })?;
            self.add_delta(key, family, &mut common, |before| match before {
                Some(CumulativeSum::Number(sum)) => {
                    value += sum;
                    (CumulativeSum::Number(value), false)
                }
                _ => (CumulativeSum::Number(value), true),
            })
        } else {
            self.record(key, family, &common)
        };
        let Some(Recorded { zero, .. }) = recorded else {
            self.writer.discard(series);
            return Ok(());
        };
        if let Some(zero) = zero {
            self.writer.discard(series);
            zero.write(&mut self.writer, |writer, zero| writer.sample((family.name, ""), None, 0.0, zero.at_ms));
            series = self.writer.begin((family.name, ""), None);
        }
        self.writer.value(value, common.at_ms);
        self.writer.exemplars(&common, |_| true)?;
        self.writer.end(series);
        self.writer.counts.points += 1;
        Ok(())
    }

    /// Translates a point of a histogram with explicit bounds.
    pub(super) fn classic(&mut self, family: &Family<'_>, point: &[u8]) -> Result<(), EncodeError> {
        let mut histogram = std::mem::take(self.classic);
        histogram.clear();
        let result = self.classic_into(family, point, &mut histogram);
        *self.classic = histogram;
        result
    }

    fn classic_into(
        &mut self,
        family: &Family<'_>,
        point: &[u8],
        histogram: &mut ExplicitHistogram,
    ) -> Result<(), EncodeError> {
        let mut fits = true;
        let field_numbers = FieldNumbers {
            attributes: histogram_data_point::ATTRIBUTES,
            exemplars: histogram_data_point::EXEMPLARS,
            flags: histogram_data_point::FLAGS,
        };
        let common = self.common(family, point, &field_numbers, |field, found| {
            match (field, found) {
                (histogram_data_point::COUNT, Value::Fixed64(count)) => histogram.count = count,
                (histogram_data_point::SUM, Value::Fixed64(bits)) => histogram.sum = Some(f64::from_bits(bits)),
                (histogram_data_point::BUCKET_COUNTS, counts) => {
                    fits &= numbers(&mut histogram.counts, counts, |bits| bits)?
                }
                (histogram_data_point::EXPLICIT_BOUNDS, bounds) => {
                    fits &= numbers(&mut histogram.bounds, bounds, f64::from_bits)?
                }
                _ => {}
            }
            Ok(())
        })?;
        let Some(mut common) = common else { return Ok(()) };
        if !fits || self.writer.point_labels.bytes().saturating_mul(histogram.bounds.len()) > POINT_BYTES_MAX {
            self.reject_point("a histogram has too many bounds, or its series would exceed 4 MiB");
            return Ok(());
        }
        let key = self.key(family);
        let recorded = if family.delta {
            self.fill_gap(key, &common, |writer, sum| match sum {
                CumulativeSum::Classic(sum) if sum.has_bounds_of(histogram) => {
                    sum.put(writer, family.name, &Common::default())
                }
                _ => Ok(()),
            })?;
            self.add_delta(key, family, &mut common, |before| match before {
                Some(CumulativeSum::Classic(mut sum)) if sum.has_bounds_of(histogram) => {
                    sum.add(histogram);
                    (CumulativeSum::Classic(sum), false)
                }
                _ => (CumulativeSum::Classic(Box::new(histogram.clone())), true),
            })
        } else {
            self.record(key, family, &common)
        };
        let Some(Recorded { zero, .. }) = recorded else { return Ok(()) };
        if let Some(zero) = zero {
            zero.write(&mut self.writer, |writer, zero| histogram.zeroed().put(writer, family.name, zero))?;
        }
        self.writer.counts.points += 1;
        match family.delta.then(|| self.series_state.sum(key)) {
            Some(Some(CumulativeSum::Classic(sum))) => sum.put(&mut self.writer, family.name, &common),
            _ => histogram.put(&mut self.writer, family.name, &common),
        }
    }

    pub(super) fn native(&mut self, family: &Family<'_>, point: &[u8]) -> Result<(), EncodeError> {
        let mut histogram = std::mem::take(self.native);
        let result = self.native_into(family, point, &mut histogram);
        *self.native = histogram;
        result
    }

    fn native_into(
        &mut self,
        family: &Family<'_>,
        point: &[u8],
        histogram: &mut ExponentialHistogram,
    ) -> Result<(), EncodeError> {
        histogram.zero = 0;
        histogram.sum = 0.0;
        histogram.zero_threshold = 0.0;
        let mut scale = 0;
        let mut positive = Vec::new();
        let mut negative = Vec::new();
        let field_numbers = FieldNumbers {
            attributes: exponential_histogram_data_point::ATTRIBUTES,
            exemplars: exponential_histogram_data_point::EXEMPLARS,
            flags: exponential_histogram_data_point::FLAGS,
        };
        let common = self.common(family, point, &field_numbers, |field, found| {
            match (field, found) {
                (exponential_histogram_data_point::SUM, Value::Fixed64(bits)) => histogram.sum = f64::from_bits(bits),
                (exponential_histogram_data_point::SCALE, Value::Varint(zigzagged)) => scale = unzigzag(zigzagged),
                (exponential_histogram_data_point::ZERO_COUNT, Value::Fixed64(count)) => histogram.zero = count,
                // Repeated messages are merged.
                (exponential_histogram_data_point::POSITIVE, Value::Bytes(buckets)) => positive.push(buckets),
                (exponential_histogram_data_point::NEGATIVE, Value::Bytes(buckets)) => negative.push(buckets),
                (exponential_histogram_data_point::ZERO_THRESHOLD, Value::Fixed64(bits)) => {
                    histogram.zero_threshold = f64::from_bits(bits)
                }
                _ => {}
            }
            Ok(())
        })?;
        let Some(mut common) = common else { return Ok(()) };
        if let Err(why) = histogram.read(scale, &positive, &negative)? {
            self.reject_point(why);
            return Ok(());
        }
        let key = self.key(family);
        let recorded = if family.delta {
            self.fill_gap(key, &common, |writer, sum| {
                if let CumulativeSum::Native(sum) = sum
                    && sum.zero_threshold == histogram.zero_threshold
                {
                    let series = writer.begin((family.name, ""), None);
                    for at_ms in &writer.gap_times {
                        sum.put(writer.out, Reset::Unknown, *at_ms);
                    }
                    writer.end(series);
                }
                Ok(())
            })?;
            self.add_delta(key, family, &mut common, |before| match before {
                Some(CumulativeSum::Native(mut sum)) if sum.zero_threshold == histogram.zero_threshold => {
                    sum.add(histogram);
                    (CumulativeSum::Native(sum), false)
                }
                _ => (CumulativeSum::Native(Box::new(histogram.clone())), true),
            })
        } else {
            self.record(key, family, &common)
        };
        let Some(Recorded { begins, zero }) = recorded else { return Ok(()) };
        let reset = if begins && zero.is_none() { Reset::Yes } else { Reset::Unknown };
        if let Some(zero) = zero {
            zero.write(&mut self.writer, |writer, zero| {
                let series = writer.begin((family.name, ""), None);
                histogram.zeroed().put(writer.out, Reset::Yes, zero.at_ms);
                writer.end(series);
            });
        }
        let output = match family.delta.then(|| self.series_state.sum(key)) {
            Some(Some(CumulativeSum::Native(sum))) => &**sum,
            _ => &*histogram,
        };
        let series = self.writer.begin((family.name, ""), None);
        if common.ended {
            ExponentialHistogram::put_stale(self.writer.out, common.at_ms);
        } else {
            output.put(self.writer.out, reset, common.at_ms);
        }
        self.writer.exemplars(&common, |_| true)?;
        self.writer.end(series);
        self.writer.counts.points += 1;
        Ok(())
    }

    pub(super) fn summary(&mut self, family: &Family<'_>, point: &[u8]) -> Result<(), EncodeError> {
        let mut count = 0;
        let mut sum = 0.0;
        let mut quantiles = Vec::new();
        let field_numbers = FieldNumbers {
            attributes: summary_data_point::ATTRIBUTES,
            exemplars: u32::MAX,
            flags: summary_data_point::FLAGS,
        };
        let common = self.common(family, point, &field_numbers, |field, found| {
            match (field, found) {
                (summary_data_point::COUNT, Value::Fixed64(n)) => count = n,
                (summary_data_point::SUM, Value::Fixed64(bits)) => sum = f64::from_bits(bits),
                (summary_data_point::QUANTILE_VALUES, Value::Bytes(quantile)) => {
                    // A summary with more quantiles is rejected below, whatever its labels are.
                    let has_space = quantiles.len() <= POINT_BYTES_MAX / 64;
                    quantiles.extend(has_space.then_some(read_quantile(quantile)?));
                }
                _ => {}
            }
            Ok(())
        })?;
        let Some(common) = common else { return Ok(()) };
        if self.writer.point_labels.bytes().saturating_add(64).saturating_mul(quantiles.len()) > POINT_BYTES_MAX {
            self.reject_point("a summary has so many quantiles that its series would exceed 4 MiB");
            return Ok(());
        }
        let key = self.key(family);
        let Some(Recorded { zero, .. }) = self.record(key, family, &common) else { return Ok(()) };
        if let Some(zero) = zero {
            zero.write(&mut self.writer, |writer, zero| writer.totals(family.name, 0, Some(0.0), zero));
        }
        // A duplicate quantile would create a duplicate series.
        quantiles.sort_by(|a: &(f64, f64), b| a.0.total_cmp(&b.0));
        quantiles.dedup_by_key(|quantile| quantile.0);
        for (level, value) in quantiles {
            let level = level.to_string();
            self.writer.sample((family.name, ""), Some(("quantile", &level)), common.unless_ended(value), common.at_ms);
        }
        self.writer.totals(family.name, count, Some(sum), &common);
        self.writer.counts.points += 1;
        Ok(())
    }
}

/// Decodes a `ValueAtQuantile`.
fn read_quantile(quantile: &[u8]) -> Result<(f64, f64), WireError> {
    let mut level = 0.0;
    let mut value = 0.0;
    for field in Fields(quantile) {
        match field? {
            (value_at_quantile::QUANTILE, Value::Fixed64(bits)) => level = f64::from_bits(bits),
            (value_at_quantile::VALUE, Value::Fixed64(bits)) => value = f64::from_bits(bits),
            _ => {}
        }
    }
    Ok((level, value))
}

impl Common<'_> {
    pub(super) fn unless_ended(&self, value: f64) -> f64 {
        if self.ended { STALE } else { value }
    }
}
