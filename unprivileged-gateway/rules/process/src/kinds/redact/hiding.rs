//! Hides the secrets of one record, in two passes over its values.
//!
//! The first applies the rules, and notes what they have found. The second is needed only then. It hides the copies:
//! the fields that a parser has read out of a line that has changed, and other occurrences of a named field's value.

use super::rules::{FieldRule, Finder, Rules};
use crate::attributes::AttributeEdit;
use crate::secrets::edits::{Edits, TooLarge};
use crate::secrets::otlp::{Role, ValueEditor};
use crate::secrets::places::{Parsers, Place, Syntax, is_of_structured_data};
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
        let is_name = move |name: &str| [path, key].contains(&name.as_bytes()) || is_of_structured_data(key, name);
        let is_named = move |rule: &&FieldRule| {
            rule.name.labels().any(is_name) || [path, key].iter().any(|name| rule.in_texts.pattern.matches(name))
        };
        let rules = if self.is_second_pass { &[] } else { &self.rules.of_fields[..] };
        rules.iter().filter(is_named)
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

    /// Redacts the value at one place where a named field is written.
    fn redact_place(
        &mut self,
        rule: &FieldRule,
        text: &[u8],
        place: &Place,
        edits: &mut Edits,
    ) -> Result<(), TooLarge> {
        let mut written = &text[place.value.clone()];
        // The end of such a value is uncertain. All of it is replaced only if the rule would keep none of it.
        if let Syntax::Longest { likely_len } = place.syntax {
            let is_hidden = self.rules.apply(&rule.finders, written)? == Some(self.rules.mask(written));
            // Hashes, copies and the parts that a rule keeps are those of the likely value.
            written = &written[..likely_len];
            if is_hidden {
                let new = self.rules.mask(written);
                self.note_value(written, &new);
                return edits.add(place.value.clone(), new);
            }
        }

        // The decoder of JSON strings reads up to the closing quote.
        let quoted = [written, b"\""].concat();
        let is_escaped = written.contains(&b'\\') && place.syntax == Syntax::Json { unquoted: None };
        let decoded = if is_escaped { logs::json::string(&mut &quoted[..]).map(|value| value.text()) } else { None };
        // The punctuation of a sentence is no part of a value that stands in it.
        let trimmed = written.len() - written.iter().rev().take_while(|byte| b",;.)]}".contains(byte)).count();
        let shorter = match place.syntax {
            Syntax::Pair { .. } => Some(&written[..trimmed]),
            Syntax::Printed => written[..trimmed].split(|byte| *byte == b' ').next(),
            Syntax::Json { .. } | Syntax::Bare | Syntax::Longest { .. } => None,
        };

        // Try the whole value and then the shorter one, and replace the first that the rule matches.
        for value in [decoded.as_deref().unwrap_or(written)].into_iter().chain(shorter) {
            let Some(mut new) = self.redact_value(&rule.finders, value)? else { continue };
            if decoded.is_some() {
                // The rule has seen the decoded value, so its result is escaped again, without the quotes.
                let mut escaped = Vec::new();
                json_string(&mut escaped, &new, false);
                new = escaped[1..escaped.len() - 1].to_vec();
                self.note_value(written, &new);
            } else if let Syntax::Json { unquoted: Some(backslashes) } = place.syntax {
                // The replacement becomes a string, unless it is still an object or an array.
                let quote = [&b"\\".repeat(backslashes)[..], b"\""].concat();
                let is_nested = written.starts_with(b"{") || written.starts_with(b"[");
                let stays_nested = is_nested && new.first() == written.first() && new.last() == written.last();
                new = if stays_nested { new } else { [&quote[..], &new, &quote].concat() };
            }
            let len = if decoded.is_some() { written.len() } else { value.len() };
            return edits.add(place.value.start..place.value.start + len, new);
        }
        Ok(())
    }

    fn first_pass(&mut self, role: Role<'_>, text: &[u8]) -> Result<Option<Vec<u8>>, TooLarge> {
        let rules = self.rules;
        let parsers = if role == Role::Line { self.parsers } else { Parsers::default() };
        let mut edits = Edits::default();
        for rule in &rules.of_fields {
            for place in rule.in_texts.places(text, parsers) {
                self.redact_place(rule, text, &place, &mut edits)?;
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
    fn note_line(&mut self, old: &[u8], new: &[u8]) {
        // The fields of all formats are compared, including JSON and logfmt.
        let only_bare = false;
        let mut new_values = HashMap::new();
        self.parsers
            .visit(new, only_bare, &mut |path, value| _ = new_values.entry(path.to_vec()).or_insert(value.text()));
        let found = self.found.get_or_insert_default();
        let mut seen = HashSet::new();
        self.parsers.visit(old, only_bare, &mut |path, value| {
            let written = value.raw();
            let value = value.text();
            // Of a repeated field only the first value counts, as in `new_values`.
            if !seen.insert(path.to_vec()) {
                return;
            }
            match new_values.get(path) {
                Some(new) if *new == value => _ = found.unchanged_fields.insert(path.to_vec()),
                Some(changed) => _ = found.changed_fields.insert(value.into_owned(), changed.to_vec()),
                // The line may have lost its format. A value that is still in it is no secret.
                None if memmem::find(new, written).is_some() => {}
                None => _ = found.changed_fields.insert(value.to_vec(), self.rules.mask(&value)),
            }
        });
        if found.lines.len() < LINES_MAX {
            found.lines.push((old.to_vec(), new.to_vec()));
        }
    }

    /// Returns the replacement for a text that was copied out of a line before the rules changed that part of it.
    fn redacted_copy(&self, found: &Found, role: Role<'_>, text: &[u8]) -> Option<Vec<u8>> {
        let is_copy = match role {
            Role::Copy(name) => !found.unchanged_fields.contains(name),
            _ => role == Role::Line,
        };
        if !is_copy {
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
            if new.as_ref().is_some_and(|new| *new == self.rules.mask(text)) {
                break;
            }
        }
        let Some(new) = new else { return AttributeEdit::Keep };

        // What the rule has left of the value may hold other secrets.
        let is_partly_kept = new != self.rules.mask(text);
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
