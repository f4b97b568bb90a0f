//! Structured metadata: the name-value pairs that accompany a line.
//!
//! There are three levels: resource, scope and record. An inner level overrides an outer one. While records are
//! encoded, names are compared by hash, using a bitmap that is backed by a list of hashes ([`Names`]). On a match the
//! record takes the slow path, which compares the actual names. Limitation: if an application sets the same name on the
//! resource and on its records, every record takes the slow path.

use model::any_value::{Any, EncodeError, key_value, plain_attribute, text};
use model::metadata_names::{clean, metadata_name};
use model::proto::loki::{entry_adapter, label_pair_adapter};
use model::proto::otlp::any_value;
use model::wire::{Fields, Value, close, len_key, only_bytes, only_varint, open, put_bytes, put_varint, varint_len};
use std::collections::{BTreeSet, HashMap, HashSet};
use xxhash_rust::xxh3::xxh3_64;

/// The hash and size of a pair that was appended to an entry.
pub(super) struct Pair {
    /// The hash of the sanitised name.
    pub(super) hash: u64,
    /// The total length of name and value, which Loki's limit counts.
    pub(super) size: usize,
}

#[inline(always)]
pub(super) fn name_hash(clean: &[u8]) -> u64 {
    xxh3_64(clean)
}

/// Appends a pair whose name needs no sanitising.
pub(super) fn plain_pair(out: &mut Vec<u8>, name: &str, value: &[u8]) -> Pair {
    let fields = 1 + varint_len(name.len() as u64) + name.len() + 1 + varint_len(value.len() as u64) + value.len();
    out.push(len_key(entry_adapter::STRUCTURED_METADATA));
    put_varint(out, fields as u64);
    put_bytes(out, label_pair_adapter::NAME, name.as_bytes());
    put_bytes(out, label_pair_adapter::VALUE, value);
    Pair { hash: name_hash(name.as_bytes()), size: name.len() + value.len() }
}

/// Appends the pair for one attribute. A nested value may be cut short after `max` bytes.
#[inline]
pub(super) fn attribute(out: &mut Vec<u8>, kv: &[u8], max: usize) -> Result<Pair, EncodeError> {
    let (name, any) = key_value(kv)?;
    // Nearly all values are plain strings. Their length is known in advance, so nothing has to be patched.
    if let Some(value) = lone_string(any)
        && (1..128).contains(&name.len())
    {
        let start = out.len();
        out.push(len_key(entry_adapter::STRUCTURED_METADATA));
        put_varint(out, (2 + name.len() + 1 + varint_len(value.len() as u64) + value.len()) as u64);
        out.extend_from_slice(&[len_key(label_pair_adapter::NAME), name.len() as u8]);
        let at = out.len();
        out.extend_from_slice(name);
        if clean(&mut out[at..]) {
            let hash = name_hash(&out[at..]);
            put_bytes(out, label_pair_adapter::VALUE, value);
            return Ok(Pair { hash, size: name.len() + value.len() });
        }
        out.truncate(start);
    }
    any_attribute(out, name, any, max)
}

const NAME_SLOTS: usize = 256;

/// A direct-mapped cache of sanitised and hashed attribute names.
pub(super) struct NameCache(Box<[CachedName; NAME_SLOTS]>);

#[derive(Default)]
struct CachedName {
    name: Vec<u8>,
    /// The encoded name field of a pair, followed by the key of the value field.
    rendered: Vec<u8>,
    hash: u64,
    size: usize,
}

impl Default for NameCache {
    fn default() -> NameCache {
        NameCache(Box::new(std::array::from_fn(|_| CachedName::default())))
    }
}

