//! Simulates tail sampling in a cluster whose members crash, restart, join, leave and are cut off from each other.
//!
//! The spans of a trace go to random members, and some policies select it only if the summaries of several meet. The
//! oracle applies the policies to the acknowledged spans by itself. Every trace that it selects must arrive whole, and
//! so must any other of which a span arrives. Where no fault outlasts the patience, no other trace may arrive,
//! unless repeated hand-overs have made a span overdue. In a roll-out without a failure, no span may arrive twice.

mod network;
mod traces;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};
use world::{Totals, World};

fn run(seed: u64) -> Result<Totals, String> {
    if std::env::var_os("BULKHEAD_TRACE").is_some() {
        let _ = tracing_subscriber::fmt().with_test_writer().without_time().try_init();
    }
    fastrand::seed(seed);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    let result = catch_unwind(AssertUnwindSafe(|| runtime.block_on(async { World::new(seed).run().await })));
    result.unwrap_or_else(|panic| Err(format!("panicked: {:?}", panic.downcast_ref::<String>())))
}

#[test]
fn a_few_seeds_lose_no_selected_trace() {
    let mut total = Totals::default();
    for seed in 0..2 {
        total.add(&run(seed).unwrap_or_else(|violation| panic!("seed {seed}: {violation}")));
    }
    assert!(total.selected > 0);
}

#[test]
#[ignore = "slow"]
fn no_selected_trace_is_missing_or_partial() {
    let mut total = Totals::default();
    crate::for_each_seed("0..12", |seed| run(seed).map(|totals| total.add(&totals)));
    println!("{total:?}");
    assert!(total.selected > 0);
}

/// In this seed, the clock steps back while a member is cut off, and the others decide a slow trace without its span.
#[test]
#[ignore = "slow"]
fn a_step_back_of_the_clock_does_not_hide_that_spans_were_missed() {
    assert!(run(390).unwrap().unjudged > 0);
}

/// In this seed, a member returns while another one, which has decided without it, waits for its disk.
#[test]
fn a_sampler_that_waits_for_its_disk_is_not_taken_for_a_member_without_one() {
    assert!(run(338).unwrap().unjudged > 0);
}

/// In this seed, three members in a row leave before they have decided the spans that they have taken over.
#[test]
#[ignore = "slow"]
fn spans_that_go_from_one_leaving_member_to_the_next_are_sent_once_they_are_overdue() {
    assert!(run(875).unwrap().unjudged > 0);
}
