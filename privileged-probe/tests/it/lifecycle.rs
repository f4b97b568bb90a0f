//! Runs the real binary with real privileges, and checks its capabilities, the refused operations and its exit codes.
//!
//! Tests that need root to grant capabilities print SKIP without it. No test needs BPF or pods.

use crate::common::share;

use ipc::{ACK_BYTES, Ack, Decoder, Hello, Message, Status, StreamId};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use testkit::{Process, skip};

/// A non-root uid that no service uses.
const USER: u32 = 62_474;
const SYS_PTRACE: u64 = 1 << 19;
const AMBIENT: &str = "-all,+bpf,+perfmon,+sys_ptrace";

/// Returns whether the test can grant capabilities, and prints SKIP if it cannot.
fn can_grant_capabilities(name: &str) -> bool {
    let root = nix::unistd::geteuid().is_root();
    let setpriv = Command::new("setpriv").arg("--version").stdout(Stdio::null()).stderr(Stdio::null()).status().is_ok();
    if !root || !setpriv {
        skip(name, "needs root and setpriv (util-linux) to grant capabilities; run the tests as root");
    }
    root && setpriv
}

/// A directory with a copy of the binary, accessible to the probe's user.
struct TestDir {
    dir: tempfile::TempDir,
}

impl TestDir {
    fn new() -> TestDir {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        std::fs::set_permissions(dir.path(), std::fs::Permissions::from_mode(0o777)).expect("set the permissions");
        // Other users cannot read a checkout below /root, so copy the binary. `cp` writes it, because a child that
        // another test is starting could inherit our descriptor, and a file that is open for writing cannot be
        // executed.
        let copy = Command::new("cp").arg(env!("CARGO_BIN_EXE_probe")).arg(dir.path().join("probe")).status();
        assert!(copy.expect("run cp").success());
        TestDir { dir }
    }

    fn socket(&self) -> PathBuf {
        self.dir.path().join("probe.sock")
    }

    fn probe(&self) -> PathBuf {
        self.dir.path().join("probe")
    }

    /// Starts `before... probe --socket ... args...` and waits until it logs that it is ready.
    fn start(&self, before: &[&str], args: &[&str]) -> Running {
        let mut words: Vec<&std::ffi::OsStr> = before.iter().map(std::ffi::OsStr::new).collect();
        let probe = self.probe();
        let socket = self.socket();
        words.push(probe.as_os_str());
        let mut command = Command::new(words[0]);
        command
            .args(&words[1..])
            .arg("--socket")
            .arg(&socket)
            .arg("--state")
            .arg(self.dir.path().join("state"))
            .args(["--log-format", "json"])
            .args(args)
            .stderr(Stdio::piped());
        let mut process = Process::spawn(&mut command).expect("start the process");
        let child = &mut process.child;
        let mut lines = BufReader::new(child.stderr.take().expect("stderr should be piped")).lines();
        let mut reported: Vec<String> = vec![];
        while !reported.last().is_some_and(|line| line.contains("\"ready")) {
            let Some(line) = lines.next() else { panic!("the probe exited with {:?}: {reported:#?}", child.wait()) };
            reported.push(line.expect("read a line"));
        }
        // A thread has to continue reading, or the probe would block on a full pipe.
        std::thread::spawn(move || for _ in lines {});
        Running { process, socket, reported }
    }
}

struct Running {
    process: Process,
    socket: PathBuf,
    reported: Vec<String>,
}

impl Running {
    fn proc_status_field(&self, name: &str) -> String {
        let text = std::fs::read_to_string(format!("/proc/{}/status", self.process.child.id())).expect("read the file");
        let line = text.lines().find_map(|l| l.strip_prefix(name)?.strip_prefix(':')).expect("the field should exist");
        line.trim().to_owned()
    }

    fn capabilities(&self, set: &str) -> u64 {
        u64::from_str_radix(&self.proc_status_field(set), 16).expect("parse the hexadecimal number")
    }

    /// Connects as a gateway, and returns the `Hello` and the first `Status`.
    fn connect_and_read_hello(&self) -> (Hello, Status) {
        let mut stream = UnixStream::connect(&self.socket).expect("connect to the listener");
        stream.set_read_timeout(Some(Duration::from_secs(20))).expect("set the read timeout");
        for index in StreamId::ALL {
            let record: [u8; ACK_BYTES] = Ack::new(index, 0).to_bytes();
            stream.write_all(&record).expect("write the data");
        }
        let mut decoder = Decoder::new();
        let mut buffer = vec![0; 65_536];
        let mut hello = None;
        loop {
            let n = stream.read(&mut buffer).expect("read a frame before the timeout");
            assert!(n > 0, "the probe socket closed");
            let mut rest = &buffer[..n];
            while let Some(frame) = decoder.feed(&mut rest).expect("decode the frame") {
                match (frame.message, hello.take()) {
                    (Message::Hello(h), _) => hello = Some(h),
                    (Message::Status(s), Some(h)) => return (h, *s),
                    (_, h) => hello = h,
                }
            }
        }
    }

