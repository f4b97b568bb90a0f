//! The functions that match and replace regular expressions and glob patterns.

use super::call::Arguments;
use super::conversions::as_string;
use super::editors::{ANY_TARGET, Edited, MAP_TARGET, map_values};
use super::{ANY, Call, Function, Kind, Parameter, Prepared, TEXT, converter, editor, optional, required, target};
use crate::arena::append;
use crate::value::MapBuilder;
use crate::{Fault, Type, Value};
use model::pattern::Search;
use std::ops::Range;

const GLOB: Parameter = required("pattern", Kind::Glob);
const REGEX: Parameter = required("regex_pattern", Kind::Regex);
const REPLACEMENT: Parameter = required("replacement", TEXT);
const FUNCTION: Parameter = optional("function", Kind::Function);
const FORMAT: Parameter = optional("replacement_format", TEXT);

pub(super) const FUNCTIONS: &[Function] = &[
    editor("replace_all_matches", &[MAP_TARGET, GLOB, REPLACEMENT, FUNCTION, FORMAT], |call| {
        let glob = call.regex(1)?;
        let replacement = Value::Text(finished(call, 3, call.text(2)?)?);
        map_values(call, |value| Ok(matches!(value, Value::Text(text) if glob.is_match(text)).then_some(replacement)))
    }),
    editor(
        "replace_all_patterns",
        &[MAP_TARGET, required("mode", Kind::Choice(&["key", "value"])), REGEX, REPLACEMENT, FUNCTION, FORMAT],
        replace_all_patterns,
    ),
    editor("replace_match", &[ANY_TARGET, GLOB, REPLACEMENT, FUNCTION, FORMAT], |call| {
        let glob = call.regex(1)?;
        let value = call.value(0)?;
        let replacement = Value::Text(finished(call, 3, call.text(2)?)?);
        Ok(matches!(value, Value::Text(text) if glob.is_match(text)).then_some(replacement))
    }),
    editor("replace_pattern", &[ANY_TARGET, REGEX, REPLACEMENT, FUNCTION, FORMAT], |call| {
        let Value::Text(text) = call.value(0)? else { return Ok(None) };
        Ok(replaced(call, &*call.regex(1)?, 2, text)?.map(Value::Text))
    }),
    converter("ExtractPatterns", &[target(TEXT), required("pattern", Kind::Regex)], Type::Map, extract_patterns)
        .checked(check_groups),
    converter("IsMatch", &[target(ANY), required("pattern", Kind::Regex)], Type::Bool, |call| {
        let regex = call.regex(1)?;
        Ok(Value::Bool(as_string(call.value(0)?, call.arena)?.is_some_and(|text| regex.is_match(text))))
    }),
];

fn check_groups(call: &Call) -> Result<(), &'static str> {
    match call.prepared(1) {
        Some(Prepared::Regex(regex)) if regex.group_names().next().is_none() => {
            Err("the pattern has no named group, such as `(?P<name>...)`")
        }
        _ => Ok(()),
    }
}

fn extract_patterns<'a>(call: &Arguments<'_, 'a>) -> Result<Value<'a>, Fault> {
    let text = call.text(0)?;
    let regex = call.regex(1)?;
    let mut map = MapBuilder::new(call.arena);
    if let Some(groups) = regex.all_groups(text).next() {
        for (number, name) in regex.numbered_names() {
            let value = groups.get(number).map_or(&[][..], |group| group.as_bytes());
            map.put(call.arena.copy(name.as_bytes())?, Value::Text(value))?;
        }
    }
    Ok(map.finish())
}

