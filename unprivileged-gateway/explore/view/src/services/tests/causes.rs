//! Plays requests through systems of services, and checks where their errors and delays are said to begin.

use super::super::evidence::Outline;
use super::super::times::Columns;
use super::*;
use crate::grid::Grid;

/// The minute in which the faults begin.
const ONSET: u64 = 5;

/// A span that calls its children in turn. `db:`, `queue:` and `down:` name callees without spans of their own.
#[derive(Clone)]
struct Step {
    name: &'static str,
    children: Vec<Step>,
    /// From [`ONSET`] on, the step fails in each second that this divides.
    fails_every: Option<u64>,
    /// The step fails in all these seconds.
    fails_in: Vec<Range<u64>>,
    /// The step responds with a status of 4xx once in this many seconds, also before the onset.
    refuses_every: Option<u64>,
    extra_ms: u64,
    /// From the onset on, the step calls its children this many times.
    repeats: usize,
    /// Whether the caller succeeds although this step fails.
    is_optional: bool,
}

fn step<const N: usize>(name: &'static str, children: [Step; N]) -> Step {
    Step {
        name,
        children: children.into(),
        fails_every: None,
        fails_in: Vec::new(),
        refuses_every: None,
        extra_ms: 0,
        repeats: 1,
        is_optional: false,
    }
}

impl Step {
    fn failing(self, every: u64) -> Step {
        Step { fails_every: Some(every), ..self }
    }

    fn failing_in(self, seconds: Range<u64>) -> Step {
        Step { fails_in: [self.fails_in, vec![seconds]].concat(), ..self }
    }

    fn slow(self, extra_ms: u64) -> Step {
        Step { extra_ms, ..self }
    }

    fn node(&self) -> NodeName {
        let (kind, name) = match self.name.split_once(':') {
            Some(("db", name)) => (NodeKind::Database, name),
            Some(("queue", name)) => (NodeKind::Queue, name),
            Some((_, name)) => (NodeKind::Service, name),
            None => (NodeKind::Service, self.name),
        };
        NodeName { kind, name: name.to_owned() }
    }

    /// Plays the step from `world.now` on as a child of the span `parent`, and returns its outcome.
    fn play(&self, world: &mut World, parent: u64) -> Outcome {
        let is_incident = world.second >= ONSET * 60;
        let has_span = !self.name.contains(':') || self.name.starts_with("down:") && !is_incident;
        let name = self.node().name;
        let (id, start) = world.begin();
        world.now += 10 + if is_incident { self.extra_ms } else { 0 };
        let mut outcome = Outcome::Done;
        for child in self.children.iter().cycle().take(self.children.len() * if is_incident { self.repeats } else { 1 })
        {
            if self.node().kind == NodeKind::Queue {
                let now = world.now;
                child.play(world, parent);
                world.spans.last_mut().unwrap().is_consumer = true;
                world.now = now;
                continue;
            }
            let (call_id, call_start) = world.begin();
            let result = child.play(world, call_id);
            let kind = if child.node().kind == NodeKind::Service { NodeKind::External } else { child.node().kind };
            let is_client_error = result == Outcome::Refused;
            let call = Observation {
                is_client_error,
                ..seen(world.second, world.now - call_start, result == Outcome::Failed)
            };
            world.services.add_call(&name, Direction::Outgoing, child.node(), call);
            let callee = Some(NodeName { kind, ..child.node() });
            let span = world.outline(call_id, id, &name, call_start);
            world.spans.push(Outline { callee, has_failed: result != Outcome::Done, is_client_error, ..span });
            outcome = outcome.max(if child.is_optional { Outcome::Done } else { result });
        }
        let is_due = is_incident && self.fails_every.is_some_and(|every| world.second.is_multiple_of(every));
        if is_due || self.fails_in.iter().any(|seconds| seconds.contains(&world.second)) {
            outcome = Outcome::Failed;
        } else if self.refuses_every.is_some_and(|every| world.second % every == 1) {
            outcome = outcome.max(Outcome::Refused);
        }
        let has_failed = outcome == Outcome::Failed;
        if has_span {
            world.services.add_request(&name, "GET /", seen(world.second, world.now - start, has_failed));
            let span = world.outline(id, parent, &name, start);
            world.spans.push(Outline { route: Some("GET /".into()), has_failed, ..span });
        }
        outcome
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Done,
    /// The response has a status of 4xx.
    Refused,
    Failed,
}

#[derive(Default)]
struct World {
    services: Services,
    second: u64,
    /// The time within the current request, in milliseconds.
    now: u64,
    last_id: u64,
    trace_id: String,
    spans: Vec<Outline>,
    lacks_node: bool,
    /// The time between the starts of the requests of one second.
    apart_ms: u64,
}

impl World {
    /// Returns the ID and the start of a new span.
    fn begin(&mut self) -> (u64, u64) {
        self.last_id += 1;
        (self.last_id, self.now)
    }