    /// Sends SIGTERM, and returns the exit code and the time until the exit.
    fn end(mut self) -> (Option<i32>, Duration) {
        let began = Instant::now();
        kill(Pid::from_raw(self.process.child.id().cast_signed()), Signal::SIGTERM).expect("send the signal");
        let code = self.process.child.wait().expect("wait for the child process").code();
        (code, began.elapsed())
    }
}

fn as_user(ambient: &str) -> Vec<String> {
    let mut words = vec!["setpriv".to_owned()];
    words.push(format!("--reuid={USER}"));
    words.extend(["--regid=0", "--groups=0", "--no-new-privs"].map(str::to_owned));
    for set in ["bounding-set", "inh-caps", "ambient-caps"] {
        words.push(format!("--{set}={ambient}"));
    }
    words
}

fn strs(words: &[String]) -> Vec<&str> {
    words.iter().map(String::as_str).collect()
}

fn assert_locked_in(probe: &Running, status: &Status, kept: u64) {
    assert_eq!(probe.capabilities("CapEff"), kept);
    assert_eq!(probe.capabilities("CapPrm"), kept);
    assert_eq!(probe.capabilities("CapInh"), 0);
    assert_eq!(probe.capabilities("CapAmb"), 0);
    assert_eq!(probe.proc_status_field("NoNewPrivs"), "1");
    assert_eq!(probe.proc_status_field("Seccomp"), "2");
    assert_eq!(probe.proc_status_field("Uid").split_whitespace().collect::<Vec<_>>(), [&USER.to_string()[..]; 4]);
    assert_eq!(probe.proc_status_field("Groups"), "0");
    for task in
        std::fs::read_dir(format!("/proc/{}/task", probe.process.child.id())).expect("list the directory").flatten()
    {
        let text = std::fs::read_to_string(task.path().join("status")).expect("read the file");
        assert!(text.contains("Seccomp:\t2"), "every thread should have the seccomp filter: {text}");
        assert!(
            text.contains(&format!("CapEff:\t{kept:016x}")),
            "every thread should have only the kept capabilities: {text}"
        );
    }
    // The probe's status matches what the kernel reports.
    assert_eq!((status.uid, status.gid, status.groups.as_slice()), (USER, 0, &[0][..]));
    assert_eq!(status.caps.effective, kept);
    assert_eq!(status.caps.bounding, probe.capabilities("CapBnd"));
    assert!(status.no_new_privs);
    assert_eq!(status.seccomp, 2);
    let proofs: Vec<&str> = status.dropped_proof.iter().map(|p| p.0.as_str()).collect();
    for want in [
        "raising CAP_BPF",
        "raising CAP_PERFMON",
        "bpf(MAP_CREATE)",
        "being user 0",
        "opening /proc/1/mem",
        "opening /proc/1/root/etc/shadow",
        "execve",
        "perf_event_open",
        "socket",
    ] {
        assert!(proofs.contains(&want), "the check {want:?} is missing: {proofs:?}");
    }
    assert!(status.dropped_proof.iter().all(|p| p.1), "every operation should be refused: {:?}", status.dropped_proof);
}

#[test]
fn with_ambient_capabilities_it_keeps_sys_ptrace_only_and_proves_it() {
    if !can_grant_capabilities("with_ambient_capabilities_it_keeps_sys_ptrace_only_and_proves_it") {
        return;
    }
    let test_dir = TestDir::new();
    let probe = test_dir.start(&strs(&as_user(AMBIENT)), &["--peer-uid", "0"]);
    let (hello, status) = probe.connect_and_read_hello();
    assert_eq!(hello.version, ipc::VERSION);
    assert_ne!(hello.start, [0; 16]);
    assert_locked_in(&probe, &status, SYS_PTRACE);
    let (code, took) = probe.end();
    assert_eq!(code, Some(0));
    assert!(took < Duration::from_secs(5), "{took:?}");
    assert!(!test_dir.socket().exists(), "the socket should be removed at shutdown");
}

#[test]
fn without_profiles_it_keeps_no_capability() {
    if !can_grant_capabilities("without_profiles_it_keeps_no_capability") {
        return;
    }
    let test_dir = TestDir::new();
    let files = format!("app={}.log", test_dir.socket().display());
    let probe = test_dir.start(&strs(&as_user(AMBIENT)), &["--no-cpu", "--peer-uid", "0", "--files", &files]);
    probe.connect_and_read_hello();
    assert_eq!(["CapEff", "CapPrm", "CapAmb"].map(|set| probe.capabilities(set)), [0; 3]);
}

