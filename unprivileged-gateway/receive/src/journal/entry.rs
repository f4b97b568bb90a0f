//! Converts journal entries, as journalctl prints them, to an OTLP logs request.
//!
//! Only [`FIELDS`] are read. Any program on the machine can write them, so each may be missing, binary or repeated. If
//! the unit, the host or the priority is repeated, the first value is used.

use super::export::Fields;
use model::loki::JOURNAL;
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value::Value as Any};
use opentelemetry_proto::tonic::logs::v1::{LogRecord, ResourceLogs, ScopeLogs};
use opentelemetry_proto::tonic::resource::v1::Resource;

/// The `job` label of every entry.
pub(super) const JOB: &str = "systemd-journal";
/// The maximum length of a cursor that a WAL watermark can hold.
const CURSOR_BYTES_MAX: usize = 255;
/// The fields requested from journalctl.
pub(super) const FIELDS: [&str; 14] = [
    "__CURSOR",
    "__REALTIME_TIMESTAMP",
    "MESSAGE",
    "MESSAGE_ID",
    "PRIORITY",
    "SYSLOG_IDENTIFIER",
    "UNIT",
    "_COMM",
    "_HOSTNAME",
    "_PID",
    "_SYSTEMD_UNIT",
    "_SYSTEMD_USER_UNIT",
    "_TRANSPORT",
    "_UID",
];

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Entry {
    /// The journal position at which reading resumes after this entry.
    pub(super) cursor: String,
    /// The timestamp, in Unix nanoseconds.
    at: u64,
    pub(super) message: String,
    unit: String,
    host: String,
    /// The OTLP severity number and the name of the level.
    level: Option<(i32, &'static str)>,
    pub(super) attributes: Vec<(&'static str, String)>,
}

impl Entry {
    /// Returns a short reason if the entry has no valid cursor or timestamp.
    pub(super) fn parse(fields: &Fields) -> Result<Entry, &'static str> {
        let field =
            |name: &str| fields.get(name).map(|value| String::from_utf8_lossy(value).into_owned()).unwrap_or_default();
        let first = |name: &str| field(name).lines().next().unwrap_or_default().to_owned();
        let cursor = field("__CURSOR");
        if cursor.is_empty() || cursor.len() > CURSOR_BYTES_MAX {
            return Err("its cursor is missing or too long");
        }
        let at = field("__REALTIME_TIMESTAMP").parse::<u64>().map_err(|_| "its timestamp is missing or invalid")?;
        let names = ["_SYSTEMD_UNIT", "UNIT", "_SYSTEMD_USER_UNIT", "SYSLOG_IDENTIFIER"];
        let unit = names.into_iter().map(first).find(|unit| !unit.is_empty());
        const ATTRIBUTES: [(&str, &str); 6] = [
            ("SYSLOG_IDENTIFIER", "syslog.identifier"),
            ("_PID", "process.pid"),
            ("_COMM", "process.command"),
            ("_UID", "user.id"),
            ("_TRANSPORT", "journal.transport"),
            ("MESSAGE_ID", "journal.message_id"),
        ];
        let kept = ATTRIBUTES.iter().map(|(from, to)| (*to, field(from))).filter(|(_, value)| !value.is_empty());
        Ok(Entry {
            cursor,
            at: at.saturating_mul(1000),
            message: field("MESSAGE"),
            unit: unit.unwrap_or_else(|| first("_TRANSPORT")),
            host: first("_HOSTNAME"),
            level: level(&first("PRIORITY")),
            attributes: kept.collect(),
        })
    }

    /// Whether both entries are lines that the same process has written with the same priority.
    pub(super) fn has_writer_of(&self, other: &Entry) -> bool {
        (&self.unit, &self.host, self.level, &self.attributes)
            == (&other.unit, &other.host, other.level, &other.attributes)
    }

    /// Returns the approximate number of bytes that the entry adds to a request.
    pub(super) fn estimated_size(&self) -> usize {
        256 + self.message.len() + self.attributes.iter().map(|(_, value)| value.len() + 48).sum::<usize>()
    }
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

/// Builds one request with a resource for each unit, host and level, in order of first appearance.
pub(super) fn request(entries: &[Entry]) -> ExportLogsServiceRequest {
    type Group<'a> = ((&'a str, &'a str, &'a str), Vec<LogRecord>);
    let mut groups: Vec<Group<'_>> = Vec::new();
    for entry in entries {
        let key = (entry.unit.as_str(), entry.host.as_str(), entry.level.map_or("", |(_, name)| name));
        let at = groups.iter().position(|(k, _)| *k == key).unwrap_or_else(|| {
            groups.push((key, Vec::new()));
            groups.len() - 1
        });
        groups[at].1.push(record(entry));
    }
    let resource_logs = groups.into_iter().map(|((unit, host, level), log_records)| {
        let attributes =
            [(JOURNAL, JOB), ("service.name", unit), ("systemd.unit", unit), ("host.name", host), ("level", level)];
        let attributes =
            attributes.iter().filter(|(_, value)| !value.is_empty()).map(|(n, v)| pair(n, (*v).to_owned()));
        ResourceLogs {
            resource: Some(Resource { attributes: attributes.collect(), ..Resource::default() }),
            scope_logs: vec![ScopeLogs { log_records, ..ScopeLogs::default() }],
            ..ResourceLogs::default()
        }
    });
    ExportLogsServiceRequest { resource_logs: resource_logs.collect() }
}

fn record(entry: &Entry) -> LogRecord {
    let (severity_number, level) = entry.level.unwrap_or_default();
    LogRecord {
        time_unix_nano: entry.at,
        severity_number,
        severity_text: level.to_owned(),
        body: Some(AnyValue { value: Some(Any::StringValue(entry.message.clone())) }),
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
mod tests {
    use super::*;

    fn parse(mut export: &[u8]) -> Result<Entry, &'static str> {
        Entry::parse(&crate::journal::export::next_entry(&mut export, &FIELDS).map_err(|_| "it is truncated")?)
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
            (1_700_000_000_000_001_000, "hi\u{fffd}", "a.service")
        );
        assert_eq!(entry.level, Some((17, "error")));
        for bad in [&b"\n"[..], b"__CURSOR=x\n\n", b"__CURSOR=x\n__REALTIME_TIMESTAMP=-1\n\n"] {
            assert!(parse(bad).is_err());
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
        let request =
            request(&[entry("a", "6", "1"), entry("b", "6", "2"), entry("a", "6", "3"), entry("a", "3", "4")]);
        let counts: Vec<usize> = request.resource_logs.iter().map(|r| r.scope_logs[0].log_records.len()).collect();
        assert_eq!(counts, [2, 1, 1]);
    }
}
