//! Processes protobuf bodies, in which one metric can produce several series.
//!
//! A summary becomes `_count`, `_sum` and one series per quantile. A histogram is expanded likewise, with one more
//! series if it is native. Each series is identified by a hash of the metric's labels, its component and its bound, so
//! that no names are built for a cached series.

use super::{FLOAT_COUNTS, NATIVE, ScrapePass};
use crate::exposition::ParseError;
use crate::exposition::protobuf::{Exemplar, Family, FamilyKind, Metric, bound, families};
use crate::scrape::labels::shortened;
use crate::scrape::{FailureReason, ScrapeError, ScrapeOptions};
use crate::series::{Count, EXEMPLARS_MAX, Histogram, PARTS_MAX, SCHEMA_MAX, put_sample_with_start};
use model::labels::NAME;
use model::proto::remote_write::time_series;
use std::borrow::Cow;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Distinguishes protobuf series from text that happens to have the same bytes.
const PROTOBUF_SEED: u64 = 0x70_726f_746f;

/// One of the series of a metric.
#[derive(Clone, Copy, PartialEq)]
enum Component {
    Whole,
    Native,
    Count,
    Sum,
    /// A quantile of a summary.
    Quantile(f64),
    /// A bucket of a classic histogram, with its upper bound.
    Bucket(f64),
}

impl Component {
    /// Returns the suffix of the metric name, and the additional label.
    fn names(self) -> (&'static str, Option<(&'static str, f64)>) {
        match self {
            Component::Whole | Component::Native => ("", None),
            Component::Count => ("_count", None),
            Component::Sum => ("_sum", None),
            Component::Quantile(quantile) => ("", Some(("quantile", quantile))),
            Component::Bucket(upper) => ("_bucket", Some(("le", upper))),
        }
    }

    fn key(self, metric: u64) -> u64 {
        let (number, bound) = match self {
            Component::Whole => return metric,
            Component::Native => (1, 0.0),
            Component::Count => (2, 0.0),
            Component::Sum => (3, 0.0),
            Component::Quantile(quantile) => (4, quantile),
            Component::Bucket(upper) => (5, upper),
        };
        xxh3_64_with_seed(&bound.to_bits().to_le_bytes(), metric ^ number)
    }
}

