//! Tests systemd notifications, log levels, `gateway top` and the support archive, which must contain no secret.

use e2e::gateway::Setup;
use e2e::load::{Load, sink};
use e2e::{binary, eventually, http};
use loadgen::{Protocol, Signal as Kind};
use nix::pty::{OpenptyResult, Winsize, openpty};
use nix::sys::signal::Signal;
use nix::sys::termios::tcgetattr;
use std::fs;
use std::io::{Read, Write};
use std::os::unix::net::UnixDatagram;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

/// systemd's end of `NOTIFY_SOCKET`.
struct Systemd(UnixDatagram);

impl Systemd {
    /// Returns the next message that contains this line, and skips earlier messages.
    fn receive(&self, wanted: &str) -> String {
        let mut bytes = [0; 1024];
        loop {
            let length = self.0.recv(&mut bytes).unwrap_or_else(|e| panic!("systemd did not receive {wanted}: {e}"));
            let reported = String::from_utf8_lossy(&bytes[..length]);
            if reported.lines().any(|line| line == wanted) {
                return reported.into_owned();
            }
        }
    }
}

/// Returns the notification socket, and the command that starts a gateway as systemd does.
fn under_systemd(setup: &Setup) -> (Systemd, Vec<String>) {
    let path = setup.scratch.path().join("notify");
    let socket = UnixDatagram::bind(&path).expect("bind the socket");
    socket.set_read_timeout(Some(Duration::from_secs(20))).expect("set the read timeout");
    let variables = [format!("NOTIFY_SOCKET={}", path.display()), "WATCHDOG_USEC=400000".to_owned()];
    let command = ["env".to_owned()].into_iter().chain(variables).chain(setup.command()).collect();
    (Systemd(socket), command)
}

#[tokio::test]
async fn systemd_is_notified_of_readiness_liveness_and_shutdown() {
    let setup = Setup::default().loki("logs", sink().await.loki, "");
    let (systemd, command) = under_systemd(&setup);
    let gateway = setup.spawn(&command);
    let reported = systemd.receive("READY=1");
    assert!(gateway.ready(), "the gateway sent READY=1 but is not ready");
    assert!(reported.contains(&format!("STATUS=serving; the web UI is at {}", setup.http)), "{reported}");
    systemd.receive("WATCHDOG=1");
    systemd.receive("WATCHDOG=1");
    gateway.signal(Signal::SIGTERM);
    systemd.receive("STOPPING=1");
    assert!(gateway.terminate().0.success());
}