    fn outline(&self, id: u64, parent: u64, service: &str, start: u64) -> Outline {
        let [start, end] = [start, self.now].map(|ms| ms * 1_000_000);
        Outline {
            trace_id: self.trace_id.clone(),
            id,
            parent,
            service: service.into(),
            start,
            end,
            ..Outline::default()
        }
    }

    /// Plays each request once in each second.
    fn play(&mut self, seconds: Range<u64>, requests: &[Step]) {
        for (second, (number, request)) in seconds.flat_map(|at| (0..).zip(requests).map(move |it| (at, it))) {
            self.second = second;
            self.now = second * 1000 + number * self.apart_ms;
            self.trace_id = self.last_id.to_string();
            request.play(self, 0);
        }
    }

    fn causes(&mut self, now_ms: u64) -> Vec<api::Cause> {
        super::incidents::incidents(&mut self.services, &self.spans, now_ms, self.lacks_node).causes
    }

    /// Returns the origin, the seconds and the requests of each incident of the last 15 minutes, with exact times.
    fn timeline(&mut self, now_s: u64) -> Vec<(String, Range<u64>, u64)> {
        self.timeline_of(Some(15), now_s)
    }

    fn timeline_of(&mut self, minutes: Option<u64>, now_s: u64) -> Vec<(String, Range<u64>, u64)> {
        let now_ms = now_s * 1000;
        self.services.periods.minutes = minutes;
        self.services.times.clear();
        for search in super::incidents::incidents(&mut self.services, &self.spans, now_ms, false).time_searches {
            let columns = |grid: Grid, has_failed| {
                let is_counted = |span: &&Outline| span.route.is_some() && span.has_failed == has_failed;
                let spans = self.spans.iter().filter(is_counted).filter(|span| span.service == search.suspect.service);
                let ends: Vec<_> = spans.filter_map(|span| (span.end / 1_000_000).checked_sub(grid.t0_ms)).collect();
                let count = |column| ends.iter().filter(|ms| *ms / grid.step_ms == column).count() as u64;
                Columns { grid, counts: (0..grid.columns as u64).map(count).collect() }
            };
            let [bad, good] = [true, false].map(|has_failed| search.grids(now_ms).map(|it| columns(it, has_failed)));
            self.services.times.push((search.clone(), search.times(&bad, &good)));
        }

        let seconds = |cause: &api::Cause| cause.since_ms.unwrap() / 1000..cause.until_ms.unwrap_or(now_ms) / 1000;
        let causes = self.causes(now_ms);
        let mut all: Vec<_> = causes.iter().map(|it| (it.origin.name.clone(), seconds(it), it.requests)).collect();
        all.sort_by_key(|(_, seconds, _)| seconds.start);
        all
    }
}

/// Checks the causes in each minute before the incident, and in each of its first 20.
#[track_caller]
fn check(requests: &[Step], expected: &[&str]) {
    check_in(World::default(), requests, expected);
}

#[track_caller]
fn check_in(mut world: World, requests: &[Step], expected: &[&str]) {
    for minute in 0..ONSET + 20 {
        // The spans of the last normal minute and of the two newest ones are stored.
        world.spans.retain(|span| [ONSET - 1, minute.saturating_sub(1)].contains(&(span.end / 1_000_000 / MINUTE_MS)));
        world.play(minute * 60..(minute + 1) * 60, requests);
        let causes = world.causes((minute + 1) * MINUTE_MS - 1);
        let texts: Vec<&str> = causes.iter().map(|cause| &*cause.text).collect();
        assert_eq!(texts, if minute < ONSET { &[] } else { expected }, "minute {minute}");
        assert!(causes.iter().all(|cause| cause.since_ms.map(|ms| ms / MINUTE_MS) == Some(ONSET)), "minute {minute}");
    }
}

#[test]
fn everyday_refusals_do_not_hide_the_cause() {
    let orders = Step { refuses_every: Some(25), ..step("orders", []) };
    check(&[step("front", [orders.clone()])], &[]);
    check(&[step("front", [orders.failing(8)])], &["front fails because orders fails"]);
}

#[test]
fn a_repeated_statement_is_a_delay_of_its_caller() {
    let catalog = Step { repeats: 30, ..step("catalog", [step("db:shop", [])]) };
    let expected = "front is slower because catalog calls the database shop 30 times in a request";
    check(&[step("front", [catalog])], &[expected]);
}

#[test]
fn a_delay_that_is_spread_over_all_calls_is_one_of_the_caller() {
    let front = step("front", ["db:a", "db:b", "db:c"].map(|name| step(name, []).slow(200)));
    check(&[front], &["front is slower because it stalls"]);
}

#[test]
fn the_short_stalls_of_a_busy_machine_are_no_cause() {
    check(&[step("front", ["db:a", "db:b", "db:c"].map(|name| step(name, []).slow(50)))], &[]);
}

#[test]
fn a_small_delay_is_no_cause_below_a_stalled_service() {
    let [a, b, c] = ["db:a", "db:b", "db:c"].map(|name| step(name, []).slow(200));
    let [below, elsewhere] = ["rooms", "search"].map(|name| step(name, []).slow(60));
    let expected = ["front is slower because it stalls", "search is slower, and the delay begins there"];
    check(&[step("front", [a, b, c, below]), elsewhere], &expected);
}

#[test]
fn everyday_failures_of_a_caller_do_not_join_two_incidents() {
    let pay = step("pay", []).failing_in(361..419).failing_in(661..719);
    let mut world = World::default();
    world.play(0..850, &[step("front", [pay]).failing(30)]);
    assert_eq!(world.timeline(850), [("pay".into(), 361..419, 58), ("pay".into(), 661..719, 58)]);
}

#[test]
fn a_recovery_that_is_shorter_than_a_period_divides_an_incident() {
    let timeline = |second_from_s| {
        let pay = step("pay", []).failing_in(360..400).failing_in(second_from_s..480);
        let mut world = World::default();
        world.play(0..700, &[step("front", [pay])]);
        world.timeline(700)
    };
    assert_eq!(timeline(455), [("pay".into(), 360..400, 40), ("pay".into(), 455..480, 25)]);
    assert_eq!(timeline(430), [("pay".into(), 360..480, 90)]);
}

#[test]
fn a_mark_of_the_caller_that_spans_two_of_the_origin_leaves_them_apart() {
    let pay = step("pay", []).failing_in(361..419).failing_in(601..659);
    let mut world = World::default();
    world.play(0..850, &[step("front", [pay]).failing(10)]);

    let of_pay: Vec<_> = world.timeline(850).into_iter().filter(|(origin, ..)| origin == "pay").collect();
    assert_eq!(of_pay, [("pay".into(), 361..419, 58), ("pay".into(), 601..659, 58)]);
}

#[test]
fn a_second_outage_that_goes_on_has_its_own_start_in_every_range() {
    let pay = step("pay", []).failing_in(361..419).failing_in(661..900);
    let mut world = World::default();
    world.play(0..745, &[step("front", [pay.failing(30)])]);

    let times = |all: Vec<(String, Range<u64>, u64)>| all.into_iter().map(|it| it.1).collect::<Vec<_>>();
    assert_eq!(times(world.timeline_of(None, 745)).as_slice(), std::slice::from_ref(&(660..745)));
    assert_eq!(times(world.timeline(745)), [360..421, 660..745]);
    let snapshot = world.services.snapshot(745_000);
    let figures = &snapshot.service("pay").unwrap().requests.figures;
    assert_eq!((figures.errors_since_ms, figures.errors_until_ms), (Some(660_000), None));
}

#[test]
fn an_outage_with_minutes_without_requests_is_one_incident() {
    let request = [step("front", [step("pay", []).failing_in(360..900)])];
    let mut world = World::default();
    world.play(0..360, &request);
    for second in [360, 480, 600, 720] {
        world.play(second..second + 6, &request);
    }
    let starts: Vec<_> = world.timeline(730).into_iter().map(|(origin, seconds, _)| (origin, seconds.start)).collect();
    assert_eq!(starts, [("pay".into(), 360)]);
}

/// Returns the origins of the causes, if three requests a second arrive `apart_ms` apart from the onset on.
fn origins_with_arrivals(apart_ms: u64, request: impl Fn() -> Step) -> Vec<String> {
    let requests = [request(), request(), request()];
    let mut world = World { apart_ms: 300, ..World::default() };
    world.play(0..300, &requests);
    world.apart_ms = apart_ms;
    world.play(300..410, &requests);
    world.causes(410_000).into_iter().map(|cause| cause.origin.name).collect()
}

#[test]
fn requests_that_wait_for_each_other_in_bursts_do_not_blame_their_database() {
    let request = || step("rooms", [step("db:hotel", []).slow(60)]);
    assert_eq!(origins_with_arrivals(300, request), ["hotel"]);
    assert_eq!(origins_with_arrivals(2, request), [""; 0]);
}

#[test]
fn bursts_do_not_hide_a_repeated_statement() {
    let request = || Step { repeats: 30, ..step("rooms", [step("db:hotel", [])]) };
    assert_eq!(origins_with_arrivals(2, request), ["rooms"]);
}

#[test]
fn a_short_fault_does_not_get_the_failures_of_a_long_one_before_it() {
    let request = step("front", [step("pay", []).failing_in(360..405), step("stock", []).failing_in(405..414)]);
    let mut world = World::default();
    world.play(0..440, &[request.clone(), request.clone(), request]);

    let causes = world.causes(440_000);
    let counts: Vec<_> = causes.iter().map(|cause| (&*cause.text, cause.requests)).collect();
    assert_eq!(counts[0], ("front fails because pay fails", 135), "{counts:?}");
    assert_eq!((&*causes[1].origin.name, causes[1].requests, causes.len()), ("stock", 27, 2), "{counts:?}");
}

#[test]
fn a_chain_leads_to_the_last_service_that_has_the_symptom() {
    let chain = |billing: Step| [step("front", [step("orders", [billing])])];
    let billing = step("billing", [step("db:ledger", [])]);
    check(&chain(billing.clone().failing(3)), &["front and orders fail because billing fails"]);
    check(&chain(billing.slow(500)), &["front and orders are slower because billing is slower"]);
    check(&[step("front", [step("orders", [])]).failing(3)], &["front fails, and the errors begin there"]);
    check(&[step("front", [step("orders", [])]).slow(500)], &["front is slower, and the delay begins there"]);
}

#[test]
fn a_caller_that_rolls_back_is_not_blamed() {
    let shop = step("shop", [step("pay", []).failing(3), step("stock", [])]);
    check(&[shop], &["shop fails because pay fails"]);
}

#[test]
fn nothing_begins_within_a_service_while_a_node_is_missing() {
    for front in [step("front", []).failing(3), step("front", []).slow(500)] {
        check_in(World { lacks_node: true, ..World::default() }, &[front], &[]);
    }
}

#[test]
#[ignore = "slow"]
fn a_fan_has_one_cause() {
    let out = step("front", [step("a", []), step("b", []).slow(400), step("c", [])]);
    check(&[out], &["front is slower because b is slower"]);
    let into = ["a", "b", "c", "d"].map(|name| step(name, [step("auth", []).failing(4)]));
    check(&[step("front", into)], &["front, a and 3 other services fail because auth fails"]);
}

#[test]
#[ignore = "slow"]
fn a_cycle_has_one_cause() {
    let callback = |inner: Step| [step("front", [step("a", [step("b", [inner])])])];
    check(&callback(step("a", []).failing(3)), &["front and b fail because a fails"]);
    check(&callback(step("a", [step("b", []).failing(3)])), &["front and a fail because b fails"]);
    check(&callback(step("a", [step("c", []).failing(3)])), &["front, a and b fail because c fails"]);
}

#[test]
fn a_failing_consumer_does_not_explain_its_producer_but_a_failing_queue_does() {
    let mailer = step("mailer", []).failing(3);
    let both = ["mailer fails, and the errors begin there", "orders fails, and the errors begin there"];
    check(&[step("orders", [step("queue:mail", [mailer.clone()])])], &both[..1]);
    check(&[step("orders", [step("queue:mail", [mailer])]).failing(3)], &both);
    let broken = step("queue:mail", []).failing(2);
    check(&[step("orders", [broken])], &["orders fails because calls to the queue mail fail"]);
}

#[test]
#[ignore = "slow"]
fn a_slow_database_is_the_cause_even_if_one_statement_in_thirty_is_slow() {
    let database = || step("db:shop", []);
    let shared = step("front", [step("orders", [database().slow(900)]), step("stock", [database().slow(900)])]);
    check(&[shared], &["front, orders and stock are slower because calls to the database shop are slower"]);
    let mut orders = step("orders", [database().slow(2000)]);
    orders.children.extend(std::iter::repeat_n(database(), 29));
    check(&[step("front", [orders])], &["front and orders are slower because calls to the database shop are slower"]);
}

#[test]
fn two_simultaneous_causes_are_both_named() {
    let orders = step("orders", [step("billing", []).failing(3)]);
    let catalog = step("catalog", [step("db:redis", []).slow(700)]);
    let expected = [
        "front fails because search fails",
        "front and orders fail because billing fails",
        "front and catalog are slower because calls to the database redis are slower",
    ];
    check(
        &[step("front", [orders]), step("front", [catalog]), step("front", [step("search", []).failing(2)])],
        &expected,
    );
}

#[test]
fn a_service_with_more_errors_than_its_callee_explains_is_a_cause_too() {
    let billing = step("orders", [step("billing", []).failing(2)]);
    let own = step("orders", []).failing(1);
    check(&[billing, own], &["orders fails, and the errors begin there", "orders fails because billing fails"]);
}

#[test]
fn a_tolerated_failure_affects_nobody() {
    let optional = Step { is_optional: true, ..step("ads", []).failing(2) };
    check(&[step("front", [optional])], &["ads fails, and the errors begin there"]);
}

#[test]
fn a_callee_that_is_down_is_the_cause() {
    let system = step("front", [step("orders", [step("down:billing", []).failing(1)])]);
    check(&[system], &["front and orders fail because calls to billing fail"]);
}
