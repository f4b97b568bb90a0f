//! Tests credentials in URLs and parameters, with servers that echo the whole request in their errors. No credential
//! may appear in the API, the metrics, the process log, the WAL or a command's output, and no control character from a
//! sender may reach a terminal.

use e2e::gateway::Setup;
use e2e::{binary, eventually, free_address, http};
use serde_json::json;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::process::Command;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(40);
/// Every secret begins with this.
const SECRET: &str = "hunter2";

/// Starts a server that issues a token at `/token` and echoes every other request, with status 200 at `/page` and 401
/// elsewhere.
fn echo_server() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("bind the socket");
    let address = listener.local_addr().expect("get the listener's address");
    let respond = |socket: std::net::TcpStream| {
        let mut reader = BufReader::new(&socket);
        let mut head = String::new();
        while reader.read_line(&mut head)? > 2 {}
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        reader.read_exact(&mut body)?;
        let is_shown = |line: &&str| line.contains(SECRET) || line.contains("authorization");
        let echo = head.lines().filter(is_shown).collect::<Vec<_>>().join(" ");
        let (status, text) = match head.split([' ', '?']).nth(1) {
            Some("/token") => (200, json!({ "access_token": format!("{SECRET}-fetched") }).to_string()),
            Some("/page") => (200, format!("echo {echo}")),
            Some("/no-token") => (401, format!("echo {echo} {}", String::from_utf8_lossy(&body))),
            _ => (401, format!("echo {echo}")),
        };
        let head = format!("HTTP/1.1 {status} x\r\nconnection: close\r\ncontent-type: text/plain\r\n");
        (&socket).write_all(format!("{head}content-length: {}\r\n\r\n{text}", text.len()).as_bytes())
    };
    std::thread::spawn(move || {
        for socket in listener.incoming() {
            drop(socket.and_then(respond));
        }
    });
    address
}