impl NameCache {
    /// Appends the same pair as [`attribute`].
    #[inline(always)]
    pub(super) fn attribute(&mut self, out: &mut Vec<u8>, kv: &[u8], max: usize) -> Result<Pair, EncodeError> {
        let Some((name @ [.., last], any)) = plain_attribute(kv) else { return attribute(out, kv, max) };
        let mut digits = itoa::Buffer::new();
        let value = match (lone_string(any), only_varint(any, any_value::INT_VALUE)) {
            (Some(text), _) => text,
            (_, Some(number)) => digits.format(number as i64).as_bytes(),
            _ => return attribute(out, kv, max),
        };
        let slot = name.len() * 37 + usize::from(name[name.len() / 2]) * 11 + usize::from(*last);
        let cached = &mut self.0[slot % NAME_SLOTS];
        if cached.name != name {
            cached.replace(name);
        }
        out.push(len_key(entry_adapter::STRUCTURED_METADATA));
        put_varint(out, (cached.rendered.len() + varint_len(value.len() as u64) + value.len()) as u64);
        out.extend_from_slice(&cached.rendered);
        put_varint(out, value.len() as u64);
        out.extend_from_slice(value);
        Ok(Pair { hash: cached.hash, size: cached.size + value.len() })
    }
}

impl CachedName {
    #[cold]
    fn replace(&mut self, name: &[u8]) {
        let clean = metadata_name(name);
        name.clone_into(&mut self.name);
        self.rendered.clear();
        put_bytes(&mut self.rendered, label_pair_adapter::NAME, &clean);
        self.rendered.push(len_key(label_pair_adapter::VALUE));
        self.hash = name_hash(&clean);
        self.size = clean.len();
    }
}

fn any_attribute(out: &mut Vec<u8>, name: &[u8], any: &[u8], max: usize) -> Result<Pair, EncodeError> {
    let name = metadata_name(name);
    let any = Any::parse(any)?;
    let pair = open(out, entry_adapter::STRUCTURED_METADATA);
    put_bytes(out, label_pair_adapter::NAME, &name);
    let value = open(out, label_pair_adapter::VALUE);
    text(out, any, max)?;
    let size = name.len() + out.len() - value;
    close(out, value);
    close(out, pair);
    Ok(Pair { hash: name_hash(&name), size })
}

/// Returns the string of an `AnyValue` that holds nothing else.
#[inline(always)]
pub(super) fn lone_string(any: &[u8]) -> Option<&[u8]> {
    only_bytes(any, any_value::STRING_VALUE)
}

/// Returns the name and value of a rendered pair.
pub(super) fn read_pair(pair: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut name: &[u8] = &[];
    let mut value: &[u8] = &[];
    for field in Fields(pair) {
        match field.ok()? {
            (label_pair_adapter::NAME, Value::Bytes(b)) => name = b,
            (label_pair_adapter::VALUE, Value::Bytes(b)) => value = b,
            _ => {}
        }
    }
    Some((name, value))
}

/// The size of the bitmap that is checked before the hashes.
const BITS: usize = 512;

/// A level with more names than this is not searched linearly.
const LISTED_MAX: usize = 64;

/// The names of a level, by hash.
#[derive(Clone, Debug, Default)]
pub(super) struct Names {
    pub(super) bits: Bits,
    pub(super) hashes: Vec<u64>,
    /// The hashes after the first [`LISTED_MAX`] again. The set is ordered, so that an empty one costs nothing.
    further: BTreeSet<u64>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Bits([u64; BITS / 64]);

impl Default for Bits {
    fn default() -> Bits {
        Bits([0; BITS / 64])
    }
}

impl Bits {
    /// Sets the bit and returns whether it was set before.
    #[inline(always)]
    pub(super) fn set(&mut self, hash: u64) -> bool {
        let word = hash as usize / 64 % (BITS / 64);
        let bit = 1 << (hash % 64);
        let was = self.0[word] & bit != 0;
        self.0[word] |= bit;
        was
    }
}

impl Names {
    /// Adds a name and returns whether it was already present.
    pub(super) fn add(&mut self, hash: u64) -> bool {
        let is_present = self.bits.set(hash) && self.contains(hash);
        if !is_present {
            if self.hashes.len() >= LISTED_MAX {
                self.further.insert(hash);
            }
            self.hashes.push(hash);
        }
        is_present
    }

