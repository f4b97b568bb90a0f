//! Derives `job` and `instance` from a resource, and a qualifier that distinguishes resources for which both are equal.
//!
//! All three depend only on the resource and the settings, so they are the same on every gateway.
//! [`super::writers`] decides whether the qualifier is added to `instance`.

use super::TranslateOptions;
use super::generations::LabelsHash;
use super::label_builder::cut;
use crate::series::LABEL_BYTES_MAX;
use model::any_value::{Any, EncodeError, key_value, text};
use model::metric_names::{job, put_label};
use model::otlp;
use model::proto::otlp::resource;
use model::wire::{Fields, Value};
use std::collections::BTreeMap;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed, xxh3_128_with_seed};

/// These attributes become `job` and `instance`, and are not labels of `target_info`.
pub(super) const SERVICE: [&str; 3] = ["service.namespace", "service.name", "service.instance.id"];
/// These attributes form `instance` if `service.instance.id` is missing.
const ORIGIN: [&str; 6] =
    ["k8s.namespace.name", "k8s.pod.name", "k8s.container.name", "k8s.pod.uid", "host.name", "container.id"];
/// The maximum length of `job` or `instance`.
const PART_BYTES_MAX: usize = LABEL_BYTES_MAX - "instance".len();
/// The maximum number of attributes in a qualifier, and the maximum length of their names and values.
const QUALIFIERS_MAX: usize = 16;
const QUALIFIER_BYTES_MAX: usize = 256;

/// The way in which an attribute distinguishes resources with the same `job` and `instance`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    /// The attribute identifies one run of a program, and changes with a restart.
    Run,
    /// The attribute identifies an environment, or one of the objects that a collector reports on.
    Part,
    /// The attribute identifies a server or workload, which a pod name or `service.instance.id` already implies.
    Place,
    /// The attribute is configured to be part of `instance`.
    Configured,
}

fn role(name: &[u8]) -> Option<Role> {
    /// The Collector's receivers for databases, brokers and volumes use these attribute name suffixes.
    const PARTS: [&str; 9] = [
        ".database.name",
        ".schema.name",
        ".table.name",
        ".index.name",
        ".instance.name",
        ".instance.endpoint",
        ".vhost.name",
        ".queue.name",
        ".volume.name",
    ];
    match name {
        b"process.pid" | b"container.id" | b"faas.instance" => Some(Role::Run),
        b"deployment.environment" | b"deployment.environment.name" | b"k8s.cluster.name" => Some(Role::Part),
        b"db.name" | b"db.namespace" | b"database" | b"container.name" | b"process.executable.name" => Some(Role::Part),
        _ if PARTS.iter().any(|end| name.ends_with(end.as_bytes())) => Some(Role::Part),
        b"server.address" | b"server.port" => Some(Role::Place),
        _ if name.starts_with(b"k8s.") && name.ends_with(b".name") => Some(Role::Place),
        _ => None,
    }
}

#[derive(Default)]
pub(super) struct Identity {
    /// The values of [`SERVICE`].
    pub(super) service: [Vec<u8>; SERVICE.len()],
    pub(super) job: Vec<u8>,
    instance: Vec<u8>,
    /// The qualifier, such as `deployment.environment=prod/process.pid=11`. It is empty if no attribute has a [`Role`].
    qualifier: Vec<u8>,
    /// A hash of the part of the qualifier that a restart does not change, or 0 if there is none.
    pub(super) lasting: u64,
}

/// The attributes from which an [`Identity`] is built.
#[derive(Default)]
struct Collected {
    service: [Vec<u8>; SERVICE.len()],
    origin: [Vec<u8>; ORIGIN.len()],
    qualifiers: BTreeMap<Vec<u8>, (Role, Vec<u8>)>,
}

impl Collected {
    fn take(&mut self, name: &[u8], value: Any<'_>, role: Option<Role>) -> Result<(), EncodeError> {
        let places = SERVICE.iter().zip(&mut self.service).chain(ORIGIN.iter().zip(&mut self.origin));
        for (_, place) in places.filter(|(known, _)| known.as_bytes() == name) {
            place.clear();
            text(place, value, LABEL_BYTES_MAX)?;
        }
        let fits = self.qualifiers.len() < QUALIFIERS_MAX && name.len() <= QUALIFIER_BYTES_MAX;
        if let Some(role) = role.filter(|role| fits || *role == Role::Configured) {
            let mut written = Vec::new();
            text(&mut written, value, LABEL_BYTES_MAX)?;
            self.qualifiers.insert(name.to_vec(), (role, shortened(written)));
        }
        Ok(())
    }
}

