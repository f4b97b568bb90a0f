//! Tests that a record is the same at its backend with and without a core, and that a core can add the edge's name.

use crate::edge_joining::{joined_edge, open_core};
use crate::log_records::now_ns;
use crate::node_logs::{now_text, write_journal};
use crate::remote_write_input::write;
use e2e::gateway::Setup;
use e2e::load::sink;
use e2e::probe::{ProbeSetup, missing};
use e2e::{eventually, free_address, http, skip, stand_in};
use loadgen::sink::{Sink, series};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::block_in_place;

const TIMEOUT: Duration = Duration::from_secs(60);
/// Each source has one line, `from-NAME`, and NAME as its label `site` or `container`.
const LOG_SOURCES: [&str; 8] = ["docker", "file", "journal", "loki", "otlp", "parsed", "pod", "syslog"];

/// What the backends have received, without times and temporary paths.
#[derive(Debug, Default, PartialEq)]
struct Delivered {
    lines: BTreeSet<String>,
    tenants: BTreeMap<&'static str, String>,
    series: BTreeSet<String>,
    resources_of_spans: Vec<String>,
    profiles: Vec<String>,
}

struct Backends {
    sink: Sink,
    /// It takes Loki pushes with tenants, and remote writes.
    recorder: SocketAddr,
    recorded: Arc<Mutex<Delivered>>,
}

impl Backends {
    async fn start() -> Backends {
        let recorded = Arc::<Mutex<Delivered>>::default();
        let shared = recorded.clone();
        let recorder = stand_in::start(move |request| {
            let mut recorded = shared.lock();
            if request.path == "/api/v1/write" {
                let all = series::named(false, &request.body).expect("the request is valid");
                recorded.series.extend(all.into_iter().filter(|series| series.contains("\"queue_length\"")));
            }
            for source in LOG_SOURCES.into_iter().filter(|source| request.contains(&format!("from-{source}"))) {
                recorded.tenants.insert(source, request.header("x-scope-orgid").unwrap_or_default().to_owned());
            }
            (204, "")
        });
        Backends { sink: sink().await, recorder, recorded }
    }

    fn add_to(&self, mut setup: Setup, tenant_labels: &str) -> Setup {
        let (recorder, pyroscope) = (self.recorder, self.sink.pyroscope.expect("the sink has this listener"));
        setup.send = format!(
            "pyroscope: {{ p: {{ url: 'http://{pyroscope}' }} }}\n  \
             remote_write: {{ m: {{ url: 'http://{recorder}/api/v1/write', protocol: 1 }} }}"
        );
        setup
            .loki("logs", self.sink.loki, "")
            .loki("tenants", Some(recorder), &format!("tenant: {{ from: [ {tenant_labels} ], default: none }}"))
            .otlp("tempo", self.sink.otlp_grpc, "signals: [ traces ]")
    }

    fn wait_for_all(&self, directory: &str) -> Delivered {
        let has_span_and_lines = |records: &Vec<Value>| records.len() > LOG_SOURCES.len();
        let records = eventually("all records", TIMEOUT, || Some(self.sink.recent()).filter(has_span_and_lines));
        eventually("all tenants, series and profiles", TIMEOUT, || {
            let recorded = self.recorded.lock();
            let has_profile = !self.sink.profiles().ingested.is_empty();
            recorded.tenants.len() == LOG_SOURCES.len() && recorded.series.len() == 3 && has_profile
        });

        let (lines, spans): (Vec<Value>, Vec<Value>) = records.into_iter().partition(|it| it["line"].is_string());
        let line = |it: &Value| format!("{} {} {}", it["line"], it["labels"], it["metadata"]).replace(directory, "");
        Delivered {
            lines: lines.iter().map(|it| line(it).replace('\\', "")).collect(),
            resources_of_spans: spans
                .iter()
                .map(|it| it["request"]["resourceSpans"][0]["resource"].to_string())
                .collect(),
            profiles: self.sink.profiles().ingested.into_iter().map(|profile| profile.query).collect(),
            ..std::mem::take(&mut *self.recorded.lock())
        }
    }
}

fn post(to: SocketAddr, path: &str, body: &Value) {
    let response =
        http::request(to, "POST", path, &[("content-type", "application/json")], body.to_string().as_bytes());
    assert!(response.expect("send the HTTP request").status < 300, "{path}");
}

fn send_otlp(to: SocketAddr) {
    let now = now_ns().to_string();
    let attribute = |key: &str, value: &str| json!({ "key": key, "value": { "stringValue": value } });
    let attributes = [attribute("service.name", "shop"), attribute("site", "otlp"), attribute("box", "south")];
    let resource = json!({ "attributes": attributes });

    let record = json!({ "timeUnixNano": now, "body": { "stringValue": "from-otlp" } });
    post(
        to,
        "/v1/logs",
        &json!({ "resourceLogs": [{ "resource": resource, "scopeLogs": [{ "logRecords": [record] }] }] }),
    );

    let span = json!({ "traceId": "1".repeat(32), "spanId": "2".repeat(16), "name": "pay", "startTimeUnixNano": now });
    post(
        to,
        "/v1/traces",
        &json!({ "resourceSpans": [{ "resource": resource, "scopeSpans": [{ "spans": [span] }] }] }),
    );

    let metric = json!({ "name": "queue_length", "gauge": { "dataPoints": [{ "timeUnixNano": now, "asInt": "1" }] } });
    let scopes = json!([{ "metrics": [metric] }]);
    post(to, "/v1/metrics", &json!({ "resourceMetrics": [{ "resource": resource, "scopeMetrics": scopes }] }));

    let path = "/ingest?name=shop%7Bbox=south%7D&from=1700000000&until=1700000010&format=jfr";
    post(to, path, &json!("FLR"));
}

