//! Decodes OTLP logs and file lines into lines with the labels and metadata that they would have in Loki.
//!
//! Lines of one resource and scope share their labels and common metadata. A line is shown up to [`LINE_BYTES_MAX`],
//! and searched up to [`SEARCHED_BYTES_MAX`].

use crate::instance::{FramePlace, SourceNames, instance_of, is_loopback};
use crate::records::{DecodeError, Encoded};
use crate::value::{LINE_BYTES_MAX, VALUE_BYTES_MAX, cut, head, metadata_name, text};
use api::Instance;
use logs::chunk::FileLabels;
use logs::loki::{LabelTable, is_on_lines, severity_level};
use logs::{ansi, record};
use model::envelope::{FrameKind, IntakeMetadata};
use model::hex;
use model::otlp::RequestKind;
use otlp_types::common::{InstrumentationScope, Resource};
use otlp_types::logs::LogRecord;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The maximum number of lines in a chunk, which is stored and evicted as a unit.
pub(super) const CHUNK_LINES_MAX: usize = 256;
/// A chunk also ends with the line that reaches this size.
const CHUNK_BYTES_MAX: usize = 256 << 10;
/// The estimated overhead of one heap allocation.
pub(super) const ALLOCATION_BYTES: usize = 16;

/// The maximum length of a line of a file, and of any text in memory, that a search sees.
pub(super) const SEARCHED_BYTES_MAX: usize = 256 << 10;

pub(super) const UNKNOWN: &str = "unknown";
/// The names of the metadata that are made from other fields of a record. The last is one of its texts.
pub(super) const DERIVED_METADATA: [&str; 4] = ["detected_level", "severity_text", "severity_number", "event_name"];

pub(super) type Pairs = Vec<(String, String)>;

/// The labels and metadata that the lines of one resource and scope share.
#[derive(Debug, Default)]
pub(super) struct LineGroup {
    pub(super) service: String,
    pub(super) instance: Option<Instance>,
    pub(super) source: SourceNames,
    pub(super) labels: BTreeMap<String, String>,
    pub(super) metadata: BTreeMap<String, String>,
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

    fn with_instance(self, peer: &str) -> LineGroup {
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
    pub(super) trace_id: [u8; 16],
    pub(super) span_id: [u8; 8],
    /// What a search must see although it is too long to show.
    uncut: Option<Box<Uncut>>,
}

#[derive(Clone, Debug, Default)]
struct Uncut {
    line: Option<String>,
    values: Vec<String>,
}

impl Uncut {
    /// Returns a value as it is shown.
    fn shorten(&mut self, value: &str) -> String {
        self.values.extend((value.len() > VALUE_BYTES_MAX).then(|| head(value, SEARCHED_BYTES_MAX).to_owned()));
        cut(value, VALUE_BYTES_MAX)
    }

    /// Returns the text of the line as it is shown.
    fn shorten_line(&mut self, line: &[u8]) -> Box<str> {
        let line = ansi::strip(line);
        let line = String::from_utf8_lossy(&line);
        self.line = (line.len() > LINE_BYTES_MAX).then(|| head(&line, SEARCHED_BYTES_MAX).to_owned());
        cut(&line, LINE_BYTES_MAX).into()
    }

    fn if_any(self) -> Option<Box<Uncut>> {
        (self.line.is_some() || !self.values.is_empty()).then(|| Box::new(self))
    }
}

impl Line {
    pub(super) fn whole_text(&self) -> &str {
        self.uncut.as_ref().and_then(|uncut| uncut.line.as_deref()).unwrap_or(&self.line)
    }

    /// Returns the texts in which a word is searched for.
    pub(super) fn texts(&self) -> impl Iterator<Item = &str> {
        let stored = self.metadata.iter().filter(|(name, _)| !DERIVED_METADATA[..3].contains(&name.as_str()));
        let values = stored.map(|(_, value)| value).chain(self.uncut.iter().flat_map(|uncut| &uncut.values));
        std::iter::once(self.whole_text()).chain(values.map(String::as_str))
    }

    pub(super) fn trace_hex(&self) -> String {
        if self.trace_id == [0; 16] { String::new() } else { hex::encode(&self.trace_id) }
    }

