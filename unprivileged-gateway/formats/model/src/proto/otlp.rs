//! The field numbers of OTLP's logs, traces and metrics.
//!
//! An export request has the same fields as the message `LogsData`, `TracesData` or `MetricsData`.

field_numbers! {
    any_value {
        STRING_VALUE = 1,
        BOOL_VALUE = 2,
        INT_VALUE = 3,
        DOUBLE_VALUE = 4,
        ARRAY_VALUE = 5,
        KVLIST_VALUE = 6,
        BYTES_VALUE = 7,
        STRING_VALUE_STRINDEX = 8,
    }
    array_value {
        VALUES = 1,
    }
    key_value_list {
        VALUES = 1,
    }
    key_value {
        KEY = 1,
        VALUE = 2,
        KEY_STRINDEX = 3,
    }
    instrumentation_scope {
        NAME = 1,
        VERSION = 2,
        ATTRIBUTES = 3,
        DROPPED_ATTRIBUTES_COUNT = 4,
    }
    entity_ref {
        SCHEMA_URL = 1,
        TYPE = 2,
        ID_KEYS = 3,
        DESCRIPTION_KEYS = 4,
    }
    resource {
        ATTRIBUTES = 1,
        DROPPED_ATTRIBUTES_COUNT = 2,
        ENTITY_REFS = 3,
    }
    logs_data {
        RESOURCE_LOGS = 1,
    }
    resource_logs {
        RESOURCE = 1,
        SCOPE_LOGS = 2,
        SCHEMA_URL = 3,
    }
    scope_logs {
        SCOPE = 1,
        LOG_RECORDS = 2,
        SCHEMA_URL = 3,
    }
    log_record {
        TIME_UNIX_NANO = 1,
        SEVERITY_NUMBER = 2,
        SEVERITY_TEXT = 3,
        BODY = 5,
        ATTRIBUTES = 6,
        DROPPED_ATTRIBUTES_COUNT = 7,
        FLAGS = 8,
        TRACE_ID = 9,
        SPAN_ID = 10,
        OBSERVED_TIME_UNIX_NANO = 11,
        EVENT_NAME = 12,
        /// Our own field, between the stages of `process`: the name of an attribute which is to be a label.
        LABEL_NAME = 14,
        /// Our own field, between the stages of `process`: a parsed field which is not stored, as a `KeyValue`.
        MATCHED_FIELD = 15,
    }
    traces_data {
        RESOURCE_SPANS = 1,
    }
    resource_spans {
        RESOURCE = 1,
        SCOPE_SPANS = 2,
        SCHEMA_URL = 3,
    }
    scope_spans {
        SCOPE = 1,
        SPANS = 2,
        SCHEMA_URL = 3,
    }
    span {
        TRACE_ID = 1,
        SPAN_ID = 2,
        TRACE_STATE = 3,
        PARENT_SPAN_ID = 4,
        NAME = 5,
        KIND = 6,
        START_TIME_UNIX_NANO = 7,
        END_TIME_UNIX_NANO = 8,
        ATTRIBUTES = 9,
        DROPPED_ATTRIBUTES_COUNT = 10,
        EVENTS = 11,
        DROPPED_EVENTS_COUNT = 12,
        LINKS = 13,
        DROPPED_LINKS_COUNT = 14,
        STATUS = 15,
        FLAGS = 16,
    }
    span_event {
        TIME_UNIX_NANO = 1,
        NAME = 2,
        ATTRIBUTES = 3,
        DROPPED_ATTRIBUTES_COUNT = 4,
    }
    span_link {
        TRACE_ID = 1,
        SPAN_ID = 2,
        TRACE_STATE = 3,
        ATTRIBUTES = 4,
        DROPPED_ATTRIBUTES_COUNT = 5,
        FLAGS = 6,
    }
    status {
        MESSAGE = 2,
        CODE = 3,
    }
    metrics_data {
        RESOURCE_METRICS = 1,
    }
    resource_metrics {
        RESOURCE = 1,
        SCOPE_METRICS = 2,
        SCHEMA_URL = 3,
    }
    scope_metrics {
        SCOPE = 1,
        METRICS = 2,
        SCHEMA_URL = 3,
    }
    metric {
        NAME = 1,
        DESCRIPTION = 2,
        UNIT = 3,
        GAUGE = 5,
        SUM = 7,
        HISTOGRAM = 9,
        EXPONENTIAL_HISTOGRAM = 10,
        SUMMARY = 11,
        METADATA = 12,
    }
    gauge {
        DATA_POINTS = 1,
    }
    sum {
        DATA_POINTS = 1,
        AGGREGATION_TEMPORALITY = 2,
        IS_MONOTONIC = 3,
    }
    histogram {
        DATA_POINTS = 1,
        AGGREGATION_TEMPORALITY = 2,
    }
    exponential_histogram {
        DATA_POINTS = 1,
        AGGREGATION_TEMPORALITY = 2,
    }
    summary {
        DATA_POINTS = 1,
    }
    number_data_point {
        START_TIME_UNIX_NANO = 2,
        TIME_UNIX_NANO = 3,
        AS_DOUBLE = 4,
        EXEMPLARS = 5,
        AS_INT = 6,
        ATTRIBUTES = 7,
        FLAGS = 8,
    }
    histogram_data_point {
        START_TIME_UNIX_NANO = 2,
        TIME_UNIX_NANO = 3,
        COUNT = 4,
        SUM = 5,
        BUCKET_COUNTS = 6,
        EXPLICIT_BOUNDS = 7,
        EXEMPLARS = 8,
        ATTRIBUTES = 9,
        FLAGS = 10,
        MIN = 11,
        MAX = 12,
    }
    exponential_histogram_data_point {
        ATTRIBUTES = 1,
        START_TIME_UNIX_NANO = 2,
        TIME_UNIX_NANO = 3,
        COUNT = 4,
        SUM = 5,
        SCALE = 6,
        ZERO_COUNT = 7,
        POSITIVE = 8,
        NEGATIVE = 9,
        FLAGS = 10,
        EXEMPLARS = 11,
        MIN = 12,
        MAX = 13,
        ZERO_THRESHOLD = 14,
    }
    buckets {
        OFFSET = 1,
        BUCKET_COUNTS = 2,
    }
    summary_data_point {
        START_TIME_UNIX_NANO = 2,
        TIME_UNIX_NANO = 3,
        COUNT = 4,
        SUM = 5,
        QUANTILE_VALUES = 6,
        ATTRIBUTES = 7,
        FLAGS = 8,
    }
    value_at_quantile {
        QUANTILE = 1,
        VALUE = 2,
    }
    exemplar {
        TIME_UNIX_NANO = 2,
        AS_DOUBLE = 3,
        SPAN_ID = 4,
        TRACE_ID = 5,
        AS_INT = 6,
        FILTERED_ATTRIBUTES = 7,
    }
}