/// Runs a command of the gateway and returns all of its output.
fn command(setup: &Setup, words: &str) -> String {
    let mut command = Command::new(binary("gateway"));
    command.args(words.split(' ')).arg("-c").arg(setup.write()).current_dir(setup.scratch.path());
    let output = command.output().expect("run the command");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

fn page(setup: &Setup, path: &str) -> String {
    http::get(setup.http, path).expect("send the HTTP request").text()
}

fn send_line(setup: &Setup, service: &str, text: &str) {
    let resource = json!({ "attributes": [{ "key": "service.name", "value": { "stringValue": service } }] });
    let scope = json!({ "logRecords": [{ "body": { "stringValue": text } }] });
    let body = json!({ "resourceLogs": [{ "resource": resource, "scopeLogs": [scope] }] }).to_string();
    let headers = [("Content-Type", "application/json")];
    assert_eq!(http::request(setup.otlp_http, "POST", "/v1/logs", &headers, body.as_bytes()).unwrap().status, 200);
}

/// Checks everything that shows the configuration or the state of a gateway.
fn assert_no_secret(setup: &Setup) {
    let paths = ["/metrics", "/api/v1/config", "/api/v1/status", "/api/v1/targets", "/api/v1/wal/quarantine"];
    let pages = paths.into_iter().map(|path| (path, page(setup, path)));
    let commands = ["config print", "config print --explain", "check", "targets", "wal export"];
    let mut places: Vec<_> = pages.chain(commands.map(|words| (words, command(setup, words)))).collect();
    command(setup, "support -o support.tar.gz");
    let archive = Command::new("tar").arg("-xzOf").arg(setup.scratch.path().join("support.tar.gz")).output();
    places.push(("support", String::from_utf8(archive.expect("run tar").stdout).expect("the output should be UTF-8")));
    places.push(("the process log", std::fs::read_to_string(setup.stderr_path()).expect("read the process log")));
    for (place, text) in places {
        assert!(!text.is_empty(), "{place} is empty");
        let shown: Vec<&str> = text.split([' ', '"']).filter(|word| word.contains(SECRET)).collect();
        assert!(shown.is_empty(), "{place} shows {shown:?}");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn the_credentials_of_scrape_jobs_are_shown_nowhere() {
    let mut setup = Setup::default();
    let server = echo_server();
    let oauth2 = |path: &str| {
        let secret = format!("{SECRET}-client");
        let url = format!("http://{server}{path}?code={SECRET}-token-url");
        json!({ "client_id": "me", "client_secret": secret, "token_url": url, "endpoint_params": { "p": SECRET } })
    };
    let params = json!({ "t": [format!("{SECRET}/parameter")] });
    let rule = json!({ "target_label": "__param_r", "replacement": format!("{SECRET}-rule") });
    let mut jobs = json!({
        "proxied": { "proxy": format!("http://me:{SECRET}-proxy@{server}"), "params": params, "relabel": [rule] },
        "fetched": { "oauth2": oauth2("/token") },
        "no-token": { "oauth2": oauth2("/no-token") },
        "page": { "path": "/page", "auth": { "bearer": format!("{SECRET}-bearer") }, "params": params },
    });
    for job in jobs.as_object_mut().expect("the value should be an object").values_mut() {
        job["targets"] = json!([server.to_string()]);
        job["interval"] = json!("1s");
    }
    setup.extra = format!("local_view: {{}}\nscrape: {}\n", json!({ "static": jobs }));
    let _gateway = setup.start();
    let targets = eventually("every target has echoed its request", TIMEOUT, || {
        let targets =
            http::get(setup.http, "/api/v1/targets").ok()?.json()["data"]["activeTargets"].as_array()?.clone();
        let has_echo = |target: &&serde_json::Value| target["lastError"].as_str().is_some_and(|e| e.contains("echo"));
        (targets.iter().filter(has_echo).count() == 4).then_some(targets)
    });
    for target in &targets {
        let [pool, key] = ["scrapePool", "key"].map(|name| target[name].as_str().unwrap_or_default());
        for (method, page, expected) in [("GET", "relabeling", "steps"), ("POST", "response", "echo")] {
            let path = format!("/api/v1/targets/{page}?scrapePool={pool}&key={key}");
            let text = http::request(setup.http, method, &path, &[], &[]).expect("send the HTTP request").text();
            assert!(text.contains(expected) && !text.contains(SECRET), "{path}: {text}");
        }
    }
    assert_no_secret(&setup);
    assert!(page(&setup, &format!("/api/v1/targets?search={SECRET}")).contains("\"total\":0"));

    for changed in [setup.yaml().replace("parameter", "other"), setup.yaml().replace("\"1s\"", "\"soon\"")] {
        let body = json!({ "files": [["new.yaml", changed]] }).to_string();
        let diff = http::request(setup.http, "POST", "/api/v1/config/diff", &[], body.as_bytes()).unwrap().text();
        assert!(diff.contains("(secret)") && !diff.contains(SECRET), "{diff}");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn the_credentials_of_destinations_are_shown_nowhere() {
    let mut setup = Setup::default();
    let server = echo_server();
    let url = |address: SocketAddr| format!("http://{address}/push?t={SECRET}%2Fquery");
    let closed = free_address();
    let oauth2 = json!({ "client_id": "me", "client_secret": SECRET, "token_url": format!("http://{server}/token") });
    let headers = json!({ "X-Custom": format!("{SECRET}-header") });
    let send = json!({
        "loki": {
            "bearer": { "url": url(server), "bearer": format!("{SECRET}-bearer"), "headers": headers },
            "fetched": { "url": url(server), "oauth2": oauth2 },
            "closed": { "url": url(closed) },
        },
        "otlp": { "http": { "endpoint": url(server), "protocol": "http", "headers": headers } },
        "remote_write": { "own": { "url": url(server), "headers": headers } },
        "pyroscope": { "idle": { "url": url(server) } },
    });
    setup.extra = format!("scrape: {{ self: {{ interval: 1s }} }}\nsend: {send}\n");
    // The HTTP libraries log at the lower levels too.
    let mut gateway = setup.spawn(&[setup.command(), vec!["--log-level=trace".into()]].concat());
    gateway.wait_ready(e2e::gateway::READY_MAX);
    send_line(&setup, "shop", "a line");
    for (kind, name) in
        [("loki", "bearer"), ("loki", "fetched"), ("loki", "closed"), ("otlp", "http"), ("remote_write", "own")]
    {
        let expected = if name == "closed" { "refused" } else { "echo" };
        eventually(&format!("{kind}/{name} reports `{expected}`"), TIMEOUT, || {
            gateway.destination(kind, name).last_error.contains(expected)
        });
    }
    assert_no_secret(&setup);
}

#[tokio::test]
#[ignore = "slow"]
async fn the_control_characters_of_a_sender_reach_no_terminal() {
    let setup = Setup { extra: "local_view: {}\n".into(), ..Setup::default() };
    let _gateway = setup.start();
    let text = "begin\u{1b}c\r\u{7f}\u{9b}\u{202e}\u{2066}end";
    send_line(&setup, text, text);
    eventually("the sender is counted and shown", TIMEOUT, || {
        ["/metrics", "/api/v1/logs"].iter().all(|path| page(&setup, path).contains("begin"))
    });
    let commands = ["logs", "logs --format json", "services", "services --format json", "wal export"];
    let pages = ["/metrics", "/api/v1/logs"].map(|path| (path, page(&setup, path)));
    command(&setup, "wal export -o export.json");
    let file = (
        "the exported file",
        std::fs::read_to_string(setup.scratch.path().join("export.json")).expect("read the file"),
    );
    for (place, shown) in commands.map(|words| (words, command(&setup, words))).into_iter().chain(pages).chain([file]) {
        let is_hidden = |c: char| text.contains(c) && !c.is_ascii_alphabetic();
        assert!(shown.contains("begin") && !shown.contains(is_hidden), "{place}: {shown:?}");
    }
    let line: serde_json::Value =
        serde_json::from_str(&command(&setup, "logs --format json")).expect("parse the JSON output");
    assert_eq!(line["service"], text, "escaping should preserve the value");
}
