//! Finds the places where a field with a given name is written in a text.
//!
//! A key is recognised by what surrounds it, as in `"name": value` or `name=value`. That also works for JSON after a
//! prefix, within a string or cut off, and for logfmt and URLs. [`printed`] has further forms. Paths in JSON and the
//! groups of an expression are found by the parsers that the record has passed. All of it takes linear time.
//!
//! A value without quotes has no certain end, so one key may have several places, which are called its readings. In
//! `password=two words`, the likely reading is `two`, and the longest is `two words`.

use super::names::NamePattern;
use super::readable::{self, Colours, Origins, colour_len};
use super::{longest, printed};
use logs::json;
use logs::parse::Parser;
use memchr::memmem::Finder;
use std::ops::Range;

/// The maximum length of a colour code that is recognised in front of a key.
const COLOUR_BYTES_MAX: usize = 24;
/// The maximum distance that is scanned around a key, such as for the name of its group in `db.password`.
const GROUP_BYTES_MAX: usize = 128;
/// The maximum number of dotted parts of a name.
const KEYS_MAX: usize = 16;
/// The longest readings may overlap until together they are this many times as long as their text.
const OVERLAPS_MAX: usize = 8;
/// Go writes `&` like this in JSON.
const AMPERSAND: &[u8] = b"\\u0026";

#[derive(Clone, Debug)]
pub(crate) struct Place {
    /// The key with its value, or only the value if the text has no key for it.
    pub(crate) member: Range<usize>,
    /// The value, without any quotes.
    pub(crate) value: Range<usize>,
    pub(crate) syntax: Syntax,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Syntax {
    /// A member of an object. A value that is not a string has the number of backslashes that a quote needs there.
    Json { unquoted: Option<usize> },
    /// `name=value`, which is a part of a message if it stands within quotes.
    Pair { is_in_string: bool },
    /// A field of a format that has no keys.
    Bare,
    /// One of the forms of [`printed`], which are parts of a message.
    Printed,
    /// The [`longest`] reading of a value, with the length of the likeliest one.
    Longest { likely_len: usize },
}

/// A name that is prepared for many texts.
#[derive(Clone, Debug)]
pub(crate) struct FieldName {
    pub(crate) pattern: NamePattern,
    /// Finds the last part of the name in a text in lower case. That may be the key in nested JSON.
    last_key: Finder<'static>,
}

impl FieldName {
    pub(crate) fn new(name: &str) -> FieldName {
        let pattern = NamePattern::new(name);
        let literal = pattern.literal();
        let last_key = literal.rsplit(|byte| b"._".contains(byte)).next().filter(|key| !key.is_empty());
        let last_key = last_key.unwrap_or(literal);
        FieldName { last_key: Finder::new(last_key).into_owned(), pattern }
    }

    /// Returns the places in a text. They may overlap.
    pub(crate) fn places(&self, text: &[u8], parsers: Parsers<'_>) -> Vec<Place> {
        let lower = text.to_ascii_lowercase();
        let has_key = !self.last_key.needle().is_empty() && self.last_key.find(&lower).is_some();
        let mut places = if has_key { self.written_places(text, &lower) } else { Vec::new() };
        // The text may have escapes or colour codes, which can hide what surrounds a key.
        if has_key && !readable::readings(text).is_empty() {
            places.extend(self.hidden_places(text, &places));
        }

        self.add_parsed_places(text, has_key, parsers, &mut places);
        places
    }

    /// Adds the places that only a parser finds. `has_key` says that the last part of the name occurs in the text.
    fn add_parsed_places(&self, text: &[u8], has_key: bool, parsers: Parsers<'_>, places: &mut Vec<Place>) {
        let mut add = |path: &[u8], value: json::Value<'_>| {
            if self.is_end_of_path(path) {
                places.push(place_of_parsed(text, value));
            }
        };
        // Only parsing the JSON finds a dotted name in nested objects, or a key that is written with escapes.
        let is_dotted = self.pattern.literal().len() > self.last_key.needle().len();
        if has_key && is_dotted || memchr::memmem::find(text, b"\\u00").is_some() {
            logs::parse::visit_json(&text[memchr::memchr(b'{', text).unwrap_or(0)..], &mut add);
        }
        // Keys of JSON and logfmt have already been found, so this asks for the formats without keys.
        let only_bare = true;
        parsers.visit(text, only_bare, &mut add);
    }

