//! Decodes OTLP logs and file lines into lines with the labels and metadata that they would have in Loki.
//!
//! Lines of one resource and scope share their labels and common metadata. A line is shown up to [`LINE_BYTES_MAX`].

use crate::instance::{SourceNames, instance_of, is_loopback};
use crate::value::{LINE_BYTES_MAX, VALUE_BYTES_MAX, cut, metadata_name, text};
use api::Instance;
use logs::chunk::FileLabels;
use logs::loki::{LabelTable, is_on_lines, severity_level};
use logs::{ansi, record};
use model::envelope::{FrameKind, IntakeMetadata};
use model::hex;
use opentelemetry_proto::tonic::common::v1::InstrumentationScope;
use opentelemetry_proto::tonic::logs::v1::LogRecord;
use opentelemetry_proto::tonic::resource::v1::Resource;
use process::LineRecord;
use std::collections::BTreeMap;
use store::reader::router::labels_of;

/// The estimated overhead of one heap allocation.
pub(super) const ALLOCATION_BYTES: usize = 16;

/// The maximum length of a line of a file that a search sees.
pub(super) const SEARCHED_BYTES_MAX: usize = 256 << 10;

pub(super) const UNKNOWN: &str = "unknown";

pub(super) type Pairs = Vec<(String, String)>;

/// The labels and metadata that the lines of one resource and scope share.
#[derive(Debug, Default)]
pub(super) struct LineGroup {
    pub(super) service: String,
    pub(super) instance: Option<Instance>,
    pub(super) source: SourceNames,
    pub(super) labels: BTreeMap<String, String>,
    pub(super) metadata: BTreeMap<String, String>,
    /// What conditions can match besides the record. For a file these are all its labels, and for OTLP they are the
    /// attributes that are not shown.
    pub(super) matched: Pairs,
}

impl LineGroup {
    pub(super) fn origin(&self) -> Vec<&str> {
        api::origin(&self.service, &self.labels, &self.metadata)
    }

    /// Returns the Kubernetes namespace and the name of the pod, or empty texts.
    pub(super) fn pod(&self) -> [&str; 2] {
        [["namespace", "k8s_namespace_name"], ["pod", "k8s_pod_name"]].map(|names| {
            let value = names.iter().find_map(|name| self.labels.get(*name).or_else(|| self.metadata.get(*name)));
            value.map_or("", String::as_str)
        })
    }

