//! Replaces matched text with a fixed text or a hash.
//!
//! With [`Replacement::Hash`] equal values stay equal. Text that the expression misses stays unchanged.

use super::attributes::{any_text, text_of};
use super::edit::{EditError, FieldEdit, edit, edit_each};
use super::field::Field;
use crate::relabel::{Pattern, Search};
use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

type Hash = dyn Fn(&[u8]) -> u64 + Send + Sync;

/// Gives a text a number that says nothing of it. Whoever builds the chain brings the key.
#[derive(Clone)]
pub struct Hasher(pub Arc<Hash>);

impl fmt::Debug for Hasher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Hasher")
    }
}

/// What stands there instead.
#[derive(Clone, Debug)]
pub enum Replacement {
    Text(String),
    /// Sixteen hex digits.
    Hash(Hasher),
}

impl Replacement {
    fn write(&self, secret: &[u8], out: &mut Vec<u8>) {
        match self {
            Replacement::Text(text) => out.extend_from_slice(text.as_bytes()),
            Replacement::Hash(Hasher(hash)) => out.extend_from_slice(format!("{:016x}", hash(secret)).as_bytes()),
        }
    }
}

/// A compiled `redact`.
#[derive(Clone, Debug)]
pub(super) struct Redaction {
    pub(super) lines: Vec<Search>,
    /// Everything but `line`: the value as a whole.
    pub(super) fields: Vec<(Field, Pattern)>,
    pub(super) with: Replacement,
}

impl Redaction {
    /// A line without its secrets. None: it has none.
    pub(super) fn line(&self, text: &[u8], max: usize) -> Result<Option<Vec<u8>>, EditError> {
        let mut now = Cow::Borrowed(text);
        for search in &self.lines {
            let (mut out, mut copied) = (None, 0);
            for found in search.matches(&now) {
                let out = out.get_or_insert_with(|| Vec::with_capacity(now.len()));
                out.extend_from_slice(now.get(copied..found.start).unwrap_or_default());
                self.with.write(now.get(found.clone()).unwrap_or_default(), out);
                copied = found.end;
                if out.len() > max {
                    return Err(EditError::TooLarge(max));
                }
            }
            if let Some(mut out) = out {
                out.extend_from_slice(now.get(copied..).unwrap_or_default());
                now = Cow::Owned(out);
            }
        }
        Ok(match now {
            Cow::Owned(new) => Some(new),
            Cow::Borrowed(_) => None,
        })
    }

    /// A field's value without its secret. `is`: whether a field is this one. None: it is none.
    pub(super) fn value(&self, value: &[u8], is: impl Fn(&Field) -> bool) -> Option<Vec<u8>> {
        let text = String::from_utf8_lossy(value);
        let secret = !value.is_empty() && self.fields.iter().any(|(field, test)| is(field) && test.is_match(&text));
        secret.then(|| {
            let mut out = Vec::new();
            self.with.write(value, &mut out);
            out
        })
    }

    /// The body of a log record. A map keeps its form where the secrets stand in its texts, and becomes a text where they do not.
    pub(super) fn body(&self, any: &[u8], max: usize) -> Result<Option<Vec<u8>>, EditError> {
        let text = text_of(any)?;
        let Some(clean) = self.line(&text, max)? else { return Ok(None) };
        if matches!(text, Cow::Borrowed(_)) {
            return Ok(Some(any_text(&clean)));
        }
        let leaves = self.leaves(any, max)?.unwrap_or_else(|| any.to_vec());
        let left = self.line(&text_of(&leaves)?, max)?;
        Ok(Some(left.map_or(leaves, |clean| any_text(&clean))))
    }

    /// The texts within an `AnyValue`, those of lists and maps included.
    fn leaves(&self, any: &[u8], max: usize) -> Result<Option<Vec<u8>>, EditError> {
        edit(any, |number, content| {
            Ok(match number {
                1 => {
                    self.line(content, max)?.map(|text| String::from_utf8_lossy(&text).into_owned().into_bytes()).into()
                }
                5 => edit_each(content, 1, |any| Ok(self.leaves(any, max)?.into()))?.into(),
                6 => edit_each(content, 1, |pair| {
                    Ok(edit_each(pair, 2, |any| Ok(self.leaves(any, max)?.into()))?.into())
                })?
                .into(),
                _ => FieldEdit::Keep,
            })
        })
    }
}
