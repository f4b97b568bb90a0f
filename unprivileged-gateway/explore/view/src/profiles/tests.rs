use super::tree::Tree;
use super::*;
use crate::View;
use api::ProfileResponse;
use ipc::stacks::UnwindEnd;
use pprof::{Limits, Location, ProfileHeader, Stack, Tables, build, period_ns};
use std::io::Write;
use std::time::Duration;

const T0_S: u64 = 1_700_000_000;
const SECOND_NS: u64 = 1_000_000_000;
const STRINGS: [&str; 7] = ["", "main", "work", "[truncated: gap]", "schedule", "handler", "/srv/app.py"];

fn locations() -> Vec<Location> {
    let location = |function, file, kind| Location { address: 1, mapping: 0, function, file, line: 0, kind };
    vec![
        location(1, 0, pprof::LocationKind::User),
        location(2, 0, pprof::LocationKind::User),
        location(3, 0, pprof::LocationKind::Truncated),
        location(4, 0, pprof::LocationKind::Kernel),
        location(5, 6, pprof::LocationKind::Python),
    ]
}

/// Builds a profile of 15 s from stacks of pid, count, unwind result and locations (leaf first).
fn record(at_s: u64, stacks: &[(u32, u64, UnwindEnd, &[u32])]) -> Vec<u8> {
    let header = ProfileHeader {
        off_cpu: false,
        time_ns: at_s * SECOND_NS,
        duration_ns: 15 * SECOND_NS,
        period_ns: period_ns(97).unwrap(),
        processes: vec![(7, "app"), (8, "helper")],
        closed_paths: Vec::new(),
    };
    let locations = locations();
    let tables = Tables { strings: &STRINGS, mappings: &[], locations: &locations };
    let stacks = stacks.iter().map(|(pid, count, end, locations)| Stack {
        pid: *pid,
        count: *count,
        end: *end as u32,
        locations,
    });
    let built = build(&header, tables, stacks, Limits::default()).unwrap().remove(0);
    let mut out = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    out.write_all(&built.pprof).unwrap();
    out.finish().unwrap()
}

fn intake_meta(at_s: u64, service: &str) -> IntakeMetadata {
    IntakeMetadata {
        received_at: (at_s + 15) * SECOND_NS,
        enrichment: vec![("service_name".into(), service.into()), ("container_id".into(), "abc".into())],
        ..IntakeMetadata::default()
    }
}

/// Returns a view with two services over one minute.
fn minute() -> View {
    let view = View::new(64 << 20, Duration::from_secs(900));
    for n in 0..4u64 {
        let at = T0_S + n * 15;
        let app: [(u32, u64, UnwindEnd, &[u32]); 3] = [
            (7, 97, UnwindEnd::Complete, &[1, 0]),
            (8, 10, UnwindEnd::Gap, &[3, 1, 2]),
            (7, 3, UnwindEnd::Complete, &[4, 0]),
        ];
        view.profiles(2 * n + 1, &intake_meta(at, "ebpf/app"), &record(at, &app)).unwrap();
        let other: [(u32, u64, UnwindEnd, &[u32]); 1] = [(9, 1, UnwindEnd::KernelOnly, &[3])];
        view.profiles(2 * n + 2, &intake_meta(at, "ebpf/kworker"), &record(at, &other)).unwrap();
    }
    view
}

#[test]
fn processes_are_grouped_by_service_with_the_time_they_used() {
    let view = minute();
    let all = view.processes(&ProfileQuery::default());
    assert_eq!((all.total_samples, all.period_ns, all.cut), (4 * 111, 10_309_278, 0));
    assert_eq!((all.covers.from_ms, all.covers.to_ms), (T0_S * 1000, (T0_S + 60) * 1000));
    let services: Vec<(&str, u64)> = all.groups.iter().map(|g| (&*g.service, g.samples)).collect();
    assert_eq!(services, [("ebpf/app", 440), ("ebpf/kworker", 4)]);
    let app = &all.groups[0];
    assert_eq!((&*app.comm, &*app.container), ("app", "abc"));
    assert!((app.cpu_ms - 440.0 * 10.309278).abs() < 1e-6);
    let rows: Vec<(u32, &str, u64)> = app.processes.iter().map(|p| (p.pid, &*p.comm, p.samples)).collect();
    assert_eq!(rows, [(7, "app", 400), (8, "helper", 40)]);
    assert_eq!((all.timeline.t0_ms, all.timeline.step_ms, all.timeline.cores.len()), (T0_S * 1000, 15_000, 4));
    assert_eq!(all.timeline.cores, [0.076; 4], "111 samples of 10.3 ms in 15 s");

    let last = ProfileQuery { from_ms: Some((T0_S + 45) * 1000), ..ProfileQuery::default() };
    assert_eq!(view.processes(&last).total_samples, 111);
    let none = ProfileQuery { to_ms: Some(T0_S * 1000), ..ProfileQuery::default() };
    assert_eq!(view.processes(&none).total_samples, 0);
}

