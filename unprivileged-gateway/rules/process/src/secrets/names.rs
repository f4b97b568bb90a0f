//! Compares a name in `redact` or `delete` with a key.
//!
//! Programs print one field as `password`, `Password` or `PASSWORD`, and Loki shows `db.password` as `db_password`. So
//! case is ignored, and `_` in a name stands for any sign. `*` stands for any text.

#[derive(Clone, Debug)]
pub struct NamePattern {
    /// The texts between the wildcards, in lower case.
    parts: Vec<Box<[u8]>>,
}

fn is_equal(part: &[u8], key: &[u8]) -> bool {
    let is_same =
        |(own, byte): (&u8, &u8)| *own == byte.to_ascii_lowercase() || *own == b'_' && byte.is_ascii_punctuation();
    part.len() == key.len() && part.iter().zip(key).all(is_same)
}

fn contains_in_order(mut text: &[u8], parts: &[Box<[u8]>]) -> bool {
    for part in parts.iter().filter(|part| !part.is_empty()) {
        let Some(at) = text.windows(part.len()).position(|window| is_equal(part, window)) else { return false };
        text = &text[at + part.len()..];
    }
    true
}

impl NamePattern {
    /// A name without a letter or a digit has no wildcards, because it would match every key.
    pub fn new(name: &str) -> NamePattern {
        let name = name.to_ascii_lowercase();
        let parts = if name.contains(char::is_alphanumeric) { name.split('*').collect() } else { vec![&*name] };
        NamePattern { parts: parts.into_iter().map(|part| part.as_bytes().into()).collect() }
    }

    pub(crate) fn has_wildcard(&self) -> bool {
        self.parts.len() > 1
    }

    /// Returns its longest text without a wildcard.
    pub(crate) fn literal(&self) -> &[u8] {
        self.parts.iter().max_by_key(|part| part.len()).map_or(&[], |part| part)
    }

    #[inline]
    pub fn matches(&self, key: &[u8]) -> bool {
        match &self.parts[..] {
            [only] => is_equal(only, key),
            [first, middle @ .., last] if key.len() >= first.len() + last.len() => {
                let (start, rest) = key.split_at(first.len());
                let (between, end) = rest.split_at(rest.len() - last.len());
                is_equal(first, start) && is_equal(last, end) && contains_in_order(between, middle)
            }
            _ => false,
        }
    }
}