    /// Whether a dotted path ends with this name, with or without the indexes of its arrays.
    fn is_end_of_path(&self, path: &[u8]) -> bool {
        if self.matches_last_keys(path) {
            return true;
        }
        let ends_with_key = path.last().is_some_and(|byte| !byte.is_ascii_digit());
        if !ends_with_key || !path.iter().any(u8::is_ascii_digit) {
            return false;
        }
        // `users.0.password` is also tried as `users.password`.
        let keys = path.split(|byte| *byte == b'.').filter(|key| !key.iter().all(u8::is_ascii_digit));
        self.matches_last_keys(&keys.collect::<Vec<_>>().join(&b'.'))
    }

    /// Whether the name matches a whole path, or what follows one of its dots.
    fn matches_last_keys(&self, path: &[u8]) -> bool {
        let mut starts = memchr::memrchr_iter(b'.', path).take(KEYS_MAX).map(|dot| dot + 1).chain([0]);
        starts.any(|start| self.pattern.matches(&path[start..]))
    }

    /// Returns the key of which `found` is the part that [`FieldName::last_key`] finds.
    fn key_at(&self, text: &[u8], found: Range<usize>) -> Option<Range<usize>> {
        if !self.pattern.has_wildcard() {
            let start = found.end.checked_sub(self.pattern.literal().len())?;
            return self.pattern.matches(&text[start..found.end]).then_some(start..found.end);
        }

        let is_of_key = |byte: &&u8| byte.is_ascii_alphanumeric() || b"_.-".contains(byte);
        let start = found.start - text[..found.start].iter().rev().take(GROUP_BYTES_MAX).take_while(is_of_key).count();
        let end = found.end + text[found.end..].iter().take(GROUP_BYTES_MAX).take_while(is_of_key).count();

        // The key may follow an escape such as `\n`, the dashes of a flag, or the name of its group.
        let is_start = |at: &usize| *at == start || b".-".contains(&text[at - 1]) || text[..*at - 1].ends_with(b"\\");
        (start..=found.start).filter(is_start).map(|at| at..end).find(|key| self.pattern.matches(&text[key.clone()]))
    }

    /// Returns the places at which the key and what surrounds it are written without escapes, in their order.
    fn written_places(&self, text: &[u8], lower: &[u8]) -> Vec<Place> {
        let mut places = Vec::new();
        let mut search_from = 0;
        let mut quotes = QuoteCounter::default();
        let mut printed_value_end = 0;
        let mut bytes_left = OVERLAPS_MAX * text.len();

        while let Some(start) = self.last_key.find(&lower[search_from..]).map(|found| search_from + found) {
            let end = start + self.last_key.needle().len();
            quotes.advance(text, end);
            let is_in_string = quotes.is_in_string;
            let Some(key) = self.key_at(text, start..end) else {
                search_from = end;
                continue;
            };
            search_from = key.end;
            let first_of_key = places.len();

            // Add the likely reading.
            if let Some(place) = place_at_key(text, key.clone(), is_in_string) {
                search_from = place.member.end;
                push_with_whole_member(&mut places, text, place);
            } else if key.start >= printed_value_end
                && let Some(place) = printed_place(text, key.clone(), is_in_string)
            {
                // The end of a printed value is a guess, so the search for keys of JSON or logfmt continues within it.
                printed_value_end = place.value.end;
                places.push(place);
            }

            // Add the longest reading too, if it reaches further.
            let key = longest::Key { text, place: key, is_in_string };
            if let Some(value) = key.longest_value(&mut bytes_left)
                && let Some(longer) = longer_place(&key, value, places[first_of_key..].last())
            {
                places.push(longer);
            }
        }
        places
    }

