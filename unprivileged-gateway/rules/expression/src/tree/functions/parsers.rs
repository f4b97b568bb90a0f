//! The converters that read JSON, pairs, CSV, URLs and severities out of a string.

use super::call::Arguments;
use super::texts::split;
use super::{ANY, Call, Function, Kind, MAP, TEXT, converter, json, optional, required, target};
use crate::value::MapBuilder;
use crate::{Fault, Type, Value};
use memchr::memmem;
use percent_encoding::percent_decode_str;

const CSV_MODES: Kind = Kind::Choice(&["strict", "lazyQuotes", "ignoreQuotes"]);

pub(super) const FUNCTIONS: &[Function] = &[
    converter(
        "ParseCSV",
        &[
            target(TEXT),
            required("header", TEXT),
            optional("delimiter", TEXT),
            optional("header_delimiter", TEXT),
            optional("mode", CSV_MODES),
        ],
        Type::Map,
        parse_csv,
    )
    .checked(check_csv_delimiters),
    converter("ParseJSON", &[target(TEXT)], Type::Any, |call| json::parse(call.text(0)?, call.arena)),
    converter(
        "ParseKeyValue",
        &[target(TEXT), optional("delimiter", TEXT), optional("pair_delimiter", TEXT)],
        Type::Map,
        parse_key_value,
    )
    .checked(check_delimiters),
    converter("ParseSeverity", &[target(ANY), required("mapping", MAP)], Type::Text, parse_severity),
    converter("URL", &[required("uri", TEXT)], Type::Map, url),
];

const EMPTY_DELIMITER: &str = "a delimiter is empty";

pub(super) fn check_delimiters(call: &Call) -> Result<(), &'static str> {
    match [call.literal_text(1).unwrap_or(b"="), call.literal_text(2).unwrap_or(b" ")] {
        [[], _] | [_, []] => Err(EMPTY_DELIMITER),
        [delimiter, pair_delimiter] if delimiter == pair_delimiter => Err("the two delimiters are the same"),
        _ => Ok(()),
    }
}

fn check_csv_delimiters(call: &Call) -> Result<(), &'static str> {
    let mut delimiters = [2, 3].into_iter().filter_map(|index| call.literal_text(index));
    if delimiters.all(|text| String::from_utf8_lossy(text).chars().count() == 1) {
        Ok(())
    } else {
        Err("a delimiter must be one character")
    }
}

fn delimiter<'a>(call: &Arguments<'_, 'a>, index: usize, default: &'a [u8]) -> Result<&'a [u8], Fault> {
    Some(call.text_or(index, default)?)
        .filter(|text| (1..=64).contains(&text.len()))
        .ok_or(Fault::Invalid(EMPTY_DELIMITER))
}

fn parse_key_value<'a>(call: &Arguments<'_, 'a>) -> Result<Value<'a>, Fault> {
    const INVALID: Fault = Fault::Invalid("the string has a part that is not a key with a value");
    let mut rest = Some(call.text(0)?).filter(|text| !text.is_empty()).ok_or(INVALID)?;
    let pair_delimiter = delimiter(call, 2, b" ")?;
    let delimiter = delimiter(call, 1, b"=")?;
    let mut map = MapBuilder::new(call.arena);
    while !rest.is_empty() {
        let pair = call.arena.copy(&unquoted_until(&mut rest, pair_delimiter)?)?;
        if !pair.is_empty() {
            let at = memmem::find(pair, delimiter).ok_or(INVALID)?;
            map.put(pair[..at].trim_ascii(), Value::Text(pair[at + delimiter.len()..].trim_ascii()))?;
        }
    }
    Ok(map.finish())
}

/// Removes the text up to a delimiter outside of quotes, and returns it without the quotes. Backslashes stay.
fn unquoted_until(rest: &mut &[u8], delimiter: &[u8]) -> Result<Vec<u8>, Fault> {
    let mut text = Vec::new();
    let mut quote = None;
    let mut is_escaped = false;
    while let Some((&byte, after)) = rest.split_first() {
        if let Some(after) = rest.strip_prefix(delimiter).filter(|_| quote.is_none()) {
            *rest = after;
            break;
        }
        *rest = after;
        match quote {
            None if !is_escaped && b"\"'".contains(&byte) => quote = Some(byte),
            Some(open) if !is_escaped && byte == open => quote = None,
            _ => text.push(byte),
        }
        is_escaped = !is_escaped && byte == b'\\';
    }
    if quote.is_none() { Ok(text) } else { Err(Fault::Invalid("a quote does not end")) }
}

fn parse_csv<'a>(call: &Arguments<'_, 'a>) -> Result<Value<'a>, Fault> {
    const MISMATCH: Fault = Fault::Invalid("the row and the header have different numbers of fields");
    let row = call.text(0)?;
    let row_delimiter = delimiter(call, 2, b",")?;
    let header = Some(call.text(1)?).filter(|header| !header.is_empty()).ok_or(MISMATCH)?;
    let mode = call.text_or(4, b"strict")?;
    let mut plain = split(row, row_delimiter);
    let is_text = |byte: &u8| !b"\r\n".contains(byte);
    let mut rest =
        row.iter().position(is_text).zip(row.iter().rposition(is_text)).map(|(first, last)| &row[first..=last]);
    let mut next_field = || match rest {
        _ if mode == b"ignoreQuotes" => Ok(plain.next()),
        Some(text) => {
            let (field, after) = csv_field(text, row_delimiter, mode == b"lazyQuotes")?;
            rest = after;
            call.arena.copy(&field).map(Some)
        }
        None => Ok(None),
    };
    let mut map = MapBuilder::new(call.arena);
    for name in split(header, delimiter(call, 3, row_delimiter)?) {
        map.put(name, Value::Text(next_field()?.ok_or(MISMATCH)?))?;
    }
    if next_field()?.is_some() { Err(MISMATCH) } else { Ok(map.finish()) }
}

