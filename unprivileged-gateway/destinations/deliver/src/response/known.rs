//! The responses that backends document: what each says about the request, and which setting ends it.
//!
//! The first entry that matches applies. docs/reference/backend-responses.md is generated from this table. A response
//! that is not listed has the meaning of its status, which never blames a record (ADR 24).

use retry::{Cause, ERRORS, Failure, Invalid, Meaning, Status};
use std::ops::RangeInclusive;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Backend {
    Mimir,
    /// Thanos and Cortex have the same phrases.
    Prometheus,
    Loki,
    /// Loki's endpoint for OTLP, to which the gateway cannot send single entries again.
    LokiOtlp,
    /// The OpenTelemetry Collector has the same phrases for IDs.
    Tempo,
    Pyroscope,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// The request counts as sent.
    Confirmed,
    /// The status decides.
    Usual,
    /// The response names entries of a push, and the others are stored. [`logs::loki::push_response`] finds them.
    Named,
    /// Some records are invalid, and are counted under this reason.
    Invalid(&'static str, Invalid),
    Fails(Failure),
    /// A limit applies to all records, so none is a suspect.
    Waits(Failure),
}

#[derive(Debug)]
pub(crate) struct Known {
    pub(crate) backend: Backend,
    pub(crate) statuses: RangeInclusive<u16>,
    /// See [`Status::matcher`].
    pub(crate) phrases: &'static [&'static str],
    pub(crate) effect: Effect,
    /// What an operator can do, or an empty text.
    pub(crate) cure: &'static str,
}

impl Known {
    pub(crate) fn find(backends: &[Backend], status: Status, text: &str) -> Option<&'static Known> {
        // Nearly every response is an empty success. Status 260 is none: Loki uses it for blocked ingestion.
        if text.is_empty() && matches!(status, Status::Http(..260) | Status::Grpc(0)) {
            return None;
        }

        let matches = status.matcher(text);
        let mut listed = KNOWN.iter().filter(|known| backends.contains(&known.backend));
        listed.find(|known| known.phrases.iter().any(|phrase| matches(&known.statuses, phrase)))
    }

    /// Returns `None` if the status decides.
    pub(crate) fn meaning(&self) -> Option<Meaning> {
        match self.effect {
            Effect::Confirmed => Some(Meaning::Success),
            Effect::Usual | Effect::Named => None,
            Effect::Invalid(reason, _) => Some(Meaning::Invalid(reason)),
            Effect::Fails(failure) | Effect::Waits(failure) => Some(Meaning::Failed(failure)),
        }
    }
}

const fn known(
    backend: Backend,
    statuses: RangeInclusive<u16>,
    phrases: &'static [&'static str],
    effect: Effect,
    cure: &'static str,
) -> Known {
    Known { backend, statuses, phrases, effect, cure }
}

/// The backend stores the other records of the request.
const fn skipped(reason: &'static str, cause: Cause) -> Effect {
    Effect::Invalid(reason, Invalid { cause, is_rest_stored: true, may_be_repeat: false })
}

/// The backend may have stored nothing of the request.
const fn refused(reason: &'static str, cause: Cause) -> Effect {
    Effect::Invalid(reason, Invalid { cause, is_rest_stored: false, may_be_repeat: false })
}

/// Like [`refused`], for samples that are older than those which the backend has.
const fn late(reason: &'static str, cause: Cause) -> Effect {
    Effect::Invalid(reason, Invalid { cause, is_rest_stored: false, may_be_repeat: true })
}

const BAD_REQUEST: RangeInclusive<u16> = 400..=400;
const SERIES_LIMIT: Effect = skipped("series_limit", Cause::Content);
const SKIPPED: Effect = skipped("refused", Cause::Content);
const REFUSED: Effect = refused("refused", Cause::Content);
const EXTRAS: Effect = refused("refused", Cause::Extras);
const RATE_LIMIT: Effect = Effect::Waits(Failure::Limited);
const TOO_LARGE: Effect = Effect::Fails(Failure::TooLarge);
const OUT_OF_ORDER_WINDOW: &str = "raise `out_of_order_time_window`";

