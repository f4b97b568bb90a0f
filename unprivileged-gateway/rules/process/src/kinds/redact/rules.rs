//! Compiles the keys of `redact`, and applies one of them to one text.
//!
//! A text is searched in several readings: as it is written, and with its escapes and colour codes decoded. Edits
//! always refer to the written text: `a%40b` is read as `a@b`, and a match of those three bytes replaces all five.

use crate::check::StageValidator;
use crate::secrets::detectors::{CompiledDetector, DETECTORS};
use crate::secrets::edits::{Edits, MASK, TooLarge, after_escape, string_values};
use crate::secrets::places::FieldName;
use crate::secrets::readable::{self, Origins};
use expression::functions::{Template, is_json, matches_max};
use expression::{ATTRIBUTE_PREFIX, Name};
use model::pattern::{Budget, Pattern, PatternError, Search};
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

const REPLACEMENT_BYTES_MAX: usize = 256;
/// The key of the rule for all values of a record.
const EVERYWHERE: &str = "*";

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
    /// A text in which `$1` or `${name}` stands for a group of the expression.
    Text(String),
    /// A keyed hash, written as 16 hex digits. Equal secrets stay equal.
    Hash(Hasher),
}

/// What is secret in a field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Secret {
    Expression(String),
    /// The names of detectors.
    Detected(Vec<String>),
}

impl From<&str> for Secret {
    fn from(expression: &str) -> Secret {
        Secret::Expression(expression.to_owned())
    }
}

/// Finds the secrets in a text.
#[derive(Debug)]
pub(super) enum Finder {
    /// The whole text is secret if it matches. A `Pattern` captures no groups, so a replacement that refers to groups
    /// comes with the same expression as a `Search`.
    Whole(Pattern, Option<(Search, Template)>),
    /// Each match is secret. There is a template if the replacement refers to groups.
    Within(Search, Option<Template>),
    Detector(CompiledDetector),
}

/// The rule for the labels, attributes and fields with one name.
#[derive(Debug)]
pub(super) struct FieldRule {
    pub(super) name: Name,
    pub(super) in_texts: FieldName,
    pub(super) finders: Vec<Finder>,
}

#[derive(Debug)]
pub(super) struct Rules {
    pub(super) of_line: Vec<Finder>,
    /// These apply to the name of a span or a metric.
    pub(super) of_name: Vec<Finder>,
    pub(super) of_all: Vec<Finder>,
    pub(super) of_fields: Vec<FieldRule>,
    with: Replacement,
    /// Whether the replacement refers to groups, so that it does not hide a whole value.
    pub(super) has_groups: bool,
}

/// What a key of `redact` refers to.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Subject {
    /// The key is `line` or `*`. An expression may match anywhere in the text.
    FreeText,
    /// An expression must match the whole value, and a detector needs less evidence.
    NamedField,
}

/// One reading of a text.
struct Reading<'t> {
    written: &'t [u8],
    /// The bytes that are searched: `written` itself, or a decoded form of it.
    searched: &'t [u8],
    /// Converts a range of `searched` to one of `written`.
    to_written: &'t dyn Fn(Range<usize>) -> Range<usize>,
}

impl Rules {
    pub(super) fn new(secrets: &[(String, Secret)], with: &Replacement, check: &mut StageValidator<'_>) -> Rules {
        let signal = check.signal().signal();
        let mut rules = Rules {
            of_line: Vec::new(),
            of_name: Vec::new(),
            of_all: Vec::new(),
            of_fields: Vec::new(),
            with: with.clone(),
            has_groups: false,
        };
        if secrets.is_empty() {
            check.error("redact", "has no field", "write FIELD: REGEX, such as `line: '\\d{16}'`");
        }
        for (name, secret) in secrets {
            let key = format!("redact.{name}");
            let is_content = ["line", "level", "name"].contains(&name.as_str());
            // The compiler reports a name that the records of this signal do not have.
            if is_content && check.compiler.name(&key, name).is_none() {
                continue;
            }
            if name != EVERYWHERE {
                check.check_name_or_pattern(&key, name);
            }
            let subject = match name.as_str() {
                "line" | EVERYWHERE => Subject::FreeText,
                _ => Subject::NamedField,
            };
            let finders = rules.compile(&key, secret, subject, check);
            match name.as_str() {
                "level" => check.error(&key, "cannot be redacted", "specify `line` or an attribute"),
                "line" => rules.of_line = finders,
                "name" => rules.of_name = finders,
                EVERYWHERE => rules.of_all = finders,
                _ => {
                    let name = Name::attribute(name.strip_prefix(ATTRIBUTE_PREFIX).unwrap_or(name), signal);
                    rules.of_fields.push(FieldRule { in_texts: FieldName::new(name.text()), name, finders });
                }
            }
        }
        if let Replacement::Text(text) = with {
            rules.check_replacement(text, check);
        }
        rules
    }

