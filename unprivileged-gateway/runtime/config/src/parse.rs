//! The settings of `parse`, for sources of logs and for stages; `logs::parse` applies them.

use crate::StrictYaml;
use crate::unit::{self, DurationText, SizeText};
use logs::level::Scale;
use logs::multiline::{MAX_BYTES, MAX_LINES, WAIT};
use logs::parse::{Choice, Format, MultilineSettings, Settings};
use logs::time::{self, TimeZone};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// The value that turns a key off.
const OFF: &str = "off";
/// The maximum size of the annotation of a pod.
const ANNOTATION_BYTES_MAX: usize = 4096;
/// The maximum size of a time zone's file.
const ZONE_BYTES_MAX: u64 = 1 << 20;

/// `off`, the name of a format, or a map of settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum Parse {
    Word(ParseWord),
    Rules(Box<ParseRules>),
}

/// `off`, or a format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ParseWord {
    Off,
    #[serde(untagged)]
    Format(Format),
}

impl JsonSchema for ParseWord {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> std::borrow::Cow<'static, str> {
        "ParseWord".into()
    }

    fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
        let mut schema = Format::json_schema(generator);
        if let Some(words) = schema.get_mut("enum").and_then(|words| words.as_array_mut()) {
            words.push(OFF.into());
        }
        schema
    }
}

/// How lines are joined to records, and what is read out of each record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ParseRules {
    /// The format of the records. `auto` recognises it for each record. `text` finds only the time, the level and the
    /// trace ID, and `none` reads nothing.
    pub format: Format,
    /// A regular expression whose named groups are the fields. It replaces `format`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub regex: Option<String>,
    /// In a stage, the field, label or attribute that is parsed instead of the line.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// Remove the wrapping of Docker's json-file driver or of the CRI format from the lines of a source. With `false`,
    /// only the CRI wrapping of pod logs is removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("default" = true))]
    pub unwrap: Option<bool>,
    /// How lines are joined to records. Defaults to `auto` for a source, and to `off` for a stage.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub multiline: Option<Multiline>,
    /// The field that holds the level, `off`, or a map that also says what its values mean. Defaults to the usual keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub level: Option<Level>,
    /// The field that holds the time, `off`, or a map that also says how the time is written. Defaults to the usual
    /// keys, and to the start of a line without fields.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time: Option<Time>,
    /// The field that holds the trace ID, or `off`. Defaults to the usual keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trace_id: Option<String>,
    /// The field that holds the span ID, or `off`. Defaults to the usual keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub span_id: Option<String>,
    /// The field whose value replaces the line.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub line: Option<String>,
    /// Fields that become labels, as up to 8 `NAME: FIELD` pairs.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Fields that become structured metadata or attributes: `all`, or up to 64 `NAME: FIELD` pairs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Metadata>,
}

/// `auto`, `off`, or a map with a pattern and limits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub enum Multiline {
    Word(MultilineWord),
    Rules(MultilineRules),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum MultilineWord {
    Auto,
    Off,
}

/// How lines are joined. Without a pattern, stack traces are recognised as with `auto`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct MultilineRules {
    /// A line that matches this regular expression begins a record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_line: Option<String>,
    /// A line that matches this regular expression belongs to the record before it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub continuation: Option<String>,
    /// A record is complete when no line has followed it for this long, from 100ms to 1m.
    #[serde(with = "unit::duration")]
    #[schemars(with = "DurationText")]
    pub wait: Duration,
    /// A record with more lines is delivered in parts.
    pub max_lines: u32,
    /// A larger record is delivered in parts.
    #[serde(with = "unit::size")]
    #[schemars(with = "SizeText")]
    pub max_bytes: u64,
}

impl Default for MultilineRules {
    fn default() -> MultilineRules {
        MultilineRules { first_line: None, continuation: None, wait: WAIT, max_lines: MAX_LINES, max_bytes: MAX_BYTES }
    }
}

/// The name of a field, `off`, or a map.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub enum Time {
    Field(String),
    Rules(TimeRules),
}

/// The name of a field, `off`, or a map.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub enum Level {
    Field(String),
    Rules(LevelRules),
}

/// Where the level stands, and what its values mean.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct LevelRules {
    /// The field that holds the level. Defaults to the usual keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub field: Option<String>,
    /// The scale of levels that are numbers. By default the name of the field and the number decide.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scale: Option<Scale>,
    /// Further values and the levels that they mean, as `VALUE: LEVEL` pairs.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub values: BTreeMap<String, String>,
}

/// Where the time stands, and how it is written.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TimeRules {
    /// The field that holds the time. Defaults to the usual keys, and to the start of a line without fields.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub field: Option<String>,
    /// `rfc3339`, `unix`, `unix_ms`, `unix_us`, `unix_ns`, a strftime layout or a Go layout. By default the usual forms
    /// are recognised.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub layout: Option<String>,
    /// Further layouts, which are tried in order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub layouts: Vec<String>,
    /// The zone of times that name none, such as `Europe/Vienna`, `UTC` or `+01:00`. Defaults to the zone that a
    /// container's times show, and otherwise to the gateway's zone (`local`).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
}