/// Returns the parent's name, name, kind, self count and total of each node.
fn nodes(response: &ProfileResponse) -> Vec<(&str, &str, u64, u64, u64)> {
    let name = |i: u64| response.names[response.nodes[i as usize][1] as usize].as_str();
    let of = |(i, n): (usize, &[u64; 6])| (name(n[0]), name(i as u64), n[3], n[4], n[5]);
    response.nodes.iter().enumerate().map(of).collect()
}

#[test]
fn stacks_with_the_same_beginning_become_one_branch() {
    let view = minute();
    let app = ProfileQuery { service: "ebpf/app".into(), ..ProfileQuery::default() };
    let response = view.profile(&app).flame_graph();
    assert_eq!((response.samples, response.cut), (440, 0));
    assert_eq!(response.ends, [("complete".into(), 400), ("gap".into(), 40)].into());
    let expected = [
        ("", "", 0, 0, 440),
        ("", "main", 0, 0, 400),
        ("main", "work", 0, 388, 388),
        ("", "[truncated: gap]", 3, 0, 40),
        ("[truncated: gap]", "work", 0, 0, 40),
        ("work", "schedule", 1, 40, 40),
        ("main", "handler", 2, 12, 12),
    ];
    assert_eq!(nodes(&response), expected);
    let handler = response.nodes.last().unwrap();
    assert_eq!(response.files[handler[2] as usize], "/srv/app.py");
    let helper = view.profile(&ProfileQuery { pid: Some(8), ..ProfileQuery::default() }).flame_graph();
    assert_eq!((helper.samples, helper.ends), (40, [("gap".into(), 40)].into()));
    assert_eq!(
        view.profile(&ProfileQuery { service: "unknown".into(), ..app }).flame_graph().nodes.len(),
        1,
        "the graph should have only a root"
    );
}

#[test]
fn a_tree_that_is_too_large_loses_its_smallest_nodes_and_no_parent() {
    let raw = record(
        T0_S,
        &[
            (7, 50, UnwindEnd::Complete, &[1, 0]),
            (7, 9, UnwindEnd::Complete, &[4, 1, 0]),
            (7, 2, UnwindEnd::Gap, &[3, 2]),
        ],
    );
    let inflated = inflate(&raw).unwrap();
    let profile = pprof::read(&inflated).unwrap();
    for max_nodes in 1..8 {
        let mut tree = Tree::default();
        let steps = tree.steps(&profile, false);
        for s in &profile.samples {
            tree.add(&steps, s);
        }
        let drawn = tree.prune(max_nodes);
        assert_eq!(
            (drawn.samples, drawn.nodes.len(), drawn.cut),
            (61, max_nodes.min(6), 6usize.saturating_sub(max_nodes))
        );
        for (i, node) in drawn.nodes.iter().enumerate().skip(1) {
            assert!((node[0] as usize) < i, "a parent should precede its child");
            assert!(drawn.nodes[node[0] as usize][5] >= node[5]);
        }
    }
}

