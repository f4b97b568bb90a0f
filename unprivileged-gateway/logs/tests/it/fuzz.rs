//! Runs a fuzz body of `unprivileged-gateway/fuzz` briefly.

#[path = "../../../fuzz/bodies/otlp_protobuf.rs"]
mod otlp_protobuf;
#[path = "../../../fuzz/bodies/smoke.rs"]
mod smoke;

#[test]
fn arbitrary_otlp_requests() {
    smoke::run_case(&smoke::seeds("otlp_protobuf"), otlp_protobuf::request);
}