    fn check_replacement(&self, text: &str, check: &mut StageValidator<'_>) {
        if text.len() > REPLACEMENT_BYTES_MAX || text.contains(['\n', '\r']) {
            let why = format!("is longer than {REPLACEMENT_BYTES_MAX} bytes or contains a line break");
            check.error("redact.with", why, "use a short placeholder, such as `***`");
        }
        let names_group =
            text.split('$').skip(1).any(|after| after.starts_with(|c: char| c.is_ascii_digit() || c == '{'));
        if names_group && !self.has_groups {
            let why = "refers to a group that no expression of this stage has, so it is written as it is";
            check.warning("redact.with", why, "put the part that stays in parentheses, as in '(token=)\\S+'");
        }
    }

    /// Returns the finders for one key.
    fn compile(&mut self, key: &str, secret: &Secret, subject: Subject, check: &mut StageValidator<'_>) -> Vec<Finder> {
        let expression = match secret {
            Secret::Expression(expression) => expression,
            Secret::Detected(names) => return detectors(key, names, subject, check),
        };
        if DETECTORS.iter().any(|detector| detector.name == expression) {
            let help = format!("write `[ {expression} ]` for the detector");
            check.warning(key, format!("is a regular expression that matches the word `{expression}`"), help);
        }

        match self.compile_expression(expression, subject, check.compiler.budget) {
            Ok(finder) => {
                self.has_groups |= matches!(finder, Finder::Within(_, Some(_)) | Finder::Whole(_, Some(_)));
                vec![finder]
            }
            Err(why) => {
                check.compiler.invalid_regex(key, expression, &why);
                Vec::new()
            }
        }
    }

    fn compile_expression(
        &self,
        expression: &str,
        subject: Subject,
        budget: &mut Budget,
    ) -> Result<Finder, PatternError> {
        let template_text = match &self.with {
            Replacement::Text(text) if text.contains('$') => Some(text),
            _ => None,
        };
        if subject == Subject::FreeText {
            let search = Search::new(expression, budget)?;
            let template = template_text.and_then(|text| template_with_groups(text, &search));
            return Ok(Finder::Within(search, template));
        }

        let mut with_groups = None;
        if let Some(text) = template_text
            && let Ok(search) = Search::new(&format!("^(?s:{expression})$"), budget)
            && let Some(template) = template_with_groups(text, &search)
        {
            with_groups = Some((search, template));
        }
        Ok(Finder::Whole(Pattern::new(expression, budget)?, with_groups))
    }

    /// Whether there are only rules for `line`, so that resources, scopes and the labels of files cannot change.
    pub(super) fn are_for_lines(&self) -> bool {
        self.of_name.is_empty() && self.of_all.is_empty() && self.of_fields.is_empty()
    }

    /// Returns what stands for a secret when no groups are known.
    pub(super) fn mask(&self, secret: &[u8]) -> Vec<u8> {
        match &self.with {
            Replacement::Text(_) if self.has_groups => MASK.to_vec(),
            Replacement::Text(text) => text.as_bytes().to_vec(),
            Replacement::Hash(Hasher(hash)) => format!("{:016x}", hash(secret)).into_bytes(),
        }
    }

    /// Applies each finder to the result of the one before. Returns `None` if nothing changes.
    pub(super) fn apply(&self, finders: &[Finder], text: &[u8]) -> Result<Option<Vec<u8>>, TooLarge> {
        let mut edited: Option<Vec<u8>> = None;
        for finder in finders {
            let text = edited.as_deref().unwrap_or(text);
            let edits = self.find_in_text(finder, text)?;
            edited = edits.apply(text).or(edited);
        }
        Ok(edited)
    }

    /// Returns the edits that hide what one finder finds in a text.
    fn find_in_text(&self, finder: &Finder, text: &[u8]) -> Result<Edits, TooLarge> {
        let has_escapes = text.starts_with(b"{");
        let mut edits = self.find_in_readings(finder, text, has_escapes)?;
        // An expression such as `token=\S+` would run on into the next members of an object. So each string is
        // also searched alone, and its matches replace those that begin at the same place.
        if matches!(finder, Finder::Within(..)) && edits.has_quote(text) && is_json(text) {
            edits.prefer(self.find_in_json_strings(finder, text)?)?;
        }
        Ok(edits)
    }

    fn find_in_json_strings(&self, finder: &Finder, json: &[u8]) -> Result<Edits, TooLarge> {
        let has_escapes = true;
        let mut edits = Edits::default();
        for value in string_values(json) {
            edits.add_all(self.find_in_readings(finder, &json[value.clone()], has_escapes)?, value.start)?;
        }
        Ok(edits)
    }

