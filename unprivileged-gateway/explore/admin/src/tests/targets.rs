//! Tests of `/api/v1/targets` as Prometheus clients and the web UI use it.

use super::*;
use discovery::relabel::{self, TargetDefaults};
use discovery::{Job, Settings};
use metrics::relabel::{Action, Rule, Rules};
use model::labels::Labels;
use scrape::scrape_loop::LoopStatus;
use scrape::{ActiveTarget, LastScrape};

/// Returns a job with one healthy, one failing and one dropped target, and a job with a problem.
pub(super) fn fake() -> Targets {
    let drop = Rule {
        source_labels: vec!["__address__".to_owned()],
        regex: "c:.*".to_owned(),
        action: Action::Drop,
        ..Rule::default()
    };
    let settings = Settings::default();
    let preset = TargetDefaults::new("node", &settings);
    let found = ["a:1", "b:1", "c:1"].map(|address| Labels::new([("__address__", address)]));
    let job = relabel::job("static/node", settings, preset, &Rules::new(&[drop]).unwrap(), found);
    let broken = Job {
        problem: Some("no such Secret".to_owned()),
        ..Job::new("serviceMonitor/x/y/0", Settings::default(), vec![])
    };
    let at = |error: Option<&str>| LastScrape {
        down_since_ms: None,
        begun_ms: Some(1_700_000_000_500),
        took: Duration::from_millis(20),
        error: error.map(Into::into),
        ..LastScrape::default()
    };
    let watched =
        vec![ActiveTarget::fake(&job, 0, at(None)), ActiveTarget::fake(&job, 1, at(Some("Connection refused")))];
    let targets = Targets { loop_status: LoopStatus::fake(watched), ..Targets::default() };
    let jobs = [job, broken].map(|job| (job.id.clone(), Arc::new(job)));
    targets.registry.replace_jobs("test", jobs.into_iter().collect());
    targets
}

#[tokio::test]
async fn the_response_has_prometheus_fields_and_additional_ones() {
    let fixture = fixture().await;
    let response = fixture.get("/api/v1/targets").await.json();
    assert_eq!(response["status"], "success");
    let first = &response["data"]["activeTargets"][0];
    assert_eq!(
        (&first["scrapeUrl"], &first["health"], &first["lastScrape"], &first["lastScrapeDuration"], &first["owner"]),
        (&"http://a:1/metrics".into(), &"up".into(), &"2023-11-14T22:13:20.5Z".into(), &0.02.into(), &"n1".into())
    );
    assert_eq!(first["labels"], serde_json::json!({ "instance": "a:1", "job": "node" }));
    assert_eq!(first["discoveredLabels"]["__address__"], "a:1");
    assert_eq!((&first["scrapeInterval"], &first["scrapeTimeout"]), (&"30s".into(), &"10s".into()));
    assert_eq!(response["data"]["activeTargets"][1]["lastError"], "Connection refused");
    assert_eq!(response["data"]["droppedTargets"][0]["discoveredLabels"]["__address__"], "c:1");
    assert_eq!(response["data"]["droppedTargetCounts"], serde_json::json!({ "static/node": 1 }));
    let jobs = &response["data"]["jobs"];
    assert_eq!((&jobs[0]["id"], &jobs[0]["problem"]), (&"serviceMonitor/x/y/0".into(), &"no such Secret".into()));
    assert_eq!((&jobs[1]["up"], &jobs[1]["down"], &jobs[1]["dropped"]), (&1.into(), &1.into(), &1.into()));
}

#[tokio::test]
async fn a_filter_narrows_the_rows_and_never_the_summary() {
    let fixture = fixture().await;
    for (query, total, first) in [
        ("health=down", 1, "http://b:1/metrics"),
        ("search=REFUSED%20b:1", 1, "http://b:1/metrics"),
        ("search=refused%20a:1", 0, ""),
        ("limit=1&offset=1", 2, "http://b:1/metrics"),
        ("scrapePool=static/other", 0, ""),
        ("state=dropped", 0, ""),
    ] {
        let data = fixture.get(&format!("/api/v1/targets?{query}")).await.json()["data"].clone();
        assert_eq!(data["total"], total, "{query}");
        assert_eq!(data["activeTargets"][0]["scrapeUrl"].as_str().unwrap_or_default(), first, "{query}");
        assert_eq!(data["jobs"][1]["down"], 1, "{query}");
    }
    assert_eq!(fixture.get("/api/v1/targets?health=ill").await.status, 400);
}
