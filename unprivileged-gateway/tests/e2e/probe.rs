//! Tests that the data that the probe has read arrives when the probe, the sandbox and the gateway are killed.

use e2e::gateway::{Gateway, READY_MAX, Setup};
use e2e::load::{missing_lines, pods, sink};
use e2e::probe::{Probe, ProbeSetup, UID, missing};
use e2e::{Process, eventually, rounds, skip};
use loadgen::sink::Sink;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::process::Command;
use std::time::Duration;

/// The total rate of all containers.
const LINES_PER_SECOND: u64 = 2_000;
/// After a crash, the last second may be resent, or the last 5 s for a pod log with an unfinished line.
const RESEND_WINDOW_S: u64 = 5;
/// The additional duplicates allowed for one push or window in flight.
const RESEND_SLACK: u64 = 4_000;
/// The length of a profile window in these tests.
const WINDOW_S: u64 = 1;

struct ProbeScenario {
    sink: Sink,
    setup: Setup,
    probe: ProbeSetup,
    probe_runs: Option<Probe>,
    gateway: Option<Gateway>,
    /// The number of profiles that earlier runs of the gateway reported as accepted.
    acknowledged: u64,
    acknowledged_now: u64,
}

impl ProbeScenario {
    async fn build() -> ProbeScenario {
        let sink = sink().await;
        let mut setup = Setup::default().loki("logs", sink.loki, "");
        let mut probe = ProbeSetup::default();
        probe.arguments = vec!["--window".into(), format!("{WINDOW_S}s")];
        setup.storage_max = "256MiB".into();
        setup.extra = format!(
            "  pyroscope:\n    profiles: {{ url: \"http://{}\" }}\nprobe: {{ socket: {} }}\nlogs:\n  pods: {{}}\n\
             profiles:\n  cpu: {{ window: {WINDOW_S}s }}\n",
            sink.pyroscope.expect("the sink should have this listener"),
            probe.socket().display()
        );
        ProbeScenario { sink, setup, probe, probe_runs: None, gateway: None, acknowledged: 0, acknowledged_now: 0 }
    }

    fn open(&mut self) {
        self.probe_runs = Some(self.probe.start());
        self.gateway = Some(self.setup.start());
    }

    /// Updates the number of profiles that the current run of the gateway has accepted.
    fn update_acknowledged(&mut self) {
        let Some(gateway) = &self.gateway else { return };
        let status = gateway.status();
        let rows = status["sources"].as_array().cloned().unwrap_or_default();
        let row = rows.iter().find(|r| r["name"] == "probe" && r["signal"] == "profiles");
        self.acknowledged_now = row.and_then(|r| r["accepted"].as_u64()).unwrap_or(0);
    }

    fn kill_gateway(&mut self) {
        self.update_acknowledged();
        self.acknowledged += self.acknowledged_now;
        self.acknowledged_now = 0;
        self.gateway.take().expect("the process should be running").kill();
        let mut next = self.setup.spawn(&self.setup.command());
        next.wait_ready(READY_MAX);
        self.gateway = Some(next);
    }

    fn kill_probe(&mut self) {
        self.probe_runs.take().expect("the process should be running").kill();
        self.probe_runs = Some(self.probe.start());
    }