/// Gives every source of the gateway one record. Returns `None` if the journal cannot be written.
fn feed(mut setup: Setup, backends: &Backends, target: SocketAddr) -> Option<Delivered> {
    let mut probe = ProbeSetup::default();
    let dir = probe.dir.display().to_string();
    let (time, container) = (now_text(), "a".repeat(64));
    let files = [
        ("file/a.log".to_owned(), "from-file".to_owned()),
        ("parsed/a.log".to_owned(), "level=warn msg=from-parsed user=ann".to_owned()),
        (
            "pods/shop_web-1_0f3c2a1e-7b5d-4c6e-8a9b-1d2e3f4a5b6c/pod/0.log".to_owned(),
            format!("{time} stdout F from-pod"),
        ),
        (
            format!("containers/{container}/{container}-json.log"),
            json!({ "log": "from-docker\n", "stream": "stdout", "time": time }).to_string(),
        ),
    ];
    for (name, line) in files {
        let path = probe.dir.join(name);
        fs::create_dir_all(path.parent()?).expect("create the directory");
        fs::write(path, line + "\n").expect("write the file");
    }
    write_journal(&probe.dir.join("journal"), &[("ssh.service", 6, "from-journal")])?;

    let arguments = format!(
        "--no-cpu --files file={dir}/file/*.log --files parsed={dir}/parsed/*.log --containers {dir}/containers"
    );
    probe.arguments = arguments.split(' ').map(str::to_owned).collect();
    let [loki, syslog, remote_write] = [(); 3].map(|()| free_address());
    setup.receive = format!(
        "loki: {{ listen: '{loki}', labels: {{ site: loki }} }}
  syslog: {{ gear: {{ tcp: '{syslog}', labels: {{ site: syslog }} }} }}
  remote_write: {{ listen: '{remote_write}' }}"
    );
    setup.extra = format!(
        "probe: {{ socket: {dir}/run/probe.sock }}
logs:
  pods: {{ labels: [ container ] }}
  docker: {{ labels: {{ site: docker }} }}
  journal: {{ directory: {dir}/journal, labels: {{ site: journal }} }}
  files:
    file: {{ labels: {{ job: tills, site: file, box: south }} }}
    parsed: {{ labels: {{ job: tills, site: parsed }}, parse: auto }}
scrape:
  static:
    shop: {{ interval: 1s, targets: [ '{target}' ], labels: {{ site: scrape, box: south, instance: till }} }}
"
    );

    let _running = (probe.start(), setup.start());
    send_otlp(setup.otlp_http);
    let stream = json!({ "stream": { "box": "south" }, "values": [[now_ns().to_string(), "from-loki"]] });
    post(loki, "/loki/api/v1/push", &json!({ "streams": [stream] }));
    let mut connection = TcpStream::connect(syslog).expect("connect to the listener");
    connection.write_all(b"<13>1 - till pay - - - from-syslog\n").expect("send the message");
    let now_ms = e2e::now_ms();
    assert!(write(remote_write, 0..1, now_ms..now_ms + 1).status < 300);

    Some(backends.wait_for_all(&dir))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn every_source_delivers_the_same_through_a_core_which_can_add_the_verified_name() {
    if let Some(why) = missing() {
        return skip("sources through a core", &why);
    }
    let backends = [Backends::start().await, Backends::start().await, Backends::start().await];
    let target = stand_in::start(|_| (200, "queue_length 1\n"));

    block_in_place(|| {
        let through_core = |backends: &Backends, settings: &str, tenant_labels: &str| {
            let (core, at) = open_core(settings);
            let core = backends.add_to(core, tenant_labels);
            let _running = core.start();
            feed(Setup { name: "e2e".into(), ..joined_edge(&core, at, "north", "") }, backends, target)
        };
        let Some(direct) = feed(backends[0].add_to(Setup::default(), "site, container"), &backends[0], target) else {
            return skip("sources through a core", "systemd-journal-remote is missing");
        };
        assert!(direct.tenants.iter().all(|(source, tenant)| source == tenant), "{direct:#?}");
        assert_eq!(through_core(&backends[1], "", "site, container").as_ref(), Some(&direct));

        let named = through_core(&backends[2], "name_label: box", "box").expect("the journal was written before");
        assert!(named.tenants.values().all(|tenant| tenant == "north"), "{named:#?}");
        for record in named.lines.iter().chain(&named.series) {
            assert!(record.contains(r#"box="north""#) && !record.contains("south"), "{record}");
        }
        for record in named.resources_of_spans.iter().chain(&named.profiles) {
            assert!(record.contains("north") && !record.contains("south"), "{record}");
        }
    });
}
