//! Counts spans, their durations and their events, with the names and attributes of the OpenTelemetry Collector's
//! `spanmetrics` connector.
//!
//! The resource of a series has only the three attributes from which Prometheus derives `job` and `instance`, and
//! those that choose its tenant.

use super::read::{Attributes, Names, Resource, SERVICE_INSTANCE, SERVICE_NAMESPACE, Slot, Span};
use super::{DEFAULT_DIMENSIONS, SpanMetricsSettings, mix};
use crate::derived::distribution::Observation;
use crate::derived::table::{Content, Labels, Metric, SeriesKey, Table, put_attribute};
use crate::derived::text_of;
use model::any_value::Any;
use model::attributes::put;
use model::proto::otlp::span_event;
use xxhash_rust::xxh3::xxh3_64_with_seed;

const KINDS: [&str; 6] = ["UNSPECIFIED", "INTERNAL", "SERVER", "CLIENT", "PRODUCER", "CONSUMER"];
const STATUSES: [&str; 3] = ["UNSET", "OK", "ERROR"];
/// The metrics of a span's series and of an event's series, as bits.
const OF_SPAN: u8 = 0b011;
const OF_EVENT: u8 = 0b100;

/// A span with the places in which its dimensions are looked up.
#[derive(Clone, Copy)]
pub(super) struct Source<'s, 'a> {
    pub(super) span: &'s Span<'a>,
    pub(super) attributes: &'s Attributes<'a>,
    pub(super) resource: &'s Resource<'a>,
}

/// Which of the default dimensions are included.
struct Included {
    service: bool,
    name: bool,
    kind: bool,
    status: bool,
    service_instance: bool,
}

pub(super) struct SpanMetrics {
    pub(super) table: Table,
    included: Included,
    /// The dimensions of spans, followed by those that only events have, each with its default.
    dimensions: Vec<(String, String)>,
    slots: Vec<Slot>,
    span_dimensions: usize,
    tenant_attributes: Vec<String>,
    tenant_slots: Vec<Slot>,
    buffer: Vec<u8>,
}

impl SpanMetrics {
    pub(super) fn new(settings: &SpanMetricsSettings, now: u64) -> SpanMetrics {
        let prefix = if settings.namespace.is_empty() { String::new() } else { format!("{}.", settings.namespace) };
        let metrics = [("calls", Content::Count), ("duration", Content::Distribution(0)), ("events", Content::Count)];
        let metrics = metrics.map(|(name, content)| Metric { name: format!("{prefix}{name}"), content });
        let mut table = Table::new(&settings.series, "spanmetricsconnector", metrics.into(), now);
        table.per_group_max = settings.series_per_resource_max;
        if !settings.is_in_seconds {
            table.unit = ("ms".into(), 1e6);
        }
        let [service, name, kind, status, service_instance, has_instance] =
            DEFAULT_DIMENSIONS.map(|name| !settings.excluded.iter().any(|excluded| excluded == name));
        if !has_instance {
            table.settings.instance.clear();
        }
        SpanMetrics {
            table,
            included: Included { service, name, kind, status, service_instance },
            dimensions: [&settings.dimensions[..], &settings.event_dimensions].concat(),
            slots: Vec::new(),
            span_dimensions: settings.dimensions.len(),
            tenant_attributes: settings.tenant_attributes.clone(),
            tenant_slots: Vec::new(),
            buffer: Vec::new(),
        }
    }

    pub(super) fn register(&mut self, names: &mut Names) {
        self.slots = names.add_all(self.dimensions.iter().map(|(name, _)| name));
        self.tenant_slots = names.add_all(&self.tenant_attributes);
    }

    pub(super) fn has_dimensions(&self) -> bool {
        !self.dimensions.is_empty()
    }

    /// Returns the hash of the tenant and of the resource that the series of these spans have.
    pub(super) fn group(&self, resource: &Resource<'_>) -> u64 {
        let values = self.included.of_resource(resource).map(|(_, value)| value);
        let of_tenant = self.tenant_slots.iter().map(|slot| resource.attributes.text(*slot));
        values.into_iter().chain(of_tenant).fold(resource.tenant_hash, |hash, value| xxh3_64_with_seed(value, hash))
    }

