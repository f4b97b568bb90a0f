//! From a record of series to requests of Prometheus remote write.
//!
//! Series are copied unchanged. They are decoded only for relabelling, for histograms that the protocol lacks, and for the symbol table
//! of protocol 2.
//!
//! The same record and the same [`Options`] give the same parts, whenever and however often they are requested: a retry and a start after a crash
//! depend on it. Parts of different records of protocol 1 may travel in one request ([`body`]).
//!
//! Limitation: a part is compressed separately, so the labels of two targets in one request are not shared between them.

mod escape;
mod families;
pub mod incoming;
mod partition;
mod pushed;
mod v2;

pub use partition::SeriesId;

use crate::Malformed;
use crate::labels::LabelsBuilder;
use crate::names::{Names, is_legacy_pair};
use crate::relabel::Rules;
use crate::snappy::Snappy;
use crate::wire::{self, Fields, Value, WireError};
use std::collections::{BTreeMap, HashSet};
use xxhash_rust::xxh3::xxh3_64;

/// Bytes of a part before compression; a larger series is a part of its own.
const PART_BYTES: usize = 2 << 20;
/// `Histogram.schema` of custom buckets, which remote write 1.0 cannot carry; zigzag of -53.
const CUSTOM_BUCKETS: u64 = 105;

/// Rule under which histograms with custom buckets are dropped; Alloy's name for it.
pub const CUSTOM_BUCKETS_DROPPED: &str = "nhcb_in_rw1_not_supported";
/// Rule under which native histograms are dropped when the destination does not want them.
pub const HISTOGRAMS_OFF: &str = "native_histograms_off";
/// Rule under which relabelling drops series.
pub const RELABELLED: &str = "write_relabel";

/// Version of the protocol.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protocol {
    /// `prometheus.WriteRequest`.
    #[default]
    One,
    /// `io.prometheus.write.v2.Request`.
    Two,
}

/// The settings of one destination.
#[derive(Clone, Debug)]
pub struct Options {
    pub protocol: Protocol,
    /// Put on series that do not have a label of that name.
    pub external_labels: BTreeMap<String, String>,
    /// Applied after the external labels.
    pub relabel: Rules,
    /// Applied last.
    pub names: Names,
    pub native_histograms: bool,
    /// Samples and histograms of one part; a series with more of them is not cut.
    pub samples_max: u32,
}

/// What is in a part.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ItemCounts {
    pub samples: u32,
    pub histograms: u32,
    pub exemplars: u32,
    /// Descriptions of families.
    pub families: u32,
}

impl ItemCounts {
    /// The count of records: samples and histograms.
    pub fn items(self) -> u32 {
        self.samples + self.histograms
    }
}

impl std::ops::AddAssign for ItemCounts {
    fn add_assign(&mut self, other: ItemCounts) {
        self.samples += other.samples;
        self.histograms += other.histograms;
        self.exemplars += other.exemplars;
        self.families += other.families;
    }
}

/// A piece of a record, ready to be sent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Part {
    /// Snappy elements, without the length that a message begins with.
    packed: Vec<u8>,
    raw_bytes: usize,
    pub tally: ItemCounts,
    /// A hash of each series, where the record was cut so that none occurs twice in a part.
    pub series: Vec<u64>,
    /// Its samples are older than those sent before, so a receiver may reject them. It belongs in a request of its own.
    pub is_late: bool,
}

impl Part {
    /// Compressed.
    pub fn bytes(&self) -> usize {
        self.packed.len()
    }

    pub fn raw_bytes(&self) -> usize {
        self.raw_bytes
    }
}

/// The body of a request: a snappy block. Several parts only of protocol 1.
pub fn body<'a>(parts: impl Iterator<Item = &'a Part> + Clone) -> Vec<u8> {
    let (raw, packed) = parts.clone().fold((0, 0), |(raw, packed), p| (raw + p.raw_bytes, packed + p.packed.len()));
    let mut body = Vec::with_capacity(packed + 10);
    wire::put_varint(&mut body, raw as u64);
    parts.for_each(|part| body.extend_from_slice(&part.packed));
    body
}

