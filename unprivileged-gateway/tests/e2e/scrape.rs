//! Tests scraping with hundreds of targets of which three in ten never respond, and with a restart between two scrapes.
//! The other targets must keep their schedule, and the API, commands and series must agree on each target's health.
//!
//! Also tests a non-conforming device with unusual responses. Its series must reach two receivers and the local view,
//! and skipped samples must be reported.

use e2e::gateway::Setup;
use e2e::{eventually, http, print_line, rounds};
use loadgen::sink::series::identity;
use loadgen::targets::{self, Targets};
use serde_json::{Value, json};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, UNIX_EPOCH};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

const TIMEOUT: Duration = Duration::from_secs(40);
/// The default for `BULKHEAD_TARGETS`. More than 1000 targets are scraped every 30 s instead of every 2 s.
const TARGETS: u32 = 600;

fn get(at: SocketAddr, path: &str) -> Value {
    let response = http::get(at, path).expect("send the HTTP request");
    assert_eq!(response.status, 200, "{path}: {}", response.text());
    response.json()
}

async fn fixture(count: usize) -> Targets {
    let options = targets::Options { count, series: 20, ..targets::Options::default() };
    Targets::start(options).await.expect("start the test server")
}

/// Starts a server that accepts every connection and never responds.
async fn silence() -> SocketAddr {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("bind the socket");
    let at = listener.local_addr().expect("get the listener's address");
    tokio::spawn(async move {
        let mut held = Vec::new();
        while let Ok((socket, _)) = listener.accept().await {
            held.push(socket);
        }
    });
    at
}

