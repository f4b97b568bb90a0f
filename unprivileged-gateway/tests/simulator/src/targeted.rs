//! Scenarios for one kind of fault each, and for the limits that the manual states.

use crate::records::Form;
use crate::scenario::{Behaviour, Change, Event, Fault, Load, Scenario};
use crate::settings::{Destination, Protocol, Tenancy};
use crate::world::{self, Totals};
use std::ops::Range;
use std::time::Duration;

const LIMITED: Behaviour = Behaviour::Status(429);

#[track_caller]
fn run(scenario: &Scenario) -> Totals {
    let totals = world::run(scenario).unwrap_or_else(|violation| panic!("{violation}"));
    println!("{totals:?}");
    totals
}

fn with_fault(
    mut scenario: Scenario,
    teams: Option<Range<u32>>,
    seconds: Range<u64>,
    behaviour: Behaviour,
) -> Scenario {
    scenario.faults.push(Fault { backend: 0, teams, seconds, behaviour });
    scenario
}

/// Returns a run in which the tenant of team 0 is limited almost to the end.
fn one_tenant_fails(protocol: Protocol, form: Form, teams: u32, seconds: u64) -> Scenario {
    with_fault(Scenario::plain(protocol, form, teams, seconds), Some(0..1), 2..seconds - 2, LIMITED)
}

#[test]
fn a_restart_loses_nothing_of_a_failing_tenant_after_more_tenants_than_the_maximum() {
    let mut scenario = one_tenant_fails(Protocol::Loki, Form::OtlpLogs, 90, 90);
    scenario.settings.tenants_max = 20;
    scenario.load = Load { has_churn: true, busy_percent: 10, ..scenario.load };
    scenario.events.push((80, 0, Event::Restart(0, Change::Timeout)));
    let totals = run(&scenario);
    assert_eq!((totals.quarantined, totals.repeated), (0, 0));
}

#[test]
#[ignore = "slow"]
fn no_change_of_the_settings_repeats_the_records_of_the_tenants_that_work() {
    let changes =
        [Change::Timeout, Change::Rule(Some(2)), Change::Rename, Change::Exclude(Some(3)), Change::Rule(None)];
    for (protocol, form) in
        [(Protocol::Otlp, Form::Spans), (Protocol::Loki, Form::FileLines), (Protocol::RemoteWrite, Form::Deltas)]
    {
        let mut scenario = one_tenant_fails(protocol, form, 4, 60);
        scenario.load.is_mixed = true;
        for (number, change) in (1..).zip(changes) {
            let event = if number % 2 == 0 { Event::Restart(0, change) } else { Event::Reload(0, change) };
            scenario.events.push((number * 10, 0, event));
        }
        assert_eq!(run(&scenario).repeated, 0, "{form:?}");
    }
}

#[test]
#[ignore = "slow"]
fn reloads_do_not_let_a_small_failing_tenant_fill_the_wal() {
    let plain = Scenario::plain(Protocol::Loki, Form::OtlpLogs, 2, 150);
    let mut scenario = with_fault(plain, Some(1..2), 0..150, LIMITED);
    scenario.settings.storage_bytes = 1 << 20;
    scenario.settings.destinations[0].patience_s = 3_600;
    scenario.load = Load { requests_per_s: 10.0, busy_percent: 95, padding_max: 800, ..scenario.load };
    scenario.events = (1..8).map(|number| (number * 20, 0, Event::Reload(0, Change::Timeout))).collect();
    assert!(run(&scenario).quarantined > 0);
}

#[test]
#[ignore = "slow"]
fn a_backlog_follows_its_destination_to_a_member_with_other_settings() {
    for change in [Change::TogglePath, Change::Rename, Change::Tenancy(Tenancy::Single)] {
        let plain = Scenario { members: 2, ..Scenario::plain(Protocol::Loki, Form::OtlpLogs, 3, 20) };
        let mut scenario = with_fault(plain, None, 0..20, Behaviour::Status(404));
        scenario.events.push((15, 0, Event::Replace(0, change)));
        assert!(run(&scenario).confirmed > 50);
    }
}

