//! Reads the fields of a log record, and turns them into its level, time, IDs, labels and metadata.
//!
//! A [`Parser`] sees only the text, so it works alike for files, the journal and OTLP bodies. It visits the record once
//! and decodes only the fields that it needs. Every format takes time linear in the text. A record that does not have
//! the format gives no fields and a [`Failure`]; it is never dropped.

mod formats;
pub mod ids;
mod settings;
mod visit;
mod wanted;

pub use formats::{Format, begins_as_logfmt};
pub use settings::{Choice, MultilineSettings, SettingError, Settings};
pub use visit::visit_json;

use crate::json::{self, Value};
use crate::multiline::Multiline;
use crate::record::Fields;
use crate::time::layout::Layout;
use crate::time::{self, Reference, TimeZone, Written};
use crate::{ansi, level};
use model::pattern::Search;
use std::sync::Arc;
use wanted::{Use, Wanted, WantedField};

/// The name of a field that holds the text which `line` has replaced. The name of the parser follows it.
pub const ORIGINAL_LINE: &str = "\0line";
/// The maximum depth of a nested field. Below it, `metadata: all` keeps the JSON text.
const DEPTH_MAX: usize = 8;
/// The maximum number of fields that `metadata: all` keeps.
const ALL_FIELDS_MAX: usize = 100;
/// The maximum length of the name of a field, with the names of the objects around it.
const PATH_BYTES_MAX: usize = 128;
/// The value of a label or of metadata is truncated at this length.
const VALUE_BYTES_MAX: usize = 32 << 10;
/// The time and the IDs of a text are searched in this many bytes.
const TEXT_BYTES_MAX: usize = 1024;

/// The compiled settings of `parse`.
#[derive(Clone, Debug)]
pub struct Parser {
    name: Arc<str>,
    settings: Settings,
    reader: Reader,
    wanted: Wanted,
    /// Whether fields other than the usual keys are needed.
    has_wanted_fields: bool,
    layouts: Vec<Layout>,
    zone: Option<TimeZone>,
    local_zone: TimeZone,
    multiline: Option<Multiline>,
}

#[derive(Clone, Debug)]
enum Reader {
    Format(Format),
    Regex(Search),
}

/// The reason why a record did not get all that its rules ask for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Failure {
    /// The record does not have the format.
    Format,
    /// Its time is missing, cannot be read, or is still to come.
    Time,
    /// A label has too many values, or a value that is too long.
    LabelValues,
    /// It exceeds a limit of `multiline`, and is stored in parts.
    Limit,
}

impl Failure {
    /// Returns the value of the `reason` label.
    pub const fn name(self) -> &'static str {
        match self {
            Failure::Format => "format",
            Failure::Time => "time",
            Failure::LabelValues => "label_values",
            Failure::Limit => "limit",
        }
    }

    pub const fn text(self) -> &'static str {
        match self {
            Failure::Format => "the record does not have the format",
            Failure::Time => "the time is missing, unreadable or in the future",
            Failure::LabelValues => "a label has too many values or too long a value, and became metadata",
            Failure::Limit => "the record exceeds a limit, and is delivered in parts",
        }
    }
}

/// The values that a parser has read from one record.
#[derive(Debug, Default, PartialEq)]
pub struct Parsed {
    pub level: Option<&'static str>,
    /// The record's own time in Unix nanoseconds.
    pub at: Option<u64>,
    pub trace_id: Option<[u8; 16]>,
    pub span_id: Option<[u8; 8]>,
    /// The text that replaces the line.
    pub line: Option<Vec<u8>>,
    pub labels: Fields<'static>,
    pub metadata: Fields<'static>,
    /// The fields that later stages refer to. They are not stored.
    pub matched: Fields<'static>,
    pub failure: Option<Failure>,
}

impl Parser {
    pub fn name(&self) -> &Arc<str> {
        &self.name
    }

    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    pub fn multiline(&self) -> Option<&Multiline> {
        self.multiline.as_ref()
    }

    /// Whether the parser looks at the text at all.
    #[inline]
    pub fn reads_fields(&self) -> bool {
        !matches!(self.reader, Reader::Format(Format::None))
    }

    /// Whether the parser looks for the record's own time.
    #[inline]
    pub fn reads_time(&self) -> bool {
        self.reads_fields() && self.settings.time != Choice::Off
    }

