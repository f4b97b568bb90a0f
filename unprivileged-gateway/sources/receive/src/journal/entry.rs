//! Converts journal entries, as journalctl prints them, to an OTLP logs request.
//!
//! Only [`FIELDS`] and those that labels need are read. Any program on the machine can write them, so each may be
//! missing, binary or repeated. If the unit, the host or the priority is repeated, the first value is used.

use super::export::{Fields, Wanted};
use super::labels::{EntryLabels, Labelled};
use logs::loki::{JOURNAL, JOURNAL_LABELS};
use logs::multiline::Joinable;
use opentelemetry_proto::tonic::common::v1::any_value::Value as Any;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue};
use opentelemetry_proto::tonic::logs::v1::{LogRecord, LogsData, ResourceLogs, ScopeLogs};
use opentelemetry_proto::tonic::resource::v1::Resource;
use process::Pairs;
use process::stream::PART;
use std::hash::Hash;
use std::sync::Arc;
use xxhash_rust::xxh3::Xxh3;

/// The default of the label `job`.
const JOB: &str = "systemd-journal";
/// The maximum length of a cursor that a WAL watermark can hold.
const CURSOR_BYTES_MAX: usize = 255;
/// The fields that are always requested from journalctl.
const FIELDS: [&str; 17] = [
    "__CURSOR",
    "__REALTIME_TIMESTAMP",
    "CONTAINER_ID",
    "CONTAINER_PARTIAL_MESSAGE",
    "MESSAGE",
    "MESSAGE_ID",
    "PRIORITY",
    "SYSLOG_IDENTIFIER",
    "UNIT",
    "_COMM",
    "_HOSTNAME",
    "_LINE_BREAK",
    "_PID",
    "_SYSTEMD_UNIT",
    "_SYSTEMD_USER_UNIT",
    "_TRANSPORT",
    "_UID",
];
/// The attribute with the name of a unit whose label lacks the part that changes.
const WHOLE_UNIT: &str = "journal.unit";
/// Pairs of a field and the attribute of the record that it becomes.
const ATTRIBUTES: [(&str, &str); 6] = [
    ("SYSLOG_IDENTIFIER", "syslog.identifier"),
    ("_PID", "process.pid"),
    ("_COMM", "process.command"),
    ("_UID", "user.id"),
    ("_TRANSPORT", "journal.transport"),
    ("MESSAGE_ID", "journal.message_id"),
];