#[test]
fn a_backend_that_is_down_stops_no_other_and_keeps_what_only_it_gets() {
    for (protocol, form) in [(Protocol::RemoteWrite, Form::Gauges), (Protocol::Loki, Form::FileLines)] {
        let mut scenario = Scenario::outgrowing_the_wal(&[protocol, protocol], form, 120);
        scenario.settings.destinations[1].excluded_team = Some(3);
        scenario.load.is_mixed = true;
        scenario.events.push((40, 0, Event::Restart(0, Change::Timeout)));
        let totals = run(&scenario);
        assert!(totals.given_up > 100 && totals.refused == 0, "{form:?}");
    }
}

#[test]
fn a_full_wal_refuses_records_if_no_backend_works_or_a_destination_must_wait() {
    let one_is_down = Scenario::outgrowing_the_wal(&[Protocol::Otlp, Protocol::Otlp], Form::Spans, 90);
    let mut both_are_down = one_is_down.clone();
    both_are_down.faults.push(Fault { backend: 1, teams: None, seconds: 0..90, behaviour: Behaviour::Unreachable });
    let mut must_wait = one_is_down;
    must_wait.settings.destinations[0].waits_when_wal_is_full = true;

    for scenario in [both_are_down, must_wait] {
        let totals = run(&scenario);
        assert!(totals.given_up == 0 && totals.refused > 0);
    }
}

#[test]
fn rejected_records_do_not_stop_valid_ones() {
    let mut scenario = Scenario::plain(Protocol::Otlp, Form::OtlpLogs, 3, 150);
    scenario.settings.storage_bytes = 512 << 10;
    scenario.load = Load { requests_per_s: 5.0, padding_max: 2_000, invalid_per_mille: 500, ..scenario.load };
    let totals = run(&scenario);
    assert!(totals.refused == 0 && totals.quarantined > 600);
}

#[test]
fn data_points_that_return_to_their_member_arrive() {
    let plain = Scenario { members: 2, ..Scenario::plain(Protocol::RemoteWrite, Form::Gauges, 1, 40) };
    let mut scenario = with_fault(plain, None, 0..40, Behaviour::Status(503));
    scenario.events =
        [(10, 1), (25, 0)].map(|(second, member)| (second, member, Event::Leave { frames: usize::MAX })).into();
    assert!(run(&scenario).confirmed > 100);
}

#[test]
fn a_stream_that_waits_counts_its_damaged_records() {
    let plain = Scenario::plain(Protocol::Loki, Form::OtlpLogs, 1, 60);
    let mut scenario = with_fault(plain, None, 0..60, Behaviour::LimitsStream);
    scenario.settings.storage_bytes = 512 << 10;
    scenario.settings.budget_bytes = 32 << 10;
    scenario.load.padding_max = 800;
    scenario.events = (40..50).map(|second| (second, 0, Event::Damage)).collect();
    assert!(run(&scenario).damaged > 0);
}

#[test]
#[ignore = "slow"]
fn tenants_that_fail_one_after_another_give_their_memory_back() {
    for (protocol, form) in [(Protocol::Otlp, Form::Spans), (Protocol::RemoteWrite, Form::Deltas)] {
        let mut scenario = Scenario::plain(protocol, form, 40, 90);
        scenario.load = Load { requests_per_s: 10.0, padding_max: 2_000, ..scenario.load };
        for team in 0..36 {
            scenario = with_fault(scenario, Some(team..team + 1), u64::from(team) * 2..90, LIMITED);
        }
        let totals = run(&scenario);
        assert!(totals.delay < Duration::from_secs(3) && totals.memory_bytes < scenario.settings.budget_bytes / 2);
        assert_eq!(totals.repeated, 0);
    }
}

#[test]
#[ignore = "slow"]
fn a_slow_tenant_with_a_backlog_delays_no_other() {
    let plain = Scenario::plain(Protocol::Otlp, Form::Spans, 3, 60);
    let mut scenario = with_fault(plain, Some(0..1), 0..60, Behaviour::Slow(700));
    scenario.load = Load { requests_per_s: 40.0, busy_percent: 95, padding_max: 4_000, ..scenario.load };
    assert!(run(&scenario).delay < Duration::from_secs(3));
}

