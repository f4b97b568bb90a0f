//! Derives `job`, `instance`, the promoted labels and `target_info` from a resource.
//!
//! Invariant: a resource changes the state once, in the round that first reaches it. Later rounds only rebuild its
//! labels.

use super::generations::LabelsHash;
use super::identity::{Identity, SERVICE, each_attribute};
use super::label_builder::{LayerEnd, cut};
use super::series_state::{Before, Order};
use super::walk::{RequestState, Walk, has_points, head, messages, point_times};
use super::writers::{Change, Claim, Naming};
use super::{Collision, STALE, TranslateOptions};
use crate::series::{LABEL_BYTES_MAX, Type};
use model::any_value::{EncodeError, key_value};
use model::envelope::IntakeMetadata;
use model::labels::NAME;
use model::metric_names::label;
use model::proto::otlp::{key_value, metrics_data, resource};
use model::proto::remote_write::{label, time_series};
use std::collections::{BTreeMap, HashMap};
use xxhash_rust::xxh3::xxh3_64;

const TARGET_INFO: &str = "target_info";
/// Mimir rejects a series with a longer value, such as the command line of a Java program.
const INFO_VALUE_BYTES_MAX: usize = 2_048;
/// The maximum number of collisions that are reported per request.
const COLLISIONS_MAX: usize = 16;

/// Maps each `job` and plain `instance` of a request to its qualifier, or to `None` if its resources have several.
#[derive(Debug, Default)]
pub(super) struct Rivals(HashMap<LabelsHash, Option<u64>>);

impl Rivals {
    /// Damaged resources are skipped here, and reported when the walk reaches them.
    pub(super) fn find(request: &[u8], intake_meta: &IntakeMetadata, options: &TranslateOptions) -> Rivals {
        let mut rivals = Rivals::default();
        if messages(request, metrics_data::RESOURCE_METRICS).nth(1).is_none() {
            return rivals;
        }
        for (at, metrics) in messages(request, metrics_data::RESOURCE_METRICS).enumerate() {
            if has_points(metrics) == Ok(true)
                && let Ok(resource) = head(metrics)
                && let Ok(identity) = Identity::read(&resource, intake_meta.enrichment_of(at), options)
            {
                let qualifier = identity.qualifier();
                rivals.0.entry(identity.key(false)).or_insert(Some(qualifier)).take_if(|first| *first != qualifier);
            }
        }
        rivals
    }
}

/// The furthest resource that the rounds of a request have reached.
#[derive(Debug)]
pub(super) struct CurrentResource {
    index: usize,
    is_qualified: bool,
    /// The collision to report if this resource writes to a series of the instance's previous resource.
    collision: Option<Collision>,
    alternates: bool,
}

impl RequestState {
    /// Reports a collision if the series of the point at `at_ms` is also written by another resource.
    pub(super) fn note_writer(&mut self, before: Option<Before>, at_ms: i64) {
        let Some(before) = before.filter(|before| before.is_other_writer) else { return };
        let Some(resource) = &mut self.resource else { return };
        // Otherwise it may be one resource whose attributes have changed.
        let is_concurrent = resource.alternates || before.is_in_round || at_ms <= before.last_ms;
        if is_concurrent && self.collisions.len() < COLLISIONS_MAX {
            self.collisions.extend(resource.collision.take());
        }
    }
}

impl Walk<'_, '_> {
    /// Writes `target_info` if it is due, and sets the labels that all series of the resource share.
    pub(super) fn begin_resource(
        &mut self,
        metrics: &[u8],
        intake_meta: &IntakeMetadata,
        index: usize,
    ) -> Result<(), EncodeError> {
        let resource = head(metrics)?;
        let identity = Identity::read(&resource, intake_meta.enrichment_of(index), self.options)?;
        let reached = self.state.resource.as_ref().filter(|reached| reached.index >= index);
        let was_qualified = reached.map(|reached| reached.is_qualified);
        // Span metrics borrow `job` and `instance` from their service, and must not change its name or `target_info`.
        let is_derived = intake_meta.source == crate::spans::SOURCE;
        let naming = (was_qualified.is_none() && !is_derived).then(|| self.claim(&identity, metrics));
        let is_qualified = was_qualified.unwrap_or(naming == Some(Naming::Qualified));
        let instance = identity.instance(is_qualified);
        let identifying = [("job", &identity.job), ("instance", &instance)];

        let point_labels = &mut *self.writer.point_labels;
        point_labels.back_to(LayerEnd::default());
        let is_service = |name: &[u8]| SERVICE.iter().any(|service| service.as_bytes() == name);
        for (name, value) in intake_meta.enrichment_of(index).filter(|(name, _)| !is_service(name.as_bytes())) {
            point_labels.set(label(name), value.as_bytes());
        }
        each_attribute(
            &resource,
            |pair| if is_service(key_value(pair)?.0) { Ok(()) } else { point_labels.attribute(pair) },
        )?;
        for (name, value) in &identifying {
            point_labels.set(name, value);
        }
        point_labels.sort_and_cut(&identifying.map(|(name, _)| name));
        let promoted = self.promoted(&identity, intake_meta);

        if let Some(naming) = naming {
            self.writer.point_labels.cut_sorted(INFO_VALUE_BYTES_MAX, &identifying.map(|(name, _)| name));
            let change = self.target_info(identity.key(is_qualified), naming);
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
            let collision = change.as_ref().and_then(|change| self.differing_attribute(&resource, change));
            let collision =
                collision.map(|attribute| Collision { job: text(&identity.job), instance: text(&instance), attribute });
            let alternates = change.is_some_and(|change| change.alternates);
            self.state.resource = Some(CurrentResource { index, is_qualified, collision, alternates });
        }
        self.writer.point_labels.back_to(LayerEnd::default());
        for (name, value) in &promoted {
            self.writer.point_labels.set(name, value);
        }
        for (name, value) in &identifying {
            self.writer.point_labels.set(name, value);
        }
        Ok(())
    }