#[test]
fn started_as_user_0_it_becomes_another_user_and_empties_the_bounding_set() {
    if !can_grant_capabilities("started_as_user_0_it_becomes_another_user_and_empties_the_bounding_set") {
        return;
    }
    let test_dir = TestDir::new();
    // These are a container's capabilities. They lack DAC_OVERRIDE, which is why the directory is world-writable.
    let caps = "-all,+bpf,+perfmon,+sys_ptrace,+setuid,+setgid,+setpcap";
    let probe =
        test_dir.start(&["setpriv", &format!("--bounding-set={caps}"), "--inh-caps=-all"], &["--peer-uid", "0"]);
    let (_, status) = probe.connect_and_read_hello();
    assert_locked_in(&probe, &status, SYS_PTRACE);
    assert_eq!(status.caps.bounding, 0);
    assert_eq!(probe.end().0, Some(0));
}

#[test]
fn a_process_with_the_probes_privileges_cannot_read_the_shadow_file_of_process_1() {
    if !can_grant_capabilities("a_process_with_the_probes_privileges_cannot_read_the_shadow_file_of_process_1") {
        return;
    }
    // Start another root process, because in a sandbox even root may be unable to access process 1.
    let mut other = Command::new("sleep").arg("1000").spawn().expect("start the process");
    let root = format!("/proc/{}/root", other.id());
    let all = [
        (format!("{root}/etc/passwd"), true),
        (format!("{root}/etc/shadow"), false),
        (format!("/proc/{}/mem", other.id()), false),
        ("/proc/1/root/etc/shadow".to_owned(), false),
        ("/proc/1/mem".to_owned(), false),
    ];
    // Use a shell with the probe's user, group and capability, so that any refusal comes from the kernel.
    let words = as_user("-all,+sys_ptrace");
    let opened = all.clone().map(|(path, _)| {
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).args(["sh", "-c", "exec <\"$0\"", &path]).stderr(Stdio::null());
        (path, command.status().expect("run the command").success())
    });
    other.kill().expect("kill the child process");
    other.wait().expect("wait for the child process");
    assert_eq!(opened, all, "unexpected access to files of other processes");
}

#[test]
fn user_0_that_cannot_change_its_uid_is_refused_with_the_fix() {
    if !can_grant_capabilities("user_0_that_cannot_change_its_uid_is_refused_with_the_fix") {
        return;
    }
    let test_dir = TestDir::new();
    let out = Command::new("setpriv")
        .args(["--bounding-set=-all,+bpf,+perfmon,+sys_ptrace", "--inh-caps=-all"])
        .arg(test_dir.probe())
        .arg("--socket")
        .arg(test_dir.socket())
        .output()
        .expect("run the command");
    assert_eq!(out.status.code(), Some(77));
    let reported = String::from_utf8_lossy(&out.stderr);
    assert!(
        reported.contains("without CAP_SETUID and CAP_SETGID") && reported.contains("AmbientCapabilities"),
        "{reported}"
    );
    assert!(!test_dir.socket().exists());
}

#[test]
fn without_capabilities_it_runs_without_profiling_and_reports_the_reason() {
    let test_dir = TestDir::new();
    let root = nix::unistd::geteuid().is_root();
    let before = if root { as_user("-all") } else { vec!["env".to_owned()] };
    let own = nix::unistd::geteuid().to_string();
    let probe = test_dir.start(&strs(&before), &["--peer-uid", &own]);
    let (hello, status) = probe.connect_and_read_hello();
    let cpu = hello.features.iter().find(|f| f.name == "cpu").expect("the feature should be listed");
    assert!(!cpu.on);
    assert!(cpu.reason.contains("capability BPF") && cpu.reason.contains("AmbientCapabilities"), "{}", cpu.reason);
    assert!(probe.reported.iter().any(|l| l.contains("cpu is disabled")), "{:?}", probe.reported);
    assert_eq!(status.caps.effective, 0);
    assert!(status.dropped_proof.iter().all(|p| p.1), "{:?}", status.dropped_proof);
    assert_eq!(probe.end().0, Some(0));
}

#[test]
fn it_runs_while_its_process_log_goes_to_a_full_disk() {
    let test_dir = TestDir::new();
    let own = nix::unistd::geteuid();
    let before = if own.is_root() { as_user("-all") } else { vec!["env".to_owned()] };
    let mut command = Command::new(&before[0]);
    command.args(&before[1..]).arg(test_dir.probe()).args(["--peer-uid", &own.to_string()]);
    command.arg("--socket").arg(test_dir.socket()).arg("--state").arg(test_dir.dir.path().join("state"));
    command.stderr(std::fs::File::options().write(true).open("/dev/full").expect("open the device"));
    let mut process = Process::spawn(&mut command).expect("start the process");
    process.wait_until("the probe listens", Duration::from_secs(30), || UnixStream::connect(test_dir.socket()).is_ok());

    let probe = Running { process, socket: test_dir.socket(), reported: Vec::new() };
    probe.connect_and_read_hello();
    assert_eq!(probe.end().0, Some(0));
}