    /// Returns the places besides those that are `known` which appear when escapes and colour codes are read.
    fn hidden_places(&self, text: &[u8], known: &[Place]) -> Vec<Place> {
        let origins = std::cell::LazyCell::new(|| Origins::new(text, Colours::Removed));
        let mut is_known = vec![false; text.len()];
        // A rule may not match a longest reading, so a key within one is still needed.
        for Place { member, value, syntax } in known {
            let end = if let Syntax::Longest { likely_len } = syntax { value.start + likely_len } else { member.end };
            is_known[member.start..end].fill(true);
        }

        let read = readable::read(text, Colours::Removed);
        let places = self.written_places(&read, &read.to_ascii_lowercase());
        let filled = places.into_iter().filter(|place| !place.value.is_empty());
        filled.map(|place| as_written(place, &origins)).filter(|place| !is_known[place.value.start]).collect()
    }
}

/// Counts the unescaped double quotes of a text from left to right.
#[derive(Default)]
struct QuoteCounter {
    position: usize,
    /// Whether an odd number of them precedes the position.
    is_in_string: bool,
}

impl QuoteCounter {
    fn advance(&mut self, text: &[u8], to: usize) {
        let from = self.position;
        let quotes = memchr::memchr_iter(b'"', &text[from..to]).filter(|at| !is_escaped(text, from + at));
        self.is_in_string ^= quotes.count() % 2 == 1;
        self.position = to;
    }
}

/// Returns the place if the key has a value in one of the forms of [`printed`].
fn printed_place(text: &[u8], key: Range<usize>, is_in_string: bool) -> Option<Place> {
    if !begins_word(text, key.start) {
        return None;
    }
    let value = printed::value(text, key.clone(), is_in_string)?;
    Some(Place { member: key.start..value.end, value, syntax: Syntax::Printed })
}

/// Converts a place in the decoded text to the place of its value in the original text.
fn as_written(place: Place, origins: &Origins) -> Place {
    let value = origins.written(place.value.clone());
    let syntax = match place.syntax {
        Syntax::Json { .. } | Syntax::Pair { .. } => Syntax::Bare,
        Syntax::Longest { likely_len } => {
            Syntax::Longest { likely_len: origins.written(place.value.start..place.value.start + likely_len).len() }
        }
        other => other,
    };
    Place { member: value.clone(), value, syntax }
}

/// Returns the place of the longest reading, unless the likely one covers it.
fn longer_place(key: &longest::Key<'_>, value: Range<usize>, likely: Option<&Place>) -> Option<Place> {
    if value.is_empty() || likely.is_some_and(|likely| value.end <= likely.value.end) {
        return None;
    }

    let first_word_len = memchr::memchr(b' ', &key.text[value.clone()]).unwrap_or(value.len());
    let is_quoted = b"\"'".contains(&key.text[value.start - 1]);
    let likely_len = match likely.map(|likely| likely.value.end.saturating_sub(value.start)) {
        // The first word of a header is only its scheme, or one of its cookies.
        Some(len @ 1..) if !key.is_header() || len > first_word_len => len,
        _ if key.is_header() || is_quoted => value.len(),
        _ => first_word_len,
    };
    Some(Place { member: key.place.start..value.end, value, syntax: Syntax::Longest { likely_len } })
}

/// Whether a key of metadata is that of a syslog parameter with this name, which is stored as `sd_ID_NAME`.
pub(crate) fn is_of_structured_data(key: &[u8], name: &str) -> bool {
    key.strip_prefix(b"sd_").and_then(|key| key.strip_suffix(name.as_bytes())).is_some_and(|id| id.ends_with(b"_"))
}

/// The parsers that may have read a record.
#[derive(Clone, Copy, Default)]
pub(crate) struct Parsers<'p> {
    pub(crate) of_source: Option<&'p Parser>,
    pub(crate) of_stages: &'p [Parser],
}

