//! The settings of a parser, and their compilation.

use super::wanted::{Use, Wanted};
use super::{Format, ORIGINAL_LINE, PATH_BYTES_MAX, Parser, Reader};
use crate::level::{self, LEVELS, Scale, keys};
use crate::multiline::{Multiline, Rule};
use crate::time::layout::Layout;
use crate::time::{self, TimeZone};
use model::pattern::{Budget, Search};
use std::time::Duration;

/// The maximum numbers of labels and of metadata that one parser lists.
const LABELS_MAX: usize = 8;
const METADATA_MAX: usize = 64;

/// The usual keys of each meaning. A dot also reaches into a nested object.
pub(super) const TIME_KEYS: [&str; 15] = [
    "time",
    "ts",
    "t",
    "timestamp",
    "@timestamp",
    "@t",
    "t.$date",
    "Timestamp",
    "asctime",
    "datetime",
    "time_iso8601",
    "time_local",
    "instant",
    "timeMillis",
    "record.time.timestamp",
];
const TRACE_KEYS: [&str; 16] = [
    "trace_id",
    "traceId",
    "traceID",
    "traceid",
    "TraceId",
    "trace.id",
    "@tr",
    "otelTraceID",
    "mdc.trace_id",
    "mdc.traceId",
    "contextMap.trace_id",
    "contextMap.traceId",
    "Scopes.0.TraceId",
    "record.extra.trace_id",
    "extra.trace_id",
    "traceparent",
];
const SPAN_KEYS: [&str; 15] = [
    "span_id",
    "spanId",
    "spanID",
    "spanid",
    "SpanId",
    "span.id",
    "@sp",
    "otelSpanID",
    "mdc.span_id",
    "mdc.spanId",
    "contextMap.span_id",
    "contextMap.spanId",
    "Scopes.0.SpanId",
    "record.extra.span_id",
    "extra.span_id",
];

