//! Checks that a quota limits one sender to its rate, and that the others notice nothing.

use crate::{MAX, pipeline, stage};
use model::envelope::IntakeMetadata;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest as Traces;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value::Value};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span};
use process::{Action, QuotaSettings, StagePipeline, StageSignal, Tally};
use prost::Message;

/// The encoded size of each span.
const SPAN_BYTES: u64 = 18;
const SPANS_PER_S: u64 = 100;

fn quota(per: &str, refuses: bool) -> StagePipeline {
    let bytes_per_s = SPANS_PER_S * SPAN_BYTES;
    let settings = QuotaSettings { per: Some(per.into()), bytes_per_s, burst_bytes: 10 * bytes_per_s, refuses };
    pipeline(&[stage(StageSignal::Traces, &[], Action::Quota(settings))])
}

/// Offers a number of spans for each service. The two spans of a trace are adjacent.
fn offer(stages: &StagePipeline, at_ms: u64, tenant: &str, services: &[(&str, u64)]) -> (Tally, Traces) {
    let resource = |&(service, spans): &(&str, u64)| {
        let value = Some(AnyValue { value: Some(Value::StringValue(service.into())) });
        let attributes = vec![KeyValue { key: "service.name".into(), value, ..KeyValue::default() }];
        let span = |n: u64| Span { trace_id: [at_ms, n / 2].map(u64::to_le_bytes).concat(), ..Span::default() };
        let scope_spans = vec![ScopeSpans { spans: (0..spans).map(span).collect(), ..ScopeSpans::default() }];
        ResourceSpans {
            resource: Some(Resource { attributes, ..Resource::default() }),
            scope_spans,
            ..Default::default()
        }
    };
    let request = Traces { resource_spans: services.iter().map(resource).collect() }.encode_to_vec();
    let intake_meta = IntakeMetadata { received_at: at_ms * 1_000_000, tenant: tenant.into(), ..Default::default() };
    let result = stages.otlp(StageSignal::Traces, &request, &intake_meta, MAX).unwrap();
    (result.tally, Traces::decode(&result.body.unwrap_or(request)[..]).unwrap())
}

#[test]
#[ignore = "slow"]
fn a_sender_above_its_quota_is_sampled_to_the_rate_in_whole_traces() {
    let stages = quota("service", false);
    let mut kept = 0;
    let mut halves = 0;
    for at_ms in (1_000..100_000).step_by(100) {
        let (tally, result) = offer(&stages, at_ms, "", &[("quiet", 8), ("", 100), ("noisy", 100)]);
        let spans = |at: usize| result.resource_spans.get(at).map_or(&[][..], |it| &it.scope_spans[0].spans);
        assert_eq!((spans(0).len(), spans(1).len()), (8, 100), "other services and unnamed ones are not limited");
        assert_eq!(tally.dropped_total() as usize, 100 - spans(2).len());
        assert!(tally.refusing(208).is_none() && tally.exceeded.iter().all(|it| it.value == b"noisy"));
        if at_ms >= 40_000 {
            kept += spans(2).len() as u64;
            halves += spans(2).chunk_by(|a, b| a == b).filter(|trace| trace.len() == 1).count();
        }
    }
    assert!(kept.abs_diff(60 * SPANS_PER_S) < 3 * SPANS_PER_S, "{kept} spans in a minute");
    assert!(halves < 60, "{halves} traces are incomplete");
}

#[test]
fn a_request_is_refused_only_if_all_of_it_is_above_the_quota() {
    let stages = quota("service", true);
    let refused = |at_ms, services: &[(&str, u64)]| {
        let (tally, _) = offer(&stages, at_ms, "", services);
        assert_eq!(tally.dropped_total(), 0);
        tally.refusing(services.iter().map(|(_, spans)| *spans as u32).sum()).and_then(|it| it.retry_after)
    };
    assert_eq!(refused(1_000, &[("noisy", 1_500)]), None, "a request that begins within the quota is accepted whole");
    assert_eq!(refused(2_000, &[("noisy", 1)]).map(|wait| wait.as_secs()), Some(4));
    assert_eq!(refused(2_001, &[("noisy", 500), ("quiet", 1)]), None);
    assert_eq!(refused(2_002, &[("noisy", 500), ("", 1)]), None);
    assert!(refused(5_999, &[("noisy", 1)]).is_some(), "a refused request is not charged");
    assert_eq!(refused(6_001, &[("noisy", 1)]), None);
}

#[test]
fn a_quota_per_tenant_follows_the_sender() {
    let stages = quota("tenant", true);
    let is_refused = |at_ms, tenant| offer(&stages, at_ms, tenant, &[("x", 2_000)]).0.refusing(2_000).is_some();
    assert_eq!(
        [is_refused(1, "a"), is_refused(2, "b"), is_refused(3, "a"), is_refused(4, "")],
        [false, false, true, false]
    );
}
