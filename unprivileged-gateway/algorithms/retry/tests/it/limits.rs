//! Tests a scrape target with 10,000 series against a backend that refuses some of them for an hour.

use crate::request::{Item, Request};
use retry::{Cause, Engine, Failed, Failure, Fate, Invalid, Next, Options, Order, Verdict};
use std::collections::{HashSet, VecDeque};
use std::time::{Duration, Instant};

const SERIES: usize = 10_000;
const INTERVAL: Duration = Duration::from_secs(30);
const LATENCY: Duration = Duration::from_millis(10);
const HOUR: u32 = 120;
const NINE_MINUTES: u32 = 18;
const LIMIT: Verdict<Request> =
    Verdict::Invalid(Invalid { cause: Cause::Content, is_rest_stored: true, may_be_repeat: false });

fn failed(failure: Failure, is_general: bool) -> Verdict<Request> {
    Verdict::Failed(Failed { failure, retry_after: None, response: 1, is_general })
}

struct Case {
    /// Whether the backend refuses a series in a scrape, or `None` if the scrape does not have it.
    is_refused: fn(usize, u32) -> Option<bool>,
    refusal: Verdict<Request>,
    stores_rest: bool,
    scrapes: u32,
}

#[derive(Debug, Default)]
struct Outcome {
    pushed: usize,
    requests: usize,
    /// The longest time from a scrape until the backend has a valid sample of it.
    delay: Duration,
    /// The valid samples that the backend lacks, and those that are not counted as sent.
    missing: usize,
    unconfirmed: usize,
}

fn options() -> Options {
    Options {
        order: Order::Strict,
        is_idempotent: true,
        concurrency: 4,
        request_bytes: usize::MAX,
        window_bytes: 4 << 20,
        lead_bytes: 64 << 20,
        patience: Duration::from_secs(600),
    }
}

impl Case {
    fn scrape(&self, number: u32) -> Vec<Item> {
        let is_of_time = matches!(self.refusal, Verdict::Invalid(Invalid { cause: Cause::Time, .. }));
        let item = |series: usize| {
            let is_poison = (self.is_refused)(series, number)?;
            // The samples that are refused for their time are older than their scrape.
            let arrival = INTERVAL * (number + if is_poison && is_of_time { 1 } else { 1_000 });
            let id = number as usize * SERIES + series;
            Some(Item { id, source: 1, stream: series as u64, queue: 1, bytes: 20, arrival, is_poison })
        };
        (0..SERIES).filter_map(item).collect()
    }

    fn run(&self) -> Outcome {
        let start = Instant::now();
        let mut engine = Engine::new(options(), 1);
        let mut outcome = Outcome::default();
        let mut stored = HashSet::new();
        let mut in_flight = VecDeque::new();
        let mut now = Duration::ZERO;
        let mut scrapes = 0;

        while scrapes < self.scrapes || !engine.is_empty() {
            assert!(now < INTERVAL * (self.scrapes + 10), "some requests are never settled");
            if scrapes < self.scrapes && now >= INTERVAL * scrapes {
                for items in self.scrape(scrapes).chunks(2_000) {
                    engine.push(Request::new(outcome.pushed, items.to_vec()), start + now);
                    outcome.pushed += 1;
                }
                scrapes += 1;
            }

            let wake = loop {
                match engine.next(start + now) {
                    Next::Send(ticket) => in_flight.push_back((now + LATENCY, ticket)),
                    Next::Wait(wake) => break wake.map(|at| at - start),
                }
            };
            let next_scrape = (scrapes < self.scrapes).then(|| INTERVAL * scrapes);
            now = [wake, next_scrape, in_flight.front().map(|(at, _)| *at)].into_iter().flatten().min().unwrap();
            let Some((_, ticket)) = in_flight.pop_front_if(|(at, _)| *at <= now) else { continue };

            outcome.requests += 1;
            let items = ticket.request().items.clone();
            let is_refused = items.iter().any(|item| item.is_poison);
            for item in items.iter().filter(|item| !item.is_poison && (self.stores_rest || !is_refused)) {
                if stored.insert(item.id) {
                    outcome.delay = outcome.delay.max(now - INTERVAL * (item.id / SERIES) as u32);
                }
            }

            let verdict = if is_refused { self.refusal.clone() } else { Verdict::Stored };
            for settled in engine.respond(ticket, verdict, start + now) {
                for item in settled.request.items.iter().filter(|item| !item.is_poison) {
                    assert!(settled.fate != Fate::Rejected, "{item:?} is valid, but counts as rejected");
                    outcome.missing += usize::from(!stored.contains(&item.id));
                    outcome.unconfirmed += usize::from(settled.fate != Fate::Stored);
                }
                assert!(settled.fate != Fate::Stored || !is_refused, "a refused request counts as sent");
            }
        }
        println!("{outcome:?}");
        outcome
    }
}

fn every_fifth(series: usize, _: u32) -> Option<bool> {
    Some(series.is_multiple_of(5))
}

