//! Checks that `otlp::check` accepts the same input and counts the same items as prost's decoder.

use fixtures::{Prng, damage};
use model::otlp::{RequestKind, check};
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::metrics::v1::metric::Data;
use proptest::prelude::*;
use prost::Message;

const KINDS: [RequestKind; 3] = [RequestKind::Logs, RequestKind::Traces, RequestKind::Metrics];

fn encoded(kind: RequestKind, rng: &mut Prng) -> Vec<u8> {
    match kind {
        RequestKind::Logs => fixtures::logs(rng).encode_to_vec(),
        RequestKind::Traces => fixtures::traces(rng).encode_to_vec(),
        RequestKind::Metrics => fixtures::metrics(rng).encode_to_vec(),
    }
}

/// Returns the number of items that prost decodes, or `None` if it rejects the input.
fn prost(kind: RequestKind, bytes: &[u8]) -> Option<usize> {
    Some(match kind {
        RequestKind::Logs => {
            let logs = ExportLogsServiceRequest::decode(bytes).ok()?.resource_logs;
            logs.iter().flat_map(|r| &r.scope_logs).map(|s| s.log_records.len()).sum()
        }
        RequestKind::Traces => {
            let spans = ExportTraceServiceRequest::decode(bytes).ok()?.resource_spans;
            spans.iter().flat_map(|r| &r.scope_spans).map(|s| s.spans.len()).sum()
        }
        RequestKind::Metrics => {
            let metrics = ExportMetricsServiceRequest::decode(bytes).ok()?.resource_metrics;
            let metrics = metrics.iter().flat_map(|r| &r.scope_metrics).flat_map(|s| &s.metrics);
            metrics.filter_map(|m| m.data.as_ref()).map(points).sum()
        }
    })
}

fn points(data: &Data) -> usize {
    match data {
        Data::Gauge(d) => d.data_points.len(),
        Data::Sum(d) => d.data_points.len(),
        Data::Histogram(d) => d.data_points.len(),
        Data::ExponentialHistogram(d) => d.data_points.len(),
        Data::Summary(d) => d.data_points.len(),
    }
}

fn ours(kind: RequestKind, bytes: &[u8]) -> Option<usize> {
    check(kind, bytes).ok().map(|counts| counts.items as usize)
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 4_000, max_shrink_iters: 0, failure_persistence: None, ..ProptestConfig::default()
    })]

    /// 4,000 seeds, 3 kinds and 4 variants (valid, damaged twice, read as another kind) give 48,000 requests.
    #[test]
    #[ignore = "slow"]
    fn result_and_count_match_prost(seed in any::<u64>()) {
        for kind in KINDS {
            let rng = &mut Prng(seed ^ kind as u64);
            let whole = encoded(kind, rng);
            prop_assert!(ours(kind, &whole).is_some(), "a valid request was rejected");
            prop_assert_eq!(ours(kind, &whole), prost(kind, &whole));
            let other_kind = rng.pick(&KINDS);
            prop_assert_eq!(ours(other_kind, &whole), prost(other_kind, &whole), "{:?} read as {:?}", kind, other_kind);
            let other = encoded(other_kind, rng);
            for _ in 0..2 {
                let damaged = damage(rng, &whole, &other);
                prop_assert_eq!(ours(kind, &damaged), prost(kind, &damaged), "{:?} {:02x?}", kind, damaged);
            }
        }
    }

    #[test]
    fn result_for_arbitrary_bytes_matches_prost(bytes in prop::collection::vec(any::<u8>(), 0..60)) {
        for kind in KINDS {
            prop_assert_eq!(ours(kind, &bytes), prost(kind, &bytes));
        }
    }
}

#[test]
fn damaged_corpus_has_accepted_and_rejected_requests() {
    // A corpus in which everything or nothing is rejected would prove little.
    let mut accepted = 0;
    let mut rejected = 0;
    for seed in 0..2_000 {
        let rng = &mut Prng(seed);
        let whole = fixtures::logs(rng).encode_to_vec();
        let other = fixtures::logs(rng).encode_to_vec();
        let verdict = ours(RequestKind::Logs, &damage(rng, &whole, &other));
        *(if verdict.is_some() { &mut accepted } else { &mut rejected }) += 1;
    }
    assert!(accepted > 400 && rejected > 400, "{accepted} accepted, {rejected} rejected");
}

