//! Encodes remote write 2.0, in which each string is stored once in a symbol table and referred to by index.
//!
//! The table is filled while the series are written, and then prepended. Each series carries its family's metadata.

use super::{HistogramRules, fits, read_label, text};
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
            if let Ok((3, Value::Bytes(raw))) = field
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
            wire::put_bytes(&mut self.written, 4, b"");
        }
        if let Some(number) = self.numbers.get(text) {
            return *number;
        }
        let number = u32::try_from(self.numbers.len() + 1).unwrap_or(u32::MAX);
        self.numbers.insert(text.to_owned(), number);
        wire::put_bytes(&mut self.written, 4, text.as_bytes());
        number
    }

    fn references(&mut self, out: &mut Vec<u8>, labels: &[(&str, &str)]) {
        let at = wire::open(out, 1);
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
        let at = wire::open(out, 5);
        self.references(out, labels);
        for field in Fields(series) {
            match field? {
                (2, Value::Bytes(sample)) => wire::put_bytes(out, 2, sample),
                (3, Value::Bytes(exemplar)) => self.exemplar(out, exemplar)?,
                (4, Value::Bytes(histogram)) if fits(rules, histogram)?.is_ok() => wire::put_bytes(out, 3, histogram),
                _ => {}
            }
        }
        if let Some(Family { kind, help, unit }) = family.and_then(|at| self.families.get(at)) {
            let (kind, help, unit) = (*kind, help.clone(), unit.clone());
            let family = wire::open(out, 5);
            for (field, value) in [(1, kind), (3, self.number(&help).into()), (4, self.number(&unit).into())] {
                if value > 0 {
                    out.push(field << 3 | wire::VARINT);
                    wire::put_varint(out, value);
                }
            }
            wire::close(out, family);
        }
        wire::close(out, at);
        Ok(())
    }

    fn exemplar(&mut self, out: &mut Vec<u8>, exemplar: &[u8]) -> Result<(), WireError> {
        let at = wire::open(out, 4);
        let mut labels = Vec::new();
        for field in Fields(exemplar) {
            match field? {
                (1, Value::Bytes(label)) => labels.push(read_label(label)?),
                (2, Value::Fixed64(bits)) => {
                    out.push(2 << 3 | wire::FIXED64);
                    out.extend_from_slice(&bits.to_le_bytes());
                }
                (3, Value::Varint(at_ms)) => {
                    out.push(3 << 3 | wire::VARINT);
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
            (1, Value::Varint(kind)) => family.kind = kind,
            (2, Value::Bytes(bytes)) => name = text(bytes)?,
            (4, Value::Bytes(bytes)) => text(bytes)?.clone_into(&mut family.help),
            (5, Value::Bytes(bytes)) => text(bytes)?.clone_into(&mut family.unit),
            _ => {}
        }
    }
    Ok((name, family))
}
