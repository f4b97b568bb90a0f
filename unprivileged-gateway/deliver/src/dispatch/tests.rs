//! The dispatcher against a model of a destination that fails on some records, is down at times, has limits and returns misleading codes.

use super::*;
use proptest::prelude::*;
use std::collections::BTreeSet;

/// Records by number, each of a size and in a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Records {
    numbers: Vec<u32>,
    streams: Vec<u64>,
}

const STREAMS: u32 = 5;
const RECORD_BYTES: usize = 1_000;

fn records(numbers: Vec<u32>) -> Records {
    let streams: BTreeSet<u64> = numbers.iter().map(|n| u64::from(n % STREAMS)).collect();
    Records { numbers, streams: streams.into_iter().collect() }
}

impl Load for Records {
    fn bytes(&self) -> usize {
        self.numbers.len() * RECORD_BYTES
    }
    fn streams(&self) -> &[u64] {
        &self.streams
    }
    fn is_single(&self) -> bool {
        self.numbers.len() == 1
    }
    fn halves(&self) -> Option<[Records; 2]> {
        let (first, second) = self.numbers.split_at(self.numbers.len() / 2);
        (!first.is_empty()).then(|| [records(first.to_vec()), records(second.to_vec())])
    }
}

/// How a destination behaves, all of it drawn from a seed.
#[derive(Clone, Debug)]
struct Destination {
    /// The destination fails on one record in this many; 0: none.
    fails_one_in: u32,
    /// Its response to those, and its response while it is down.
    on_failure: Reply,
    while_down: Failure,
    /// Seconds at which it goes down and comes back.
    outages: Vec<(u64, u64)>,
    /// Most records in a push, and its response to more.
    most: usize,
    of_more: Reply,
}

const fn failed(failure: Failure, text: u64) -> Reply {
    Reply::Failed { failure, after: None, text }
}

impl Destination {
    fn fails_on(&self, number: u32) -> bool {
        // Scattered, so that the failing records are not all in one half.
        self.fails_one_in > 0 && number.wrapping_mul(2_654_435_761) >> 8 < (1 << 24) / self.fails_one_in
    }

    fn is_up(&self, at: Duration) -> bool {
        !self.outages.iter().any(|(from, to)| (*from..*to).contains(&at.as_secs()))
    }

    fn answer(&self, push: &Records, at: Duration) -> Reply {
        if !self.is_up(at) {
            return failed(self.while_down, 1);
        }
        if push.numbers.len() > self.most {
            return self.of_more;
        }
        if push.numbers.iter().any(|n| self.fails_on(*n)) { self.on_failure } else { Reply::Accepted }
    }
}

#[derive(Default)]
struct Seen {
    accepted: Vec<u32>,
    rejected: Vec<u32>,
    /// Longest time between the moment at which a good record was added, or the destination came back, and its arrival.
    longest_wait: Duration,
    requests_while_down: u64,
    most_in_flight_while_down: usize,
    /// Longest time from a return to the first accepted push.
    noticed: Duration,
}

const LATENCY: Duration = Duration::from_millis(4);

