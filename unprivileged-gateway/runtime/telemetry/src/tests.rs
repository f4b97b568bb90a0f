use super::*;
use crate::kubernetes::{KubernetesSnapshot, WatchedKind};
use metrics::scrape::{Format as ScrapeFormat, ScrapeOptions, ScrapeTime, TargetCache};
use metrics::series::{Part, parts};
use std::collections::BTreeSet;
use std::time::Instant;

fn loki(name: &str) -> DestinationInfo {
    DestinationInfo {
        kind: "loki".to_owned(),
        name: name.to_owned(),
        wire: ExportProtocol::LokiPush,
        signals: vec![Signal::Logs],
        url: "http://127.0.0.1:3100/loki/api/v1/push".to_owned(),
        host: "127.0.0.1:3100".to_owned(),
        tenant: "demo".to_owned(),
        ..DestinationInfo::default()
    }
}

fn tempo() -> DestinationInfo {
    DestinationInfo {
        kind: "otlp".to_owned(),
        name: "tempo".to_owned(),
        wire: ExportProtocol::OtlpGrpc,
        signals: vec![Signal::Traces, Signal::Logs, Signal::Metrics],
        host: "127.0.0.1:4317".to_owned(),
        ..loki("")
    }
}

fn pyroscope() -> DestinationInfo {
    DestinationInfo {
        kind: "pyroscope".to_owned(),
        name: "profiles".to_owned(),
        wire: ExportProtocol::PyroscopePush,
        signals: vec![Signal::Profiles],
        host: "127.0.0.1:4040".to_owned(),
        ..loki("")
    }
}

fn mimir() -> DestinationInfo {
    DestinationInfo {
        kind: "remote_write".to_owned(),
        name: "mimir".to_owned(),
        wire: ExportProtocol::RemoteWrite,
        signals: vec![Signal::Metrics],
        url: "http://127.0.0.1:9009/api/v1/push".to_owned(),
        host: "127.0.0.1:9009".to_owned(),
        ..loki("")
    }
}

/// Records a job with one target and one failed scrape.
fn scraped(telemetry: &Telemetry) {
    use std::time::Duration;
    telemetry
        .scrapes()
        .watch(|| scrape::Pools { by_job: [("static/node".into(), (1, 0))].into(), ..Default::default() });
    telemetry.scrapes().interval(Duration::from_secs(30), Duration::from_millis(30_010));
    telemetry.scrapes().scraped(&Default::default(), Duration::from_millis(12), Some("timeout"));
}

