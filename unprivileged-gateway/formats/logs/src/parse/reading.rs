//! Reads one record: finds its format, visits its fields, and weighs the times and levels that they offer.

use super::evidence::{History, Origin, Shape};
use super::settings::TIME_KEYS;
use super::wanted::{Use, WantedField};
use super::{ALL_FIELDS_MAX, Choice, DEPTH_MAX, Failure, Format, PATH_BYTES_MAX, Parsed, Parser, Reader};
use super::{char_boundary, fields, ids};
use crate::formats::{self, FormatId, Header};
use crate::json::{self, Value};
use crate::level::keys::{self, Best};
use crate::level::{self, NO_LEVEL, Sign};
use crate::time::{self, Reference, Written};
use memchr::{memchr, memrchr};
use model::pattern::Search;
use std::ops::Range;

/// The value of a label or of metadata is truncated at this length.
const VALUE_BYTES_MAX: usize = 32 << 10;
/// The IDs of a text are searched in this many bytes.
const ID_WITHIN_BYTES: usize = 1024;
/// Of two usual keys, the second one is used only if its time is later by this much. A record is written after the
/// events that it reports, and a duration reads as a time long ago.
const LATER_NS: u64 = 3_600_000_000_000;

pub(super) struct Reading<'p> {
    parser: &'p Parser,
    text: &'p [u8],
    reference: Reference,
    history: &'p History,
    parsed: Parsed,
    levels: Best,
    /// The usual key that has given the time.
    time_key: Option<&'static str>,
    /// Why a time that the record has was not used.
    time_failure: Option<Failure>,
    /// The number of fields that `metadata: all` has kept.
    kept: usize,
    /// The part of the text in which fields were found, if `line` needs to know it.
    covered: Option<Range<usize>>,
}

