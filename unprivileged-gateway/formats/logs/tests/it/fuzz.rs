//! Runs fuzz bodies of `unprivileged-gateway/tests/fuzz` briefly.

#[path = "../../../../tests/fuzz/bodies/log_text.rs"]
mod log_text;
#[path = "../../../../tests/fuzz/bodies/otlp_protobuf.rs"]
mod otlp_protobuf;
#[path = "../../../../tests/fuzz/bodies/smoke.rs"]
mod smoke;

#[test]
fn arbitrary_records_and_layouts() {
    smoke::run_case(&smoke::seeds("log_text"), log_text::record);
}

#[test]
fn arbitrary_otlp_requests() {
    smoke::run_case(&smoke::seeds("otlp_protobuf"), otlp_protobuf::request);
}
