//! Converts cumulative profiles to deltas.
//!
//! The previous values are kept by the hash of stack and labels, at 24 bytes per stack. A lower total means that the
//! process has restarted, so all values count as new. The first profile after the gateway starts has no delta.

use crate::{ExternalProfile, Limits};
use model::Malformed;

/// The maximum number of cumulative types in a profile, such as `alloc_objects` and `alloc_space`.
const SUMMED_MAX: usize = 2;
/// The maximum number of stacks that are remembered per profile. The cumulative values of other stacks are omitted.
const STACKS_MAX: usize = 1 << 18;

type Values = [i64; SUMMED_MAX];

/// The totals of a target's last profile.
#[derive(Clone, Debug, Default)]
pub struct PreviousProfile {
    /// The values, sorted by hash. This is `None` before the first profile.
    stacks: Option<Box<[(u64, Values)]>>,
}

impl PreviousProfile {
    /// Rewrites `profile` with the delta to the previous one for the types in `summed` (at most two), and remembers it.
    /// In the first profile these types are 0. Other types are unchanged. The result is empty if all values are 0.
    ///
    /// Fails without changing the state if the profile is invalid.
    pub fn difference(
        &mut self,
        profile: &ExternalProfile<'_>,
        summed: &[&str],
        limits: Limits,
    ) -> Result<Vec<Vec<u8>>, Malformed> {
        let types = profile.types()?;
        let index_of = |name: &&str| types.iter().position(|found| *found == name.as_bytes());
        let indices: Vec<usize> = summed.iter().take(SUMMED_MAX).filter_map(index_of).collect();
        let locations = profile.location_hashes()?;
        let mut current = Vec::new();
        let mut hashes = Vec::new();
        let mut sample_values = Vec::new();
        for sample in 0..profile.samples() {
            profile.values(sample, &mut sample_values)?;
            let hash = profile.stack_hash(sample, &locations)?;
            let mut values = Values::default();
            for (index, value) in indices.iter().zip(&mut values) {
                *value = sample_values[*index];
            }
            hashes.push(hash);
            current.push((hash, values));
        }
        current.sort_unstable_by_key(|(hash, _)| *hash);
        // A stack may occur several times. Its values are summed into one entry.
        current.dedup_by(|next, kept| {
            let same = next.0 == kept.0;
            if same {
                for (sum, value) in kept.1.iter_mut().zip(next.1) {
                    *sum = sum.saturating_add(value);
                }
            }
            same
        });
        let mut deltas = self.deltas(&current);
        let written = profile.write(limits, |sample, values| {
            // The first of several equal stacks gets the whole delta.
            let at = deltas.binary_search_by_key(&hashes[sample], |(hash, _)| *hash);
            let difference = at.map_or(Values::default(), |at| std::mem::take(&mut deltas[at].1));
            for (index, value) in indices.iter().zip(difference) {
                values[*index] = value;
            }
            Ok(())
        })?;
        current.truncate(STACKS_MAX);
        self.stacks = Some(current.into());
        Ok(written)
    }

    /// Returns the increase of each stack since the previous profile, or nothing for the first profile.
    fn deltas(&self, current: &[(u64, Values)]) -> Vec<(u64, Values)> {
        let Some(before) = &self.stacks else { return Vec::new() };
        // If the state is full, nothing is known beyond its last hash.
        let end = before.last().filter(|_| before.len() >= STACKS_MAX).map_or(u64::MAX, |(hash, _)| *hash);
        let known = current.get(..current.partition_point(|(hash, _)| *hash <= end)).unwrap_or_default();
        let total = |all: &[(u64, Values)]| all.iter().fold(0_i64, |sum, (_, values)| sum.saturating_add(values[0]));
        let was_reset = total(known) < total(before);
        let mut before = before.iter().peekable();
        known
            .iter()
            .map(|(hash, values)| {
                while before.next_if(|(earlier, _)| earlier < hash).is_some() {}
                let previous =
                    before.peek().filter(|(same, _)| same == hash && !was_reset).map_or(Values::default(), |b| b.1);
                // A profiler's estimates may decrease a little; the difference is never negative.
                (*hash, std::array::from_fn(|at| values[at].saturating_sub(previous[at]).max(0)))
            })
            .collect()
    }
}