impl<'p> Reading<'p> {
    #[inline]
    pub(super) fn new(parser: &'p Parser, text: &'p [u8], reference: Reference, history: &'p History) -> Reading<'p> {
        let parsed = Parsed::default();
        Reading {
            parser,
            text,
            reference,
            history,
            parsed,
            levels: Best::default(),
            time_key: None,
            time_failure: None,
            kept: 0,
            covered: None,
        }
    }

    /// Returns whether the text has the format of the settings.
    #[inline]
    pub(super) fn read(&mut self) -> bool {
        match self.parser.reader {
            Reader::Regex(ref regex) => self.regex(regex),
            Reader::Format(Format::Json) => self.json(),
            Reader::Format(Format::Logfmt) => self.logfmt(),
            Reader::Format(Format::NginxAccess | Format::ApacheAccess) => self.access_log(),
            Reader::Format(Format::Known(format)) => self.named_format(format),
            Reader::Format(Format::None) => true,
            Reader::Format(Format::Text) => {
                self.plain_text();
                true
            }
            Reader::Format(Format::Auto | Format::Docker) => {
                self.any_format();
                true
            }
        }
    }

    #[inline]
    pub(super) fn finish(mut self, sender_level: Option<&str>) -> Parsed {
        let settings = &self.parser.settings;
        if let Some((level, key)) = self.levels.get() {
            let origin = self.origin_of(key);
            self.set_level(level, origin);
            self.forget_metadata(key);
        }
        if let Some(key) = self.time_key {
            self.forget_metadata(key);
        }
        if self.parsed.at.is_none() {
            let is_missing = matches!(settings.time, Choice::Field(_)).then_some(Failure::Time);
            self.parsed.failure = self.time_failure.or(is_missing).or(self.parsed.failure);
        }
        if self.parsed.explanation.level == Origin::Guess && sender_level.is_some() {
            if self.parsed.level.take() != sender_level {
                self.parsed.failure.get_or_insert(Failure::Contradicted);
            }
            self.parsed.explanation.level = Origin::Absent;
        }
        if sender_level.is_some() {
            self.parsed.level.take_if(|level| *level == NO_LEVEL);
        }
        if self.parsed.line.is_some() {
            self.keep_other_lines();
        }
        self.parsed
    }

    fn any_format(&mut self) {
        if self.text.trim_ascii_start().starts_with(b"{") {
            if self.json() {
                return;
            }
            *self = Reading::new(self.parser, self.text, self.reference, self.history);
        }
        // The records of Linux's audit begin with a key too, but have their time in a header.
        let is_audit = || self.text.starts_with(b"type=") && formats::recognise(self.text).is_some();
        if fields::begins_as_logfmt(self.text) && !is_audit() {
            self.logfmt();
        } else if !self.access_log() {
            if self.parser.has_wanted_fields {
                self.fields_of_text();
            }
            self.plain_text();
        }
    }

    #[inline]
    fn json(&mut self) -> bool {
        self.parsed.explanation.shape = Shape::Json;
        json::members(self.text, |name, value| self.field(name, value, 0))
    }

    fn logfmt(&mut self) -> bool {
        self.parsed.explanation.shape = Shape::Logfmt;
        let text = self.text;
        let line = self.parser.settings.line.as_deref().map(str::as_bytes);
        fields::logfmt(text, &mut |name, value| {
            self.field_of_line(name, if line == Some(name) { fields::with_further_words(text, value) } else { value });
        })
    }

    fn access_log(&mut self) -> bool {
        self.parsed.explanation.shape = Shape::AccessLog;
        formats::access_log(self.text, &mut |name, value| self.field_of_line(name, value))
    }

    /// Most expressions are written for one line, so the first line is tried if the whole text does not match.
    fn regex(&mut self, regex: &Search) -> bool {
        self.parsed.explanation.shape = Shape::Regex;
        let text = self.text;
        let visit = &mut |name: &[u8], value| self.field_of_line(name, value);
        fields::groups(regex, text, visit)
            || memchr(b'\n', text).is_some_and(|end| fields::groups(regex, &text[..end], visit))
    }

    fn named_format(&mut self, format: FormatId) -> bool {
        self.parsed.explanation.shape = Shape::Known(format);
        if format.entry().expression.is_some() {
            return fields::by_expression(Some(format), self.text, &mut |name, value| self.field_of_line(name, value));
        }
        let Parser { settings, layouts, .. } = self.parser;
        let text = crate::ansi::strip(self.text);
        // The pattern knows better than the usual forms how these two are written.
        let is_read = |name: &str| match name {
            "time" => settings.time == Choice::Usual && layouts.is_empty(),
            "level" => settings.level == Choice::Usual && settings.level_values.is_empty(),
            _ => false,
        };
        let visit = |name: &str, value| self.take(name.as_bytes(), Value::plain(value), 0, !is_read(name));
        let Some(header) = format.visit(&text, visit) else { return false };
        if let Some(level) = header.level.filter(|_| is_read("level")) {
            self.set_level(level, Origin::Setting);
            self.forget_metadata("level");
        }
        if let Some(time) = header.time.filter(|_| is_read("time")) {
            self.offer_time(Some(time), Origin::Setting);
            self.time_key = self.parsed.at.map(|_| "time");
        }
        self.ids_of_text();
        true
    }

    /// Reads the fields of a format that has an expression, or else the `key=value` pairs that follow a message.
    fn fields_of_text(&mut self) {
        let text = self.text;
        self.parsed.explanation.shape = Shape::Text;
        if fields::by_expression(None, text, &mut |name, value| self.field_of_line(name, value)) {
            self.forget_metadata("time");
            self.forget_metadata("level");
        } else {
            fields::logfmt(text, &mut |name, value| self.field_of_line(name, value));
        }
    }

    /// Finds the format, the time, the level and the IDs in a text without keys.
    fn plain_text(&mut self) {
        let Parser { settings, layouts, .. } = self.parser;
        let line = formats::first_line(self.text);
        let shown = self.history.shown();
        let header = if let Shape::Known(format) = shown { format.read(&line) } else { None };
        let header = header.or_else(|| formats::recognise(&line));
        self.parsed.explanation.shape = header.map_or(Shape::Text, |header| Shape::Known(header.format));
        let of_header =
            if header.is_some_and(|it| !it.format.entry().is_general) { Origin::Format } else { Origin::Guess };
        if settings.time == Choice::Usual && self.parsed.at.is_none() {
            if !layouts.is_empty() {
                self.offer_time(layouts.iter().find_map(|layout| layout.read(&line)), Origin::Setting);
            } else if let Some(Header { time: Some(time), .. }) = header {
                self.offer_time(Some(time), of_header);
            } else if let Some(time) = time::in_text(&line) {
                self.offer_time(Some(time), Origin::Guess);
            }
        }
        if settings.level == Choice::Usual {
            match level::in_text(self.text, &line, header.as_ref()) {
                Some((_, Sign::Word)) if header.is_none() && shown != Shape::Text => {
                    self.parsed.level = Some(NO_LEVEL);
                    self.parsed.failure.get_or_insert(Failure::Contradicted);
                }
                Some((level, Sign::Header)) => self.set_level(level, of_header),
                Some((level, _)) => self.set_level(level, Origin::Guess),
                None => {}
            }
        }
        self.ids_of_text();
    }

    fn ids_of_text(&mut self) {
        if self.parser.settings.trace_id == Choice::Usual && self.parsed.trace_id.is_none() {
            let head = &self.text[..self.text.len().min(ID_WITHIN_BYTES)];
            self.set_ids(&crate::ansi::strip(&head[..memchr(b'\n', head).unwrap_or(head.len())]));
        }
    }

    /// Visits a field of a format that may leave lines of the record unread.
    fn field_of_line(&mut self, name: &[u8], value: Value<'_>) {
        let start = (value.raw().as_ptr() as usize).wrapping_sub(self.text.as_ptr() as usize);
        if self.parser.settings.line.is_some() && start <= self.text.len() {
            let covered = self.covered.take().unwrap_or(start..start);
            self.covered = Some(covered.start.min(start)..covered.end.max(start + value.raw().len()));
        }
        match self.parsed.explanation.shape {
            // The time and the level of a text stand before its message, and not among the pairs in that.
            Shape::Text => self.take(name, value, 0, false),
            _ => self.field(name, value, 0),
        }
    }

    /// Adds the lines in which no field was found to the new line, so that `line` does not discard a stack trace.
    fn keep_other_lines(&mut self) {
        let (Some(line), Some(covered)) = (&mut self.parsed.line, &self.covered) else { return };
        let before = &self.text[..covered.start];
        let after = &self.text[covered.end..];
        if let Some(end) = memrchr(b'\n', before) {
            line.splice(..0, before[..=end].iter().copied());
        }
        if self.text[..covered.end].ends_with(b"\n") && !after.is_empty() {
            line.extend(line.last().is_some_and(|last| *last != b'\n').then_some(b'\n'));
            line.extend_from_slice(after);
        } else if let Some(start) = memchr(b'\n', after) {
            line.extend_from_slice(&after[start..]);
        }
    }

    #[inline(always)]
    fn field(&mut self, path: &[u8], value: Value<'_>, depth: usize) {
        let wanted = self.parser.wanted.get(path);
        if wanted.is_some() || self.parser.settings.keeps_all {
            self.take_wanted(wanted, path, value, depth, true);
        }
    }

    fn take(&mut self, path: &[u8], value: Value<'_>, depth: usize, has_usual_keys: bool) {
        self.take_wanted(self.parser.wanted.get(path), path, value, depth, has_usual_keys);
    }

    /// Without `has_usual_keys`, the field gives no time and no level unless the settings name it.
    fn take_wanted(
        &mut self,
        wanted: Option<&WantedField>,
        path: &[u8],
        value: Value<'_>,
        depth: usize,
        has_usual_keys: bool,
    ) {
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
        for used in wanted.map_or(&[][..], |wanted| &wanted.uses) {
            if has_usual_keys || !matches!(used, Use::UsualTime(_) | Use::UsualLevel(_)) {
                is_stored |= self.apply(used, path, &text);
            }
        }
        if keeps_all && !is_stored && self.kept < ALL_FIELDS_MAX && (1..=PATH_BYTES_MAX).contains(&path.len()) {
            self.kept += 1;
            self.parsed.metadata.set(path, limited(&text));
        }
    }

    /// Removes the field that has given the time or the level from those that `metadata: all` has kept.
    #[inline]
    fn forget_metadata(&mut self, key: &str) {
        if self.parser.settings.keeps_all {
            self.parsed.metadata.remove(key.as_bytes());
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
            Use::UsualLevel(position) => {
                if let Some((level, is_number)) = self.level_of(Some(*position), text) {
                    self.levels.offer(*position, level, is_number);
                }
                return false;
            }
            Use::Level if parsed.level.is_none() => {
                let Some((level, _)) = self.level_of(keys::position(path), text) else { return false };
                self.set_level(level, Origin::Setting);
            }
            Use::UsualTime(position) => {
                let key = TIME_KEYS[*position];
                let before = parsed.at;
                self.time_of(text, self.origin_of(key));
                if self.parsed.at != before {
                    self.time_key = Some(key);
                }
                return false;
            }
            Use::Time if parsed.at.is_none() => {
                self.time_of(text, Origin::Setting);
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

    /// Returns the origin of a value under a usual key. In formats without keys of their own, the key is only a name.
    #[inline]
    fn origin_of(&self, key: &'static str) -> Origin {
        match (self.parsed.explanation.shape, &self.parser.reader) {
            (Shape::Json | Shape::Logfmt, _) => Origin::Key(key),
            (_, Reader::Format(Format::Auto | Format::Docker)) => Origin::Format,
            _ => Origin::Setting,
        }
    }

    #[inline]
    fn level_of(&self, position: Option<usize>, text: &[u8]) -> Option<(&'static str, bool)> {
        let listed = self.parser.level_values.iter().find(|(value, _)| value.as_bytes().eq_ignore_ascii_case(text));
        listed
            .map(|(_, level)| (*level, false))
            .or_else(|| keys::read(position, text, self.parser.settings.level_scale))
    }

    #[inline]
    fn set_level(&mut self, level: &'static str, origin: Origin) {
        self.parsed.level = Some(level);
        self.parsed.explanation.level = origin;
    }

    #[inline]
    fn time_of(&mut self, text: &[u8], origin: Origin) {
        let layouts = &self.parser.layouts;
        if !layouts.is_empty() {
            return self.offer_time(layouts.iter().find_map(|layout| layout.read(text)), origin);
        }
        // Some programs use the key `time` for a duration, so a text that is no time is no failure.
        let written = time::in_field(text).or_else(|| instant(text));
        if written.is_some() {
            self.offer_time(written, origin);
        }
    }

    /// Uses a time, unless it is impossible, contradicted, or no better than the one that is known. `None` stands for
    /// a time that does not fit the layouts.
    #[inline]
    fn offer_time(&mut self, written: Option<Written>, origin: Origin) {
        let Parser { zone, local_zone, layouts, .. } = self.parser;
        let exact = written.and_then(|written| written.resolve(zone.as_ref(), local_zone, self.reference));
        let (Some(written), Some(at)) = (written, exact.or_else(|| written?.resolve_roughly(self.reference))) else {
            self.time_failure = Some(Failure::Time);
            return;
        };
        let has_zone = written.has_zone() || zone.is_some();
        let shape = self.parsed.explanation.shape;
        if layouts.is_empty() && self.history.contradicts(at, has_zone, shape, origin, self.reference) {
            self.time_failure = Some(Failure::Contradicted);
        } else if self.parsed.at.is_none_or(|first| at > first.saturating_add(LATER_NS)) {
            self.parsed.at = Some(at);
            self.parsed.explanation.time = origin;
            self.parsed.failure = exact.is_none().then_some(Failure::Time);
        }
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

/// Reads a time that is an object with seconds and nanoseconds, as Log4j and Google's libraries write it.
fn instant(text: &[u8]) -> Option<Written> {
    let mut seconds = None;
    let mut nanoseconds = 0;
    json::members(text, |key, value| {
        let number = || str::from_utf8(value.raw()).ok()?.parse::<u32>().ok().map(u64::from);
        match key {
            b"epochSecond" | b"seconds" => seconds = number(),
            b"nanoOfSecond" | b"nanos" => nanoseconds = number().unwrap_or(0),
            _ => {}
        }
    });
    seconds
        .map(|seconds| seconds * 1_000_000_000 + nanoseconds)
        .filter(|at| *at >= model::otlp::EARLIEST_NS)
        .map(Written::Unix)
}
