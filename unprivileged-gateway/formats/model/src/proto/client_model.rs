//! The field numbers of Prometheus' protobuf exposition format (the package `io.prometheus.client`).

field_numbers! {
    metric_family {
        NAME = 1,
        HELP = 2,
        TYPE = 3,
        METRIC = 4,
        UNIT = 5,
    }
    metric {
        LABEL = 1,
        GAUGE = 2,
        COUNTER = 3,
        SUMMARY = 4,
        UNTYPED = 5,
        TIMESTAMP_MS = 6,
        HISTOGRAM = 7,
    }
    label_pair {
        NAME = 1,
        VALUE = 2,
    }
    /// `Gauge` and `Untyped` have only the value, with the same number.
    counter {
        VALUE = 1,
        EXEMPLAR = 2,
        CREATED_TIMESTAMP = 3,
    }
    summary {
        SAMPLE_COUNT = 1,
        SAMPLE_SUM = 2,
        QUANTILE = 3,
        CREATED_TIMESTAMP = 4,
    }
    quantile {
        QUANTILE = 1,
        VALUE = 2,
    }
    histogram {
        SAMPLE_COUNT = 1,
        SAMPLE_SUM = 2,
        BUCKET = 3,
        SAMPLE_COUNT_FLOAT = 4,
        SCHEMA = 5,
        ZERO_THRESHOLD = 6,
        ZERO_COUNT = 7,
        ZERO_COUNT_FLOAT = 8,
        NEGATIVE_SPAN = 9,
        NEGATIVE_DELTA = 10,
        NEGATIVE_COUNT = 11,
        POSITIVE_SPAN = 12,
        POSITIVE_DELTA = 13,
        POSITIVE_COUNT = 14,
        CREATED_TIMESTAMP = 15,
        EXEMPLARS = 16,
    }
    bucket {
        CUMULATIVE_COUNT = 1,
        UPPER_BOUND = 2,
        EXEMPLAR = 3,
        CUMULATIVE_COUNT_FLOAT = 4,
    }
    exemplar {
        LABEL = 1,
        VALUE = 2,
        TIMESTAMP = 3,
    }
}
