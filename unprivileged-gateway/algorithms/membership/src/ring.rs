//! The hash ring, which every node computes identically.
//!
//! Each participant has 512 tokens, and a key belongs to the next token. A change of membership moves only the keys of
//! that member. The tokens are those of Grafana Alloy, so a migrated fleet keeps its distribution. They are a running
//! xxHash64 of the name, with one more byte added for each token.
//!
//! Limitation: with 200 targets the busiest of three nodes has about 11 % more than its fair share, the busiest of six
//! about 24 %.

use std::sync::Arc;

use xxhash_rust::xxh64::Xxh64;

/// A member's name on the ring. It is cheap to clone.
pub type Name = Arc<str>;

/// The number of tokens of each participant.
pub const TOKENS_PER_NODE: usize = 512;

/// The owners of all keys, for one set of participants.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ring {
    /// The participants, sorted and without duplicates.
    names: Vec<Name>,
    /// Each token and its owner's index in `names`, sorted by token and then by name.
    tokens: Vec<(u64, u32)>,
}

impl Ring {
    /// Builds the ring of these participants. Their order and any duplicates do not matter.
    pub fn new(participants: impl IntoIterator<Item = Name>) -> Ring {
        let mut names: Vec<Name> = participants.into_iter().collect();
        names.sort_unstable();
        names.dedup();
        let mut tokens = Vec::with_capacity(names.len() * TOKENS_PER_NODE);
        for (place, name) in (0..).zip(&names) {
            tokens.extend(tokens_of(name).map(|token| (token, place)));
        }
        tokens.sort_unstable();
        Ring { names, tokens }
    }

    /// Returns the owner of the first token at or after the key, wrapping around, or `None` if the ring is empty.
    pub fn owner(&self, key: u64) -> Option<&str> {
        let at = self.tokens.partition_point(|(token, _)| *token < key);
        let (_, place) = self.tokens.get(at).or(self.tokens.first())?;
        self.names.get(*place as usize).map(|name| &**name)
    }

    /// Returns the fraction of all possible keys that `name` owns, which is 0 for an unknown name.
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

    /// Returns the xxHash64 of the sorted names, each followed by a zero byte. It is equal on two nodes exactly when
    /// their participants are, so compare it when they disagree on an owner.
    pub fn version_hash(&self) -> u64 {
        let mut hash = Xxh64::new(0);
        for name in &self.names {
            hash.update(name.as_bytes());
            hash.update(&[0]);
        }
        hash.digest()
    }

    /// The number of tokens on the ring, which is [`TOKENS_PER_NODE`] per participant.
    pub fn tokens(&self) -> usize {
        self.tokens.len()
    }

    /// The participants, sorted.
    pub fn participants(&self) -> &[Name] {
        &self.names
    }
}

/// The hasher is never reset, so each token is the hash of the name and all bytes so far.
fn tokens_of(name: &str) -> impl Iterator<Item = u64> {
    let mut hash = Xxh64::new(0);
    hash.update(name.as_bytes());
    (0..TOKENS_PER_NODE).map(move |t| {
        hash.update(&[t as u8]);
        hash.digest()
    })
}
