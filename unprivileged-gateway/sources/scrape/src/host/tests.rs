//! Tests the host metrics with fake files, and compares them with Debian's node-exporter on the same machine.

use super::*;
use metrics::series::{Part, parts};
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use telemetry::StatusSnapshot;
use testkit::{Process, free_port, skip};

/// The values by `name{label="value",...}`, and the types by name.
type Values = BTreeMap<String, f64>;
type Types = BTreeMap<String, &'static str>;

fn read(host: &Host) -> (Values, Types) {
    let mut writer = SeriesWriter::new(&[]);
    host.read(&mut writer, 0).unwrap();
    assert_eq!(writer.cut(), 0);
    let mut values = Values::new();
    let mut types = Types::new();
    for part in parts(&writer.finish()) {
        match part.unwrap() {
            Part::Family(family) => {
                assert!(!family.help.is_empty(), "{} has no help", family.name);
                types.insert(family.name.to_owned(), family.kind.name());
            }
            Part::Series(series) => {
                let labels = series.labels.iter().filter(|(label, _)| *label != "__name__");
                let labels: Vec<String> = labels.map(|(label, value)| format!("{label}={value:?}")).collect();
                let known = values.insert(format!("{}{{{}}}", series.name(), labels.join(",")), series.samples[0].1);
                assert_eq!(known, None, "duplicate series of {}", series.name());
            }
        }
    }
    (values, types)
}

/// Creates a fake `/proc` with these files.
fn tree(files: &[(&str, &str)]) -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    for (name, text) in files {
        let path = directory.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }
    directory
}

#[test]
fn unreadable_file_is_skipped_and_counted_with_its_reason() {
    let directory = tree(&[
        ("loadavg", "0.50 1.25 2.00 3/123 4567\n"),
        (
            "stat",
            "cpu  1 2 3 4\ncpu0 100 200 300 400 500 600 700 800 900 1000\nintr 7 1 2\nctxt 8\nbtime 9\nprocesses 10\n",
        ),
        ("meminfo", "MemTotal:  100 kB\nActive(anon):  2 kB\nHugePages_Total:  3\n"),
        ("vmstat", "nr_free_pages 1\npgfault 2\noom_kill 0\npgscan_kswapd 9\n"),
        ("self/mounts", "proc /proc proc rw 0 0\n"),
    ]);
    let big = std::fs::File::create(directory.path().join("diskstats")).unwrap();
    big.set_len(5 << 20).unwrap();
    let telemetry = Telemetry::new();
    let host =
        Host::new(config::HostMetrics { proc: directory.path().into(), ..Default::default() }, telemetry.clone());
    let (values, types) = read(&host);
    let of = |series: &str| *values.get(series).unwrap_or_else(|| panic!("no {series} in {values:?}"));
    assert_eq!((of("node_load1{}"), of("node_load15{}")), (0.5, 2.0));
    assert_eq!(of("node_cpu_seconds_total{cpu=\"0\",mode=\"idle\"}"), 4.0);
    assert_eq!(of("node_cpu_guest_seconds_total{cpu=\"0\",mode=\"nice\"}"), 10.0);
    assert_eq!(of("node_memory_MemTotal_bytes{}"), 102_400.0);
    assert_eq!((of("node_memory_Active_anon_bytes{}"), of("node_memory_HugePages_Total{}")), (2048.0, 3.0));
    assert_eq!((of("node_vmstat_pgfault{}"), types["node_vmstat_pgfault"]), (2.0, ""));
    assert!(!values.contains_key("node_vmstat_nr_free_pages{}") && !values.contains_key("node_vmstat_pgscan_kswapd{}"));
    // The `stat` collector fails because `procs_running` is missing. The `cpu` collector reads the same file and
    // succeeds.
    assert!(!values.contains_key("node_context_switches_total{}"));
    let success = |collector: &str| of(&format!("node_scrape_collector_success{{collector={collector:?}}}"));
    assert_eq!((success("cpu"), success("stat"), success("pressure"), success("diskstats")), (1.0, 0.0, 0.0, 0.0));
    let metrics = telemetry.exposition(telemetry::Format::Classic, &StatusSnapshot::default()).unwrap();
    let metrics = String::from_utf8(metrics).unwrap();
    for (collector, reason) in [("stat", "malformed"), ("pressure", "missing"), ("diskstats", "too_large")] {
        let line = format!("bulkhead_host_unreadable_total{{collector=\"{collector}\",reason=\"{reason}\"}} 1");
        assert!(metrics.contains(&line), "{line}");
    }
}

