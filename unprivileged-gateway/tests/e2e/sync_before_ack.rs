//! Uses `strace` to test that the gateway sends each response only after it has synced the request's records.

use e2e::gateway::Setup;
use e2e::load::{Load, sink};
use e2e::skip;
use loadgen::{Protocol, Signal};
use nix::sys::signal::{Signal as Kill, kill};
use nix::unistd::Pid;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// The number of sequential requests. Each needs its own sync.
const REQUESTS: usize = 12;
const TRACED: &str =
    "trace=fdatasync,fsync,write,writev,pwrite64,pwritev,pwritev2,sendto,sendmsg,read,readv,recvfrom,recvmsg";

fn can_trace() -> Result<(), String> {
    let tried = Command::new("strace").args(["-f", "-o", "/dev/null", "true"]).output();
    match tried {
        Err(e) => Err(format!("cannot run strace: {e}")),
        Ok(o) if !o.status.success() => {
            Err(format!("strace is not permitted to trace: {}", String::from_utf8_lossy(&o.stderr).trim()))
        }
        Ok(_) => Ok(()),
    }
}

/// A relevant system call in the trace.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Event {
    Request,
    Written,
    Synced,
    Responded,
}

/// Parses strace's output. `-y` shows each descriptor's file, which distinguishes syncs of WAL segments from others.
fn events(trace: &str, wal_dir: &str) -> Vec<Event> {
    // A call that another thread's line interrupts continues on a later line. Its file name is on the first.
    let mut unfinished = std::collections::HashMap::new();
    let mut events = Vec::new();
    for line in trace.lines() {
        let Some((thread, call)) = line.trim_start().split_once(char::is_whitespace) else { continue };
        let call = call.trim_start();
        if let Some(start) = call.strip_suffix("<unfinished ...>") {
            // A response counts from its start, and a sync or write to the WAL from its end.
            if start.contains("HTTP/1.1 200") && is_send(start) {
                events.push(Event::Responded);
            }
            unfinished.insert(thread.to_owned(), start.to_owned());
            continue;
        }
        let resumed = call.starts_with("<... ");
        let whole = match resumed.then(|| unfinished.remove(thread)).flatten() {
            Some(start) => format!("{start}{call}"),
            None => call.to_owned(),
        };
        let segment = whole.contains(wal_dir);
        if is_send(&whole) && whole.contains("HTTP/1.1 200") && !resumed {
            events.push(Event::Responded);
        } else if (whole.starts_with("fdatasync(") || whole.starts_with("fsync(")) && segment && whole.ends_with("= 0")
        {
            events.push(Event::Synced);
        } else if segment && (whole.starts_with("pwrite") || whole.starts_with("write")) {
            events.push(Event::Written);
        } else if (whole.starts_with("recv") || whole.starts_with("read")) && whole.contains("POST /v1/logs") {
            events.push(Event::Request);
        }
    }
    events
}

fn is_send(call: &str) -> bool {
    ["sendto(", "sendmsg(", "write(", "writev("].iter().any(|c| call.starts_with(c))
}

/// Counts the responses that were, and were not, preceded by a WAL write and then a sync since their request. A
/// response without an OTLP request before it belongs to another endpoint and is ignored.
fn evaluate(events: &[Event]) -> (usize, usize) {
    let mut requested = false;
    let mut written = false;
    let mut synced = false;
    let mut good = 0;
    let mut bad = 0;
    for event in events {
        match event {
            Event::Request => {
                requested = true;
                written = false;
                synced = false;
            }
            Event::Written => {
                written = true;
                synced = false;
            }
            Event::Synced => synced = written,
            Event::Responded if requested => {
                requested = false;
                *if synced { &mut good } else { &mut bad } += 1;
            }
            Event::Responded => {}
        }
    }
    (good, bad)
}

fn traced_child(strace: u32) -> Option<u32> {
    let children = std::fs::read_to_string(format!("/proc/{strace}/task/{strace}/children")).ok()?;
    children.split_whitespace().next()?.parse().ok()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn timed_the_fdatasync_comes_before_the_2xx() {
    if let Err(why) = can_trace() {
        return skip("timed_the_fdatasync_comes_before_the_2xx", &why);
    }
    let sink = sink().await;
    let mut setup = Setup::default().loki("logs", sink.loki, "");
    setup.extra = "local_view: { max: 16MiB }\n".into();
    let trace = setup.scratch.path().join("strace.txt");
    let mut command: Vec<String> = ["strace", "-f", "-y", "-s", "64", "-e", TRACED, "-o"].map(str::to_owned).into();
    command.push(trace.display().to_string());
    command.extend(setup.command());
    let mut gateway = setup.spawn(&command);
    gateway.wait_ready(Duration::from_secs(60));
    gateway.pid = traced_child(gateway.pid).expect("strace should have a child process");
    let load = Load::new(&setup, Protocol::Http, Signal::Logs).records(REQUESTS as u64);
    let sent = load
        .with(|o| {
            o.batch = 1;
            o.connections = 1;
        })
        .send()
        .await;
    assert_eq!(sent.summary.acked, REQUESTS as u64, "{:?}", sent.summary);
    kill(Pid::from_raw(gateway.pid as i32), Kill::SIGTERM).expect("send the signal");
    e2e::eventually("the traced process exits", Duration::from_secs(20), || !gateway.alive());
    check(&trace, &setup.storage.join("logs").display().to_string());
}

fn check(trace: &Path, wal_dir: &str) {
    let text = std::fs::read(trace).expect("read the file");
    let events = events(&String::from_utf8_lossy(&text), wal_dir);
    let (good, bad) = evaluate(&events);
    assert_eq!((good, bad), (REQUESTS, 0), "responses with and without a sync before them, in {events:?}");
}

#[test]
fn the_trace_parser_detects_a_response_before_its_sync() {
    let line = |s: &str| format!("77 {s}\n");
    let request = line(r#"recvfrom(9<socket:[1]>, "POST /v1/logs HTTP/1.1\r\n"..., 8192, 0, NULL, NULL) = 300"#);
    let write = line(r#"pwrite64(5</w/logs/0.seg>, "x"..., 300, 4096) = 300"#);
    let sync = format!(
        "{}78 read(3</x>, \"\", 1) = 0\n{}",
        line("fdatasync(5</w/logs/0.seg> <unfinished ...>"),
        line("<... fdatasync resumed>) = 0")
    );
    let response = line(r#"sendto(9<socket:[1]>, "HTTP/1.1 200 OK\r\n"..., 90, MSG_NOSIGNAL, NULL, 0) = 90"#);
    let of = |parts: &[&str]| evaluate(&events(&parts.concat(), "/w/logs"));
    assert_eq!(of(&[&response, &request, &write, &sync, &response]), (1, 0));
    assert_eq!(of(&[&request, &write, &response, &sync]), (0, 1));
    assert_eq!(of(&[&request, &sync, &write, &response]), (0, 1));
    assert_eq!(of(&[&request, &write, &sync, &response, &request, &response]), (1, 1));
}
