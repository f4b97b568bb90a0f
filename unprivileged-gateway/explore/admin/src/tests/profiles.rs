//! Tests that processes, profiles and the probe's status have the format that the web UI expects.

use super::*;
use model::envelope::IntakeMetadata;
use pprof::{Limits, Location, LocationKind, ProfileHeader, Stack, Tables, build, period_ns};
use serde_json::json;
use std::io::Write as _;

fn add_profile(view: &View, at_ms: u64) {
    let header = ProfileHeader {
        off_cpu: false,
        time_ns: at_ms * 1_000_000,
        duration_ns: 15_000_000_000,
        period_ns: period_ns(97).unwrap(),
        processes: vec![(1, "init")],
        closed_paths: Vec::new(),
    };
    let locations = [1, 2].map(|function| Location {
        address: 1,
        mapping: 0,
        function,
        file: 0,
        line: 0,
        kind: LocationKind::User,
    });
    let tables = Tables { strings: &["", "main", "work"], mappings: &[], locations: &locations };
    let stacks = [Stack { pid: 1, count: 5, end: 0, locations: &[1, 0] }];
    let profile = build(&header, tables, stacks, Limits::default()).unwrap().remove(0);
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(&profile.pprof).unwrap();
    let enrichment = vec![("service_name".to_owned(), "ebpf/init".to_owned())];
    let intake_meta = IntakeMetadata { received_at: unix_ms() * 1_000_000, enrichment, ..IntakeMetadata::default() };
    view.profiles(1, &intake_meta, &gzip.finish().unwrap()).unwrap();
}

#[tokio::test]
async fn processes_and_flame_graphs_have_the_format_that_the_web_ui_expects() {
    let fixture = fixture().await;
    let at_ms = unix_ms() - 20_000;
    add_profile(&fixture.view, at_ms);
    let covers = json!({ "from_ms": at_ms, "to_ms": at_ms + 15_000, "evicted": 0 });
    let response = fixture.get("/api/v1/processes").await.json();
    let expected = json!({
        "covers": covers, "total_samples": 5, "period_ns": 10_309_278, "cut": 0,
        "groups": [{
            "service": "ebpf/init", "comm": "init", "container": "", "namespace": "", "pod": "", "samples": 5,
            "cpu_ms": 51.54639, "cut": 0,
            "processes": [{ "pid": 1, "comm": "init", "script": "", "service": "", "samples": 5 }],
        }],
        "timeline": { "t0_ms": at_ms, "step_ms": 15_000, "cores": [0.003] },
    });
    assert_eq!(response, expected);
    let graph = fixture.get("/api/v1/profile?service=ebpf/init&pid=1").await.json();
    let expected = json!({
        "covers": covers, "samples": 5, "period_ns": 10_309_278, "ends": { "complete": 5 }, "cut": 0,
        "idle_samples": 0, "incomplete": [], "incomplete_samples": 0, "replaced_samples": 0,
        "sources": [{ "source": "push", "samples": 5 }],
        "names": ["", "main", "work"], "files": [""],
        "nodes": [[0, 0, 0, 0, 0, 5], [0, 1, 0, 0, 0, 5], [1, 2, 0, 0, 5, 5]],
    });
    assert_eq!(graph, expected);
    assert_eq!(fixture.get("/api/v1/profile?pid=2").await.json()["samples"], 0);
    for bad in ["profile?pid=x", "processes?from_ms=-1"] {
        assert_eq!(fixture.get(&format!("/api/v1/{bad}")).await.status, 400, "{bad}");
    }
    let probe = fixture.get("/api/v1/probe").await.json();
    assert_eq!((&probe["configured"], &probe["hello"]), (&json!(false), &json!(null)));
}