/// Returns counters and a snapshot with four destinations, in which every kind of event has occurred.
fn populated() -> (Telemetry, StatusSnapshot) {
    let telemetry = Telemetry::new();
    telemetry.accepted(Source::OtlpGrpc, Signal::Logs, 10, 4000);
    telemetry.refused(Source::OtlpHttp, Signal::Traces, "full", 3);
    telemetry.dropped(Signal::Logs, "no-health", 2);
    telemetry.damaged(Signal::Logs.name(), "damaged", 1);
    telemetry.host_unread("pressure", "missing");
    telemetry.certificates([(("http.tls".to_owned(), "/etc/bulkhead/page.pem".to_owned()), 1_900_000_000)].into());
    telemetry.committed(Signal::Logs.name(), 0.002);
    telemetry.call(Source::OtlpGrpc, Signal::Logs, 0, 0.003);
    telemetry.call(Source::OtlpHttp, Signal::Traces, 503, 0.003);
    telemetry.config_loaded("ab12");
    telemetry.sampling().set(api::SamplerStatus {
        destination: "otlp/tempo".into(),
        ledgers: vec![api::SamplingLedger {
            destination: "otlp/tempo".into(),
            signal: "traces".into(),
            ..Default::default()
        }],
        kept_traces: [("errors".to_owned(), 1)].into(),
        ..Default::default()
    });
    let one = |name: &str| vec![ipc::Count { name: name.to_owned(), value: 1 }];
    let status = ipc::Status {
        cpus: vec![ipc::CpuCount { cpu: 0, samples: 97 }],
        files_refused: one("link"),
        runtime_faults: one("bad_frame"),
        log_dropped: one("deleted"),
        ..ipc::Status::default()
    };
    let target = telemetry.scrapes().add_pull_target("profiles/cpu".into(), "shop/cart".into());
    telemetry.scrapes().profile_pulled(&target, true);
    // Its series ends when it is dropped.
    std::mem::forget(target);
    telemetry.incidents().set(vec![("cart".into(), 1)]);
    telemetry.probe().connected(true);
    telemetry.probe().status([1; 16], &status);
    telemetry.probe().file_fault("/var/log/app.log", FileFault::Encoding);
    scraped(&telemetry);
    let mut destinations = Vec::new();
    for info in [loki("logs"), tempo(), pyroscope(), mimir()] {
        let destination = telemetry.register(info);
        for signal in destination.info().signals.clone() {
            let quarantined = [("line_too_long", RecordsAndBytes { records: 1, bytes: 300_000 })];
            let finished_records = FinishedRecords {
                sent: 5,
                sent_bytes: 900,
                quarantined: &quarantined,
                dropped: &[("discarded", 1)],
                damaged: 1,
                unwanted: 0,
                ..FinishedRecords::default()
            };
            destination.record_finished(signal, &finished_records, || ());
            destination.retried(signal);
            destination.request(Request {
                signal,
                status: 204,
                seconds: 0.01,
                bytes: 900,
                items: 5,
                age_s: Some(0.2),
                shard: 0,
                last_seq: 0,
            });
        }
        let waiting = Waiting { records: 2, bytes: 800, oldest_age_s: 1.5 };
        let backlog = || BacklogTotals { accepted: 10, waiting };
        let ledgers = destination.info().signals.iter().map(|signal| destination.read(*signal, backlog)).collect();
        destinations.push(DestinationStatus {
            info: destination.info().clone(),
            configured: true,
            state: DestinationState::Ok,
            last_error: None,
            next_try_ms: None,
            ledgers,
            condition: Condition {
                rejections: [("refused".to_owned(), Rejection::default())].into(),
                ..Condition::default()
            },
        });
    }
    let log = |name| LogStatus {
        name,
        served: true,
        bytes: 4096,
        segments: 1,
        guarantee_bytes: 1 << 20,
        capacity_bytes: 4 << 20,
        fill: 0.1,
        closed: None,
    };
    let logs = vec![log("logs"), log("traces"), log(QUARANTINE)];
    let pods = WatchedKind { kind: "Pod", ..WatchedKind::default() };
    let kubernetes = KubernetesSnapshot {
        server: "https://10.0.0.1".to_owned(),
        kinds: [("pods", pods)].into(),
        ..KubernetesSnapshot::default()
    };
    let cluster = Some(crate::cluster::ClusterSnapshot::fake());
    telemetry.parse_failed("logs.pods.parse", "format", 3);
    telemetry.components().set_supervised(vec![api::ComponentStatus { name: "probe".into(), ..Default::default() }]);
    telemetry.set_rules([("cards", Signal::Logs, "redact")].into_iter());
    let processed = [(Signal::Logs, [("debug-lines".to_owned(), 4)].into())].into();
    (telemetry, StatusSnapshot { logs, destinations, kubernetes, cluster, processed, ..StatusSnapshot::default() })
}

fn text_of(telemetry: &Telemetry, snapshot: &StatusSnapshot, format: Format) -> String {
    String::from_utf8(telemetry.exposition(format, snapshot).unwrap()).unwrap()
}

/// Returns the value of the only series of `name` that has all `labels`.
fn value(text: &str, name: &str, labels: &[&str]) -> f64 {
    let mut found = text.lines().filter(|line| {
        line.strip_prefix(name).is_some_and(|rest| rest.starts_with(['{', ' ']))
            && labels.iter().all(|label| line.contains(label))
    });
    let line = found.next().unwrap_or_else(|| panic!("no {name} with {labels:?}"));
    assert!(found.next().is_none(), "more than one {name} with {labels:?}");
    line.rsplit(' ').next().unwrap().parse().unwrap()
}

#[test]
fn the_ledger_of_every_destination_adds_up_in_the_exposition() {
    let (telemetry, snapshot) = populated();
    let text = text_of(&telemetry, &snapshot, Format::Classic);
    for (signal, name) in [("logs", "loki/logs"), ("traces", "otlp/tempo"), ("logs", "otlp/tempo")] {
        let labels = [format!("signal=\"{signal}\""), format!("destination=\"{name}\"")];
        let labels: Vec<&str> = labels.iter().map(String::as_str).collect();
        let parts = [
            "bulkhead_sent_records_total",
            "bulkhead_waiting_records",
            "bulkhead_quarantined_records_total",
            "bulkhead_destination_dropped_records_total",
            "bulkhead_destination_damaged_records_total",
            "bulkhead_destination_unaccounted_records_total",
        ];
        let sum: f64 = parts.iter().map(|part| value(&text, part, &labels)).sum();
        assert_eq!(value(&text, "bulkhead_destination_accepted_records_total", &labels), sum);
        assert_eq!(sum, 10.0);
    }
}

