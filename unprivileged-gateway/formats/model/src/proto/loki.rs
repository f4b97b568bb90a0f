//! The field numbers of Loki's push request (the package `logproto`).

field_numbers! {
    push_request {
        STREAMS = 1,
    }
    stream_adapter {
        LABELS = 1,
        ENTRIES = 2,
    }
    entry_adapter {
        TIMESTAMP = 1,
        LINE = 2,
        STRUCTURED_METADATA = 3,
    }
    label_pair_adapter {
        NAME = 1,
        VALUE = 2,
    }
}