    pub(super) fn with_instance(self, peer: &str) -> LineGroup {
        let label = |name| self.labels.get(name).map(String::as_str);
        let pid = self
            .metadata
            .get("process_pid")
            .filter(|_| is_loopback(peer) && !self.metadata.contains_key("container_id"));
        LineGroup {
            instance: instance_of(label("namespace"), label("pod"), pid.and_then(|pid| pid.parse().ok())),
            ..self
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Line {
    /// The line's time in Unix nanoseconds.
    pub(super) at: u64,
    pub(super) level: &'static str,
    pub(super) line: Box<str>,
    pub(super) metadata: Box<[(String, String)]>,
    /// A label hides the first this many pairs of the metadata if it has their name.
    pub(super) yielding: usize,
    pub(super) trace_id: [u8; 16],
    pub(super) span_id: [u8; 8],
}

/// Returns the text of a line as it is shown.
fn shown_text(line: &[u8]) -> Box<str> {
    cut(&String::from_utf8_lossy(&ansi::strip(line)), LINE_BYTES_MAX).into()
}

impl Line {
    pub(super) fn trace_hex(&self) -> String {
        if self.trace_id == [0; 16] { String::new() } else { hex::encode(self.trace_id) }
    }

    pub(super) fn span_hex(&self) -> String {
        if self.span_id == [0; 8] { String::new() } else { hex::encode(self.span_id) }
    }
}

/// Returns the approximate memory of a line.
pub(super) fn line_bytes(line: &Line) -> usize {
    let pair_overhead = size_of::<(String, String)>() + 2 * ALLOCATION_BYTES;
    let metadata: usize = line.metadata.iter().map(|(name, value)| pair_overhead + name.len() + value.len()).sum();
    size_of::<Line>() + 2 * ALLOCATION_BYTES + line.line.len() + metadata
}

/// `closing` belongs to the frame that completes the line.
pub(super) fn file_group(line: &record::Line<'_>, files: &FileLabels, closing: &IntakeMetadata) -> LineGroup {
    let matched = labels_of(&files.for_conditions(), &line.source);
    let (labels, metadata) = files.of(&line.source, line.stream);
    let labels: BTreeMap<String, String> = labels.into_iter().map(|(n, v)| (n, cut(&v, VALUE_BYTES_MAX))).collect();
    let metadata = metadata.into_iter().map(|(n, v)| (metadata_name(&n), cut(&v, VALUE_BYTES_MAX))).collect();
    let source = if line.source.is_file() {
        SourceNames { name: model::file_roots::source_name(&line.source.root).into_owned(), tenant: String::new() }
    } else {
        SourceNames::of(closing, FrameKind::LogRecords)
    };

    let service =
        LineRecord::of(source.fields(closing.received_at), &matched, &line.record).service().unwrap_or_default();
    let service = cut(&String::from_utf8_lossy(service), VALUE_BYTES_MAX);
    LineGroup { service, instance: None, source, labels, metadata, matched }.with_instance("")
}

pub(super) fn file_level(line: &record::Line<'_>) -> &'static str {
    line.level().unwrap_or(UNKNOWN)
}

pub(super) fn file_line(line: &record::Line<'_>) -> Line {
    let level = file_level(line);
    // A line's own labels are kept with its metadata, so that the lines of a file still share one group.
    let own = line.metadata.iter().chain(line.labels.iter());
    let own = own.filter(|(name, _)| level == UNKNOWN || *name != "detected_level");
    let own = own.map(|(name, value)| (metadata_name(name), cut(value, VALUE_BYTES_MAX)));
    let detected = (level != UNKNOWN).then(|| ("detected_level".to_owned(), level.to_owned()));
    Line {
        at: line.at,
        level,
        metadata: own.chain(detected).collect(),
        yielding: line.metadata.iter().filter(|(name, _)| level == UNKNOWN || *name != "detected_level").count(),
        line: shown_text(&line.text),
        trace_id: line.trace_id.unwrap_or_default(),
        span_id: line.span_id.unwrap_or_default(),
    }
}

/// Returns the group of a scope. `number` is the position of its resource in the request.
pub(super) fn otlp_group(
    intake_meta: &IntakeMetadata,
    number: usize,
    service: String,
    resource: &Resource,
    scope: &InstrumentationScope,
) -> LineGroup {
    let mut group =
        LineGroup { service, source: SourceNames::of(intake_meta, FrameKind::OtlpLogs), ..LineGroup::default() };
    let resource = &resource.attributes;
    let (known, unshown): (Vec<_>, Vec<_>) = intake_meta.enrichment_of(number).partition(|(name, _)| is_on_lines(name));
    group.matched.extend(unshown.into_iter().map(|(name, value)| (name.to_owned(), cut(value, VALUE_BYTES_MAX))));
    let table = LabelTable::of(&intake_meta.labels, |wanted| resource.iter().any(|attribute| attribute.key == wanted));
    let mut put = |name: &str, value: String| match table.rows.iter().find(|(attribute, _)| *attribute == name) {
        Some((_, "")) => {
            group.matched.push((name.to_owned(), value));
            None
        }
        Some((_, label)) => group.labels.insert((*label).to_owned(), value),
        None => group.metadata.insert(metadata_name(name), value),
    };
    // Enrichment comes first, so that the sender's attributes overwrite it.
    for (name, value) in known {
        put(name, cut(value, VALUE_BYTES_MAX));
    }
    for attribute in resource {
        put(&attribute.key, text(attribute.value.as_ref(), VALUE_BYTES_MAX));
    }
    for attribute in &scope.attributes {
        group.metadata.insert(metadata_name(&attribute.key), text(attribute.value.as_ref(), VALUE_BYTES_MAX));
    }
    for (name, value) in [("scope_name", &scope.name), ("scope_version", &scope.version)] {
        if !value.is_empty() {
            group.metadata.insert(name.to_owned(), cut(value, VALUE_BYTES_MAX));
        }
    }
    group.labels.retain(|_, value| !value.is_empty());
    if !table.is_otlp {
        return group;
    }
    if let Some(name) = group.labels.get("service_name") {
        let namespace = group.labels.get("service_namespace").map(|name| format!("{name}/")).unwrap_or_default();
        group.labels.insert("job".to_owned(), format!("{namespace}{name}"));
    }
    group.labels.insert("exporter".to_owned(), "OTLP".to_owned());
    group
}

/// Returns the metadata for a record's severity. The text and number are omitted if the level implies them.
fn severity(record: &LogRecord, level: &str) -> Pairs {
    let number = record.severity_number;
    let text = record.severity_text.as_str();
    let mut pairs = Pairs::new();
    if !text.is_empty() && text.to_ascii_lowercase() != level {
        pairs.push(("severity_text".to_owned(), cut(text, VALUE_BYTES_MAX)));
    }
    if number != 0 && !((1..=24).contains(&number) && number % 4 == 1) {
        pairs.push(("severity_number".to_owned(), number.to_string()));
    }
    if number != 0 || !text.is_empty() {
        pairs.push(("detected_level".to_owned(), level.to_owned()));
    }
    pairs
}

pub(super) fn line(record: &LogRecord, received_at: u64) -> Line {
    let level = severity_level(record.severity_number, record.severity_text.as_bytes());
    let mut metadata = Pairs::new();
    for attribute in &record.attributes {
        metadata
            .push((metadata_name(&attribute.key), cut(&text(attribute.value.as_ref(), usize::MAX), VALUE_BYTES_MAX)));
    }
    if !record.event_name.is_empty() {
        metadata.push(("event_name".to_owned(), cut(&record.event_name, VALUE_BYTES_MAX)));
    }
    metadata.extend(severity(record, level));
    let has_severity = record.severity_number != 0 || !record.severity_text.is_empty();
    let in_text = || logs::level::detect(text(record.body.as_ref(), VALUE_BYTES_MAX).as_bytes());
    let level = if has_severity { level } else { in_text().unwrap_or(level) };
    let at = [record.time_unix_nano, record.observed_time_unix_nano].into_iter().find(|at| *at != 0);
    Line {
        at: at.unwrap_or(received_at),
        level,
        line: shown_text(text(record.body.as_ref(), usize::MAX).as_bytes()),
        metadata: metadata.into(),
        yielding: 0,
        trace_id: record.trace_id.as_slice().try_into().unwrap_or_default(),
        span_id: record.span_id.as_slice().try_into().unwrap_or_default(),
    }
}