#[test]
fn a_ledger_adds_up_during_concurrent_updates() {
    use std::sync::atomic::AtomicBool;
    let telemetry = Telemetry::new();
    let destination = telemetry.register(loki("logs"));
    // This is the WAL's side of the ledger: the accepted and the finished records.
    let log = Arc::new(Mutex::new((0_u64, 0_u64)));
    let stop = Arc::new(AtomicBool::new(false));
    let mover = std::thread::spawn({
        let destination = destination.clone();
        let log = log.clone();
        let stop = stop.clone();
        move || {
            while !stop.load(Ordering::Relaxed) {
                log.lock().0 += 3;
                let finished_records = FinishedRecords { sent: 2, damaged: 1, ..FinishedRecords::default() };
                destination.record_finished(Signal::Logs, &finished_records, || log.lock().1 += 3);
            }
        }
    });
    for _ in 0..20_000 {
        let ledger = destination.read(Signal::Logs, || {
            let (entered, finished) = *log.lock();
            let waiting = Waiting { records: entered - finished, ..Waiting::default() };
            BacklogTotals { accepted: entered, waiting }
        });
        assert!(ledger.adds_up(), "{ledger:?}");
    }
    stop.store(true, Ordering::Relaxed);
    mover.join().unwrap();
}

#[test]
fn moving_the_cursor_and_counting_records_is_atomic() {
    use std::sync::mpsc;
    use std::time::Duration;
    let telemetry = Telemetry::new();
    let destination = telemetry.register(loki("logs"));
    let finished = Arc::new(AtomicU64::new(0));
    let (go, started) = mpsc::channel();
    let (notify, seen) = mpsc::channel();
    let reader = std::thread::spawn({
        let destination = destination.clone();
        let finished = finished.clone();
        move || {
            started.recv().unwrap();
            let ledger = destination.read(Signal::Logs, || {
                let waiting = Waiting { records: 5 - finished.load(Ordering::SeqCst), ..Waiting::default() };
                BacklogTotals { accepted: 5, waiting }
            });
            notify.send(ledger).unwrap();
        }
    });
    let early =
        destination.record_finished(Signal::Logs, &FinishedRecords { sent: 5, ..FinishedRecords::default() }, || {
            finished.store(5, Ordering::SeqCst);
            go.send(()).unwrap();
            // This must time out. A reader that was not blocked would finish immediately.
            seen.recv_timeout(Duration::from_millis(100))
        });
    assert!(early.is_err(), "the ledger was read during the update: {early:?}");
    assert!(seen.recv().unwrap().adds_up());
    reader.join().unwrap();
}

#[test]
fn alloys_names_show_the_same_numbers_as_ours() {
    let (telemetry, snapshot) = populated();
    let text = text_of(&telemetry, &snapshot, Format::Classic);
    let logs = ["signal=\"logs\"", "destination=\"loki/logs\""];
    let host = ["host=\"127.0.0.1:3100\""];
    assert_eq!(
        value(&text, "loki_write_sent_entries_total", &host),
        value(&text, "bulkhead_sent_records_total", &logs)
    );
    let too_long = ["host=\"127.0.0.1:3100\"", "reason=\"line_too_long\""];
    assert_eq!(value(&text, "loki_write_dropped_entries_total", &too_long), 1.0);
    let grpc = ["transport=\"grpc\"", "component_id=\"otelcol.receiver.otlp.default\""];
    assert_eq!(value(&text, "otelcol_receiver_accepted_log_records_total", &grpc), 10.0);
    let tempo = ["exporter=\"otlp/otelcol.exporter.otlp.tempo\"", "data_type=\"traces\""];
    assert_eq!(value(&text, "otelcol_exporter_queue_size", &tempo), 800.0);
    assert_eq!(value(&text, "otelcol_exporter_queue_capacity", &tempo), (4 << 20) as f64);
}

