//! Structured metadata: the name-value pairs that accompany a line.
//!
//! It has three levels, resource, scope and record; the inner one overrides the outer. Names are compared by hash while records are encoded: a
//! level's names are a [`Names`] (a bitmap that decides nearly always, backed by the hashes). A hit sends the record to the slow path, which compares
//! the names themselves. Limitation: an application that sets the same name on resource and record pays the slow path for every record.

use super::label::{clean, metadata_name};
use super::value::{Any, EncodeError, key_value, text};
use crate::otlp::plain_attribute;
use crate::wire::{Fields, Value, close, len_key, only_bytes, only_varint, open, put_bytes, put_varint, varint_len};
use std::collections::{HashMap, HashSet};
use xxhash_rust::xxh3::xxh3_64;

/// Field of an entry that holds its pairs; inside a pair, name is 1 and value 2.
pub(super) const PAIR: u8 = 3;

/// What a pair adds to an entry.
pub(super) struct Pair {
    /// Of the cleaned name.
    pub(super) hash: u64,
    /// Bytes of name and value, which is what Loki's limit counts.
    pub(super) size: usize,
}

#[inline(always)]
pub(super) fn name_hash(clean: &[u8]) -> u64 {
    xxh3_64(clean)
}

/// Appends a pair whose name needs no cleaning.
pub(super) fn plain_pair(out: &mut Vec<u8>, name: &str, value: &[u8]) -> Pair {
    let fields = 2 + name.len() + 1 + varint_len(value.len() as u64) + value.len();
    out.push(len_key(PAIR));
    put_varint(out, fields as u64);
    put_bytes(out, 1, name.as_bytes());
    put_bytes(out, 2, value);
    Pair { hash: name_hash(name.as_bytes()), size: name.len() + value.len() }
}

/// Appends the pair of one attribute. `max`: bytes after which nested values may stop.
#[inline]
pub(super) fn attribute(out: &mut Vec<u8>, kv: &[u8], max: usize) -> Result<Pair, EncodeError> {
    let (name, any) = key_value(kv)?;
    // A string alone in its AnyValue is nearly all there is. Its length is known, so nothing needs patching.
    if let Some(value) = lone_string(any)
        && (1..128).contains(&name.len())
    {
        let start = out.len();
        out.push(len_key(PAIR));
        put_varint(out, (2 + name.len() + 1 + varint_len(value.len() as u64) + value.len()) as u64);
        out.extend_from_slice(&[len_key(1), name.len() as u8]);
        let at = out.len();
        out.extend_from_slice(name);
        if clean(&mut out[at..]) {
            let hash = name_hash(&out[at..]);
            put_bytes(out, 2, value);
            return Ok(Pair { hash, size: name.len() + value.len() });
        }
        out.truncate(start);
    }
    any_attribute(out, name, any, max)
}

const NAME_SLOTS: usize = 256;

/// Recent names of attributes, cleaned and hashed. A name replaces the one in its slot.
pub(super) struct NameCache(Box<[CachedName; NAME_SLOTS]>);

#[derive(Default)]
struct CachedName {
    name: Vec<u8>,
    /// The name's field of a pair, and the key of the value's.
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
        let value = match (lone_string(any), only_varint(any, 3)) {
            (Some(text), _) => text,
            (_, Some(number)) => digits.format(number as i64).as_bytes(),
            _ => return attribute(out, kv, max),
        };
        let slot = name.len() * 37 + usize::from(name[name.len() / 2]) * 11 + usize::from(*last);
        let cached = &mut self.0[slot % NAME_SLOTS];
        if cached.name != name {
            cached.replace(name);
        }
        out.push(len_key(PAIR));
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
        put_bytes(&mut self.rendered, 1, &clean);
        self.rendered.push(len_key(2));
        (self.hash, self.size) = (name_hash(&clean), clean.len());
    }
}

fn any_attribute(out: &mut Vec<u8>, name: &[u8], any: &[u8], max: usize) -> Result<Pair, EncodeError> {
    let name = metadata_name(name);
    let any = Any::parse(any)?;
    let pair = open(out, PAIR);
    put_bytes(out, 1, &name);
    let value = open(out, 2);
    text(out, any, max)?;
    let size = name.len() + out.len() - value;
    close(out, value);
    close(out, pair);
    Ok(Pair { hash: name_hash(&name), size })
}