#[test]
fn a_missing_bus_is_a_problem_and_costs_no_other_series() {
    let root = tree(&[]);
    let telemetry = Telemetry::new();
    let host =
        Host::new(HostMetrics { root: root.path().into(), systemd: true, ..Default::default() }, telemetry.clone());
    let (values, _) = read(&host);
    assert_eq!(values["node_scrape_collector_success{collector=\"systemd\"}"], 0.0);
    assert!(values.contains_key("node_load1{}"));
    assert!(!values.keys().any(|series| series.starts_with("node_systemd") || series.starts_with("node_timex")));
    assert!(host.reported_errors.lock()["systemd"].1.is_some());
}

#[test]
fn no_byte_in_any_file_causes_a_panic() {
    let names =
        ["stat", "loadavg", "meminfo", "vmstat", "diskstats", "net/dev", "net/netstat", "net/snmp", "net/snmp6"];
    let names =
        names.into_iter().chain(["net/sockstat", "net/sockstat6", "pressure/cpu", "pressure/io", "self/mounts"]);
    let names: Vec<&str> =
        names.chain(["pressure/memory", "sys/fs/file-nr", "sys/kernel/ostype", "sys/kernel/osrelease"]).collect();
    let real: Vec<(&str, Vec<u8>)> =
        names.iter().map(|name| (*name, std::fs::read(Path::new("/proc").join(name)).unwrap_or_default())).collect();
    let mut rng = fastrand::Rng::with_seed(7);
    for _ in 0..60 {
        let directory = tempfile::tempdir().unwrap();
        for (name, bytes) in &real {
            let mut bytes = bytes.clone();
            bytes.truncate(rng.usize(0..=bytes.len()));
            for _ in 0..rng.usize(0..8) {
                let at = rng.usize(0..bytes.len().max(1));
                if let Some(byte) = bytes.get_mut(at) {
                    *byte = rng.u8(..);
                }
            }
            let path = directory.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, bytes).unwrap();
        }
        let mut writer = SeriesWriter::new(&[]);
        let _ =
            Host::new(config::HostMetrics { proc: directory.path().into(), ..Default::default() }, Telemetry::new())
                .read(&mut writer, 0);
        assert!(parts(&writer.finish()).all(|part| part.is_ok()));
    }
}

/// Debian's exporter on a free loopback port. It is stopped on drop.
struct Exporter {
    _process: Process,
    port: u16,
}

impl Exporter {
    /// Starts `BULKHEAD_NODE_EXPORTER_BIN` or the binary that `scripts/lib.sh` unpacks. If neither exists, prints a
    /// skip notice and returns `None`.
    fn start() -> Option<Exporter> {
        let binary = std::env::var_os("BULKHEAD_NODE_EXPORTER_BIN").map(PathBuf::from).or_else(unpacked);
        let Some(binary) = binary else {
            skip(
                "comparing host metrics with node-exporter",
                "let apt-get download it, or set BULKHEAD_NODE_EXPORTER_BIN",
            );
            return None;
        };
        let port = free_port();
        let mut command = Command::new(binary);
        command.arg(format!("--web.listen-address=127.0.0.1:{port}")).stderr(Stdio::null()).stdout(Stdio::null());
        // This is node-exporter's own default. Debian's build also omits /mnt, /media and all of /run.
        let excluded = "^/(dev|proc|run/credentials/.+|sys|var/lib/docker/.+|var/lib/containers/storage/.+)($|/)";
        command.arg(format!("--collector.filesystem.mount-points-exclude={excluded}"));
        let mut process = Process::spawn(&mut command).unwrap();
        process
            .wait_until("node-exporter listens", Duration::from_secs(20), || TcpStream::connect(("127.0.0.1", port)));
        Some(Exporter { _process: process, port })
    }