/// Runs a gateway command with the configuration of the running gateway.
fn gateway(setup: &Setup, words: &[&str]) -> Output {
    let file = setup.scratch.path().join("gateway.yaml");
    let mut command = Command::new(binary("gateway"));
    let command = command.arg(words[0]).arg("-c").arg(file).args(&words[1..]).env("MARKED", "hunter2-variable");
    command.output().expect("run the command")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_support_archive_lists_its_files_and_holds_no_secret_from_any_source() {
    let sink = sink().await;
    let file = |setup: &Setup, name: &str| {
        let path = setup.scratch.path().join(name);
        fs::write(&path, format!("hunter2-{name}\n")).expect("write the file");
        path.display().to_string()
    };
    let mut setup = Setup::default();
    let token = file(&setup, "token");
    let header = file(&setup, "header");
    setup = setup
        .loki("file", sink.loki, &format!("bearer_file: \"{token}\", headers: {{ X-Key: {{ file: \"{header}\" }} }}"))
        .loki("inline", sink.loki, "basic: { user: u, password: hunter2-inline }");
    setup.extra = "  otlp:\n    away:\n      endpoint: 127.0.0.1:9\n      tls: off\n      signals: [ traces ]\n      \
        bearer: ${MARKED}\n"
        .into();
    let mut command = vec!["env".to_owned(), "MARKED=hunter2-variable".to_owned()];
    command.extend(setup.command());
    let mut running = setup.spawn(&command);
    running.wait_ready(e2e::gateway::READY_MAX);
    Load::new(&setup, Protocol::Grpc, Kind::Traces).records(10).send().await;
    eventually("an error that might quote a credential", Duration::from_secs(20), || {
        !running.destination("otlp", "away").last_error.is_empty()
    });

    let archive = setup.scratch.path().join("support.tar.gz");
    let out = gateway(&setup, &["support", "-o", archive.to_str().expect("the path should be UTF-8")]);
    let listed = String::from_utf8_lossy(&out.stdout);
    assert!(out.status.success(), "{listed}{}", String::from_utf8_lossy(&out.stderr));
    let unpacked = Command::new("tar").arg("-xzOf").arg(&archive).output().expect("run the command");
    let text = String::from_utf8_lossy(&unpacked.stdout);
    for document in ["about.txt", "config.yaml", "status.json", "targets.json", "metrics.txt", "wal.json", "log.txt"] {
        assert!(listed.contains(document), "{document} is missing from: {listed}");
    }
    for held in ["bulkhead_accepted_records_total", "otlp/away", "(secret)", "recovered", "kernel "] {
        assert!(text.contains(held), "no {held} in the archive");
    }
    let token = fs::read_to_string(setup.storage.join("token")).expect("read the web UI's token");
    for secret in ["hunter2", token.trim()] {
        assert!(!text.contains(secret), "the archive shows {secret}");
    }

    for name in ["-", "/dev/stdout"] {
        let out = gateway(&setup, &["support", "-o", name]);
        let listed = String::from_utf8_lossy(&out.stderr);
        assert!(out.status.success() && listed.contains("status.json"), "-o {name}: {listed}");
        fs::write(&archive, out.stdout).expect("write the file");
        let unpacked = Command::new("tar").arg("-tzf").arg(&archive).output().expect("run the command");
        let has_log = String::from_utf8_lossy(&unpacked.stdout).contains("bulkhead-support/log.txt");
        assert!(unpacked.status.success() && unpacked.stderr.is_empty() && has_log, "-o {name}: {unpacked:?}");
    }

    let file = setup.write();
    let valid = fs::read_to_string(&file).expect("read the configuration");
    for error in ["scrap: {}\n", "process: [ \"hunter2-unclosed\n", "x: { password: a,hunter2 }\n"] {
        fs::write(&file, format!("{valid}{error}")).expect("write the configuration");
        let mut support = Command::new(e2e::binary("gateway"));
        let out = support.args(["support", "-c"]).arg(&file).arg("-o").arg(&archive).output().expect("run the command");
        assert!(out.status.success(), "{error}: {out:?}");
        let unpacked = Command::new("tar").arg("-xzOf").arg(&archive).output().expect("run the command");
        let text = String::from_utf8_lossy(&unpacked.stdout);
        let has_all = ["error at ", "otlp/away", "\"needs_restart\""].iter().all(|held| text.contains(held));
        assert!(has_all && !text.contains("hunter2") && !text.contains(token.trim()), "{error}: {text}");
    }
}

#[tokio::test]
async fn the_log_level_changes_while_it_runs() {
    let setup = Setup::default().loki("logs", sink().await.loki, "");
    let _running = setup.start();
    let level = || http::get(setup.http, "/api/v1/log").expect("send the HTTP request").json()["level"].clone();
    assert_eq!(level(), "info");
    let out = gateway(&setup, &["log-level", "info,gateway=debug"]);
    assert!(out.status.success(), "{}", String::from_utf8_lossy(&out.stderr));
    assert_eq!(level(), "info,gateway=debug");
    let out = gateway(&setup, &["log-level", "loud"]);
    assert!(out.status.code() == Some(2) && String::from_utf8_lossy(&out.stderr).contains("`loud`"));
    assert_eq!(level(), "info,gateway=debug");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_gateway_delivers_while_its_output_goes_to_a_full_disk() {
    let sink = sink().await;
    // The password in the file causes a warning at the start.
    let setup = Setup::default().loki("logs", sink.loki, "basic: { user: a, password: b }");
    assert!(String::from_utf8_lossy(&setup.run(&["check", "--offline"]).stderr).contains("warning"));
    let redirect = ["sh", "-c", "exec \"$@\" >/dev/full 2>&1", "sh"].map(str::to_owned);
    let mut running = setup.spawn(&[&redirect[..], &setup.command()].concat());
    running.wait_ready(e2e::gateway::READY_MAX);

    Load::new(&setup, Protocol::Grpc, Kind::Logs).records(100).send().await.assert_complete_and_once(&sink);
    assert_eq!(running.terminate().0.code(), Some(0));
}

fn full_disk() -> Stdio {
    fs::File::options().write(true).open("/dev/full").expect("open the device").into()
}

fn closed_pipe() -> Stdio {
    let (_, writer) = std::io::pipe().expect("create a pipe");
    writer.into()
}

#[tokio::test]
async fn an_exit_code_does_not_depend_on_whether_the_output_is_read() {
    let invalid = Setup { extra: "unknown_key: 1\n".into(), ..Setup::default() };
    let without_storage = Setup { storage: "/dev/null/wal".into(), ..Setup::default() };
    let cases = [
        ("gateway", &["run"][..], &invalid, 78),
        ("gateway", &["run"], &without_storage, 74),
        ("gateway", &["check", "--offline"], &invalid, 78),
        ("gateway", &["check", "--offline", "--format", "json"], &invalid, 78),
        ("gateway", &["check"], &without_storage, 74),
        ("gateway", &["wal", "forget", "loki/unknown"], &stopped_gateway(), 1),
        ("probe", &["run"], &invalid, 78),
    ];
    for (program, words, setup, expected) in cases {
        for (stdout, stderr) in
            [(Stdio::null(), Stdio::null()), (closed_pipe(), closed_pipe()), (Stdio::null(), full_disk())]
        {
            let mut command = Command::new(binary(program));
            command.args(words).arg("-c").arg(setup.write()).stdout(stdout).stderr(stderr);
            assert_eq!(command.status().expect("run the command").code(), Some(expected), "{program} {words:?}");
        }
    }

    let mut schema = Command::new(binary("gateway"));
    schema.args(["config", "schema"]);
    assert_eq!(schema.stdout(closed_pipe()).status().expect("run the command").code(), Some(0));
    let truncated = schema.stdout(full_disk()).output().expect("run the command");
    assert_eq!(truncated.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&truncated.stderr).contains("cannot write the output"));
}

fn stopped_gateway() -> Setup {
    let setup = Setup { extra: "local_view: {}\n".into(), ..Setup::default() };
    setup.start().terminate();
    setup
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rates_are_printed_for_scripts_and_a_terminal_is_restored() {
    let setup = Setup::default().loki("logs", sink().await.loki, "");
    let running = setup.start();
    let once = ["top", "--count", "1", "--interval", "100ms"];
    let out = gateway(&setup, &once);
    let text = String::from_utf8_lossy(&out.stdout);
    assert!(out.status.success() && text.matches("SENT/S").count() == 1 && text.contains("\nloki/logs "), "{text}");
    assert!(!text.contains('\u{1b}'), "{text:?}");

    let size = Winsize { ws_row: 8, ws_col: 30, ws_xpixel: 0, ws_ypixel: 0 };
    let OpenptyResult { master, slave } = openpty(Some(&size), None).expect("open a pseudo-terminal");
    let keys = tcgetattr(&master).expect("read the terminal settings").local_flags;
    let end = || slave.try_clone().expect("duplicate the descriptor");
    let mut command = Command::new(binary("gateway"));
    command.args(["top", "--interval", "100ms", "-c"]).arg(setup.scratch.path().join("gateway.yaml"));
    let mut top = command.stdin(end()).stdout(end()).spawn().expect("start the process");
    // Close our copies of the terminal's slave side. Otherwise the read below would never reach the end.
    drop((command, slave));
    let mut terminal = fs::File::from(master);
    let mut seen = String::new();
    let mut piece = [0; 4096];
    // Wait for two tables, so that one was drawn over another, then press q. The read ends when the program exits.
    while let Ok(length @ 1..) = terminal.read(&mut piece) {
        let before = seen.matches("\x1b[H").count();
        seen += &String::from_utf8_lossy(&piece[..length]);
        if before < 2 && seen.matches("\x1b[H").count() >= 2 {
            assert_ne!(
                tcgetattr(&terminal).expect("read the terminal settings").local_flags,
                keys,
                "the terminal should be in raw mode"
            );
            terminal.write_all(b"q").expect("send a key press");
        }
    }
    assert!(top.wait().expect("wait for the child process").success());
    assert_eq!(tcgetattr(&terminal).expect("read the terminal settings").local_flags, keys);
    let (drawn, left) = seen.rsplit_once("\x1b[?1049l").expect("the program should leave the alternate screen");
    assert!(drawn.contains("\x1b[?25h") && left.contains("DESTINATION") && !left.contains('\u{1b}'), "{seen:?}");
    assert!(left.lines().all(|line| line.trim_end().len() <= 30), "{left}");

    assert!(running.terminate().0.success());
    let out = gateway(&setup, &once);
    let text = String::from_utf8_lossy(&out.stderr);
    assert!(out.status.code() == Some(69) && text.contains("cannot reach the gateway"), "{text}");
}