#[test]
fn every_queue_has_capacity_even_before_its_wal_is_known() {
    let (telemetry, mut snapshot) = populated();
    snapshot.logs.clear();
    let text = text_of(&telemetry, &snapshot, Format::Classic);
    let lines: Vec<&str> = text.lines().filter(|l| l.starts_with("otelcol_exporter_queue_capacity{")).collect();
    assert_eq!(lines.len(), 4);
    assert!(lines.iter().all(|line| !line.ends_with(" 0")), "{lines:?}");
}

#[test]
fn a_source_has_series_of_refusals_once_it_is_in_use() {
    let telemetry = Telemetry::new();
    let series = || {
        let text = text_of(&telemetry, &StatusSnapshot::default(), Format::Classic);
        text.lines().filter(|line| line.starts_with("bulkhead_refused_records_total")).count()
    };
    assert_eq!(series(), REFUSAL_REASONS.len());
    telemetry.accepted(Source::OtlpGrpc, Signal::Traces, 1, 1);
    assert_eq!(series(), 2 * REFUSAL_REASONS.len());
}

#[test]
fn a_registered_destination_is_exported_at_zero() {
    let telemetry = Telemetry::new();
    let destination = telemetry.register(loki("logs"));
    let status = DestinationStatus {
        info: destination.info().clone(),
        configured: true,
        state: DestinationState::Idle,
        last_error: None,
        next_try_ms: None,
        ledgers: vec![destination.read(Signal::Logs, BacklogTotals::default)],
        condition: Condition::default(),
    };
    let snapshot = StatusSnapshot { destinations: vec![status], ..StatusSnapshot::default() };
    let text = text_of(&telemetry, &snapshot, Format::Classic);
    assert_eq!(value(&text, "bulkhead_sent_records_total", &["destination=\"loki/logs\""]), 0.0);
    assert_eq!(value(&text, "loki_write_dropped_entries_total", &["reason=\"rate_limited\""]), 0.0);
    let full = ["signal=\"logs\"", "source=\"otlp/http\"", "reason=\"full\""];
    assert_eq!(value(&text, "bulkhead_refused_records_total", &full), 0.0);
    assert_eq!(value(&text, "alloy_component_controller_running_components", &["health_type=\"exited\""]), 0.0);
}

#[test]
fn registering_twice_keeps_the_counters_and_a_new_url_resets_them() {
    let telemetry = Telemetry::new();
    let first = telemetry.register(loki("logs"));
    first.record_finished(Signal::Logs, &FinishedRecords { sent: 4, ..FinishedRecords::default() }, || ());
    let again = telemetry.register(loki("logs"));
    assert_eq!(again.read(Signal::Logs, BacklogTotals::default).sent, 4);
    let moved = telemetry.register(DestinationInfo { host: "other:3100".to_owned(), ..loki("logs") });
    assert_eq!(moved.read(Signal::Logs, BacklogTotals::default).sent, 0);
    assert_eq!(telemetry.0.destinations.lock().len(), 1);
}

#[test]
fn the_classic_text_names_counters_in_full_and_has_no_end_mark() {
    let (telemetry, snapshot) = populated();
    let classic = text_of(&telemetry, &snapshot, Format::Classic);
    assert!(classic.contains("# TYPE bulkhead_sent_records_total counter\n"));
    assert!(classic.contains("# HELP bulkhead_sent_records_total Records"));
    assert!(!classic.contains("_total_total") && !classic.contains("# EOF") && !classic.contains("# UNIT"));
    let open = text_of(&telemetry, &snapshot, Format::OpenMetrics);
    assert!(open.contains("# TYPE bulkhead_sent_records counter\n") && open.ends_with("# EOF\n"));
    let samples = |text: &str| text.lines().filter(|line| !line.starts_with('#')).count();
    assert_eq!(samples(&classic), samples(&open));
}

/// Returns the types and the samples that a scrape of `body` stores.
fn stored_by_scrape(body: &[u8], format: ScrapeFormat) -> BTreeSet<String> {
    let target = model::labels::Labels::new([("job", "gateway")]);
    let time = ScrapeTime { at_ms: 1_700_000_000_000, duration: Duration::ZERO };
    let mut stored = Vec::new();
    TargetCache::default().scraped(&ScrapeOptions::default(), &target, body, format, time, &mut stored).unwrap();
    let describe = |part| match part {
        Ok(Part::Series(series)) => format!("{:?} {:?}", series.labels, series.samples),
        other => format!("{other:?}"),
    };
    parts(&stored).map(describe).collect()
}

