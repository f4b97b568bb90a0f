//! Tests that a process's time is counted once in every sum, and that a profile explains what it lacks.

use super::transfer::{ProfileSum, ShownWindow};
use super::*;
use crate::View;
use api::{ProfileResponse, ProfileSource};
use ipc::stacks::UnwindEnd;
use model::envelope::FrameKind;
use pprof::{ClosedPath, Limits, Location, Mapping, ProfileHeader, Stack, Tables};
use std::time::Duration;
use store::frame_codec::DecodedFrame;

const SECOND_NS: u64 = 1_000_000_000;
const T0_S: u64 = 1_700_000_000;
const PRICER: &str = "namespace=shop pod=pricer-1 container=main";
const TARGET: &str = "http://10.0.0.7:6060/debug/pprof/profile";

/// A frame is a function and its mapped file.
type TestStack<'a> = (u64, UnwindEnd, &'a [(&'a str, &'a str)]);

/// Returns a window of 10 s at 100 Hz. Its stacks begin with the leaf.
fn window_of(at_s: u64, peer: &str, labels: &str, stacks: &[TestStack<'_>]) -> DecodedFrame {
    let pid = u32::from(peer == "probe");
    let mut strings = vec![""];
    let (mut mappings, mut locations, mut indices) = (Vec::new(), Vec::new(), Vec::new());
    for (_, _, frames) in stacks {
        indices.push((locations.len() as u32..).take(frames.len()).collect::<Vec<_>>());
        for (function, file) in *frames {
            strings.extend([function, file]);
            let (function, file) = (strings.len() as u32 - 2, strings.len() as u32 - 1);
            mappings.push(Mapping { file, ..Mapping::default() });
            let mapping = mappings.len() as u32;
            locations.push(Location { address: 0, mapping, function, file: 0, line: 0, kind: LocationKind::User });
        }
    }

    let header = ProfileHeader {
        time_ns: (T0_S + at_s) * SECOND_NS,
        duration_ns: 10 * SECOND_NS,
        period_ns: SECOND_NS / 100,
        off_cpu: false,
        processes: vec![(1, "pricer")],
        closed_paths: vec![ClosedPath { path: "/root", remedy: "Open it." }],
    };
    let stacks = stacks.iter().zip(&indices);
    let stacks = stacks.map(|((count, end, _), locations)| Stack { pid, count: *count, end: *end as u32, locations });
    let tables = Tables { strings: &strings, mappings: &mappings, locations: &locations };
    let built = pprof::build(&header, tables, stacks, Limits::default()).unwrap().remove(0);

    let pairs = labels.split(' ').filter_map(|pair| pair.split_once('='));
    let intake_meta = IntakeMetadata {
        received_at: header.time_ns,
        peer: peer.into(),
        source: if peer.starts_with("http") { "pull" } else { "" }.into(),
        enrichment: pairs.map(|(name, value)| (name.into(), value.into())).collect(),
        ..IntakeMetadata::default()
    };
    DecodedFrame { kind: FrameKind::Pprof, intake_meta, raw: store::profiles::gzip(&built.pprof).unwrap().into() }
}

/// Returns a window in which one core is busy, in 1,000 stacks of one sample.
fn busy(at_s: u64, peer: &str, labels: &str) -> DecodedFrame {
    window_of(at_s, peer, labels, &[(1, UnwindEnd::Complete, &[("work", "/app")][..]); 1_000])
}

fn view_of(frames: &[DecodedFrame]) -> View {
    let view = View::new(64 << 20, Duration::from_secs(900));
    for (seq, frame) in (1..).zip(frames) {
        view.profiles(seq, &frame.intake_meta, &frame.raw).unwrap();
    }
    view
}

/// Returns the flame graph, after checking that all other sums agree with it, whatever the order of the windows.
fn summed(frames: &[DecodedFrame], query: &ProfileQuery) -> ProfileResponse {
    let view = view_of(frames);
    let graph = view.profile(query).flame_graph();
    let search = |order: &mut dyn Iterator<Item = &DecodedFrame>| {
        let mut sum = ProfileSum::new(query);
        for shown in order.filter_map(|frame| ShownWindow::new(frame, query, &BTreeMap::new(), true)) {
            sum.add(&serde_json::value::to_raw_value(&shown).unwrap(), true);
        }
        sum
    };

    let others = [
        view.processes(query).total_samples,
        search(&mut frames.iter()).profile().flame_graph().samples,
        search(&mut frames.iter().rev()).profile().flame_graph().samples,
        search(&mut frames.iter()).processes().total_samples,
    ];
    assert_eq!(others, [graph.samples; 4]);
    graph
}

#[test]
#[ignore = "slow"]
fn a_pulled_profile_counts_only_for_the_time_in_which_the_probe_has_not_sampled_its_container() {
    let sampled = format!("node=a service_name=ebpf/shop/main {PRICER}");
    let pulled = format!("service_name=pricer {PRICER}");
    // The probe starts after 14 s, and its windows are not aligned with the others.
    let mut frames: Vec<_> = [0, 10, 20, 30].map(|at_s| busy(at_s, TARGET, &pulled)).into();
    frames.extend([14, 24, 34].map(|at_s| busy(at_s, "probe", &sampled)));

    let query = ProfileQuery { pod: "shop/pricer-1".into(), ..ProfileQuery::default() };
    let graph = summed(&frames, &query);
    let sources: Vec<_> = graph.sources.iter().map(|part| (part.source, part.samples)).collect();
    assert_eq!(sources, [(ProfileSource::Probe, 3_000), (ProfileSource::Pull, 1_400)]);
    assert_eq!((graph.samples, graph.replaced_samples), (4_400, 2_600));

    let view = view_of(&frames);
    assert_eq!(view.cores_of_pods((T0_S + 44) * 1_000).into_values().collect::<Vec<_>>(), [1.0]);
}

#[test]
#[ignore = "slow"]
fn only_a_profile_of_the_same_process_is_replaced() {
    let in_pod = format!("node=a {PRICER}");
    for (sampled, peer, labels, is_replaced) in [
        (&*in_pod, "10.0.0.7", "namespace=shop pod=pricer-1", true),
        (&in_pod, TARGET, "namespace=shop pod=pricer-1 container=sidecar", false),
        (&in_pod, TARGET, "namespace=shop pod=pricer-2 container=main service_name=pricer", false),
        ("node=a", "http://localhost:6060/", "service_name=prices", true),
        ("node=a", "http://[::1]:6060/", "service_name=prices", true),
        ("node=a", "127.0.0.1", "service_name=prices", true),
        ("node=a", "10.0.0.7", "service_name=prices node=a", true),
        ("node=a", "10.0.0.7", "service_name=pricer", true),
        ("node=a", "10.0.0.7", "service_name=pricer node=b", false),
        ("node=a", "127.0.0.1", "service_name=pricer node=b", false),
        ("node=a", TARGET, "service_name=prices", false),
    ] {
        let graph = summed(&[busy(0, peer, labels), busy(0, "probe", sampled)], &ProfileQuery::default());
        assert_eq!(graph.samples, if is_replaced { 1_000 } else { 2_000 }, "{peer} {labels}");
    }
}

#[test]
fn a_pulled_profile_stays_whole_if_the_query_does_not_select_the_probes() {
    let frames = [busy(0, TARGET, &format!("service_name=prices {PRICER}")), busy(0, "probe", PRICER)];
    let graph = summed(&frames, &ProfileQuery { service: "prices".into(), ..ProfileQuery::default() });
    assert_eq!((graph.samples, graph.replaced_samples), (1_000, 0));
}

#[test]
fn each_incomplete_sample_has_the_one_reason_that_explains_it() {
    use UnwindEnd::{Complete, FramePointer};
    let stacks: [TestStack<'_>; 7] = [
        (100, Complete, &[("work", "/app"), ("libc.so.6+0x10", "/lib/libc.so.6")]),
        (32, FramePointer, &[("x.so+0x10", "/root/.local/x.so")]),
        (16, FramePointer, &[("work", "/app"), ("libc.so.6+0x10", "/lib/libc.so.6 (deleted)")]),
        (8, FramePointer, &[("x.so+0x10", "/rooted/x.so")]),
        (4, Complete, &[("Cart.Total", "/app/Shop.dll"), ("[dotnet]", "[dotnet]")]),
        (2, Complete, &[("libc.so.6+0x10", "/lib/libc.so.6"), ("work", "/app")]),
        (1, Complete, &[("[jit]", "")]),
    ];
    let graph = summed(&[window_of(0, "probe", "", &stacks)], &ProfileQuery::default());

    let reasons: Vec<_> = graph.incomplete.iter().map(|part| (part.reason.as_str(), part.samples)).collect();
    let expected =
        [("no_access", 32), ("deleted_file", 16), ("frame_pointer", 8), ("dotnet", 4), ("no_symbols", 2), ("jit", 1)];
    assert_eq!((graph.incomplete_samples, &reasons[..]), (63, &expected[..]));
    assert_eq!(graph.incomplete[0].remedy, "Open it.");
    assert!(graph.incomplete[1].cause.starts_with("/lib/libc.so.6 was deleted"));
    assert!(graph.incomplete[3].remedy.contains("DOTNET_PerfMapEnabled=3"));
}
