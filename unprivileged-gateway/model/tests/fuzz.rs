//! Runs the fuzz bodies of `unprivileged-gateway/fuzz` briefly.

#[path = "../../fuzz/bodies/otlp_protobuf.rs"]
mod otlp_protobuf;
#[path = "../../fuzz/bodies/scrape.rs"]
mod scrape;
#[path = "../../fuzz/bodies/smoke.rs"]
mod smoke;

#[test]
fn arbitrary_otlp_requests() {
    smoke::run_case(&smoke::seeds("otlp_protobuf"), otlp_protobuf::request);
}

#[test]
fn arbitrary_responses_of_a_target() {
    smoke::run_case(&smoke::seeds("scrape"), scrape::responses);
}
