//! Counts the quarter-hours in which a system without a fault has an incident.
//!
//! The page and the gauge are read once a minute. A quarter-hour counts if either has an incident at any of those
//! times.

use super::system::between;
use super::*;

/// Returns what the Services page with its last 15 minutes, or else the gauge, says at `now_ms`.
pub(in super::super) fn false_incident(services: &mut Services, spans: &[Outline], now_ms: u64) -> Option<String> {
    services.periods.minutes = Some(POINTS);
    let Incidents { causes, unexplained, .. } = incidents(services, spans, now_ms, false).at_entries();
    services.periods.minutes = None;
    if let Some(cause) = causes.first().or(unexplained.first()) {
        return Some(format!("{}, {} requests: {:?}", cause.text, cause.requests, cause.differences));
    }
    let open = services.snapshot(now_ms).open_incidents();
    (!open.is_empty()).then(|| format!("the gauge has {open:?}"))
}

/// Every second quarter-hour begins with the start of the gateway, and the others ten minutes after it.
fn quarter_hour(system: &System, seed: u64, mut rng: Rng) -> Option<String> {
    let from_ms = START_MS + seed % 2 * 10 * MINUTE_MS + rng.u64(..MINUTE_MS);
    let mut player = Player::new(system, &[], from_ms, u64::MAX, rng);
    for minute in 1..=POINTS {
        let now_ms = from_ms + minute * MINUTE_MS;
        player.play_until(now_ms);
        if let Some(said) = false_incident(&mut player.services, &player.stored, now_ms) {
            return Some(format!("minute {minute}: {said}"));
        }
    }
    None
}

/// Returns the number of the seeds whose quarter-hour has an incident.
fn count(seeds: Range<u64>, rates: (f64, f64)) -> usize {
    let has_incident = |seed| {
        let mut rng = Rng::with_seed(seed);
        let mut system = System::new(&mut rng);
        system.make_uneven(&mut rng);
        let factor = between(&mut rng, rates.0, rates.1) / system.per_second();
        for rate in &mut system.rates {
            *rate *= factor;
        }
        let said = quarter_hour(&system, seed, rng);
        if let Some(said) = said.as_ref().filter(|_| std::env::var_os("BULKHEAD_VERBOSE").is_some()) {
            println!("seed {seed}, {:.1} requests a second, {said}", system.per_second());
        }
        said.is_some()
    };
    in_parallel(seeds, has_incident).into_iter().filter(|has_incident| *has_incident).count()
}

#[test]
#[ignore = "slow"]
fn slow_tails_and_bursts_are_no_incidents() {
    assert_eq!(count(0..6, (2.0, 4.0)), 0);
}

#[test]
#[ignore = "takes minutes; run `make incidents`"]
fn few_healthy_quarter_hours_have_an_incident() {
    let seeds = seeds_or(0..100);
    let mut found = 0;
    for (number, rates) in (0..).zip([(0.2, 2.0), (2.0, 20.0), (20.0, 200.0)]) {
        let first = number * 1_000_000;
        let count = count(first + seeds.start..first + seeds.end, rates);
        println!(
            "{count} of {} have an incident at {} to {} requests a second",
            seeds.end - seeds.start,
            rates.0,
            rates.1
        );
        found += count;
    }
    assert!(found * 100 <= 2 * 3 * seeds.count(), "more than 2 % of the quarter-hours have an incident");
}
