//! Plays requests through systems of services, and checks where their errors and delays are said to begin.

use super::*;

/// The minute in which the faults begin.
const ONSET: u64 = 5;

/// A span that calls its children in turn. `db:`, `queue:` and `down:` name callees without spans of their own.
#[derive(Clone)]
struct Step {
    name: &'static str,
    children: Vec<Step>,
    /// From [`ONSET`] on, the step fails in each second that this divides.
    fails_every: Option<u64>,
    extra_ms: u64,
    /// Whether the caller succeeds although this step fails.
    is_optional: bool,
}

fn step<const N: usize>(name: &'static str, children: [Step; N]) -> Step {
    Step { name, children: children.into(), fails_every: None, extra_ms: 0, is_optional: false }
}

impl Step {
    fn failing(self, every: u64) -> Step {
        Step { fails_every: Some(every), ..self }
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

    /// Returns the duration in milliseconds, and whether the step has failed.
    fn play(&self, services: &mut Services, second: u64) -> (u64, bool) {
        let is_incident = second >= ONSET * 60;
        let mut ms = 10 + if is_incident { self.extra_ms } else { 0 };
        let mut has_failed = is_incident && self.fails_every.is_some_and(|every| second.is_multiple_of(every));
        for child in &self.children {
            let (child_ms, has_child_failed) = child.play(services, second);
            let call = seen(second, child_ms, has_child_failed);
            if self.node().kind == NodeKind::Queue {
                services.add_call(child.name, Direction::Consumed, self.node(), call);
            } else {
                services.add_call(self.name, Direction::Outgoing, child.node(), call);
                ms += child_ms;
                has_failed = has_failed || has_child_failed && !child.is_optional;
            }
        }
        if !self.name.contains(':') || self.name.starts_with("down:") && !is_incident {
            services.add_request(&self.node().name, "GET /", seen(second, ms, has_failed));
        }
        (ms, has_failed)
    }
}

/// Checks the causes in each minute before the incident, and in each of its first 40.
#[track_caller]
fn check(requests: &[Step], expected: &[&str]) {
    let mut services = Services::default();
    for minute in 0..ONSET + 40 {
        for (second, request) in (minute * 60..(minute + 1) * 60).flat_map(|at| requests.iter().map(move |r| (at, r))) {
            request.play(&mut services, second);
        }
        let causes = services.snapshot((minute + 1) * MINUTE_MS - 1).causes();
        let texts: Vec<&str> = causes.iter().map(|cause| &*cause.text).collect();
        assert_eq!(texts, if minute < ONSET { &[] } else { expected }, "minute {minute}");
        assert!(causes.iter().all(|cause| cause.since_ms.map(|ms| ms / MINUTE_MS) == Some(ONSET)), "minute {minute}");
    }
}

#[test]
fn a_chain_leads_to_the_last_service_that_has_the_symptom() {
    let chain = |billing: Step| [step("front", [step("orders", [billing])])];
    let billing = step("billing", [step("db:ledger", [])]);
    check(&chain(billing.clone().failing(3)), &["front and orders fail because billing does"]);
    check(&chain(billing.slow(500)), &["front and orders are slower because billing is"]);
    check(&[step("front", [step("orders", [])]).failing(3)], &["front fails, and the errors begin there"]);
    check(&[step("front", [step("orders", [])]).slow(500)], &["front is slower, and the delay begins there"]);
}

#[test]
fn a_fan_has_one_cause() {
    let out = step("front", [step("a", []), step("b", []).slow(400), step("c", [])]);
    check(&[out], &["front is slower because b is"]);
    let into = ["a", "b", "c", "d"].map(|name| step(name, [step("auth", []).failing(4)]));
    check(&[step("front", into)], &["front, a and 3 other services fail because auth does"]);
}

#[test]
fn a_cycle_has_one_cause() {
    let callback = |inner: Step| [step("front", [step("a", [step("b", [inner])])])];
    check(&callback(step("a", []).failing(3)), &["b and front fail because a does"]);
    check(&callback(step("a", [step("b", []).failing(3)])), &["front and a fail because b does"]);
    check(&callback(step("a", [step("c", []).failing(3)])), &["b, front and a fail because c does"]);
}

#[test]
fn a_failing_consumer_does_not_explain_its_producer_but_a_failing_queue_does() {
    let mailer = step("mailer", []).failing(3);
    let both = ["mailer fails, and the errors begin there", "orders fails, and the errors begin there"];
    check(&[step("orders", [step("queue:mail", [mailer.clone()])])], &both[..1]);
    check(&[step("orders", [step("queue:mail", [mailer])]).failing(3)], &both);
    let broken = step("queue:mail", []).failing(2);
    check(&[step("orders", [broken])], &["orders fails because calls to the queue mail do"]);
}

#[test]
fn a_slow_database_is_the_cause_even_if_one_statement_in_thirty_is_slow() {
    let database = || step("db:shop", []);
    let shared = step("front", [step("orders", [database().slow(900)]), step("stock", [database().slow(900)])]);
    check(&[shared], &["front, orders and stock are slower because calls to the database shop are"]);
    let mut orders = step("orders", [database().slow(2000)]);
    orders.children.extend(std::iter::repeat_n(database(), 29));
    check(&[step("front", [orders])], &["front and orders are slower because calls to the database shop are"]);
}

#[test]
fn two_simultaneous_causes_are_both_named() {
    let orders = step("orders", [step("billing", []).failing(3)]);
    let catalog = step("catalog", [step("db:redis", []).slow(700)]);
    let expected = [
        "front and orders fail because billing does",
        "front fails because search does",
        "front and catalog are slower because calls to the database redis are",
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
    check(&[billing, own], &["orders fails because billing does", "orders fails, and the errors begin there"]);
}

#[test]
fn a_tolerated_failure_affects_nobody() {
    let optional = Step { is_optional: true, ..step("ads", []).failing(2) };
    check(&[step("front", [optional])], &["ads fails, and the errors begin there"]);
}

#[test]
fn a_callee_that_is_down_is_the_cause() {
    let system = step("front", [step("orders", [step("down:billing", []).failing(1)])]);
    check(&[system], &["front and orders fail because calls to billing do"]);
}
