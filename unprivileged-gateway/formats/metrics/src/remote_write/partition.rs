//! Lists the series of a part and partitions them, keeping their order, to find the series that a receiver rejects.

use super::{ItemCounts, Part, Protocol, labels_end, put_label, read_label, text};
use model::edit::{FieldEdit, all, edit};
use model::proto::remote_write::{histogram, sample, time_series, write_request};
use model::proto::remote_write_v2;
use model::snappy::Snappy;
use model::wire::{self, Fields, Value, WireError};
use std::collections::BTreeMap;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The size of the labels of a series up to which a message shows all of them.
const SHOWN_BYTES_MAX: usize = 200;

/// Identifies a series and its target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SeriesId {
    /// A hash of the labels `job` and `instance`.
    pub target: u64,
    /// A hash of all labels.
    pub series: u64,
    /// The time of its first sample in seconds, or 0 if it has none.
    pub time_s: u64,
}

impl Protocol {
    /// Returns the number of the request field that holds the series.
    pub(super) const fn series(self) -> u32 {
        match self {
            Protocol::One => write_request::TIMESERIES,
            Protocol::Two => remote_write_v2::request::TIMESERIES,
        }
    }
}

impl Part {
    fn raw(&self) -> Vec<u8> {
        let mut message = Vec::with_capacity(self.packed.len() + 10);
        wire::put_varint(&mut message, self.raw_bytes as u64);
        message.extend_from_slice(&self.packed);
        // This process compressed the part itself, so decompression cannot fail in practice.
        snap::raw::Decoder::new().decompress_vec(&message).unwrap_or_default()
    }

    /// Identifies each series, in order.
    pub fn series_ids(&self, protocol: Protocol) -> Vec<SeriesId> {
        let id = |series: &[u8]| {
            let of_target = labels_of(series).filter(|(name, _)| matches!(*name, "job" | "instance"));
            let target = of_target.fold(0, |hash, (_, value)| xxh3_64_with_seed(value.as_bytes(), hash));
            SeriesId { target, series: xxh3_64(&series[..labels_end(series)]), time_s: first_time_s(series) }
        };
        all(&self.plain(protocol), write_request::TIMESERIES).map(id).collect()
    }

    /// Splits the part by the group number that `part_of` yields for each series, and returns one part per group.
    pub fn partition(&self, protocol: Protocol, part_of: &mut impl Iterator<Item = usize>) -> BTreeMap<usize, Part> {
        let raw = self.raw();
        let mut symbols = Vec::new();
        let mut parts: BTreeMap<usize, (Vec<u8>, ItemCounts)> = BTreeMap::new();
        let mut fields = Fields(&raw);
        loop {
            let before = fields.0;
            let Some(Ok((number, value))) = fields.next() else { break };
            let whole = &before[..before.len() - fields.0.len()];
            if number == protocol.series() {
                let (series, tally) = parts.entry(part_of.next().unwrap_or_default()).or_default();
                series.extend_from_slice(whole);
                *tally += count(protocol, value);
            } else if protocol == Protocol::Two {
                symbols.extend_from_slice(whole);
            }
        }
        let mut snappy = Snappy::default();
        let pack = |(number, (series, tally)): (usize, (Vec<u8>, ItemCounts))| {
            let mut packed = Vec::new();
            snappy.blocks(&symbols, &mut packed);
            snappy.blocks(&series, &mut packed);
            let raw_bytes = symbols.len() + series.len();
            (number, Part { packed, raw_bytes, tally, series: Vec::new(), is_late: self.is_late })
        };
        parts.into_iter().map(pack).collect()
    }

    /// Returns the part without exemplars, and in protocol 2 without metadata, or `None` if it has neither.
    pub fn without_extras(&self, protocol: Protocol) -> Option<Part> {
        let extras: &[u32] = match protocol {
            Protocol::One if self.tally.exemplars == 0 => return None,
            Protocol::One => &[time_series::EXEMPLARS],
            Protocol::Two => &[remote_write_v2::time_series::EXEMPLARS, remote_write_v2::time_series::METADATA],
        };
        let of_series = |number, _: &[u8]| Ok(if extras.contains(&number) { FieldEdit::Drop } else { FieldEdit::Keep });
        let of_request = |number, series: &[u8]| {
            if number != protocol.series() {
                Ok(FieldEdit::Keep)
            } else if count(protocol, Value::Bytes(series)).items() == 0 {
                Ok(FieldEdit::Drop)
            } else {
                edit(series, of_series).map(FieldEdit::from)
            }
        };
        let raw = edit(&self.raw(), of_request).ok()??;

        let mut packed = Vec::new();
        Snappy::default().blocks(&raw, &mut packed);
        let tally = ItemCounts { exemplars: 0, ..self.tally };
        Some(Part { packed, raw_bytes: raw.len(), tally, series: Vec::new(), is_late: self.is_late })
    }

