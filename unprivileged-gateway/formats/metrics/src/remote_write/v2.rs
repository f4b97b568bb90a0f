//! Encodes remote write 2.0, in which each string is stored once in a symbol table and referred to by index.
//!
//! The table is filled while the series are written, and then prepended. Each series carries its family's metadata.

use super::{HistogramRules, fits, read_label, text};
use model::proto::remote_write::{exemplar, metric_metadata, time_series, write_request};
use model::proto::remote_write_v2;
use model::wire::{self, Fields, Value, WireError};
use std::collections::HashMap;

/// The suffixes that series add to the name of their family.
const SUFFIXES: [&str; 6] = ["_bucket", "_count", "_sum", "_total", "_created", "_info"];

/// Returns the possible family names of a series: its own name, and then that name without its suffix.
pub(super) fn family_names(name: &str) -> impl Iterator<Item = &str> {
    std::iter::once(name).chain(SUFFIXES.iter().filter_map(move |suffix| name.strip_suffix(suffix)))
}

struct Family {
    kind: u64,
    help: String,
    unit: String,
}

/// The symbol table of one part, and the families of one record.
#[derive(Default)]
pub(super) struct Symbols {
    numbers: HashMap<String, u32>,
    /// The encoded `Request.symbols`.
    written: Vec<u8>,
    families: Vec<Family>,
    by_name: HashMap<String, usize>,
}

impl Symbols {
    /// Reads the families of a record. Errors are ignored here, and reported when the record is split.
    pub(super) fn begin(&mut self, record: &[u8]) {
        self.families.clear();
        self.by_name.clear();
        for field in Fields(record) {
            if let Ok((write_request::METADATA, Value::Bytes(raw))) = field
                && let Ok((name, family)) = read_family(raw)
            {
                self.by_name.insert(name.to_owned(), self.families.len());
                self.families.push(family);
            }
        }
    }

    /// Finds the family of a series by its name, with or without the suffix.
    pub(super) fn family_of(&self, labels: &[(&str, &str)]) -> Option<usize> {
        let (_, name) = labels.iter().find(|(label, _)| *label == model::labels::NAME)?;
        family_names(name).find_map(|name| self.by_name.get(name)).copied()
    }

    /// Returns the encoded size of the symbol table.
    pub(super) fn bytes(&self) -> usize {
        self.written.len()
    }

    /// Returns the symbol table of the finished part, and starts an empty one.
    pub(super) fn take(&mut self) -> Vec<u8> {
        self.numbers.clear();
        std::mem::take(&mut self.written)
    }

    fn number(&mut self, text: &str) -> u32 {
        if text.is_empty() {
            return 0;
        }
        if self.numbers.is_empty() {
            // Symbol 0 is always the empty string.
            wire::put_bytes(&mut self.written, remote_write_v2::request::SYMBOLS, b"");
        }
        if let Some(number) = self.numbers.get(text) {
            return *number;
        }
        let number = u32::try_from(self.numbers.len() + 1).unwrap_or(u32::MAX);
        self.numbers.insert(text.to_owned(), number);
        wire::put_bytes(&mut self.written, remote_write_v2::request::SYMBOLS, text.as_bytes());
        number
    }

    fn references(&mut self, out: &mut Vec<u8>, labels: &[(&str, &str)]) {
        let at = wire::open(out, remote_write_v2::time_series::LABELS_REFS);
        for (name, value) in labels {
            for text in [name, value] {
                wire::put_varint(out, self.number(text).into());
            }
        }
        wire::close(out, at);
    }

    /// Appends an `io.prometheus.write.v2.TimeSeries`. Samples and histograms are copied, since their fields match 1.0.
    pub(super) fn write(
        &mut self,
        out: &mut Vec<u8>,
        labels: &[(&str, &str)],
        series: &[u8],
        family: Option<usize>,
        rules: HistogramRules,
    ) -> Result<(), WireError> {
        let at = wire::open(out, remote_write_v2::request::TIMESERIES);
        self.references(out, labels);
        for field in Fields(series) {
            match field? {
                (time_series::SAMPLES, Value::Bytes(sample)) => {
                    wire::put_bytes(out, remote_write_v2::time_series::SAMPLES, sample)
                }
                (time_series::EXEMPLARS, Value::Bytes(exemplar)) => self.exemplar(out, exemplar)?,
                (time_series::HISTOGRAMS, Value::Bytes(histogram)) if fits(rules, histogram)?.is_ok() => {
                    wire::put_bytes(out, remote_write_v2::time_series::HISTOGRAMS, histogram)
                }
                _ => {}
            }
        }
        if let Some(Family { kind, help, unit }) = family.and_then(|at| self.families.get(at)) {
            let kind = *kind;
            let help = help.clone();
            let unit = unit.clone();
            let family = wire::open(out, remote_write_v2::time_series::METADATA);
            for (field, value) in [
                (remote_write_v2::metadata::TYPE, kind),
                (remote_write_v2::metadata::HELP_REF, self.number(&help).into()),
                (remote_write_v2::metadata::UNIT_REF, self.number(&unit).into()),
            ] {
                if value > 0 {
                    out.push(wire::varint_key(field));
                    wire::put_varint(out, value);
                }
            }
            wire::close(out, family);
        }
        wire::close(out, at);
        Ok(())
    }

    fn exemplar(&mut self, out: &mut Vec<u8>, exemplar: &[u8]) -> Result<(), WireError> {
        let at = wire::open(out, remote_write_v2::time_series::EXEMPLARS);
        let mut labels = Vec::new();
        for field in Fields(exemplar) {
            match field? {
                (exemplar::LABELS, Value::Bytes(label)) => labels.push(read_label(label)?),
                (exemplar::VALUE, Value::Fixed64(bits)) => {
                    out.push(wire::fixed64_key(remote_write_v2::exemplar::VALUE));
                    out.extend_from_slice(&bits.to_le_bytes());
                }
                (exemplar::TIMESTAMP, Value::Varint(at_ms)) => {
                    out.push(wire::varint_key(remote_write_v2::exemplar::TIMESTAMP));
                    wire::put_varint(out, at_ms);
                }
                _ => {}
            }
        }
        self.references(out, &labels);
        wire::close(out, at);
        Ok(())
    }
}

fn read_family(raw: &[u8]) -> Result<(&str, Family), WireError> {
    let mut name = "";
    let mut family = Family { kind: 0, help: String::new(), unit: String::new() };
    for field in Fields(raw) {
        match field? {
            (metric_metadata::TYPE, Value::Varint(kind)) => family.kind = kind,
            (metric_metadata::METRIC_FAMILY_NAME, Value::Bytes(bytes)) => name = text(bytes)?,
            (metric_metadata::HELP, Value::Bytes(bytes)) => text(bytes)?.clone_into(&mut family.help),
            (metric_metadata::UNIT, Value::Bytes(bytes)) => text(bytes)?.clone_into(&mut family.unit),
            _ => {}
        }
    }
    Ok((name, family))
}
