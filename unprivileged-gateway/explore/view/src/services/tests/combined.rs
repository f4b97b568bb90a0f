//! Tests that the services of several nodes add up to what one node would show.

use super::super::combined::ServiceCounts;
use super::*;
use model::signal::Signal;
use serde_json::Value;

fn combine(nodes: &[Services], forwarded: &[Signal]) -> ServiceCounts {
    let mut sum = ServiceCounts::of(&nodes[0], None);
    for node in &nodes[1..] {
        let received = ServiceCounts::decode(&ServiceCounts::of(node, None).encode()).expect("the counts decode");
        sum.merge(received, |signal| forwarded.contains(&signal));
    }
    sum
}

fn json(value: &impl serde::Serialize) -> Value {
    serde_json::to_value(value).expect("the value has a JSON form")
}

/// For ten minutes `front` calls `billing`, which fails from the ninth on. `node` chooses who receives each service's
/// spans of each second.
fn incident(count: usize, node: impl Fn(&str, u64) -> usize) -> Vec<Services> {
    let mut nodes: Vec<Services> = (0..count).map(|_| Services::default()).collect();
    for second in 0..600 {
        // The slow requests of the last minutes all go to one node, so an average of the nodes' p95 would be wrong.
        let ms = if second >= 480 && second % 6 == 0 { 15 } else { 10 };
        let request = seen(second, ms, second >= 480);
        let front = node("front", second);
        let billing = node("billing", second);
        nodes[front].add_request("front", "GET /", request);
        nodes[front].add_lines("front", second * 1000, [(second * 1000, "info")].into_iter(), true);
        let kind = if count == 1 { NodeKind::Service } else { NodeKind::External };
        nodes[front].add_call("front", Direction::Outgoing, NodeName { kind, name: "billing".into() }, request);
        nodes[billing].add_request("billing", "POST /pay", request);
        for node in &mut nodes {
            node.expire(second * 1000);
        }
    }
    nodes
}

#[test]
fn three_nodes_show_the_figures_that_one_would() {
    let now_ms = 599_000;
    let mut one = incident(1, |_, _| 0).remove(0);
    let list = one.snapshot(now_ms).list(&Evidence::default(), |_| false);
    let map = one.snapshot(now_ms).map(&Evidence::default(), |_| false);
    assert!(list.services.iter().all(|row| row.change == ServiceChange::MoreErrors));
    let by_turns: fn(&str, u64) -> usize = |_, second| second as usize % 3;
    for node in [by_turns, |service, second| if service == "front" { second as usize % 2 } else { 2 }] {
        let nodes = incident(3, node);
        let combined = combine(&nodes, &[]).list(now_ms, &Evidence::default());
        assert_eq!(json(&combined), json(&list));
        assert_eq!(json(&combine(&nodes, &[]).map(now_ms, &Evidence::default())), json(&map));
    }
}

#[test]
fn a_forwarded_signal_is_not_added() {
    let nodes = [incident(1, |_, _| 0).remove(0), incident(1, |_, _| 0).remove(0)];
    let rates = |forwarded: &[Signal]| {
        let row = combine(&nodes, forwarded)
            .page("front", "", 599_999, &Evidence::default())
            .expect("the service is known")
            .summary;
        (row.requests_per_s.round(), row.lines_per_s.round())
    };
    assert_eq!([rates(&[]), rates(&[Signal::Logs]), rates(&[Signal::Traces])], [(2.0, 2.0), (2.0, 1.0), (1.0, 2.0)]);
}

#[test]
fn a_node_that_is_always_slower_is_no_slowdown_and_a_new_node_does_not_hide_one() {
    let change = |nodes: &[Services]| combine(nodes, &[]).list(599_000, &Evidence::default()).services[0].change;
    let node = |minutes: Range<u64>, before: u64, after: u64| {
        let mut services = Services::default();
        serve(&mut services, "orders", minutes, |second| (if second < 300 { before } else { after }, false));
        services
    };
    assert_eq!(change(&[node(0..10, 10, 10), node(0..10, 100, 100)]), ServiceChange::None);
    assert_eq!(change(&[node(0..10, 100, 100), node(0..10, 10, 10)]), ServiceChange::None);
    assert_eq!(change(&[node(0..10, 10, 100), node(5..10, 0, 100)]), ServiceChange::Slower);
    assert_eq!(change(&[node(5..10, 0, 100), node(0..10, 10, 100)]), ServiceChange::Slower);
}

#[test]
fn the_sum_has_the_limits_of_one_node() {
    let node = |node: usize| {
        let mut services = Services::default();
        for n in 0..SERVICES_MAX {
            services.add_request(&format!("s{}", n * node), "GET /", seen(0, 1, false));
        }
        for n in 0..ROUTES_MAX {
            services.add_request("s0", &format!("{node}/{n}"), seen(0, 1, false));
        }
        services
    };
    let nodes = [node(1), node(7)];
    let list = combine(&nodes, &[]).list(0, &Evidence::default());
    assert!(list.is_cut && list.services.len() == SERVICES_MAX);
    assert_eq!(
        combine(&nodes, &[]).page("s0", "", 0, &Evidence::default()).expect("the service is known").routes.len(),
        ROUTES_MAX + 1
    );
}

#[test]
fn a_change_of_the_encoding_needs_a_new_version() {
    let encoded = ServiceCounts::of(&incident(1, |_, _| 0)[0], None).encode();
    assert_eq!((crate::COUNTS_VERSION, xxhash_rust::xxh3::xxh3_64(&encoded)), ("3", 7_807_019_178_451_935_507));
}