/// How one record is to be cut.
#[derive(Clone, Copy, Default)]
pub struct SplitOptions {
    /// No series occurs twice in a part.
    pub once: bool,
    /// The record holds late samples, which all go into separate parts. Their families were described in the previous record.
    pub late: bool,
}

/// A record, cut.
#[derive(Debug, Default)]
pub struct SplitRecord {
    /// In order; each is to be stored before the next is sent.
    pub parts: Vec<Part>,
    /// Samples and histograms left out, by rule.
    pub dropped: BTreeMap<&'static str, u32>,
}

impl SplitRecord {
    fn leave_out(&mut self, what: Option<(&'static str, u32)>) {
        if let Some((rule, count)) = what {
            *self.dropped.entry(rule).or_default() += count;
        }
    }
}

fn labels_end(series: &[u8]) -> usize {
    let (mut fields, mut end) = (Fields(series), 0);
    while let Some(Ok((number, _))) = fields.next() {
        if number == 1 {
            end = series.len() - fields.0.len();
        }
    }
    end
}

/// Cuts records for one destination; buffers are kept between records.
pub struct Encoder {
    options: Options,
    snappy: Snappy,
    open: Open,
    symbols: v2::Symbols,
    families: families::Families,
    exemplars: pushed::WaitingExemplars,
    /// Whether the current record's histograms with custom buckets are sent.
    sends_custom_buckets: bool,
}

/// The part that is being written.
#[derive(Default)]
struct Open {
    raw: Vec<u8>,
    tally: ItemCounts,
    series: Vec<u64>,
    known: HashSet<u64>,
}

/// The result of scanning a series.
#[derive(Default)]
struct SeriesSummary {
    /// Without what is left out.
    tally: ItemCounts,
    /// Histograms that are left out, and why.
    unfit: Option<(&'static str, u32)>,
    /// Where its labels end.
    labels_end: usize,
}

impl Encoder {
    pub fn new(options: Options) -> Encoder {
        Encoder {
            options,
            snappy: Snappy::default(),
            open: Open::default(),
            symbols: v2::Symbols::default(),
            families: families::Families::default(),
            exemplars: pushed::WaitingExemplars::default(),
            sends_custom_buckets: false,
        }
    }

    pub fn protocol(&self) -> Protocol {
        self.options.protocol
    }

    pub fn has_families(&self) -> bool {
        !self.families.is_empty()
    }

    /// Descriptions of the families of all records since the last call, for requests of protocol 1 without series. With protocol 2 they
    /// go with the series.
    pub fn families(&mut self) -> Vec<Part> {
        self.families.take()
    }

    /// Splits a `prometheus.WriteRequest`. Errors: it is malformed; nothing of it may be sent then.
    pub fn split(&mut self, record: &[u8], how: SplitOptions) -> Result<SplitRecord, Malformed> {
        let mut cuts = SplitRecord::default();
        self.sends_custom_buckets = self.options.protocol == Protocol::Two;
        if self.options.protocol == Protocol::Two && !how.late {
            self.symbols.begin(record);
        }
        self.walk(record, how, &mut cuts)?;
        cuts.parts.iter_mut().for_each(|part| part.is_late = how.late);
        Ok(cuts)
    }

    fn walk(&mut self, record: &[u8], how: SplitOptions, cuts: &mut SplitRecord) -> Result<(), Malformed> {
        let mut fields = Fields(record);
        loop {
            let (before, at) = (fields.0, record.len() - fields.0.len());
            let Some(field) = fields.next() else { break };
            let whole = &before[..before.len() - fields.0.len()];
            if let Err(fault) = field.and_then(|field| self.field(field, whole, how, cuts)) {
                self.close(&mut SplitRecord::default());
                return Err(Malformed { part: "remote-write request", what: fault.text(), at });
            }
        }
        self.close(cuts);
        Ok(())
    }

