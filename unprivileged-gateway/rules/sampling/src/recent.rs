//! A table of traces that forgets its oldest entries, after a time or when it is full.

use crate::summary::ByKey;

/// Expired entries are looked for this many times within their lifetime, because that reads the whole table.
const SWEEPS: u32 = 16;

pub struct Recent<V> {
    /// Each value with the time at which it was last used, in Unix seconds.
    entries: ByKey<(V, u32)>,
    entries_max: usize,
    lifetime_s: u32,
    swept_s: u32,
    /// Entries up to this time have been removed to make room.
    evicted_until_ms: u64,
}

fn seconds(ms: u64) -> u32 {
    (ms / 1000) as u32
}

impl<V: Copy> Recent<V> {
    /// A table may be twice as large as its entries need.
    const ENTRY_BYTES: usize = size_of::<(u64, (V, u32))>() + 1;

    pub fn new(lifetime_ms: u64, bytes_max: usize) -> Recent<V> {
        let entries_max = (bytes_max / (2 * Self::ENTRY_BYTES)).max(1);
        Recent {
            entries: ByKey::default(),
            entries_max,
            lifetime_s: seconds(lifetime_ms),
            swept_s: 0,
            evicted_until_ms: 0,
        }
    }

    pub fn get(&self, key: u64) -> Option<V> {
        self.entries.get(&key).map(|(value, _)| *value)
    }

    /// Returns the time at which an entry was last used.
    pub fn used_ms(&self, key: u64) -> Option<u64> {
        self.entries.get(&key).map(|(_, at)| u64::from(*at) * 1000)
    }

    pub fn keys_used_since(&self, since_ms: u64) -> impl Iterator<Item = u64> {
        self.entries.iter().filter(move |(_, (_, at))| *at >= seconds(since_ms)).map(|(key, _)| *key)
    }

    /// Like [`Recent::get`], and begins the entry's lifetime again.
    pub fn renew(&mut self, key: u64, now_ms: u64) -> Option<V> {
        let (value, at) = self.entries.get_mut(&key)?;
        *at = seconds(now_ms);
        Some(*value)
    }

    /// Returns the keys that it has removed to make room.
    pub fn insert(&mut self, key: u64, value: V, now_ms: u64) -> Vec<u64> {
        let mut evicted = Vec::new();
        if self.entries.len() >= self.entries_max {
            let mut times: Vec<u32> = self.entries.values().map(|(_, at)| *at).collect();
            let (_, &mut oldest_quarter, _) = times.select_nth_unstable(self.entries_max / 4);
            evicted.extend(self.entries.extract_if(|_, (_, at)| *at <= oldest_quarter).map(|(key, _)| key));
            self.evicted_until_ms = self.evicted_until_ms.max(u64::from(oldest_quarter) * 1000 + 999);
        }
        self.entries.insert(key, (value, seconds(now_ms)));
        evicted
    }

    /// Returns the time up to which entries may be missing, although their lifetime has not ended.
    pub fn evicted_until_ms(&self) -> u64 {
        self.evicted_until_ms
    }

    /// Returns the oldest time with which a new entry lasts for a quarter of the lifetime.
    pub fn oldest_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(u64::from(self.lifetime_s) * 750)
    }

    pub fn expire(&mut self, now_ms: u64) {
        let now = seconds(now_ms);
        if now.abs_diff(self.swept_s) > self.lifetime_s / SWEEPS {
            self.swept_s = now;
            self.entries.retain(|_, (_, at)| now.saturating_sub(*at) <= self.lifetime_s);
            self.entries.shrink_to(2 * self.entries.len());
        }
    }

    pub fn memory_bytes(&self) -> usize {
        self.entries.capacity() * Self::ENTRY_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_of_an_evicted_entry_is_reported_as_incomplete() {
        let mut recent = Recent::new(60_000, 0);
        recent.insert(1, (), 5_750);
        assert_eq!(recent.insert(2, (), 9_000), [1]);
        assert!((5_750..9_000).contains(&recent.evicted_until_ms()));
    }
}
