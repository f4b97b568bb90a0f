//! Tests `loadgen report` with a real gateway, and with a receiver that acknowledges records without forwarding them.
//! The output files must be consistent, and any loss must be counted exactly and fail the command.

use e2e::binary;
use loadgen::sink::{self, Sink};
use serde_json::Value;
use std::process::Command;

/// Runs the command, and returns its exit code and the contents of run.json, rounds.csv, samples.csv and index.html.
fn report(arguments: &str) -> (Option<i32>, [String; 4]) {
    let out = tempfile::tempdir().expect("create a temporary directory");
    let mut command = Command::new(binary("loadgen"));
    command.args(["report", "--warm-up=0", "--steady=2", "--batch=100", "--out"]).arg(out.path());
    let ended = command.args(arguments.split(' ')).output().expect("run the command");
    let read = |name| {
        std::fs::read_to_string(out.path().join(name)).unwrap_or_else(|_| panic!("{name} is missing: {ended:?}"))
    };
    (ended.status.code(), ["run.json", "rounds.csv", "samples.csv", "index.html"].map(read))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn every_tier_has_a_row_and_all_records_arrive() {
    let (code, [json, rounds, samples, page]) = report("--tiers=500,1k --compression=zstd");
    let run: Value = serde_json::from_str(&json).expect("parse the JSON output");
    assert_eq!((code, rounds.lines().count(), page.matches("<svg").count()), (Some(0), 3, 5));
    assert_eq!(samples.matches(",steady,").count(), 4);
    for (round, rate) in [(&run["rounds"][0], 500), (&run["rounds"][1], 1000)] {
        assert!(round["rate"] == rate && round["acked"] != 0 && round["acked"] == round["unique_at_sink"], "{round}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_that_never_arrive_are_lost() {
    let options = sink::Options { otlp_grpc: Some(([127, 0, 0, 1], 0).into()), ..sink::Options::default() };
    let receiver = Sink::start(options).await.expect("start the test server");
    let at = receiver.otlp_grpc.expect("the sink should have this listener");
    let pid = std::process::id();
    let (code, [json, .., page]) =
        report(&format!("--tiers=300 --drain=1 --endpoint=grpc://{at} --pid={pid} --sink=127.0.0.1:0"));
    let run: Value = serde_json::from_str(&json).expect("parse the JSON output");
    let taken = receiver.report(false).unique;
    assert_eq!((code, run["rounds"][0]["lost"].as_u64()), (Some(3), Some(taken)));
    assert!(page.contains(&format!("No rate sustained, {taken} lost")));
}