    /// Counts a span and its events, and returns how many of them went to an overflow series.
    #[inline]
    pub(super) fn count(
        &mut self,
        source: Source<'_, '_>,
        group: u64,
        names: &Names,
        is_example: bool,
        now: u64,
    ) -> u64 {
        let span = source.span;
        let observation =
            Observation { value: span.duration_ns as f64, weight: span.weight(), id: is_example.then_some(&span.id) };
        let mut overflowed = u64::from(self.add(source, None, group, observation, now));
        if self.dimensions.len() > self.span_dimensions {
            for event in span.events() {
                let mut attributes = Attributes::default();
                attributes.read(event, span_event::ATTRIBUTES, names);
                overflowed += u64::from(self.add(source, Some(&attributes), group, observation, now));
            }
        }
        overflowed
    }

    fn add<'a>(
        &mut self,
        Source { span, attributes, resource }: Source<'_, 'a>,
        event: Option<&Attributes<'a>>,
        group: u64,
        observation: Observation<'_>,
        now: u64,
    ) -> bool {
        let SpanMetrics {
            table,
            included,
            dimensions,
            slots,
            span_dimensions,
            tenant_attributes,
            tenant_slots,
            buffer,
        } = self;
        let (metrics, count) = if event.is_some() { (OF_EVENT, dimensions.len()) } else { (OF_SPAN, *span_dimensions) };
        let values = dimensions[..count].iter().zip(&*slots).map(|((name, default), slot)| {
            let value = attributes.get(*slot).or_else(|| event?.get(*slot)).or_else(|| resource.attributes.get(*slot));
            (name, value.unwrap_or(Any::Text(default.as_bytes())))
        });
        let kind = span.kind as usize;
        let status = span.status as usize;
        let class = (usize::from(included.kind) * kind * STATUSES.len() + usize::from(included.status) * status) as u64;
        let name = if included.name { span.name } else { &[] };
        let mut id = xxh3_64_with_seed(name, mix(!group, class << 8 | u64::from(metrics)));
        for (_, value) in values.clone() {
            id = xxh3_64_with_seed(text_of(value, buffer), id);
        }
        let describe = |is_overflow: bool| {
            let mut labels = Labels { tenant: resource.tenant.to_owned(), ..Labels::default() };
            for (name, value) in included.of_resource(resource).into_iter().filter(|(_, value)| !value.is_empty()) {
                put_attribute(&mut labels.resource, name, Any::Text(value));
            }
            let defaults = [
                (included.service, resource.service.to_string()),
                (included.name && !is_overflow, String::from_utf8_lossy(name).into_owned()),
                (included.kind, format!("SPAN_KIND_{}", KINDS[kind])),
                (included.status, format!("STATUS_CODE_{}", STATUSES[status])),
            ];
            for (name, (_, value)) in
                DEFAULT_DIMENSIONS.iter().zip(defaults).filter(|(_, (is_included, _))| *is_included)
            {
                put(&mut labels.attributes, name, &value);
            }
            for (name, value) in values.filter(|(_, value)| !is_overflow && *value != Any::Text(&[])) {
                put_attribute(&mut labels.attributes, name, value);
            }
            for (name, slot) in tenant_attributes.iter().zip(&*tenant_slots) {
                let value @ [_, ..] = resource.attributes.text(*slot) else { continue };
                put_attribute(&mut labels.resource, name, Any::Text(value));
                // Two resources of one tenant could otherwise have the same series in Prometheus.
                if is_overflow || dimensions[..count].iter().all(|(dimension, _)| dimension != name) {
                    put_attribute(&mut labels.attributes, name, Any::Text(value));
                }
            }
            labels
        };
        table.add(SeriesKey { id, group, class, metrics }, describe, [observation], now)
    }
}

impl Included {
    fn of_resource<'r>(&self, resource: &'r Resource<'_>) -> [(&'static str, &'r [u8]); 3] {
        let instance = if self.service_instance { resource.attributes.text(SERVICE_INSTANCE) } else { &[] };
        [
            ("service.name", resource.service.as_bytes()),
            ("service.namespace", resource.attributes.text(SERVICE_NAMESPACE)),
            ("service.instance.id", instance),
        ]
    }
}
