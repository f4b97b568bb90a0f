//! The `redact` stage replaces matched text with a fixed string or a hash.
//!
//! With [`Replacement::Hash`] equal values stay equal. Text that the expression misses stays unchanged. What is
//! redacted in a line is also redacted in the fields that a parser has copied out of it.

use super::StageKind;
use crate::attributes::{self, AttributeEdit, any_text, text_of};
use crate::check::StageValidator;
use crate::field::Field;
use crate::lines::{LineEdit, LineView};
use crate::otlp::{AttributeRewrite, GroupPass, List};
use crate::series::{SeriesEdit, SeriesInfo, edit_labels, label_of};
use crate::{Pairs, StageSignal};
use logs::record::Fields;
use model::edit::{EditError, FieldEdit, edit, edit_each, last};
use model::labels::{LabelsBuilder, NAME};
use model::pattern::{Pattern, Search};
use model::proto::otlp::{any_value, array_value, key_value, key_value_list, log_record, metric, span};
use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

const REPLACEMENT_BYTES_MAX: usize = 32;
/// The maximum length of a redacted record of a file. One that would grow beyond it is truncated first.
const LINE_BYTES_MAX: usize = 8 << 20;

type Hash = dyn Fn(&[u8]) -> u64 + Send + Sync;

/// A keyed hash of a text. The caller supplies the key.
#[derive(Clone)]
pub struct Hasher(pub Arc<Hash>);

impl fmt::Debug for Hasher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Hasher")
    }
}

#[derive(Clone, Debug)]
pub enum Replacement {
    Text(String),
    /// A keyed hash, written as 16 hex digits.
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

#[derive(Clone, Debug)]
pub(super) struct Redaction {
    lines: Vec<Search>,
    /// The patterns for fields other than `line`. They match and replace the whole value.
    fields: Vec<(Field, Pattern)>,
    with: Replacement,
    /// Whether attributes of OTLP records may hold text that a `parse` stage has copied out of the body.
    follows_parser: bool,
}

impl Redaction {
    pub(super) fn new(pairs: &Pairs, with: &Replacement, check: &mut StageValidator<'_>) -> Redaction {
        let mut lines = Vec::new();
        let mut fields = Vec::new();
        if pairs.is_empty() {
            check.error("redact", "has no field", "write FIELD: REGEX, such as `line: '\\d{16}'`");
        }
        if let Replacement::Text(text) = with
            && (text.len() > REPLACEMENT_BYTES_MAX || text.contains(['\n', '\r']))
        {
            check.error(
                "redact.with",
                "is longer than 32 bytes or contains a line break",
                "use a short placeholder, such as `***`",
            );
        }
        for (name, expression) in pairs {
            let path = format!("redact.{name}");
            let Some(field) = check.field(&path, name) else { continue };
            let compiled = match field {
                Field::Level => {
                    check.error(&path, "cannot be redacted", "specify `line` or an attribute");
                    continue;
                }
                Field::Line => Search::new(expression, check.budget).map(|search| lines.push(search)),
                field => Pattern::new(expression, check.budget).map(|pattern| fields.push((field, pattern))),
            };
            if let Err(why) = compiled {
                check.invalid_regex(&path, expression, &why);
            }
        }
        Redaction { lines, fields, with: with.clone(), follows_parser: check.follows_parser() }
    }

    /// Returns the redacted line, or `None` if nothing matches.
    fn text(&self, text: &[u8], max: usize) -> Result<Option<Vec<u8>>, EditError> {
        let mut current = Cow::Borrowed(text);
        for search in &self.lines {
            let mut out = None;
            let mut copied = 0;
            for found in search.matches(&current) {
                let out = out.get_or_insert_with(|| Vec::with_capacity(current.len()));
                out.extend_from_slice(current.get(copied..found.start).unwrap_or_default());
                self.with.write(current.get(found.clone()).unwrap_or_default(), out);
                copied = found.end;
                if out.len() > max {
                    return Err(EditError::TooLarge(max));
                }
            }
            if let Some(mut out) = out {
                out.extend_from_slice(current.get(copied..).unwrap_or_default());
                current = Cow::Owned(out);
            }
        }
        Ok(match current {
            Cow::Owned(new) => Some(new),
            Cow::Borrowed(_) => None,
        })
    }

