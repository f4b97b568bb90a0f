//! Tests Azure identities for every kind of destination, with a test token server on loopback. Each request must carry
//! the identity's token, errors must include a fix, and no secret may be shown. The metadata service must not be
//! reached through a proxy, and an offline check must send no request.
//!
//! Every process gets both of Azure's addresses replaced by [`Server::environment`], so none can contact a real one.

use e2e::gateway::{READY_MAX, Setup};
use e2e::{binary, eventually, http};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(40);
const CLIENT: &str = "11111111-2222-3333-4444-555555555555";
/// Every secret and every token begins with this.
const SECRET: &str = "hunter2";

/// A token server and backend that records each request in one line.
struct Server {
    address: SocketAddr,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Server {
    fn start() -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").expect("bind the socket");
        let server =
            Server { address: listener.local_addr().expect("get the listener's address"), requests: Arc::default() };
        let requests = server.requests.clone();
        let serve = move |socket: TcpStream| {
            let mut reader = BufReader::new(&socket);
            let mut head = String::new();
            while reader.read_line(&mut head)? > 2 {}
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            let mut body = vec![0; length.unwrap_or(0)];
            reader.read_exact(&mut body)?;
            let request = format!("{}{}", head.replace("\r\n", " "), String::from_utf8_lossy(&body));
            let (status, text) = respond(&request);
            requests.lock().expect("the lock should not be poisoned").push(request);
            let head = format!("HTTP/1.1 {status} x\r\nconnection: close\r\ncontent-length: {}\r\n\r\n", text.len());
            (&socket).write_all(format!("{head}{text}").as_bytes())
        };
        std::thread::spawn(move || {
            for socket in listener.incoming() {
                drop(socket.and_then(&serve));
            }
        });
        server
    }

    fn has_seen(&self, parts: &[&str]) -> bool {
        self.requests
            .lock()
            .expect("the lock should not be poisoned")
            .iter()
            .any(|request| parts.iter().all(|part| request.contains(part)))
    }

    /// Returns the beginning of a command line with the variables of a pod that has a workload identity.
    fn environment(&self, setup: &Setup) -> Vec<String> {
        let file = setup.scratch.path().join("federated");
        std::fs::write(&file, format!("{SECRET}-federated")).expect("write the file");
        vec![
            "env".into(),
            "-i".into(),
            format!("AZURE_AUTHORITY_HOST=http://{}/", self.address),
            format!("AZURE_POD_IDENTITY_AUTHORITY_HOST=http://{}", self.address),
            format!("AZURE_CLIENT_ID={CLIENT}"),
            "AZURE_TENANT_ID=tenant".into(),
            format!("AZURE_FEDERATED_TOKEN_FILE={}", file.display()),
        ]
    }

