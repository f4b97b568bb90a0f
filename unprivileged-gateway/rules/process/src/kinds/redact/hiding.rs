//! Hides the secrets of one record, in two passes over its values.
//!
//! The first applies the rules, and notes what they have found. The second is needed only then. It hides the copies:
//! the fields that a parser has read out of a line that has changed, and other occurrences of a named field's value.
//!
//! A named field is one that has a rule of its own, such as `password`. It may be an attribute, a label, or a place
//! within a text. In `password=hunter22 msg="tried hunter22"`, the first pass hides the value of `password`, and the
//! second hides the same word in `msg`. The mask is what replaces a secret of which nothing is kept.

use super::rules::{FieldRule, Finder, Rules};
use crate::attributes::AttributeEdit;
use crate::secrets::edits::{Edits, TooLarge};
use crate::secrets::otlp::{Role, ValueEditor};
use crate::secrets::places::{Parsers, Syntax, is_of_structured_data};
use crate::tally::RuleTally;
use expression::Fault;
use memchr::memmem;
use model::any_value::json_string;
use std::collections::{HashMap, HashSet};

/// A shorter value is not searched in the rest of the record, where it could be an ordinary word or number.
const SEARCHED_BYTES_MIN: usize = 6;
/// The maximum numbers of values and of lines that are remembered for one record.
const SEARCHED_MAX: usize = 64;
const LINES_MAX: usize = 4;

pub(super) struct Hiding<'r> {
    rules: &'r Rules,
    parsers: Parsers<'r>,
    is_second_pass: bool,
    has_failed: bool,
    /// This is `None` until the first pass changes a named field or a line.
    found: Option<Box<Found>>,
}

#[derive(Default)]
struct Found {
    /// The values of named fields, each with its replacement.
    values: Vec<(Vec<u8>, Vec<u8>)>,
    /// The lines before and after the rules.
    lines: Vec<(Vec<u8>, Vec<u8>)>,
    /// The new value of each field of those lines that has changed, by its old value, and the names of the others.
    changed_fields: HashMap<Vec<u8>, Vec<u8>>,
    unchanged_fields: HashSet<Vec<u8>>,
}

/// The replacement for the first `len` bytes of a value within a text.
struct Redacted {
    len: usize,
    with: Vec<u8>,
}

