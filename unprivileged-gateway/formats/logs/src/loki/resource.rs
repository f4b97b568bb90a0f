//! Caches the rendered labels and metadata of resources.
//!
//! A process sends the same resource with every request. Labels and metadata are therefore rendered once and then
//! looked up by hash, which takes 13 ns instead of 400. The bytes are compared as well, to rule out collisions. The
//! enrichment is part of the key, so the same bytes from two pods give two streams.
//!
//! Limitation: a sender that puts a new ID into every resource makes the cache useless, but does not make it grow.

use super::alloy_resource::AlloyResource;
use super::label::{Labels, label_name};
use super::label_table::LabelTable;
use super::metadata::{MetadataLevel, lone_string};
use super::{LimitViolation, LineFormat, Options};
use model::any_value::{Any, EncodeError, key_value, text};
use model::envelope::IntakeMetadata;
use model::generations::Generations;
use model::metric_names::job;
use model::otlp;
use model::passthrough_hasher::PassthroughHasher;
use model::proto::otlp::{any_value, key_value, resource};
use model::wire::{Fields, Value, WireError, put_bytes};
use std::collections::HashMap;
use std::hash::BuildHasherDefault;
use std::sync::Arc;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The maximum size of each of the two cache generations.
const GENERATION_BYTES: usize = 2 << 20;
/// A generous estimate of the fixed memory cost of a cached resource.
const ENTRY_OVERHEAD_BYTES: usize = 512;

/// Whether an attribute that the gateway added is sent with lines. These four are not, because each pair adds to every
/// line, and they can be found by the pod's name.
pub fn is_on_lines(added: &str) -> bool {
    !["k8s.pod.uid", "k8s.pod.start_time", "container.image.name", "container.image.tag"].contains(&added)
}

/// The JSON of a nested label value is cut short after this size, which is far above any backend's label limit.
pub(super) const NESTED_LABEL_BYTES_MAX: usize = 64 << 10;

pub(super) type ByHash<T> = HashMap<u64, T, BuildHasherDefault<PassthroughHasher>>;

/// The enrichment of a resource at receipt.
#[derive(Clone, Copy)]
pub(super) struct ResourceEnrichment<'a> {
    /// The enrichment of the whole frame.
    pub(super) enrichment: &'a [(String, String)],
    /// See [`IntakeMetadata::promoted`].
    pub(super) promoted: &'a [String],
    /// See [`IntakeMetadata::labels`].
    pub(super) named: &'a [(String, String)],
    /// The attributes that the gateway added to this resource.
    pub(super) pod_attributes: &'a [u8],
}

#[derive(Debug)]
pub(super) struct EncodedResource {
    /// The resource as it was received.
    pub(super) bytes: Box<[u8]>,
    enrichment: Vec<(String, String)>,
    promoted: Vec<String>,
    named: Vec<(String, String)>,
    pub(super) pod_attributes: Box<[u8]>,
    pub(super) labels: Arc<str>,
    pub(super) labels_hash: u64,
    /// The attributes that are not labels.
    pub(super) metadata: MetadataLevel,
    /// A `Resource` with the enrichment first and merged singular fields. It is only set for [`LineFormat::AlloyJson`].
    pub(super) enriched: Box<[u8]>,
    pub(super) alloy: Option<AlloyResource>,
    /// A limit that every record of this resource exceeds.
    pub(super) violation: Option<LimitViolation>,
}

impl EncodedResource {
    fn is(&self, bytes: &[u8], at_receipt: ResourceEnrichment<'_>) -> bool {
        *self.bytes == *bytes
            && *self.pod_attributes == *at_receipt.pod_attributes
            && self.enrichment == at_receipt.enrichment
            && self.promoted == at_receipt.promoted
            && self.named == at_receipt.named
    }

    fn weight(&self) -> usize {
        let pairs = self.enrichment.iter().chain(&self.named);
        let enrichment: usize = pairs.map(|(name, value)| name.len() + value.len() + 48).sum();
        let names = 24 * self.metadata.names.hashes.len();
        ENTRY_OVERHEAD_BYTES
            + self.bytes.len()
            + self.pod_attributes.len()
            + enrichment
            + self.promoted.iter().map(|name| name.len() + 24).sum::<usize>()
            + self.labels.len()
            + self.enriched.len()
            + self.alloy.as_ref().map_or(0, AlloyResource::bytes)
            + self.metadata.rendered.capacity()
            + names
    }
}

/// The recently seen resources.
pub(super) struct Cache(Generations<Arc<EncodedResource>>);

impl Default for Cache {
    fn default() -> Cache {
        Cache(Generations::new(GENERATION_BYTES))
    }
}

/// Hashes the frame's enrichment. It is called once per request.
pub(super) fn enrichment_seed(intake_meta: &IntakeMetadata) -> u64 {
    let promoted = intake_meta.promoted.iter().fold(0, |seed, name| xxh3_64_with_seed(name.as_bytes(), seed));
    intake_meta.enrichment.iter().chain(&intake_meta.labels).fold(promoted, |seed, (name, value)| {
        let seed = xxh3_64_with_seed(name.as_bytes(), seed.wrapping_add(1));
        xxh3_64_with_seed(value.as_bytes(), seed)
    })
}

