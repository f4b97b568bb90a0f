//! Data points, one function per kind: read in place, compared with the state of their series, and written.

use super::classic::{ExplicitHistogram, numbers};
use super::native::{ExponentialHistogram, Reset, unzigzag};
use super::series_state::{CumulativeSum, Key, Order};
use super::series_writer::{Exemplar, milliseconds};
use super::walk::Walk;
use super::{POINT_BYTES_MAX, STALE};
use crate::loki::value::EncodeError;
use crate::scrape::AHEAD_MAX_MS;
use crate::wire::{Fields, Value, WireError};

/// `DataPointFlags`: there is no value, the series has ended.
const NO_RECORDED_VALUE: u64 = 1;

/// What the points of a metric have in common.
pub(super) struct Family<'a> {
    pub(super) name: &'a str,
    /// Field of `Metric` that held it.
    pub(super) kind: u32,
    /// Points carry what was added since the one before.
    pub(super) delta: bool,
    /// Counters and histograms have exemplars.
    pub(super) exemplars: bool,
}

/// The fields that every kind of point has.
pub(super) struct Common<'a> {
    pub(super) at_ms: i64,
    pub(super) ended: bool,
    pub(super) exemplars: Vec<Exemplar<'a>>,
}

/// The numbers of the common fields, which differ by kind.
struct Places {
    attributes: u32,
    exemplars: u32,
    flags: u32,
}