    /// Searches the text as it is written, and then each decoded reading. If it `has_escapes`, as JSON does, a match
    /// that begins within one, such as at the `n` of `\n`, is moved behind it.
    fn find_in_readings(&self, finder: &Finder, text: &[u8], has_escapes: bool) -> Result<Edits, TooLarge> {
        let mut edits = Edits::default();
        let as_written = Reading {
            written: text,
            searched: text,
            to_written: &|range| if has_escapes { skip_partial_escape(text, range) } else { range },
        };
        self.find(finder, &as_written, &mut edits)?;

        // The decoded readings differ in whether a colour code is removed or becomes a space.
        for &colour_handling in readable::readings(text) {
            let origins = std::cell::LazyCell::new(|| Origins::new(text, colour_handling));
            let decoded = readable::read(text, colour_handling);
            let reading = Reading { written: text, searched: &decoded, to_written: &|range| origins.written(range) };
            self.find(finder, &reading, &mut edits)?;
        }
        Ok(edits)
    }

    /// Adds an edit for each secret in one reading of a text.
    fn find(&self, finder: &Finder, reading: &Reading<'_>, edits: &mut Edits) -> Result<(), TooLarge> {
        let searched = reading.searched;
        match finder {
            Finder::Detector(detector) => self.mask_each(detector.find(searched), reading, edits)?,
            Finder::Within(search, None) => self.mask_each(search.matches(searched), reading, edits)?,
            Finder::Within(search, Some(template)) => {
                expand_each(search, template, reading, edits)?;
            }
            Finder::Whole(pattern, with_groups) => {
                if !searched.is_empty() && pattern.is_match(&String::from_utf8_lossy(searched)) {
                    self.replace_whole(with_groups.as_ref(), reading, edits)?;
                }
            }
        }
        Ok(())
    }

    /// Replaces each of these ranges of the searched bytes with its mask.
    fn mask_each(
        &self,
        secrets: impl Iterator<Item = Range<usize>>,
        reading: &Reading<'_>,
        edits: &mut Edits,
    ) -> Result<(), TooLarge> {
        let Reading { written, searched, to_written } = *reading;
        for (count, secret) in secrets.enumerate() {
            if count >= matches_max(written) {
                return Err(TooLarge);
            }
            edits.add(to_written(secret.clone()), self.mask(&searched[secret]))?;
        }
        Ok(())
    }

    /// Replaces a value that has matched the pattern of a [`Finder::Whole`].
    fn replace_whole(
        &self,
        with_groups: Option<&(Search, Template)>,
        reading: &Reading<'_>,
        edits: &mut Edits,
    ) -> Result<(), TooLarge> {
        let whole = 0..reading.written.len();
        let Some((search, template)) = with_groups else { return edits.add(whole, self.mask(reading.searched)) };
        let is_found = expand_each(search, template, reading, edits)?;
        if !is_found {
            // Only a value that is invalid UTF-8 can match the pattern and not the search.
            edits.add(whole, MASK.to_vec())?;
        }
        Ok(())
    }
}

/// Replaces each non-empty match with the template, filled in with its groups. Returns whether there was such a match.
fn expand_each(
    search: &Search,
    template: &Template,
    reading: &Reading<'_>,
    edits: &mut Edits,
) -> Result<bool, TooLarge> {
    let Reading { written, searched, to_written } = *reading;
    let mut is_found = false;
    for (count, groups) in search.all_groups(searched).enumerate() {
        if count >= matches_max(written) {
            return Err(TooLarge);
        }
        if groups.get_match().is_empty() {
            continue;
        }
        let mut with = Vec::new();
        template
            .expand(written, &|number| Some(to_written(groups.get(number)?.range())), &mut with)
            .map_err(|_| TooLarge)?;
        edits.add(to_written(groups.get_match().range()), with)?;
        is_found = true;
    }
    Ok(is_found)
}

/// Moves the start of a range behind the escape in which it lies, unless nothing of the range would remain.
fn skip_partial_escape(text: &[u8], range: Range<usize>) -> Range<usize> {
    let start = after_escape(text, range.start);
    if start < range.end { start..range.end } else { range }
}

/// Returns `None` if the text refers to no group of the expression.
fn template_with_groups(text: &str, search: &Search) -> Option<Template> {
    // A `$` that names no group stays as text.
    let is_lenient = true;
    let template = Template::new(text.as_bytes(), search, is_lenient);
    if template.has_groups() { Some(template) } else { None }
}

fn detectors(key: &str, names: &[String], subject: Subject, check: &mut StageValidator<'_>) -> Vec<Finder> {
    let known = format!("use {}", DETECTORS.each_ref().map(|detector| detector.name).join(", "));
    if names.is_empty() {
        check.error(key, "names no detector", &known);
    }
    let is_named = subject == Subject::NamedField;
    let mut finders = Vec::new();
    for name in names {
        let detector = DETECTORS.iter().find(|detector| detector.name == name);
        match detector.map(|detector| CompiledDetector::new(detector, is_named, check.compiler.budget)) {
            Some(Ok(detector)) => finders.push(Finder::Detector(detector)),
            Some(Err(why)) => check.compiler.invalid_regex(key, name, &why),
            None => check.error(key, format!("names the unknown detector `{name:.60}`"), &known),
        }
    }
    finders
}
