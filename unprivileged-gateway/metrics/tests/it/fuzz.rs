//! Runs a fuzz body of `unprivileged-gateway/fuzz` briefly.

#[path = "../../../fuzz/bodies/scrape.rs"]
mod scrape;
#[path = "../../../fuzz/bodies/smoke.rs"]
mod smoke;

#[test]
fn arbitrary_responses_of_a_target() {
    smoke::run_case(&smoke::seeds("scrape"), scrape::responses);
}