impl<'r> Hiding<'r> {
    pub(super) fn new(rules: &'r Rules, parsers: Parsers<'r>) -> Hiding<'r> {
        Hiding { rules, parsers, is_second_pass: false, has_failed: false, found: None }
    }

    /// Returns false if no second pass is needed, or if it has been made.
    pub(super) fn begin_second_pass(&mut self) -> bool {
        if self.found.is_none() || self.is_second_pass {
            return false;
        }
        self.is_second_pass = true;
        true
    }

    pub(super) fn report(&self, tally: &mut RuleTally<'_>) {
        if self.has_failed {
            tally.fail("redact", &format_args!("{}, so the whole value was replaced", Fault::TooLarge));
        }
    }

    /// Returns the result of redacting a text. If that has failed, it notes the failure and replaces the whole text.
    fn or_masked(&mut self, text: &[u8], result: Result<Option<Vec<u8>>, TooLarge>) -> Option<Vec<u8>> {
        self.has_failed |= result.is_err();
        result.unwrap_or_else(|TooLarge| Some(self.rules.mask(text)))
    }

    /// Whether the rules have kept nothing of a value, so that `new` is only its mask.
    fn is_wholly_hidden(&self, value: &[u8], new: &[u8]) -> bool {
        self.rules.mask(value) == new
    }

    /// Applies the rules for `line` to the JSON form of a body whose strings have been redacted.
    pub(super) fn whole_line(&mut self, json: &[u8]) -> Option<Vec<u8>> {
        // An expression with groups keeps a part of its match, so it would match a redacted string again.
        if self.rules.has_groups && self.found.as_ref().is_some_and(|found| !found.lines.is_empty()) {
            return None;
        }
        let result = self.rules.apply(&self.rules.of_line, json);
        let new = self.or_masked(json, result)?;
        self.note_line(json, &new);
        Some(new)
    }

    /// Returns the rules that name this field. There are none in the second pass, so that none applies twice.
    fn rules_for<'k>(&self, path: &'k [u8], key: &'k [u8]) -> impl Iterator<Item = &'r FieldRule> + use<'r, 'k> {
        let rules = if self.is_second_pass { &[] } else { &self.rules.of_fields[..] };
        rules.iter().filter(move |rule| is_rule_for(rule, path, key))
    }

    fn redact_value(&mut self, finders: &[Finder], value: &[u8]) -> Result<Option<Vec<u8>>, TooLarge> {
        let Some(new) = self.rules.apply(finders, value)? else { return Ok(None) };
        self.note_value(value, &new);
        Ok(Some(new))
    }

    /// Remembers a secret and its replacement, so that the second pass can hide its other occurrences.
    fn note_value(&mut self, value: &[u8], new: &[u8]) {
        let values = &mut self.found.get_or_insert_default().values;
        if value.len() >= SEARCHED_BYTES_MIN
            && values.len() < SEARCHED_MAX
            && values.iter().all(|(old, _)| old != value)
        {
            values.push((value.to_vec(), new.to_vec()));
        }
    }

    /// Redacts the value of a named field as it is `written` within a text, and keeps the syntax around it valid.
    fn redact_place(
        &mut self,
        finders: &[Finder],
        written: &[u8],
        syntax: Syntax,
    ) -> Result<Option<Redacted>, TooLarge> {
        match syntax {
            Syntax::Bare => self.redact_plain(finders, written),
            Syntax::Json { unquoted: None } => self.redact_json_string(finders, written),
            Syntax::Json { unquoted: Some(backslashes) } => self.redact_unquoted_json(finders, written, backslashes),
            // These are forms such as `key=value` and `key: value`, which may stand in a sentence.
            Syntax::Pair { .. } => self.redact_whole_or_prefix(finders, written, trim_punctuation(written)),
            Syntax::Printed => self.redact_whole_or_prefix(finders, written, first_word(trim_punctuation(written))),
            Syntax::Longest { likely_len } => self.redact_uncertain(finders, written, likely_len),
        }
    }

    fn redact_plain(&mut self, finders: &[Finder], value: &[u8]) -> Result<Option<Redacted>, TooLarge> {
        let new = self.redact_value(finders, value)?;
        Ok(new.map(|with| Redacted { len: value.len(), with }))
    }

    /// Tries the rule on the prefix only if it leaves the whole value unchanged.
    fn redact_whole_or_prefix(
        &mut self,
        finders: &[Finder],
        whole: &[u8],
        prefix: &[u8],
    ) -> Result<Option<Redacted>, TooLarge> {
        if let Some(redacted) = self.redact_plain(finders, whole)? {
            return Ok(Some(redacted));
        }
        self.redact_plain(finders, prefix)
    }

    /// Redacts the content of a JSON string. The rule sees it decoded, and the result is escaped again.
    fn redact_json_string(&mut self, finders: &[Finder], written: &[u8]) -> Result<Option<Redacted>, TooLarge> {
        if !written.contains(&b'\\') {
            return self.redact_plain(finders, written);
        }
        // The decoder reads up to the closing quote.
        let terminated = [written, b"\""].concat();
        let Some(string) = logs::json::string(&mut &terminated[..]) else {
            return self.redact_plain(finders, written);
        };
        let Some(new) = self.redact_value(finders, &string.text())? else { return Ok(None) };

        let mut quoted = Vec::new();
        json_string(&mut quoted, &new, false);
        let escaped = quoted[1..quoted.len() - 1].to_vec();
        self.note_value(written, &escaped);
        Ok(Some(Redacted { len: written.len(), with: escaped }))
    }

    /// Redacts a JSON value that is not a string. It becomes one, unless it is still an object or an array.
    /// If the JSON itself stands in a string, each new quote needs this number of `backslashes` before it.
    fn redact_unquoted_json(
        &mut self,
        finders: &[Finder],
        written: &[u8],
        backslashes: usize,
    ) -> Result<Option<Redacted>, TooLarge> {
        let Some(new) = self.redact_value(finders, written)? else { return Ok(None) };
        let quote = [&b"\\".repeat(backslashes)[..], b"\""].concat();
        let is_nested = written.starts_with(b"{") || written.starts_with(b"[");
        let stays_nested = is_nested && new.first() == written.first() && new.last() == written.last();
        let with = if stays_nested { new } else { [&quote[..], &new, &quote].concat() };
        Ok(Some(Redacted { len: written.len(), with }))
    }

    /// Redacts a value whose end is uncertain. In `password=two words`, the likely value is `two`, and the longest is
    /// `two words`. The longest is replaced only if the rule would keep none of it.
    fn redact_uncertain(
        &mut self,
        finders: &[Finder],
        longest: &[u8],
        likely_len: usize,
    ) -> Result<Option<Redacted>, TooLarge> {
        let hides_longest = self.rules.apply(finders, longest)?.is_some_and(|new| self.is_wholly_hidden(longest, &new));
        let likely = &longest[..likely_len];
        if !hides_longest {
            return self.redact_plain(finders, likely);
        }

        // The hash and the copies are still those of the likely value.
        let mask = self.rules.mask(likely);
        self.note_value(likely, &mask);
        Ok(Some(Redacted { len: longest.len(), with: mask }))
    }

    fn first_pass(&mut self, role: Role<'_>, text: &[u8]) -> Result<Option<Vec<u8>>, TooLarge> {
        let rules = self.rules;
        let parsers = if role == Role::Line { self.parsers } else { Parsers::default() };
        let mut edits = Edits::default();
        for rule in &rules.of_fields {
            for place in rule.in_texts.places(text, parsers) {
                let start = place.value.start;
                let redacted = self.redact_place(&rule.finders, &text[place.value], place.syntax)?;
                if let Some(Redacted { len, with }) = redacted {
                    edits.add(start..start + len, with)?;
                }
            }
        }
        let mut edited = edits.apply(text);

        let of_role: &[Finder] = match role {
            Role::Line | Role::Copy(_) => &rules.of_line,
            Role::Name => &rules.of_name,
            Role::Other => &[],
        };
        for finders in [of_role, &rules.of_all] {
            edited = rules.apply(finders, edited.as_deref().unwrap_or(text))?.or(edited);
        }
        Ok(edited)
    }

    /// Compares the fields of a line before and after the rules.
    fn note_line(&mut self, old_line: &[u8], new_line: &[u8]) {
        let skips_json_and_logfmt = false;
        let mut new_values = HashMap::new();
        self.parsers.visit(new_line, skips_json_and_logfmt, &mut |path, value| {
            new_values.entry(path.to_vec()).or_insert(value.text());
        });

        let found = self.found.get_or_insert_default();
        let mut seen = HashSet::new();
        self.parsers.visit(old_line, skips_json_and_logfmt, &mut |path, value| {
            let old_value = value.text();
            // Of a repeated field only the first value counts, as in `new_values`.
            if !seen.insert(path.to_vec()) {
                return;
            }
            match new_values.get(path) {
                Some(new_value) if *new_value == old_value => {
                    found.unchanged_fields.insert(path.to_vec());
                }
                Some(new_value) => {
                    found.changed_fields.insert(old_value.into_owned(), new_value.to_vec());
                }
                // The line may have lost its format. A value that is still in it is no secret.
                None if memmem::find(new_line, value.raw()).is_some() => {}
                None => {
                    found.changed_fields.insert(old_value.to_vec(), self.rules.mask(&old_value));
                }
            }
        });
        if found.lines.len() < LINES_MAX {
            found.lines.push((old_line.to_vec(), new_line.to_vec()));
        }
    }

    /// Returns the replacement for a text that was copied out of a line before the rules changed that part of it.
    fn redacted_copy(&self, found: &Found, role: Role<'_>, text: &[u8]) -> Option<Vec<u8>> {
        let may_be_copy = match role {
            Role::Copy(name) => !found.unchanged_fields.contains(name),
            // A parser may have replaced the line with one of its fields, such as the message.
            Role::Line => true,
            Role::Name | Role::Other => false,
        };
        if !may_be_copy {
            return None;
        }
        if let Some(new) = found.changed_fields.get(text) {
            return Some(new.clone());
        }

        // An expression such as `password=\S+` needs the text around a value, so it matches the line but not the copy.
        let was_removed_from_line = role != Role::Line
            && found
                .lines
                .iter()
                .any(|(old, new)| memmem::find(old, text).is_some() && memmem::find(new, text).is_none());
        if was_removed_from_line { Some(self.rules.mask(text)) } else { None }
    }

    fn second_pass(&self, role: Role<'_>, text: &[u8]) -> Result<Option<Vec<u8>>, TooLarge> {
        let Some(found) = self.found.as_deref() else { return Ok(None) };
        let copy = self.redacted_copy(found, role, text);
        let current = copy.as_deref().unwrap_or(text);

        let mut edits = Edits::default();
        for (old, new) in &found.values {
            for at in memmem::find_iter(current, old) {
                let is_word = is_whole_word(&current[..at], &current[at + old.len()..]);
                let is_key = current.starts_with(b"{") && current[at + old.len()..].starts_with(b"\":");
                if is_word && !is_key {
                    edits.add(at..at + old.len(), new.clone())?;
                }
            }
        }
        Ok(edits.apply(current).or(copy))
    }
}

