//! Tests single faults, with bounds on their cost.

use crate::request::Protocol;
use crate::scenario::{Fault, Poison, Scenario};
use crate::world::{Run, World};
use retry::Status;
use std::time::Duration;

fn run(scenario: Scenario) -> Run {
    World::new(scenario).run().unwrap_or_else(|violation| panic!("{violation}"))
}

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

#[test]
#[ignore = "slow"]
fn one_status_for_everything_costs_only_time() {
    for status in 200..600 {
        let status = if status < 300 { Status::WebPage(status) } else { Status::Http(status) };
        for protocol in Protocol::ALL {
            let faults = vec![(seconds(1), Fault::None), (seconds(10), Fault::Everything(status))];
            let run = run(Scenario { faults, records: (1, 1), ..Scenario::healthy(protocol) });
            let repeats = if protocol == Protocol::RemoteWrite { 0 } else { run.repeats };
            assert_eq!((run.rejected, repeats), (0, 0), "{protocol:?} {status:?}");
            assert!(run.worst_delay < seconds(6), "{protocol:?} {status:?} {run:?}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn an_outage_of_an_hour_costs_a_request_every_few_seconds() {
    let faults = vec![(seconds(3_600), Fault::Everything(Status::Http(503)))];
    let scenario =
        Scenario { faults, sources: 1, records: (1, 1), window_bytes: 10_000, ..Scenario::healthy(Protocol::Loki) };
    let run = run(Scenario { latency: Duration::from_micros(100), ..scenario });
    let trials = run.requests - run.stored as u64;
    assert!((720..1_500).contains(&trials), "{run:?}");
}

#[test]
#[ignore = "slow"]
fn an_outage_does_not_use_up_the_patience_of_a_throttled_stream() {
    let limit = Fault::StreamLimit { source: 2, bytes_per_s: 10_000.0 };
    let faults = vec![(seconds(200), Fault::Everything(Status::NotSent)), (seconds(260), limit)];
    assert_eq!(run(Scenario { faults, records: (1, 1), ..Scenario::healthy(Protocol::Loki) }).rejected, 0);
}

#[test]
#[ignore = "slow"]
fn a_thousand_failing_records_per_second_do_not_delay_the_others() {
    for protocol in [Protocol::Loki, Protocol::Otlp, Protocol::RemoteWrite] {
        for status in [400, 403, 413, 429, 500, 503] {
            let run = run(Scenario {
                records: (5, 250),
                poison: Poison::Share(1.0),
                poison_response: (Status::Http(status), false),
                ..Scenario::healthy(protocol)
            });
            let limit = if status == 429 { seconds(3) } else { Duration::from_millis(500) };
            assert!(run.worst_delay < limit && run.rejected == 30_000, "{protocol:?} {status} {run:?}");
            assert!(run.requests < 15_000, "{protocol:?} {status} {run:?}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_flood_while_the_others_are_silent_does_not_block_them() {
    for protocol in Protocol::ALL {
        let bad_source_only = (Duration::from_millis(300), seconds(25));
        let scenario =
            Scenario { records: (1, 40), bad_source_only, window_bytes: 60_000, ..Scenario::healthy(protocol) };
        let run = run(Scenario { poison: Poison::Share(1.0), ..scenario });
        assert!(run.worst_delay < seconds(6), "{protocol:?} {run:?}");
    }
}

#[test]
#[ignore = "slow"]
fn a_backend_that_fails_half_of_the_requests_gets_everything_at_about_twice_the_requests() {
    for protocol in Protocol::ALL {
        let healthy = run(Scenario { faults: vec![(seconds(120), Fault::None)], ..Scenario::healthy(protocol) });
        for fault in [Fault::Random(0.5, Status::Http(500)), Fault::RoundRobin(2, Status::Http(400))] {
            let run = run(Scenario { faults: vec![(seconds(120), fault)], ..Scenario::healthy(protocol) });
            assert!(run.rejected == 0 && run.behind < run.stored / 20, "{protocol:?} {fault:?} {run:?}");
            assert!(run.requests < 3 * healthy.requests, "{protocol:?} {fault:?} {run:?} {healthy:?}");
        }
    }
}

#[test]
fn a_few_poison_records_cause_no_good_record_to_be_rejected() {
    for protocol in Protocol::ALL {
        for (poison, gives_reason) in [(Poison::Few, false), (Poison::OneSeries, false), (Poison::OneSeries, true)] {
            let poison_response = (Status::Http(500), gives_reason);
            // Only the failing series of remote write is remembered. Other records need a search within the budget.
            let is_remembered = protocol == Protocol::RemoteWrite && poison == Poison::OneSeries;
            let (records, seconds) = match poison {
                _ if is_remembered => (100, seconds(30)),
                Poison::Few => (10, seconds(30)),
                _ => (10, seconds(2)),
            };
            let healthy = Scenario { faults: vec![(seconds, Fault::None)], ..Scenario::healthy(protocol) };
            let run = run(Scenario { records: (5, records), poison, poison_response, ..healthy });
            assert!(run.rejected > 0 && run.rejected_good == 0, "{protocol:?} {poison:?} {run:?}");
            assert!(run.behind < run.stored / 5, "{protocol:?} {poison:?} {run:?}");
        }
    }
}

/// A search among the 110 series of a request would take 14 requests for each sample.
#[test]
fn a_series_that_is_known_to_fail_needs_no_new_search() {
    let healthy = Scenario { records: (5, 100), ..Scenario::healthy(Protocol::RemoteWrite) };
    let run = run(Scenario { poison: Poison::OneSeries, ..healthy });
    assert!(run.rejected >= 100 && run.requests < 8 * run.rejected as u64, "{run:?}");
}

/// Prometheus refuses a whole request if it has a later sample of one of its series. The further crashes come while the
/// refused repeats of the first one are searched.
fn assert_no_sample_is_missing_after_crashes(seed: u64, fault: Fault) {
    let rng = &mut fastrand::Rng::with_seed(seed);
    let mut at = seconds(3);
    let mut restarts = Vec::new();
    for _ in 0..4 {
        at += Duration::from_millis(rng.u64(100..1_000));
        restarts.push((at, true));
    }
    let run = run(Scenario {
        seed,
        sources: rng.u64(1..4),
        records: (rng.usize(5..100), rng.usize(5..100)),
        faults: vec![(at + seconds(2), fault)],
        restarts,
        cursor_lag: rng.usize(1..10),
        latency: Duration::from_millis(rng.u64(1..40)),
        ..Scenario::healthy(Protocol::RemoteWrite)
    });
    assert_eq!(run.missing, 0, "seed {seed}: {run:?}");
}

/// These seeds lose samples if other series may overtake those with refused repeats.
#[test]
fn refused_repeats_take_no_new_sample_into_the_quarantine() {
    for seed in [70, 377, 424] {
        assert_no_sample_is_missing_after_crashes(seed, Fault::None);
    }
}

/// These 600 runs take over ten seconds, so they belong to `make test-slow`.
#[test]
#[ignore = "slow"]
fn no_series_of_crashes_takes_a_new_sample_into_the_quarantine() {
    for seed in 0..300 {
        assert_no_sample_is_missing_after_crashes(seed, Fault::None);
        assert_no_sample_is_missing_after_crashes(seed, Fault::Random(0.2, Status::Http(503)));
    }
}
