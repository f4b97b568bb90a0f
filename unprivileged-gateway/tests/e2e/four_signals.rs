//! Tests that one gateway delivers all four signals, from a real probe and a real SDK, each to its backend.

use e2e::gateway::Setup;
use e2e::load::{missing_lines, pods, sink};
use e2e::probe::{ProbeSetup, missing};
use e2e::{eventually, skip, tool};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(120);
const TRACES: usize = 10;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_records_of_a_probe_and_an_sdk_reach_their_backends() {
    if let Some(why) = missing() {
        return skip("four signals", &why);
    }
    let sink = sink().await;
    let mut probe = ProbeSetup::default();
    probe.arguments = vec!["--window".into(), "1s".into()];
    let mut setup = Setup::default().loki("logs", sink.loki, "");
    setup = setup.otlp("tempo", sink.otlp_grpc, "protocol: grpc, signals: [ traces ]");
    setup.send = format!(
        "pyroscope: {{ profiles: {{ url: \"http://{}\" }} }}\n  \
         remote_write: {{ metrics: {{ url: \"http://{}/api/v1/write\" }} }}",
        sink.pyroscope.expect("the sink should have this listener"),
        sink.remote_write.expect("the sink should have this listener"),
    );
    setup.extra = format!(
        "probe: {{ socket: {} }}\nlogs: {{ pods: {{}} }}\nprofiles: {{ cpu: {{ window: 1s }} }}\n",
        probe.socket().display()
    );
    let _probe = probe.start();
    let _gateway = setup.start();

    // The SDK's processes also give the probe stacks to sample.
    let pods = pods(&probe.log_root, 2, 100);
    let endpoint = format!("http://{}", setup.otlp_http);
    if let Err(why) = tool::python("http", &endpoint, TRACES) {
        return skip("four signals", &why);
    }
    tool::python_metrics("cumulative", &endpoint, 1).expect("the SDK is installed");
    let written = pods.stop();

    assert!(written.lines > 0);
    eventually("every line of the pods", TIMEOUT, || missing_lines(&sink, &written) == 0);
    eventually("both spans of every trace", TIMEOUT, || {
        sink.report(false).listeners.get("otlp/grpc").is_some_and(|listener| listener.records == 2 * TRACES as u64)
    });
    // These are the series that senders/python/metrics.py lists.
    eventually("every series", TIMEOUT, || sink.series(|series| series.counts.series >= 10));
    eventually("a profile with stacks", TIMEOUT, || sink.profiles().stacks() > 0);
}
