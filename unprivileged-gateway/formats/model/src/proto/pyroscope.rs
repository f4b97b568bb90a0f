//! The field numbers of Pyroscope's push request (the packages `push.v1` and `types.v1`).

field_numbers! {
    push_request {
        SERIES = 1,
    }
    raw_profile_series {
        LABELS = 1,
        SAMPLES = 2,
    }
    raw_sample {
        RAW_PROFILE = 1,
        ID = 2,
    }
    label_pair {
        NAME = 1,
        VALUE = 2,
    }
}
