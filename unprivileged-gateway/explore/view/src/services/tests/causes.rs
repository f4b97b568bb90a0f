//! Plays requests through systems of services, and checks the headlines and lines of their incidents.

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
    is_parallel: bool,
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
        is_parallel: false,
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
        let calls_from = world.now;
        for child in self.children.iter().cycle().take(self.children.len() * if is_incident { self.repeats } else { 1 })
        {
            if self.node().kind == NodeKind::Queue {
                let now = world.now;
                child.play(world, parent);
                world.spans.last_mut().unwrap().is_consumer = true;
                world.now = now;
                continue;
            }
            if self.is_parallel {
                world.now = calls_from;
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
        for (second, request) in seconds.flat_map(|at| requests.iter().map(move |it| (at, it))) {
            self.second = second;
            self.now = second * 1000;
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

/// Returns the headline, and what the first line is about.
fn summary(cause: &api::Cause) -> String {
    format!("{}: {:?} {}", cause.text, cause.lines[0].kind, cause.origin.name)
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
        let texts: Vec<String> = causes.iter().map(summary).collect();
        // A small share of bad requests may be a burst, until it has lasted for some minutes.
        let is_early = (ONSET..ONSET + 2).contains(&minute) && texts.iter().all(|text| expected.contains(&&**text));
        assert!(is_early || texts == if minute < ONSET { &[] } else { expected }, "minute {minute}: {texts:?}");
        assert!(causes.iter().all(|cause| cause.since_ms.map(|ms| ms / MINUTE_MS) == Some(ONSET)), "minute {minute}");
    }
}

#[test]
fn everyday_refusals_do_not_hide_the_cause() {
    let orders = Step { refuses_every: Some(25), ..step("orders", []) };
    check(&[step("front", [orders.clone()])], &[]);
    check(&[step("front", [orders.failing(8)])], &["front and orders fail: Failure orders"]);
}

#[test]
fn a_repeated_statement_is_a_delay_of_its_caller() {
    let catalog = Step { repeats: 30, ..step("catalog", [step("db:shop", [])]) };
    let expected = "front and catalog are slower: CallCount catalog";
    check(&[step("front", [catalog])], &[expected]);
}

/// Returns the lines of the first incident, two minutes after the onset. `after` replaces the requests from then on.
fn lines(before: &[Step], after: &[Step]) -> Vec<String> {
    let mut world = World::default();
    world.play(0..300, before);
    world.play(300..420, after);
    world.causes(419_999).remove(0).differences
}

#[test]
fn each_slower_call_has_its_own_line() {
    let front = [step("front", [step("db:a", []).slow(100), step("db:b", []).slow(300), step("db:c", [])])];
    let expected = [
        "a call from GET / of front to the database b takes 310 ms, normally 10 ms",
        "a call from GET / of front to the database a takes 110 ms, normally 10 ms",
    ];
    assert_eq!(lines(&front, &front), expected);
}

#[test]
fn calls_that_are_no_longer_parallel_do_not_blame_their_callee() {
    let web = step("web", [(); 6].map(|()| step("catalog", [])));
    let parallel = Step { is_parallel: true, ..web.clone() };
    assert_eq!(lines(&[parallel], &[web]), ["the number of parallel calls from GET / of web is 1, normally 6"]);
}

#[test]
fn calls_that_are_new_or_gone_are_listed() {
    let orders = [step("orders", [step("pricing", [])])];
    let gone = lines(&orders, &[step("orders", []).failing(1)]);
    assert_eq!(gone[1], "the number of calls from GET / of orders to pricing is 0, normally 1");
    let new = lines(&orders, &[step("orders", [step("pricing", []), step("db:audit", []).slow(200)])]);
    assert_eq!(new, ["the number of calls from GET / of orders to the database audit is 1, normally 0"]);
}

#[test]
fn more_traffic_is_listed() {
    let catalog = vec![step("catalog", []).slow(200); 4];
    assert_eq!(lines(&catalog[..1], &catalog)[1], "GET / of catalog gets 4 requests a second, normally 1");
}

/// Returns the headlines that the list of services has, the services of the gauge, and the headlines on a page.
fn listed(request: Step, page: &str) -> [Vec<String>; 3] {
    let mut world = World::default();
    world.play(0..480, &[request]);
    let snapshot = world.services.snapshot(479_999);
    let evidence = super::incidents::evidence(&snapshot, &world.spans);

    let texts = |causes: Vec<api::Cause>| causes.into_iter().map(|cause| cause.text).collect::<Vec<_>>();
    let list = snapshot.list(&evidence, |_| false);
    assert_eq!(snapshot.map(&evidence, |_| false).causes.len(), list.causes.len());
    let gauge = snapshot.open_incidents().into_iter().map(|(service, _)| service).collect();
    let page = snapshot.page(page, "", &evidence, |_| false).unwrap();
    assert!(page.causes.iter().all(|cause| cause.is_internal == list.causes.is_empty()));
    [texts(list.causes), gauge, texts(page.causes)]
}

#[test]
fn a_change_that_no_request_at_the_entry_feels_is_listed_only_on_its_page() {
    let only_on_page = |text: &str| [vec![], vec![], vec![text.to_owned()]];
    let ads = Step { is_optional: true, ..step("ads", []).failing(2) };
    assert_eq!(listed(step("front", [ads]), "ads"), only_on_page("ads fails"));

    let front = |extra_ms| {
        let mut front = step("front", [step("db:cache", []).slow(extra_ms)]);
        front.children.extend(vec![step("db:shop", []); 20]);
        front
    };
    let text = "calls from front to the database cache are slower";
    assert_eq!(listed(front(30), "front"), only_on_page(text));
    assert_eq!(listed(front(120), "front"), [[text], ["front"], [text]]);
}

/// Returns the services with an open incident after eight minutes.
fn open_incidents(world: &mut World) -> Vec<String> {
    world.services.snapshot(479_999).open_incidents().into_iter().map(|(service, _)| service).collect()
}

#[test]
fn requests_from_outside_to_a_mostly_internal_service_count() {
    let mut requests = vec![step("front", [step("api", [])]); 9];
    requests.push(step("api", []).failing(1));
    let mut world = World::default();
    world.play(0..480, &requests);
    assert_eq!(open_incidents(&mut world), ["api"]);
}

#[test]
fn the_usual_failures_of_the_entry_make_no_incident_of_a_tolerated_failure() {
    let ads = Step { is_optional: true, ..step("ads", []).failing(4) };
    let steady = (0..480).step_by(4).fold(step("front", []), |front, second| front.failing_in(second..second + 1));
    let mut world = World::default();
    world.play(0..480, &[step("front", [ads]), steady]);
    assert_eq!(open_incidents(&mut world), [""; 0]);
}

#[test]
fn a_burst_of_some_seconds_is_no_incident_and_an_outage_is_one() {
    let listed = |seconds| listed(step("front", [step("pay", []).failing_in(seconds)]), "pay");
    assert_eq!(listed(445..453), [[""; 0]; 3]);
    assert_eq!(listed(445..475)[0], ["front and pay fail"]);
}

#[test]
fn a_steady_slow_tail_is_no_incident() {
    for seed in 0..4 {
        let (mut world, mut random) = (World::default(), fastrand::Rng::with_seed(seed));
        for second in 300..1_200 {
            let requests = [(); 4].map(|()| {
                let callee = step(["a", "b", "c", "d", "e"][random.usize(..5)], []);
                step("front", [callee.slow(if random.u8(..20) == 0 { 220 } else { 0 })])
            });
            world.play(second..second + 1, &requests);
            if second % 60 == 30 {
                let said = super::incidents::false_incident(&mut world.services, &world.spans, second * 1000 + 999);
                assert_eq!(said, None, "seed {seed}, second {second}");
            }
        }
    }
}

#[test]
fn a_caller_that_fails_without_calling_is_part_of_the_incident_of_its_callee() {
    let database = step("db:ledger", []);
    for (billing, cause) in [
        (step("billing", []).failing(1), "GET / of billing fails"),
        (step("billing", [database.failing(1)]), "calls from GET / of billing to the database ledger fail"),
        (step("down:billing", []).failing(1), "calls from orders to billing fail"),
    ] {
        let calling = [step("front", [step("orders", [billing])])];
        let refusing = [step("front", [step("orders", []).failing(1)])];
        let mut world = World::default();
        for second in 0..480 {
            world.play(second..second + 1, if second < 305 || second % 8 == 0 { &calling } else { &refusing });
        }

        let incidents = super::incidents::incidents(&mut world.services, &world.spans, 479_999, false);
        let lines: Vec<_> = incidents.causes.iter().chain(&incidents.unexplained).map(|it| &it.differences).collect();
        assert_eq!(lines.len(), 1, "{lines:?}");
        assert_eq!(lines[0][0], "100 % of the calls from orders to billing fail, normally 0 %");
        assert!(lines[0].iter().take(3).any(|line| line.contains(cause)), "{lines:?}");
    }
}

#[test]
fn calls_that_only_touch_each_other_are_not_parallel() {
    let request = [step("web", [(); 8].map(|()| step("db:shop", []).slow(15)))];
    let mut world = World::default();
    world.play(0..300, &request);
    // The rounded end of each call is after the start of the next.
    for span in world.spans.iter_mut().filter(|span| span.callee.is_some()) {
        span.end += 500;
    }
    world.play(300..420, &request);
    let lines = world.causes(419_999).remove(0).differences;
    assert_eq!(lines, ["a call from GET / of web to the database shop takes 25 ms, normally 10 ms"]);
}

#[test]
fn a_callee_is_not_named_while_the_traces_of_its_caller_are_being_read() {
    let mut world = World::default();
    world.play(0..300, &[step("web", [step("db:shop", [])])]);
    world.play(300..420, &[step("web", [step("db:shop", []).slow(400)])]);

    let snapshot = world.services.snapshot(419_999);
    let pending = super::super::causes::find(&snapshot, &Evidence::default().reused_for(snapshot.suspects()));
    assert!(pending.causes.is_empty());
    assert_eq!(pending.unexplained[0].text, "web is slower");

    // If no trace is stored, the figures of the call are all that is known.
    world.spans.clear();
    assert_eq!(world.causes(419_999)[0].origin.name, "shop");
}

#[test]
fn incidents_that_follow_each_other_keep_their_own_lines() {
    let databases = ["db:a", "db:b", "db:c"];
    let request = |slow: &str| {
        [step("web", [step("orders", databases.map(|it| step(it, []).slow(if it == slow { 400 } else { 0 })))])]
    };
    let mut world = World::default();
    world.play(0..300, &request(""));
    for (slow, from) in databases.into_iter().zip([300, 540, 780]) {
        world.play(from..from + 120, &request(slow));
        world.play(from + 120..from + 240, &request(""));
    }

    world.services.periods.minutes = Some(15);
    let mut causes = world.causes(1_019_999);
    causes.sort_by_key(|cause| cause.since_ms);
    let expected = ["a", "b", "c"]
        .map(|it| [format!("a call from GET / of orders to the database {it} takes 410 ms, normally 10 ms")]);
    assert_eq!(Vec::from_iter(causes.into_iter().map(|cause| cause.differences)), expected);
}

#[test]
fn the_gauge_has_the_services_of_an_incident_until_it_ends() {
    let request = [step("front", [step("stock", []), step("pay", []).failing_in(300..480)])];
    let mut world = World::default();
    for (seconds, expected) in
        [(0..300, vec![]), (300..450, vec![("front".into(), 1), ("pay".into(), 1)]), (450..630, vec![])]
    {
        world.play(seconds.clone(), &request);
        assert_eq!(world.services.snapshot(seconds.end * 1000).open_incidents(), expected);
    }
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

#[test]
fn a_short_fault_does_not_get_the_failures_of_a_long_one_before_it() {
    let request = step("front", [step("pay", []).failing_in(360..405), step("stock", []).failing_in(405..432)]);
    let mut world = World::default();
    world.play(0..460, &[request.clone(), request.clone(), request]);

    let causes = world.causes(460_000);
    let counts: Vec<_> = causes.iter().map(|cause| (&*cause.origin.name, cause.requests)).collect();
    assert_eq!(counts[0], ("pay", 135), "{counts:?}");
    assert_eq!((&*causes[1].origin.name, causes[1].requests, causes.len()), ("stock", 81, 2), "{counts:?}");
}

#[test]
fn a_chain_leads_to_the_last_service_that_has_the_symptom() {
    let chain = |billing: Step| [step("front", [step("orders", [billing])])];
    let billing = step("billing", [step("db:ledger", [])]);
    check(&chain(billing.clone().failing(3)), &["front, orders and billing fail: Failure billing"]);
    check(&chain(billing.slow(500)), &["front, orders and billing are slower: OwnTime billing"]);
    check(&[step("front", [step("orders", [])]).failing(3)], &["front fails: Failure front"]);
    check(&[step("front", [step("orders", [])]).slow(500)], &["front is slower: OwnTime front"]);
}

#[test]
fn a_caller_that_rolls_back_is_not_blamed() {
    let shop = step("shop", [step("pay", []).failing(3), step("stock", [])]);
    check(&[shop], &["shop and pay fail: Failure pay"]);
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
    check(&[out], &["front and b are slower: OwnTime b"]);
    let into = ["a", "b", "c", "d"].map(|name| step(name, [step("auth", []).failing(4)]));
    check(&[step("front", into)], &["front, a and 4 other services fail: Failure auth"]);
}

#[test]
#[ignore = "slow"]
fn a_cycle_has_one_cause() {
    let callback = |inner: Step| [step("front", [step("a", [step("b", [inner])])])];
    check(&callback(step("a", []).failing(3)), &["front, a and b fail: Failure a"]);
    check(&callback(step("a", [step("b", []).failing(3)])), &["front, a and b fail: Failure b"]);
    check(&callback(step("a", [step("c", []).failing(3)])), &["front, a and 2 other services fail: Failure c"]);
}

#[test]
fn a_failing_consumer_does_not_explain_its_producer_but_a_failing_queue_does() {
    let mailer = step("mailer", []).failing(3);
    let both = ["mailer fails: Failure mailer", "orders fails: Failure orders"];
    check(&[step("orders", [step("queue:mail", [mailer.clone()])])], &both[..1]);
    check(&[step("orders", [step("queue:mail", [mailer])]).failing(3)], &both);
    let broken = step("queue:mail", []).failing(2);
    check(&[step("orders", [broken])], &["orders fails: FailedCalls mail"]);
}

#[test]
#[ignore = "slow"]
fn a_slow_database_is_the_cause_even_if_one_statement_in_thirty_is_slow() {
    let database = || step("db:shop", []);
    let shared = step("front", [step("orders", [database().slow(900)]), step("stock", [database().slow(900)])]);
    check(&[shared], &["front, orders and stock are slower: CallTime shop"]);
    let mut orders = step("orders", [database().slow(2000)]);
    orders.children.extend(std::iter::repeat_n(database(), 29));
    check(&[step("front", [orders])], &["front and orders are slower: CallTime shop"]);
}

#[test]
fn two_simultaneous_causes_are_both_named() {
    // `front` joins the incident that has most of its failures.
    let orders = step("orders", [step("billing", []).failing(10)]);
    let catalog = step("catalog", [step("db:redis", []).slow(700)]);
    let expected = [
        "front and search fail: Failure search",
        "orders and billing fail: Failure billing",
        "front and catalog are slower: CallTime redis",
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
    check(&[billing, own], &["orders fails: Failure orders", "billing fails: Failure billing"]);
}

#[test]
fn a_callee_that_is_down_is_the_cause() {
    let system = step("front", [step("orders", [step("down:billing", []).failing(1)])]);
    check(&[system], &["front and orders fail: FailedCalls billing"]);
}