impl ScrapePass<'_> {
    pub(super) fn protobuf(&mut self, body: &[u8]) -> Result<(), ScrapeError> {
        let mut metric = Metric::default();
        for family in families(body) {
            let family =
                family.map_err(|error| ScrapeError { reason: FailureReason::Malformed, text: error.in_bytes() })?;
            self.describe(family.name, family.kind.type_of(), family.help, family.unit);
            let seed = xxh3_64_with_seed(family.name.as_bytes(), self.state.seed ^ PROTOBUF_SEED);
            for raw in family.metrics() {
                metric.read(family.kind, raw, seed).map_err(|what| malformed(&family, what))?;
                self.metric(&family, &mut metric)?;
            }
        }
        Ok(())
    }

    fn metric<'b>(&mut self, family: &Family<'b>, metric: &mut Metric<'b>) -> Result<(), ScrapeError> {
        match family.kind {
            FamilyKind::Counter | FamilyKind::Gauge | FamilyKind::Untyped => {
                return self.write_sample(family, metric, Component::Whole, metric.value, metric.exemplar);
            }
            FamilyKind::Summary => {
                self.write_sample(family, metric, Component::Count, metric.count, None)?;
                self.write_sample(family, metric, Component::Sum, metric.sum, None)?;
                for step in &metric.steps {
                    self.write_sample(family, metric, Component::Quantile(step.bound), step.value, None)?;
                }
                return Ok(());
            }
            FamilyKind::Histogram | FamilyKind::GaugeHistogram => {}
        }
        if self.options.native_histograms && metric.is_native() {
            self.native(family, metric)?;
            if !self.options.classic_histograms || metric.steps.is_empty() {
                return Ok(());
            }
        }
        self.write_sample(family, metric, Component::Count, metric.count, None)?;
        self.write_sample(family, metric, Component::Sum, metric.sum, None)?;
        for step in &metric.steps {
            self.write_sample(family, metric, Component::Bucket(step.bound), step.value, step.exemplar)?;
        }
        // A target may omit the `+Inf` bucket.
        if metric.steps.last().is_none_or(|last| last.bound != f64::INFINITY) {
            self.write_sample(family, metric, Component::Bucket(f64::INFINITY), metric.count, None)?;
        }
        Ok(())
    }

    fn write_sample<'b>(
        &mut self,
        family: &Family<'b>,
        metric: &Metric<'b>,
        component: Component,
        value: f64,
        exemplar: Option<Exemplar<'b>>,
    ) -> Result<(), ScrapeError> {
        let Some(slot) = self.slot(family, metric, component)? else { return Ok(()) };
        let Some(opened) = self.open(slot, metric.at_ms) else { return Ok(()) };
        match self
            .created_ms(metric)
            .filter(|_| family.kind != FamilyKind::Gauge && !matches!(component, Component::Quantile(_)))
        {
            Some(began_ms) => put_sample_with_start(self.out, opened.at_ms, value, began_ms),
            None => self.value(opened.at_ms, value),
        }
        if let Some(exemplar) = exemplar {
            let labels = exemplar.labels().map_err(|what| malformed(family, what))?;
            self.exemplar(slot, labels.into_iter(), exemplar.value, exemplar.at_ms, opened.at_ms);
        }
        self.close(opened);
        Ok(())
    }

    /// Returns the metric's created timestamp, if created timestamps are enabled.
    fn created_ms(&self, metric: &Metric<'_>) -> Option<i64> {
        metric.began_ms.filter(|began_ms| self.options.start_timestamps && *began_ms > 0)
    }

    fn native<'b>(&mut self, family: &Family<'b>, metric: &mut Metric<'b>) -> Result<(), ScrapeError> {
        metric.native.check().map_err(|what| malformed(family, what))?;
        fit(self.options, &mut metric.native).map_err(|text| {
            let text = format!("{text} in {:?}", family.name);
            ScrapeError { reason: FailureReason::BucketLimit, text }
        })?;
        if is_too_large(&metric.native) {
            self.state.too_large = shortened(family.name);
            self.counts.scraped += 1;
            self.counts.kept += 1;
            self.counts.too_large += 1;
            return Ok(());
        }
        let Some(slot) = self.slot(family, metric, Component::Native)? else { return Ok(()) };
        let Some(opened) = self.open(slot, metric.at_ms) else { return Ok(()) };
        let is_float = matches!(metric.native.count, Count::Float(_));
        let flags = &mut self.state.cache.flags[slot];
        *flags = (*flags & !FLOAT_COUNTS) | NATIVE | if is_float { FLOAT_COUNTS } else { 0 };
        metric.native.at_ms = opened.at_ms;
        metric.native.began_ms = self.created_ms(metric);
        metric.native.put(self.out, time_series::HISTOGRAMS);
        // Exemplars without a timestamp cannot be distinguished from those of the last scrape.
        let mut exemplars: Vec<Exemplar<'b>> = if metric.exemplars.is_empty() {
            metric.steps.iter().filter_map(|step| step.exemplar).collect()
        } else {
            metric.exemplars.clone()
        };
        exemplars.retain(|exemplar| exemplar.at_ms.is_some());
        exemplars.sort_by_key(|exemplar| exemplar.at_ms);
        exemplars.drain(..exemplars.len().saturating_sub(EXEMPLARS_MAX));
        for exemplar in exemplars {
            let labels = exemplar.labels().map_err(|what| malformed(family, what))?;
            self.exemplar(slot, labels.into_iter(), exemplar.value, exemplar.at_ms, opened.at_ms);
        }
        self.close(opened);
        Ok(())
    }

    fn slot<'b>(
        &mut self,
        family: &Family<'b>,
        metric: &Metric<'b>,
        component: Component,
    ) -> Result<Option<usize>, ScrapeError> {
        let key = component.key(metric.hash);
        if let Some(slot) = self.find(key) {
            return Ok(Some(slot));
        }
        let (suffix, label) = component.names();
        let name = self.options.names.metric(family.name) + suffix;
        let mut labels = metric.labels().map_err(|what| malformed(family, what))?;
        labels.insert(0, (Cow::Borrowed(NAME), name));
        labels.extend(label.map(|(name, value)| (Cow::Borrowed(name), bound(value))));
        self.add_series(key, 0, labels.into_iter())
    }
}

/// Whether a histogram has more buckets than the readers of a WAL record accept.
fn is_too_large(histogram: &Histogram) -> bool {
    histogram.positive.len().max(histogram.negative.len()) > PARTS_MAX
}

/// Reduces a histogram's resolution until receivers support its schema and it fits the bucket limit.
fn fit(options: &ScrapeOptions, histogram: &mut Histogram) -> Result<(), String> {
    histogram.compact();
    let limit = options.limits.buckets;
    while histogram.schema > SCHEMA_MAX || (limit > 0 && histogram.buckets() as u64 > limit) {
        let buckets = histogram.buckets();
        if !histogram.coarser() {
            return Err(format!("a histogram has {buckets} buckets at its lowest resolution, the limit is {limit}"));
        }
    }
    Ok(())
}

fn malformed(family: &Family<'_>, what: &'static str) -> ScrapeError {
    let text = format!("{} in {:?}", ParseError { what, at: family.at }.in_bytes(), family.name);
    ScrapeError { reason: FailureReason::Malformed, text }
}