    #[inline]
    pub fn parse(&self, text: &[u8], reference: Reference) -> Parsed {
        let mut reading = Reading::new(self, reference);
        let has_format = match self.reader {
            Reader::Regex(ref regex) => formats::groups(regex, text, &mut |name, value| reading.field(name, value, 0)),
            Reader::Format(format) => reading.read(format, text),
        };
        if !has_format {
            return Parsed { failure: Some(Failure::Format), ..Parsed::default() };
        }
        let is_expected = reading.has_time_text || matches!(self.settings.time, Choice::Field(_));
        if reading.parsed.at.is_none() && is_expected {
            reading.parsed.failure = Some(Failure::Time);
        }
        if reading.parsed.line.is_some() && self.wanted.get(ORIGINAL_LINE.as_bytes()).is_some() {
            reading.parsed.matched.set(&[ORIGINAL_LINE.as_bytes(), self.name.as_bytes()].concat(), text);
        }
        reading.parsed
    }
}

/// The state while one record is read.
struct Reading<'p> {
    parser: &'p Parser,
    reference: Reference,
    parsed: Parsed,
    /// Whether the record has something that should be a time.
    has_time_text: bool,
    /// The number of fields that `metadata: all` has kept.
    kept: usize,
}

impl<'p> Reading<'p> {
    #[inline]
    fn new(parser: &'p Parser, reference: Reference) -> Reading<'p> {
        Reading { parser, reference, parsed: Parsed::default(), has_time_text: false, kept: 0 }
    }

    /// Returns whether the text has the format.
    fn read(&mut self, format: Format, text: &[u8]) -> bool {
        let mut visit = |name: &[u8], value| self.field(name, value, 0);
        match format {
            Format::None => true,
            Format::Json => json::members(text, visit),
            Format::Logfmt => formats::logfmt(text, &mut visit),
            Format::NginxAccess | Format::ApacheAccess => formats::access_log(text, &mut visit),
            Format::NginxError | Format::ApacheError | Format::Klog | Format::Postgresql => {
                formats::named(format, text, &mut visit)
            }
            Format::Text => {
                self.text(text);
                true
            }
            Format::Auto | Format::Docker => {
                self.any_format(text);
                true
            }
        }
    }

    fn any_format(&mut self, text: &[u8]) {
        if text.trim_ascii_start().starts_with(b"{") {
            if self.read(Format::Json, text) {
                return;
            }
            *self = Reading::new(self.parser, self.reference);
        }
        if formats::begins_as_logfmt(text) {
            self.read(Format::Logfmt, text);
        } else if !self.read(Format::NginxAccess, text) {
            // The other named formats are slow to read, and their time and level are also found in the text.
            if self.parser.has_wanted_fields
                && !formats::named(Format::Auto, text, &mut |name, value| self.field(name, value, 0))
            {
                self.pairs_in_text(text);
            }
            self.text(text);
        }
    }

    /// Reads the `key=value` pairs that follow a message. The time and the level stand before the message.
    fn pairs_in_text(&mut self, text: &[u8]) {
        self.read(Format::Logfmt, text);
        let settings = &self.parser.settings;
        self.parsed.level.take_if(|_| settings.level == Choice::Usual);
        self.parsed.at.take_if(|_| settings.time == Choice::Usual);
    }

    /// Finds the time and the IDs in a text without fields.
    fn text(&mut self, text: &[u8]) {
        let Parser { settings, layouts, .. } = self.parser;
        let head = &text[..text.len().min(TEXT_BYTES_MAX)];
        let line = ansi::strip(&head[..memchr::memchr(b'\n', head).unwrap_or(head.len())]);
        if settings.time == Choice::Usual && self.parsed.at.is_none() {
            let by_layout = || layouts.iter().find_map(|layout| layout.read(&line));
            let written = if layouts.is_empty() { time::in_text(&line) } else { by_layout() };
            self.has_time_text |= written.is_some() || !layouts.is_empty();
            self.set_time(written);
        }
        if settings.trace_id == Choice::Usual && self.parsed.trace_id.is_none() {
            self.set_ids(&line);
        }
    }

    #[inline(always)]
    fn field(&mut self, path: &[u8], value: Value<'_>, depth: usize) {
        let wanted = self.parser.wanted.get(path);
        if wanted.is_some() || self.parser.settings.keeps_all {
            self.take(wanted, path, value, depth);
        }
    }

    fn take(&mut self, wanted: Option<&WantedField>, path: &[u8], value: Value<'_>, depth: usize) {
        let keeps_all = self.parser.settings.keeps_all;
        let is_flattened = keeps_all && value.is_object() && depth < DEPTH_MAX;
        if is_flattened || value.is_nested() && wanted.is_some_and(|wanted| wanted.is_parent) {
            self.children(path, value, depth);
        }
        let text = value.text();
        let mut is_stored = is_flattened;
        if text.is_empty() {
            return;
        }
        for used in wanted.into_iter().flat_map(|wanted| &wanted.uses) {
            is_stored |= self.apply(used, path, &text);
        }
        if keeps_all && !is_stored && self.kept < ALL_FIELDS_MAX && (1..=PATH_BYTES_MAX).contains(&path.len()) {
            self.kept += 1;
            self.parsed.metadata.set(path, limited(&text));
        }
    }

    /// Visits the fields below a nested value, except those with too long a path.
    fn children(&mut self, path: &[u8], value: Value<'_>, depth: usize) {
        let mut buffer = [b'.'; PATH_BYTES_MAX];
        for (to, from) in buffer.iter_mut().zip(path) {
            *to = *from;
        }
        value.children(|key, child| {
            let end = path.len() + 1 + key.len();
            if let Some(place) = buffer.get_mut(path.len() + 1..end) {
                place.copy_from_slice(key);
                self.field(&buffer[..end], child, depth + 1);
            }
        });
    }

    /// Uses the value of a field, unless an earlier field has had this use. Returns whether the value is stored now.
    #[inline]
    fn apply(&mut self, used: &Use, path: &[u8], text: &[u8]) -> bool {
        let parsed = &mut self.parsed;
        match used {
            Use::Level if parsed.level.is_none() => {
                parsed.level = level::of_value(text);
                return parsed.level.is_some();
            }
            Use::Time if parsed.at.is_none() => {
                let layouts = &self.parser.layouts;
                let by_layout = || layouts.iter().find_map(|layout| layout.read(text));
                let written = if layouts.is_empty() { time::in_field(text) } else { by_layout() };
                // Some programs use the key `time` for a duration.
                self.has_time_text |= written.is_some() || !layouts.is_empty();
                self.set_time(written);
                return self.parsed.at.is_some();
            }
            Use::TraceId if parsed.trace_id.is_none() => {
                parsed.trace_id = ids::id(text);
                if parsed.trace_id.is_none() {
                    self.set_ids(text);
                }
                return self.parsed.trace_id.is_some();
            }
            Use::SpanId if parsed.span_id.is_none() => {
                parsed.span_id = ids::id(text);
                return parsed.span_id.is_some();
            }
            Use::Level | Use::Time | Use::TraceId | Use::SpanId => return false,
            Use::Line => _ = parsed.line.get_or_insert_with(|| text.to_vec()),
            Use::Label(name) => parsed.labels.set_if_absent(name.as_bytes(), limited(text)),
            Use::Metadata(name) => parsed.metadata.set_if_absent(name.as_bytes(), limited(text)),
            Use::Matched => {
                parsed.matched.set_if_absent(path, text);
                return false;
            }
        }
        true
    }

    #[inline]
    fn set_time(&mut self, written: Option<Written>) {
        let Parser { zone, local_zone, .. } = self.parser;
        self.parsed.at = written.and_then(|written| written.resolve(zone.as_ref(), local_zone, self.reference));
    }

    fn set_ids(&mut self, text: &[u8]) {
        let Some((trace_id, span_id)) = ids::in_text(text) else { return };
        self.parsed.trace_id = Some(trace_id);
        if self.parser.settings.span_id == Choice::Usual {
            self.parsed.span_id = self.parsed.span_id.or(span_id);
        }
    }
}

fn limited(value: &[u8]) -> &[u8] {
    &value[..char_boundary(value, VALUE_BYTES_MAX)]
}

/// Returns the greatest length up to `max` at which a text can be cut without splitting a UTF-8 character.
pub fn char_boundary(text: &[u8], max: usize) -> usize {
    if text.len() <= max {
        return text.len();
    }
    (max.saturating_sub(3)..=max).rev().find(|at| text[*at] & 0xc0 != 0x80).unwrap_or(max)
}

#[cfg(test)]
mod tests;
