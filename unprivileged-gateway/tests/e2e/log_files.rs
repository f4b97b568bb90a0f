//! Tests that every line reaches the backend while log files are written, rotated and compressed.

use e2e::gateway::Setup;
use e2e::load::{missing_lines, sink};
use e2e::probe::{ProbeSetup, missing};
use e2e::{eventually, print_line, rounds, skip};
use loadgen::pod_logs::traces::{SECRET_MARKS, SECRET_PATTERN, is_whole_and_redacted};
use loadgen::pod_logs::{self, Behaviour, Kubelet, Written};
use loadgen::sink::{Options, Sink};
use nix::sys::signal::Signal;
use std::cell::Cell;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};
use tokio::task::block_in_place;

const TIMEOUT: Duration = Duration::from_secs(180);
/// At this rate and length, each of two containers fills a file of 10 MB per second.
const LINES_PER_SECOND: u32 = 45_000;
const LINE_BYTES: u16 = 400;
/// At this rate each stream is written hundreds of times per second, so no record is open for `multiline.wait`.
const TRACES_PER_SECOND: u32 = 1_500;
/// The probe's downtime, which is long enough for a file to be written, rotated and compressed. It also exceeds
/// `multiline.wait`, so a gateway that ends its open records meanwhile breaks them.
const DOWNTIME: Duration = Duration::from_millis(3_200);

pub(crate) fn setups(sink: &Sink, logs: &str) -> (Setup, ProbeSetup) {
    let mut setup = Setup::default().loki("logs", sink.loki, "");
    let mut probe = ProbeSetup::default();
    probe.arguments = vec!["--no-cpu".into()];
    setup.extra = format!("probe: {{ socket: {} }}\nlogs: {logs}\n", probe.socket().display());
    (setup, probe)
}

/// Starts a sink that keeps up to `keep` records. Loki's default limits would allow a fifth of the campaigns' rate.
async fn unlimited_sink(keep: usize) -> Sink {
    let mut options = Options { loki: Some(([127, 0, 0, 1], 0).into()), keep, ..Options::default() };
    let limits = &mut options.settings.loki;
    limits.ingestion_rate_mb = 1_000.0;
    limits.ingestion_burst_size_mb = 1_000.0;
    limits.per_stream_rate_limit = 1 << 30;
    limits.per_stream_rate_limit_burst = 1 << 30;
    Sink::start(options).await.expect("start the test server")
}