#[test]
fn protobuf_has_the_families_and_samples_of_the_classic_text() {
    let (telemetry, snapshot) = populated();
    let mut families = families::own(&telemetry, &snapshot);
    families.extend(alloy::parity(&telemetry, &snapshot));
    let protobuf = exposition::encode(&families, Format::Protobuf);
    let classic = exposition::encode(&families, Format::Classic);
    let from_protobuf = stored_by_scrape(&protobuf, ScrapeFormat::Protobuf);
    let from_text = stored_by_scrape(&classic, ScrapeFormat::Text);
    assert!(from_text.iter().any(|series| series.contains("_bucket")), "the test should cover a histogram");
    let differences: Vec<_> = from_protobuf.symmetric_difference(&from_text).collect();
    assert!(differences.is_empty(), "{differences:#?}");
}

#[test]
fn no_series_and_no_family_is_written_twice() {
    let (telemetry, snapshot) = populated();
    let text = text_of(&telemetry, &snapshot, Format::Classic);
    let mut seen = BTreeSet::new();
    for line in text.lines().filter(|line| !line.starts_with("# HELP")) {
        let series = line.rsplit_once(' ').map_or(line, |(series, _)| series);
        assert!(seen.insert(series), "{series}");
    }
}

#[test]
fn accept_headers_of_real_scrapers_get_what_they_prefer() {
    let prometheus_3 = "application/openmetrics-text;version=1.0.0;escaping=allow-utf-8;q=0.6,\
        application/openmetrics-text;version=0.0.1;q=0.5,text/plain;version=1.0.0;escaping=allow-utf-8;q=0.4,\
        text/plain;version=0.0.4;q=0.3,*/*;q=0.2";
    assert_eq!(negotiate(prometheus_3), Format::OpenMetrics);
    let native = "application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=delimited,\
        application/openmetrics-text;version=1.0.0;q=0.8,text/plain;version=0.0.4;q=0.5";
    assert_eq!(negotiate(native), Format::Protobuf);
    assert_eq!(negotiate("text/plain"), Format::Classic);
    assert_eq!(negotiate("*/*"), Format::Classic);
    assert_eq!(negotiate(""), Format::Classic);
    assert_eq!(negotiate("text/html,application/xhtml+xml;q=0.9"), Format::Classic);
    assert_eq!(negotiate("application/vnd.google.protobuf;q=1,;;;=,q=x"), Format::Classic);
    assert_eq!(negotiate("application/openmetrics-text;q=0"), Format::Classic);
}

#[test]
fn percentiles_come_from_the_last_commits() {
    let telemetry = Telemetry::new();
    assert_eq!(telemetry.commit_times(), CommitTimes::default());
    for milliseconds in 1..=100 {
        telemetry.committed("logs", f64::from(milliseconds) / 1000.0);
    }
    let times = telemetry.commit_times();
    assert_eq!((times.count, times.p50_ms.round(), times.p99_ms.round()), (100, 50.0, 99.0));
}

#[test]
fn a_refusal_a_full_quarantine_and_intended_drops_have_series_of_their_own() {
    let (telemetry, mut snapshot) = populated();
    snapshot.destinations[0].condition.refusal = Some(Refusal::new(Signal::Logs, 0, "HTTP 404 from x: private".into()));
    snapshot.destinations[1].condition.refusal = Some(Refusal::new(Signal::Logs, 0, "invalid certificate".into()));
    snapshot.destinations[0].info = Arc::new(DestinationInfo { url: "http://x/push?a=private".into(), ..loki("logs") });
    snapshot.destinations[2].condition.is_quarantine_full = true;
    let text = text_of(&telemetry, &snapshot, Format::Classic);
    let of = |name| ["loki/logs", "otlp/tempo", "pyroscope/profiles"].map(|to| value(&text, name, &[to]));
    assert_eq!(of("bulkhead_destination_refused"), [1.0, 1.0, 0.0]);
    assert_eq!(of("bulkhead_destination_refusal_status"), [404.0, 0.0, 0.0]);
    assert_eq!(of("bulkhead_destination_quarantine_full"), [0.0, 0.0, 1.0]);
    assert!(text.contains("url=\"http://x/push\"") && !text.contains("private"));
    // The alert DataDropped compares these two series, so their labels must be equal.
    let labels = ["{signal=\"logs\",rule=\"debug-lines\"}"];
    assert_eq!(value(&text, "bulkhead_dropped_records_total", &labels), 4.0);
    assert_eq!(value(&text, "bulkhead_process_dropped_records_total", &labels), 4.0);
    let labels = ["{rule=\"logs.pods.parse\",reason=\"format\"}"];
    assert_eq!(value(&text, "bulkhead_log_parse_failures_total", &labels), 3.0);
}