    fn field(
        &mut self,
        field: (u32, Value<'_>),
        whole: &[u8],
        how: SplitOptions,
        cuts: &mut SplitRecord,
    ) -> Result<(), WireError> {
        match field {
            (1, Value::Bytes(series)) => self.series(series, whole, how, cuts),
            (3, Value::Bytes(_)) => {
                if self.options.protocol == Protocol::One {
                    self.families.meet(&escape::family(whole, self.options.names));
                }
                Ok(())
            }
            (1 | 3, _) => Err(WireError::Type),
            _ => Ok(()),
        }
    }

    fn series(
        &mut self,
        series: &[u8],
        whole: &[u8],
        how: SplitOptions,
        cuts: &mut SplitRecord,
    ) -> Result<(), WireError> {
        let summary = look(self.histogram_rules(), series)?;
        let tally = summary.tally;
        // Exemplars alone: of a histogram that is left out, or not allowed by protocol 2.
        let exemplars_fit = summary.unfit.is_none() && self.options.protocol == Protocol::One;
        if tally.items() == 0 && (tally.exemplars == 0 || !exemplars_fit) {
            cuts.leave_out(summary.unfit);
            return Ok(());
        }
        let escaped = escape::exemplars(series, tally.exemplars, self.options.names)?;
        let Options { external_labels, relabel, names, .. } = &self.options;
        let untouched = external_labels.is_empty() && relabel.is_empty() && *names == Names::Utf8;
        let hash = how.once.then(|| xxh3_64(&series[..summary.labels_end]));
        let full = self.open.tally.items() + tally.items() > self.options.samples_max
            || self.open.raw.len() + self.symbols.bytes() + whole.len() > PART_BYTES;
        let begun = self.open.tally.items() + self.open.tally.exemplars > 0;
        if begun && (full || hash.is_some_and(|hash| self.open.known.contains(&hash))) {
            self.close(cuts);
        }
        if untouched && summary.unfit.is_none() && self.options.protocol == Protocol::One {
            self.open.raw.extend_from_slice(whole);
        } else if !self.rewrite(&escaped)? {
            cuts.leave_out(summary.unfit);
            cuts.leave_out(Some((RELABELLED, tally.items())));
            return Ok(());
        }
        cuts.leave_out(summary.unfit);
        self.open.tally += tally;
        if let Some(hash) = hash {
            self.open.known.insert(hash);
            self.open.series.push(hash);
        }
        Ok(())
    }

    /// Writes a series with the labels that this destination wants. Returns false if a rule drops it.
    fn rewrite(&mut self, series: &[u8]) -> Result<bool, WireError> {
        let rules = self.histogram_rules();
        let Encoder { options, open, symbols, .. } = self;
        let mut labels = Vec::new();
        for field in Fields(series) {
            if let (1, Value::Bytes(label)) = field? {
                labels.push(read_label(label)?);
            }
        }
        let family = symbols.family_of(&labels);
        let own = labels.len();
        for (name, value) in &options.external_labels {
            if !labels[..own].iter().any(|(known, _)| known == name) {
                labels.push((name, value));
            }
        }
        labels.sort_unstable();
        let mut editor = LabelsBuilder::default();
        if !options.relabel.is_empty() || (options.names != Names::Utf8 && !labels.iter().copied().all(is_legacy_pair))
        {
            labels.iter().for_each(|(name, value)| editor.set(name, value));
            if !options.relabel.apply(&mut editor) {
                return Ok(false);
            }
            options.names.escape_all(&mut editor);
            labels = editor.iter().collect();
        }
        if labels.is_empty() {
            return Ok(false);
        }
        match options.protocol {
            Protocol::One => write_one(&mut open.raw, &labels, series, rules)?,
            Protocol::Two => symbols.write(&mut open.raw, &labels, series, family, rules)?,
        }
        Ok(true)
    }

    fn histogram_rules(&self) -> HistogramRules {
        HistogramRules { native: self.options.native_histograms, custom_buckets: self.sends_custom_buckets }
    }

    /// Ends the part that is being written, if there is anything in it.
    fn close(&mut self, cuts: &mut SplitRecord) {
        let Open { raw, tally, series, known } = &mut self.open;
        let symbols = self.symbols.take();
        if !raw.is_empty() {
            let mut packed = Vec::with_capacity(raw.len() / 6);
            self.snappy.blocks(&symbols, &mut packed);
            self.snappy.blocks(raw, &mut packed);
            let raw_bytes = symbols.len() + raw.len();
            let series = std::mem::take(series);
            cuts.parts.push(Part { packed, raw_bytes, tally: *tally, series, is_late: false });
        }
        raw.clear();
        known.clear();
        *tally = ItemCounts::default();
    }
}

/// Which histograms are sent.
#[derive(Clone, Copy)]
struct HistogramRules {
    native: bool,
    custom_buckets: bool,
}

fn look(rules: HistogramRules, series: &[u8]) -> Result<SeriesSummary, WireError> {
    let mut summary = SeriesSummary::default();
    let mut fields = Fields(series);
    while let Some(field) = fields.next() {
        match field? {
            (1, Value::Bytes(_)) => summary.labels_end = series.len() - fields.0.len(),
            (2, Value::Bytes(_)) => summary.tally.samples += 1,
            (3, Value::Bytes(_)) => summary.tally.exemplars += 1,
            (4, Value::Bytes(histogram)) => match fits(rules, histogram)? {
                Ok(()) => summary.tally.histograms += 1,
                Err(rule) => summary.unfit = Some((rule, summary.unfit.map_or(1, |(_, count)| count + 1))),
            },
            (1..=4, _) => return Err(WireError::Type),
            _ => {}
        }
    }
    Ok(summary)
}

/// Whether a histogram can be sent; if not, the rule that drops it.
fn fits(rules: HistogramRules, histogram: &[u8]) -> Result<Result<(), &'static str>, WireError> {
    if !rules.native {
        return Ok(Err(HISTOGRAMS_OFF));
    }
    if rules.custom_buckets {
        return Ok(Ok(()));
    }
    for field in Fields(histogram) {
        if let (4, Value::Varint(CUSTOM_BUCKETS)) = field? {
            return Ok(Err(CUSTOM_BUCKETS_DROPPED));
        }
    }
    Ok(Ok(()))
}

/// One `prometheus.TimeSeries` with other labels; the rest is copied.
fn write_one(
    out: &mut Vec<u8>,
    labels: &[(&str, &str)],
    series: &[u8],
    rules: HistogramRules,
) -> Result<(), WireError> {
    let at = wire::open(out, 1);
    labels.iter().for_each(|(name, value)| put_label(out, name, value));
    for field in Fields(series) {
        match field? {
            (4, Value::Bytes(histogram)) if fits(rules, histogram)?.is_err() => {}
            (number @ 2..=4, Value::Bytes(bytes)) => wire::put_bytes(out, number as u8, bytes),
            _ => {}
        }
    }
    wire::close(out, at);
    Ok(())
}

/// One `prometheus.Label`.
fn put_label(out: &mut Vec<u8>, name: &str, value: &str) {
    let field = |text: &str| 1 + wire::varint_len(text.len() as u64) + text.len();
    out.push(wire::len_key(1));
    wire::put_varint(out, (field(name) + field(value)) as u64);
    wire::put_bytes(out, 1, name.as_bytes());
    wire::put_bytes(out, 2, value.as_bytes());
}

fn read_label(raw: &[u8]) -> Result<(&str, &str), WireError> {
    let (mut name, mut value) = ("", "");
    for field in Fields(raw) {
        match field? {
            (1, Value::Bytes(bytes)) => name = text(bytes)?,
            (2, Value::Bytes(bytes)) => value = text(bytes)?,
            (1 | 2, _) => return Err(WireError::Type),
            _ => {}
        }
    }
    Ok((name, value))
}

fn text(bytes: &[u8]) -> Result<&str, WireError> {
    std::str::from_utf8(bytes).map_err(|_| WireError::Text)
}

#[cfg(test)]
mod tests;
