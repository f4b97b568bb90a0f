//! Tests the series of `send.prometheus` through a restart, a failed start, a crash and a reload.

use e2e::gateway::Setup;
use e2e::{eventually, free_port, http, now_ms};
use serde_json::json;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);

fn destination(listen: SocketAddr, more: &str) -> String {
    format!("prometheus: {{ page: {{ listen: '{listen}', {more} }} }}")
}

fn send_gauge(to: &Setup, name: &str, value: u64) {
    let point = json!({ "timeUnixNano": (now_ms() * 1_000_000).to_string(), "asInt": value });
    let scopes = json!([{ "metrics": [{ "name": name, "gauge": { "dataPoints": [point] } }] }]);
    let body = json!({ "resourceMetrics": [{ "scopeMetrics": scopes }] }).to_string();
    let headers = [("content-type", "application/json")];
    let response = http::request(to.otlp_http, "POST", "/v1/metrics", &headers, body.as_bytes());
    assert_eq!(response.expect("send the request").status, 200);
}

fn wait_for_page(listen: SocketAddr, expected: &[&str]) {
    eventually(&format!("the samples are {expected:?}"), TIMEOUT, || {
        let page = http::get(listen, "/metrics").ok()?.text();
        let is_gauge = |line: &&str| !line.starts_with('#') && !line.contains("target_info");
        let samples: Vec<&str> = page.lines().filter(is_gauge).collect();
        (samples == expected).then_some(())
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn series_survive_an_orderly_stop_and_never_go_back_to_a_saved_value() {
    let listen = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
    let setup = Setup { send: destination(listen, ""), ..Setup::default() };
    let gateway = setup.start();
    send_gauge(&setup, "queue", 3);
    wait_for_page(listen, &["queue 3"]);
    assert!(gateway.terminate().0.success());

    let occupied = TcpListener::bind(listen).expect("occupy the port");
    assert_ne!(setup.start_expecting_failure().0, Some(0));
    drop(occupied);
    let gateway = setup.start();
    wait_for_page(listen, &["queue 3"]);

    gateway.kill();
    let _gateway = setup.start();
    send_gauge(&setup, "workers", 5);
    wait_for_page(listen, &["workers 5"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reload_removes_the_series_only_if_it_changes_their_labels() {
    let listen = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
    let mut setup = Setup { send: destination(listen, ""), ..Setup::default() };
    let _gateway = setup.start();
    send_gauge(&setup, "queue", 3);
    wait_for_page(listen, &["queue 3"]);

    let mut reload = |more: &str| {
        setup.send = destination(listen, more);
        setup.write();
        assert_eq!(http::request(setup.http, "POST", "/-/reload", &[], b"").expect("reload").status, 200);
    };
    reload("prefix: shop");
    wait_for_page(listen, &["shop_queue 3"]);
    reload("external_labels: { zone: a }");
    send_gauge(&setup, "queue", 4);
    wait_for_page(listen, &["queue{zone=\"a\"} 4"]);
}
