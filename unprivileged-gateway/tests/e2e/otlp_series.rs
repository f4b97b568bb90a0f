//! Tests the translation of metrics between OTLP and series in both directions. A real Prometheus must store the series
//! that it would have produced itself, even if the gateway is killed.

use e2e::gateway::{Gateway, Setup};
use e2e::prometheus::{Labels, Prometheus, STALE, Sample, Stored};
use e2e::{eventually, free_address, http, skip, tool};
use loadgen::wire::{Fields, Value, messages};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const TIMEOUT: Duration = Duration::from_secs(60);
/// The number of scrapes that are compared.
const SCRAPES: usize = 4;

fn prometheus_3() -> Result<PathBuf, String> {
    std::env::var_os("BULKHEAD_PROMETHEUS_3")
        .map(PathBuf::from)
        .ok_or("BULKHEAD_PROMETHEUS_3 is not set; `make test-all` compiles it".to_owned())
}

/// Returns the series of the Go target that arrived by the route `via`, each with its first samples.
fn first_samples(stored: &Stored, via: &str) -> BTreeMap<Labels, Vec<Sample>> {
    // OTLP has neither fractional counts nor gauge histograms.
    let is_compared = |name: &str| name == "up" || name.starts_with("go_app") && !name.contains("weighted");
    let series = stored.iter().filter(|(labels, _)| labels["via"] == via && is_compared(&labels["__name__"]));
    let one = |(labels, samples): (&Labels, &BTreeMap<i64, Sample>)| {
        // One counter begins with the third scrape.
        let count = if labels.get("code").is_some_and(|code| code == "500") { SCRAPES - 2 } else { SCRAPES };
        (comparable(labels), samples.values().take(count).map(without_zero_threshold).collect())
    };
    series.map(one).collect()
}

/// Prometheus' OTLP receiver sets a zero threshold of its own.
fn without_zero_threshold(sample: &Sample) -> Sample {
    /// The query API marks the zero bucket as closed at both ends.
    const CLOSED: u64 = 3;
    let Sample::Histogram(mut histogram) = sample.clone() else { return sample.clone() };
    for bucket in histogram["buckets"].as_array_mut().into_iter().flatten().filter(|bucket| bucket[0] == CLOSED) {
        *bucket = bucket[3].take();
    }
    Sample::Histogram(histogram)
}