    /// Kills the sandbox and restarts the probe, which must detect that and exit.
    fn kill_sandbox(&mut self) {
        let probe = self.probe_runs.take().expect("the process should be running");
        let sandbox = eventually("a sandbox", Duration::from_secs(5), || probe.sandbox());
        kill(Pid::from_raw(sandbox as i32), Signal::SIGKILL).expect("send the signal");
        let status = probe.wait(Duration::from_secs(10));
        assert_eq!(status.code(), Some(75), "a probe without its parser sandbox should exit with code 75");
        self.probe_runs = Some(self.probe.start());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn timed_kill_9_of_gateway_probe_and_sandbox_loses_no_log_byte_and_no_acknowledged_profile() {
    if let Some(why) = missing() {
        return skip("kill -9 of gateway, probe and sandbox", &why);
    }
    let mut fixture = ProbeScenario::build().await;
    fixture.open();
    // This loop keeps one CPU busy, so that there are stacks to sample.
    let _busy = Process::spawn(Command::new("sh").args(["-c", "while :; do :; done"])).expect("start the process");
    let pods = pods(&fixture.probe.log_root, 4, LINES_PER_SECOND as u32);
    let kills = rounds("BULKHEAD_PROBE_KILLS", 2);
    for round in 0..kills * 3 {
        // Spread the kills over commits, saves of positions and windows, identically in every run.
        tokio::time::sleep(Duration::from_millis(300 + u64::from(round) * 617 % 2_300)).await;
        let victim = ["gateway", "probe", "sandbox"][round as usize % 3];
        tokio::task::block_in_place(|| match victim {
            "gateway" => fixture.kill_gateway(),
            "probe" => fixture.kill_probe(),
            _ => fixture.kill_sandbox(),
        });
        println!("round {round}: {victim} killed");
    }
    fixture.update_acknowledged();
    let before = fixture.acknowledged_now;
    let lines = tokio::task::block_in_place(|| {
        eventually("a profile is acknowledged after the last kill", Duration::from_secs(60), || {
            fixture.update_acknowledged();
            fixture.acknowledged_now > before
        });
        let written = pods.stop();
        eventually("every line at the backend", Duration::from_secs(60), || {
            missing_lines(&fixture.sink, &written) == 0
        });
        fixture.update_acknowledged();
        written.lines
    });
    let report = fixture.sink.report(false);
    let duplicated: u64 = report.senders.iter().map(|s| s.duplicates).sum();
    let allowed = u64::from(kills * 3) * (RESEND_WINDOW_S * LINES_PER_SECOND + RESEND_SLACK);
    let acknowledged = fixture.acknowledged + fixture.acknowledged_now;
    let profiles = tokio::task::block_in_place(|| {
        eventually("every acknowledged profile at the backend", Duration::from_secs(20), || {
            let profiles = fixture.sink.profiles();
            (profiles.by_id.len() as u64 >= acknowledged).then_some(profiles)
        })
    });
    println!(
        "{} kills: {lines} lines, {duplicated} duplicated (allowed {allowed}); {acknowledged} profiles acknowledged, \
         {} at the backend, {} duplicated, {} stacks",
        kills * 3,
        profiles.by_id.len(),
        profiles.repeats(),
        profiles.stacks()
    );
    assert!(duplicated <= allowed, "{duplicated} duplicate lines, allowed {allowed}");
    assert!(acknowledged > 0 && profiles.stacks() > 0, "nothing was sampled");
    let waiting = fixture.gateway.as_ref().expect("the gateway should be running").destination("loki", "logs");
    assert!(waiting.adds_up() && waiting.damaged == 0 && waiting.dropped == 0, "{waiting:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn timed_the_three_processes_have_only_the_privileges_they_need() {
    if let Some(why) = missing() {
        return skip("privileges of gateway, probe and sandbox", &why);
    }
    let mut fixture = ProbeScenario::build().await;
    fixture.open();
    let probe = fixture.probe_runs.as_ref().expect("the gateway should be running");
    let field = |status: &str, name: &str| {
        let line = status.lines().find(|l| l.starts_with(name)).unwrap_or_default();
        line[name.len()..].trim().to_owned()
    };
    let status = eventually("the probe has dropped its privileges", Duration::from_secs(20), || {
        let status = probe.proc("status");
        (field(&status, "Seccomp:") == "2").then_some(status)
    });
    let ptrace_only = format!("{:016x}", 1u64 << 19);
    for set in ["CapEff:", "CapPrm:"] {
        assert_eq!(field(&status, set), ptrace_only, "{set} of the probe");
    }
    assert!(field(&status, "Uid:").split_whitespace().all(|uid| uid == UID.to_string()), "{status}");
    assert_eq!(field(&status, "NoNewPrivs:"), "1");
    let sandbox = probe.sandbox().expect("the sandbox should be running");
    let status = std::fs::read_to_string(format!("/proc/{sandbox}/status")).expect("read /proc/PID/status");
    for set in ["CapEff:", "CapPrm:", "CapInh:", "CapAmb:"] {
        assert_eq!(field(&status, set), "0000000000000000", "{set} of the parser sandbox");
    }
    assert_eq!((field(&status, "NoNewPrivs:"), field(&status, "Seccomp:")), ("1".into(), "2".into()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_node_whose_probe_cannot_sample_is_listed_with_the_reason() {
    if !nix::unistd::geteuid().is_root() {
        return skip("a_node_whose_probe_cannot_sample_is_listed_with_the_reason", "the probe needs a user of its own");
    }
    let core = Setup { name: "core".into(), ..Setup::default() };
    let _core = core.start();
    let start = |name: &str, arguments: &[&str]| {
        let mut probe = ProbeSetup::default();
        probe.capabilities = "-all,+bpf,+sys_ptrace";
        probe.arguments = arguments.iter().map(|argument| argument.to_string()).collect();
        let socket = probe.socket().display().to_string();
        let port = core.http.port();
        let extra = format!(
            "probe: {{ socket: {socket} }}\nprofiles: {{ cpu: {{}} }}\nfleet: {{ url: \"http://localhost:{port}\" }}\n"
        );
        let setup = Setup { name: name.into(), extra, ..Setup::default() };
        (probe.start(), setup.start(), setup, probe)
    };
    let nodes = [start("without-perfmon", &[]), start("switched-off", &["--no-cpu"])];
    let listed = eventually("one node is listed as failing and the other as healthy", 2 * READY_MAX, || {
        let nodes = e2e::http::get(core.http, "/api/v1/fleet").ok()?.json()["nodes"].take();
        (nodes[0]["last_error"].as_str()?.starts_with("no CPU profiles: ") && nodes[1]["state"] == "ok")
            .then_some(nodes)
    });
    assert!(listed[0]["name"] == "without-perfmon" && listed[0]["state"] == "failing", "{listed}");
    assert!(listed[0]["last_error"].as_str().unwrap().contains("PERFMON"), "{listed}");
    let unavailable = nodes.each_ref().map(|node| node.2.metric("bulkhead_probe_sampling_unavailable", ""));
    assert_eq!(unavailable, [Some(1.0), Some(0.0)]);
}
