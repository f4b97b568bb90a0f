//! Attributes a stored frame to its senders. Only resources and labels are read; records are counted only in a request
//! of several resources.

use crate::intake::IncomingFrame;
use logs::file::LogFileInfo;
use model::envelope::FrameKind;
use model::wire::{Fields, Value};
use std::collections::HashMap;
use telemetry::usage::{Amount, Usage};

/// The keys that name a sender, each with its index among service, namespace and application.
const KEYS: [(&str, usize); 7] = [
    ("service.name", 0),
    ("service_name", 0),
    ("job", 0),
    ("k8s.namespace.name", 1),
    ("namespace", 1),
    ("k8s.pod.label.app.kubernetes.io/name", 2),
    ("app", 2),
];

pub(super) fn count(frame: &IncomingFrame, usage: &Usage) {
    let meta = &frame.intake_meta;
    let add = |names: [&str; 3], amount| usage.add(frame.signal, names, amount, meta.received_at / 1_000_000);
    let whole = Amount { bytes: frame.body.iter().map(|part| part.len() as u64).sum(), records: frame.items.into() };
    let top_level = || frame.body.iter().flat_map(|part| children(part, 1));
    match (frame.kind, &meta.file) {
        (FrameKind::OtlpLogs | FrameKind::OtlpTraces | FrameKind::OtlpMetrics, _) => {
            let is_single = top_level().nth(1).is_none();
            for (at, resource) in top_level().enumerate() {
                let attributes = children(resource, 1).flat_map(|resource| children(resource, 1));
                let pairs = attributes.filter_map(|pair| {
                    let key = children(pair, 1).next()?;
                    let (known, _) = KEYS.into_iter().find(|(known, _)| known.as_bytes() == key)?;
                    Some((known, text(children(pair, 2).next()?, 1)?))
                });
                let amount = if is_single {
                    whole
                } else {
                    Amount { bytes: resource.len() as u64, records: records(frame.kind, resource) }
                };
                add(names(meta.enrichment_of(at).chain(pairs)), amount);
            }
        }
        (FrameKind::Series, _) if meta.is_pushed() => {
            let mut senders: HashMap<[&str; 3], Amount> = HashMap::new();
            for series in top_level() {
                let amount = senders.entry(names_of_series(series)).or_default();
                amount.bytes += series.len() as u64;
                amount.records += (children(series, 2).count() + children(series, 4).count()) as u64;
            }
            senders.into_iter().for_each(|(names, amount)| add(names, amount));
        }
        (FrameKind::Series, _) => {
            // All series of a scrape come from one target.
            add(names_of_series(top_level().next().unwrap_or_default()), whole);
        }
        (_, Some(file)) => {
            let info = LogFileInfo::new(file, &meta.enrichment);
            let namespace = info.pod.as_ref().map(|pod| &*pod.namespace).or(info.written_label("namespace"));
            add(
                [info.service().unwrap_or(&info.root), namespace.unwrap_or_default(), names(meta.enrichment_of(0))[2]],
                whole,
            );
        }
        (_, None) => add(names(meta.enrichment_of(0)), whole),
    }
}

/// Returns the service, namespace and application. A later pair overrides an earlier one.
fn names<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> [&'a str; 3] {
    let mut names = [""; 3];
    for (key, value) in pairs {
        if let Some((_, dimension)) = KEYS.into_iter().find(|(known, _)| *known == key) {
            names[dimension] = value;
        }
    }
    names
}

fn names_of_series(series: &[u8]) -> [&str; 3] {
    names(children(series, 1).filter_map(|label| {
        let name = children(label, 1).next()?;
        let (known, _) = KEYS.into_iter().find(|(known, _)| known.as_bytes() == name)?;
        Some((known, text(label, 2)?))
    }))
}

fn records(kind: FrameKind, resource: &[u8]) -> u64 {
    /// Fields of a metric: gauge, sum, histogram, exponential histogram, summary.
    const WITH_POINTS: [u32; 5] = [5, 7, 9, 10, 11];
    let items = children(resource, 2).flat_map(|scope| children(scope, 2));
    let points = |metric| {
        WITH_POINTS.into_iter().flat_map(move |field| children(metric, field)).flat_map(|data| children(data, 1))
    };
    (if kind == FrameKind::OtlpMetrics { items.flat_map(points).count() } else { items.count() }) as u64
}

fn children(message: &[u8], field: u32) -> impl Iterator<Item = &[u8]> {
    Fields(message).map_while(Result::ok).filter_map(move |found| match found {
        (number, Value::Bytes(bytes)) if number == field => Some(bytes),
        _ => None,
    })
}

fn text(message: &[u8], field: u32) -> Option<&str> {
    std::str::from_utf8(children(message, field).next()?).ok()
}