// The three signals group their records alike, so one walk can serve them all.
field_numbers! {
    request {
        RESOURCE_GROUPS = super::logs_data::RESOURCE_LOGS,
    }
    response {
        PARTIAL_SUCCESS = 1,
    }
    partial_success {
        /// `rejected_log_records`, `rejected_spans` or `rejected_data_points`.
        REJECTED_ITEMS = 1,
        ERROR_MESSAGE = 2,
    }
    resource_group {
        RESOURCE = super::resource_logs::RESOURCE,
        SCOPE_GROUPS = super::resource_logs::SCOPE_LOGS,
        SCHEMA_URL = super::resource_logs::SCHEMA_URL,
    }
    scope_group {
        SCOPE = super::scope_logs::SCOPE,
        ITEMS = super::scope_logs::LOG_RECORDS,
        SCHEMA_URL = super::scope_logs::SCHEMA_URL,
    }
    metric_data {
        DATA_POINTS = super::sum::DATA_POINTS,
        AGGREGATION_TEMPORALITY = super::sum::AGGREGATION_TEMPORALITY,
    }
    data_point {
        START_TIME_UNIX_NANO = super::number_data_point::START_TIME_UNIX_NANO,
        TIME_UNIX_NANO = super::number_data_point::TIME_UNIX_NANO,
    }
}
