//! Tests that every line reaches the backend while log files are written, rotated and compressed.

use crate::{alone, shared};
use e2e::gateway::Setup;
use e2e::load::{missing_lines, sink};
use e2e::probe::{ProbeSetup, missing};
use e2e::{eventually, print_line, rounds, skip};
use loadgen::pod_logs::{self, Behaviour, Kubelet};
use loadgen::sink::{Options, Sink};
use nix::sys::signal::Signal;
use std::fs;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};
use tokio::task::block_in_place;

const TIMEOUT: Duration = Duration::from_secs(180);
/// At this rate and length, each of two containers fills a file of 10 MB per second.
const LINES_PER_SECOND: u32 = 45_000;
const LINE_BYTES: u16 = 400;
/// The probe's downtime, which is long enough for a file to be written, rotated and compressed.
const DOWNTIME: Duration = Duration::from_millis(3_200);

fn setups(sink: &Sink, logs: &str) -> (Setup, ProbeSetup) {
    let (mut setup, mut probe) = (Setup::default().loki("logs", sink.loki, ""), ProbeSetup::default());
    probe.arguments = vec!["--no-cpu".into()];
    setup.extra = format!("probe: {{ socket: {} }}\nlogs: {logs}\n", probe.socket().display());
    (setup, probe)
}

/// Alternately stops the probe and the gateway with `signal` while containers write.
fn campaign(sink: &Sink, signal: Signal) {
    let (setup, probe_setup) = setups(sink, "{ pods: {} }");
    let (mut probe, mut gateway) = (probe_setup.start(), setup.start());
    let begun = Instant::now();
    let behaviour = Behaviour { split_lines: true, compress: true, ..Behaviour::default() };
    let options = pod_logs::Options::new(&probe_setup.log_root, 2, LINES_PER_SECOND, 10_000_000, behaviour);
    let kubelet = Kubelet::start(pod_logs::Options { line_bytes: LINE_BYTES, ..options });
    let ends = 2 * u64::from(rounds("BULKHEAD_ROTATION_ROUNDS", 1));
    for round in 0..ends {
        // Spread the signals over a rotation. No result depends on these durations.
        sleep(Duration::from_millis(1_500 + round * 617 % 2_300));
        if round % 2 == 0 {
            probe.signal(signal);
            probe.wait(TIMEOUT);
            sleep(DOWNTIME);
            probe = probe_setup.start();
        } else {
            gateway.signal(signal);
            gateway.wait_exit(TIMEOUT);
            gateway = setup.start();
        }
    }
    let (written, seconds) = (kubelet.stop(), begun.elapsed().as_secs_f64());
    eventually("every line at the backend", TIMEOUT, || missing_lines(sink, &written) == 0);
    let report = sink.report(false);
    let loki = &report.listeners["loki"];
    assert_eq!((loki.unnumbered, loki.line_bytes), (0, loki.records * u64::from(LINE_BYTES)), "some lines are corrupt");
    print_line(&format!(
        "rotation, {ends} times {signal}: {} lines at {:.1} MB/s, {} rotations; missing 0, corrupt 0, duplicated {}",
        written.lines,
        written.bytes as f64 / 1e6 / seconds,
        written.rotations,
        report.duplicates
    ));
    // On an overloaded machine the backend may not respond before a stopping gateway has to exit.
    let log = fs::read_to_string(setup.stderr_path()).expect("read the process log");
    let may_repeat = signal == Signal::SIGKILL || log.contains("stopped during a batch");
    assert!(report.duplicates == 0 || may_repeat, "{} duplicate lines after {signal}", report.duplicates);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rotation_with_compression_loses_no_line_and_repeats_lines_only_after_a_kill() {
    if let Some(why) = missing() {
        return skip("rotation with compression", &why);
    }
    let _guard = alone().await;
    for signal in [Signal::SIGTERM, Signal::SIGKILL] {
        let mut options = Options { loki: Some(([127, 0, 0, 1], 0).into()), ..Options::default() };
        // Loki's default limits allow a fifth of this rate.
        let limits = &mut options.settings.loki;
        (limits.ingestion_rate_mb, limits.ingestion_burst_size_mb) = (1_000.0, 1_000.0);
        (limits.per_stream_rate_limit, limits.per_stream_rate_limit_burst) = (1 << 30, 1 << 30);
        let sink = Sink::start(options).await.expect("start the test server");
        block_in_place(|| campaign(&sink, signal));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn text_arrives_as_utf8_and_read_errors_are_counted_by_file() {
    if let Some(why) = missing() {
        return skip("encodings of log files", &why);
    }
    let _guard = shared().await;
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