#[test]
fn old_windows_are_evicted_and_the_size_limit_holds() {
    let view = minute();
    view.expire((T0_S + 25 + 900) * SECOND_NS);
    let rest = view.processes(&ProfileQuery::default());
    assert_eq!(
        (rest.total_samples, rest.covers.from_ms),
        (3 * 111, (T0_S + 15) * 1000),
        "a window is received 15 s after it begins"
    );
    let small = View::new(8 << 10, Duration::from_secs(900));
    for n in 0..100u64 {
        let stacks: [(u32, u64, UnwindEnd, &[u32]); 1] = [(7, 5, UnwindEnd::Complete, &[1, 0])];
        small.profiles(n + 1, &intake_meta(T0_S + n, "s"), &record(T0_S + n, &stacks)).unwrap();
    }
    let stats = small.stats();
    let response = small.processes(&ProfileQuery::default());
    assert!(stats.bytes <= 8 << 10 && response.covers.evicted > 0);
    assert_eq!(response.total_samples + response.covers.evicted, 500);
    assert_eq!(small.profiles(100, &intake_meta(T0_S, "s"), b"again").unwrap(), 0, "the frame was already added");
}

#[test]
fn an_invalid_profile_is_skipped_and_reported() {
    let view = View::new(1 << 20, Duration::from_secs(900));
    assert!(view.profiles(1, &IntakeMetadata::default(), b"no gzip").is_err());
    let mut bomb = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    bomb.write_all(&vec![0; pprof::PROFILE_BYTES_MAX + 1]).unwrap();
    let error = view.profiles(2, &IntakeMetadata::default(), &bomb.finish().unwrap()).unwrap_err();
    assert!(error.to_string().contains("16 MiB"), "{error}");
    assert_eq!(view.stats().bytes, 0);
}

#[test]
fn processes_do_not_multiply_the_long_name_of_their_script() {
    let file = "x".repeat(100_000);
    let locations =
        [Location { address: 1, mapping: 0, function: 1, file: 2, line: 0, kind: pprof::LocationKind::Python }];
    let tables = Tables { strings: &["", "main", &file], mappings: &[], locations: &locations };
    let stacks = (1..=1_000).map(|pid| Stack { pid, count: 1, end: 0, locations: &[0] });
    let header = ProfileHeader { period_ns: 1, ..ProfileHeader::default() };
    let profile = build(&header, tables, stacks, Limits::default()).unwrap().remove(0).pprof;
    let window = Window::read(&IntakeMetadata::default(), &store::profiles::gzip(&profile).unwrap()).unwrap();
    assert_eq!(window.processes.len(), 1_000);
    assert!(window.bytes < 3 * profile.len(), "{} bytes for {}", window.bytes, profile.len());
}

#[tokio::test]
async fn a_search_sums_the_windows_of_all_nodes_once() {
    use crate::disk::{Order, ProfileSum, Records};
    use crate::tests::disk_nodes::{Frame, Node, all_pages, first_page};
    let nodes = [Node::retaining(), Node::retaining()];
    for (at_s, holders) in [(T0_S, &nodes[..]), (T0_S + 15, &nodes[1..]), (T0_S + 600, &nodes[..1])] {
        let raw = record(at_s, &[(7, 10, UnwindEnd::Complete, &[1, 0]), (8, 3, UnwindEnd::Complete, &[0])]);
        let frame =
            Frame { kind: model::envelope::FrameKind::Pprof, intake_meta: intake_meta(at_s, "shop"), raw, items: 1 };
        for node in holders {
            node.store(&frame);
        }
    }
    let range = (Some((T0_S + 10) * 1000), Some((T0_S + 60) * 1000));
    let query = ProfileQuery { service: "app".into(), from_ms: range.0, to_ms: range.1, ..ProfileQuery::default() };
    let search = Records::Windows { query: query.clone(), with_stacks: true };
    let (windows, _) = all_pages(&nodes, first_page(search, Order::Newest, 1)).await;
    let sum = || {
        let mut sum = ProfileSum::new(&query);
        for window in &windows {
            sum.add(window, true);
        }
        sum
    };
    assert_eq!(sum().profile().folded().unwrap(), b"main;work 20\n");
    let header = sum().profile().header;
    assert_eq!((header.time_ns, header.duration_ns), (T0_S * SECOND_NS, 30 * SECOND_NS));
    let processes = sum().processes();
    assert_eq!((processes.total_samples, &*processes.groups[0].comm, processes.timeline.cores.len()), (20, "app", 2));
}