#[test]
fn a_tenant_that_fills_the_disk_is_refused_alone_until_it_works_again() {
    let plain = Scenario::plain(Protocol::Otlp, Form::Spans, 3, 200);
    let mut scenario = with_fault(plain, Some(0..1), 0..100, LIMITED);
    scenario.settings.storage_bytes = 512 << 10;
    scenario.settings.destinations[0].patience_s = 3;
    scenario.load = Load { busy_percent: 80, padding_max: 2_500, ..scenario.load };
    let totals = run(&scenario);
    assert!(totals.refused > 0 && totals.last_refused_s < 110);
}

/// Returns a run in which most records have no valid tenant, and fill the quarantine.
fn quarantine_fills() -> Scenario {
    // The fault excuses the delays, because all tenants stop while such records wait.
    let mut scenario =
        with_fault(Scenario::plain(Protocol::Otlp, Form::Spans, 2, 120), None, 0..120, Behaviour::Slow(1));
    scenario.settings.storage_bytes = 512 << 10;
    scenario.settings.budget_bytes = 32 << 10;
    scenario.load = Load { invalid_per_mille: 800, padding_max: 1_500, ..scenario.load };
    Scenario { expects_space: false, ..scenario }
}

#[test]
fn records_that_wait_for_a_full_quarantine_take_little_memory_and_survive_a_restart() {
    let mut scenario = quarantine_fills();
    scenario.events.push((110, 0, Event::Restart(0, Change::Timeout)));
    assert!(run(&scenario).quarantined > 200);
}

#[test]
fn records_that_wait_for_a_full_quarantine_are_dropped_only_when_they_have_expired() {
    let mut scenario = quarantine_fills();
    scenario.settings.destinations[0].max_age_s = Some(10);
    assert!(run(&scenario).quarantined > 0);
}

#[test]
#[ignore = "slow"]
fn running_sums_survive_restarts_and_failures_over_many_segments() {
    let mut scenario = Scenario::plain(Protocol::RemoteWrite, Form::Deltas, 6, 150);
    scenario.settings.storage_bytes = 1 << 20;
    scenario.settings.budget_bytes = 32 << 10;
    scenario.load.requests_per_s = 10.0;
    for from in [20, 70] {
        scenario = with_fault(scenario, Some(0..5), from..from + 35, LIMITED);
    }
    scenario.events = [15, 65, 120, 140].map(|second| (second, 0, Event::Restart(0, Change::Timeout))).into();
    assert_eq!(run(&scenario).quarantined, 0);
}

#[test]
#[ignore = "slow"]
fn a_destination_that_is_no_longer_configured_stops_no_other() {
    let mut scenario = Scenario::plain(Protocol::Otlp, Form::Spans, 3, 200);
    scenario.settings.destinations.push(Destination::new(1, Protocol::Otlp, Tenancy::Single));
    scenario.settings.storage_bytes = 512 << 10;
    scenario.load.padding_max = 2_500;
    scenario.events.push((5, 0, Event::Reload(1, Change::ToggleConfigured)));
    assert_eq!(run(&scenario).refused, 0);
}

#[test]
#[ignore = "slow"]
fn a_thread_that_hangs_or_panics_is_replaced() {
    for event in [Event::Hang { seconds: 100_000 }, Event::Panic] {
        let mut scenario = Scenario::plain(Protocol::Loki, Form::OtlpLogs, 2, 150);
        scenario.events.push((5, 0, event));
        assert!(run(&scenario).seconds < 155, "the backlog should have been delivered before the end");
    }
}

#[test]
#[ignore = "slow"]
fn no_tenant_is_given_up_for_an_outage() {
    let mut scenario = with_fault(Scenario::plain(Protocol::Otlp, Form::Spans, 8, 200), None, 10..190, LIMITED);
    scenario.settings.destinations[0].patience_s = 60;
    assert_eq!(run(&scenario).quarantined, 0);
}

