//! Runs the fuzz body of OTTL briefly.

#[path = "../../../../tests/fuzz/bodies/ottl.rs"]
mod ottl;
#[path = "../../../../tests/fuzz/bodies/smoke.rs"]
mod smoke;

#[test]
#[ignore = "slow"]
fn damaged_statements_are_refused_or_leave_a_valid_request() {
    smoke::run_case(&smoke::seeds("ottl"), ottl::statements);
}
