//! Tests HTTP discovery with a server that fails in several ways and a target that denies the scrape. The last valid
//! list must stay in use, each credential must reach only its own server, and a denial must be logged once.

use e2e::gateway::Setup;
use e2e::{eventually, http};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

const TIMEOUT: Duration = Duration::from_secs(40);

/// A server that sends the same response to every request, and records the request heads in lower case.
#[derive(Clone)]
struct Server {
    at: SocketAddr,
    response: Arc<Mutex<(u16, String)>>,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Server {
    async fn start(status: u16, body: &str) -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind the socket");
        let at = listener.local_addr().expect("get the listener's address");
        let server = Server { at, response: Arc::new(Mutex::new((status, body.to_owned()))), requests: Arc::default() };
        let shared = server.clone();
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let mut socket = BufReader::new(socket);
                let mut head = String::new();
                while socket.read_line(&mut head).await.is_ok_and(|length| length > 2) {}
                shared.requests.lock().expect("the lock should not be poisoned").push(head.to_lowercase());
                let (status, body) = shared.response.lock().expect("the lock should not be poisoned").clone();
                let head = format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}", body.len());
                let _ = socket.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await;
            }
        });
        server
    }

    fn respond(&self, status: u16, body: &str) {
        *self.response.lock().expect("the lock should not be poisoned") = (status, body.to_owned());
    }

    fn requests(&self) -> Vec<String> {
        self.requests.lock().expect("the lock should not be poisoned").clone()
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_last_good_list_survives_errors_and_a_reload() {
    let open = Server::start(200, "x 1\n").await;
    let closed = Server::start(403, "Forbidden (user=system:serviceaccount:a:b, resource=nodes)").await;
    let list =
        Server::start(200, &json!([{ "targets": [open.at, closed.at], "labels": { "zone": "z1" } }]).to_string()).await;
    let extra = |interval: &str| {
        let job = json!({
            "url": format!("http://{}/list?key=hunter2", list.at), "refresh": "1s", "interval": interval,
            "auth": { "bearer": "for-targets" },
            "discovery": { "auth": { "bearer": "for-the-list" }, "max_size": "1KiB" },
        });
        format!("local_view: {{}}\nscrape: {{ http: {{ fleet: {job} }} }}\n")
    };
    let mut setup = Setup { extra: extra("1s"), ..Setup::default() };
    let gateway = setup.start();
    let admin = setup.http;
    let targets = || http::get(admin, "/api/v1/targets").expect("send the HTTP request").json()["data"].take();
    let wait = |what: &str, holds: &dyn Fn(&Value) -> bool| {
        tokio::task::block_in_place(|| {
            eventually(what, TIMEOUT, || Some(targets()).filter(|data| holds(&data["jobs"][0])))
        })
    };
    let data = wait("both targets are scraped", &|job| job["up"] == 1 && job["down"] == 1);
    assert_eq!(data["activeTargets"][0]["labels"]["zone"], "z1");
    let to_list = &list.requests()[0];
    let to_target = &open.requests()[0];
    assert!(
        to_list.contains("bearer for-the-list") && to_target.contains("bearer for-targets"),
        "{to_list}{to_target}"
    );
    assert!(to_list.contains("x-prometheus-refresh-interval-seconds: 1\r"), "{to_list}");

    let has_problem = |job: &Value, words: &str| job["problem"].as_str().is_some_and(|why| why.contains(words));
    let large = format!("[{}]", " ".repeat(2_000));
    for (status, body, words) in
        [(200, "<html>", "not valid JSON"), (200, &large, "larger than"), (500, "for-the-list", "500")]
    {
        list.respond(status, body);
        let data = wait(words, &|job| has_problem(job, words));
        assert_eq!(data["total"], 2, "{data}");
        assert!(!data.to_string().contains("hunter2") && !data.to_string().contains("for-the-list"), "{data}");
    }
    setup.extra = extra("2s");
    setup.write();
    gateway.signal(Signal::SIGHUP);
    assert_eq!(wait("the reload", &|job| job["scrapeInterval"] == "2s" && has_problem(job, "500"))["total"], 2);
    wait("a third denial", &|_| closed.requests().len() >= 3);
    list.respond(200, "[]");
    wait("the targets are removed", &|job| job["emptyReason"] == "the server returned no targets");

    let log = std::fs::read_to_string(setup.stderr_path()).expect("read the process log");
    assert_eq!(log.matches("denies the scrape").count(), 1, "{log}");
    assert!(log.contains("`get` on `nodes/metrics`") && !log.contains("hunter2"), "{log}");
}
