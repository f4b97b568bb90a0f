//! Splits a rejected part in halves ([`Part::bisect`]), keeping the order, to find the series that a receiver rejects.

use super::{ItemCounts, Part, Protocol, put_label, text};
use crate::snappy::Snappy;
use crate::wire::{self, Fields, Value, WireError};
use std::ops::Range;

impl Protocol {
    /// The field of a request that holds its series.
    const fn series(self) -> u32 {
        match self {
            Protocol::One => 1,
            Protocol::Two => 5,
        }
    }
}

impl Part {
    fn raw(&self) -> Vec<u8> {
        let mut message = Vec::with_capacity(self.packed.len() + 10);
        wire::put_varint(&mut message, self.raw_bytes as u64);
        message.extend_from_slice(&self.packed);
        // This process compressed it a moment ago; if it cannot be read, it counts as empty.
        snap::raw::Decoder::new().decompress_vec(&message).unwrap_or_default()
    }

    /// Two parts that hold the series of this one, in order. None: it holds one series.
    pub fn bisect(&self, protocol: Protocol) -> Option<[Part; 2]> {
        let raw = self.raw();
        let series = series(&raw, protocol);
        let half = |range| self.only(&raw, protocol, range);
        (series > 1).then(|| [half(0..series / 2), half(series / 2..series)])
    }

    /// A part with one series of this one: number `nth`, modulo their count. None: it holds none.
    pub fn one(&self, protocol: Protocol, nth: usize) -> Option<Part> {
        let raw = self.raw();
        let nth = nth.checked_rem(series(&raw, protocol))?;
        Some(self.only(&raw, protocol, nth..nth + 1))
    }

    /// Parts with one series each.
    pub fn singles(self, protocol: Protocol) -> Vec<Part> {
        let (mut singles, mut stack) = (Vec::new(), vec![self]);
        while let Some(part) = stack.pop() {
            match part.bisect(protocol) {
                // Taken from the end: the first half goes first.
                Some([first, second]) => stack.extend([second, first]),
                None => singles.push(part),
            }
        }
        singles
    }

    /// How many series it holds.
    pub fn count(&self, protocol: Protocol) -> usize {
        series(&self.raw(), protocol)
    }

    fn only(&self, raw: &[u8], protocol: Protocol, series: Range<usize>) -> Part {
        let (mut kept, mut tally, mut at) = (Vec::with_capacity(raw.len() / 2), ItemCounts::default(), 0);
        let mut fields = Fields(raw);
        loop {
            let before = fields.0;
            let Some(Ok((number, value))) = fields.next() else { break };
            let whole = &before[..before.len() - fields.0.len()];
            if number == protocol.series() {
                if series.contains(&at) {
                    kept.extend_from_slice(whole);
                    tally += count(protocol, value);
                }
                at += 1;
            } else if protocol == Protocol::Two {
                kept.extend_from_slice(whole);
            }
        }
        let mut packed = Vec::new();
        Snappy::default().blocks(&kept, &mut packed);
        Part { packed, raw_bytes: kept.len(), tally, series: Vec::new(), doubt: self.doubt }
    }

    /// As `prometheus.WriteRequest`, whatever the protocol, and the labels of its first series as text: for users.
    pub fn as_text(&self, protocol: Protocol) -> (Vec<u8>, String) {
        let raw = self.raw();
        let plain = match protocol {
            Protocol::One => raw,
            Protocol::Two => plain(&raw).unwrap_or_default(),
        };
        let first = Fields(&plain).flatten().find_map(|field| match field {
            (1, Value::Bytes(series)) => Some(series),
            _ => None,
        });
        let labels = Fields(first.unwrap_or_default()).flatten().filter_map(|field| match field {
            (1, Value::Bytes(label)) => super::read_label(label).ok(),
            _ => None,
        });
        let labels = crate::labels::Labels::new(labels.collect::<Vec<_>>()).to_string();
        (plain, labels)
    }
}

/// How many series an uncompressed part holds.
fn series(raw: &[u8], protocol: Protocol) -> usize {
    Fields(raw).flatten().filter(|(number, _)| *number == protocol.series()).count()
}

fn count(protocol: Protocol, series: Value<'_>) -> ItemCounts {
    let mut tally = ItemCounts::default();
    let Value::Bytes(series) = series else { return tally };
    for (number, _) in Fields(series).flatten() {
        match (protocol, number) {
            (_, 2) => tally.samples += 1,
            (Protocol::One, 3) | (Protocol::Two, 4) => tally.exemplars += 1,
            (Protocol::One, 4) | (Protocol::Two, 3) => tally.histograms += 1,
            _ => {}
        }
    }
    tally
}

/// A request of 2.0 with its texts written out.
fn plain(request: &[u8]) -> Result<Vec<u8>, WireError> {
    let mut symbols = Vec::new();
    for field in Fields(request) {
        if let (4, Value::Bytes(symbol)) = field? {
            symbols.push(text(symbol)?);
        }
    }
    let mut out = Vec::new();
    for field in Fields(request) {
        let (5, Value::Bytes(series)) = field? else { continue };
        let at = wire::open(&mut out, 1);
        for field in Fields(series) {
            match field? {
                (1, Value::Bytes(references)) => labels(&mut out, &symbols, references)?,
                (2, Value::Bytes(sample)) => wire::put_bytes(&mut out, 2, sample),
                (3, Value::Bytes(histogram)) => wire::put_bytes(&mut out, 4, histogram),
                (4, Value::Bytes(exemplar)) => exemplar_of(&mut out, &symbols, exemplar)?,
                _ => {}
            }
        }
        wire::close(&mut out, at);
    }
    Ok(out)
}

fn labels(out: &mut Vec<u8>, symbols: &[&str], mut references: &[u8]) -> Result<(), WireError> {
    let known = |number: u64| usize::try_from(number).ok().and_then(|at| symbols.get(at)).copied().unwrap_or_default();
    while !references.is_empty() {
        let name = known(wire::varint(&mut references)?);
        put_label(out, name, known(wire::varint(&mut references)?));
    }
    Ok(())
}

fn exemplar_of(out: &mut Vec<u8>, symbols: &[&str], exemplar: &[u8]) -> Result<(), WireError> {
    let at = wire::open(out, 3);
    let mut fields = Fields(exemplar);
    loop {
        let before = fields.0;
        match fields.next().transpose()? {
            None => break,
            Some((1, Value::Bytes(references))) => labels(out, symbols, references)?,
            Some(_) => out.extend_from_slice(&before[..before.len() - fields.0.len()]),
        }
    }
    wire::close(out, at);
    Ok(())
}
