//! Label sets, stored as sorted names and values in one string.
//!
//! [`Labels`] is immutable, and relabelling works on a [`LabelsBuilder`]. Names are unique and sorted bytewise, as
//! remote-write receivers require. A label with an empty value is treated as absent. Lookup in [`Labels`] is linear.

mod legacy;
mod text;

pub(crate) use legacy::{is_legacy, is_legacy_char};
pub use legacy::{is_legacy_label, is_legacy_pair};
pub use text::quote;
pub use text::{Unreadable, is_invisible};

use std::fmt;
use xxhash_rust::xxh64::Xxh64;

/// The label that holds the metric name.
pub const NAME: &str = "__name__";

/// A compact, immutable, sorted label set. Use [`LabelsBuilder`] to change it.
#[derive(Clone, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Labels {
    text: Box<str>,
    /// The end offsets in `text`, alternating between names and values.
    ends: Box<[u32]>,
}

impl Labels {
    /// Sorts the pairs. The last value of a duplicate name wins, and empty values are omitted.
    pub fn new<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Labels {
        let mut builder = LabelsBuilder::default();
        for (name, value) in pairs {
            builder.set(name, value);
        }
        builder.finish()
    }

    /// Returns the label's value, or an empty string if it is absent.
    pub fn get(&self, name: &str) -> &str {
        self.iter().find(|(label, _)| *label == name).map_or("", |(_, value)| value)
    }

    /// Returns the labels, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> + Clone {
        let mut from = 0;
        self.ends.as_chunks::<2>().0.iter().map(move |ends| {
            let name = ends[0] as usize;
            let value = ends[1] as usize;
            let pair = (self.text.get(from..name), self.text.get(name..value));
            from = value;
            (pair.0.unwrap_or_default(), pair.1.unwrap_or_default())
        })
    }

    pub fn len(&self) -> usize {
        self.ends.len() / 2
    }

    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// Returns the xxHash64 over name, 0xFF, value, 0xFF of each label that `include` accepts. The hash is the same on
    /// every node and in every version.
    pub fn hash_of(&self, include: impl Fn(&str) -> bool) -> u64 {
        let mut hash = Xxh64::new(0);
        for (name, value) in self.iter().filter(|(name, _)| include(name)) {
            for text in [name, value] {
                hash.update(text.as_bytes());
                hash.update(&[0xff]);
            }
        }
        hash.digest()
    }

    pub fn edit(&self) -> LabelsBuilder {
        let mut from = 0;
        let mut next_range = |to: u32| {
            let range = TextRange { from, to: to as usize };
            from = range.to;
            range
        };
        let pair = |&[name, value]: &[u32; 2]| Pair { name: next_range(name), value: next_range(value) };
        let pairs = self.ends.as_chunks().0.iter().map(pair).collect();
        LabelsBuilder { text: self.text.to_string(), pairs, garbage: 0 }
    }
}

/// The number of unused bytes above which a builder's text may be compacted.
const GARBAGE_BYTES_MAX: usize = 4096;

/// A mutable label set with sorted, unique names and no empty values.
///
/// Names and values are appended to one string, so that a change needs no allocation of its own.
#[derive(Clone, Default)]
pub struct LabelsBuilder {
    text: String,
    pairs: Vec<Pair>,
    /// The number of bytes in `text` that no pair refers to.
    garbage: usize,
}

/// A name and a value as ranges of [`LabelsBuilder::text`].
#[derive(Clone, Copy)]
struct Pair {
    name: TextRange,
    value: TextRange,
}

#[derive(Clone, Copy)]
struct TextRange {
    from: usize,
    to: usize,
}

impl TextRange {
    fn of(self, text: &str) -> &str {
        text.get(self.from..self.to).unwrap_or_default()
    }

    fn len(self) -> usize {
        self.to - self.from
    }
}

impl LabelsBuilder {
    /// Returns the label's value, or an empty string if it is absent.
    pub fn get(&self, name: &str) -> &str {
        self.search(name).map_or("", |at| self.pairs[at].value.of(&self.text))
    }

    /// Sets a label; an empty value removes it.
    pub fn set(&mut self, name: &str, value: &str) {
        match self.search(name) {
            Ok(at) if value.is_empty() => {
                let pair = self.pairs.remove(at);
                self.garbage += pair.name.len() + pair.value.len();
            }
            Ok(at) => {
                self.garbage += self.pairs[at].value.len();
                self.pairs[at].value = self.push(value);
            }
            Err(_) if value.is_empty() => {}
            Err(at) => {
                let pair = Pair { name: self.push(name), value: self.push(value) };
                self.pairs.insert(at, pair);
            }
        }
        if self.garbage > GARBAGE_BYTES_MAX && self.garbage > self.text.len() / 2 {
            self.compact();
        }
    }