/// Prometheus writes the bound 1 as `1.0` when it scrapes, and as `1` when it gets OTLP.
fn comparable(labels: &Labels) -> Labels {
    let label = |(name, value): (&String, &String)| match name.as_str() {
        "via" => None,
        "le" | "quantile" => Some((name.clone(), value.parse::<f64>().expect("parse the bucket bound").to_string())),
        _ => Some((name.clone(), value.clone())),
    };
    labels.iter().filter_map(label).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn series_that_travel_as_otlp_equal_those_that_prometheus_scrapes() {
    let (program, target) = match prometheus_3().and_then(|program| Ok((program, tool::go_target()?))) {
        Ok(found) => found,
        Err(why) => return skip("series as OTLP in Prometheus 3", &why),
    };
    // The scraper sends its series to the relay twice: as OTLP over gRPC, and by remote write in requests so small that
    // they split every histogram. The relay sends both to Prometheus as OTLP over HTTP.
    let at = free_address();
    let pushed_at = free_address();
    let page = target.at;
    let relay = Setup {
        receive: format!("remote_write: {{ listen: '{pushed_at}' }}"),
        send: format!(
            "otlp: {{ out: {{ endpoint: 'http://{at}/api/v1/otlp', protocol: http, series: true, signals: [metrics] \
             }} }}"
        ),
        ..Setup::default()
    };
    let scraper = Setup {
        send: format!(
            "remote_write: {{ relay: {{ url: 'http://{pushed_at}/api/v1/write', limits: {{ samples: 4 }}, \
             write_relabel: [{{ target_label: via, replacement: pushed }}] }} }}"
        ),
        extra: format!(
            "scrape: {{ host: {{ interval: 1s }}, static: {{ app: {{ targets: ['{page}'], interval: 1s, labels: {{ \
             via: scraped }} }} }} }}\n"
        ),
        ..Setup::default()
    };
    let scraper = scraper.otlp("relay", Some(relay.grpc), "signals: [metrics], series: true");
    let config = format!(
        "scrape_configs: [{{ job_name: app, scrape_interval: 1s, scrape_native_histograms: true, \
         always_scrape_classic_histograms: true, static_configs: [{{ targets: ['{page}'], labels: {{ via: direct }} \
         }}] }}]\n"
    );
    let prometheus = Prometheus::start_otlp(&program, &relay.scratch.path().join("prometheus"), &config, at);
    let gateways = [relay.start(), scraper.start()];
    let all_have = |query: &str| (prometheus.query(query).expect("query Prometheus").len() == 3).then_some(());
    eventually("enough scrapes arrive by each route", TIMEOUT, || {
        all_have(&format!("sum_over_time(up{{job='app'}}[5m]) > {SCRAPES}"))
    });
    drop(target);
    // The second failed scrape comes after the stale markers of the first.
    eventually("the target is down", TIMEOUT, || {
        all_have("count_over_time(up{job='app'}[5m]) - sum_over_time(up[5m]) > 1")
    });

    let stored = prometheus.stored("job", "app");
    let direct = first_samples(&stored, "direct");
    let natives = direct.values().filter(|samples| matches!(samples[0], Sample::Histogram(_))).count();
    assert!(direct.len() > 20 && natives == 2, "{direct:?}");
    let exemplars = |via: &str| -> BTreeSet<_> {
        let early = |text: &str| (1..=SCRAPES).any(|step| text.contains(&format!("{step:032x}")));
        let all = prometheus.exemplars("via", via).into_iter().filter(|(_, text)| early(text));
        all.map(|(labels, text)| (comparable(&labels), text)).collect()
    };
    for via in ["scraped", "pushed"] {
        let ours = first_samples(&stored, via);
        for (labels, samples) in &direct {
            assert_eq!(ours.get(labels), Some(samples), "{via}: {labels:?}");
        }
        assert_eq!(ours.len(), direct.len(), "{via}: {:?}", ours.keys());
    }
    assert!(exemplars("direct").len() > SCRAPES);
    // The gateway's scraper keeps only one exemplar per millisecond for a native histogram.
    let ours = exemplars("scraped");
    let theirs = exemplars("direct");
    let is_native = |(labels, _): &(Labels, String)| labels["__name__"] == "go_app_both_seconds";
    assert!(ours.is_subset(&theirs) && ours.iter().any(is_native), "{ours:?}");
    assert_eq!(theirs.difference(&ours).find(|exemplar| !is_native(exemplar)), None);
    let unended = prometheus.query("{__name__=~'go_app.*'}").expect("query Prometheus");
    assert!(unended.is_empty(), "{unended:?}");
    assert_eq!(prometheus.query("node_load1{job='host', via=''}").expect("query Prometheus").len(), 1);
    for (gateway, name) in gateways.iter().zip(["out", "relay"]) {
        let ledger = gateway.destination("otlp", name);
        assert!(ledger.adds_up() && ledger.quarantined == 0 && ledger.last_error.is_empty(), "{ledger:?}");
    }
}

/// A server that is both a target and an OTLP backend.
struct Backend {
    at: SocketAddr,
    /// The requests that it has accepted.
    requests: Mutex<Vec<Vec<u8>>>,
    rejects_histogram: AtomicBool,
}

impl Backend {
    const PAGE: &str = "# TYPE hits_total counter\nhits_total 7\n# TYPE wait histogram\n\
        wait_bucket{le=\"1\"} 1\nwait_bucket{le=\"+Inf\"} 2\nwait_sum 3\nwait_count 2\n";

    fn start() -> Arc<Backend> {
        let listener = TcpListener::bind("127.0.0.1:0").expect("bind the socket");
        let at = listener.local_addr().expect("get the listener's address");
        let backend = Arc::new(Backend { at, requests: Mutex::default(), rejects_histogram: true.into() });
        let served = backend.clone();
        // A gateway that is killed leaves a request unfinished.
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                drop(served.respond(stream));
            }
        });
        backend
    }

    fn respond(&self, mut stream: std::net::TcpStream) -> std::io::Result<()> {
        let mut reader = BufReader::new(&stream);
        let head: Vec<String> =
            reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        let length = head.iter().find_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        reader.read_exact(&mut body)?;
        let (status, kind, text) = if body.is_empty() {
            (200, "text/plain", Backend::PAGE)
        } else if self.rejects_histogram.load(SeqCst) && !points(&body, "wait", 9).is_empty() {
            (400, "text/plain", "normalization for label name failed")
        } else {
            self.requests.lock().expect("the lock should not be poisoned").push(body);
            (200, "application/x-protobuf", "")
        };
        let length = text.len();
        write!(
            stream,
            "HTTP/1.1 {status} -\r\nconnection: close\r\ncontent-type: {kind}\r\ncontent-length: {length}\r\n\r\n{text}"
        )
    }

    fn points(&self, metric: &str, data: u32) -> BTreeSet<(u64, u64)> {
        self.requests
            .lock()
            .expect("the lock should not be poisoned")
            .iter()
            .flat_map(|request| points(request, metric, data))
            .collect()
    }
}

