//! Attributes a stored frame to its senders. Only resources and labels are read; records are counted only in a request
//! of several resources.
//!
//! The usage counters know a sender by its service, namespace and application, and `gateway why` also by its pod, file
//! or target. Any of these *names* may be empty.

use crate::incoming::IncomingFrame;
use logs::file::LogFileInfo;
use model::envelope::FrameKind;
use model::proto::otlp::{any_value, key_value, metric, metric_data, request, resource, resource_group, scope_group};
use model::proto::remote_write::{label, time_series, write_request};
use model::wire::{Fields, Value};
use process::SERVICE_KEYS;
use std::collections::HashMap;
use telemetry::Telemetry;
use telemetry::senders::Sender;
use telemetry::source::Source;
use telemetry::usage::Amount;

/// The keys of the service, the namespace, the application and the pod of a sender, each in order of preference.
const KEYS: [&[&str]; 4] = [
    &SERVICE_KEYS,
    &["k8s.namespace.name", "namespace"],
    &["k8s.pod.label.app.kubernetes.io/name", "app"],
    &["k8s.pod.name", "pod"],
];

type Names<'a> = [&'a str; KEYS.len()];

fn known_key(key: &[u8]) -> Option<&'static str> {
    KEYS.into_iter().flatten().copied().find(|known| known.as_bytes() == key)
}

pub(super) fn count(frame: &IncomingFrame, telemetry: &Telemetry) {
    let received_ms = frame.intake_meta.received_at / 1_000_000;
    let is_first_hand = is_first_hand(frame);
    for_each_sender(frame, &mut |sender, names, amount| {
        telemetry.usage().add(frame.signal, names, amount, received_ms);
        if is_first_hand {
            telemetry.senders().add_stored(frame.signal, sender, amount.records, received_ms);
        }
    });
}

/// Whether no gateway has had the records before, or made them.
pub(crate) fn is_first_hand(frame: &IncomingFrame) -> bool {
    use Source::{Edge, HandOver, Process, SelfMetrics, SpanMetrics};
    !matches!(frame.source, Edge | HandOver | Process | SelfMetrics | SpanMetrics)
        && frame.intake_meta.released.is_none()
}

/// Calls `add` with each sender, its service, namespace and application, and its share of the frame.
pub(crate) fn for_each_sender(frame: &IncomingFrame, add: &mut dyn FnMut(Sender<'_>, [&str; 3], Amount)) {
    let meta = &frame.intake_meta;
    let whole = Amount { bytes: frame.body.iter().map(|part| part.len() as u64).sum(), records: frame.items.into() };
    let source = &*meta.source_name(frame.kind);
    let mut add_named = |[service, namespace, application, pod]: Names<'_>, place: &str, amount: Amount| {
        add(Sender { source, namespace, pod, service, place }, [service, namespace, application], amount);
    };

    match (frame.kind, &meta.file) {
        (FrameKind::OtlpLogs | FrameKind::OtlpTraces | FrameKind::OtlpMetrics, _) => {
            for_each_resource(frame, whole, |names, amount| add_named(names, "", amount));
        }
        // The series name the pods that the sender has scraped, and not the sender.
        (FrameKind::Series, _) if meta.is_pushed() => {
            for ([service, namespace, application], amount) in pushed_series(frame) {
                add(Sender { source, ..Sender::default() }, [service, namespace, application], amount);
            }
        }
        (FrameKind::Series, _) => {
            // All series of a scrape come from one target.
            let first_series = top_level(frame, write_request::TIMESERIES).next().unwrap_or_default();
            add_named(names_of_series(first_series), &meta.peer, whole);
        }
        (_, Some(file)) => {
            let info = LogFileInfo::new(file, &meta.enrichment);
            let namespace = info.pod.as_ref().map(|pod| &*pod.namespace).or(info.written_label("namespace"));
            let pod = info.pod.as_ref().map(|pod| &*pod.pod).or(info.written_label("pod"));
            let service = info.service().unwrap_or(&info.root);
            let [_, _, application, _] = names(meta.enrichment_of(0));
            let place = if info.pod.is_none() { &info.path } else { "" };
            add_named([service, namespace.unwrap_or_default(), application, pod.unwrap_or_default()], place, whole);
        }
        (_, None) => add_named(names(meta.enrichment_of(0)), "", whole),
    }
}

/// Attributes each resource of an OTLP request to its sender. `whole` is the amount of the entire request.
fn for_each_resource(frame: &IncomingFrame, whole: Amount, mut add: impl FnMut(Names<'_>, Amount)) {
    let is_single = top_level(frame, request::RESOURCE_GROUPS).nth(1).is_none();
    for (at, resource) in top_level(frame, request::RESOURCE_GROUPS).enumerate() {
        let amount = if is_single {
            whole
        } else {
            Amount { bytes: resource.len() as u64, records: records(frame.kind, resource) }
        };
        let attributes = frame.intake_meta.enrichment_of(at).chain(naming_attributes(resource));
        add(names(attributes), amount);
    }
}

/// Sums the series of a request by sender, because each addition to the counters takes a lock.
fn pushed_series(frame: &IncomingFrame) -> HashMap<[&str; 3], Amount> {
    let mut senders: HashMap<[&str; 3], Amount> = HashMap::new();
    for series in top_level(frame, write_request::TIMESERIES) {
        let [service, namespace, application, _] = names_of_series(series);
        let amount = senders.entry([service, namespace, application]).or_default();
        let samples = children(series, time_series::SAMPLES).count();
        let histograms = children(series, time_series::HISTOGRAMS).count();
        amount.bytes += series.len() as u64;
        amount.records += (samples + histograms) as u64;
    }
    senders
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

/// Returns the values of [`KEYS`]. A later pair overrides an earlier one with the same key.
fn names<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> Names<'a> {
    let mut names = Names::default();
    let mut ranks = [usize::MAX; KEYS.len()];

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

fn names_of_series(series: &[u8]) -> Names<'_> {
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