fn replace_all_patterns<'a>(call: &Arguments<'_, 'a>) -> Edited<'a> {
    let regex = call.regex(2)?;
    if call.text(1)? == b"value" {
        return map_values(call, |value| match value {
            Value::Text(text) => Ok(replaced(call, &regex, 3, text)?.map(Value::Text)),
            _ => Ok(None),
        });
    }
    let mut renamed = MapBuilder::new(call.arena);
    let mut has_changed = false;
    for (key, value) in call.pairs(0)? {
        let new = replaced(call, &regex, 3, key)?;
        has_changed |= new.is_some();
        renamed.put(new.unwrap_or(key), *value)?;
    }
    Ok(has_changed.then(|| renamed.finish()))
}

/// Applies the optional converter at `function`, and then the format in the argument after it.
fn finished<'a>(call: &Arguments<'_, 'a>, function: usize, replacement: &'a [u8]) -> Result<&'a [u8], Fault> {
    let converted = call.apply(function, replacement)?;
    if !call.has(function) || !call.has(function + 1) {
        return Ok(converted);
    }
    match call.text(function + 1)?.split(|byte| *byte == b'%').collect::<Vec<_>>()[..] {
        [before, [b's', after @ ..]] => call.arena.copy(&[before, converted, after].concat()),
        _ => Err(Fault::Invalid("the format must contain `%s` once, and no other `%`")),
    }
}

/// Returns the number of matches that may be searched in a text. An expression such as `a.*b|a` reads the rest of the
/// text for each match, so finding all of them could take quadratic time.
pub fn matches_max(text: &[u8]) -> usize {
    (1 << 31) / text.len().max(1)
}

/// Replaces each match with the argument at `replacement`. Returns `None` if there is none.
fn replaced<'a>(
    call: &Arguments<'_, 'a>,
    regex: &Search,
    replacement: usize,
    text: &'a [u8],
) -> Result<Option<&'a [u8]>, Fault> {
    if !regex.is_match(text) {
        return Ok(None);
    }
    let template = Template::new(call.text(replacement)?, regex, false);
    let mut out = Vec::with_capacity(text.len());
    let mut copied = 0;
    for (count, groups) in regex.all_groups(text).enumerate() {
        if count >= matches_max(text) {
            return Err(Fault::TooLarge);
        }
        let whole = groups.get_match().range();
        append(&mut out, &text[copied..whole.start])?;
        let start = out.len();
        template.expand(text, &|number| Some(groups.get(number)?.range()), &mut out)?;
        if call.has(replacement + 1) {
            let expanded = call.arena.copy(&out.split_off(start))?;
            append(&mut out, finished(call, replacement + 1, expanded)?)?;
        }
        copied = whole.end;
    }
    append(&mut out, &text[copied..])?;
    call.arena.copy(&out).map(Some)
}

/// A replacement in which `$1`, `${1}`, `$name` and `${name}` stand for the groups of an expression.
#[derive(Clone, Debug)]
pub struct Template(Vec<Piece>);

#[derive(Clone, Debug)]
enum Piece {
    Text(Vec<u8>),
    Group(usize),
}

impl Template {
    /// The advice for a [`Template::mistake`].
    pub const HELP: &str = "write `$1` or `$name` for a group, `${1}_x` if a word follows it, and `$$` for a `$`";

    /// In a template that `is_lenient`, a `$` that names no group is text, and a number ends at its last digit.
    /// Otherwise the rules are Go's: a group that does not exist is empty, and `$$` is `$`.
    pub fn new(mut text: &[u8], regex: &Search, is_lenient: bool) -> Template {
        let mut pieces = Vec::new();
        while let Some(at) = memchr::memchr(b'$', text) {
            pieces.push(Piece::Text(text[..at].to_vec()));
            text = &text[at + 1..];
            let (name, len) = group_name(text, is_lenient);
            let number = group_number(name, regex);
            if name.is_empty() || is_lenient && number.is_none() {
                pieces.push(Piece::Text(b"$".to_vec()));
                text = text.strip_prefix(b"$").filter(|_| !is_lenient).unwrap_or(text);
            } else {
                pieces.extend(number.map(Piece::Group));
                text = &text[len..];
            }
        }
        pieces.push(Piece::Text(text.to_vec()));
        Template(pieces)
    }

