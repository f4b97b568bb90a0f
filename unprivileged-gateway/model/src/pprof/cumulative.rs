//! Turns cumulative profiles into differences.
//!
//! The last values are kept by the hash of stack and labels, 24 bytes each. A lower total means that the process has restarted, and all
//! values count as new. The first profile after a start of the gateway has no difference.

use super::{ExternalProfile, Limits, bad};
use crate::Malformed;

/// Most cumulative types of one profile: `alloc_objects` and `alloc_space`, `contentions` and `delay`.
const SUMMED_MAX: usize = 2;
/// Stacks that are remembered of one profile; of others the summed values are left out.
const STACKS_MAX: usize = 1 << 18;

type Values = [i64; SUMMED_MAX];

/// The totals of a target's last profile.
#[derive(Clone, Debug, Default)]
pub struct PreviousProfile {
    /// By hash; none before the first profile.
    stacks: Option<Box<[(u64, Values)]>>,
}

impl PreviousProfile {
    /// Writes `profile` with the difference to the last one for the types in `summed` (at most two), and remembers it. Of the first one
    /// these types are 0. Other types stay as they are. No profile if nothing is left.
    ///
    /// Errors: it is not a valid pprof, or lacks a type; the state is unchanged.
    pub fn difference(
        &mut self,
        profile: &ExternalProfile<'_>,
        summed: &[&str],
        limits: Limits,
    ) -> Result<Vec<Vec<u8>>, Malformed> {
        let types = profile.types()?;
        let place = |name: &&str| types.iter().position(|known| *known == name.as_bytes());
        let places: Vec<usize> = summed.iter().take(SUMMED_MAX).filter_map(place).collect();
        if places.len() != summed.len() {
            return Err(bad("it has not the values that were requested"));
        }
        let locations = profile.location_hashes()?;
        let (mut now, mut hashes, mut own) = (Vec::new(), Vec::new(), Vec::new());
        for sample in 0..profile.samples() {
            profile.values(sample, &mut own)?;
            let hash = profile.stack_hash(sample, &locations)?;
            let mut values = Values::default();
            places.iter().zip(&mut values).for_each(|(place, value)| *value = own[*place]);
            hashes.push(hash);
            now.push((hash, values));
        }
        now.sort_unstable_by_key(|(hash, _)| *hash);
        // One stack may occur several times; they are summed into one entry.
        now.dedup_by(|next, kept| {
            let same = next.0 == kept.0;
            if same {
                kept.1.iter_mut().zip(next.1).for_each(|(sum, value)| *sum = sum.saturating_add(value));
            }
            same
        });
        let mut since = self.since(&now);
        let written = profile.write(limits, |sample, values| {
            // The first of several equal stacks takes the whole difference.
            let at = since.binary_search_by_key(&hashes[sample], |(hash, _)| *hash);
            let difference = at.map_or(Values::default(), |at| std::mem::take(&mut since[at].1));
            places.iter().zip(difference).for_each(|(place, value)| values[*place] = value);
            Ok(())
        })?;
        now.truncate(STACKS_MAX);
        self.stacks = Some(now.into());
        Ok(written)
    }

    /// The increase of each stack since the last profile; empty for the first one.
    fn since(&self, now: &[(u64, Values)]) -> Vec<(u64, Values)> {
        let Some(before) = &self.stacks else { return Vec::new() };
        // If the state is full, nothing is known beyond its last hash.
        let end = before.last().filter(|_| before.len() >= STACKS_MAX).map_or(u64::MAX, |(hash, _)| *hash);
        let known = now.get(..now.partition_point(|(hash, _)| *hash <= end)).unwrap_or_default();
        let total = |all: &[(u64, Values)]| all.iter().fold(0_i64, |sum, (_, values)| sum.saturating_add(values[0]));
        let was_reset = total(known) < total(before);
        let mut before = before.iter().peekable();
        known
            .iter()
            .map(|(hash, values)| {
                while before.next_if(|(earlier, _)| earlier < hash).is_some() {}
                let then =
                    before.peek().filter(|(same, _)| same == hash && !was_reset).map_or(Values::default(), |b| b.1);
                // A profiler's estimates may decrease a little; the difference is never negative.
                (*hash, std::array::from_fn(|at| values[at].saturating_sub(then[at]).max(0)))
            })
            .collect()
    }
}