/// Whether a rule names a field by its whole path, by its last key, or as a parameter of syslog.
fn is_rule_for(rule: &FieldRule, path: &[u8], key: &[u8]) -> bool {
    rule.name.labels().any(|name| [path, key].contains(&name.as_bytes()) || is_of_structured_data(key, name))
        || rule.in_texts.pattern.matches(path)
        || rule.in_texts.pattern.matches(key)
}

/// Removes the punctuation at the end of a value, which may belong to the sentence around it.
fn trim_punctuation(value: &[u8]) -> &[u8] {
    let punctuation = value.iter().rev().take_while(|byte| b",;.)]}".contains(byte)).count();
    &value[..value.len() - punctuation]
}

fn first_word(value: &[u8]) -> &[u8] {
    &value[..memchr::memchr(b' ', value).unwrap_or(value.len())]
}

/// Whether the text between `before` and `after` is no part of a longer word.
fn is_whole_word(before: &[u8], after: &[u8]) -> bool {
    let begins_word = match before {
        // An escape, a colour code or `%HH` separates words, although it ends with a letter or a digit.
        [.., b'\\', b'n' | b't' | b'r'] | [.., b'[' | b'0'..=b'9', b'm'] | [.., b'%', _, _] => true,
        _ => !before.last().is_some_and(u8::is_ascii_alphanumeric),
    };
    begins_word && !after.first().is_some_and(u8::is_ascii_alphanumeric)
}

