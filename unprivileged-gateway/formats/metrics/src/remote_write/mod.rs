//! Converts a WAL record of series to Prometheus remote-write requests.
//!
//! Series are copied unchanged where possible. They are decoded only for relabelling, for histograms that the protocol
//! does not support, and for the symbol table of protocol 2.
//!
//! The same record and [`Options`] always produce the same parts. Retries and crash recovery depend on that. With
//! protocol 1, parts of different records can be sent in one request ([`body`]).
//!
//! Limitation: parts are compressed separately, so two targets in one request cannot share compressed labels.

mod escape;
mod families;
pub mod incoming;
mod partition;
mod pushed;
mod totals;
mod v2;

pub use partition::SeriesId;

use crate::relabel::Rules;
use crate::series::put_label;
use model::Malformed;
use model::drop_rule::DropRule;
use model::edit::all;
use model::labels::{LabelsBuilder, is_legacy_pair};
use model::names::Names;
use model::proto::remote_write::{histogram, label, time_series, write_request};
use model::snappy::Snappy;
use model::wire::{self, Fields, Value, WireError};
use std::collections::{BTreeMap, HashSet};
use totals::Totals;
use xxhash_rust::xxh3::xxh3_64;

/// The maximum uncompressed size of a part. A larger series gets a separate part.
const PART_BYTES: usize = 2 << 20;
/// The `Histogram.schema` of custom buckets (-53, zigzag-encoded), which remote write 1.0 does not support.
const CUSTOM_BUCKETS: u64 = 105;

/// The rule under which histograms with custom buckets are dropped. The name is Alloy's.
pub const CUSTOM_BUCKETS_DROPPED: &str = "nhcb_in_rw1_not_supported";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protocol {
    /// Remote write 1.0, with `prometheus.WriteRequest`.
    #[default]
    One,
    /// Remote write 2.0, with `io.prometheus.write.v2.Request`.
    Two,
}

/// The settings of one destination.
#[derive(Clone, Debug)]
pub struct Options {
    pub protocol: Protocol,
    /// These labels are added to every series that has no label with the same name.
    pub external_labels: BTreeMap<String, String>,
    /// These rules are applied after the external labels.
    pub relabel: Rules,
    /// The escaping of names, which is applied last.
    pub names: Names,
    pub native_histograms: bool,
    /// The maximum number of samples and histograms in one part. A series with more is not split.
    pub samples_max: u32,
    /// Longer values of labels are truncated.
    pub label_value_bytes: Option<usize>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ItemCounts {
    pub samples: u32,
    pub histograms: u32,
    pub exemplars: u32,
    /// The number of family metadata entries.
    pub families: u32,
}

impl ItemCounts {
    /// Returns the number of records, which are samples and histograms.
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

/// A compressed part of a record, ready to be sent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Part {
    /// The snappy elements, without the leading length of a block.
    packed: Vec<u8>,
    raw_bytes: usize,
    pub tally: ItemCounts,
    /// The hash of each series. It is only set with [`SplitOptions::once`].
    pub series: Vec<u64>,
    /// The samples are older than those sent before, so a receiver may reject them. The part needs a separate request.
    pub is_late: bool,
}

impl Part {
    /// Returns the compressed size.
    pub fn bytes(&self) -> usize {
        self.packed.len()
    }

    pub fn raw_bytes(&self) -> usize {
        self.raw_bytes
    }
}

/// Builds a request body, which is one snappy block. Only protocol 1 allows several parts.
pub fn body<'a>(parts: impl Iterator<Item = &'a Part> + Clone) -> Vec<u8> {
    let (raw, packed) = parts.clone().fold((0, 0), |(raw, packed), p| (raw + p.raw_bytes, packed + p.packed.len()));
    let mut body = Vec::with_capacity(packed + 10);
    wire::put_varint(&mut body, raw as u64);
    for part in parts {
        body.extend_from_slice(&part.packed);
    }
    body
}

/// Controls how a record is split.
#[derive(Clone, Copy, Default)]
pub struct SplitOptions {
    /// No series occurs twice in a part.
    pub once: bool,
    /// The record holds late samples, which go into separate parts. Their metadata is in the previous record.
    pub late: bool,
}

#[derive(Debug, Default)]
pub struct SplitRecord {
    /// The parts in order. The receiver must have stored each part before the next is sent.
    pub parts: Vec<Part>,
    /// The number of dropped samples and histograms, by rule.
    pub dropped: BTreeMap<&'static str, u32>,
    /// The number of samples that the record does not have, because they replace dropped histograms.
    pub added: u32,
}