/// Alternately stops the probe and the gateway with `signal` while containers write, and waits until every line has
/// arrived. `check` is called after each stop and at the end, and must panic if a line is corrupt.
fn campaign(
    sink: &Sink,
    setup: &Setup,
    probe_setup: &ProbeSetup,
    options: pod_logs::Options,
    signal: Signal,
    check: impl Fn(),
) -> Written {
    let mut probe = probe_setup.start();
    let mut gateway = setup.start();
    let begun = Instant::now();
    let what = if options.traces { "records of several lines" } else { "lines" };
    let kubelet = Kubelet::start(options);
    let ends = 2 * u64::from(rounds("BULKHEAD_ROTATION_ROUNDS", 1));
    for round in 0..ends {
        // Spread the signals over a rotation. No result depends on these durations.
        sleep(Duration::from_millis(1_500 + round * 617 % 2_300));
        if round % 2 == 0 {
            probe.signal(signal);
            probe.wait(TIMEOUT);
            sleep(DOWNTIME);
            check();
            probe = probe_setup.start();
        } else {
            gateway.signal(signal);
            gateway.wait_exit(TIMEOUT);
            check();
            gateway = setup.start();
        }
    }
    let written = kubelet.stop();
    let seconds = begun.elapsed().as_secs_f64();
    eventually("every line at the backend", TIMEOUT, || missing_lines(sink, &written) == 0);
    check();
    let duplicates = sink.report(false).duplicates;
    print_line(&format!(
        "rotation, {ends} times {signal}: {} {what} at {:.1} MB/s, {} rotations ({} within a record); missing 0, \
         corrupt 0, duplicated {duplicates}",
        written.lines,
        written.bytes as f64 / 1e6 / seconds,
        written.rotations,
        written.rotations_in_a_record
    ));
    // On an overloaded machine the backend may not respond before a stopping gateway has to exit.
    let log = fs::read_to_string(setup.stderr_path()).expect("read the process log");
    let may_repeat = signal == Signal::SIGKILL || log.contains("stopped during a batch");
    assert!(duplicates == 0 || may_repeat, "{duplicates} duplicate lines after {signal}");
    written
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn timed_rotation_with_compression_loses_no_line_and_repeats_lines_only_after_a_kill() {
    if let Some(why) = missing() {
        return skip("rotation with compression", &why);
    }
    for signal in [Signal::SIGTERM, Signal::SIGKILL] {
        let sink = unlimited_sink(0).await;
        let (setup, probe_setup) = setups(&sink, "{ pods: {} }");
        let behaviour = Behaviour { split_lines: true, compress: true, ..Behaviour::default() };
        let options = pod_logs::Options::new(&probe_setup.log_root, 2, LINES_PER_SECOND, 10_000_000, behaviour);
        let check = || {
            let loki = sink.report(false).listeners.remove("loki").unwrap_or_default();
            let expected_bytes = loki.records * u64::from(LINE_BYTES);
            assert_eq!((loki.unnumbered, loki.line_bytes), (0, expected_bytes), "some lines are corrupt");
        };
        block_in_place(|| {
            campaign(
                &sink,
                &setup,
                &probe_setup,
                pod_logs::Options { line_bytes: LINE_BYTES, ..options },
                signal,
                check,
            )
        });
    }
}

/// Returns whether a file below `directory` contains one of the texts.
fn is_stored(directory: &Path, texts: &[&str]) -> bool {
    let mut grep = Command::new("grep");
    grep.arg("-rqaF").args(texts.iter().flat_map(|text| ["-e", *text])).arg(directory);
    grep.status().expect("run grep").success()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn timed_stack_traces_stay_whole_and_redacted_through_rotations_and_kills() {
    if let Some(why) = missing() {
        return skip("rotation with stack traces", &why);
    }
    let sink = unlimited_sink(usize::MAX).await;
    let (mut setup, probe_setup) = setups(&sink, "{ pods: { parse: auto } }");
    let redact = format!("process: [ {{ name: keys, signal: logs, redact: {{ line: '{SECRET_PATTERN}' }} }} ]\n");
    setup.extra.push_str(&redact);
    let seed = u64::from(rounds("BULKHEAD_ROTATION_SEED", 1));
    let behaviour = Behaviour { split_lines: true, compress: true, churn: Some(seed), ..Behaviour::default() };
    let options = pod_logs::Options::new(&probe_setup.log_root, 4, TRACES_PER_SECOND, 300_000, behaviour);
    let saw_stored_text = Cell::new(false);
    let check = || {
        for record in sink.take_recent() {
            let text = record["line"].as_str().unwrap_or_default();
            assert!(is_whole_and_redacted(text), "a record of {} is corrupt:\n{text}", record["labels"]);
        }
        assert!(!is_stored(&setup.storage, &SECRET_MARKS), "a secret is in the storage directory");
        saw_stored_text.set(saw_stored_text.get() || is_stored(&setup.storage, &["has no price"]));
    };
    let options = pod_logs::Options { traces: true, ..options };
    let written = block_in_place(|| campaign(&sink, &setup, &probe_setup, options, Signal::SIGKILL, check));
    assert!(saw_stored_text.get(), "the WAL never held readable text, so the search for secrets proves nothing");
    assert!(written.rotations_in_a_record > 5, "too few records were cut by a rotation: {written:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn text_arrives_as_utf8_and_read_errors_are_counted_by_file() {
    if let Some(why) = missing() {
        return skip("encodings of log files", &why);
    }
    let sink = sink().await;
    let (setup, mut probe) = setups(&sink, "{ files: { app: {}, old: { encoding: windows-1251 } } }");
    for set in ["app", "old"] {
        probe.arguments.extend(["--files".into(), format!("{set}={}/{set}-*", probe.dir.display())]);
    }
    let write = |name: &str, bytes: &[u8]| fs::write(probe.dir.join(name), bytes).expect("write the file");
    let units = || "\u{feff}Gerät 上\r\nlast words".encode_utf16();
    write("app-little", &units().flat_map(u16::to_le_bytes).collect::<Vec<u8>>());
    write("app-big", &units().flat_map(u16::to_be_bytes).collect::<Vec<u8>>());
    write("app-marked", "\u{feff}läuft\n".as_bytes());
    write("app-latin", b"\xfcber\n");
    write("old-cyrillic", b"\xe4\xe0\n");
    write("plain", b"archived\n");
    let archive = Command::new("gzip").arg("-c").arg(probe.dir.join("plain")).output().expect("run the command").stdout;
    write("app-cut.gz", &archive[..archive.len() - 6]);

    block_in_place(|| {
        let _running = (probe.start(), setup.start());
        let expected = ["Gerät 上", "Gerät 上", "archived", "last words", "last words", "läuft", "да", "\u{fffd}ber"];
        let records =
            eventually("every line", TIMEOUT, || Some(sink.recent()).filter(|all| all.len() >= expected.len()));
        let mut lines: Vec<&str> = records.iter().filter_map(|record| record["line"].as_str()).collect();
        lines.sort_unstable();
        assert_eq!(lines, expected);
        let faults = |labels: &str| setup.metric("bulkhead_log_file_faults_total", labels);
        for labels in [r#"app-latin",reason="encoding""#, r#"app-cut.gz",reason="damaged""#] {
            eventually(labels, TIMEOUT, || faults(labels));
        }
        assert_eq!(faults(""), Some(2.0));
    });
}
