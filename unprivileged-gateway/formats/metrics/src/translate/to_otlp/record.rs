//! Decodes a record of series, and finds the OTLP metric that each series belongs to.

use super::SeriesSource;
use super::distribution::Role;
use super::state::KnownFamilies;
use crate::series::{Family, Part, STALE, Series, Type, parts};
use model::Malformed;
use std::collections::BTreeMap;

/// The kind of an OTLP metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Form {
    Gauge,
    Counter,
    /// A sum that is not monotonic.
    UpDown,
    Histogram,
    Exponential,
    Summary,
}

impl Form {
    /// The label that is part of a point's value rather than one of its attributes.
    pub(super) fn step_label(self) -> Option<&'static str> {
        match self {
            Form::Histogram => Some("le"),
            Form::Summary => Some("quantile"),
            Form::Gauge | Form::Counter | Form::UpDown | Form::Exponential => None,
        }
    }
}

#[derive(Clone, Copy)]
pub(super) struct Metric<'a> {
    pub(super) name: &'a str,
    pub(super) form: Form,
    pub(super) family: Option<Family<'a>>,
}

pub(super) struct Record<'a> {
    pub(super) origin: SeriesSource,
    /// The job of the last series. In a scrape, that is a report series, which has the target's labels.
    pub(super) job: &'a str,
    pub(super) families: BTreeMap<&'a str, Family<'a>>,
    pub(super) series: Vec<Series<'a>>,
}

impl<'a> Record<'a> {
    pub(super) fn read(raw: &'a [u8], origin: SeriesSource) -> Result<Record<'a>, Malformed> {
        let mut families = BTreeMap::new();
        let mut series = Vec::new();
        for part in parts(raw) {
            match part? {
                Part::Family(family) => drop(families.insert(family.name, family)),
                Part::Series(one) => series.push(one),
            }
        }
        let job = series.last().and_then(|last| value_of(last, "job")).unwrap_or_default();
        Ok(Record { origin, job, families, series })
    }
}

pub(super) fn value_of<'a>(series: &Series<'a>, label: &str) -> Option<&'a str> {
    series.labels.iter().find(|(name, _)| *name == label).map(|(_, value)| *value)
}

pub(super) fn is_stale(value: f64) -> bool {
    value.to_bits() == STALE
}

pub(super) fn has_ended(series: &Series<'_>) -> bool {
    let values = series.samples.iter().map(|(_, value)| *value);
    values.chain(series.histograms.iter().map(|histogram| histogram.sum)).all(is_stale)
}

/// The metadata that applies to the series of a record.
#[derive(Clone, Copy)]
pub(super) struct Metadata<'a> {
    pub(super) record: &'a Record<'a>,
    pub(super) known: &'a KnownFamilies,
}

impl<'a> Metadata<'a> {
    /// Finds the family with this name. For a stale series it also searches the families of earlier records.
    pub(super) fn family(self, name: &'a str, series: &Series<'_>) -> Option<Family<'a>> {
        let may_be_missing = self.record.origin == SeriesSource::Scrape && has_ended(series);
        let known = || may_be_missing.then(|| self.known.get(self.record, name)).flatten();
        self.record.families.get(name).copied().or_else(known)
    }

    /// Returns the histogram or summary that a scraped series is a part of.
    pub(super) fn part_of(self, series: &Series<'a>) -> Option<(Metric<'a>, Role)> {
        let name = (self.record.origin == SeriesSource::Scrape).then_some(series.name())?;
        let step = |label| value_of(series, label)?.parse().ok().map(Role::Step);
        let (name, role, only) = match name.rsplit_once('_') {
            _ if value_of(series, "quantile").is_some() && self.family(name, series).is_some() => {
                (name, step("quantile")?, Some(Type::Summary))
            }
            Some((stem, "bucket")) => (stem, step("le")?, Some(Type::Histogram)),
            Some((stem, "count")) => (stem, Role::Count, None),
            Some((stem, "sum")) => (stem, Role::Sum, None),
            _ => return None,
        };
        let family = self.family(name, series).filter(|family| only.is_none_or(|kind| kind == family.kind))?;
        let form = match family.kind {
            Type::Histogram => Form::Histogram,
            Type::Summary => Form::Summary,
            _ => return None,
        };
        Some((Metric { name, form, family: Some(family) }, role))
    }

    /// Returns the metric of a series that is translated separately.
    pub(super) fn metric_of(self, series: &Series<'a>) -> Metric<'a> {
        let name = series.name();
        // OpenMetrics names the families of counters and infos without their suffix.
        let without = |suffix, kind| self.family(name.strip_suffix(suffix)?, series).filter(|found| found.kind == kind);
        let family = self.family(name, series).filter(|found| !matches!(found.kind, Type::Histogram | Type::Summary));
        let family = family.or_else(|| without("_total", Type::Counter)).or_else(|| without("_info", Type::Info));
        let form = match family.map_or(Type::Unknown, |family| family.kind) {
            Type::Counter => Form::Counter,
            Type::Info | Type::StateSet => Form::UpDown,
            // Remote write 1 sends metadata about once a minute, and a counter must not change its type then.
            Type::Unknown if self.record.origin == SeriesSource::RemoteWrite && name.ends_with("_total") => {
                Form::Counter
            }
            // Receivers add `_total` to a monotonic sum, and ignore the exemplars of a gauge.
            Type::Unknown if name.ends_with("_bucket") && value_of(series, "le").is_some() => Form::UpDown,
            _ => Form::Gauge,
        };
        Metric { name, form, family }
    }
}
