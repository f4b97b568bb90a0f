//! The hash ring, computed alike on every node.
//!
//! Each participant has 512 tokens, and a key belongs to the next token. A change of membership moves only the keys of that member.
//! Tokens are those of Grafana Alloy, so a migrated fleet keeps its distribution: the running xxHash64 of the name and then of one more
//! byte for each.
//!
//! Limitation: with 200 targets the busiest of three nodes has about 11 % more than its fair share, the busiest of six about 24 %.

use std::sync::Arc;

use xxhash_rust::xxh64::Xxh64;

/// A member's name on the ring. Cheap to clone.
pub type Name = Arc<str>;

/// Tokens of one participant on the ring.
pub const TOKENS_A_NODE: usize = 512;

/// The owners of all keys, for one set of participants.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ring {
    /// Sorted, without duplicates.
    names: Vec<Name>,
    /// Token and its owner's place in `names`; ascending, ties by name.
    tokens: Vec<(u64, u32)>,
}

impl Ring {
    /// The ring of these participants. Order and repetitions do not matter.
    pub fn new(participants: impl IntoIterator<Item = Name>) -> Ring {
        let mut names: Vec<Name> = participants.into_iter().collect();
        names.sort_unstable();
        names.dedup();
        let mut tokens = Vec::with_capacity(names.len() * TOKENS_A_NODE);
        for (place, name) in (0..).zip(&names) {
            tokens.extend(tokens_of(name).map(|token| (token, place)));
        }
        tokens.sort_unstable();
        Ring { names, tokens }
    }

    /// The owner of the first token at or after the key, wrapping around. `None`: the ring is empty.
    pub fn owner(&self, key: u64) -> Option<&str> {
        let at = self.tokens.partition_point(|(token, _)| *token < key);
        let (_, place) = self.tokens.get(at).or(self.tokens.first())?;
        self.names.get(*place as usize).map(|name| &**name)
    }

    /// The part of all possible keys that `name` owns. Unit: 0 to 1; 0 for an unknown name.
    pub fn share(&self, name: &str) -> f64 {
        let Some(mut before) = self.tokens.last().map(|(token, _)| *token) else { return 0.0 };
        if self.names.len() == 1 {
            return if &*self.names[0] == name { 1.0 } else { 0.0 };
        }
        let mut keys = 0u128;
        for (token, place) in &self.tokens {
            if &*self.names[*place as usize] == name {
                keys += u128::from(token.wrapping_sub(before));
            }
            before = *token;
        }
        keys as f64 / 2f64.powi(64)
    }

    /// Equal on two nodes exactly when their participants are: what to compare when two nodes disagree on an owner.
    /// xxHash64 over the sorted names, each followed by a zero byte.
    pub fn version_hash(&self) -> u64 {
        let mut hash = Xxh64::new(0);
        for name in &self.names {
            hash.update(name.as_bytes());
            hash.update(&[0]);
        }
        hash.digest()
    }

    /// Tokens on the ring: [`TOKENS_A_NODE`] per participant.
    pub fn tokens(&self) -> usize {
        self.tokens.len()
    }

    /// The participants, sorted.
    pub fn participants(&self) -> &[Name] {
        &self.names
    }
}

/// The hasher is never reset: each token is the hash of the name and all bytes so far.
fn tokens_of(name: &str) -> impl Iterator<Item = u64> {
    let mut hash = Xxh64::new(0);
    hash.update(name.as_bytes());
    (0..TOKENS_A_NODE).map(move |t| {
        hash.update(&[t as u8]);
        hash.digest()
    })
}
