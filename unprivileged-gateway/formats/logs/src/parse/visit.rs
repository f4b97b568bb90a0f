//! Visits all fields of a text as parts of it, so that a rule can change them in their place.

use super::fields::{self, Visit};
use super::{DEPTH_MAX, Format, PATH_BYTES_MAX, Parser, Reader};
use crate::formats;
use crate::json::{self, Value};

/// Visits the members of a JSON object at any depth, with their dotted paths. Returns whether the text is one.
pub fn visit_json<'t>(text: &'t [u8], visit: &mut dyn FnMut(&[u8], Value<'t>)) -> bool {
    json::members(text, |key, value| with_children(key, value, 0, visit))
}

/// Visits the fields of a text in any format that `auto` recognises.
pub fn visit_fields<'t>(text: &'t [u8], visit: &mut dyn FnMut(&[u8], Value<'t>)) {
    visit_any_format(text, false, visit);
}

fn with_children<'t>(path: &[u8], value: Value<'t>, depth: usize, visit: Visit<'_, 't>) {
    visit(path, value);
    if depth < DEPTH_MAX && path.len() < PATH_BYTES_MAX {
        value.children(|key, child| with_children(&[path, key].join(&b'.'), child, depth + 1, visit));
    }
}

impl Parser {
    /// Visits the fields that this parser can read. With `only_bare`, it skips JSON and logfmt, which have keys.
    pub fn visit<'t>(&self, text: &'t [u8], only_bare: bool, visit: &mut dyn FnMut(&[u8], Value<'t>)) {
        // A format may make up a value, such as the level of an access log.
        let is_part = |value: Value<'t>| text.as_ptr_range().contains(&value.raw().as_ptr());
        let visit = &mut |path: &[u8], value| {
            if is_part(value) {
                visit(path, value);
            }
        };
        match self.reader {
            Reader::Regex(ref regex) => fields::groups(regex, text, visit),
            Reader::Format(Format::None | Format::Text) => false,
            Reader::Format(Format::Json) => only_bare || visit_json(text, visit),
            Reader::Format(Format::Logfmt) => only_bare || fields::logfmt(text, visit),
            Reader::Format(Format::NginxAccess | Format::ApacheAccess) => formats::access_log(text, visit),
            Reader::Format(Format::Auto | Format::Docker) => visit_any_format(text, only_bare, visit),
            Reader::Format(Format::Known(format)) if format.entry().expression.is_some() => {
                fields::by_expression(Some(format), text, visit)
            }
            Reader::Format(Format::Known(format)) => {
                format.visit(text, |name, value| visit(name.as_bytes(), Value::plain(value))).is_some()
            }
        };
    }
}

fn visit_any_format<'t>(text: &'t [u8], only_bare: bool, visit: Visit<'_, 't>) -> bool {
    if text.trim_ascii_start().starts_with(b"{") {
        return only_bare || visit_json(text, visit);
    }
    let is_bare = !fields::begins_as_logfmt(text)
        && (formats::access_log(text, visit) || fields::by_expression(None, text, visit));
    is_bare || only_bare || fields::logfmt(text, visit)
}
