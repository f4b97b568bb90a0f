//! Stores received profiles by ID.
//!
//! A sender keeps a profile's ID when it retries, so duplicates can be counted. Only the first value of a sample is
//! read. At most [`IDS_MAX`] IDs are kept, and later ones are counted as `unlisted`.

use crate::wire::{Fields, Malformed, Value, messages};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const IDS_MAX: usize = 1 << 20;

/// A summary of one received profile.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Profile {
    pub labels: BTreeMap<String, String>,
    /// The start of the profile in Unix nanoseconds.
    pub time_ns: u64,
    pub duration_ns: u64,
    pub period: u64,
    /// The sum of the first value over all samples.
    pub value: u64,
    /// `value` divided by the period. For a CPU profile, this is the number of sampled stacks.
    pub stacks: u64,
    /// The number of times that it was received.
    pub times: u64,
}

/// A request to `/ingest`, the endpoint of SDKs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ingested {
    pub query: String,
    pub content_type: String,
    pub body: Vec<u8>,
}

/// The maximum number of `/ingest` requests that are kept.
const INGESTED_MAX: usize = 1_000;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Profiles {
    pub by_id: BTreeMap<String, Profile>,
    pub unlisted: u64,
    pub ingested: Vec<Ingested>,
}

impl Profiles {
    /// Returns the number of duplicates.
    pub fn repeats(&self) -> u64 {
        self.by_id.values().map(|p| p.times - 1).sum()
    }

    /// Returns the number of stacks in all profiles, excluding duplicates.
    pub fn stacks(&self) -> u64 {
        self.by_id.values().map(|p| p.stacks).sum()
    }

    pub fn ingest(&mut self, ingested: Ingested) {
        if self.ingested.len() < INGESTED_MAX {
            self.ingested.push(ingested);
        } else {
            self.unlisted += 1;
        }
    }

    pub fn add(&mut self, pushed: Vec<(String, Profile)>) {
        for (id, profile) in pushed {
            if let Some(known) = self.by_id.get_mut(&id) {
                known.times += 1;
            } else if self.by_id.len() < IDS_MAX {
                self.by_id.insert(id, Profile { times: 1, ..profile });
            } else {
                self.unlisted += 1;
            }
        }
    }
}

pub(super) fn text(message: &[u8], field: u32) -> Result<String, Malformed> {
    let bytes = messages(message, field).next().ok_or(Malformed)??;
    String::from_utf8(bytes.to_vec()).map_err(|_| Malformed)
}

/// Parses an uncompressed pprof profile.
pub(super) fn read(bytes: &[u8]) -> Result<Profile, Malformed> {
    let mut profile = Profile::default();
    for field in Fields(bytes) {
        match field? {
            (2, Value::Bytes(sample)) => profile.value = profile.value.saturating_add(first_value(sample)?),
            (9, Value::Int(v)) => profile.time_ns = v,
            (10, Value::Int(v)) => profile.duration_ns = v,
            (12, Value::Int(v)) => profile.period = v,
            _ => {}
        }
    }
    profile.stacks = profile.value.checked_div(profile.period).unwrap_or(0);
    Ok(profile)
}

/// Returns the first of a sample's values, which may be packed.
fn first_value(sample: &[u8]) -> Result<u64, Malformed> {
    for field in Fields(sample) {
        match field? {
            (2, Value::Int(v)) => return Ok(v),
            (2, Value::Bytes(packed)) => return varint(packed),
            _ => {}
        }
    }
    Err(Malformed)
}

fn varint(bytes: &[u8]) -> Result<u64, Malformed> {
    let mut value = 0u64;
    for (i, byte) in bytes.iter().enumerate().take(10) {
        value |= u64::from(byte & 0x7f) << (7 * i);
        if *byte < 0x80 {
            return Ok(value);
        }
    }
    Err(Malformed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{put_bytes, put_int};

    fn pprof(period: u64, values: &[u64]) -> Vec<u8> {
        let mut pprof = Vec::new();
        for value in values {
            let mut sample = Vec::new();
            put_int(&mut sample, 2, *value);
            put_bytes(&mut pprof, 2, &sample);
        }
        put_int(&mut pprof, 12, period);
        pprof
    }

    #[test]
    fn stacks_are_values_over_the_period_and_a_repeat_counts_as_one() {
        let mut list = Profiles::default();
        for (id, values) in [("a", &[30, 10][..]), ("b", &[10]), ("a", &[30, 10])] {
            list.add(vec![(id.to_owned(), read(&pprof(10, values)).expect("the profile is valid"))]);
        }
        assert_eq!((list.by_id.len(), list.repeats(), list.stacks()), (2, 1, 5));
        assert_eq!(read(&pprof(0, &[7])).map(|profile| (profile.value, profile.stacks)), Ok((7, 0)));
    }

    #[test]
    fn a_truncated_profile_never_panics() {
        let whole = pprof(300, &[10, 500]);
        for end in 0..whole.len() {
            let _ = read(&whole[..end]);
        }
        assert_eq!(read(&whole[..1]), Err(Malformed));
    }
}
