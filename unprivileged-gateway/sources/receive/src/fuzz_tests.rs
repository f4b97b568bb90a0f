//! Runs the bodies of this crate's fuzz targets briefly.

#[path = "../../../tests/fuzz/bodies/smoke.rs"]
pub(crate) mod smoke;

#[test]
#[ignore = "slow"]
fn arbitrary_syslog_connections() {
    smoke::run_case(&smoke::seeds("syslog"), crate::syslog::fuzzing::connection);
}

#[test]
fn arbitrary_pushes() {
    smoke::run_case(&smoke::seeds("push"), crate::loki::fuzzing::push);
}
