//! Checks the attributes that the gateway adds to resources against prost's decoder and a slow reference.

use fixtures::{Prng, damage};
use model::attributes::{ResourceAttributes, ResourceAttributesBuilder, ResumePoint, put, splice};
use model::otlp::{RequestKind, check};
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest as Logs;
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest as Metrics;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest as Traces;
use opentelemetry_proto::tonic::resource::v1::Resource;
use proptest::prelude::*;
use prost::Message;

fn table(rng: &mut Prng) -> ResourceAttributes {
    let mut writer = ResourceAttributesBuilder::default();
    let sets = rng.many(3, |rng| {
        let mut set = Vec::new();
        rng.many(3, |rng| put(&mut set, rng.pick(&["k8s.pod.name", "k8s.node.name"]), &"n".repeat(rng.below(200))));
        set
    });
    let sets: Vec<u32> = sets.into_iter().map(|set| writer.add(set)).chain([0]).collect();
    rng.many(6, |rng| writer.next(rng.pick(&sets)));
    writer.finish()
}

/// Adds attributes and sorts them, because the added ones may be in the middle if a resource occurs twice.
fn add(resource: &mut Option<Resource>, extra: &[u8]) {
    let extra = Resource::decode(extra).expect("the added attributes are valid").attributes;
    if !extra.is_empty() {
        resource.get_or_insert_default().attributes.extend(extra);
    }
    if let Some(resource) = resource {
        resource.attributes.sort_by_key(|pair| format!("{pair:?}"));
    }
}

/// Returns a comparable form of the request with the table's attributes, or `None` if prost rejects it.
fn expected(kind: RequestKind, bytes: &[u8], table: &ResourceAttributes) -> Option<String> {
    Some(match kind {
        RequestKind::Logs => {
            let mut request = Logs::decode(bytes).ok()?;
            for (i, r) in request.resource_logs.iter_mut().enumerate() {
                add(&mut r.resource, table.of(i));
            }
            format!("{request:?}")
        }
        RequestKind::Traces => {
            let mut request = Traces::decode(bytes).ok()?;
            for (i, r) in request.resource_spans.iter_mut().enumerate() {
                add(&mut r.resource, table.of(i));
            }
            format!("{request:?}")
        }
        RequestKind::Metrics => {
            let mut request = Metrics::decode(bytes).ok()?;
            for (i, r) in request.resource_metrics.iter_mut().enumerate() {
                add(&mut r.resource, table.of(i));
            }
            format!("{request:?}")
        }
    })
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 4_000, max_shrink_iters: 0, failure_persistence: None, ..ProptestConfig::default()
    })]

    #[test]
    #[ignore = "slow"]
    fn a_spliced_request_is_the_request_with_more_attributes(seed in any::<u64>(), max in 1usize..3_000) {
        let rng = &mut Prng(seed);
        let kind = rng.pick(&[RequestKind::Logs, RequestKind::Traces, RequestKind::Metrics]);
        let mut bytes = match kind {
            RequestKind::Logs => fixtures::logs(rng).encode_to_vec(),
            RequestKind::Traces => fixtures::traces(rng).encode_to_vec(),
            RequestKind::Metrics => fixtures::metrics(rng).encode_to_vec(),
        };
        if rng.one_in(2) {
            let other = fixtures::logs(rng).encode_to_vec();
            bytes = damage(rng, &bytes, &other);
        }
        let table = table(rng);
        let mut resume_point = Some(ResumePoint::default());
let mut whole = Vec::new();
let mut items = 0;
        let checked = check(kind, &bytes);
        while let Some(from) = resume_point {
            let mut part = Vec::new();
            let next = splice(&bytes, &table, from, max, &mut part);
            // A damaged request only has to be handled without a panic.
            let Ok(checked) = checked else { return Ok(()) };
            resume_point = next.expect("a valid request can be spliced");
            prop_assert!(resume_point != Some(from), "the resume point did not advance");
            let counted = check(kind, &part).expect("each part is a valid request").items;
            items += counted;
            whole.extend_from_slice(&part);
            if resume_point.is_none() {
                prop_assert_eq!(items, checked.items);
            }
        }
        prop_assert_eq!(expected(kind, &whole, &ResourceAttributes::default()), expected(kind, &bytes, &table));
    }
}
