//! The field numbers of remote write 1.0 (the package `prometheus`), which is also the format of stored series.
//!
//! Remote write 2.0 numbers the fields of `sample`, `histogram` and `bucket_span` in the same way.

field_numbers! {
    write_request {
        TIMESERIES = 1,
        METADATA = 3,
        /// Our own field: a series of a scrape with placeholders for its target's labels. It never appears in a frame.
        TIMESERIES_WITH_PLACEHOLDERS = 15,
    }
    metric_metadata {
        TYPE = 1,
        METRIC_FAMILY_NAME = 2,
        HELP = 4,
        UNIT = 5,
    }
    time_series {
        LABELS = 1,
        SAMPLES = 2,
        EXEMPLARS = 3,
        HISTOGRAMS = 4,
    }
    label {
        NAME = 1,
        VALUE = 2,
    }
    sample {
        VALUE = 1,
        TIMESTAMP = 2,
        /// Our own field, which stored series take from remote write 2.0.
        START_TIMESTAMP = 3,
    }
    exemplar {
        LABELS = 1,
        VALUE = 2,
        TIMESTAMP = 3,
    }
    histogram {
        COUNT_INT = 1,
        COUNT_FLOAT = 2,
        SUM = 3,
        SCHEMA = 4,
        ZERO_THRESHOLD = 5,
        ZERO_COUNT_INT = 6,
        ZERO_COUNT_FLOAT = 7,
        NEGATIVE_SPANS = 8,
        NEGATIVE_DELTAS = 9,
        NEGATIVE_COUNTS = 10,
        POSITIVE_SPANS = 11,
        POSITIVE_DELTAS = 12,
        POSITIVE_COUNTS = 13,
        RESET_HINT = 14,
        TIMESTAMP = 15,
        CUSTOM_VALUES = 16,
        /// Our own field, which stored series take from remote write 2.0.
        START_TIMESTAMP = 17,
    }
    bucket_span {
        OFFSET = 1,
        LENGTH = 2,
    }
}