    /// Returns the first reference that inserts no group by Go's rules, and what it does instead.
    pub fn mistake<'t>(mut text: &'t [u8], regex: &Search) -> Option<(&'t str, &'static str)> {
        loop {
            text = match text {
                [] => return None,
                [b'$', b'$', rest @ ..] => rest,
                [b'\\', digit @ b'1'..=b'9', ..] if usize::from(digit - b'0') < regex.group_count() => {
                    return Some((str::from_utf8(&text[..2]).ok()?, "is copied as text, and inserts no group"));
                }
                [b'$', rest @ ..] => {
                    let (name, len) = group_name(rest, false);
                    if !name.is_empty() && group_number(name, regex).is_none() {
                        let effect = "is always empty, because the regular expression has no such group";
                        return Some((str::from_utf8(&text[..=len]).ok()?, effect));
                    }
                    rest
                }
                [_, rest @ ..] => rest,
            };
        }
    }

    pub fn has_groups(&self) -> bool {
        self.0.iter().any(|piece| matches!(piece, Piece::Group(_)))
    }

    /// Appends the replacement for one match in `text`. `group` returns the place of the group with a number.
    pub fn expand(
        &self,
        text: &[u8],
        group: &dyn Fn(usize) -> Option<Range<usize>>,
        out: &mut Vec<u8>,
    ) -> Result<(), Fault> {
        for piece in &self.0 {
            match piece {
                Piece::Text(literal) => append(out, literal)?,
                Piece::Group(number) => append(out, group(*number).map_or(&[], |range| &text[range]))?,
            }
        }
        Ok(())
    }
}

fn group_number(name: &str, regex: &Search) -> Option<usize> {
    let by_name = || regex.numbered_names().find(|(_, known)| *known == name).map(|(number, _)| number);
    name.parse().ok().filter(|number| *number < regex.group_count()).or_else(by_name)
}

/// Returns the name after a `$`, and its length with any braces.
fn group_name(text: &[u8], ends_with_digits: bool) -> (&str, usize) {
    let braces = usize::from(text.starts_with(b"{"));
    let is_number = ends_with_digits && braces == 0 && text.first().is_some_and(u8::is_ascii_digit);
    let is_part = |byte: &&u8| byte.is_ascii_digit() || !is_number && (byte.is_ascii_alphabetic() || **byte == b'_');
    let end = braces + text[braces..].iter().take_while(is_part).count();
    let is_closed = braces == 0 || text.get(end) == Some(&b'}');
    (str::from_utf8(&text[braces..end]).ok().filter(|_| is_closed).unwrap_or_default(), end + braces)
}

/// Translates `*`, `?`, `[a-z]`, `[!a]` and `{a,b}`. Returns `None` if a bracket does not end.
pub(super) fn glob_as_regex(glob: &str) -> Option<String> {
    let mut regex = String::from("^(?s:");
    let mut braces = 0_usize;
    let mut is_in_class = false;
    let mut characters = glob.chars().peekable();
    while let Some(character) = characters.next() {
        let special = match character {
            ']' if std::mem::take(&mut is_in_class) => "]",
            '-' if is_in_class => "-",
            _ if is_in_class => "",
            '[' => {
                is_in_class = true;
                if characters.next_if_eq(&'!').is_some() { "[^" } else { "[" }
            }
            '*' => ".*",
            '?' => ".",
            '{' => {
                braces += 1;
                "(?:"
            }
            ',' if braces > 0 => "|",
            '}' if braces > 0 => {
                braces -= 1;
                ")"
            }
            _ => "",
        };
        if special.is_empty() {
            let literal = if character == '\\' { characters.next()? } else { character };
            regex.extend(literal.is_ascii_punctuation().then_some('\\'));
            regex.push(literal);
        }
        regex.push_str(special);
    }
    (braces == 0 && !is_in_class).then(|| regex + ")$")
}