impl SplitRecord {
    fn count_dropped(&mut self, dropped: Option<(&'static str, u32)>) {
        if let Some((rule, count)) = dropped {
            *self.dropped.entry(rule).or_default() += count;
        }
    }
}

fn labels_end(series: &[u8]) -> usize {
    let mut fields = Fields(series);
    let mut end = 0;
    while let Some(Ok((number, _))) = fields.next() {
        if number == time_series::LABELS {
            end = series.len() - fields.0.len();
        }
    }
    end
}

/// Splits records for one destination, and reuses its buffers between records.
pub struct Encoder {
    options: Options,
    snappy: Snappy,
    open: OpenPart,
    symbols: v2::Symbols,
    families: families::Families,
    exemplars: pushed::WaitingExemplars,
    /// Whether the current record's histograms with custom buckets are sent.
    sends_custom_buckets: bool,
}

#[derive(Default)]
struct OpenPart {
    raw: Vec<u8>,
    tally: ItemCounts,
    series: Vec<u64>,
    seen: HashSet<u64>,
}

/// The result of scanning a series.
#[derive(Default)]
struct SeriesSummary {
    /// The counts, excluding dropped histograms.
    tally: ItemCounts,
    /// The rule under which histograms are dropped, and their number.
    dropped_histograms: Option<(&'static str, u32)>,
    /// The offset at which the series' labels end.
    labels_end: usize,
}

impl Encoder {
    pub fn new(options: Options) -> Encoder {
        Encoder {
            options,
            snappy: Snappy::default(),
            open: OpenPart::default(),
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

    /// Returns the metadata of all records since the last call, as protocol 1 requests without series. Protocol 2 sends
    /// metadata with the series instead.
    pub fn families(&mut self) -> Vec<Part> {
        self.families.take()
    }

    /// Splits a `prometheus.WriteRequest`. Fails if it is malformed; none of it may be sent then.
    pub fn split(&mut self, record: &[u8], split_options: SplitOptions) -> Result<SplitRecord, Malformed> {
        let mut result = SplitRecord::default();
        self.sends_custom_buckets = self.options.protocol == Protocol::Two;
        if self.options.protocol == Protocol::Two && !split_options.late {
            self.symbols.begin(record);
        }
        self.walk(record, split_options, &mut result)?;
        for part in &mut result.parts {
            part.is_late = split_options.late;
        }
        Ok(result)
    }

    fn walk(&mut self, record: &[u8], split_options: SplitOptions, result: &mut SplitRecord) -> Result<(), Malformed> {
        let mut fields = Fields(record);
        let totals = (!self.options.native_histograms).then(|| Totals::of(record));
        loop {
            let before = fields.0;
            let at = record.len() - fields.0.len();
            let Some(field) = fields.next() else { break };
            let whole = &before[..before.len() - fields.0.len()];
            let written = field.and_then(|field| match (field, &totals) {
                ((write_request::TIMESERIES, Value::Bytes(series)), Some(totals)) => {
                    self.series_or_totals(series, whole, totals, split_options, result)
                }
                _ => self.field(field, whole, split_options, result),
            });
            if let Err(error) = written {
                self.close(&mut SplitRecord::default());
                return Err(Malformed { part: "remote-write request", what: error.text(), at });
            }
        }
        self.close(result);
        Ok(())
    }

    fn field(
        &mut self,
        field: (u32, Value<'_>),
        whole: &[u8],
        split_options: SplitOptions,
        result: &mut SplitRecord,
    ) -> Result<(), WireError> {
        match field {
            (write_request::TIMESERIES, Value::Bytes(series)) => self.series(series, whole, split_options, result),
            (write_request::METADATA, Value::Bytes(_)) => {
                if self.options.protocol == Protocol::One {
                    self.families.add(&escape::family(whole, self.options.names));
                }
                Ok(())
            }
            (write_request::TIMESERIES | write_request::METADATA, _) => Err(WireError::Type),
            _ => Ok(()),
        }
    }

    fn series(
        &mut self,
        series: &[u8],
        whole: &[u8],
        split_options: SplitOptions,
        result: &mut SplitRecord,
    ) -> Result<(), WireError> {
        let summary = summarize(self.histogram_rules(), series)?;
        if !self.put_series(series, whole, &summary, split_options, result)? {
            result.count_dropped(Some((DropRule::WriteRelabel.name(), summary.tally.items())));
        }
        result.count_dropped(summary.dropped_histograms);
        Ok(())
    }

    /// Like [`Encoder::series`], for a destination without native histograms.
    fn series_or_totals(
        &mut self,
        series: &[u8],
        whole: &[u8],
        totals: &Totals<'_>,
        split_options: SplitOptions,
        result: &mut SplitRecord,
    ) -> Result<(), WireError> {
        let dropped_before = result.dropped.get(DropRule::NativeHistogramsOff.name()).copied();
        self.series(series, whole, split_options, result)?;
        if result.dropped.get(DropRule::NativeHistogramsOff.name()).copied() == dropped_before {
            return Ok(());
        }

        for total in all(&totals.replace(series)?, write_request::TIMESERIES) {
            let mut whole = Vec::new();
            wire::put_bytes(&mut whole, write_request::TIMESERIES, total);
            let summary = summarize(self.histogram_rules(), total)?;
            if self.put_series(total, &whole, &summary, split_options, result)? {
                result.added += summary.tally.samples;
            }
        }
        Ok(())
    }

    /// Adds what can be sent of a series to the open part. Returns `false` if relabelling drops it.
    fn put_series(
        &mut self,
        series: &[u8],
        whole: &[u8],
        summary: &SeriesSummary,
        split_options: SplitOptions,
        result: &mut SplitRecord,
    ) -> Result<bool, WireError> {
        let tally = summary.tally;
        // A series with only exemplars is skipped if its histograms were dropped, or if protocol 2 is used.
        let exemplars_fit = summary.dropped_histograms.is_none() && self.options.protocol == Protocol::One;
        if tally.items() == 0 && (tally.exemplars == 0 || !exemplars_fit) {
            return Ok(true);
        }
        let escaped = escape::exemplars(series, tally.exemplars, self.options.names)?;
        let Options { external_labels, relabel, names, label_value_bytes, .. } = &self.options;
        let untouched =
            external_labels.is_empty() && relabel.is_empty() && *names == Names::Utf8 && label_value_bytes.is_none();
        let hash = split_options.once.then(|| xxh3_64(&series[..summary.labels_end]));
        let full = self.open.tally.items() + tally.items() > self.options.samples_max
            || self.open.raw.len() + self.symbols.bytes() + whole.len() > PART_BYTES;
        let begun = self.open.tally.items() + self.open.tally.exemplars > 0;
        if begun && (full || hash.is_some_and(|hash| self.open.seen.contains(&hash))) {
            self.close(result);
        }
        if untouched && summary.dropped_histograms.is_none() && self.options.protocol == Protocol::One {
            self.open.raw.extend_from_slice(whole);
        } else if !self.rewrite(&escaped)? {
            return Ok(false);
        }
        self.open.tally += tally;
        if let Some(hash) = hash {
            self.open.seen.insert(hash);
            self.open.series.push(hash);
        }
        Ok(true)
    }

    /// Writes a series with the labels for this destination. Returns `false` if a rule drops it.
    fn rewrite(&mut self, series: &[u8]) -> Result<bool, WireError> {
        let rules = self.histogram_rules();
        let Encoder { options, open, symbols, .. } = self;
        let mut labels = Vec::new();
        for field in Fields(series) {
            if let (time_series::LABELS, Value::Bytes(label)) = field? {
                labels.push(read_label(label)?);
            }
        }
        let family = symbols.family_of(&labels);
        let own_count = labels.len();
        for (name, value) in &options.external_labels {
            if !labels[..own_count].iter().any(|(label, _)| label == name) {
                labels.push((name, value));
            }
        }
        labels.sort_unstable();
        let mut builder = LabelsBuilder::default();
        if !options.relabel.is_empty()
            || (options.names != Names::Utf8 && !labels.iter().all(|(name, value)| is_legacy_pair(name, value)))
        {
            for (name, value) in &labels {
                builder.set(name, value);
            }
            if !options.relabel.apply(&mut builder) {
                return Ok(false);
            }
            options.names.escape_all(&mut builder);
            labels = builder.iter().collect();
        }
        if labels.is_empty() {
            return Ok(false);
        }
        let max = options.label_value_bytes.unwrap_or(usize::MAX);
        let is_long = |name: &str, value: &str| value.len() > max && name != model::labels::NAME;
        let short: Vec<String> =
            labels.iter().filter(|it| is_long(it.0, it.1)).map(|it| shortened(it.1, max)).collect();
        for ((_, value), short) in labels.iter_mut().filter(|it| is_long(it.0, it.1)).zip(&short) {
            *value = short;
        }
        match options.protocol {
            Protocol::One => write_v1(&mut open.raw, &labels, series, rules)?,
            Protocol::Two => symbols.write(&mut open.raw, &labels, series, family, rules)?,
        }
        Ok(true)
    }

    fn histogram_rules(&self) -> HistogramRules {
        HistogramRules { native: self.options.native_histograms, custom_buckets: self.sends_custom_buckets }
    }

    /// Finishes the open part, unless it is empty.
    fn close(&mut self, result: &mut SplitRecord) {
        let OpenPart { raw, tally, series, seen } = &mut self.open;
        let symbols = self.symbols.take();
        if !raw.is_empty() {
            let mut packed = Vec::with_capacity(raw.len() / 6);
            self.snappy.blocks(&symbols, &mut packed);
            self.snappy.blocks(raw, &mut packed);
            let raw_bytes = symbols.len() + raw.len();
            let series = std::mem::take(series);
            result.parts.push(Part { packed, raw_bytes, tally: *tally, series, is_late: false });
        }
        raw.clear();
        seen.clear();
        *tally = ItemCounts::default();
    }
}

/// Truncates a value, and ends it with its hash, so that two series do not become one.
fn shortened(value: &str, bytes_max: usize) -> String {
    let end = format!("...{:016x}", xxh3_64(value.as_bytes()));
    [&value[..value.floor_char_boundary(bytes_max.saturating_sub(end.len()))], &end].concat()
}

/// Selects the histograms that are sent.
#[derive(Clone, Copy)]
struct HistogramRules {
    native: bool,
    custom_buckets: bool,
}

fn summarize(rules: HistogramRules, series: &[u8]) -> Result<SeriesSummary, WireError> {
    let mut summary = SeriesSummary::default();
    let mut fields = Fields(series);
    while let Some(field) = fields.next() {
        match field? {
            (time_series::LABELS, Value::Bytes(_)) => summary.labels_end = series.len() - fields.0.len(),
            (time_series::SAMPLES, Value::Bytes(_)) => summary.tally.samples += 1,
            (time_series::EXEMPLARS, Value::Bytes(_)) => summary.tally.exemplars += 1,
            (time_series::HISTOGRAMS, Value::Bytes(histogram)) => match fits(rules, histogram)? {
                Ok(()) => summary.tally.histograms += 1,
                Err(rule) => {
                    summary.dropped_histograms =
                        Some((rule, summary.dropped_histograms.map_or(1, |(_, count)| count + 1)))
                }
            },
            (time_series::LABELS..=time_series::HISTOGRAMS, _) => return Err(WireError::Type),
            _ => {}
        }
    }
    Ok(summary)
}

/// Checks whether a histogram can be sent. The inner `Err` is the rule that drops it.
fn fits(rules: HistogramRules, histogram: &[u8]) -> Result<Result<(), &'static str>, WireError> {
    if !rules.native {
        return Ok(Err(DropRule::NativeHistogramsOff.name()));
    }
    if rules.custom_buckets {
        return Ok(Ok(()));
    }
    for field in Fields(histogram) {
        if let (histogram::SCHEMA, Value::Varint(CUSTOM_BUCKETS)) = field? {
            return Ok(Err(CUSTOM_BUCKETS_DROPPED));
        }
    }
    Ok(Ok(()))
}

/// Writes a `prometheus.TimeSeries` with new labels, and copies its other fields.
fn write_v1(out: &mut Vec<u8>, labels: &[(&str, &str)], series: &[u8], rules: HistogramRules) -> Result<(), WireError> {
    let at = wire::open(out, write_request::TIMESERIES);
    for (name, value) in labels {
        put_label(out, name, value);
    }
    for field in Fields(series) {
        match field? {
            (time_series::HISTOGRAMS, Value::Bytes(histogram)) if fits(rules, histogram)?.is_err() => {}
            (number @ time_series::SAMPLES..=time_series::HISTOGRAMS, Value::Bytes(bytes)) => {
                wire::put_bytes(out, number, bytes)
            }
            _ => {}
        }
    }
    wire::close(out, at);
    Ok(())
}

fn read_label(raw: &[u8]) -> Result<(&str, &str), WireError> {
    let mut name = "";
    let mut value = "";
    for field in Fields(raw) {
        match field? {
            (label::NAME, Value::Bytes(bytes)) => name = text(bytes)?,
            (label::VALUE, Value::Bytes(bytes)) => value = text(bytes)?,
            (label::NAME | label::VALUE, _) => return Err(WireError::Type),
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
