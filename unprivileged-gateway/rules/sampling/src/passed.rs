//! Remembers in which parts of a WAL a trace has records that were not chosen, in four bytes for each trace.
//!
//! Invariant: a range is never omitted within its lifetime. It may be named for a trace that it does not have, and
//! without its filter it is named for every trace that may have begun before its end.

use crate::summary::ByKey;
use std::collections::VecDeque;
use std::ops::Range;
use xxhash_rust::xxh3::xxh3_64;

/// A period ends with this many traces, or after this time.
const PERIOD_TRACES: usize = 1 << 16;
const PERIOD_MS: u64 = 60_000;
/// With these, one trace in three million is found in a period that does not have it.
const BITS_PER_TRACE: usize = 32;
const HASHES: u64 = 16;

/// Frames that were passed one after another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Period {
    pub seqs: Range<u64>,
    pub ended_ms: u64,
    /// A Bloom filter of the keys, or `None` if it was lost or has made room for newer ones.
    filter: Option<Vec<u8>>,
}

fn bits(key: u64, filter_bytes: usize) -> impl Iterator<Item = (usize, u8)> {
    let step = key.rotate_left(32) | 1;
    (0..HASHES).map(move |number| {
        let bit = (u128::from(key.wrapping_add(step.wrapping_mul(number))) * (filter_bytes as u128 * 8)) >> 64;
        (bit as usize / 8, 1 << (bit % 8))
    })
}

impl Period {
    fn may_have(&self, key: u64, since_ms: u64) -> bool {
        let has = |filter: &[u8]| !filter.is_empty() && bits(key, filter.len()).all(|(at, bit)| filter[at] & bit != 0);
        self.filter.as_deref().map_or(self.ended_ms >= since_ms, has)
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = [self.seqs.start, self.seqs.end, self.ended_ms].map(u64::to_le_bytes).concat();
        bytes.extend(self.filter.iter().flatten());
        bytes.extend(xxh3_64(&bytes).to_le_bytes());
        bytes
    }

    pub fn decode(bytes: &[u8]) -> Option<Period> {
        let (content, checksum) = bytes.split_last_chunk()?;
        let (head, filter) = content.split_at_checked(24).filter(|_| xxh3_64(content).to_le_bytes() == *checksum)?;
        let [start, end, ended_ms] = [0, 1, 2].map(|at| u64::from_le_bytes(head.as_chunks().0[at]));
        Some(Period { seqs: start..end, ended_ms, filter: Some(filter.to_vec()) })
    }
}

pub struct Passed {
    periods: VecDeque<Period>,
    /// The keys of the current period, its frames, and the time at which it began.
    keys: ByKey<()>,
    seqs: Range<u64>,
    began_ms: u64,
}

impl Passed {
    /// `saved` are the periods of an earlier run, which has passed the frames `passed` within the lifetime.
    pub fn new(mut saved: Vec<Period>, passed: Range<u64>, now_ms: u64) -> Passed {
        saved.sort_by_key(|period| period.seqs.start);
        let mut periods = VecDeque::new();
        let mut next = passed.start;
        let unknown = |seqs: Range<u64>| (!seqs.is_empty()).then_some(Period { seqs, ended_ms: now_ms, filter: None });
        for period in saved {
            periods.extend(unknown(next..period.seqs.start.min(passed.end)));
            next = next.max(period.seqs.end);
            periods.push_back(period);
        }
        periods.extend(unknown(next..passed.end));
        Passed { periods, keys: ByKey::default(), seqs: passed.end..passed.end, began_ms: now_ms }
    }

    pub fn add(&mut self, key: u64) {
        self.keys.insert(key, ());
    }

    /// Notes that the frames before `seq` have been passed. Returns a period if one ends there.
    pub fn advance(&mut self, seq: u64, now_ms: u64) -> Option<&Period> {
        self.seqs.end = seq;
        let is_over = self.keys.len() >= PERIOD_TRACES || now_ms >= self.began_ms + PERIOD_MS;
        if is_over { self.end_period(now_ms) } else { None }
    }

    pub fn end_period(&mut self, now_ms: u64) -> Option<&Period> {
        self.began_ms = now_ms;
        if self.seqs.is_empty() {
            return None;
        }
        let mut filter = vec![0; self.keys.len() * BITS_PER_TRACE / 8];
        let filter_bytes = filter.len();
        for (at, bit) in self.keys.drain().flat_map(|(key, ())| bits(key, filter_bytes)) {
            filter[at] |= bit;
        }
        self.periods.push_back(Period { seqs: self.seqs.clone(), ended_ms: now_ms, filter: Some(filter) });
        self.seqs.start = self.seqs.end;
        self.periods.back()
    }

    /// Forgets the periods that have ended before a time, and the oldest filters beyond a size.
    pub fn expire(&mut self, before_ms: u64, bytes_max: usize) {
        self.periods.retain(|period| period.ended_ms >= before_ms);
        let mut bytes = 0;
        for period in self.periods.iter_mut().rev() {
            bytes += period.filter.as_ref().map_or(0, Vec::len);
            period.filter.take_if(|_| bytes > bytes_max);
        }
    }

    /// Returns the position before which nothing is remembered.
    pub fn oldest_seq(&self) -> u64 {
        self.periods.iter().map(|period| period.seqs.start).fold(self.seqs.start, u64::min)
    }

    /// Yields the passed frames that may have records of a trace which were not chosen. It has none before `since_ms`.
    pub fn ranges(&self, key: u64, since_ms: u64) -> impl Iterator<Item = Range<u64>> {
        let ended = self.periods.iter().filter(move |period| period.may_have(key, since_ms));
        let before_now = ended.map(|period| period.seqs.start..period.seqs.end.min(self.seqs.end));
        before_now.chain(self.keys.contains_key(&key).then(|| self.seqs.clone())).filter(|seqs| !seqs.is_empty())
    }

    pub fn memory_bytes(&self) -> usize {
        let filters: usize = self.periods.iter().filter_map(|period| Some(period.filter.as_ref()?.len())).sum();
        filters + self.keys.capacity() * (size_of::<u64>() + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key;

    #[test]
    fn a_restart_finds_the_saved_periods_and_searches_the_gaps_for_every_trace() {
        let mut passed = Passed::new(Vec::new(), 10..10, 0);
        for id in 0..10_000 {
            passed.add(key(id));
        }
        let saved = passed.advance(20, PERIOD_MS).unwrap().encode();
        assert_eq!(Period::decode(&saved[1..]), None);
        let passed = Passed::new(vec![Period::decode(&saved).unwrap()], 5..30, PERIOD_MS);
        let ranges = |id| passed.ranges(key(id), 0).collect::<Vec<_>>();
        assert!((0..10_000).all(|id| ranges(id) == [5..10, 10..20, 20..30]));
        let wrong = (10_000..110_000).filter(|id| ranges(*id) != [5..10, 20..30]).count();
        assert_eq!(wrong, 0);
        assert!(passed.ranges(key(1), PERIOD_MS + 1).map(|seqs| seqs.start).eq([10]));
    }
}