impl Parsers<'_> {
    pub(crate) fn is_empty(self) -> bool {
        self.of_source.is_none_or(|parser| !parser.reads_fields()) && self.of_stages.is_empty()
    }

    /// Visits the fields that they read, as parts of `text`. With `only_bare`, JSON and logfmt are skipped.
    pub(crate) fn visit<'t>(self, text: &'t [u8], only_bare: bool, visit: &mut dyn FnMut(&[u8], json::Value<'t>)) {
        // A parser with a `source` reads a field that another parser has found, instead of the line.
        let reads_within_fields = self.of_stages.iter().any(|parser| parser.settings().source.is_some());
        let only_bare = only_bare && !reads_within_fields;

        let all = self.of_source.into_iter().chain(self.of_stages);
        for parser in all.filter(|parser| parser.settings().source.is_none()) {
            parser.visit(text, only_bare, &mut |path, value| {
                visit(path, value);
                self.visit_within_field(path, value, visit);
            });
        }
    }

    /// Visits what the parsers whose `source` is this path read out of its value.
    fn visit_within_field<'t>(
        self,
        path: &[u8],
        value: json::Value<'t>,
        visit: &mut dyn FnMut(&[u8], json::Value<'t>),
    ) {
        let only_bare = false;
        for parser in self.of_stages {
            if parser.settings().source.as_deref().map(str::as_bytes) == Some(path) {
                parser.visit(value.raw(), only_bare, visit);
            }
        }
    }
}

/// Returns the place of a value that a parser has found, with the key in front of it if there is one.
fn place_of_parsed(text: &[u8], value: json::Value<'_>) -> Place {
    // The value is a slice of `text`, so its address gives its offset.
    let start = value.raw().as_ptr().addr() - text.as_ptr().addr();
    let value = start..start + value.raw().len();
    let is_quoted = text[..start].ends_with(b"\"") && text[value.end..].starts_with(b"\"");
    let before = text[..start - usize::from(is_quoted)].trim_ascii_end();
    let key_start = match before.strip_suffix(b":").and_then(|key| key.trim_ascii_end().strip_suffix(b"\"")) {
        Some(key) => memchr::memrchr_iter(b'"', key).find(|at| !key[..*at].ends_with(b"\\")),
        None => None,
    };
    match key_start {
        Some(start) => Place {
            member: start..value.end + usize::from(is_quoted),
            value,
            syntax: Syntax::Json { unquoted: (!is_quoted).then_some(0) },
        },
        None => Place { member: value.clone(), value, syntax: Syntax::Bare },
    }
}

fn backslashes_at_end(text: &[u8]) -> usize {
    text.iter().rev().take_while(|byte| **byte == b'\\').count()
}

pub(super) fn is_escaped(text: &[u8], at: usize) -> bool {
    backslashes_at_end(&text[..at]) % 2 == 1
}

pub(super) fn skip_colours(text: &[u8], mut at: usize) -> usize {
    while let len @ 1.. = colour_len(&text[at..]) {
        at += len;
    }
    at
}

/// Returns the quote at the start of a text, with the number of backslashes before it.
pub(super) fn quote_at(text: &[u8]) -> Option<(u8, usize)> {
    let backslashes = text.iter().take(16).take_while(|byte| **byte == b'\\').count();
    text.get(backslashes).filter(|quote| b"\"'".contains(quote)).map(|quote| (*quote, backslashes))
}

pub(super) fn begins_word(text: &[u8], at: usize) -> bool {
    let before = &text[..at];
    let is_in_word = before.last().is_some_and(|byte| byte.is_ascii_alphanumeric() || b"_-@/".contains(byte));
    let follows_colour =
        || (2..=COLOUR_BYTES_MAX.min(before.len())).any(|len| colour_len(&before[before.len() - len..]) == len);
    let follows_escape = matches!(before, [.., b'\\', b'n' | b't' | b'r']) || before.ends_with(AMPERSAND);

    !is_in_word || follows_escape || before.ends_with(b"--") || follows_colour()
}