impl ValueEditor for Hiding<'_> {
    fn names(&self, path: &[u8], key: &[u8]) -> bool {
        self.rules_for(path, key).next().is_some()
    }

    fn named(&mut self, path: &[u8], key: &[u8], text: &[u8]) -> AttributeEdit {
        let mut new: Option<Vec<u8>> = None;
        for rule in self.rules_for(path, key) {
            let result = self.redact_value(&rule.finders, new.as_deref().unwrap_or(text));
            new = self.or_masked(text, result).or(new);
            if new.as_ref().is_some_and(|new| self.is_wholly_hidden(text, new)) {
                break;
            }
        }
        let Some(new) = new else { return AttributeEdit::Keep };

        // What the rule has left of the value may hold other secrets.
        let is_partly_kept = !self.is_wholly_hidden(text, &new);
        if is_partly_kept && let Some(redacted) = self.text(Role::Other, &new) {
            return AttributeEdit::Value(redacted);
        }
        AttributeEdit::Value(new)
    }

    fn text(&mut self, role: Role<'_>, text: &[u8]) -> Option<Vec<u8>> {
        if text.is_empty() {
            return None;
        }
        let result = if self.is_second_pass { self.second_pass(role, text) } else { self.first_pass(role, text) };
        let new = self.or_masked(text, result)?;
        if role == Role::Line && !self.is_second_pass {
            self.note_line(text, &new);
        }
        Some(new)
    }
}