/// Replaces the end of a long value by a hash, so that different values stay different.
fn shortened(value: Vec<u8>) -> Vec<u8> {
    if value.len() <= QUALIFIER_BYTES_MAX {
        return value;
    }
    let hash = format!("~{:016x}", xxh3_64(&value));
    [cut(&value, QUALIFIER_BYTES_MAX - hash.len()), hash.as_bytes()].concat()
}

impl Identity {
    /// `enrichment` is used for `job` and `instance`. It is not part of the qualifier, because it may appear or
    /// disappear while a program runs.
    pub(super) fn read<'a>(
        resource: &[u8],
        enrichment: impl Iterator<Item = (&'a str, &'a str)>,
        options: &TranslateOptions,
    ) -> Result<Identity, EncodeError> {
        let mut found = Collected::default();
        let mut label = Vec::new();
        let mut configured = |name: &[u8]| {
            let is_named = |wanted: &String| {
                label.clear();
                put_label(&mut label, name);
                wanted.as_bytes() == label
            };
            options.identifying.iter().any(is_named).then_some(Role::Configured)
        };
        for (name, value) in enrichment {
            found.take(name.as_bytes(), Any::Text(value.as_bytes()), configured(name.as_bytes()))?;
        }
        each_attribute(resource, |attribute| {
            let (name, value) = key_value(attribute)?;
            found.take(name, Any::parse(value)?, configured(name).or_else(|| role(name)))
        })?;
        Ok(Identity::of(found))
    }

    fn of(Collected { service, origin, qualifiers }: Collected) -> Identity {
        let [namespace, pod, container, uid, host, container_id] = origin;
        let has_id = !service[2].is_empty();
        let has_pod = !pod.is_empty();
        // OpenTelemetry's conventions for Kubernetes name an instance `namespace.pod.container`.
        let in_pod: Vec<&[u8]> =
            [&namespace[..], &pod, &container].into_iter().filter(|part| has_pod && !part.is_empty()).collect();
        let in_pod = in_pod.join(&b'.');
        let base = [&service[2], &in_pod, &uid, &host, &container_id].into_iter().find(|id| !id.is_empty());
        let base = base.map_or(&[][..], Vec::as_slice);
        let is_implied = |name: &[u8], role: Role, value: &[u8]| match name {
            _ if role == Role::Configured => false,
            b"container.id" | b"container.name" => value == base || has_pod && !container.is_empty(),
            b"process.executable.name" => qualifiers.contains_key(&b"process.pid"[..]),
            _ => role == Role::Place && (has_id || has_pod),
        };
        let job = cut(&job(&service[0], &service[1]), PART_BYTES_MAX).to_vec();
        let mut identity = Identity { job, instance: cut(base, PART_BYTES_MAX).to_vec(), ..Identity::default() };
        for (name, (role, value)) in &qualifiers {
            if value.is_empty() || is_implied(name, *role, value) {
                continue;
            }
            let part = [name, &b"="[..], value].concat();
            append(if *role == Role::Configured { &mut identity.instance } else { &mut identity.qualifier }, &part);
            if matches!(role, Role::Part | Role::Place) {
                identity.lasting = xxh3_64_with_seed(&part, identity.lasting);
            }
        }
        Identity { service, ..identity }
    }

    pub(super) fn instance(&self, is_qualified: bool) -> Vec<u8> {
        let mut instance = self.instance.clone();
        if is_qualified {
            append(&mut instance, &self.qualifier);
        }
        instance.truncate(cut(&instance, PART_BYTES_MAX).len());
        instance
    }

    /// Returns a hash of the qualifier, or 0 if there is none.
    pub(super) fn qualifier(&self) -> u64 {
        if self.qualifier.is_empty() { 0 } else { xxh3_64(&self.qualifier) }
    }

    /// Identifies `job` and `instance`, with or without the qualifier.
    pub(super) fn key(&self, is_qualified: bool) -> LabelsHash {
        let qualifier = if is_qualified { self.qualifier() } else { 0 };
        xxh3_128_with_seed(&self.instance, xxh3_64_with_seed(&self.job, qualifier)).into()
    }
}

fn append(text: &mut Vec<u8>, part: &[u8]) {
    if !text.is_empty() && !part.is_empty() {
        text.push(b'/');
    }
    text.extend_from_slice(part);
}

/// Calls `take` with each `KeyValue` of a resource, and retries with the merged form if it has a duplicate field.
pub(super) fn each_attribute(
    resource: &[u8],
    mut take: impl FnMut(&[u8]) -> Result<(), EncodeError>,
) -> Result<(), EncodeError> {
    for field in Fields(resource) {
        let (resource::ATTRIBUTES, Value::Bytes(attribute)) = field? else { continue };
        match take(attribute) {
            Err(EncodeError::DuplicateField) => take(&otlp::merged_attribute(attribute)?)?,
            taken => taken?,
        }
    }
    Ok(())
}