/// Adds `first` records immediately and then ten a second, for `seconds`.
fn run_case(destination: &Destination, first: u32, seconds: u64) -> Seen {
    let (start, mut seen) = (Instant::now(), Seen::default());
    let mut dispatcher = Dispatcher::new(4);
    let mut on_the_way: Vec<(Duration, Piece<Records>)> = Vec::new();
    let mut added: Vec<Duration> = Vec::new();
    // When it came back last, and whether that was noticed.
    let (mut now, mut random, mut back, mut noticed) = (Duration::ZERO, 0.0, Duration::ZERO, true);
    while now < Duration::from_secs(seconds) {
        let is_up = destination.is_up(now);
        if !is_up {
            (back, noticed) = (now, false);
            seen.most_in_flight_while_down = seen.most_in_flight_while_down.max(on_the_way.len());
        }
        let (done, rest): (Vec<_>, Vec<_>) = on_the_way.into_iter().partition(|(at, _)| *at <= now);
        on_the_way = rest;
        for (_, piece) in done {
            random = (random + 0.618) % 1.0;
            let reply = destination.answer(&piece.load, now);
            seen.requests_while_down += u64::from(!is_up);
            match dispatcher.answered(piece, reply, start + now, random) {
                Settled::Accepted(load) => {
                    for number in load.numbers {
                        seen.longest_wait = seen.longest_wait.max(now - added[number as usize].max(back));
                        seen.accepted.push(number);
                    }
                    if !std::mem::replace(&mut noticed, true) {
                        seen.noticed = seen.noticed.max(now - back);
                    }
                }
                Settled::Rejected(load) => seen.rejected.extend(load.numbers),
                Settled::Waits => {}
            }
        }
        while dispatcher.has_capacity() && added.len() < first as usize + (now.as_millis() / 100) as usize {
            let (from, due) = (added.len() as u32, first + (now.as_millis() / 100) as u32);
            let numbers: Vec<u32> = (from..due.min(from + 1_000)).collect();
            added.extend(numbers.iter().map(|_| now));
            dispatcher.push(records(numbers));
        }
        while let Some(piece) = dispatcher.next(start + now) {
            on_the_way.push((now + LATENCY, piece));
        }
        // On to whatever happens next: an answer, a pause that ends, a new record, the end of an outage.
        let answer = on_the_way.iter().map(|(at, _)| *at);
        let wakes = dispatcher.wakes(start + now).map(|at| at.duration_since(start));
        let ticks = [Duration::from_millis((now.as_millis() as u64 / 100 + 1) * 100)];
        let next = answer.chain(wakes).chain(ticks).filter(|at| *at > now).min();
        now = next.unwrap_or(now + Duration::from_millis(1));
    }
    seen
}

fn reply() -> impl Strategy<Value = Reply> {
    prop_oneof![
        Just(Reply::Rejected),
        Just(failed(Failure::Unclear, 2)),
        Just(failed(Failure::Unavailable, 1)),
        Just(Reply::TooLarge)
    ]
}

fn destination() -> impl Strategy<Value = Destination> {
    let down = prop_oneof![Just(Failure::Unclear), Just(Failure::Unavailable), Just(Failure::Limited)];
    let more = prop_oneof![Just(Reply::TooLarge), Just(failed(Failure::Unclear, 3)), Just(failed(Failure::Limited, 4))];
    let fails_on = prop_oneof![Just(0), Just(2_000), Just(100), Just(20)];
    (
        fails_on,
        reply(),
        down,
        prop::collection::vec((0u64..60, 1u64..30), 0..3),
        prop_oneof![Just(usize::MAX), 100usize..900],
        more,
    )
        .prop_map(|(fails_on, on_failure, while_down, outages, most, of_more)| {
            // Each of these takes a minute to prove.
            let is_slow = matches!(on_failure, Reply::Failed { failure: Failure::Unavailable, .. });
            let fails_one_in = if is_slow && fails_on > 0 { 2_000 } else { fails_on };
            let outages = outages.into_iter().map(|(from, length)| (from, from + length)).collect();
            Destination { fails_one_in, on_failure, while_down, outages, most, of_more }
        })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn good_records_arrive_and_only_failing_ones_are_rejected(destination in destination()) {
        const SECONDS: u64 = 260;
        let seen = run_case(&destination, 3_000, SECONDS);
        let mut accepted = seen.accepted.clone();
        accepted.sort_unstable();
        let once = accepted.len();
        accepted.dedup();
        prop_assert_eq!(once, accepted.len(), "nothing is accepted twice");
        prop_assert!(!seen.rejected.iter().any(|n| !destination.fails_on(*n)), "a good record was rejected");
        // All but those of the last seconds, some of which are still being retried.
        let old = 3_000 + (SECONDS as u32 - 100) * 10;
        let all: BTreeSet<u32> = accepted.iter().chain(&seen.rejected).copied().collect();
        let missing: Vec<u32> = (0..old).filter(|n| !all.contains(n)).collect();
        prop_assert!(missing.is_empty(), "neither accepted nor rejected: {} of {old}, {:?}", missing.len(), &missing[..missing.len().min(5)]);
        prop_assert!(seen.longest_wait < Duration::from_secs(15), "a good record waited {:?}", seen.longest_wait);
    }
}

