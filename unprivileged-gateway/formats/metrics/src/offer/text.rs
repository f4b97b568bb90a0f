//! Writes a metric in Prometheus' text format or in OpenMetrics. Neither has the buckets of a native histogram.

use super::open_metrics::{self, CREATED, Form, TOTAL};
use super::{Exemplar, Family, Kind, PageOptions, Point, Role};
use crate::exposition::number::canonical;
use crate::page::{Format, Number, TextWriter};
use model::attributes;
use std::borrow::Cow;

/// Returns the samples of one label set. A native histogram appears with one bucket, unless it also has classic series.
pub(super) fn samples(points: &[Point]) -> impl Iterator<Item = (Role, f64, &Point)> {
    let mut of_native = None;
    if let [point] = points
        && let Some(native) = point.histogram()
    {
        let count = native.count.value();
        let parts = [(Role::Bucket(f64::INFINITY), count), (Role::Sum, native.sum), (Role::Count, count)];
        of_native = Some(parts.map(|(role, value)| (role, value, point)));
    }

    let classic = points.iter().filter(|point| point.role != Role::Native);
    classic.map(|point| (point.role, point.value, point)).chain(of_native.into_iter().flatten())
}

fn suffix(role: Role) -> &'static str {
    match role {
        Role::Value | Role::Native | Role::Quantile(_) => "",
        Role::Bucket(_) => "_bucket",
        Role::Sum => "_sum",
        Role::Count => "_count",
    }
}

/// Writes metrics, and passes the text to `take` after each label set.
pub(super) struct Writer<T> {
    out: TextWriter,
    take: T,
    is_open_metrics: bool,
    has_timestamps: bool,
}

impl<E, T: FnMut(&[u8]) -> Result<(), E>> Writer<T> {
    pub(super) fn new(format: Format, options: &PageOptions, take: T) -> Writer<T> {
        let is_open_metrics = format == Format::OpenMetrics;
        Writer { out: TextWriter::new(format), take, is_open_metrics, has_timestamps: options.has_timestamps }
    }

    pub(super) fn write(mut self, name: &str, family: &Family, form: Form<'_>) -> Result<(), E> {
        match form {
            Form::Typed { created } => self.write_typed(name, family, created),
            Form::Untyped => self.write_untyped(name, family),
            Form::Included => Ok(()),
        }
    }

    fn write_typed(&mut self, name: &str, family: &Family, created: Option<&Family>) -> Result<(), E> {
        let (stem, kind) = match family.kind {
            Kind::Counter if self.is_open_metrics => (name.strip_suffix(TOTAL).unwrap_or(name), "counter"),
            Kind::Counter => (name, "counter"),
            Kind::Unknown => (name, "untyped"),
            Kind::Gauge => (name, "gauge"),
            Kind::Histogram => (name, "histogram"),
            Kind::Summary => (name, "summary"),
        };
        self.out.push_header(stem, kind, &family.help);

        let has_exemplars = self.is_open_metrics && matches!(family.kind, Kind::Counter | Kind::Histogram);
        for (labels, points) in &family.members {
            for (role, value, point) in samples(points) {
                self.push_sample(name, labels, role, value, point.at_ms);
                if let Some(exemplar) = &point.exemplar
                    && has_exemplars
                    && matches!(role, Role::Value | Role::Bucket(_))
                {
                    self.push_exemplar(exemplar);
                }
                self.out.end_line();
            }

            let start = created.and_then(|created| created.members.get(labels)?.first());
            if let (Some(start), Some(last)) = (start, points.last()) {
                self.push_sample(&[stem, CREATED].concat(), labels, Role::Value, start.value, last.at_ms);
                self.out.end_line();
            }
            self.flush()?;
        }
        Ok(())
    }

    fn write_untyped(&mut self, name: &str, family: &Family) -> Result<(), E> {
        let suffixes: &[&str] = match family.kind {
            Kind::Histogram => &["_bucket", "_sum", "_count"],
            Kind::Summary => &["", "_sum", "_count"],
            Kind::Unknown | Kind::Counter | Kind::Gauge => &[""],
        };

        for wanted in suffixes {
            self.out.push_header(&[name, wanted].concat(), "unknown", &family.help);
            for (labels, points) in &family.members {
                for (role, value, point) in samples(points).filter(|(role, ..)| suffix(*role) == *wanted) {
                    self.push_sample(name, labels, role, value, point.at_ms);
                    self.out.end_line();
                }
                self.flush()?;
            }
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<(), E> {
        (self.take)(self.out.as_bytes())?;
        self.out.clear();
        Ok(())
    }

    fn push_sample(&mut self, name: &str, labels: &[u8], role: Role, value: f64, at_ms: i64) {
        let bound = |bound: f64| if self.is_open_metrics { canonical(bound) } else { Number::Float(bound).to_string() };
        let own_label = match role {
            Role::Bucket(at_most) => Some(("le", bound(at_most))),
            Role::Quantile(quantile) => Some(("quantile", bound(quantile))),
            Role::Value | Role::Native | Role::Sum | Role::Count => None,
        };
        let own_label = own_label.as_ref().map(|(name, value)| (*name, value.as_str()));
        let allowed =
            |name| if self.is_open_metrics { open_metrics::label_name(name, labels) } else { Cow::from(name) };
        let all_labels = attributes::pairs(labels).chain(own_label).map(|(name, value)| (allowed(name), value));

        self.out.push_sample(name, suffix(role), all_labels, Number::Float(value));
        if self.has_timestamps {
            self.out.push_time(at_ms);
        }
    }

    fn push_exemplar(&mut self, exemplar: &Exemplar) {
        // A reserved label is omitted, because a longer name could exceed the maximum size of an exemplar.
        let labels = attributes::pairs(&exemplar.labels).filter(|(name, _)| !open_metrics::is_reserved(name));
        self.out.push_exemplar(labels, exemplar.value, exemplar.at_ms);
    }
}