    pub(super) fn span_hex(&self) -> String {
        if self.span_id == [0; 8] { String::new() } else { hex::encode(&self.span_id) }
    }
}

/// Lines of one frame and group, in arrival order.
#[derive(Debug)]
pub(super) struct Chunk {
    pub(super) place: FramePlace,
    /// The index of the first line within the frame.
    pub(super) first_index: u32,
    /// The number of lines that the view had seen before this chunk.
    pub(super) first_number: u64,
    /// The receive time in Unix nanoseconds.
    pub(super) received_at: u64,
    pub(super) group: Arc<LineGroup>,
    pub(super) lines: Box<[Line]>,
    /// The chunk's total size. A shared group is counted in each of its chunks, so the sum is never too small.
    pub(super) bytes: usize,
}

fn pairs_bytes<'a>(pairs: impl Iterator<Item = (&'a String, &'a String)>) -> usize {
    let each = size_of::<(String, String)>() + 2 * ALLOCATION_BYTES;
    pairs.map(|(name, value)| each + name.len() + value.len()).sum()
}

fn group_bytes(group: &LineGroup) -> usize {
    // A map allocates its entries in nodes of eleven, which are at least half full.
    let map_bytes = |map: &BTreeMap<String, String>| {
        pairs_bytes(map.iter()) + if map.is_empty() { 0 } else { map.len().max(11) * size_of::<(String, String)>() }
    };
    size_of::<LineGroup>() + group.service.len() + map_bytes(&group.labels) + map_bytes(&group.metadata)
}

pub(super) fn line_bytes(line: &Line) -> usize {
    let uncut = line.uncut.iter().flat_map(|uncut| uncut.line.iter().chain(&uncut.values));
    let own = size_of::<Line>() + 2 * ALLOCATION_BYTES + line.line.len() + uncut.map(String::len).sum::<usize>();
    own + pairs_bytes(line.metadata.iter().map(|(name, value)| (name, value)))
}

/// Returns the approximate size of a line in a response, which repeats the labels and metadata of its group.
pub(super) fn shown_bytes(group: &LineGroup, line: &Line) -> usize {
    group.service.len() + pairs_bytes(group.labels.iter().chain(&group.metadata)) + line_bytes(line)
}

/// Decodes one request and passes on each chunk as soon as it is complete. `seen` is how
/// many lines the view had before. Returns the number of lines.
///
/// Fails if the request is invalid. Earlier chunks have been passed on by then.
pub(super) fn decode(
    place: FramePlace,
    intake_meta: &IntakeMetadata,
    raw: &[u8],
    seen: u64,
    take: &mut dyn FnMut(Chunk),
) -> Result<u32, DecodeError> {
    let mut index = 0_u32;
    let mut pending = Vec::new();
    for (i, resource_logs) in Encoded::resources(RequestKind::Logs, raw).enumerate() {
        let resource_logs = resource_logs?;
        let resource: Resource = resource_logs.header()?;
        for scope_logs in resource_logs.scopes() {
            let scope_logs = scope_logs?;
            let mut records = scope_logs.records::<LogRecord>().peekable();
            if records.peek().is_none() {
                continue;
            }
            let group = otlp_group(intake_meta, i, &resource, &scope_logs.header()?);
            let group = Arc::new(group.with_instance(&intake_meta.peer));
            let mut bytes = 0;
            while let Some(record) = records.next() {
                let line = line(&record?, intake_meta.received_at);
                bytes += line_bytes(&line);
                pending.push(line);
                if pending.len() < CHUNK_LINES_MAX && bytes < CHUNK_BYTES_MAX && records.peek().is_some() {
                    continue;
                }
                let first_index = index;
                index = index.saturating_add(pending.len() as u32);
                take(Chunk {
                    place,
                    first_index,
                    first_number: seen + u64::from(first_index),
                    received_at: intake_meta.received_at,
                    group: group.clone(),
                    lines: pending.drain(..).collect(),
                    bytes: size_of::<Chunk>() + 3 * ALLOCATION_BYTES + group_bytes(&group) + std::mem::take(&mut bytes),
                });
            }
        }
    }
    Ok(index)
}