    /// Returns the same as [`Redaction::text`], and whether the text had to be truncated.
    fn bounded(&self, text: &[u8]) -> (Option<Vec<u8>>, bool) {
        self.text(text, LINE_BYTES_MAX).map(|new| (new, false)).unwrap_or_else(|_| {
            let kept = &text[..text.len().min(LINE_BYTES_MAX / REPLACEMENT_BYTES_MAX)];
            (Some(self.text(kept, usize::MAX).ok().flatten().unwrap_or_else(|| kept.to_vec())), true)
        })
    }

    /// Returns the redacted form of a value that may be a copy of a part of the line, or `None` if it is not secret.
    /// `change` holds the line before and after it was redacted, if that has changed it.
    fn copy(&self, value: &[u8], change: Option<(&[u8], &[u8])>) -> Option<Vec<u8>> {
        self.bounded(value).0.or_else(|| {
            // The expression may need the text around the value, as `password=\S+` does. A value that is written with
            // escapes cannot be found in the line, so it is redacted in case of doubt.
            let (old, new) = change?;
            let is_in = |line: &[u8]| memchr::memmem::find(line, value).is_some();
            let may_be_escaped = || old.contains(&b'\\') && value.iter().any(|byte| !byte.is_ascii_alphanumeric());
            let is_secret = !is_in(new) && (is_in(old) || may_be_escaped());
            is_secret.then(|| {
                let mut out = Vec::new();
                self.with.write(value, &mut out);
                out
            })
        })
    }

    fn copies(&self, fields: &mut Fields<'_>, change: Option<(&[u8], &[u8])>) {
        let redacted = fields.pairs().filter_map(|(name, value)| Some((name.to_vec(), self.copy(value, change)?)));
        for (name, value) in redacted.collect::<Vec<_>>() {
            fields.set(&name, &value);
        }
    }

    /// Redacts the body of an OTLP log record, and the attributes that a `parse` stage may have copied out of it.
    fn log_record(&self, record: &[u8], max: usize) -> Result<Option<Vec<u8>>, EditError> {
        let mut edited = edit_each(record, log_record::BODY, |any| Ok(self.body(any, max)?.into()))?;
        if !self.follows_parser || self.lines.is_empty() {
            return Ok(edited);
        }
        let old = text_of(last(record, log_record::BODY))?;
        let new =
            edited.as_ref().map(|record| text_of(last(record, log_record::BODY)).map(Cow::into_owned)).transpose()?;
        let change = new.as_deref().map(|new| (&*old, new));
        for list in [log_record::ATTRIBUTES, log_record::MATCHED_FIELD] {
            let changed = attributes::change(edited.as_deref().unwrap_or(record), list, &mut |_, value| {
                Ok(self.copy(&text_of(value)?, change).map_or(AttributeEdit::Keep, AttributeEdit::Value))
            })?;
            edited = changed.or(edited);
        }
        Ok(edited)
    }

    /// Returns the replacement for a value, or `None` if nothing matches. `is_field` identifies the value's field.
    fn value(&self, value: &[u8], is_field: impl Fn(&Field) -> bool) -> Option<Vec<u8>> {
        let text = String::from_utf8_lossy(value);
        let secret =
            !value.is_empty() && self.fields.iter().any(|(field, pattern)| is_field(field) && pattern.is_match(&text));
        secret.then(|| {
            let mut out = Vec::new();
            self.with.write(value, &mut out);
            out
        })
    }

    /// Redacts a log body. A map keeps its structure if all matches lie within its strings, or else becomes a string.
    fn body(&self, any: &[u8], max: usize) -> Result<Option<Vec<u8>>, EditError> {
        let text = text_of(any)?;
        let Some(clean) = self.text(&text, max)? else { return Ok(None) };
        if matches!(text, Cow::Borrowed(_)) {
            return Ok(Some(any_text(&clean)));
        }
        let leaves = self.leaves(any, max)?.unwrap_or_else(|| any.to_vec());
        let left = self.text(&text_of(&leaves)?, max)?;
        Ok(Some(left.map_or(leaves, |clean| any_text(&clean))))
    }

