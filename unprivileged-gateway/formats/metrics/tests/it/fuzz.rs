//! Runs a fuzz body of `unprivileged-gateway/tests/fuzz` briefly.

#[path = "../../../../tests/fuzz/bodies/scrape.rs"]
mod scrape;
#[path = "../../../../tests/fuzz/bodies/smoke.rs"]
mod smoke;

#[test]
#[ignore = "slow"]
fn arbitrary_responses_of_a_target() {
    smoke::run_case(&smoke::seeds("scrape"), scrape::responses);
}
