//! The field numbers of protobuf's well-known types (the package `google.protobuf`).

field_numbers! {
    timestamp {
        SECONDS = 1,
        NANOS = 2,
    }
}