impl Walk<'_, '_> {
    /// Adds the point's attributes to the labels and passes the fields of its kind to `other`. None: no receiver takes its labels, its time is too
    /// far ahead, or it is a delta that was added before.
    fn common<'a>(
        &mut self,
        family: &Family<'_>,
        point: &'a [u8],
        at: &Places,
        mut other: impl FnMut(u32, Value<'a>) -> Result<(), WireError>,
    ) -> Result<Option<Common<'a>>, EncodeError> {
        let mut common = Common { at_ms: self.received_ms, ended: false, exemplars: Vec::new() };
        let mut time = None;
        for field in Fields(point) {
            match field? {
                (3, Value::Fixed64(ns)) => time = milliseconds(ns),
                (n, Value::Bytes(attribute)) if n == at.attributes => self.writer.row.attribute(attribute)?,
                (n, Value::Varint(flags)) if n == at.flags => common.ended = flags & NO_RECORDED_VALUE != 0,
                (n, Value::Bytes(exemplar)) if n == at.exemplars => {
                    if family.exemplars {
                        common.exemplars.push(Exemplar::read(exemplar)?);
                    }
                }
                (n, value) => other(n, value)?,
            }
        }
        common.at_ms = time.unwrap_or(self.received_ms);
        // Without a time, the next delta of the same size has the same bytes.
        if family.delta && time.is_some() && self.is_retry() {
            return self.writer.repeated().map(|()| None);
        }
        // Without a time of receipt there is nothing to compare with.
        if self.received_ms > 0 && common.at_ms > self.received_ms.saturating_add(AHEAD_MAX_MS) {
            self.writer.sums.too_far_ahead += 1;
            return Ok(None);
        }
        if !self.writer.row.sort_and_dedup() {
            self.unfit("a series would have more than 128 labels, or one longer than 16 KiB");
            return Ok(None);
        }
        Ok(Some(common))
    }

    /// The key of the state of the point's series.
    fn key(&mut self, family: &Family<'_>) -> Key {
        let begun = self.writer.begin((family.name, ""), None);
        let key = self.writer.key(&begun, family.kind);
        self.writer.discard(begun);
        key
    }

    /// Whether a non-delta point is to be written: a late one is, separately from the others; a duplicate is not.
    fn is_new(&mut self, key: Key, at_ms: i64) -> bool {
        let order = self.memory.meet(key, at_ms);
        self.writer.is_late = order == Order::Late;
        order != Order::Repeated
    }

    /// Counts a point that gives no sample: a delta is included in the next sample of its sum, any other is a duplicate.
    fn unwritten(&mut self, family: &Family<'_>) -> Result<(), EncodeError> {
        self.writer.sums.points += u32::from(family.delta);
        if family.delta { Ok(()) } else { self.writer.repeated() }
    }

    pub(super) fn unfit(&mut self, why: &'static str) {
        self.writer.sums.unfit += 1;
        self.writer.sums.why.get_or_insert(why);
    }

    /// Gauges and sums.
    pub(super) fn number(&mut self, family: &Family<'_>, point: &[u8]) -> Result<(), EncodeError> {
        let mut value = None;
        let at = Places { attributes: 7, exemplars: 5, flags: 8 };
        let common = self.common(family, point, &at, |field, found| {
            match (field, found) {
                (4, Value::Fixed64(bits)) => value = Some(f64::from_bits(bits)),
                (6, Value::Fixed64(bits)) => value = Some(bits as i64 as f64),
                _ => {}
            }
            Ok(())
        })?;
        let Some(mut common) = common else { return Ok(()) };
        // A point with neither a value nor the no-value flag has no value.
        let value = value.filter(|_| !common.ended);
        let begun = self.writer.begin((family.name, ""), None);
        // Gauges and sums of one name are one series.
        let key = self.writer.key(&begun, 0);
        let shown = if family.delta {
            let add = |before| match (before, value) {
                (_, None) => CumulativeSum::Ended,
                (Some(CumulativeSum::Number(sum)), Some(value)) => CumulativeSum::Number(sum + value),
                (_, Some(value)) => CumulativeSum::Number(value),
            };
            let sum = self.memory.add(key, (&mut common.at_ms, self.received_ms), &mut self.writer.sums.restarted, add);
            sum.map(|sum| if let CumulativeSum::Number(sum) = sum { *sum } else { STALE })
        } else {
            self.is_new(key, common.at_ms).then(|| value.unwrap_or(STALE))
        };
        let Some(shown) = shown else {
            self.writer.discard(begun);
            return self.unwritten(family);
        };
        self.writer.value(shown, common.at_ms);
        self.writer.exemplars(&common, |_| true)?;
        self.writer.end(begun);
        self.writer.sums.points += 1;
        Ok(())
    }

    /// Histograms with explicit bounds.
    pub(super) fn classic(&mut self, family: &Family<'_>, point: &[u8]) -> Result<(), EncodeError> {
        let mut now = std::mem::take(self.classic);
        now.clear();
        let made = self.classic_into(family, point, &mut now);
        *self.classic = now;
        made
    }

    fn classic_into(
        &mut self,
        family: &Family<'_>,
        point: &[u8],
        now: &mut ExplicitHistogram,
    ) -> Result<(), EncodeError> {
        let mut fits = true;
        let at = Places { attributes: 9, exemplars: 8, flags: 10 };
        let common = self.common(family, point, &at, |field, found| {
            match (field, found) {
                (4, Value::Fixed64(count)) => now.count = count,
                (5, Value::Fixed64(bits)) => now.sum = Some(f64::from_bits(bits)),
                (6, counts) => fits &= numbers(&mut now.counts, counts, |bits| bits)?,
                (7, bounds) => fits &= numbers(&mut now.bounds, bounds, f64::from_bits)?,
                _ => {}
            }
            Ok(())
        })?;
        let Some(mut common) = common else { return Ok(()) };
        if !fits || self.writer.row.bytes().saturating_mul(now.bounds.len()) > POINT_BYTES_MAX {
            self.unfit("a histogram has too many bounds, or too many for its labels");
            return Ok(());
        }
        let key = self.key(family);
        if !family.delta {
            return match self.is_new(key, common.at_ms) {
                true => now.put(&mut self.writer, family.name, &common),
                false => self.writer.repeated(),
            };
        }
        let mut restarted = 0;
        let add = |before| match before {
            _ if common.ended => CumulativeSum::Ended,
            Some(CumulativeSum::Classic(mut sum)) => {
                if !sum.add(now) {
                    restarted = 1;
                    *sum = now.clone();
                }
                CumulativeSum::Classic(sum)
            }
            _ => CumulativeSum::Classic(Box::new(now.clone())),
        };
        let sum = self.memory.add(key, (&mut common.at_ms, self.received_ms), &mut self.writer.sums.restarted, add);
        self.writer.sums.restarted += restarted;
        match sum {
            Some(CumulativeSum::Classic(sum)) => sum.put(&mut self.writer, family.name, &common),
            Some(_) => now.put(&mut self.writer, family.name, &common),
            None => self.unwritten(family),
        }
    }

    /// Exponential histograms.
    pub(super) fn native(&mut self, family: &Family<'_>, point: &[u8]) -> Result<(), EncodeError> {
        let mut now = std::mem::take(self.native);
        let made = self.native_into(family, point, &mut now);
        *self.native = now;
        made
    }

    fn native_into(
        &mut self,
        family: &Family<'_>,
        point: &[u8],
        now: &mut ExponentialHistogram,
    ) -> Result<(), EncodeError> {
        (now.zero, now.sum, now.zero_threshold) = (0, 0.0, 0.0);
        let (mut scale, mut positive, mut negative) = (0, Vec::new(), Vec::new());
        let at = Places { attributes: 1, exemplars: 11, flags: 10 };
        let common = self.common(family, point, &at, |field, found| {
            match (field, found) {
                (5, Value::Fixed64(bits)) => now.sum = f64::from_bits(bits),
                (6, Value::Varint(zigzagged)) => scale = unzigzag(zigzagged),
                (7, Value::Fixed64(count)) => now.zero = count,
                // Repeated messages are merged.
                (8, Value::Bytes(buckets)) => positive.push(buckets),
                (9, Value::Bytes(buckets)) => negative.push(buckets),
                (14, Value::Fixed64(bits)) => now.zero_threshold = f64::from_bits(bits),
                _ => {}
            }
            Ok(())
        })?;
        let Some(mut common) = common else { return Ok(()) };
        if let Err(why) = now.read(scale, &positive, &negative)? {
            self.unfit(why);
            return Ok(());
        }
        let begun = self.writer.begin((family.name, ""), None);
        let key = self.writer.key(&begun, family.kind);
        let mut reset = Reset::Unknown;
        let shown = if family.delta {
            let mut restarted = 0;
            let add = |before| match before {
                _ if common.ended => CumulativeSum::Ended,
                Some(CumulativeSum::Native(mut sum)) => {
                    if !sum.add(now) {
                        (restarted, reset) = (1, Reset::Yes);
                        *sum = now.clone();
                    }
                    CumulativeSum::Native(sum)
                }
                _ => {
                    reset = Reset::Yes;
                    CumulativeSum::Native(Box::new(now.clone()))
                }
            };
            let sum = self.memory.add(key, (&mut common.at_ms, self.received_ms), &mut self.writer.sums.restarted, add);
            self.writer.sums.restarted += restarted;
            sum.map(|sum| if let CumulativeSum::Native(sum) = sum { &**sum } else { &*now })
        } else {
            self.is_new(key, common.at_ms).then_some(&*now)
        };
        let Some(shown) = shown else {
            self.writer.discard(begun);
            return self.unwritten(family);
        };
        match common.ended {
            true => ExponentialHistogram::put_stale(self.writer.out, common.at_ms),
            false => shown.put(self.writer.out, reset, common.at_ms),
        }
        self.writer.exemplars(&common, |_| true)?;
        self.writer.end(begun);
        self.writer.sums.points += 1;
        Ok(())
    }

    pub(super) fn summary(&mut self, family: &Family<'_>, point: &[u8]) -> Result<(), EncodeError> {
        let (mut count, mut sum, mut quantiles) = (0, 0.0, Vec::new());
        let at = Places { attributes: 7, exemplars: u32::MAX, flags: 8 };
        let common = self.common(family, point, &at, |field, found| {
            match (field, found) {
                (4, Value::Fixed64(n)) => count = n,
                (5, Value::Fixed64(bits)) => sum = f64::from_bits(bits),
                (6, Value::Bytes(quantile)) => {
                    // Beyond this number the summary is rejected below, whatever its labels are.
                    let has_space = quantiles.len() <= POINT_BYTES_MAX / 64;
                    quantiles.extend(has_space.then_some(read_quantile(quantile)?));
                }
                _ => {}
            }
            Ok(())
        })?;
        let Some(common) = common else { return Ok(()) };
        if self.writer.row.bytes().saturating_add(64).saturating_mul(quantiles.len()) > POINT_BYTES_MAX {
            self.unfit("a summary has too many quantiles for its labels");
            return Ok(());
        }
        let key = self.key(family);
        if !self.is_new(key, common.at_ms) {
            return self.writer.repeated();
        }
        // One quantile twice would be one series twice.
        quantiles.sort_by(|a: &(f64, f64), b| a.0.total_cmp(&b.0));
        quantiles.dedup_by_key(|quantile| quantile.0);
        for (which, value) in quantiles {
            let which = which.to_string();
            self.writer.sample((family.name, ""), Some(("quantile", &which)), common.unless_ended(value), common.at_ms);
        }
        self.writer.totals(family.name, count, Some(sum), &common);
        Ok(())
    }
}

/// A `ValueAtQuantile`.
fn read_quantile(quantile: &[u8]) -> Result<(f64, f64), WireError> {
    let (mut which, mut value) = (0.0, 0.0);
    for field in Fields(quantile) {
        match field? {
            (1, Value::Fixed64(bits)) => which = f64::from_bits(bits),
            (2, Value::Fixed64(bits)) => value = f64::from_bits(bits),
            _ => {}
        }
    }
    Ok((which, value))
}

impl Common<'_> {
    pub(super) fn unless_ended(&self, value: f64) -> f64 {
        if self.ended { STALE } else { value }
    }
}
