//! Encodes lines of files as OTLP logs requests, for OTLP destinations.
//!
//! Lines of one source and stream share a resource, their own labels and metadata become attributes, and a request is
//! closed at the receiver's size limit. Attribute names follow OpenTelemetry's semantic conventions. Invalid UTF-8
//! becomes U+FFFD, because a string body must be valid text. The same lines always produce the same bytes.

use super::{APP, FileLabels, HOST};
use crate::cri::Stream;
use crate::file::LogFileInfo;
use crate::level;
use crate::record::{Line, Record};
use model::proto::otlp::{any_value, key_value, log_record, logs_data, resource, resource_logs, scope_logs};
use model::wire::{put_bytes, put_varint};
use std::sync::Arc;

/// The encoded size of a record without its line: keys, timestamp and level.
const RECORD_OVERHEAD_BYTES: usize = 96;

/// Collects lines into requests of limited size.
#[derive(Default)]
pub struct Requests {
    group: Option<(Arc<LogFileInfo>, Option<Stream>)>,
    /// The encoded `ScopeLogs` of the open group.
    records: Vec<u8>,
    /// The finished `ResourceLogs` of the open request.
    request: Vec<u8>,
    items: u32,
}

/// An encoded request and its number of records.
#[derive(Debug, PartialEq)]
pub struct Request {
    pub body: Vec<u8>,
    pub items: u32,
}

impl Requests {
    /// Adds a line, truncated to `line_bytes`. Returns the open request if the line would make it exceed `max`.
    pub fn add(&mut self, line: &Line<'_>, labels: &FileLabels, line_bytes: usize, max: usize) -> Option<Request> {
        let same = self.group.as_ref().is_some_and(|(source, stream)| {
            *stream == line.stream && (Arc::ptr_eq(source, &line.source) || *source == line.source)
        });
        if !same {
            self.close_group(labels);
            self.group = Some((line.source.clone(), line.stream));
        }
        let record = record(line, line_bytes);
        let own = record.len().max(line.text.len().min(line_bytes) + RECORD_OVERHEAD_BYTES);
        let grown = self.request.len() + self.records.len() + own;
        let full = if self.items > 0 && grown > max { self.finish(labels) } else { None };
        self.group.get_or_insert_with(|| (line.source.clone(), line.stream));
        put_bytes(&mut self.records, scope_logs::LOG_RECORDS, &record);
        self.items += 1;
        full
    }

    /// Returns a request with all lines that were added since the last request.
    pub fn finish(&mut self, labels: &FileLabels) -> Option<Request> {
        self.close_group(labels);
        let items = std::mem::take(&mut self.items);
        let body = std::mem::take(&mut self.request);
        (items > 0).then_some(Request { body, items })
    }

    fn close_group(&mut self, labels: &FileLabels) {
        let Some((source, stream)) = self.group.take() else { return };
        if self.records.is_empty() {
            return;
        }
        let mut resource_logs = Vec::with_capacity(self.records.len() + 512);
        put_bytes(&mut resource_logs, resource_logs::RESOURCE, &resource(&source, stream, labels));
        put_bytes(&mut resource_logs, resource_logs::SCOPE_LOGS, &self.records);
        put_bytes(&mut self.request, logs_data::RESOURCE_LOGS, &resource_logs);
        self.records.clear();
    }
}

/// Returns the encoded size of a line, without its resource.
pub fn record_bytes(line: &Line<'_>) -> usize {
    record(line, usize::MAX).len()
}

pub fn resource_bytes(line: &Line<'_>, labels: &FileLabels) -> usize {
    resource(&line.source, line.stream, labels).len()
}

/// Returns the `LogRecord` of a line, which is truncated to `line_bytes`.
pub fn record(line: &Record<'_>, line_bytes: usize) -> Vec<u8> {
    let text = String::from_utf8_lossy(&line.text);
    let kept = text.get(..text.floor_char_boundary(line_bytes)).unwrap_or_default();
    let mut record = Vec::with_capacity(kept.len() + RECORD_OVERHEAD_BYTES);
    record.push(model::wire::fixed64_key(log_record::TIME_UNIX_NANO));
    record.extend_from_slice(&line.at.to_le_bytes());
    if let Some(level) = line.level() {
        record.push(model::wire::varint_key(log_record::SEVERITY_NUMBER));
        put_varint(&mut record, level::severity_number(level));
        put_bytes(&mut record, log_record::SEVERITY_TEXT, level.to_ascii_uppercase().as_bytes());
    }
    let mut body = Vec::with_capacity(kept.len() + 8);
    put_bytes(&mut body, any_value::STRING_VALUE, kept.as_bytes());
    put_bytes(&mut record, log_record::BODY, &body);
    if line.cut || kept.len() < text.len() {
        put_bytes(&mut record, log_record::ATTRIBUTES, &key_value("log.truncated", "true"));
    }
    // An empty label only hides that of the file, as metadata of the same name does too.
    let labels =
        line.labels.iter().filter(|(name, value)| !value.is_empty() || line.metadata.get(name.as_bytes()).is_none());
    for (name, value) in labels.chain(line.metadata.iter()) {
        put_bytes(&mut record, log_record::ATTRIBUTES, &key_value(name, value));
    }
    if let Some(id) = &line.trace_id {
        put_bytes(&mut record, log_record::TRACE_ID, id);
    }
    if let Some(id) = &line.span_id {
        put_bytes(&mut record, log_record::SPAN_ID, id);
    }
    record
}