/// `docs/reference/metrics.md` has one row per family, with its name, type, labels and help text.
#[test]
fn docs_metrics_md_lists_exactly_what_is_exported() {
    let (telemetry, snapshot) = populated();
    telemetry.edges().sends("edge/core", &Signal::ALL);
    telemetry.edges().link("edge/core", "udp");
    let mut families = families::own(&telemetry, &snapshot);
    families.extend(alloy::parity(&telemetry, &snapshot));
    let live: String = families.iter().filter(|family| !family.rows.is_empty()).map(doc_row).collect();
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/reference/metrics.md");
    let manual = std::fs::read_to_string(path).unwrap();
    let written: String =
        manual.lines().filter(|line| line.starts_with("| `")).map(|line| format!("{line}\n")).collect();
    if std::env::var_os("BULKHEAD_REGENERATE").is_some() {
        return std::fs::write(path, manual.replace(&written, &live)).unwrap();
    }
    assert!(
        written == live,
        "docs/reference/metrics.md differs from the registry (BULKHEAD_REGENERATE=1 writes it):\n{live}"
    );
}

fn doc_row(family: &exposition::Family) -> String {
    let (suffix, kind) = match family.kind {
        exposition::MetricKind::Counter => ("_total", "counter"),
        exposition::MetricKind::Gauge => ("", "gauge"),
        exposition::MetricKind::Histogram => ("", "histogram"),
    };
    let mut labels = BTreeSet::new();
    for row in &family.rows {
        labels.extend(row.labels.iter().map(|(name, _)| *name));
    }
    let labels: Vec<&str> = labels.into_iter().collect();
    format!("| `{}{suffix}` | {kind} | {} | {} |\n", family.name, labels.join(", "), family.help)
}

/// Runs `promtool check metrics` if promtool is in `PATH` or is set in `BULKHEAD_PROMTOOL`.
#[test]
#[ignore = "slow"]
fn promtool_accepts_the_classic_text() {
    use std::io::Write as _;
    use std::process::{Command, Stdio};
    let promtool = std::env::var("BULKHEAD_PROMTOOL").unwrap_or_else(|_| "promtool".to_owned());
    let command =
        Command::new(&promtool).args(["check", "metrics"]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
    let Ok(mut child) = command else {
        return testkit::skip("promtool_accepts_the_classic_text", &format!("no {promtool}; set BULKHEAD_PROMTOOL"));
    };
    let (telemetry, snapshot) = populated();
    let text = telemetry.exposition(Format::Classic, &snapshot).unwrap();
    child.stdin.take().unwrap().write_all(&text).unwrap();
    let output = child.wait_with_output().unwrap();
    // Exit code 1 is a parse error. Code 3 is a lint warning, which Alloy's metric names cause.
    assert!(matches!(output.status.code(), Some(0 | 3)), "{}", String::from_utf8_lossy(&output.stdout));
}

#[test]
fn throughput_covers_recent_seconds_and_counts_only_sent_records() {
    let destination = Telemetry::new().register(loki("logs"));
    assert_eq!(destination.pace(Instant::now()), None);
    let mut request = Request {
        signal: Signal::Logs,
        status: 204,
        seconds: 0.1,
        bytes: 1,
        items: 1_000,
        age_s: None,
        shard: 0,
        last_seq: 0,
    };
    for _ in 0..50 {
        destination.request(request);
    }
    let rate = destination.pace(Instant::now()).map(|pace| pace.records_per_s);
    assert_eq!(rate, Some(0.0), "a response with status 204 may still report that nothing was written");
    destination.record_finished(Signal::Logs, &FinishedRecords { sent: 50_000, ..FinishedRecords::default() }, || ());
    request.status = 500;
    request.seconds = 0.4;
    destination.request(request);
    let pace = destination.pace(Instant::now()).expect("a request was recorded");
    assert_eq!((pace.records_per_s, pace.p99_ms), (50_000.0, 400.0));
    assert_eq!(destination.pace(Instant::now() + Duration::from_secs(11)), None);
}
