//! The durations of one series: a histogram with explicit or exponential buckets, and two exemplars.

use super::Histogram;
use super::read::SpanId;

/// The finest scale of an exponential histogram, which is that of Prometheus' native histograms.
const SCALE_MAX: i32 = 8;

#[derive(Clone, Copy, Debug)]
pub(super) struct Exemplar {
    pub(super) id: SpanId,
    pub(super) duration_ns: u64,
}

/// The duration of one span, which stands for `weight` spans. `id` is set if it can be an exemplar.
#[derive(Clone, Copy)]
pub(super) struct Observation<'a> {
    pub(super) duration_ns: u64,
    pub(super) weight: u64,
    pub(super) id: Option<&'a SpanId>,
}

#[derive(Debug, Default)]
pub(super) struct Distribution {
    pub(super) sum_ns: f64,
    /// This is empty until the first observation.
    pub(super) buckets: Vec<u64>,
    /// The index of the first exponential bucket.
    pub(super) offset: i32,
    /// The number of times that neighbouring exponential buckets were merged.
    merges: i32,
    /// The durations of zero, which no exponential bucket holds.
    pub(super) zeros: u64,
    /// The first span since the last export, which is likely to be typical, and the slowest one.
    pub(super) exemplars: Option<[Exemplar; 2]>,
}

impl Distribution {
    #[inline]
    pub(super) fn add(&mut self, observation: Observation<'_>, histogram: &Histogram, unit_ns: f64) {
        let Observation { duration_ns, weight, id } = observation;
        self.sum_ns += duration_ns as f64 * weight as f64;
        match (&mut self.exemplars, id) {
            (Some([_, slowest]), Some(id)) if duration_ns > slowest.duration_ns => {
                *slowest = Exemplar { id: *id, duration_ns };
            }
            (None, Some(id)) => self.exemplars = Some([Exemplar { id: *id, duration_ns }; 2]),
            _ => {}
        }
        let count = match histogram {
            Histogram::Off => return,
            Histogram::Explicit(bounds) => {
                self.buckets.resize(bounds.len() + 1, 0);
                &mut self.buckets[bounds.partition_point(|bound| *bound < duration_ns)]
            }
            Histogram::Exponential(_) if duration_ns == 0 => &mut self.zeros,
            Histogram::Exponential(buckets_max) => self.exponential(duration_ns as f64 / unit_ns, *buckets_max),
        };
        *count = count.saturating_add(weight);
    }

    pub(super) fn scale(&self) -> i32 {
        SCALE_MAX - self.merges
    }

    /// Returns the bucket of a positive value, after halving the resolution until all values fit.
    fn exponential(&mut self, value: f64, buckets_max: usize) -> &mut u64 {
        let finest = (value.log2() * f64::from(1 << SCALE_MAX)).ceil() as i32 - 1;
        if self.buckets.is_empty() {
            self.offset = finest;
            self.buckets = vec![0];
        }
        let index = finest >> self.merges;
        let last = self.offset + self.buckets.len() as i32 - 1;
        if !(self.offset..=last).contains(&index) {
            let low = index.min(self.offset);
            let high = index.max(last);
            let size = |merges: i32| ((high >> merges) - (low >> merges)) as usize + 1;
            let merges = (0..31).find(|merges| size(*merges) <= buckets_max).unwrap_or(31);
            let mut buckets = vec![0u64; size(merges)];
            for (index, count) in (self.offset..).zip(&self.buckets) {
                let merged = &mut buckets[((index >> merges) - (low >> merges)) as usize];
                *merged = merged.saturating_add(*count);
            }
            self.buckets = buckets;
            self.offset = low >> merges;
            self.merges += merges;
        }
        &mut self.buckets[((finest >> self.merges) - self.offset) as usize]
    }
}