fn well() -> Destination {
    let on_failure = failed(Failure::Unclear, 2);
    Destination {
        fails_one_in: 0,
        on_failure,
        while_down: Failure::Unavailable,
        outages: vec![],
        most: usize::MAX,
        of_more: on_failure,
    }
}

#[test]
fn a_destination_that_returns_after_an_hour_is_noticed_within_five_seconds_by_single_small_pushes() {
    for while_down in [Failure::Unavailable, Failure::Unclear, Failure::Limited] {
        let seen = run_case(&Destination { while_down, outages: vec![(5, 3_605)], ..well() }, 100, 3_620);
        assert!(seen.noticed <= LONGEST_PAUSE + 2 * LATENCY, "{while_down:?}: {:?}", seen.noticed);
        assert!(seen.requests_while_down < 1_500, "{while_down:?}: {} requests in an hour", seen.requests_while_down);
        assert!(seen.most_in_flight_while_down <= 2, "{while_down:?}: {}", seen.most_in_flight_while_down);
        assert!(seen.rejected.is_empty(), "{while_down:?}");
    }
}

#[test]
fn one_failing_record_in_ten_thousand_delays_the_others_only_briefly() {
    for (on_failure, most) in
        [(failed(Failure::Unclear, 2), 700), (Reply::Rejected, 700), (failed(Failure::Unavailable, 1), 4_000)]
    {
        let seen = run_case(&Destination { fails_one_in: 10_000, on_failure, ..well() }, 30_000, 100);
        assert!(!seen.rejected.is_empty(), "{on_failure:?}");
        // It took a part of that to send the records at all.
        assert!(seen.longest_wait < Duration::from_millis(most), "{on_failure:?}: {:?}", seen.longest_wait);
    }
}

#[test]
fn a_limit_is_learnt_and_kept() {
    let mut dispatcher = Dispatcher::new(1);
    let now = Instant::now();
    let mut too_large = 0;
    for n in 0..40 {
        dispatcher.push(records((n * 100..n * 100 + 100).collect()));
        while let Some(piece) = dispatcher.next(now) {
            let is_too_large = piece.load.numbers.len() > 30;
            too_large += u32::from(is_too_large);
            dispatcher.answered(piece, if is_too_large { Reply::TooLarge } else { Reply::Accepted }, now, 0.5);
        }
    }
    assert!(dispatcher.is_empty() && too_large <= 3, "{too_large} pushes were too large");
    assert!(dispatcher.largest.is_some_and(|(bytes, _)| bytes <= 30 * RECORD_BYTES));
}

#[test]
fn streams_stay_in_order_while_others_pass() {
    let mut dispatcher = Dispatcher::new(4);
    let now = Instant::now();
    for numbers in [vec![0, 1], vec![5], vec![2], vec![10]] {
        dispatcher.push(records(numbers));
    }
    let (first, other) = (dispatcher.next(now).expect("the first"), dispatcher.next(now).expect("another stream"));
    assert_eq!((&first.load.numbers[..], &other.load.numbers[..]), (&[0, 1][..], &[2][..]));
    assert!(dispatcher.next(now).is_none(), "the rest is of the first one's stream");
    assert_eq!(dispatcher.answered(first, Reply::Accepted, now, 0.5), Settled::Accepted(records(vec![0, 1])));
    assert_eq!(dispatcher.next(now).map(|piece| piece.load.numbers), Some(vec![5]));
}
