//! Compiles the keys of `redact`, and applies one of them to one text.
//!
//! A text is searched in several readings: as it is written, and with its escapes and colour codes decoded.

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
            let is_anywhere = ["line", EVERYWHERE].contains(&name.as_str());
            let finders = rules.compile(&key, secret, is_anywhere, check);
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

    /// Returns the finders for one key. Unless `is_anywhere` is set, an expression must match the whole value.
    fn compile(
        &mut self,
        key: &str,
        secret: &Secret,
        is_anywhere: bool,
        check: &mut StageValidator<'_>,
    ) -> Vec<Finder> {
        let expression = match secret {
            Secret::Expression(expression) => expression,
            Secret::Detected(names) => return detectors(key, names, !is_anywhere, check),
        };
        if DETECTORS.iter().any(|detector| detector.name == expression) {
            let help = format!("write `[ {expression} ]` for the detector");
            check.warning(key, format!("is a regular expression that matches the word `{expression}`"), help);
        }

        match self.compile_expression(expression, is_anywhere, check.compiler.budget) {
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
        is_anywhere: bool,
        budget: &mut Budget,
    ) -> Result<Finder, PatternError> {
        let template_text = match &self.with {
            Replacement::Text(text) if text.contains('$') => Some(text),
            _ => None,
        };
        if is_anywhere {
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
            let mut edits = self.find_in_readings(finder, text, text.starts_with(b"{"))?;
            // An expression such as `token=\S+` would run on into the next members of an object. So each string is
            // also searched alone, and its matches replace those that begin at the same place.
            if matches!(finder, Finder::Within(..)) && edits.has_quote(text) && is_json(text) {
                let mut of_values = Edits::default();
                for value in string_values(text) {
                    of_values.add_all(self.find_in_readings(finder, &text[value.clone()], true)?, value.start)?;
                }
                edits.prefer(of_values)?;
            }
            edited = edits.apply(text).or(edited);
        }
        Ok(edited)
    }

    /// Searches the text as it is written, and then each decoded reading. If it `has_escapes`, as JSON does, a match
    /// that begins within one, such as at the `n` of `\n`, is moved behind it.
    fn find_in_readings(&self, finder: &Finder, text: &[u8], has_escapes: bool) -> Result<Edits, TooLarge> {
        let mut edits = Edits::default();
        let as_written = |range: Range<usize>| {
            let start = if has_escapes { after_escape(text, range.start) } else { range.start };
            if start < range.end { start..range.end } else { range }
        };
        self.find(finder, text, text, &as_written, &mut edits)?;
        for colours in readable::readings(text) {
            let origins = std::cell::LazyCell::new(|| Origins::new(text, *colours));
            self.find(finder, &readable::read(text, *colours), text, &|range| origins.written(range), &mut edits)?;
        }
        Ok(edits)
    }

    /// Adds the secrets in one reading of a text. `written` maps a place in that reading to the text.
    fn find(
        &self,
        finder: &Finder,
        reading: &[u8],
        text: &[u8],
        written: &dyn Fn(Range<usize>) -> Range<usize>,
        edits: &mut Edits,
    ) -> Result<(), TooLarge> {
        let mut mask_all = |places: &mut dyn Iterator<Item = Range<usize>>| {
            for (count, place) in places.enumerate() {
                if count >= matches_max(text) {
                    return Err(TooLarge);
                }
                edits.add(written(place.clone()), self.mask(&reading[place]))?;
            }
            Ok(())
        };
        let (search, template) = match finder {
            Finder::Whole(pattern, _) if reading.is_empty() || !pattern.is_match(&String::from_utf8_lossy(reading)) => {
                return Ok(());
            }
            Finder::Whole(_, None) => return edits.add(0..text.len(), self.mask(reading)),
            Finder::Within(search, None) => return mask_all(&mut search.matches(reading)),
            Finder::Detector(detector) => return mask_all(&mut detector.find(reading)),
            Finder::Whole(_, Some((search, template))) | Finder::Within(search, Some(template)) => (search, template),
        };

        // The replacement refers to groups, so it is expanded for each match.
        let mut is_found = false;
        for (count, groups) in search.all_groups(reading).enumerate() {
            if count >= matches_max(text) {
                return Err(TooLarge);
            }
            if groups.get_match().is_empty() {
                continue;
            }
            let mut with = Vec::new();
            template
                .expand(text, &|number| Some(written(groups.get(number)?.range())), &mut with)
                .map_err(|_| TooLarge)?;
            edits.add(written(groups.get_match().range()), with)?;
            is_found = true;
        }
        // Only a whole value that is invalid UTF-8 can match the pattern and not the search.
        if is_found || matches!(finder, Finder::Within(..)) { Ok(()) } else { edits.add(0..text.len(), MASK.to_vec()) }
    }
}

/// Returns `None` if the text refers to no group of the expression.
fn template_with_groups(text: &str, search: &Search) -> Option<Template> {
    // A `$` that names no group stays as text.
    let is_lenient = true;
    let template = Template::new(text.as_bytes(), search, is_lenient);
    if template.has_groups() { Some(template) } else { None }
}

fn detectors(key: &str, names: &[String], is_named: bool, check: &mut StageValidator<'_>) -> Vec<Finder> {
    let known = format!("use {}", DETECTORS.each_ref().map(|detector| detector.name).join(", "));
    if names.is_empty() {
        check.error(key, "names no detector", &known);
    }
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