/// The string of an AnyValue that holds nothing else.
#[inline(always)]
pub(super) fn lone_string(any: &[u8]) -> Option<&[u8]> {
    only_bytes(any, 1)
}

/// Name and value of a rendered pair.
pub(super) fn read_pair(pair: &[u8]) -> Option<(&[u8], &[u8])> {
    let (mut name, mut value): (&[u8], &[u8]) = (&[], &[]);
    for field in Fields(pair) {
        match field.ok()? {
            (1, Value::Bytes(b)) => name = b,
            (2, Value::Bytes(b)) => value = b,
            _ => {}
        }
    }
    Some((name, value))
}

/// Size of the bitmap that is checked before the hashes.
const BITS: usize = 512;

/// The names of a level, by hash.
#[derive(Clone, Debug, Default)]
pub(super) struct Names {
    pub(super) bits: Bits,
    pub(super) hashes: Vec<u64>,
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
        let (word, bit) = (hash as usize / 64 % (BITS / 64), 1 << (hash % 64));
        let was = self.0[word] & bit != 0;
        self.0[word] |= bit;
        was
    }
}

impl Names {
    /// Adds a name and returns whether it was there.
    pub(super) fn add(&mut self, hash: u64) -> bool {
        let there = self.bits.set(hash) && self.hashes.contains(&hash);
        if !there {
            self.hashes.push(hash);
        }
        there
    }
}

/// Capacity that a cleared level keeps.
const KEPT_BYTES: usize = 64 << 10;

/// A level's pairs, rendered once and copied into every record below it.
#[derive(Clone, Debug, Default)]
pub(super) struct MetadataLevel {
    pub(super) rendered: Vec<u8>,
    pub(super) names: Names,
    pub(super) size: usize,
    /// Names that appeared twice within the level: rendered twice for now.
    twice: bool,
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
        self.twice |= self.names.add(hash);
    }

    pub(super) fn entries(&self) -> usize {
        self.names.hashes.len()
    }

    /// Of pairs with one name the last one stays. To be called when the level is complete.
    pub(super) fn settle(&mut self) {
        if self.twice {
            *self = strongest(&[&self.rendered]);
        }
    }

    /// Whether `stronger` has a name of this level.
    #[inline]
    pub(super) fn overridden_by(&self, stronger: &MetadataLevel) -> bool {
        let mut bits = self.names.bits;
        stronger.names.hashes.iter().any(|&hash| bits.set(hash) && self.names.hashes.contains(&hash))
    }

    /// This level without what `stronger` overrides.
    #[cold]
    pub(super) fn without(&self, stronger: &MetadataLevel) -> MetadataLevel {
        let theirs: HashSet<&[u8]> = pairs(&stronger.rendered).map(|(name, _, _)| name).collect();
        let mut left = MetadataLevel::default();
        for (name, value, whole) in pairs(&self.rendered).filter(|(name, _, _)| !theirs.contains(name)) {
            put_bytes(&mut left.rendered, PAIR, whole);
            left.count(Pair { hash: name_hash(name), size: name.len() + value.len() });
        }
        left
    }

    pub(super) fn clear(&mut self) {
        self.rendered.clear();
        self.rendered.shrink_to(KEPT_BYTES);
        self.names.bits = Bits::default();
        self.names.hashes.clear();
        (self.size, self.twice) = (0, false);
    }
}

/// Puts levels of rendered pairs together, weakest first; of pairs with one name the last one stays.
pub(super) fn strongest(levels: &[&[u8]]) -> MetadataLevel {
    let pairs = || levels.iter().flat_map(|level| pairs(level));
    let mut last = HashMap::new();
    for (i, (name, _, _)) in pairs().enumerate() {
        last.insert(name, i);
    }
    let mut merged = MetadataLevel::default();
    for (i, (name, value, whole)) in pairs().enumerate() {
        if last.get(name) == Some(&i) {
            put_bytes(&mut merged.rendered, PAIR, whole);
            merged.count(Pair { hash: name_hash(name), size: name.len() + value.len() });
        }
    }
    merged
}

/// Name, value and bytes of each rendered pair.
pub(super) fn pairs(rendered: &[u8]) -> impl Iterator<Item = (&[u8], &[u8], &[u8])> {
    Fields(rendered).filter_map(|field| match field {
        Ok((_, Value::Bytes(whole))) => read_pair(whole).map(|(name, value)| (name, value, whole)),
        _ => None,
    })
}