/// Returns the fields that [`Entry::parse`] needs.
pub(super) fn wanted(labels: &EntryLabels) -> Wanted {
    let mut wanted = labels.used().clone();
    wanted.named.extend(FIELDS.map(str::to_owned));
    wanted
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Entry {
    /// The journal position at which reading resumes after this entry.
    pub(super) cursor: String,
    /// The timestamp, in Unix nanoseconds.
    at: u64,
    /// The text, which need not be UTF-8 until its pieces are joined.
    message: Vec<u8>,
    /// Whether Docker, Podman or journald has cut the line, so that the writer's next entry continues it.
    is_piece: bool,
    /// The ID of the container, because one daemon writes for all of them.
    container: String,
    unit: String,
    /// This is an `Err` if a setting drops the entry, which then only advances the position.
    pub(super) labels: Labelled,
    /// The OTLP severity number and the name of the level.
    level: Option<(i32, &'static str)>,
    pub(super) attributes: Vec<(&'static str, String)>,
}

impl Entry {
    /// Returns a short reason if the entry has no valid cursor or timestamp.
    pub(super) fn parse(fields: &Fields, labels: &mut EntryLabels) -> Result<Entry, &'static str> {
        let cursor = text_of(fields, "__CURSOR");
        if cursor.is_empty() || cursor.len() > CURSOR_BYTES_MAX {
            return Err("its cursor is missing or too long");
        }
        let at = text_of(fields, "__REALTIME_TIMESTAMP")
            .parse::<u64>()
            .map_err(|_| "its timestamp is missing or invalid")?;

        let kept =
            ATTRIBUTES.iter().map(|(from, to)| (*to, text_of(fields, from))).filter(|(_, value)| !value.is_empty());
        let mut attributes: Vec<_> = kept.collect();
        let mut unit = unit_of(fields);
        if let Some(lasting) = super::unit_name::lasting(&unit) {
            attributes.push((WHOLE_UNIT, std::mem::replace(&mut unit, lasting)));
        }
        let host = first_value(fields, "_HOSTNAME");
        let level = level(&first_value(fields, "PRIORITY"));
        let defaults = [("job", JOB), ("unit", &unit), ("hostname", &host), ("level", level.unwrap_or_default().1)];
        Ok(Entry {
            cursor,
            at: at.saturating_mul(1000),
            message: fields.get("MESSAGE").cloned().unwrap_or_default(),
            is_piece: text_of(fields, "CONTAINER_PARTIAL_MESSAGE") == "true"
                || text_of(fields, "_LINE_BREAK") == "line-max",
            container: text_of(fields, "CONTAINER_ID"),
            labels: labels.of(&defaults, fields),
            unit,
            level,
            attributes,
        })
    }

    /// Returns a number that is equal for the lines that one process or container has written with one priority.
    pub(super) fn writer(&self) -> u128 {
        let mut hash = Xxh3::new();
        (&self.unit, &self.container, &self.labels, self.level, &self.attributes).hash(&mut hash);
        hash.digest128()
    }

    /// Returns the approximate number of bytes that the entry adds to a request.
    pub(super) fn estimated_size(&self) -> usize {
        let labels = self.labels.iter().flat_map(|labels| labels.iter()).map(|(_, value)| value);
        let values = self.attributes.iter().map(|(_, value)| value).chain(labels);
        64 + self.message.len() + values.map(|value| value.len() + 48).sum::<usize>()
    }
}

impl Joinable for Entry {
    fn text(&mut self) -> &mut Vec<u8> {
        &mut self.message
    }

    fn written_at(&self) -> u64 {
        self.at
    }

    fn is_piece(&self) -> bool {
        self.is_piece
    }

    fn mark_part(&mut self, number: usize) {
        self.attributes.push((PART, number.to_string()));
    }
}

/// Returns the text of a field, which is empty if the field is missing.
fn text_of(fields: &Fields, name: &str) -> String {
    fields.get(name).map(|value| String::from_utf8_lossy(value).into_owned()).unwrap_or_default()
}

/// Returns the first value of a field that may be repeated. [`Fields`] has one value per line.
fn first_value(fields: &Fields, name: &str) -> String {
    text_of(fields, name).lines().next().unwrap_or_default().to_owned()
}

/// An entry without a unit is attributed to its program, or else to its transport, such as `kernel`.
fn unit_of(fields: &Fields) -> String {
    // All units of a user lie within `user@UID.service`, which stays the name of only their manager.
    let user_unit = first_value(fields, "_SYSTEMD_USER_UNIT");
    if !user_unit.is_empty() && user_unit != "init.scope" {
        return user_unit;
    }
    let names = ["_SYSTEMD_UNIT", "UNIT", "SYSLOG_IDENTIFIER", "_TRANSPORT"];
    names.into_iter().map(|name| first_value(fields, name)).find(|unit| !unit.is_empty()).unwrap_or_default()
}

/// Maps a syslog priority to an OTLP severity number and a level name.
fn level(priority: &str) -> Option<(i32, &'static str)> {
    match priority {
        "0" | "1" => Some((21, "fatal")),
        "2" => Some((21, "critical")),
        "3" => Some((17, "error")),
        "4" => Some((13, "warn")),
        "5" | "6" => Some((9, "info")),
        "7" => Some((5, "debug")),
        _ => None,
    }
}

/// Builds one request with a resource for each unit and set of labels, in order of first appearance. Also returns the
/// pairs of an attribute and the label that it becomes. Dropped entries are omitted.
///
/// If their times `may_be_wrong`, each is repeated as the observed time. Delivery can then tell it from a time that a
/// stage has taken from the line.
pub(super) fn request(entries: &[Entry], may_be_wrong: bool) -> (LogsData, Pairs) {
    type UnitRecords<'a> = ((&'a str, &'a Arc<Pairs>), Vec<LogRecord>);
    let mut groups: Vec<UnitRecords<'_>> = Vec::new();
    for entry in entries {
        let Ok(labels) = &entry.labels else { continue };
        let key = (entry.unit.as_str(), labels);
        let at = groups.iter().position(|(known, _)| *known == key).unwrap_or(groups.len());
        if at == groups.len() {
            groups.push((key, Vec::new()));
        }
        let (_, records) = &mut groups[at];
        records.push(LogRecord { observed_time_unix_nano: if may_be_wrong { entry.at } else { 0 }, ..record(entry) });
    }

    let mut table: Pairs = JOURNAL_LABELS.map(|(attribute, label)| (attribute.into(), label.into())).into();
    let mut resource_logs = Vec::with_capacity(groups.len());
    for ((unit, labels), log_records) in groups {
        let attributes = resource_attributes(unit, labels, &mut table);
        resource_logs.push(ResourceLogs {
            resource: Some(Resource { attributes, ..Resource::default() }),
            scope_logs: vec![ScopeLogs { log_records, ..ScopeLogs::default() }],
            ..ResourceLogs::default()
        });
    }
    (LogsData { resource_logs }, table)
}

/// Converts labels to attributes. A label that is not built in keeps its name, and is added to `table`.
fn resource_attributes(unit: &str, labels: &Pairs, table: &mut Pairs) -> Vec<KeyValue> {
    let value = |label: &str| labels.iter().find(|(name, _)| name == label).map_or("", |(_, value)| value);
    // The first attribute marks an entry of the journal, so it stays even if `job` was removed.
    let mut attributes = vec![pair(JOURNAL, value("job").to_owned())];
    let built_in = [
        ("service.name", unit),
        ("systemd.unit", value("unit")),
        ("host.name", value("hostname")),
        ("level", value("level")),
    ];
    for (name, value) in built_in {
        if !value.is_empty() {
            attributes.push(pair(name, value.to_owned()));
        }
    }

    for (name, value) in labels {
        if JOURNAL_LABELS.iter().any(|(_, label)| label == name) {
            continue;
        }
        attributes.push(pair(name, value.clone()));
        if table.iter().all(|(_, label)| label != name) {
            table.push((name.clone(), name.clone()));
        }
    }
    attributes
}

fn record(entry: &Entry) -> LogRecord {
    let (severity_number, level) = entry.level.unwrap_or_default();
    LogRecord {
        time_unix_nano: entry.at,
        severity_number,
        severity_text: level.to_owned(),
        body: Some(AnyValue { value: Some(Any::StringValue(String::from_utf8_lossy(&entry.message).into_owned())) }),
        attributes: entry.attributes.iter().map(|(name, value)| pair(name, value.clone())).collect(),
        ..LogRecord::default()
    }
}

fn pair(name: &str, value: String) -> KeyValue {
    KeyValue {
        key: name.to_owned(),
        value: Some(AnyValue { value: Some(Any::StringValue(value)) }),
        ..KeyValue::default()
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::journal) fn parse_with(journal: &config::Journal, mut export: &[u8]) -> Result<Entry, &'static str> {
        let mut labels = EntryLabels::new(journal).expect("the rules are valid");
        let fields = crate::journal::export::next_entry(&mut export, &wanted(&labels));
        Entry::parse(&fields.map_err(|_| "it is truncated")?, &mut labels)
    }

    pub(in crate::journal) fn parse(export: &[u8]) -> Result<Entry, &'static str> {
        parse_with(&config::Journal::default(), export)
    }

    #[test]
    fn an_entry_is_read_whatever_form_its_fields_have() {
        let export =
            b"__CURSOR=s=1;i=2\n__REALTIME_TIMESTAMP=1700000000000001\nMESSAGE\n\x03\0\0\0\0\0\0\0hi\xff\nPRIORITY=3\n\
            PRIORITY=6\n_SYSTEMD_UNIT=a.service\n_SYSTEMD_UNIT=b.service\n_COMM=\nX=y\n\n";
        assert!((0..export.len()).all(|cut| parse(&export[..cut]).is_err()));
        let entry = parse(export).expect("the entry is valid");
        assert_eq!(
            (entry.at, &entry.message[..], &entry.unit[..]),
            (1_700_000_000_000_001_000, &b"hi\xff"[..], "a.service")
        );
        assert_eq!(entry.level, Some((17, "error")));
        for bad in [&b"\n"[..], b"__CURSOR=x\n\n", b"__CURSOR=x\n__REALTIME_TIMESTAMP=-1\n\n"] {
            assert!(parse(bad).is_err());
        }
    }

    #[test]
    fn a_unit_of_a_user_has_its_own_name() {
        for (user_unit, expected) in [("backup.service", "backup.service"), ("init.scope", "user@1000.service")] {
            let export = format!(
                "__CURSOR=c\n__REALTIME_TIMESTAMP=1\n_SYSTEMD_UNIT=user@1000.service\n\
                 _SYSTEMD_USER_UNIT={user_unit}\n\n"
            );
            assert_eq!(parse(export.as_bytes()).expect("the entry is valid").unit, expected);
        }
    }

    #[test]
    fn entries_of_one_unit_and_level_share_a_resource_and_keep_their_order() {
        let entry = |unit: &str, priority: &str, message: &str| {
            let line = format!(
                "__CURSOR=c\n__REALTIME_TIMESTAMP=1\nMESSAGE={message}\nPRIORITY={priority}\n_SYSTEMD_UNIT={unit}\n\n"
            );
            parse(line.as_bytes()).expect("the entry is valid")
        };
        let (request, _) =
            request(&[entry("a", "6", "1"), entry("b", "6", "2"), entry("a", "6", "3"), entry("a", "3", "4")], false);
        let counts: Vec<usize> = request.resource_logs.iter().map(|r| r.scope_logs[0].log_records.len()).collect();
        assert_eq!(counts, [2, 1, 1]);
    }
}