#[test]
#[ignore = "slow"]
fn a_limit_of_series_costs_at_most_twice_the_requests_and_delays_nothing() {
    for scrapes in [NINE_MINUTES, HOUR] {
        let outcome = Case { is_refused: every_fifth, refusal: LIMIT, stores_rest: true, scrapes }.run();
        assert!(outcome.requests <= 2 * outcome.pushed && outcome.delay < INTERVAL / 10, "{outcome:?}");
        assert_eq!(outcome.missing, 0);
    }
}

#[test]
#[ignore = "slow"]
fn new_series_are_sent_apart_once_the_backend_has_refused_one() {
    let is_refused = |series: usize, scrape: u32| match (series, scrape) {
        (1, _) => Some(true),
        _ if !series.is_multiple_of(5) => Some(false),
        _ => (scrape >= 3).then_some(true),
    };
    let outcome = Case { is_refused, refusal: LIMIT, stores_rest: true, scrapes: HOUR }.run();
    assert_eq!((outcome.missing, outcome.unconfirmed), (0, 0));
    assert!(outcome.requests <= 2 * outcome.pushed + 128, "{outcome:?}");
}

#[test]
#[ignore = "slow"]
fn a_search_continues_with_the_next_scrape() {
    let is_refused = |series: usize, _| Some(series % 400 == 7 && series < 4_000);
    let run = |scrapes| Case { is_refused, refusal: LIMIT, stores_rest: true, scrapes }.run();
    let [early, late] = [HOUR / 2, HOUR].map(run);
    assert!(late.unconfirmed - early.unconfirmed < early.unconfirmed / 2, "{early:?} {late:?}");
    assert!(late.requests <= 2 * late.pushed && late.delay < INTERVAL, "{late:?}");
}

#[test]
#[ignore = "slow"]
fn a_few_bad_series_cost_no_valid_sample_at_a_backend_that_stores_all_or_nothing() {
    let refusal = Verdict::Invalid(Invalid::default());
    let ten: fn(usize, u32) -> _ = |series, _| Some(series % 1_000 == 7);
    let hundred: fn(usize, u32) -> _ = |series, _| Some(series % 100 == 7);
    let adjacent: fn(usize, u32) -> _ = |series, _| Some((3_000..3_020).contains(&series));
    let run = |is_refused| Case { is_refused, refusal: refusal.clone(), stores_rest: false, scrapes: HOUR }.run();

    for outcome in [ten, adjacent].map(run) {
        assert!(
            outcome.missing == 0 && outcome.delay < INTERVAL && outcome.requests < 3 * outcome.pushed,
            "{outcome:?}"
        );
    }
    // This search needs more than the first scrape.
    let outcome = run(hundred);
    assert!(outcome.missing < SERIES && outcome.requests <= 5 * outcome.pushed, "{outcome:?}");
    // This one cannot end within its budget.
    let outcome = run(every_fifth);
    assert!(outcome.missing == outcome.unconfirmed && outcome.requests <= 4 * outcome.pushed, "{outcome:?}");
}

#[test]
#[ignore = "slow"]
fn samples_that_are_too_old_are_separated_by_their_time() {
    let refusal = Verdict::Invalid(Invalid { cause: Cause::Time, ..Invalid::default() });
    let outcome = Case { is_refused: every_fifth, refusal, stores_rest: false, scrapes: HOUR }.run();
    assert_eq!((outcome.missing, outcome.unconfirmed), (0, 0));
    assert!(outcome.requests <= 2 * outcome.pushed + 5 && outcome.delay < INTERVAL / 10, "{outcome:?}");
}

#[test]
#[ignore = "slow"]
fn an_unknown_response_costs_a_bounded_share_too() {
    let refusal = failed(Failure::Refused, false);
    let run = |scrapes| Case { is_refused: every_fifth, refusal: refusal.clone(), stores_rest: true, scrapes }.run();
    let [early, late] = [NINE_MINUTES, HOUR].map(run);
    assert!(early.requests <= 1_200, "{early:?}");
    assert!(late.requests - early.requests <= 4 * (late.pushed - early.pushed) && late.delay < INTERVAL, "{late:?}");
    assert_eq!(late.missing, 0);
}

#[test]
fn a_limit_for_all_records_makes_none_a_suspect() {
    let items = Case { is_refused: every_fifth, refusal: LIMIT, stores_rest: true, scrapes: 1 }.scrape(0);
    for is_general in [false, true] {
        let mut now = Instant::now();
        let mut engine = Engine::new(options(), 1);
        engine.push(Request::new(0, items[..10].to_vec()), now);

        for _ in 0..100 {
            match engine.next(now) {
                Next::Send(ticket) => {
                    assert!(engine.respond(ticket, failed(Failure::Limited, is_general), now).is_empty())
                }
                Next::Wait(wake) => now = wake.unwrap(),
            }
        }
        assert_eq!(engine.suspect(now).is_none(), is_general);
    }
}