/// Returns the start time and the time of each point that a request has in the field `data` of a metric.
fn points(request: &[u8], name: &str, data: u32) -> Vec<(u64, u64)> {
    fn below(message: &[u8], number: u32) -> impl Iterator<Item = &[u8]> {
        messages(message, number).flatten()
    }
    let metrics = below(request, 1).flat_map(|resource| below(resource, 2)).flat_map(|scope| below(scope, 2));
    let metrics = metrics.filter(|metric| below(metric, 1).eq([name.as_bytes()]));
    let time = |point, number| {
        let mut fields = Fields(point).flatten();
        fields
            .find_map(|field| {
                if let (n, Value::Int(ns)) = field
                    && n == number
                {
                    Some(ns)
                } else {
                    None
                }
            })
            .expect("the point should have a timestamp")
    };
    let points = metrics.flat_map(|metric| below(metric, data)).flat_map(|data| below(data, 1));
    points.map(|point| (time(point, 2), time(point, 3))).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn translated_series_keep_their_start_times_through_kills_and_can_be_quarantined_and_replayed() {
    let backend = Backend::start();
    let unasked = Backend::start();
    let extra = format!("scrape: {{ static: {{ app: {{ targets: ['{}'], interval: 1s }} }} }}\n", backend.at);
    let keys = "protocol: http, compression: none, signals: [metrics]";
    let mut setup = Setup { extra, ..Setup::default() }
        .otlp("backend", Some(backend.at), &format!("{keys}, series: true"))
        .otlp("unasked", Some(unasked.at), keys);
    let run = |setup: &Setup| {
        let gateway = setup.start();
        let before = backend.points("hits_total", 7).len();
        let has_more = || backend.points("hits_total", 7).len() >= before + 2;
        eventually("two more scrapes arrive", TIMEOUT, has_more);
        gateway
    };
    // Each start begins a segment, so the third one reads a checkpoint.
    run(&setup).kill();
    run(&setup).kill();
    let gateway = run(&setup);
    let ledger = settled(&gateway, "otlp", "backend");
    assert_eq!(
        (ledger.quarantined * 10, ledger.dropped),
        (ledger.accepted * 4, 0),
        "4 of the 10 samples of each scrape should be quarantined"
    );
    let ledger = settled(&gateway, "otlp", "unasked");
    assert!(
        ledger.dropped == ledger.accepted
            && unasked.requests.lock().expect("the lock should not be poisoned").is_empty(),
        "{ledger:?}"
    );
    gateway.terminate();
    setup.extra.clear();
    let gateway = setup.start();
    settled(&gateway, "otlp", "backend");
    let hits = backend.points("hits_total", 7);
    let first = hits.first().expect("the series should have a point").1;
    assert!(hits.iter().all(|(start, _)| *start == first), "{hits:?}");
    assert!(setup.run_ok(&["wal", "quarantine", "export"]).contains("explicitBounds"));
    assert!(setup.run_ok(&["wal", "export"]).contains("wait_bucket"));

    backend.rejects_histogram.store(false, SeqCst);
    setup.run_ok(&["wal", "quarantine", "replay", "otlp/backend"]);
    assert_eq!(backend.points("wait", 9), hits);
    backend.requests.lock().expect("the lock should not be poisoned").clear();
    setup.run_ok(&["wal", "replay", "otlp/backend", "--since", "1h"]);
    // The oldest segments are deleted, so the replay determines its own start times.
    let replayed = backend.points("hits_total", 7);
    assert!(replayed.len() >= 2 && backend.points("wait", 9) == replayed, "{replayed:?}");
}

fn settled(gateway: &Gateway, kind: &str, name: &str) -> e2e::gateway::Destination {
    let ledger = eventually("the backlog is empty", TIMEOUT, || {
        Some(gateway.destination(kind, name)).filter(|it| it.waiting == 0)
    });
    assert!(ledger.adds_up(), "{ledger:?}");
    ledger
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_first_increase_is_visible_and_a_rejected_zero_costs_no_sample() {
    let program = match prometheus_3() {
        Ok(program) => program,
        Err(why) => return skip("zeros at start times in Prometheus 3", &why),
    };
    let at = free_address();
    let now_ms =
        SystemTime::now().duration_since(UNIX_EPOCH).expect("the clock should be after 1970").as_millis() as i64;
    let new_setup = || Setup {
        send: format!("remote_write: {{ out: {{ url: 'http://{at}/api/v1/write', otlp: {{ start_zeros: all }} }} }}"),
        ..Setup::default()
    };
    // Each metric is its name, its temporality, and the ages in seconds of its start and of its point.
    let post = |setup: &Setup, tenant: &str, metrics: &[(&str, u8, i64, i64)]| {
        let time = |age_s: i64| ((now_ms - age_s * 1_000) * 1_000_000).to_string();
        let metric = |&(name, temporality, start_s, at_s): &(&str, u8, i64, i64)| {
            let point = json!({ "startTimeUnixNano": time(start_s), "timeUnixNano": time(at_s), "asInt": "5" });
            // The description makes the request large enough to be compressed.
            let sum = json!({ "aggregationTemporality": temporality, "isMonotonic": true, "dataPoints": [point] });
            json!({ "name": name, "description": "x".repeat(4_000), "sum": sum })
        };
        let attributes = [("service.name", "till"), ("tenant.id", tenant)];
        let attributes = attributes.map(|(key, value)| json!({ "key": key, "value": { "stringValue": value } }));
        let scope = json!({ "metrics": metrics.iter().map(metric).collect::<Vec<_>>() });
        let body =
            json!({ "resourceMetrics": [{ "resource": { "attributes": attributes }, "scopeMetrics": [scope] }] });
        let headers = [("content-type", "application/json")];
        let response = http::request(setup.otlp_http, "POST", "/v1/metrics", &headers, body.to_string().as_bytes());
        assert_eq!(response.expect("send the HTTP request").status, 200);
    };
    let setup = new_setup();
    let prometheus = Prometheus::start(&program, &setup.scratch.path().join("prometheus"), "{}", at);
    let compressing = [setup.command(), vec!["--set".into(), "storage.compress=true".into()]].concat();
    for (start_s, at_s) in [(120, 100), (100, 80)] {
        let mut gateway = setup.spawn(&compressing);
        gateway.wait_ready(TIMEOUT);
        post(&setup, "a", &[("delta", 1, start_s, at_s), ("cumulative", 2, 120, at_s)]);
        eventually("the request is accepted", TIMEOUT, || gateway.destination("remote_write", "out").accepted > 0);
        settled(&gateway, "remote_write", "out");
        gateway.terminate();
    }
    // This gateway does not know that Prometheus has `cumulative` already.
    let other = Setup { extra: "local_view: {}\n".into(), ..new_setup() };
    let gateway = other.start();
    for tenant in ["a", "b", "a", "b"] {
        post(&other, tenant, &[("cumulative", 2, 120, 60), ("new", 2, 70, 60)]);
    }
    let ledger = eventually("all samples are accepted", TIMEOUT, || {
        Some(settled(&gateway, "remote_write", "out")).filter(|it| it.accepted == 8)
    });
    assert_eq!((ledger.sent, ledger.quarantined), (2, 0), "{ledger:?}");
    let stored = prometheus.stored("job", "till");
    let samples = |name: &str| -> Vec<(i64, f64)> {
        let (_, samples) = stored.iter().find(|(labels, _)| labels["__name__"] == name).expect(name);
        let value = |sample: &Sample| if let Sample::Plain(bits) = sample { *bits } else { STALE };
        samples.iter().map(|(at_ms, sample)| ((now_ms - at_ms) / 1_000, f64::from_bits(value(sample)))).collect()
    };
    assert_eq!(samples("delta_total"), [(120, 0.0), (100, 5.0), (80, 10.0)]);
    assert_eq!(samples("cumulative_total"), [(120, 0.0), (100, 5.0), (80, 5.0), (60, 5.0)]);
    assert_eq!(samples("new_total"), [(70, 0.0), (60, 5.0)]);
    let shown = || http::get(other.http, "/api/v1/query_range?query=new_total").expect("send the HTTP request").json();
    let points =
        eventually("the local view has the series", TIMEOUT, || shown()["series"][0]["points"].as_array().cloned());
    assert_eq!(points, [json!([now_ms - 70_000, 0.0]), json!([now_ms - 60_000, 5.0])]);
    let log = std::fs::read_to_string(other.stderr_path()).expect("read the process log");
    let reports: Vec<&str> = log.lines().filter(|line| line.contains("otlp.instance_attributes")).collect();
    assert!(matches!(reports[..], [line] if line.contains("tenant.id")), "{log}");
}