    /// Redacts the strings in an `AnyValue`, including those in lists and maps.
    fn leaves(&self, any: &[u8], max: usize) -> Result<Option<Vec<u8>>, EditError> {
        edit(any, |number, content| {
            Ok(match number {
                any_value::STRING_VALUE => {
                    self.text(content, max)?.map(|text| String::from_utf8_lossy(&text).into_owned().into_bytes()).into()
                }
                any_value::ARRAY_VALUE => {
                    edit_each(content, array_value::VALUES, |any| Ok(self.leaves(any, max)?.into()))?.into()
                }
                any_value::KVLIST_VALUE => edit_each(content, key_value_list::VALUES, |pair| {
                    Ok(edit_each(pair, key_value::VALUE, |any| Ok(self.leaves(any, max)?.into()))?.into())
                })?
                .into(),
                _ => FieldEdit::Keep,
            })
        })
    }
}

impl StageKind for Redaction {
    fn can_drop(&self) -> bool {
        false
    }

    fn otlp(&self, pass: GroupPass<'_, '_>) -> Result<bool, EditError> {
        if !self.fields.is_empty() {
            return pass.rewrite(self);
        }
        let max = pass.max;
        pass.records(&mut |record| Ok(self.log_record(record.content, max)?.into()))
    }

    fn labels(&self, labels: &[(String, String)]) -> Pairs {
        let redacted = |(name, value): &(String, String)| {
            let new = self.value(value.as_bytes(), |field| field.is(name.as_bytes()))?;
            Some((name.clone(), String::from_utf8_lossy(&new).into_owned()))
        };
        labels.iter().filter_map(redacted).collect()
    }

    fn concerns(&self, name: &str) -> bool {
        self.fields.iter().any(|(field, _)| field.is(name.as_bytes()))
    }

    fn line(&self, line: &mut LineView<'_, '_>) -> LineEdit {
        let draft = &mut *line.draft;
        let (redacted, is_cut) = self.bounded(&draft.record.text);
        let old = redacted.map(|new| std::mem::replace(&mut draft.record.text, Cow::Owned(new)));
        draft.record.cut |= is_cut;
        let record = &mut draft.record;
        let matched = &mut draft.matched;
        let change = old.as_deref().map(|old| (old, &*record.text));
        self.copies(&mut record.labels, change);
        self.copies(&mut record.metadata, change);
        self.copies(matched, change);
        LineEdit::Keep
    }

    fn series(&self, labels: &mut LabelsBuilder, _: &mut SeriesInfo<'_>) -> SeriesEdit {
        edit_labels(labels, |labels, before| {
            for (name, value) in before.iter() {
                let is_this_label = |field: &Field| match field {
                    Field::Name => name == NAME,
                    _ => label_of(before, field).is_some_and(|(found, _)| found == name),
                };
                if let Some(new) = self.value(value.as_bytes(), is_this_label) {
                    labels.set(name, &String::from_utf8_lossy(&new));
                }
            }
        })
    }
}

impl AttributeRewrite for Redaction {
    fn list(&self, list: List, message: &[u8]) -> Result<Option<Vec<u8>>, EditError> {
        attributes::change(message, list.number, &mut |name, value| {
            Ok(self.value(&text_of(value)?, |field| field.is(name)).map_or(AttributeEdit::Keep, AttributeEdit::Value))
        })
    }

    fn record(&self, signal: StageSignal, record: &[u8], max: usize) -> Result<Option<Vec<u8>>, EditError> {
        match signal {
            StageSignal::Logs => self.log_record(record, max),
            StageSignal::Traces => {
                edit_each(record, span::NAME, |name| Ok(self.value(name, |field| *field == Field::Name).into()))
            }
            StageSignal::Metrics => Ok(None),
        }
    }

    fn metric(&self, metric: &[u8]) -> Result<Option<Vec<u8>>, EditError> {
        edit_each(metric, metric::NAME, |name| Ok(self.value(name, |field| *field == Field::Name).into()))
    }
}
