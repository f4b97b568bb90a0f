//! The attributes that the gateway adds to resources, against prost's decoder and a slow reference.

mod common;

use common::{Prng, damage};
use model::attributes::{ResourceAttributes, ResourceAttributesBuilder, ResumePoint, put, splice};
use model::otlp::{RequestKind, check};
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest as Logs;
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest as Metrics;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest as Traces;
use opentelemetry_proto::tonic::resource::v1::Resource;
use proptest::prelude::*;
use prost::Message;

fn table(d: &mut Prng) -> ResourceAttributes {
    let mut writer = ResourceAttributesBuilder::default();
    let sets = d.many(3, |d| {
        let mut set = Vec::new();
        d.many(3, |d| put(&mut set, d.pick(&["k8s.pod.name", "k8s.node.name"]), &"n".repeat(d.below(200))));
        set
    });
    let sets: Vec<u32> = sets.into_iter().map(|set| writer.add(set)).chain([0]).collect();
    d.many(6, |d| writer.next(d.pick(&sets)));
    writer.finish()
}

/// The attributes of a resource in any order: of a resource that is there twice, ours may be in the middle.
fn add(resource: &mut Option<Resource>, extra: &[u8]) {
    let extra = Resource::decode(extra).expect("attributes").attributes;
    if !extra.is_empty() {
        resource.get_or_insert_default().attributes.extend(extra);
    }
    if let Some(resource) = resource {
        resource.attributes.sort_by_key(|pair| format!("{pair:?}"));
    }
}

/// A request with the table's attributes, in a form that can be compared. None: prost refuses it.
fn expected(kind: RequestKind, bytes: &[u8], table: &ResourceAttributes) -> Option<String> {
    Some(match kind {
        RequestKind::Logs => {
            let mut request = Logs::decode(bytes).ok()?;
            request.resource_logs.iter_mut().enumerate().for_each(|(i, r)| add(&mut r.resource, table.of(i)));
            format!("{request:?}")
        }
        RequestKind::Traces => {
            let mut request = Traces::decode(bytes).ok()?;
            request.resource_spans.iter_mut().enumerate().for_each(|(i, r)| add(&mut r.resource, table.of(i)));
            format!("{request:?}")
        }
        RequestKind::Metrics => {
            let mut request = Metrics::decode(bytes).ok()?;
            request.resource_metrics.iter_mut().enumerate().for_each(|(i, r)| add(&mut r.resource, table.of(i)));
            format!("{request:?}")
        }
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 4_000, max_shrink_iters: 0, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_spliced_request_is_the_request_with_more_attributes(seed in any::<u64>(), max in 1usize..3_000) {
        let d = &mut Prng(seed);
        let kind = d.pick(&[RequestKind::Logs, RequestKind::Traces, RequestKind::Metrics]);
        let mut bytes = match kind {
            RequestKind::Logs => common::logs(d).encode_to_vec(),
            RequestKind::Traces => common::traces(d).encode_to_vec(),
            RequestKind::Metrics => common::metrics(d).encode_to_vec(),
        };
        if d.one_in(2) {
            let other = common::logs(d).encode_to_vec();
            bytes = damage(d, &bytes, &other);
        }
        let table = table(d);
        let (mut place, mut whole, mut items) = (Some(ResumePoint::default()), Vec::new(), 0);
        let good = check(kind, &bytes);
        while let Some(from) = place {
            let mut piece = Vec::new();
            let next = splice(&bytes, &table, from, max, &mut piece);
            let Ok(good) = good else { return Ok(()) }; // damaged: nothing but a panic would be wrong
            place = next.expect("a good request");
            prop_assert!(place != Some(from), "no progress");
            let counted = check(kind, &piece).expect("a piece is a request").items;
            items += counted;
            whole.extend_from_slice(&piece);
            if place.is_none() {
                prop_assert_eq!(items, good.items);
            }
        }
        prop_assert_eq!(expected(kind, &whole, &ResourceAttributes::default()), expected(kind, &bytes, &table));
    }
}
