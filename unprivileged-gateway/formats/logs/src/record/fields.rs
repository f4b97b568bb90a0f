//! A short list of names and values, kept in the encoding that the WAL uses so that reading it copies nothing.

use model::wire::{self, put_varint};
use std::borrow::Cow;

/// The initial capacity of a list, which holds a few usual fields.
const CAPACITY_BYTES: usize = 128;

/// Pairs with unique names. Each name and value is a varint length followed by UTF-8.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fields<'a>(pub(super) Cow<'a, [u8]>);

impl<'a> Fields<'a> {
    pub const EMPTY: Fields<'a> = Fields(Cow::Borrowed(&[]));

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the encoded list. Lists with the same pairs in the same order have the same bytes.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns the pairs. A pair that is not UTF-8, which no gateway writes, is skipped.
    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.pairs().filter_map(|(name, value)| Some((str::from_utf8(name).ok()?, str::from_utf8(value).ok()?)))
    }

    #[inline]
    pub fn get(&self, name: &[u8]) -> Option<&[u8]> {
        self.pairs().find(|(found, _)| is_equal(found, name)).map(|(_, value)| value)
    }

    /// Sets a value. Invalid UTF-8 becomes U+FFFD.
    #[inline]
    pub fn set(&mut self, name: &[u8], value: &[u8]) {
        self.remove(name);
        self.append(name, value);
    }

    /// Sets a value unless the name has one.
    #[inline]
    pub fn set_if_absent(&mut self, name: &[u8], value: &[u8]) {
        if self.get(name).is_none() {
            self.append(name, value);
        }
    }

    #[inline]
    fn append(&mut self, name: &[u8], value: &[u8]) {
        if matches!(self.0, Cow::Borrowed([])) || matches!(&self.0, Cow::Owned(list) if list.capacity() == 0) {
            self.0 = Cow::Owned(Vec::with_capacity(CAPACITY_BYTES));
        }
        let out = self.0.to_mut();
        for text in [name, value] {
            if wire::is_text(text) { put(out, text) } else { put(out, String::from_utf8_lossy(text).as_bytes()) }
        }
    }

    /// Sets all values of `other`.
    #[inline]
    pub fn extend(&mut self, other: Fields<'a>) {
        if self.is_empty() {
            *self = other;
        } else {
            for (name, value) in other.pairs() {
                self.set(name, value);
            }
        }
    }

    #[inline]
    pub fn remove(&mut self, name: &[u8]) {
        if self.get(name).is_some() {
            let mut kept = Vec::with_capacity(self.0.len());
            let others = self.pairs().filter(|(found, _)| *found != name);
            for text in others.flat_map(|(name, value)| [name, value]) {
                put(&mut kept, text);
            }
            self.0 = Cow::Owned(kept);
        }
    }

    /// Removes all pairs, and keeps the allocation.
    #[inline]
    pub fn clear(&mut self) {
        match &mut self.0 {
            Cow::Owned(list) => list.clear(),
            Cow::Borrowed(list) => *list = &[],
        }
    }

    #[inline]
    pub fn borrowed(&self) -> Fields<'_> {
        Fields(Cow::Borrowed(&self.0))
    }

    pub fn into_owned(self) -> Fields<'static> {
        Fields(Cow::Owned(self.0.into_owned()))
    }

    #[inline(always)]
    pub fn pairs(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let mut rest = &self.0[..];
        std::iter::from_fn(move || Some((wire::bytes(&mut rest).ok()?, wire::bytes(&mut rest).ok()?)))
    }
}

/// Compares short texts without calling `memcmp`, which is slower for them, and much slower for empty ones.
#[inline(always)]
pub(crate) fn is_equal(one: &[u8], other: &[u8]) -> bool {
    one.len() == other.len() && one.iter().zip(other).fold(0, |different, (a, b)| different | (a ^ b)) == 0
}

/// Appends bytes with their length.
#[inline(always)]
pub(super) fn put(out: &mut Vec<u8>, bytes: &[u8]) {
    put_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}