/// Wraps `inside` in nested messages with these field numbers, innermost first.
fn wrap(mut inside: Vec<u8>, numbers: &[u8]) -> Vec<u8> {
    for &number in numbers {
        let mut out = Vec::new();
        model::wire::put_bytes(&mut out, number.into(), &inside);
        inside = out;
    }
    inside
}

/// The field numbers from the body of a log record out to the request.
const OUT_OF_BODY: [u8; 4] = [5, 2, 2, 1];

#[test]
fn nesting_ends_where_prost_ends_it() {
    for levels in 0..120 {
        let lists = [&[1, 5].repeat(levels)[..], &OUT_OF_BODY].concat();
        let maps = [&[2, 1, 6].repeat(levels)[..], &OUT_OF_BODY].concat();
        for numbers in [lists, maps] {
            for leaf in [&[][..], b"\x0a\x01x", b"\xf8\x01\x01"] {
                let bytes = wrap(leaf.to_vec(), &numbers);
                assert_eq!(ours(RequestKind::Logs, &bytes), prost(RequestKind::Logs, &bytes), "{levels} {leaf:?}");
            }
        }
    }
    let nested = |inside_out: &[u8], levels| {
        ours(RequestKind::Logs, &wrap(vec![], &[&inside_out.repeat(levels)[..], &OUT_OF_BODY].concat()))
    };
    assert_eq!((nested(&[2, 1, 6], 32), nested(&[2, 1, 6], 33)), (Some(1), None), "the limit is 32 nested maps");
    assert_eq!((nested(&[1, 5], 48), nested(&[1, 5], 49)), (Some(1), None), "the limit is 48 nested lists");
}

#[test]
fn metric_with_two_kinds_counts_only_the_last() {
    let points = |number: u8, n: usize| wrap([0x0a, 0x00].repeat(n), &[number]);
    let kinds = [5, 7, 9, 10, 11, 5];
    for (i, first) in kinds.into_iter().enumerate() {
        for second in kinds {
            for third in &kinds[i..] {
                let metric = [points(first, 1), points(second, 2), points(*third, 4)].concat();
                let bytes = wrap(metric, &[2, 2, 1]);
                let counted = ours(RequestKind::Metrics, &bytes);
                assert_eq!(counted, prost(RequestKind::Metrics, &bytes), "{first} {second} {third}");
            }
        }
    }
    let sum_then_gauge = wrap([points(7, 3), points(5, 1)].concat(), &[2, 2, 1]);
    assert_eq!(ours(RequestKind::Metrics, &sum_then_gauge), Some(1));
}

#[test]
fn groups_are_followed_as_deep_as_prost_follows_them() {
    for depth in [0, 1, 90, 94, 95, 96, 97, 98, 99, 100, 101, 200] {
        let group = [&[0xa3, 0x01].repeat(depth)[..], &[0xa4, 0x01].repeat(depth)].concat();
        for out in 0..=OUT_OF_BODY.len() {
            let bytes = wrap(group.clone(), &OUT_OF_BODY[out..]);
            assert_eq!(
                ours(RequestKind::Logs, &bytes),
                prost(RequestKind::Logs, &bytes),
                "{depth} groups, wrapped from level {out}"
            );
        }
    }
}

#[test]
fn error_names_the_message_the_problem_and_the_offset() {
    let bytes = wrap(vec![0x0a, 0x01, 0xff], &OUT_OF_BODY);
    let malformed = check(RequestKind::Logs, &bytes).unwrap_err();
    assert_eq!(malformed.to_string(), "AnyValue: a string field is not valid UTF-8 (at byte 11)");
    let cut = check(RequestKind::Traces, &[0x0a, 0x05, 0x00]).unwrap_err();
    assert_eq!((cut.part, cut.at), ("ExportTraceServiceRequest", 2));
}