/// Returns the `Resource` of the lines of one stream of a file.
pub fn resource(source: &LogFileInfo, stream: Option<Stream>, labels: &FileLabels) -> Vec<u8> {
    let mut out = Vec::new();
    let is_written = |name: &str| source.written.iter().any(|(written, _)| model::aliases::is_same(written, name));
    let mut add = |name: &str, value: &str| {
        if !is_written(name) {
            put_bytes(&mut out, resource::ATTRIBUTES, &key_value(name, value));
        }
    };
    let configured = if source.is_pods() { Default::default() } else { labels.configured(source) };
    let job = configured.get("job").copied().unwrap_or(&source.root);
    if let Some(service) =
        source.service().or((source.is_file() && !source.is_pods() && !source.is_docker()).then_some(job))
    {
        add("service.name", service);
    }
    if let Some(pod) = &source.pod {
        add("k8s.namespace.name", &pod.namespace);
        add("k8s.pod.name", &pod.pod);
        add("k8s.pod.uid", &pod.uid);
        add("k8s.container.name", &pod.container);
        add("k8s.container.restart_count", &pod.restart.to_string());
    }
    if source.is_file() {
        add("log.file.path", &source.path);
    }
    if let Some(stream) = stream {
        add("log.iostream", stream.name());
    }
    if let Some(host) = source.enrichment_value(&HOST) {
        add("host.name", host);
    }
    for (name, value) in configured.into_iter().filter(|(name, _)| *name != "job") {
        add(name, value);
    }
    let is_sent =
        |name: &str| !APP.contains(&name) && !HOST.contains(&name) && name != model::pod_metadata::UNKNOWN_POD;
    for (name, value) in source.enrichment.iter().filter(|(name, _)| is_sent(name)) {
        add(name, value);
    }
    for (name, value) in source.written.iter().filter(|(_, value)| !value.is_empty()) {
        let name = match name.as_str() {
            "container" if source.is_docker() => "container.name",
            "image" if source.is_docker() => "container.image.name",
            _ => model::aliases::as_attribute(name),
        };
        put_bytes(&mut out, resource::ATTRIBUTES, &key_value(name, value));
    }
    out
}

fn key_value(name: &str, value: &str) -> Vec<u8> {
    let mut any = Vec::with_capacity(value.len() + 8);
    let mut pair = Vec::with_capacity(name.len() + value.len() + 16);
    put_bytes(&mut any, any_value::STRING_VALUE, value.as_bytes());
    put_bytes(&mut pair, key_value::KEY, name.as_bytes());
    put_bytes(&mut pair, key_value::VALUE, &any);
    pair
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::envelope::FileRef;
    use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
    use prost::Message;
    use std::borrow::Cow;

    fn source(root: &str, path: &str) -> Arc<LogFileInfo> {
        let known = [("host.name".to_owned(), "h1".to_owned())];
        Arc::new(LogFileInfo::new(&FileRef { root: root.into(), path: path.into(), ..FileRef::default() }, &known))
    }

    fn line<'a>(source: &Arc<LogFileInfo>, stream: Option<Stream>, at: u64, text: &'a [u8]) -> Line<'a> {
        Line { source: source.clone(), record: Record { at, stream, text: Cow::Borrowed(text), ..Record::default() } }
    }

    #[test]
    fn lines_are_decoded_by_the_official_otlp_types() {
        let pod = source("pods", "shop_cart_0d1c2b3a-0000-4000-8000-00000000abcd/web/0.log");
        let file = source("sys", "/var/log/syslog");
        let labels = FileLabels::default();
        let mut requests = Requests::default();
        let lines = [
            line(&pod, Some(Stream::Stdout), 7, b"level=warn x"),
            line(&pod, Some(Stream::Stdout), 8, b"\xff"),
            line(&file, None, 9, b"123456789 is long"),
        ];
        assert!(lines.iter().all(|line| requests.add(line, &labels, 13, usize::MAX).is_none()));
        let built = requests.finish(&labels).unwrap();
        assert_eq!(built.items, 3);
        let read = ExportLogsServiceRequest::decode(&built.body[..]).unwrap();
        let resources: Vec<String> = read.resource_logs.iter().map(|r| format!("{:?}", r.resource)).collect();
        assert_eq!(resources.len(), 2);
        assert!(
            resources[0].contains("k8s.pod.name")
                && resources[0].contains("\"cart\"")
                && resources[0].contains("stdout")
        );
        assert!(resources[1].contains("\"sys\"") && resources[1].contains("/var/log/syslog"));
        let records: Vec<_> = read.resource_logs.iter().flat_map(|r| &r.scope_logs[0].log_records).collect();
        assert_eq!(
            (records[0].time_unix_nano, records[0].severity_number, &records[0].severity_text[..]),
            (7, 13, "WARN")
        );
        assert!(format!("{:?}", records[1].body).contains('\u{fffd}'));
        assert!(
            format!("{:?}", records[2]).contains("log.truncated")
                && format!("{:?}", records[2].body).contains("789 is ")
        );
        assert_eq!(requests.finish(&labels), None);
    }

    #[test]
    fn a_request_ends_before_it_is_too_large() {
        let labels = FileLabels::default();
        let mut requests = Requests::default();
        let file = source("sys", "/x");
        let text = [b'x'; 1000];
        let mut built: Vec<Request> =
            (0..100).filter_map(|at| requests.add(&line(&file, None, at, &text), &labels, 2000, 10_000)).collect();
        built.extend(requests.finish(&labels));
        assert_eq!(built.iter().map(|r| r.items).sum::<u32>(), 100);
        assert!(
            built.iter().all(|r| r.body.len() < 10_000 + 1000),
            "{:?}",
            built.iter().map(|r| r.body.len()).collect::<Vec<_>>()
        );
        assert!(built.len() >= 10);
    }
}