#[test]
#[ignore = "slow"]
fn a_tenant_is_given_up_after_its_patience_and_only_until_it_recovers() {
    let mut scenario = with_fault(Scenario::plain(Protocol::Otlp, Form::Spans, 2, 200), Some(0..1), 10..100, LIMITED);
    scenario.settings.destinations[0].patience_s = 60;
    // The tenant has about three records per second.
    assert!((200..320).contains(&run(&scenario).quarantined));
}

#[test]
#[ignore = "takes minutes; `make simulate` runs it"]
fn of_5000_tenants_1000_fail_for_an_hour_and_delay_no_other() {
    let plain = Scenario::plain(Protocol::Loki, Form::OtlpLogs, 5_000, 3_620);
    let mut scenario = with_fault(plain, Some(0..1_000), 10..3_610, LIMITED);
    scenario.settings.tenants_max = 10_000;
    scenario.settings.storage_bytes = 4 << 30;
    scenario.settings.budget_bytes = 8 << 20;
    scenario.settings.destinations[0].patience_s = 7_200;
    scenario.load = Load { requests_per_s: 20.0, records_max: 10, is_mixed: true, ..scenario.load };
    let totals = run(&scenario);
    assert!(totals.delay < Duration::from_secs(5) && totals.memory_bytes < scenario.settings.budget_bytes / 2);
    assert_eq!((totals.quarantined, totals.repeated), (0, 0));
}

#[test]
#[ignore = "slow"]
fn half_the_rate_takes_twice_as_long() {
    let seconds = |bytes_per_s| {
        // The fault excuses the delays.
        let plain = Scenario::plain(Protocol::Otlp, Form::Spans, 2, 20);
        let mut scenario = with_fault(plain, None, 0..20, Behaviour::Slow(1));
        scenario.load = Load { requests_per_s: 10.0, padding_max: 4_000, ..scenario.load };
        scenario.settings.destinations[0].max_rate = Some(bytes_per_s);
        run(&scenario).seconds as f64
    };
    let ratio = seconds(2 << 10) / seconds(4 << 10);
    assert!((1.8..2.2).contains(&ratio), "{ratio}");
}

#[test]
#[ignore = "slow"]
fn new_records_overtake_only_those_that_change_no_state_of_the_encoder() {
    for (protocol, form, is_overtaken) in [
        (Protocol::RemoteWrite, Form::Scrape, true),
        (Protocol::RemoteWrite, Form::Gauges, false),
        (Protocol::OtlpWithSeries, Form::Scrape, false),
        (Protocol::OtlpWithSeries, Form::Gauges, true),
    ] {
        let mut scenario = with_fault(Scenario::plain(protocol, form, 1, 100), None, 2..50, Behaviour::Unreachable);
        scenario.faults.push(Fault { backend: 0, teams: None, seconds: 50..100, behaviour: Behaviour::Slow(500) });
        scenario.load = Load { requests_per_s: 10.0, padding_max: 2_000, ..scenario.load };
        scenario.settings.destinations[0].fresh_first_s = Some(3_600);
        assert_eq!(run(&scenario).overtaken > 0, is_overtaken, "{protocol:?}, {form:?}");
    }
}

/// In this seed, a scrape overtakes the backlog, and a failing record then makes the tenant give its memory back.
#[test]
fn restoring_the_state_of_an_encoder_skips_no_overtaken_record() {
    let mut scenario = Scenario::plain(Protocol::OtlpWithSeries, Form::Scrape, 1, 20);
    scenario.load.forms.extend([Form::Gauges; 9]);
    scenario.load = Load { requests_per_s: 5.0, records_max: 5, poison_per_mille: 30, ..scenario.load };
    scenario.settings.budget_bytes = 32 << 10;
    scenario.settings.destinations[0].fresh_first_s = Some(3_600);
    scenario.events.push((8, 0, Event::Restart(0, Change::Timeout)));
    run(&Scenario { seed: 229, ..scenario });
}