impl Cache {
    /// `seed` is [`enrichment_seed`] of the same intake metadata.
    pub(super) fn get(
        &mut self,
        bytes: &[u8],
        at_receipt: ResourceEnrichment<'_>,
        seed: u64,
        options: &Options,
    ) -> Result<Arc<EncodedResource>, EncodeError> {
        let seed = if at_receipt.pod_attributes.is_empty() {
            seed
        } else {
            xxh3_64_with_seed(at_receipt.pod_attributes, seed)
        };
        let key = xxh3_64_with_seed(bytes, seed);
        if let Some(encoded) = self.0.get(key)
            && encoded.is(bytes, at_receipt)
        {
            return Ok(encoded);
        }
        let encoded = Arc::new(render(bytes, at_receipt, options)?);
        self.0.insert(key, encoded.clone(), encoded.weight());
        Ok(encoded)
    }

    #[cfg(test)]
    pub(super) fn bytes(&self) -> usize {
        self.0.bytes()
    }
}

/// Renders the labels and metadata of a resource that is not cached.
#[cold]
fn render(bytes: &[u8], at_receipt: ResourceEnrichment<'_>, options: &Options) -> Result<EncodedResource, EncodeError> {
    let limits = &options.limits;
    let resource = otlp::merged_resource(bytes)?;
    let mut metadata = MetadataLevel::default();
    let mut attributes: Vec<&[u8]> = Vec::new();
    let listed = options.attribute_labels.as_deref();
    let is_sent = |name: &str| is_on_lines(name) || listed.is_some_and(|all| all.iter().any(|(it, _)| it == name));
    // The enrichment comes first, so the resource's own attributes override it, in labels and in metadata.
    for field in Fields(at_receipt.pod_attributes) {
        if let (resource::ATTRIBUTES, Value::Bytes(kv)) = field?
            && (options.line == LineFormat::AlloyJson || str::from_utf8(key_value(kv)?.0).is_ok_and(is_sent))
        {
            attributes.push(kv);
        }
    }
    for field in Fields(&resource) {
        match field? {
            (resource::ATTRIBUTES, Value::Bytes(kv)) => attributes.push(kv),
            (resource::ATTRIBUTES, _) => return Err(WireError::Type.into()),
            _ => {}
        }
    }
    let has = |wanted: &str| attributes.iter().any(|kv| key_value(kv).is_ok_and(|(name, _)| name == wanted.as_bytes()));
    let usual = LabelTable::of(at_receipt.named, has);
    let LabelTable { rows: table, is_otlp } = listed.filter(|_| usual.is_otlp).map_or(usual, LabelTable::listed);
    let mut values: Vec<Option<Vec<u8>>> = vec![None; table.len()];
    let mut enriched = Vec::new();
    let mut promoted = Vec::new();
    let enrichment: Vec<Vec<u8>> = at_receipt.enrichment.iter().map(|(name, value)| encode(name, value)).collect();
    for kv in enrichment.iter().map(Vec::as_slice).chain(attributes) {
        let (name, any) = key_value(kv)?;
        if options.line == LineFormat::AlloyJson {
            put_bytes(&mut enriched, resource::ATTRIBUTES, kv);
        }

        let mut is_label = false;
        for (_, value) in table.iter().zip(&mut values).filter(|((attribute, _), _)| attribute.as_bytes() == name) {
            *value = Some(label_value(any)?);
            is_label = true;
        }
        match at_receipt.promoted.iter().find(|promoted| promoted.as_bytes() == name) {
            _ if is_label => {}
            Some(name) => promoted.push((label_name(name), label_value(any)?)),
            None => metadata.attribute(kv, limits.metadata_bytes)?,
        }
    }
    metadata.deduplicate();
    let mut labels = Labels::default();
    for ((_, label), value) in table.iter().zip(&values).filter(|((_, label), _)| !label.is_empty()) {
        labels.set(label, value.as_deref().unwrap_or_default());
    }
    if is_otlp {
        labels.set("exporter", b"OTLP");
        let [name, namespace] = [&values[0], &values[1]].map(|v| v.as_deref().unwrap_or_default());
        labels.set("job", &job(namespace, name));
    }
    for (name, value) in &promoted {
        labels.set(name, value);
    }
    labels.add_external(&options.external_labels);
    // Loki rejects a stream without labels.
    if labels.is_empty() && listed.is_some() {
        labels.set("exporter", b"OTLP");
    }
    let (labels, violation) = labels.finish(limits);
    Ok(EncodedResource {
        bytes: bytes.into(),
        enrichment: at_receipt.enrichment.to_vec(),
        promoted: at_receipt.promoted.to_vec(),
        named: at_receipt.named.to_vec(),
        pod_attributes: at_receipt.pod_attributes.into(),
        labels_hash: labels_hash(&labels),
        labels: labels.into(),
        metadata,
        alloy: if options.line == LineFormat::AlloyJson { AlloyResource::new(&enriched, options) } else { None },
        enriched: enriched.into(),
        violation,
    })
}

/// Returns the hash by which a stream is looked up.
pub(super) fn labels_hash(labels: &str) -> u64 {
    xxh3_64(labels.as_bytes())
}

fn label_value(any: &[u8]) -> Result<Vec<u8>, EncodeError> {
    let mut value = Vec::new();
    match lone_string(any) {
        Some(s) => value.extend_from_slice(s),
        None => text(&mut value, Any::parse(any)?, NESTED_LABEL_BYTES_MAX)?,
    }
    Ok(value)
}

/// Encodes a `KeyValue` with a string value.
pub(super) fn encode(name: &str, value: &str) -> Vec<u8> {
    let mut any = Vec::new();
    let mut kv = Vec::new();
    put_bytes(&mut any, any_value::STRING_VALUE, value.as_bytes());
    put_bytes(&mut kv, key_value::KEY, name.as_bytes());
    put_bytes(&mut kv, key_value::VALUE, &any);
    kv
}