    pub(super) fn contains(&self, hash: u64) -> bool {
        self.hashes[..self.hashes.len().min(LISTED_MAX)].contains(&hash) || self.further.contains(&hash)
    }
}

/// The capacity that a cleared level keeps.
const KEPT_BYTES: usize = 64 << 10;

/// A level's pairs, rendered once and copied into every record below it.
#[derive(Clone, Debug, Default)]
pub(super) struct MetadataLevel {
    pub(super) rendered: Vec<u8>,
    pub(super) names: Names,
    pub(super) size: usize,
    /// Whether a name occurs more than once. The duplicates remain until [`MetadataLevel::deduplicate`] is called.
    has_duplicates: bool,
}

impl MetadataLevel {
    pub(super) fn attribute(&mut self, kv: &[u8], max: usize) -> Result<(), EncodeError> {
        let pair = attribute(&mut self.rendered, kv, max)?;
        self.count(pair);
        Ok(())
    }

    pub(super) fn plain(&mut self, name: &str, value: &[u8]) {
        let pair = plain_pair(&mut self.rendered, name, value);
        self.count(pair);
    }

    fn count(&mut self, Pair { hash, size }: Pair) {
        self.size += size;
        self.has_duplicates |= self.names.add(hash);
    }

    pub(super) fn entries(&self) -> usize {
        self.names.hashes.len()
    }

    /// Keeps only the last pair of each name. Call this when the level is complete.
    pub(super) fn deduplicate(&mut self) {
        if self.has_duplicates {
            *self = merge_levels(&[&self.rendered]);
        }
    }

    /// Whether `inner` has any name that this level has.
    #[inline]
    pub(super) fn overridden_by(&self, inner: &MetadataLevel) -> bool {
        let mut bits = self.names.bits;
        inner.names.hashes.iter().any(|&hash| bits.set(hash) && self.names.contains(hash))
    }

    /// Returns this level without the pairs that `inner` overrides.
    #[cold]
    pub(super) fn without(&self, inner: &MetadataLevel) -> MetadataLevel {
        let overridden: HashSet<&[u8]> = pairs(&inner.rendered).map(|(name, _, _)| name).collect();
        let mut kept = MetadataLevel::default();
        for (name, value, whole) in pairs(&self.rendered).filter(|(name, _, _)| !overridden.contains(name)) {
            put_bytes(&mut kept.rendered, entry_adapter::STRUCTURED_METADATA, whole);
            kept.count(Pair { hash: name_hash(name), size: name.len() + value.len() });
        }
        kept
    }

    pub(super) fn clear(&mut self) {
        self.rendered.clear();
        self.rendered.shrink_to(KEPT_BYTES);
        self.names.bits = Bits::default();
        if self.names.hashes.len() > LISTED_MAX {
            self.names.further.clear();
        }
        self.names.hashes.clear();
        self.size = 0;
        self.has_duplicates = false;
    }
}

/// Merges levels of rendered pairs, outermost first. The last pair of each name wins.
pub(super) fn merge_levels(levels: &[&[u8]]) -> MetadataLevel {
    let pairs = || levels.iter().flat_map(|level| pairs(level));
    let mut last = HashMap::new();
    for (i, (name, _, _)) in pairs().enumerate() {
        last.insert(name, i);
    }
    let mut merged = MetadataLevel::default();
    for (i, (name, value, whole)) in pairs().enumerate() {
        if last.get(name) == Some(&i) {
            put_bytes(&mut merged.rendered, entry_adapter::STRUCTURED_METADATA, whole);
            merged.count(Pair { hash: name_hash(name), size: name.len() + value.len() });
        }
    }
    merged
}

/// Returns the name, value and encoded bytes of each rendered pair.
pub(super) fn pairs(rendered: &[u8]) -> impl Iterator<Item = (&[u8], &[u8], &[u8])> {
    Fields(rendered).filter_map(|field| match field {
        Ok((_, Value::Bytes(whole))) => read_pair(whole).map(|(name, value)| (name, value, whole)),
        _ => None,
    })
}
