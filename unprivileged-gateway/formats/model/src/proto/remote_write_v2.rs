//! The field numbers of remote write 2.0 (the package `io.prometheus.write.v2`).
//!
//! Samples and histograms are copied between the versions, so [`super::remote_write`] names their fields for both.

field_numbers! {
    request {
        SYMBOLS = 4,
        TIMESERIES = 5,
    }
    time_series {
        LABELS_REFS = 1,
        SAMPLES = 2,
        HISTOGRAMS = 3,
        EXEMPLARS = 4,
        METADATA = 5,
        /// Only earlier drafts have this field. Later ones have a start time in each sample and histogram.
        CREATED_TIMESTAMP = 6,
    }
    exemplar {
        LABELS_REFS = 1,
        VALUE = 2,
        TIMESTAMP = 3,
    }
    metadata {
        TYPE = 1,
        HELP_REF = 3,
        UNIT_REF = 4,
    }
}