    fn claim(&mut self, identity: &Identity, metrics: &[u8]) -> Naming {
        let key = identity.key(false);
        let claim = Claim {
            qualifier: identity.qualifier(),
            lasting: identity.lasting,
            times: point_times(metrics, self.received_ms),
            has_rival: self.state.rivals.0.get(&key) == Some(&None),
        };
        self.series_state.writers.claim(key, &claim, self.options.has_replicas)
    }

    /// Returns those labels of `target_info` that the settings or `kubernetes.metadata` put on every series.
    fn promoted(&self, identity: &Identity, intake_meta: &IntakeMetadata) -> Vec<(Vec<u8>, Vec<u8>)> {
        if self.options.promoted.is_empty() && intake_meta.promoted.is_empty() {
            return Vec::new();
        }
        let chosen: Vec<String> = intake_meta.promoted.iter().map(|name| label(name)).collect();
        let service = SERVICE.map(label);
        let service = service.iter().zip(&identity.service);
        let service = service.map(|(name, value)| (name.as_bytes(), cut(value, LABEL_BYTES_MAX - name.len())));
        let service = service.filter(|(name, _)| self.options.promotes(name));
        let is_chosen = |name: &[u8]| self.options.promotes(name) || chosen.iter().any(|own| own.as_bytes() == name);
        let others = self.writer.point_labels.labels().filter(|(name, _)| is_chosen(name));
        others.chain(service).map(|(name, value)| (name.to_vec(), value.to_vec())).collect()
    }

    /// Writes `target_info` with the current labels, and marks that of a predecessor as stale.
    fn target_info(&mut self, instance: LabelsHash, naming: Naming) -> Option<Change> {
        let series = self.writer.begin((TARGET_INFO, ""), None);
        let labels = self.writer.labels(&series).to_vec();
        self.writer.discard(series);
        self.series_state.mark.writer = (xxh3_64(&labels) as u32).max(1);
        let change = self.series_state.writers.describe(instance, &labels, naming);
        if let Some(change) = change.as_ref().filter(|_| naming == Naming::Successor) {
            self.info_sample(&change.labels, STALE);
        }
        if self.info_sample(&labels, 1.0) {
            self.writer.metadata(TARGET_INFO, Type::Gauge, b"Target metadata", b"");
        }
        change
    }

    /// Writes a sample at the receive time, unless the series already has one. Returns whether it wrote the sample.
    fn info_sample(&mut self, labels: &[u8], value: f64) -> bool {
        let series = self.writer.begin_with(labels);
        let is_new = self.series_state.observe(self.writer.key(&series, 0), self.received_ms).0 == Order::Newer;
        if is_new {
            self.writer.value(value, self.received_ms);
            self.writer.end(series);
        } else {
            self.writer.discard(series);
        }
        is_new
    }

    /// Returns an attribute in which the current resource differs from the last one, by its original name if possible.
    fn differing_attribute(&self, resource: &[u8], change: &Change) -> Option<String> {
        let field = |pair, number| messages(pair, number).next().unwrap_or_default();
        let mut before: BTreeMap<&[u8], &[u8]> = messages(&change.labels, time_series::LABELS)
            .map(|pair| (field(pair, label::NAME), field(pair, label::VALUE)))
            .collect();
        before.remove(NAME.as_bytes());
        let changed = self.writer.point_labels.labels().find(|(name, value)| before.remove(name) != Some(value));
        let differing = String::from_utf8_lossy(changed.map(|(name, _)| name).or(before.into_keys().next())?);
        let mut names =
            messages(resource, resource::ATTRIBUTES).map(|pair| String::from_utf8_lossy(field(pair, key_value::KEY)));
        Some(names.find(|name| label(name) == differing).unwrap_or(differing).into_owned())
    }
}