    /// Returns the part as an uncompressed `prometheus.WriteRequest`, whatever the protocol.
    pub fn plain(&self, protocol: Protocol) -> Vec<u8> {
        match protocol {
            Protocol::One => self.raw(),
            Protocol::Two => plain(&self.raw()).unwrap_or_default(),
        }
    }

    /// Returns the labels of the first series as text. If that is long, it has only those that name the series' source.
    pub fn first_labels(&self, protocol: Protocol) -> String {
        let plain = self.plain(protocol);
        let mut labels: Vec<_> = labels_of(all(&plain, write_request::TIMESERIES).next().unwrap_or_default()).collect();
        if labels.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > SHOWN_BYTES_MAX {
            labels.retain(|(name, _)| ["__name__", "job", "instance"].contains(name));
        }
        model::labels::Labels::new(labels).to_string()
    }
}

fn labels_of(series: &[u8]) -> impl Iterator<Item = (&str, &str)> {
    all(series, time_series::LABELS).filter_map(|label| read_label(label).ok())
}

fn first_time_s(series: &[u8]) -> u64 {
    let kinds = [(time_series::SAMPLES, sample::TIMESTAMP), (time_series::HISTOGRAMS, histogram::TIMESTAMP)];
    let time_ms = kinds.into_iter().find_map(|(kind, time)| {
        Fields(all(series, kind).next()?).flatten().find_map(|field| match field {
            (number, Value::Varint(ms)) if number == time => Some(ms as i64),
            _ => None,
        })
    });
    time_ms.unwrap_or(0).max(0) as u64 / 1_000
}

fn count(protocol: Protocol, series: Value<'_>) -> ItemCounts {
    let mut tally = ItemCounts::default();
    let Value::Bytes(series) = series else { return tally };
    for (number, _) in Fields(series).flatten() {
        match (protocol, number) {
            (_, time_series::SAMPLES) => tally.samples += 1,
            (Protocol::One, time_series::EXEMPLARS) | (Protocol::Two, remote_write_v2::time_series::EXEMPLARS) => {
                tally.exemplars += 1
            }
            (Protocol::One, time_series::HISTOGRAMS) | (Protocol::Two, remote_write_v2::time_series::HISTOGRAMS) => {
                tally.histograms += 1
            }
            _ => {}
        }
    }
    tally
}

/// Converts a 2.0 request to a 1.0 request by expanding its symbols.
fn plain(request: &[u8]) -> Result<Vec<u8>, WireError> {
    let mut symbols = Vec::new();
    for field in Fields(request) {
        if let (remote_write_v2::request::SYMBOLS, Value::Bytes(symbol)) = field? {
            symbols.push(text(symbol)?);
        }
    }
    let mut out = Vec::new();
    for field in Fields(request) {
        let (remote_write_v2::request::TIMESERIES, Value::Bytes(series)) = field? else { continue };
        let at = wire::open(&mut out, write_request::TIMESERIES);
        for field in Fields(series) {
            match field? {
                (remote_write_v2::time_series::LABELS_REFS, Value::Bytes(references)) => {
                    labels(&mut out, &symbols, references)?
                }
                (remote_write_v2::time_series::SAMPLES, Value::Bytes(sample)) => {
                    wire::put_bytes(&mut out, time_series::SAMPLES, sample)
                }
                (remote_write_v2::time_series::HISTOGRAMS, Value::Bytes(histogram)) => {
                    wire::put_bytes(&mut out, time_series::HISTOGRAMS, histogram)
                }
                (remote_write_v2::time_series::EXEMPLARS, Value::Bytes(exemplar)) => {
                    exemplar_of(&mut out, &symbols, exemplar)?
                }
                _ => {}
            }
        }
        wire::close(&mut out, at);
    }
    Ok(out)
}

fn labels(out: &mut Vec<u8>, symbols: &[&str], mut references: &[u8]) -> Result<(), WireError> {
    let symbol = |number: u64| usize::try_from(number).ok().and_then(|at| symbols.get(at)).copied().unwrap_or_default();
    while !references.is_empty() {
        let name = symbol(wire::varint(&mut references)?);
        put_label(out, name, symbol(wire::varint(&mut references)?));
    }
    Ok(())
}

fn exemplar_of(out: &mut Vec<u8>, symbols: &[&str], exemplar: &[u8]) -> Result<(), WireError> {
    let at = wire::open(out, time_series::EXEMPLARS);
    let mut fields = Fields(exemplar);
    loop {
        let before = fields.0;
        match fields.next().transpose()? {
            None => break,
            Some((remote_write_v2::exemplar::LABELS_REFS, Value::Bytes(references))) => {
                labels(out, symbols, references)?
            }
            Some(_) => out.extend_from_slice(&before[..before.len() - fields.0.len()]),
        }
    }
    wire::close(out, at);
    Ok(())
}