    fn scrape(&self) -> (Values, Types) {
        let mut socket = TcpStream::connect(("127.0.0.1", self.port)).unwrap();
        socket.write_all(b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n").unwrap();
        let mut text = String::new();
        socket.read_to_string(&mut text).unwrap();
        let mut values = Values::new();
        let mut types = Types::new();
        for line in text.lines() {
            if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|rest| rest.split_once(' ')) {
                let kind = if kind == "untyped" { "" } else { metrics::series::Type::of_name(kind).name() };
                types.insert(name.to_owned(), kind);
            } else if let (false, Some((series, value))) = (line.starts_with('#'), line.rsplit_once(' ')) {
                let series = if series.contains('{') { series.to_owned() } else { format!("{series}{{}}") };
                values.extend(value.parse().ok().map(|value| (series, value)));
            }
        }
        (values, types)
    }
}

/// Unpacks the exporter with the function of `scripts/lib.sh` that all scripts use.
fn unpacked() -> Option<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let script = "ROOT=$PWD; . scripts/lib.sh; unpacked prometheus-node-exporter usr/bin/prometheus-node-exporter";
    let output = Command::new("bash").args(["-c", script]).current_dir(root).output().ok()?;
    let path = PathBuf::from(String::from_utf8(output.stdout).ok()?.trim());
    (output.status.success() && path.is_file()).then_some(path)
}

fn family(series: &str) -> &str {
    series.split('{').next().unwrap_or_default()
}

/// The maximum number of comparisons. Other programs change gauges at any time, so one matching round is enough.
const ROUNDS_MAX: usize = 10;

/// Returns the mismatched values of one round. Names, labels and types must match in every round, so they are asserted.
fn compared(exporter: &Exporter, host: &Host) -> Vec<String> {
    // Counters increase between readings, so our value must lie between two of the exporter's.
    let (before, their_types) = exporter.scrape();
    let (ours, types) = read(host);
    let (after, _) = exporter.scrape();
    // We have fewer collectors, and their durations differ.
    let is_shared = |series: &&String| !series.starts_with("node_scrape_collector_");
    for (name, kind) in types.iter().filter(|(name, _)| ours.keys().any(|series| family(series) == *name)) {
        assert_eq!(their_types.get(name), Some(kind), "the type of {name}");
    }
    let mine: Vec<&String> = ours.keys().filter(is_shared).collect();
    let theirs: Vec<&String> = before.keys().filter(|s| types.contains_key(family(s))).filter(is_shared).collect();
    assert_eq!(mine, theirs, "names or labels differ");
    assert!(mine.len() > 150, "only {} series were compared", mine.len());
    let failed: Vec<&String> = ours.keys().filter(|s| s.contains("collector_success") && ours[*s] != 1.0).collect();
    assert!(failed.is_empty(), "{failed:?}");
    let mut wrong = Vec::new();
    for series in mine {
        let one = before[series];
        let value = ours[series];
        let other = after.get(series).copied().unwrap_or(before[series]);
        // Counters may be read a tick apart. Gauges fluctuate, but not much within milliseconds.
        let slack = if types[family(series)] == "counter" { 0.02 } else { (one.abs() * 0.1).max(8.0) };
        if value < one.min(other) - slack || value > one.max(other) + slack {
            wrong.push(format!("{series}: {value} is not between {one} and {other}"));
        }
    }
    wrong
}

#[test]
#[ignore = "slow"]
fn names_labels_types_and_values_are_those_of_debians_node_exporter() {
    let Some(exporter) = Exporter::start() else { return };
    let host = Host::new(HostMetrics { timex: true, ..Default::default() }, Telemetry::new());
    let mut wrong = Vec::new();
    for _ in 0..ROUNDS_MAX {
        wrong = compared(&exporter, &host);
        if wrong.is_empty() {
            return;
        }
    }
    panic!("{} differences in the last of {ROUNDS_MAX} rounds:\n{}", wrong.len(), wrong.join("\n"));
}