#[test]
fn a_second_probe_on_the_same_socket_is_refused_and_the_first_continues() {
    let test_dir = TestDir::new();
    let root = nix::unistd::geteuid().is_root();
    let before = if root { as_user("-all") } else { vec!["env".to_owned()] };
    let own = nix::unistd::geteuid().to_string();
    let probe = test_dir.start(&strs(&before), &["--peer-uid", &own]);
    let out = Command::new(&before[0])
        .args(&before[1..])
        .arg(test_dir.probe())
        .arg("--socket")
        .arg(test_dir.socket())
        .output()
        .expect("run the command");
    assert_eq!(out.status.code(), Some(69), "{}", String::from_utf8_lossy(&out.stderr));
    assert_eq!(probe.connect_and_read_hello().0.version, ipc::VERSION);
}

#[test]
fn a_share_that_hangs_does_not_keep_the_probe_from_exiting() {
    const NAME: &str = "a_share_that_hangs_does_not_keep_the_probe_from_exiting";
    if !can_grant_capabilities(NAME) {
        return;
    }
    let dir = TestDir::new();
    let path = dir.dir.path().join("share");
    let Some(share) = share::Share::mount(NAME, &path, "one\n") else { return };
    let probe = dir.start(
        &strs(&as_user(AMBIENT)),
        &["--no-cpu", "--peer-uid", "0", "--files", &format!("far={}/*", path.display())],
    );
    testkit::eventually("the file is read", Duration::from_secs(30), || probe.connect_and_read_hello().1.log.read == 4);
    assert_locked_in(&probe, &probe.connect_and_read_hello().1, 0);
    share.hang();
    let (code, took) = probe.end();
    assert!(code == Some(0) && took < Duration::from_secs(4), "{code:?} after {took:?}");
}

fn run(args: &[&str]) -> (Option<i32>, String, String) {
    let out = Command::new(Path::new(env!("CARGO_BIN_EXE_probe"))).args(args).output().expect("run the command");
    let text = |b: &[u8]| String::from_utf8_lossy(b).into_owned();
    (out.status.code(), text(&out.stdout), text(&out.stderr))
}

#[test]
fn exit_codes_distinguish_usage_from_configuration() {
    assert_eq!(run(&["--hz", "many"]).0, Some(2));
    let (code, _, reported) = run(&["-c", "/nowhere/probe.yaml"]);
    assert_eq!(code, Some(78));
    assert!(reported.contains("/nowhere/probe.yaml"), "{reported}");
    assert_eq!(run(&["--version"]).0, Some(0));
}

#[test]
fn in_a_pod_doctor_checks_directories_as_the_user_that_the_probe_becomes() {
    if !can_grant_capabilities("in_a_pod_doctor_checks_directories_as_the_user_that_the_probe_becomes") {
        return;
    }
    let test_dir = TestDir::new();
    let state = test_dir.dir.path().join("state");
    std::fs::create_dir(&state).expect("create the directory");
    let state_row = |owner| {
        std::os::unix::fs::chown(&state, Some(owner), None).expect("change the directory's owner");
        let out = Command::new("setpriv")
            .args(["--bounding-set=-all,+bpf,+perfmon,+sys_ptrace,+setuid,+setgid,+setpcap", "--inh-caps=-all"])
            .arg(test_dir.probe())
            .args(["doctor", "--json", "--state"])
            .arg(&state)
            .output()
            .expect("run the command");
        let rows: Vec<serde_json::Value> = serde_json::from_slice(&out.stdout).expect("parse the JSON output");
        rows.into_iter().find(|row| row["check"] == "state folder").expect("find the row of the state directory")
    };
    assert_eq!(state_row(USER)["ok"], true);
    let of_root = state_row(0);
    assert_eq!(of_root["ok"], false);
    assert!(of_root["fix"].as_str().expect("the value should be a string").contains("-o 62474"), "{of_root}");
}

#[test]
fn doctor_reports_the_same_as_text_and_as_json() {
    let (code, json, _) = run(&["doctor", "--json"]);
    let rows: Vec<serde_json::Value> = serde_json::from_str(&json).expect("parse the JSON output");
    assert!(rows.len() > 8);
    let missing = rows.iter().filter(|r| r["ok"] == false).count();
    assert_eq!(code, Some(i32::from(missing > 0)));
    let (_, table, _) = run(&["doctor"]);
    for row in &rows {
        assert!(
            table.contains(row["check"].as_str().expect("the value should be a string")),
            "{row} is missing from {table}"
        );
        assert_eq!(row["ok"] == false, !row["fix"].as_str().expect("the value should be a string").is_empty());
    }
}