    /// Runs a gateway command, and returns whether it succeeded and its output.
    fn command(&self, setup: &Setup, variables: &[String], words: &str) -> (bool, String) {
        let mut command = Command::new("env");
        command.args(&self.environment(setup)[1..]).args(variables).arg(binary("gateway"));
        let output = command.args(words.split(' ')).arg("-c").arg(setup.write()).output().expect("run the command");
        (output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
    }
}

fn respond(request: &str) -> (u16, String) {
    let token =
        |name: &str| (200, json!({ "access_token": format!("{SECRET}-{name}"), "expires_in": 3600 }).to_string());
    let echo: Vec<_> = request.split([' ', '&']).filter(|word| word.contains(SECRET)).collect();
    match request.split([' ', '?']).nth(1).unwrap_or_default() {
        "/metadata/identity/oauth2/token" => token("managed-token"),
        "/tenant/oauth2/v2.0/token" if request.contains("client_secret=") => token("application-token"),
        "/tenant/oauth2/v2.0/token" => token("workload-token"),
        "/other/oauth2/v2.0/token" => {
            (401, json!({ "error_description": format!("AADSTS700213: {echo:?}") }).to_string())
        }
        "/forbidden" => (403, format!("{echo:?}")),
        _ => (200, String::new()),
    }
}

fn send_line(setup: &Setup) {
    let scope = json!({ "logRecords": [{ "body": { "stringValue": "a line" } }] });
    let body = json!({ "resourceLogs": [{ "scopeLogs": [scope] }] }).to_string();
    let headers = [("Content-Type", "application/json")];
    assert_eq!(http::request(setup.otlp_http, "POST", "/v1/logs", &headers, body.as_bytes()).unwrap().status, 200);
}

fn identities() -> [(&'static str, Value); 3] {
    let application =
        json!({ "client_id": CLIENT, "tenant_id": "tenant", "client_secret": format!("{SECRET}-client") });
    [
        ("workload", json!({ "workload_identity": {} })),
        ("managed", json!({ "managed_identity": {} })),
        ("application", json!({ "oauth": application })),
    ]
}

#[tokio::test]
#[ignore = "slow"]
async fn every_kind_of_destination_sends_the_token_of_every_identity() {
    for (name, azuread) in identities() {
        let server = Server::start();
        let token = format!("{SECRET}-{name}-token");
        // A second gateway is the gRPC backend. It accepts only this token.
        let backend = Setup {
            otlp_more: format!("auth: {{ bearer: {token} }}"),
            extra: "local_view: {}\n".into(),
            ..Setup::default()
        };
        let _backend = backend.start();
        let url = |path: &str| format!("http://{}/{path}", server.address);
        let send = json!({
            "loki": { "a": { "url": url("loki"), "azuread": azuread } },
            "otlp": {
                "http": { "endpoint": url("otlp"), "protocol": "http", "signals": ["logs"], "azuread": azuread },
                "grpc": { "endpoint": format!("http://{}", backend.grpc), "signals": ["logs"], "azuread": azuread },
            },
            "remote_write": { "a": { "url": url("write"), "azuread": azuread } },
            "pyroscope": { "a": { "url": url("pyroscope"), "azuread": azuread } },
        });
        let setup =
            Setup { extra: format!("scrape: {{ self: {{ interval: 1s }} }}\nsend: {send}\n"), ..Setup::default() };
        let (is_fine, output) = server.command(&setup, &[], "check --offline");
        assert!(is_fine && !server.has_seen(&[]), "{name}: {output}");

        let mut gateway = setup.spawn(&[server.environment(&setup), setup.command()].concat());
        gateway.wait_ready(READY_MAX);
        send_line(&setup);
        let header = format!("authorization: Bearer {token} ");
        for path in ["POST /loki ", "POST /otlp/v1/logs ", "POST /write "] {
            eventually(&format!("{name}: {path}"), TIMEOUT, || server.has_seen(&[path, &header]));
        }
        eventually(&format!("{name}: the line arrives by gRPC"), TIMEOUT, || {
            http::get(backend.http, "/api/v1/logs").ok()?.text().contains("a line").then_some(())
        });
        let (is_fine, output) = server.command(&setup, &[], "check");
        assert!(is_fine && server.has_seen(&["POST /pyroscope/", &header]), "{name}: {output}");
    }
}

#[tokio::test]
async fn a_failure_includes_a_fix_and_shows_no_secret() {
    let server = Server::start();
    let to =
        |path: &str, azuread: Value| json!({ "url": format!("http://{}/{path}", server.address), "azuread": azuread });
    let send = json!({ "loki": {
        "unknown": to("loki", json!({ "workload_identity": { "tenant_id": "other" } })),
        "no-role": to("forbidden", identities()[2].1.clone()),
    } });
    let setup = Setup { extra: format!("send: {send}\n"), ..Setup::default() };
    let mut gateway =
        setup.spawn(&[server.environment(&setup), setup.command(), vec!["--log-level=trace".into()]].concat());
    gateway.wait_ready(READY_MAX);
    send_line(&setup);
    let (is_fine, checked) = server.command(&setup, &[], "check");
    assert!(!is_fine && !checked.contains("is the backend running"), "{checked}");
    for (name, parts) in
        [("unknown", ["AADSTS700213", "federated credential"]), ("no-role", ["HTTP 403", "30 minutes"])]
    {
        assert!(parts.iter().all(|part| checked.contains(part)), "{checked}");
        eventually(&format!("{name} reports {parts:?}"), TIMEOUT, || {
            let error = gateway.destination("loki", name).last_error;
            parts.iter().all(|part| error.contains(part))
        });
    }
    let pages =
        ["/metrics", "/api/v1/config", "/api/v1/status"].map(|path| http::get(setup.http, path).unwrap().text());
    let log = std::fs::read_to_string(setup.stderr_path()).expect("read the process log");
    for text in pages.into_iter().chain([checked, log, server.command(&setup, &[], "config print --explain").1]) {
        assert!(!text.is_empty() && !text.contains(SECRET), "{text}");
    }
}

#[tokio::test]
async fn only_the_login_host_is_reached_through_the_proxy() {
    let server = Server::start();
    let proxy = Server::start();
    // This address also reaches the test server, but does not count as loopback, which would bypass the proxy.
    let mapped = format!("http://[::ffff:127.0.0.1]:{}", server.address.port());
    if TcpStream::connect(mapped.trim_start_matches("http://")).is_err() {
        return e2e::skip("only_the_login_host_is_reached_through_the_proxy", "this machine has no IPv6 sockets");
    }
    let to = |azuread: Value| json!({ "url": format!("http://{}/loki", server.address), "azuread": azuread });
    let send = json!({ "loki": {
        "managed": to(json!({ "managed_identity": { "endpoint": mapped } })),
        "workload": to(json!({ "workload_identity": {}, "authority_host": mapped })),
    } });
    let setup = Setup { extra: format!("send: {send}\n"), ..Setup::default() };
    let (_, output) = server.command(&setup, &[format!("HTTP_PROXY=http://{}", proxy.address)], "check");
    assert!(proxy.has_seen(&["/tenant/oauth2/v2.0/token"]) && !proxy.has_seen(&["/metadata/"]), "{output}");
    assert!(server.has_seen(&["POST /loki ", "managed-token"]), "{output}");
}