#[rustfmt::skip]
pub(super) const KNOWN: &[Known] = {
    use Backend::{Loki, LokiOtlp, Mimir, Prometheus, Pyroscope, Tempo};
    use Cause::{Content, Time};
    &[
        known(Mimir, 202..=202, &["replicas did not match"], Effect::Confirmed, ""),
        known(Mimir, ERRORS, &["err-mimir-max-series-per-user"], SERIES_LIMIT,
            "raise `max_global_series_per_user`, or send fewer series"),
        known(Mimir, ERRORS, &["err-mimir-max-series-per-metric"], SERIES_LIMIT,
            "raise `max_global_series_per_metric`, or send fewer series of this metric"),
        known(Mimir, ERRORS, &["err-mimir-max-active-series"], SERIES_LIMIT,
            "raise `max_active_series_per_user`, or send fewer series"),
        known(Mimir, ERRORS, &["err-mimir-max-label-names-per-series"], SKIPPED,
            "raise `max_label_names_per_series`, or remove labels with `write_relabel`"),
        known(Mimir, ERRORS, &["err-mimir-max-label-names-per-info-series"], SKIPPED,
            "raise `max_label_names_per_info_series`, or remove labels with `write_relabel`"),
        known(Mimir, ERRORS, &["err-mimir-label-name-too-long"], SKIPPED, "raise `max_label_name_length`"),
        known(Mimir, ERRORS, &["err-mimir-label-value-too-long"], SKIPPED,
            "raise `max_label_value_length`, or set the destination's `limits.label_value`"),
        known(Mimir, ERRORS, &["err-mimir-metric-name-invalid", "err-mimir-label-invalid"], SKIPPED,
            "set the destination's `names`"),
        known(Mimir, ERRORS, &["err-mimir-missing-metric-name", "err-mimir-label-value-invalid",
            "err-mimir-duplicate-label-names", "err-mimir-labels-not-sorted"], SKIPPED,
            "correct the sender or `write_relabel`"),
        known(Mimir, ERRORS, &["err-mimir-max-native-histogram-buckets", "err-mimir-not-reducible-native-histogram"],
            SKIPPED, "raise `max_native_histogram_buckets`"),
        known(Mimir, ERRORS, &["err-mimir-invalid-native-histogram-schema", "err-mimir-native-histogram-"], SKIPPED,
            "correct the sender"),
        known(Mimir, BAD_REQUEST, &["invalid temporality and type combination"], SKIPPED,
            "use a `remote_write` destination, which adds deltas up"),
        known(Mimir, ERRORS, &["err-mimir-exemplar-", "err-mimir-metadata-missing-metric-name"], EXTRAS, ""),
        known(Mimir, ERRORS, &["err-mimir-metric-name-too-long", "err-mimir-unit-too-long"], EXTRAS,
            "raise `max_metadata_length`"),
        known(Mimir, ERRORS, &["err-mimir-max-metadata-per-user", "err-mimir-max-metadata-per-metric"], EXTRAS,
            "raise `max_global_metadata_per_user` or `max_global_metadata_per_metric`"),
        known(Mimir, ERRORS, &["sample-out-of-order"], skipped("out_of_order", Content), OUT_OF_ORDER_WINDOW),
        known(Mimir, ERRORS, &["sample-timestamp-too-old"], skipped("out_of_order", Time), OUT_OF_ORDER_WINDOW),
        known(Mimir, ERRORS, &["sample-duplicate-timestamp"], skipped("duplicate_timestamp", Content),
            "give each sender of this series a label of its own"),
        known(Mimir, ERRORS, &["too-far-in-future"], skipped("out_of_bounds", Time),
            "correct the sender's clock, or raise `creation_grace_period`"),
        known(Mimir, ERRORS, &["too-far-in-past"], skipped("out_of_bounds", Time), "raise `past_grace_period`"),
        known(Mimir, ERRORS, &["exceeded the ingestion burst size limit"], Effect::Waits(Failure::TooLarge),
            "raise `ingestion_burst_size`, or lower the destination's `limits.samples`"),
        known(Mimir, ERRORS, &["err-mimir-tenant-max-ingestion-rate"], RATE_LIMIT,
            "raise `ingestion_rate` and `ingestion_burst_size`"),
        known(Mimir, ERRORS, &["err-mimir-tenant-max-request-rate"], RATE_LIMIT,
            "raise `request_rate`, or the destination's `limits.samples`"),
        known(Mimir, ERRORS, &["err-mimir-tenant-too-many-ha-clusters"], Effect::Waits(Failure::Refused),
            "raise `ha_max_clusters`"),
        known(Mimir, ERRORS, &["err-mimir-distributor-max-ingestion-rate", "err-mimir-distributor-max-inflight-push"],
            RATE_LIMIT, "add distributors, or raise their `instance_limits`"),
        known(Mimir, ERRORS, &["err-mimir-ingester-max-"], RATE_LIMIT,
            "add ingesters, or raise their `instance_limits`"),
        known(Mimir, ERRORS, &["err-mimir-distributor-max-write-message-size"], TOO_LARGE,
            "raise `max_recv_msg_size`, or lower the destination's `limits.samples`"),
        known(Mimir, ERRORS, &["err-mimir-distributor-max-otlp-request-size"], TOO_LARGE,
            "raise `max_otlp_request_size`, or lower the destination's `limits.request`"),
        known(Mimir, ERRORS, &["err-mimir-distributor-max-write-request-data-item-size"], REFUSED,
            "raise `producer_max_record_size_bytes`"),

        // Prometheus before 2.50 sends some of these with status 500.
        known(Prometheus, ERRORS, &["out of order exemplar", "duplicate exemplar", "label length for exemplar",
            "exemplar storage is disabled"], EXTRAS, ""),
        known(Prometheus, ERRORS, &["out of order sample"], late("out_of_order", Content), OUT_OF_ORDER_WINDOW),
        known(Prometheus, ERRORS, &["too old sample"], late("out_of_order", Time), OUT_OF_ORDER_WINDOW),
        known(Prometheus, ERRORS, &["duplicate sample for timestamp"], refused("duplicate_timestamp", Content),
            "give each sender of this series a label of its own"),
        known(Prometheus, ERRORS, &["too far in the future"], refused("out_of_bounds", Time),
            "correct the sender's clock"),
        // With another status, or within a sentence, this phrase may be a proxy's or a server's own error.
        known(Prometheus, BAD_REQUEST, &[": out of bounds"], late("out_of_bounds", Time), OUT_OF_ORDER_WINDOW),
        known(Prometheus, 409..=409, &[": out of bounds"], late("out_of_bounds", Time), OUT_OF_ORDER_WINDOW),
        known(Prometheus, ERRORS, &["native histograms are disabled"], refused("native_histograms_disabled", Content),
            "enable them, or set the destination's `native_histograms: false`"),
        known(Prometheus, BAD_REQUEST, &[" for series {", " series: '"], REFUSED, ""),

        known(LokiOtlp, BAD_REQUEST, &["normalization for label name"], REFUSED, "rename the attribute"),
        known(LokiOtlp, BAD_REQUEST, &["has timestamp too"], REFUSED,
            "raise `reject_old_samples_max_age` or `creation_grace_period`"),
        known(LokiOtlp, BAD_REQUEST, &["entry too far behind"], REFUSED, "raise `max_chunk_age`"),
        known(LokiOtlp, BAD_REQUEST, &["max entry size"], REFUSED, "raise `max_line_size`"),

        known(Loki, 200..=299, &["ingestion blocked"], Effect::Fails(Failure::Refused),
            "remove `block_ingestion_until`"),
        known(Loki, 260..=260, &[""], Effect::Fails(Failure::Refused), "remove `block_ingestion_until`"),
        known(Loki, 429..=429, &["ingestion rate limit exceeded"], RATE_LIMIT,
            "raise `ingestion_rate_mb` and `ingestion_burst_size_mb`"),
        known(Loki, 500..=500, &["normalization for label name", "label name is empty"],
            refused("server_error", Content), "rename the attribute"),
        known(Loki, ERRORS, &["per stream rate limit exceeded"], Effect::Named,
            "raise `per_stream_rate_limit`, or enable `shard_streams`"),
        known(Loki, ERRORS, &["maximum active stream limit exceeded"], Effect::Named,
            "raise `max_global_streams_per_user`, or use fewer labels"),
        known(Loki, ERRORS, &["has timestamp too old"], Effect::Named, "raise `reject_old_samples_max_age`"),
        known(Loki, ERRORS, &["has timestamp too new"], Effect::Named,
            "correct the sender's clock, or raise `creation_grace_period`"),
        known(Loki, ERRORS, &["too far behind"], Effect::Named, "raise `max_chunk_age`"),
        known(Loki, ERRORS, &["entry out of order"], Effect::Named, "enable `unordered_writes`"),
        known(Loki, ERRORS, &["max entry size"], Effect::Named,
            "raise `max_line_size`, or lower the destination's `limits.line`"),
        known(Loki, ERRORS, &["structured metadata, but this feature is disallowed"], Effect::Named,
            "enable `allow_structured_metadata`, or set the destination's `line: alloy_json`"),
        known(Loki, ERRORS, &["has structured metadata too large"], Effect::Named,
            "raise `max_structured_metadata_size`, or lower the destination's `limits.metadata`"),
        known(Loki, ERRORS, &["has too many structured metadata labels"], Effect::Named,
            "raise `max_structured_metadata_entries_count`, or lower the destination's `limits.metadata_entries`"),
        known(Loki, ERRORS, &["label names; limit"], Effect::Named, "raise `max_label_names_per_series`"),
        known(Loki, ERRORS, &["has label name too long"], Effect::Named, "raise `max_label_name_length`"),
        known(Loki, ERRORS, &["has label value too long"], Effect::Named, "raise `max_label_value_length`"),
        known(Loki, ERRORS, &["missing required labels"], Effect::Named,
            "add the `enforced_labels` to the destination's `external_labels`"),
        known(Loki, ERRORS, &["has duplicate label name", "error parsing labels"], Effect::Named, ""),

        known(Tempo, ERRORS, &["invalid traceid length", "invalid spanid length", "trace ids must be 128 bit"],
            REFUSED, "correct the sender"),
        known(Tempo, ERRORS, &["rate_limited"], RATE_LIMIT, "raise `rate_limit_bytes` and `burst_size_bytes`"),
        known(Tempo, ERRORS, &["live_traces_exceeded"], RATE_LIMIT,
            "raise `max_traces_per_user`; only old versions of Tempo report this limit"),
        known(Tempo, ERRORS, &["trace_too_large"], refused("trace_too_large", Content),
            "raise `max_bytes_per_trace`; only old versions of Tempo report this limit"),

        known(Pyroscope, ERRORS, &["larger than configured max"], TOO_LARGE, "raise `grpc_server_max_recv_msg_size`"),
        // `/ingest` responds with 422 to every error, and has the cause only in its text.
        known(Pyroscope, 422..=429, &["push rate limit"], Effect::Fails(Failure::Limited),
            "raise `ingestion_rate_mb` and `ingestion_burst_size_mb`"),
        known(Pyroscope, 429..=429, &["maximum active series limit exceeded"], Effect::Usual,
            "raise `max_global_series_per_tenant`"),
        known(Pyroscope, 422..=422, &["resource_exhausted"], Effect::Fails(Failure::Limited), ""),
        known(Pyroscope, 400..=422, &["outside of ingestion window"], REFUSED,
            "correct the sender's clock, or raise `reject_older_than`"),
        known(Pyroscope, 400..=422, &["size exceeds"], REFUSED, "raise `max_profile_size_bytes`"),
        known(Pyroscope, 400..=422, &["profile with labels"], REFUSED, ""),
        known(Pyroscope, 422..=422, &["parsing ingestinput"], REFUSED, "correct the sender"),
        known(Pyroscope, ERRORS, &["wrong wiretype"], REFUSED, "correct the sender"),
    ]
};