/// Returns the first field, and the text after its delimiter if it has one.
fn csv_field<'t>(text: &'t [u8], delimiter: &[u8], is_lazy: bool) -> Result<(Vec<u8>, Option<&'t [u8]>), Fault> {
    const STRAY_QUOTE: Fault = Fault::Invalid("the row has a quote in a wrong place");
    let Some(mut rest) = text.strip_prefix(b"\"") else {
        let end = memmem::find(text, delimiter);
        let field = &text[..end.unwrap_or(text.len())];
        let after = end.map(|end| &text[end + delimiter.len()..]);
        return if is_lazy || !field.contains(&b'"') { Ok((field.to_vec(), after)) } else { Err(STRAY_QUOTE) };
    };
    let mut field = Vec::new();
    while let Some(at) = memchr::memchr(b'"', rest) {
        field.extend_from_slice(&rest[..at]);
        rest = &rest[at + 1..];
        if rest.is_empty() || rest.starts_with(delimiter) {
            return Ok((field, rest.strip_prefix(delimiter)));
        }
        rest = rest.strip_prefix(b"\"").or(is_lazy.then_some(rest)).ok_or(STRAY_QUOTE)?;
        field.push(b'"');
    }
    if is_lazy { Ok(([&field, rest].concat(), None)) } else { Err(STRAY_QUOTE) }
}

/// Returns the first level of the mapping with a criterion that the value meets.
fn parse_severity<'a>(call: &Arguments<'_, 'a>) -> Result<Value<'a>, Fault> {
    const INVALID: Fault = Fault::Invalid("a level of the mapping needs a list of maps with `equals` or `range`");
    let arena = call.arena;
    let value = call.value(0)?;
    for (level, criteria) in call.pairs(1)? {
        let Value::List(criteria) = criteria else { return Err(INVALID) };
        for criterion in criteria.items(arena)? {
            let Value::Map(criterion) = criterion else { return Err(INVALID) };
            let is_met = match (value, criterion.get(b"equals", arena)?, criterion.get(b"range", arena)?) {
                (Value::Text(text), Some(Value::List(words)), _) => {
                    words.items(arena)?.iter().any(|word| matches!(word, Value::Text(word) if *word == text))
                }
                (Value::Int(number), _, Some(Value::Text([class @ b'2'..=b'5', b'x', b'x']))) => {
                    number / 100 == i64::from(class - b'0')
                }
                (Value::Int(number), _, Some(Value::Map(range))) => {
                    match (range.get(b"min", arena)?, range.get(b"max", arena)?) {
                        (Some(Value::Int(min)), Some(Value::Int(max))) => (min..=max).contains(&number),
                        _ => return Err(INVALID),
                    }
                }
                _ => false,
            };
            if is_met {
                return Ok(Value::Text(level));
            }
        }
    }
    Err(Fault::Invalid("no level of the mapping matches"))
}

/// Divides a URL as RFC 3986 does. It may be relative, and nothing is normalised.
fn url<'a>(call: &Arguments<'_, 'a>) -> Result<Value<'a>, Fault> {
    const INVALID: Fault = Fault::Invalid("the string is not a URL");
    fn before_and_after(text: &str, separator: char) -> (&str, &str) {
        text.split_once(separator).unwrap_or((text, ""))
    }
    let original = call.str(0)?;
    if original.is_empty() || original.contains(|c: char| c.is_ascii_control()) {
        return Err(INVALID);
    }
    let (rest, fragment) = before_and_after(&original, '#');
    let (rest, query) = before_and_after(rest, '?');
    let is_scheme = |text: &str| {
        text.starts_with(|c: char| c.is_ascii_alphabetic())
            && text.chars().all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c))
    };
    let (scheme, rest) = rest.split_once(':').filter(|(scheme, _)| is_scheme(scheme)).unwrap_or(("", rest));
    let (authority, path) = match rest.strip_prefix("//") {
        Some(rest) => rest.split_at(rest.find('/').unwrap_or(rest.len())),
        None if scheme.is_empty() && before_and_after(rest, '/').0.contains(':') => return Err(INVALID),
        None => ("", if scheme.is_empty() || rest.starts_with('/') { rest } else { "" }),
    };
    let (user_info, host_and_port) = authority.rsplit_once('@').unwrap_or(("", authority));
    let (host, port) =
        host_and_port.rsplit_once(':').filter(|(_, port)| !port.contains(']')).unwrap_or((host_and_port, ""));
    let (user, password) = before_and_after(user_info, ':');
    let decoded = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let path = decoded(path);
    let always = [
        ("url.original", original.to_string()),
        ("url.scheme", scheme.to_ascii_lowercase()),
        ("url.domain", host.trim_matches(['[', ']']).to_owned()),
        ("url.path", path.clone()),
    ];
    let if_present = [
        ("url.extension", path.rsplit_once('.').unwrap_or_default().1.to_owned()),
        ("url.query", query.to_owned()),
        ("url.fragment", decoded(fragment)),
        ("url.user_info", user_info.to_owned()),
        ("url.username", decoded(user)),
        ("url.password", decoded(password)),
    ];
    let texts = always.into_iter().chain(if_present.into_iter().filter(|(_, text)| !text.is_empty()));
    let port = (!port.is_empty()).then(|| Ok((&b"url.port"[..], Value::Int(port.parse().map_err(|_| INVALID)?))));
    call.new_map(texts.map(|(key, text)| Ok((key.as_bytes(), call.new_text(text)?))).chain(port))
}