    pub fn remove(&mut self, name: &str) {
        self.set(name, "");
    }

    /// Keeps the labels whose name `keeps` accepts.
    pub fn retain(&mut self, keeps: impl Fn(&str) -> bool) {
        let text = &self.text;
        let garbage = &mut self.garbage;
        self.pairs.retain(|pair| {
            let keep = keeps(pair.name.of(text));
            *garbage += if keep { 0 } else { pair.name.len() + pair.value.len() };
            keep
        });
    }

    /// Removes every label and keeps the memory for the next set.
    pub fn clear(&mut self) {
        self.text.clear();
        self.pairs.clear();
        self.garbage = 0;
    }

    /// Returns the labels, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> + Clone {
        self.pairs.iter().map(|pair| (pair.name.of(&self.text), pair.value.of(&self.text)))
    }

    pub fn len(&self) -> usize {
        self.pairs.len()
    }

    pub fn is_empty(&self) -> bool {
        self.pairs.is_empty()
    }

    /// Returns the total length of all names and values.
    pub fn bytes(&self) -> usize {
        self.text.len() - self.garbage
    }

    pub fn finish(&self) -> Labels {
        let mut text = String::with_capacity(self.text.len() - self.garbage);
        let mut ends = Vec::with_capacity(self.pairs.len() * 2);
        for part in self.iter().flat_map(|(name, value)| [name, value]) {
            text.push_str(part);
            // Labels come from requests and objects that are capped far below 4 GiB.
            ends.push(u32::try_from(text.len()).unwrap_or(u32::MAX));
        }
        Labels { text: text.into(), ends: ends.into() }
    }

    fn search(&self, name: &str) -> Result<usize, usize> {
        self.pairs.binary_search_by(|pair| pair.name.of(&self.text).cmp(name))
    }

    fn push(&mut self, text: &str) -> TextRange {
        let from = self.text.len();
        self.text.push_str(text);
        TextRange { from, to: self.text.len() }
    }

    fn compact(&mut self) {
        let old = std::mem::take(&mut self.text);
        for at in 0..self.pairs.len() {
            let pair = self.pairs[at];
            self.pairs[at] = Pair { name: self.push(pair.name.of(&old)), value: self.push(pair.value.of(&old)) };
        }
        self.garbage = 0;
    }
}

impl PartialEq for LabelsBuilder {
    fn eq(&self, other: &LabelsBuilder) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for LabelsBuilder {}

impl fmt::Debug for LabelsBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_set_is_sorted_unique_and_without_empty_values(
            pairs in prop::collection::vec(("[a-c_é]{0,2}", "[xyü]{0,2}"), 0..12)
        ) {
            let labels = Labels::new(pairs.iter().map(|(n, v)| (n.as_str(), v.as_str())));
            let mut expected = std::collections::BTreeMap::new();
            for (name, value) in &pairs {
                expected.insert(name.as_str(), value.as_str());
            }
            expected.retain(|_, value| !value.is_empty());
            prop_assert_eq!(labels.iter().collect::<Vec<_>>(), expected.into_iter().collect::<Vec<_>>());
            prop_assert_eq!(labels.edit().finish(), labels);
        }
    }

    #[test]
    fn repeatedly_overwritten_builder_does_not_grow() {
        let mut builder = Labels::new([("a", "1"), ("b", "2")]).edit();
        for round in 0..100_000 {
            builder.set("b", &format!("{round}"));
            builder.set("c", "x");
            builder.remove("c");
        }
        assert!(builder.text.len() < 4 * GARBAGE_BYTES_MAX, "{}", builder.text.len());
        assert_eq!(builder.finish(), Labels::new([("a", "1"), ("b", "99999")]));
    }

    #[test]
    fn hash_is_stable_across_nodes_and_versions() {
        let labels = Labels::new([("job", "node"), ("__address__", "10.0.0.1:9100"), ("__meta_x", "y")]);
        let mut bytes = Vec::new();
        for text in ["__address__", "10.0.0.1:9100", "job", "node"] {
            bytes.extend_from_slice(text.as_bytes());
            bytes.push(0xff);
        }
        let is_public = |name: &str| !name.starts_with("__meta_");
        assert_eq!(labels.hash_of(is_public), xxhash_rust::xxh64::xxh64(&bytes, 0));
        assert_eq!(labels.to_string(), r#"{__address__="10.0.0.1:9100", __meta_x="y", job="node"}"#);
    }
}