/// `all`, or `NAME: FIELD` pairs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub enum Metadata {
    Word(MetadataWord),
    Fields(BTreeMap<String, String>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum MetadataWord {
    All,
}

/// The annotation of a pod, as a document.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Document {
    parse: Parse,
}

impl Parse {
    /// Reads the settings from a text, such as an annotation. The error says what is wrong with it.
    pub fn read(text: &str) -> Result<Parse, String> {
        if text.len() > ANNOTATION_BYTES_MAX {
            return Err(format!("the settings are longer than {ANNOTATION_BYTES_MAX} bytes"));
        }
        let indented: String = text.lines().flat_map(|line| ["  ", line, "\n"]).collect();
        let document = StrictYaml::<Document>::read("parse", &format!("parse:\n{indented}"), "parse");
        document
            .map(|document| document.value.parse)
            .map_err(|findings| findings.iter().map(|finding| finding.message.as_str()).collect::<Vec<_>>().join("; "))
    }

    /// Returns the settings for a source, or `None` for `off`.
    pub fn of_source(&self) -> Option<Settings> {
        self.settings(MultilineWord::Auto)
    }

    /// Returns the settings for a stage. With `off` the stage does nothing.
    pub(crate) fn of_stage(&self) -> Settings {
        self.settings(MultilineWord::Off).unwrap_or(Settings { format: Format::None, ..Settings::default() })
    }

    fn settings(&self, multiline: MultilineWord) -> Option<Settings> {
        let rules = match self.clone() {
            Parse::Word(ParseWord::Off) => return None,
            Parse::Word(ParseWord::Format(format)) => ParseRules { format, ..ParseRules::default() },
            Parse::Rules(rules) => *rules,
        };
        let multiline = match rules.multiline.unwrap_or(Multiline::Word(multiline)) {
            Multiline::Word(word) => (word == MultilineWord::Auto).then(MultilineRules::default),
            Multiline::Rules(rules) => Some(rules),
        };
        let time = match rules.time {
            Some(Time::Rules(time)) => time,
            Some(Time::Field(field)) => TimeRules { field: Some(field), ..TimeRules::default() },
            None => TimeRules::default(),
        };
        let level = match rules.level {
            Some(Level::Rules(level)) => level,
            Some(Level::Field(field)) => LevelRules { field: Some(field), ..LevelRules::default() },
            None => LevelRules::default(),
        };
        let choice = |field: Option<String>| match field {
            None => Choice::Usual,
            Some(field) if field == OFF => Choice::Off,
            Some(field) => Choice::Field(field),
        };
        Some(Settings {
            format: rules.format,
            regex: rules.regex,
            source: rules.source,
            unwrap: rules.unwrap.unwrap_or(true),
            multiline: multiline.map(|rules| MultilineSettings {
                first_line: rules.first_line,
                continuation: rules.continuation,
                wait: rules.wait,
                max_lines: rules.max_lines as usize,
                max_bytes: usize::try_from(rules.max_bytes).unwrap_or(usize::MAX).min(u32::MAX as usize),
            }),
            level: choice(level.field),
            level_scale: level.scale,
            level_values: level.values.into_iter().collect(),
            time: choice(time.field),
            layouts: time.layout.into_iter().chain(time.layouts).collect(),
            zone: time.zone,
            local_zone: local_zone(),
            trace_id: choice(rules.trace_id),
            span_id: choice(rules.span_id),
            line: rules.line,
            labels: rules.labels.into_iter().collect(),
            keeps_all: matches!(rules.metadata, Some(Metadata::Word(MetadataWord::All))),
            metadata: if let Some(Metadata::Fields(pairs)) = rules.metadata {
                Vec::from_iter(pairs)
            } else {
                Vec::new()
            },
        })
    }
}

/// Reads a value of `TZ` that is not a path.
pub(crate) fn named_zone(name: &str) -> Option<TimeZone> {
    time::zone(name).or_else(|| TimeZone::posix(name).ok())
}

/// Returns the zone of this machine as the C library finds it, or `None` for UTC.
pub fn local_zone() -> Option<TimeZone> {
    let name = std::env::var("TZ").unwrap_or_else(|_| "/etc/localtime".to_owned());
    let name = name.strip_prefix(':').unwrap_or(&name);
    if !name.starts_with('/') {
        return named_zone(name);
    }
    let mut rules = Vec::new();
    let file = std::fs::File::open(name).ok()?;
    std::io::Read::read_to_end(&mut std::io::Read::take(file, ZONE_BYTES_MAX), &mut rules).ok()?;
    TimeZone::tzif("local", &rules).ok()
}
