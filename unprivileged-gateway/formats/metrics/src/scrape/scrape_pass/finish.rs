//! Finishes a scrape by writing staleness markers and the report series, and by reordering the cache.

use super::{ByHash, FLOAT_COUNTS, LIVE, NATIVE, REPORT, ScrapePass, rolled_back};
use crate::scrape::series_cache::{CacheCursor, SeriesCache};
use crate::scrape::{FailureReason, ScrapeCounts, ScrapeError};
use crate::series::{Count, Histogram, STALE, Type, put_family};
use model::proto::remote_write::{time_series, write_request};
use model::wire;
use std::collections::HashSet;
use xxhash_rust::xxh3::xxh3_64;

impl ScrapePass<'_> {
    /// Marks missing series stale, writes the report series and reorders the cache. An error fails the scrape.
    pub(in crate::scrape) fn finish(&mut self) -> Result<ScrapeCounts, ScrapeError> {
        let limit = self.options.limits.samples;
        if limit > 0 && self.accepted > limit {
            let text = format!("{} samples are left after relabelling, the limit is {limit}", self.accepted);
            return Err(ScrapeError { reason: FailureReason::SampleLimit, text });
        }
        match self.lookup.take() {
            None => {
                let slots = self.state.cache.len();
                for slot in self.next..slots {
                    self.end_slot(slot, None);
                }
                self.state.vanished = slots - self.next;
            }
            Some(mut lookup) => {
                let vanished: Vec<u32> =
                    (0..).zip(&lookup.seen).filter(|(_, seen)| !**seen).map(|(slot, _)| slot).collect();
                for slot in &vanished {
                    self.end_slot(*slot as usize, Some(&lookup.written));
                }
                self.state.vanished = vanished.len();
                lookup.order.extend(vanished);
                self.arrange(&lookup.order);
            }
        }
        self.report(true, [self.counts.scraped, self.counts.kept, self.counts.added]);
        Ok(self.counts)
    }

    /// Puts the cache entries in this order.
    fn arrange(&mut self, order: &[u32]) {
        let state = &mut *self.state;
        if order.iter().zip(0..).all(|(slot, at)| *slot == at) {
            state.cache.shrink();
            return;
        }
        let mut new = SeriesCache::default();
        let mut last = Vec::new();
        let mut cursor = CacheCursor::default();
        for slot in order.iter().map(|slot| *slot as usize) {
            state.cache.read(&mut cursor, slot);
            let key = state.cache.keys[slot];
            let length = state.cache.lengths[slot];
            new.push(key, length, state.cache.flags[slot], &cursor.labels, &mut last);
        }
        new.shrink();
        state.cache = new;
        if !state.timestamps.is_empty() {
            state.timestamps = order.iter().map(|slot| state.timestamps[*slot as usize]).collect();
        }
    }

    /// Writes staleness markers for all series.
    pub(in crate::scrape) fn end_series(&mut self) {
        for slot in 0..self.state.cache.len() {
            self.end_slot(slot, None);
        }
    }

    /// Writes a staleness marker if the series is live, unless another entry has written the same labels (`written`).
    fn end_slot(&mut self, slot: usize, written: Option<&HashSet<u64, ByHash>>) {
        let flags = self.state.cache.flags[slot];
        if flags & LIVE == 0 {
            return;
        }
        self.state.cache.flags[slot] = flags & !LIVE;
        self.state.cache.read(&mut self.cursor, slot);
        let at_ms = self.time.at_ms;
        if written.is_some_and(|written| written.contains(&xxh3_64(&self.cursor.labels))) {
            return;
        }
        if let Some(timestamps) = self.state.timestamps.get_mut(slot) {
            if timestamps.at_ms >= at_ms {
                return;
            }
            timestamps.at_ms = at_ms;
        }
        let message = self.begin_series();
        let stale = f64::from_bits(STALE);
        if flags & NATIVE != 0 {
            let count = if flags & FLOAT_COUNTS != 0 { Count::Float(0.0) } else { Count::Whole(0) };
            Histogram { at_ms, count, zero_count: count, sum: stale, ..Histogram::default() }
                .put(self.out, time_series::HISTOGRAMS);
        } else {
            self.value(at_ms, stale);
        }
        wire::close(self.out, message);
    }

    pub(in crate::scrape) fn report(&mut self, up: bool, [scraped, kept, added]: [u32; 3]) {
        let seconds = self.time.duration.as_secs_f64();
        let values = [f64::from(u8::from(up)), seconds, scraped.into(), kept.into(), added.into()];
        self.write_report(values);
        self.state.reported.0 = true;
    }

    pub(in crate::scrape) fn end_report(&mut self) {
        if self.state.reported.0 {
            self.write_report([f64::from_bits(STALE); REPORT.len()]);
        }
        self.state.reported.0 = false;
    }

    fn write_report(&mut self, values: [f64; REPORT.len()]) {
        for (name, value) in REPORT.into_iter().zip(values) {
            put_family(self.out, name, Type::Gauge, "", "");
            let message = wire::open(self.out, write_request::TIMESERIES);
            let labels = self.target_labels.named(name, self.target);
            self.target_labels.write(self.out, &labels);
            self.value(self.time.at_ms, value);
            wire::close(self.out, message);
            self.counts.items += 1;
        }
        self.state.last_ms = Some(self.time.at_ms);
    }

    pub(in crate::scrape) fn counts(&self) -> ScrapeCounts {
        self.counts
    }

    /// Undoes the output and the cache changes of this pass, and returns its counts.
    pub(in crate::scrape) fn abort(&mut self) -> ScrapeCounts {
        self.out.truncate(self.begin);
        let cache = &mut self.state.cache;
        if let Some(lookup) = self.lookup.take() {
            cache.flags = lookup.flags;
        }
        cache.truncate(self.end);
        for flags in &mut cache.flags {
            *flags = rolled_back(*flags);
        }
        self.state.timestamps = std::mem::take(&mut self.timestamps);
        self.counts
    }
}