/// Converts file lines to chunks. Adjacent lines of one file and output stream share a chunk.
pub(super) fn of_files(
    place: FramePlace,
    first: u32,
    intake_meta: &IntakeMetadata,
    lines: &[record::Line<'_>],
    labels: &FileLabels,
    seen: u64,
) -> Vec<Chunk> {
    let mut chunks = Vec::new();
    let mut index = first;
    let same = |a: &record::Line<'_>, b: &record::Line<'_>| a.stream == b.stream && a.source == b.source;
    for lines in lines.chunk_by(same) {
        let Some(one) = lines.first() else { continue };
        let group = Arc::new(file_group(one, labels, intake_meta));
        for lines in lines.chunks(CHUNK_LINES_MAX) {
            let shown: Box<[Line]> = lines.iter().map(file_line).collect();
            let bytes = size_of::<Chunk>()
                + 3 * ALLOCATION_BYTES
                + group_bytes(&group)
                + shown.iter().map(line_bytes).sum::<usize>();
            chunks.push(Chunk {
                place,
                first_index: index,
                first_number: seen + u64::from(index - first),
                received_at: intake_meta.received_at,
                group: group.clone(),
                lines: shown,
                bytes,
            });
            index = index.saturating_add(u32::try_from(lines.len()).unwrap_or(u32::MAX));
        }
    }
    chunks
}

/// `closing` belongs to the frame that completes the line.
pub(super) fn file_group(line: &record::Line<'_>, files: &FileLabels, closing: &IntakeMetadata) -> LineGroup {
    let (labels, metadata) = files.of(&line.source, line.stream);
    let labels: BTreeMap<String, String> = labels.into_iter().map(|(n, v)| (n, cut(&v, VALUE_BYTES_MAX))).collect();
    let service =
        line.source.service().or_else(|| labels.get("job").map(String::as_str)).unwrap_or_default().to_owned();
    let metadata = metadata.into_iter().map(|(n, v)| (metadata_name(&n), cut(&v, VALUE_BYTES_MAX))).collect();
    let source = if line.source.is_file() {
        SourceNames { name: model::file_roots::source_name(&line.source.root).into_owned(), tenant: String::new() }
    } else {
        SourceNames::of(closing, FrameKind::LogRecords)
    };
    LineGroup { service, instance: None, source, labels, metadata }.with_instance("")
}

pub(super) fn file_level(line: &record::Line<'_>) -> &'static str {
    line.level().unwrap_or(UNKNOWN)
}

pub(super) fn file_line(line: &record::Line<'_>) -> Line {
    let level = file_level(line);
    // A line's own labels are kept with its metadata, so that the lines of a file still share one group.
    let own = line.metadata.iter().chain(line.labels.iter());
    let own = own.filter(|(name, _)| level == UNKNOWN || *name != "detected_level");
    let mut uncut = Uncut::default();
    let own = own.map(|(name, value)| (metadata_name(name), uncut.shorten(value)));
    let detected = (level != UNKNOWN).then(|| ("detected_level".to_owned(), level.to_owned()));
    Line {
        at: line.at,
        level,
        metadata: own.chain(detected).collect(),
        line: uncut.shorten_line(&line.text),
        trace_id: line.trace_id.unwrap_or_default(),
        span_id: line.span_id.unwrap_or_default(),
        uncut: uncut.if_any(),
    }
}

/// Returns the group of a scope. `number` is the position of its resource in the request.
pub(super) fn otlp_group(
    intake_meta: &IntakeMetadata,
    number: usize,
    resource: &Resource,
    scope: &InstrumentationScope,
) -> LineGroup {
    let mut group = LineGroup { source: SourceNames::of(intake_meta, FrameKind::OtlpLogs), ..LineGroup::default() };
    let resource = &resource.attributes;
    let known = intake_meta.enrichment_of(number).filter(|(name, _)| is_on_lines(name, &intake_meta.promoted));
    let table = LabelTable::of(&intake_meta.labels, |wanted| resource.iter().any(|attribute| attribute.key == wanted));
    let mut put = |name: &str, value: String| {
        if name == "service.name" {
            group.service.clone_from(&value);
        }
        match table.rows.iter().find(|(attribute, _)| *attribute == name) {
            Some((_, "")) => None,
            Some((_, label)) => group.labels.insert((*label).to_owned(), value),
            None => group.metadata.insert(metadata_name(name), value),
        }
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
    if !group.service.is_empty() {
        let namespace = group.labels.get("service_namespace").map(|name| format!("{name}/")).unwrap_or_default();
        group.labels.insert("job".to_owned(), format!("{namespace}{}", group.service));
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
    let mut uncut = Uncut::default();
    for attribute in &record.attributes {
        metadata.push((metadata_name(&attribute.key), uncut.shorten(&text(attribute.value.as_ref(), usize::MAX))));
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
        line: uncut.shorten_line(text(record.body.as_ref(), usize::MAX).as_bytes()),
        metadata: metadata.into(),
        trace_id: record.trace_id.as_slice().try_into().unwrap_or_default(),
        span_id: record.span_id.as_slice().try_into().unwrap_or_default(),
        uncut: uncut.if_any(),
    }
}