/// The field from which a level, a time or an ID is read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Choice {
    /// One of the usual keys, or the usual place in a text.
    #[default]
    Usual,
    Off,
    Field(String),
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Settings {
    pub format: Format,
    /// An expression whose named groups are the fields. It replaces the format.
    pub regex: Option<String>,
    /// The field that is parsed instead of the line.
    pub source: Option<String>,
    /// Whether the wrapping of a container runtime is removed from the lines of files.
    pub unwrap: bool,
    pub multiline: Option<MultilineSettings>,
    pub level: Choice,
    /// The scale of numeric levels. Without it, the key and the number decide.
    pub level_scale: Option<Scale>,
    /// Pairs of a value of the level's field, and the level that it means.
    pub level_values: Vec<(String, String)>,
    pub time: Choice,
    pub layouts: Vec<String>,
    pub zone: Option<String>,
    /// The zone of this machine, or `None` for UTC.
    pub local_zone: Option<TimeZone>,
    pub trace_id: Choice,
    pub span_id: Choice,
    pub line: Option<String>,
    /// Pairs of a name and the field that provides its value.
    pub labels: Vec<(String, String)>,
    pub metadata: Vec<(String, String)>,
    /// Whether every field becomes metadata.
    pub keeps_all: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub struct MultilineSettings {
    pub first_line: Option<String>,
    pub continuation: Option<String>,
    pub wait: Duration,
    pub max_lines: usize,
    pub max_bytes: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingError {
    /// The key within `parse`, such as `time.zone`.
    pub path: String,
    /// The problem, phrased to follow the key: `has ...` or `is ...`.
    pub why: String,
    pub help: String,
}

struct Compiler<'a> {
    budget: &'a mut Budget,
    errors: Vec<SettingError>,
}

impl Parser {
    /// Compiles settings, or returns all their errors. `name` identifies the parser in counters, and `matched` lists
    /// the fields that later stages need.
    pub fn new(
        name: &str,
        settings: &Settings,
        matched: &[String],
        budget: &mut Budget,
    ) -> Result<Parser, Vec<SettingError>> {
        let mut compiler = Compiler { budget, errors: Vec::new() };
        let regex = settings.regex.as_ref().and_then(|regex| compiler.regex("regex", regex));
        compiler.check_fields(settings, regex.as_ref());
        let local_zone = settings.local_zone.clone().unwrap_or(TimeZone::UTC);
        let parser = Parser {
            name: name.into(),
            reader: regex.map_or(Reader::Format(settings.format), Reader::Regex),
            wanted: wanted(settings, matched),
            has_wanted_fields: settings.keeps_all
                || matched.iter().any(|name| name != ORIGINAL_LINE)
                || settings.fields().next().is_some(),
            level_values: settings
                .level_values
                .iter()
                .filter_map(|(value, name)| compiler.level_value(value, name))
                .collect(),
            layouts: settings.layouts.iter().filter_map(|layout| compiler.layout(layout)).collect(),
            zone: settings.zone.as_ref().and_then(|zone| compiler.zone(zone, &local_zone)),
            local_zone,
            multiline: settings.multiline.as_ref().map(|multiline| compiler.multiline(multiline)),
            settings: settings.clone(),
        };
        if compiler.errors.is_empty() { Ok(parser) } else { Err(compiler.errors) }
    }

    /// Returns the settings that are accepted, but cannot work.
    pub fn warnings(&self) -> Vec<SettingError> {
        let layouts = self.settings.layouts.iter().zip(&self.layouts).filter(|(_, layout)| layout.repeats_date());
        let warning = |(text, _)| SettingError {
            path: "time.layout".to_owned(),
            why: format!("will match no time: `{text:.60}` looks like an example, and not like a layout"),
            help: "write Go's reference time, as in '2006-01-02 15:04:05', or '%Y-%m-%d %H:%M:%S'".to_owned(),
        };
        layouts.map(warning).collect()
    }
}

impl Settings {
    /// Returns each field that the settings name, with its key and its use.
    fn fields(&self) -> impl Iterator<Item = (String, &str, Use)> {
        let chosen = self.choices().into_iter().filter_map(|(key, choice, used)| match choice {
            Choice::Field(field) => Some((key.to_owned(), field.as_str(), used)),
            Choice::Usual | Choice::Off => None,
        });
        let line = self.line.iter().map(|field| ("line".to_owned(), field.as_str(), Use::Line));
        let labels =
            self.labels.iter().map(|(name, field)| (format!("labels.{name}"), &**field, Use::Label(name.clone())));
        let metadata = self.metadata.iter();
        let metadata =
            metadata.map(|(name, field)| (format!("metadata.{name}"), &**field, Use::Metadata(name.clone())));
        chosen.chain(line).chain(labels).chain(metadata)
    }

    fn choices(&self) -> [(&'static str, &Choice, Use); 4] {
        [
            ("level", &self.level, Use::Level),
            ("time", &self.time, Use::Time),
            ("trace_id", &self.trace_id, Use::TraceId),
            ("span_id", &self.span_id, Use::SpanId),
        ]
    }
}

/// Returns the usual keys of a meaning, each with its use.
fn usual_keys(used: &Use) -> Vec<(&'static str, Use)> {
    match used {
        Use::Level => keys::KEYS.iter().enumerate().map(|(at, key)| (key.name, Use::UsualLevel(at))).collect(),
        Use::Time => TIME_KEYS.iter().enumerate().map(|(at, key)| (*key, Use::UsualTime(at))).collect(),
        Use::TraceId => TRACE_KEYS.map(|key| (key, Use::TraceId)).into(),
        _ => SPAN_KEYS.map(|key| (key, Use::SpanId)).into(),
    }
}

fn wanted(settings: &Settings, matched: &[String]) -> Wanted {
    let usual = settings.choices().into_iter().filter(|(_, choice, _)| **choice == Choice::Usual);
    let usual = usual.flat_map(|(_, _, used)| usual_keys(&used));
    let named = settings.fields().map(|(_, field, used)| (field, used));
    Wanted::new(usual.chain(named).chain(matched.iter().map(|field| (field.as_str(), Use::Matched))))
}

impl Compiler<'_> {
    fn error(&mut self, path: &str, why: impl Into<String>, help: impl Into<String>) {
        self.errors.push(SettingError { path: path.to_owned(), why: why.into(), help: help.into() });
    }

    fn regex(&mut self, path: &str, expression: &str) -> Option<Search> {
        let excerpt: String = expression.chars().take(60).collect();
        let help = "write an RE2 expression in single quotes, such as '^(?P<time>\\S+) (?P<level>\\w+)'";
        let compiled = Search::new(expression, self.budget);
        compiled.map_err(|why| self.error(path, format!("cannot be used: the regex `{excerpt}` {why}"), help)).ok()
    }

    fn layout(&mut self, layout: &str) -> Option<Layout> {
        let help = "write rfc3339, unix, unix_ms, unix_us or unix_ns, a strftime layout such as '%Y-%m-%d %H:%M:%S', \
            or a Go layout such as '2006-01-02 15:04:05'";
        let why = |why| format!("cannot be used: the layout `{layout:.60}` {why}");
        Layout::new(layout).map_err(|error| self.error("time.layout", why(error), help)).ok()
    }

    fn level_value(&mut self, value: &str, name: &str) -> Option<(String, &'static str)> {
        let level = level::named(name.as_bytes());
        if level.is_none() {
            let help = format!("write one of {}", LEVELS.join(", "));
            self.error(&format!("level.values.{value}"), format!("is an unknown level: `{name:.60}`"), help);
        }
        Some((value.to_owned(), level?))
    }

    fn zone(&mut self, name: &str, local: &TimeZone) -> Option<TimeZone> {
        let zone = if name == "local" { Some(local.clone()) } else { time::zone(name) };
        if zone.is_none() {
            let help = "write a name such as Europe/Vienna or UTC, an offset such as '+01:00', or local";
            self.error("time.zone", format!("is an unknown time zone: `{name:.60}`"), help);
        }
        zone
    }

    fn multiline(&mut self, settings: &MultilineSettings) -> Multiline {
        let MultilineSettings { wait, max_lines, max_bytes, .. } = *settings;
        if !(Duration::from_millis(100)..=Duration::from_secs(60)).contains(&wait) {
            self.error("multiline.wait", "is out of range", "write a duration from 100ms to 1m");
        }
        if max_lines == 0 {
            self.error("multiline.max_lines", "is 0", "write a number from 1 on");
        }
        if max_bytes < 16 {
            self.error("multiline.max_bytes", "is too small", "write a size from 16B on");
        }
        let rule = match (&settings.first_line, &settings.continuation) {
            (Some(_), Some(_)) => {
                self.error("multiline.continuation", "cannot be used with `first_line`", "remove one of them");
                None
            }
            (Some(pattern), None) => self.regex("multiline.first_line", pattern).map(Rule::FirstLine),
            (None, Some(pattern)) => self.regex("multiline.continuation", pattern).map(Rule::Continuation),
            (None, None) => None,
        };
        Multiline { rule: rule.unwrap_or(Rule::Auto), wait, max_lines, max_bytes }
    }

    fn check_fields(&mut self, settings: &Settings, regex: Option<&Search>) {
        if settings.regex.is_some() && settings.format != Format::Auto {
            self.error("regex", "cannot be used with `format`", "remove one of them");
        }
        let groups: Vec<&str> = regex.into_iter().flat_map(Search::group_names).collect();
        if regex.is_some() && groups.is_empty() {
            self.error("regex", "has no named group, so it gives no field", "name a group, as in (?P<status>\\d+)");
        }
        for (key, field, _) in settings.fields() {
            if field.len() > PATH_BYTES_MAX {
                self.error(&key, format!("names a field of more than {PATH_BYTES_MAX} bytes"), "check the name");
            } else if !groups.is_empty() && !groups.contains(&field) {
                let why = format!("names the field `{field:.60}`, which is not a group of `regex`");
                self.error(&key, why, format!("use one of {}", groups.join(", ")));
            } else if settings.format == Format::None {
                self.error(&key, "names a field, but the format `none` has no fields", "choose another `format`");
            }
        }
        for (key, names, max) in
            [("labels", &settings.labels, LABELS_MAX), ("metadata", &settings.metadata, METADATA_MAX)]
        {
            if names.len() > max {
                self.error(key, format!("has more than {max} names"), "remove some, or write `metadata: all`");
            }
            if names.iter().any(|(name, _)| name.is_empty() || name.len() > PATH_BYTES_MAX) {
                self.error(key, format!("has a name that is empty or longer than {PATH_BYTES_MAX} bytes"), "rename it");
            }
        }
    }
}