pub(super) fn is_in_url(before_key: &[u8]) -> bool {
    before_key.ends_with(b"?") || before_key.ends_with(b"&") || before_key.ends_with(AMPERSAND)
}

/// Returns the end of a value in a connection string such as `Server=db;Password=two words;`.
pub(super) fn connection_value_end(text: &[u8], key_start: usize, value_start: usize) -> Option<usize> {
    if !text[..key_start].ends_with(b";") {
        return None;
    }
    let length = text[value_start..].iter().take(GROUP_BYTES_MAX).position(|byte| b";\n".contains(byte))?;

    // A semicolon within a password is followed by no key.
    let rest = &text[value_start + length..];
    let next_word = rest[1..].iter().take(GROUP_BYTES_MAX).find(|byte| !byte.is_ascii_alphabetic() && **byte != b' ');
    let is_last = rest.get(1).is_none_or(|byte| !byte.is_ascii_graphic() || b"\"'".contains(byte));
    (rest[0] == b';' && (is_last || next_word == Some(&b'='))).then_some(value_start + length)
}

/// Whether a key is that of a property in PHP's `var_dump`, such as `["password":"User":private]`.
fn has_visibility(after_key: &[u8]) -> bool {
    let end = after_key.iter().take(GROUP_BYTES_MAX).position(|byte| *byte == b']').unwrap_or(0);
    after_key[..end].ends_with(b":private") || after_key[..end].ends_with(b":protected")
}

/// Returns the place if the text at `key` is a key with a value.
fn place_at_key(text: &[u8], key: Range<usize>, is_in_string: bool) -> Option<Place> {
    match quote_at(&text[key.end..]) {
        Some((quote, backslashes)) if text[..key.start].ends_with(&[quote]) => {
            json_member(text, key, quote, backslashes)
        }
        _ => pair(text, key, is_in_string),
    }
}

/// Reads `"key": value` or `'key' => value`. Within a string, each quote has this number of `backslashes` before it.
fn json_member(text: &[u8], key: Range<usize>, quote: u8, backslashes: usize) -> Option<Place> {
    let start = (key.start - 1).checked_sub(backslashes)?;
    let rest = text[key.end + backslashes + 1..].trim_ascii_start();
    if text[..start].ends_with(b"[") && has_visibility(rest) {
        return None;
    }
    let rest = rest.strip_prefix(b":").or_else(|| rest.strip_prefix(b"=>"))?;
    if quote != b'"' && backslashes > 0 {
        return None;
    }

    let at = text.len() - rest.trim_ascii_start().len();
    if let Some((value, end)) = quoted(text, at).map(|first| printed::continued(text, first)) {
        return Some(Place { member: start..end, value, syntax: Syntax::Json { unquoted: None } });
    }
    let value = at..at + unquoted_len(&text[at..], backslashes);
    Some(Place { member: start..value.end, value, syntax: Syntax::Json { unquoted: Some(backslashes) } })
}

/// Reads `key=value` or `key="value"`.
fn pair(text: &[u8], key: Range<usize>, is_in_string: bool) -> Option<Place> {
    let before = &text[..key.start];
    let equals = skip_colours(text, key.end);
    if text.get(equals) != Some(&b'=') || text.get(equals + 1) == Some(&b'>') || !begins_word(text, key.start) {
        return None;
    }

    let at = skip_colours(text, equals + 1);
    let (value, end) = match quoted(text, at) {
        Some((value, end)) if !is_end_of_string(text, value.start, is_in_string) => (value, end),
        _ => {
            let end = unquoted_pair_end(text, key.start, at, is_in_string);
            (at..end, end)
        }
    };

    // In logfmt, the keys of a group have its name and a dot before them.
    let is_of_group = |byte: &&u8| before.ends_with(b".") && (byte.is_ascii_alphanumeric() || b"_.-".contains(byte));
    let start = key.start - before.iter().rev().take(GROUP_BYTES_MAX).take_while(is_of_group).count();
    Some(Place { member: start..end, value, syntax: Syntax::Pair { is_in_string } })
}