/// Returns the numbers of up and down targets of the only job.
fn health(setup: &Setup) -> (usize, usize) {
    let job = get(setup.http, "/api/v1/targets?limit=1")["data"]["jobs"][0].clone();
    let count = |key: &str| job[key].as_u64().unwrap_or(0) as usize;
    (count("up"), count("down"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn timed_targets_that_never_respond_are_down_with_their_reason_and_delay_no_other() {
    let all = rounds("BULKHEAD_TARGETS", TARGETS) as usize;
    // Three in ten targets accept a request and never respond.
    let silent_count = all * 3 / 10;
    let good = all - all * 3 / 10;
    let (interval, timeout, turns) = if all > 1000 { (30, 10, 3) } else { (2, 1, 6) };
    let max_wait = TIMEOUT + Duration::from_secs(interval * turns);
    let fixture = fixture(good).await;
    let silent = silence().await;
    let mut list = fixture.file_sd();
    let silents = (0..silent_count).map(|n| {
        let labels = json!({ "instance": format!("silent-{n}"), "__metrics_path__": format!("/{n}") });
        json!({ "targets": [silent], "labels": labels })
    });
    list.as_array_mut().expect("the value should be an array").extend(silents);
    let mut setup = Setup::default();
    let file = setup.scratch.path().join("targets.json");
    std::fs::write(&file, list.to_string()).expect("write the file");
    let job = format!("web: {{ paths: [ '{}' ], interval: {interval}s, timeout: {timeout}s }}", file.display());
    setup.extra = format!("scrape: {{ files: {{ {job} }} }}\nlocal_view: {{}}\n");
    let gateway = setup.start();
    eventually("every target has been scraped", max_wait, || health(&setup) == (good, silent_count));

    let down = get(setup.http, "/api/v1/targets?health=down&limit=1&search=silent-7");
    let first = &down["data"]["activeTargets"][0];
    assert_eq!(first["lastError"], format!("timed out after {timeout}s: connected, but received no response"));
    assert_eq!(first["owner"], "e2e");
    // The local view holds 50,000 series.
    if all <= 1000 {
        // The view reads the WAL, so it has a scrape later than the list of targets does.
        let up = eventually("`up` of a silent target in the local view", TIMEOUT, || {
            let response = get(setup.http, "/api/v1/query_range?query=up%7Binstance=%22silent-7%22%7D");
            response["series"][0]["points"][0][1].as_f64()
        });
        assert_eq!(up, 0.0);
    }

    let scrapes = || fixture.report(Duration::from_secs(interval)).remove("Bulkhead").unwrap_or_default();
    eventually("several scrapes of every target", max_wait, || scrapes().requests > turns * good as u64);
    let scrapes = scrapes();
    if all > 1000 {
        print_line(&format!("{good} targets respond, {silent_count} do not: {scrapes:?}"));
    }
    // `make bench` measures the real lateness.
    e2e::assert_timely!(scrapes.late_p99_ms < 500.0, "{scrapes:?}");
    assert_eq!(health(&setup), (good, silent_count));

    let process = setup.run(&["targets", "--health", "down"]);
    let text = String::from_utf8_lossy(&process.stdout).into_owned();
    assert_eq!(
        process.status.code(),
        Some(1),
        "the command should fail if a target is down: {text}{}",
        String::from_utf8_lossy(&process.stderr)
    );
    assert_eq!(text.matches("received no response").count(), silent_count, "{text}");
    let (status, took) = gateway.terminate();
    assert!(
        status.success() && took < Duration::from_secs(5),
        "{status} after {took:?}: shutdown should not wait for unresponsive targets"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_restart_scrapes_at_the_same_moments_and_ends_no_series() {
    let one = fixture(1).await;
    let at = one.generated().next().expect("the fixture should have a target");
    let job = format!("{{ targets: [ '{at}' ], interval: 1s }}");
    let extra = format!("scrape: {{ static: {{ one: {job} }} }}\nlocal_view: {{}}\n");
    let setup = Setup { extra, ..Setup::default() };
    let times = |n: usize| {
        eventually("enough points in the local view", TIMEOUT, || {
            let response = get(setup.http, "/api/v1/query_range?query=scrape_samples_scraped&max_points=2000");
            let points = response["series"][0]["points"].as_array()?.clone();
            assert!(points.iter().all(|point| point[1].is_number()), "unexpected stale marker in {points:?}");
            let times: Vec<i64> = points.iter().filter_map(|point| point[0].as_i64()).collect();
            Some(times).filter(|times| times.len() >= n)
        })
    };
    let gateway = setup.start();
    let before = times(3);
    gateway.terminate();
    let _gateway = setup.start();
    let after = times(before.len() + 3);
    assert!(before.iter().all(|at| after.contains(at)), "{before:?} is not within {after:?}");
    // A scrape that starts later than the tolerance gets its actual time, which happens on a busy machine.
    let phase = |at: &i64| at % 1000;
    let spread = after.iter().map(phase).max().unwrap_or(0) - after.iter().map(phase).min().unwrap_or(0);
    assert!(spread < 250, "{after:?}");
}

/// Serves `page` with response headers that only a lenient client accepts.
async fn device(page: String) -> SocketAddr {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("bind the socket");
    let at = listener.local_addr().expect("get the listener's address");
    let response = format!("HTTP/1.1  200\nServer : power\n meter\nContent-Encoding: UTF-8\n\n{page}");
    tokio::spawn(async move {
        while let Ok((mut socket, _)) = listener.accept().await {
            let mut lines = BufReader::new(&mut socket).lines();
            while lines.next_line().await.is_ok_and(|line| line.is_some_and(|line| !line.is_empty())) {}
            // The write fails if the scrape has already timed out.
            let _ = socket.write_all(response.as_bytes()).await;
        }
    });
    at
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wide_series_and_utf8_names_arrive_and_skipped_samples_are_reported() {
    let at_ms = UNIX_EPOCH.elapsed().expect("the clock should be after 1970").as_millis();
    let labels = |count: usize| (0..count).map(|n| format!("l{n:05}=\"v\",")).collect::<String>();
    let wide = labels(300);
    let long = "v".repeat(20_000);
    let page = format!("{{\"a.b\",{wide}\"z.z\"=\"{long}\"}} 7 {at_ms}\nhuge{{{}}} 1\n", labels(17_000));
    let meter = device(page).await;
    let ahead = device(format!("x 1 {}\n", at_ms + 3_600_000)).await;
    let kept = e2e::load::sink().await;
    let escaped = e2e::load::sink().await;
    let url = |sink: &loadgen::sink::Sink| {
        format!("http://{}/api/v1/write", sink.remote_write.expect("the sink should have this listener"))
    };
    let config = json!({
        "remote_write": {
            "kept": { "url": url(&kept), "protocol": 2 },
            "escaped": { "url": url(&escaped), "names": "dots" },
        },
        "static": {
            "ahead": { "targets": [ahead], "interval": "100ms" },
            "meter": { "targets": [meter], "interval": "1s", "names": "utf8", "labels": { "instance": "i" } },
        },
    });
    let send = format!("remote_write: {}", config["remote_write"]);
    let extra = format!("scrape: {{ static: {} }}\nlocal_view: {{}}\n", config["static"]);
    let setup = Setup { send, extra, ..Setup::default() };
    let _gateway = setup.start();

    let names: Vec<String> = (0..300).map(|n| format!("l{n:05}")).collect();
    for (sink, name, last) in [(&kept, "a.b", "z.z"), (&escaped, "a_dot_b", "z_dot_z")] {
        let first = [("__name__", name), ("instance", "i"), ("job", "meter")];
        let series = identity(first.into_iter().chain(names.iter().map(|name| (&**name, "v"))).chain([(last, &*long)]));
        assert_eq!(eventually(name, TIMEOUT, || sink.series(|all| all.at(series, at_ms as i64))), 7_f64.to_bits());
    }
    eventually("the series in the local view", TIMEOUT, || {
        let response = get(setup.http, "/api/v1/query_range?query=%7B%22a.b%22,%22z.z%22!=%22%22%7D");
        response["series"][0]["labels"]["z.z"] == *long
    });
    for (job, health, field, text) in [
        ("meter", "up", "lastWarning", "1 sample was skipped (series too large, such as \"huge\""),
        (
            "ahead",
            "down",
            "lastError",
            "no samples were stored: 1 sample was skipped (timestamp more than ten minutes in the future",
        ),
    ] {
        eventually(text, TIMEOUT, || {
            let target =
                &get(setup.http, &format!("/api/v1/targets?scrapePool=static/{job}"))["data"]["activeTargets"][0];
            target["health"] == health && target[field].as_str().is_some_and(|it| it.starts_with(text))
        });
    }
    assert!(http::get(setup.http, "/metrics").expect("send the HTTP request").text().contains("\"scrape_limits\""));
}
