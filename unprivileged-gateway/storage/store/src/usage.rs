//! Attributes a stored frame to its senders. Only resources and labels are read; records are counted only in a request
//! of several resources.
//!
//! A sender is identified by three *names*: its service, its namespace and its application. Any of them may be empty.

use crate::incoming::IncomingFrame;
use logs::file::LogFileInfo;
use model::envelope::FrameKind;
use model::proto::otlp::{any_value, key_value, metric, metric_data, request, resource, resource_group, scope_group};
use model::proto::remote_write::{label, time_series, write_request};
use model::wire::{Fields, Value};
use process::SERVICE_KEYS;
use std::collections::HashMap;
use telemetry::usage::{Amount, Usage};

/// The keys that name the service, the namespace and the application of a sender, each in order of preference.
const KEYS: [&[&str]; 3] =
    [&SERVICE_KEYS, &["k8s.namespace.name", "namespace"], &["k8s.pod.label.app.kubernetes.io/name", "app"]];

fn known_key(key: &[u8]) -> Option<&'static str> {
    KEYS.into_iter().flatten().copied().find(|known| known.as_bytes() == key)
}

pub(super) fn count(frame: &IncomingFrame, usage: &Usage) {
    let meta = &frame.intake_meta;
    let whole = Amount { bytes: frame.body.iter().map(|part| part.len() as u64).sum(), records: frame.items.into() };

    match (frame.kind, &meta.file) {
        (FrameKind::OtlpLogs | FrameKind::OtlpTraces | FrameKind::OtlpMetrics, _) => {
            count_resources(frame, usage, whole)
        }
        (FrameKind::Series, _) if meta.is_pushed() => count_pushed_series(frame, usage),
        (FrameKind::Series, _) => {
            // All series of a scrape come from one target.
            let first_series = top_level(frame, write_request::TIMESERIES).next().unwrap_or_default();
            add(frame, usage, names_of_series(first_series), whole);
        }
        (_, Some(file)) => {
            let info = LogFileInfo::new(file, &meta.enrichment);
            let namespace = info.pod.as_ref().map(|pod| &*pod.namespace).or(info.written_label("namespace"));
            let service = info.service().unwrap_or(&info.root);
            let [_, _, application] = names(meta.enrichment_of(0));
            add(frame, usage, [service, namespace.unwrap_or_default(), application], whole);
        }
        (_, None) => add(frame, usage, names(meta.enrichment_of(0)), whole),
    }
}

/// Attributes each resource of an OTLP request to its sender. `whole` is the amount of the entire request.
fn count_resources(frame: &IncomingFrame, usage: &Usage, whole: Amount) {
    let is_single = top_level(frame, request::RESOURCE_GROUPS).nth(1).is_none();
    for (at, resource) in top_level(frame, request::RESOURCE_GROUPS).enumerate() {
        let amount = if is_single {
            whole
        } else {
            Amount { bytes: resource.len() as u64, records: records(frame.kind, resource) }
        };
        let attributes = frame.intake_meta.enrichment_of(at).chain(naming_attributes(resource));
        add(frame, usage, names(attributes), amount);
    }
}

/// Sums the series of a request by sender first, because each addition to `usage` takes a lock.
fn count_pushed_series(frame: &IncomingFrame, usage: &Usage) {
    let mut senders: HashMap<[&str; 3], Amount> = HashMap::new();
    for series in top_level(frame, write_request::TIMESERIES) {
        let amount = senders.entry(names_of_series(series)).or_default();
        let samples = children(series, time_series::SAMPLES).count();
        let histograms = children(series, time_series::HISTOGRAMS).count();
        amount.bytes += series.len() as u64;
        amount.records += (samples + histograms) as u64;
    }
    for (names, amount) in senders {
        add(frame, usage, names, amount);
    }
}

fn add(frame: &IncomingFrame, usage: &Usage, names: [&str; 3], amount: Amount) {
    let received_ms = frame.intake_meta.received_at / 1_000_000;
    usage.add(frame.signal, names, amount, received_ms);
}

/// Returns the values of a field of the request itself, from all parts of the frame's body.
fn top_level(frame: &IncomingFrame, field: u32) -> impl Iterator<Item = &[u8]> {
    frame.body.iter().flat_map(move |part| children(part, field))
}

/// Returns those string attributes of an encoded `Resource{Logs,Spans,Metrics}` that are among [`KEYS`].
fn naming_attributes(group: &[u8]) -> impl Iterator<Item = (&str, &str)> {
    let attributes = children(group, resource_group::RESOURCE).flat_map(|it| children(it, resource::ATTRIBUTES));
    attributes.filter_map(|pair| {
        let key = known_key(children(pair, key_value::KEY).next()?)?;
        let value = children(pair, key_value::VALUE).next()?;
        Some((key, text(value, any_value::STRING_VALUE)?))
    })
}

/// Returns the service, namespace and application. A later pair overrides an earlier one with the same key.
fn names<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> [&'a str; 3] {
    let mut names = [""; 3];
    let mut ranks = [usize::MAX; 3];

    for (key, value) in pairs {
        for (dimension, keys) in KEYS.into_iter().enumerate() {
            if let Some(rank) = keys.iter().position(|known| *known == key)
                && rank <= ranks[dimension]
            {
                ranks[dimension] = rank;
                names[dimension] = value;
            }
        }
    }
    names
}

/// Returns the job of a scrape, which is that of its first series.
pub fn job_of_scrape(raw: &[u8]) -> &str {
    names_of_series(children(raw, write_request::TIMESERIES).next().unwrap_or_default())[0]
}

fn names_of_series(series: &[u8]) -> [&str; 3] {
    names(children(series, time_series::LABELS).filter_map(|label| {
        let name = children(label, label::NAME).next()?;
        let known = known_key(name)?;
        Some((known, text(label, label::VALUE)?))
    }))
}

fn records(kind: FrameKind, resource: &[u8]) -> u64 {
    const WITH_POINTS: [u32; 5] =
        [metric::GAUGE, metric::SUM, metric::HISTOGRAM, metric::EXPONENTIAL_HISTOGRAM, metric::SUMMARY];
    let items = children(resource, resource_group::SCOPE_GROUPS).flat_map(|scope| children(scope, scope_group::ITEMS));
    if kind != FrameKind::OtlpMetrics {
        return items.count() as u64;
    }

    let data = items.flat_map(|metric| WITH_POINTS.into_iter().flat_map(move |field| children(metric, field)));
    data.flat_map(|data| children(data, metric_data::DATA_POINTS)).count() as u64
}

/// Returns the values of a length-delimited field of a protobuf message.
pub(crate) fn children(message: &[u8], field: u32) -> impl Iterator<Item = &[u8]> {
    Fields(message).readable().filter_map(move |found| match found {
        (number, Value::Bytes(bytes)) if number == field => Some(bytes),
        _ => None,
    })
}

fn text(message: &[u8], field: u32) -> Option<&str> {
    std::str::from_utf8(children(message, field).next()?).ok()
}