/// Returns the end of a value without quotes in logfmt, a URL or a connection string.
fn unquoted_pair_end(text: &[u8], key_start: usize, value_start: usize, is_in_string: bool) -> usize {
    let is_in_url = is_in_url(&text[..key_start]);
    let semicolon = connection_value_end(text, key_start, value_start);
    for at in value_start..text.len() {
        let rest = &text[at..];
        let is_separator = semicolon.map_or(rest[0] <= b' ', |semicolon| at == semicolon);
        if is_separator
            || is_in_url && (b"&#\"".contains(&rest[0]) || rest.starts_with(AMPERSAND))
            || rest[0] == b'"' && is_end_of_string(text, at + 1, is_in_string)
            || colour_len(rest) > 0
        {
            return at;
        }
    }
    text.len()
}

/// A value of logfmt is one word, but one that Java prints reaches to the next key. A rule is tried on both readings.
fn push_with_whole_member(places: &mut Vec<Place>, text: &[u8], mut place: Place) {
    let printed_end = match place.syntax {
        // The two ends are equal if the value has no closing quote.
        Syntax::Pair { is_in_string } if place.member.end == place.value.end => {
            printed::member_end(text, place.member.start, place.value.start, is_in_string)
        }
        _ => None,
    };

    let end = printed_end.unwrap_or(place.value.end);
    if end > place.value.end {
        let longer = Place { member: place.member.start..end, value: place.value.start..end, syntax: Syntax::Printed };
        places.extend([place, longer]);
    } else {
        // The printed value may be shorter than the word, as in `User[name=bob]`.
        place.value.end = end;
        places.push(place);
    }
}

/// Whether the quote before this position ends a string of the JSON or the logfmt around it.
fn is_end_of_string(text: &[u8], after_quote: usize, is_in_string: bool) -> bool {
    let follows = match text[after_quote..] {
        [] => is_in_string || text.starts_with(b"{"),
        [b',' | b'}' | b']', ..] => text.starts_with(b"{"),
        [b' ', ..] => is_in_string,
        _ => false,
    };
    follows && !is_escaped(text, after_quote - 1)
}

/// Returns the content of the string that begins at `at`, and its end. One that is cut off ends with the text.
pub(super) fn quoted(text: &[u8], at: usize) -> Option<(Range<usize>, usize)> {
    let (quote, backslashes) = quote_at(&text[at..])?;
    let start = at + backslashes + 1;
    // Each level of quoting doubles the backslashes, and adds one before a quote. So a string that opens with
    // `"` closes at a quote after 0, 2, 4, ... backslashes, and one that opens with `\"` at a quote
    // after 1, 5, 9, ... backslashes.
    let is_closing = |end: &usize| backslashes_at_end(&text[start..*end]) % (2 * backslashes + 2) == backslashes;
    let end = memchr::memchr_iter(quote, &text[start..]).map(|end| start + end).find(is_closing);
    Some(end.map_or((start..text.len(), text.len()), |end| (start..end - backslashes, end + 1)))
}

/// Returns the length of the number, the literal, the object or the array at the start of a text.
pub(super) fn unquoted_len(text: &[u8], backslashes: usize) -> usize {
    let mut depth = 0_usize;
    let mut at = 0;
    while let Some(byte) = text.get(at) {
        match byte {
            b'{' | b'[' => depth += 1,
            // Go writes the type of a list before it, as in `[]string{"a"}`.
            b']' if at == 1 && text.get(2).is_some_and(u8::is_ascii_lowercase) => depth = 0,
            b'}' | b']' if depth == 1 => return at + 1,
            b'}' | b']' if depth > 1 => depth -= 1,
            b',' | b'}' | b']' | b'\\' | b'"' | ..=b' ' if depth == 0 => return at,
            _ if quote_at(&text[at..]).is_some_and(|(_, found)| found == backslashes) => {
                at = quoted(text, at).map_or(at, |(_, end)| end - 1)
            }
            _ => {}
        }
        at += 1;
    }
    text.len()
}
