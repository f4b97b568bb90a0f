//! Tests targets, backends and the Kubernetes API behind DNS, a proxy or mutual TLS, and a target that declares the
//! wrong format. Each must succeed or fail without affecting the others.

use e2e::gateway::Setup;
use e2e::load::Load;
use e2e::{eventually, http};
use loadgen::targets::script::Script;
use loadgen::targets::{self, Targets};
use loadgen::wire::base64_encode;
use loadgen::{Protocol, Signal};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use serde_json::json;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

const TIMEOUT: Duration = Duration::from_secs(40);

/// The expiry of every leaf certificate in these tests, 3 February 2101, in Unix seconds.
const EXPIRY_S: f64 = 4_136_832_000.0;

/// A name that only the proxy can resolve.
const INNER: &str = "inner.invalid";

type Authority = CertifiedIssuer<'static, KeyPair>;

fn authority() -> Authority {
    let mut params = CertificateParams::new(Vec::<String>::new()).expect("create the certificate parameters");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().expect("generate a key"))
        .expect("create the CA certificate")
}

/// Issues a certificate and key for `localhost` in PEM format.
fn leaf(authority: &Authority) -> (String, String) {
    let key = KeyPair::generate().expect("generate a key");
    let mut params = CertificateParams::new(vec!["localhost".to_owned()]).expect("create the certificate parameters");
    params.not_after = rcgen::date_time_ymd(2101, 2, 3);
    (params.signed_by(&key, authority).expect("sign the certificate").pem(), key.serialize_pem())
}

async fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("bind the socket");
    let at = listener.local_addr().expect("get the listener's address");
    (listener, at)
}

/// Starts a TLS proxy in front of `behind` that accepts any client certificate from the same CA.
async fn tls_proxy(authority: &Authority, behind: SocketAddr) -> SocketAddr {
    let (certificate, key) = leaf(authority);
    let mut roots = RootCertStore::empty();
    roots
        .add(CertificateDer::from_pem_slice(authority.pem().as_bytes()).expect("parse the PEM data"))
        .expect("add the CA certificate");
    #[expect(deprecated, reason = "the test needs no post-quantum key exchange")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let clients = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone())
        .build()
        .expect("build the client verifier");
    let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes()).expect("parse the PEM data")];
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).expect("parse the PEM data");
    let config = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config =
        config.expect("build the TLS configuration").with_client_cert_verifier(clients).with_single_cert(chain, key);
    let acceptor = TlsAcceptor::from(Arc::new(config.expect("build the TLS configuration")));
    let (listener, at) = listen().await;
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let acceptor = acceptor.clone();
            tokio::spawn(async move {
                match acceptor.accept(socket).into_fallible().await {
                    Ok(mut client) => {
                        copy_bidirectional(&mut client, &mut TcpStream::connect(behind).await?).await.map(drop)
                    }
                    // Closing with unread bytes resets the connection, and a proxy may then lose the alert.
                    Err((_, mut socket)) => tokio::io::copy(&mut socket, &mut tokio::io::sink()).await.map(drop),
                }
            });
        }
    });
    at
}

/// Starts an HTTP proxy that resolves `inner.invalid` to loopback. Returns its address and the first line of each
/// request.
pub(crate) async fn proxy() -> (SocketAddr, Arc<Mutex<Vec<String>>>) {
    let (listener, at) = listen().await;
    let requested = Arc::<Mutex<Vec<String>>>::default();
    let request_lines = requested.clone();
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            tokio::spawn(forward(socket, request_lines.clone()));
        }
    });
    (at, requested)
}

async fn forward(mut socket: TcpStream, request_lines: Arc<Mutex<Vec<String>>>) -> std::io::Result<()> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(socket.read_u8().await?);
    }
    let first = String::from_utf8_lossy(&head).lines().next().unwrap_or_default().to_owned();
    let goal = first.split(' ').nth(1).unwrap_or_default().trim_start_matches("http://").to_owned();
    let mut target = TcpStream::connect(goal.split('/').next().unwrap_or_default().replace(INNER, "127.0.0.1")).await?;
    let tunnel = first.starts_with("CONNECT ");
    request_lines.lock().expect("the lock should not be poisoned").push(first);
    if tunnel {
        socket.write_all(b"HTTP/1.1 200 Connection established\r\n\r\n").await?;
    } else {
        target.write_all(&head).await?;
    }
    copy_bidirectional(&mut socket, &mut target).await.map(drop)
}

/// Returns a target that serves Prometheus' protobuf format but declares `text/plain`.
fn wrong_format() -> Script {
    let family = b"\x0a\x07a_total\x18\x00\x22\x0b\x1a\x09\x09\x00\x00\x00\x00\x00\x00\xf0\x3f";
    let body = [&[family.len() as u8], &family[..]].concat();
    Script::read("wrong_format", &format!("=== text base64\n{}\n", base64_encode(&body)), 0).expect("parse the script")
}

/// Returns the health and last error of each job's only target. It ignores [::1], which `localhost` may also resolve
/// to.
fn health(setup: &Setup) -> BTreeMap<String, (String, String)> {
    let response = http::get(setup.http, "/api/v1/targets").expect("send the HTTP request").json();
    let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
    let targets = response["data"]["activeTargets"].as_array().cloned().unwrap_or_default();
    let one = |t: &serde_json::Value| {
        let job = text(&t["scrapePool"]).trim_start_matches("static/").to_owned();
        (job, (text(&t["health"]), text(&t["lastError"])))
    };
    targets.iter().filter(|t| !text(&t["scrapeUrl"]).contains("[::1]")).map(one).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn targets_behind_names_proxies_and_certificates_respond_and_a_wrong_format_fails_alone() {
    let options =
        targets::Options { count: 1, series: 20, scripts: vec![wrong_format()], ..targets::Options::default() };
    let fixture = Targets::start(options).await.expect("start the test server");
    let plain = fixture.generated().next().expect("the fixture should have a target");
    let wrong_format = fixture.scripts().next().expect("the fixture should have a target").1;
    let authority = authority();
    let secure = tls_proxy(&authority, plain).await;
    let (proxy, requested) = proxy().await;
    let mut setup = Setup::default();
    let dir = setup.scratch.path().to_owned();
    let write = |name: &str, text: &str| std::fs::write(dir.join(name), text).expect("write the file");
    let (certificate, key) = leaf(&authority);
    write("ca.pem", &authority.pem());
    write("our.crt", &certificate);
    write("our.key", &key);
    let file = |name: &str| Path::new(&dir).join(name).display().to_string();
    let known = format!("ca_file: '{}', server_name: localhost", file("ca.pem"));
    let shown = format!("{known}, cert_file: '{}', key_file: '{}'", file("our.crt"), file("our.key"));
    let named = format!("dns+localhost:{}", secure.port());
    let https = "scheme: https";
    let jobs = [
        ("plain", plain.to_string(), String::new()),
        ("wrong_format", wrong_format.to_string(), String::new()),
        ("proxied", plain.to_string(), format!("proxy: 'http://{proxy}'")),
        ("secure", named.clone(), format!("{https}, tls: {{ {shown} }}")),
        ("tunnel", named.clone(), format!("{https}, tls: {{ {shown} }}, proxy: 'http://{proxy}'")),
        ("unshown", named.clone(), format!("{https}, tls: {{ {known} }}")),
        ("unknown", named, format!("{https}, tls: {{ server_name: localhost }}")),
    ];
    setup.extra = "local_view: {}\nscrape:\n  static:\n".to_owned();
    for (name, target, more) in &jobs {
        let more = if more.is_empty() { String::new() } else { format!(", {more}") };
        setup.extra += &format!("    {name}: {{ targets: [ '{target}' ], interval: 1s, timeout: 1s{more} }}\n");
    }
    let _gateway = setup.start();
    let health = eventually("every target has been scraped", TIMEOUT, || {
        let health = health(&setup);
        (health.len() == jobs.len() && health.values().all(|(state, _)| state != "unknown")).then_some(health)
    });
    for job in ["plain", "proxied", "secure", "tunnel"] {
        assert_eq!(health[job].0, "up", "{job}: {}", health[job].1);
    }
    for (job, why) in
        [("wrong_format", "line 1"), ("unshown", "requires a client certificate"), ("unknown", "tls.ca_file")]
    {
        let (state, error) = &health[job];
        assert!(state == "down" && error.contains(why), "{job} is {state}: {error}");
    }
    let requested = requested.lock().expect("the lock should not be poisoned").clone();
    assert!(requested.iter().any(|line| line.starts_with(&format!("GET http://{plain}/metrics "))), "{requested:?}");
    assert!(requested.iter().any(|line| line.starts_with(&format!("CONNECT {secure} "))), "{requested:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_otlp_backend_behind_certificates_gets_its_spans_over_grpc_and_over_http() {
    let sink = e2e::load::sink().await;
    let authority = authority();
    let mut setup = Setup::default();
    let dir = setup.scratch.path().to_owned();
    let (certificate, key) = leaf(&authority);
    for (name, text) in [("ca.pem", &authority.pem()), ("our.crt", &certificate), ("our.key", &key)] {
        std::fs::write(dir.join(name), text).expect("write the file");
    }
    let file = |name: &str| dir.join(name).display().to_string();
    let tls =
        format!("ca_file: '{}', cert_file: '{}', key_file: '{}'", file("ca.pem"), file("our.crt"), file("our.key"));
    let mut entries = Vec::new();
    for (protocol, behind) in [("grpc", sink.otlp_grpc), ("http", sink.otlp_http)] {
        let at = tls_proxy(&authority, behind.expect("the sink should have this listener")).await;
        let to = format!("endpoint: 'https://localhost:{}', protocol: {protocol}", at.port());
        entries.push(format!("{protocol}: {{ {to}, signals: [ traces ], tls: {{ {tls} }} }}"));
    }
    setup.send = format!("otlp: {{ {} }}", entries.join(", "));
    let gateway = setup.start();
    Load::new(&setup, Protocol::Grpc, Signal::Traces).records(500).send().await;
    for name in ["grpc", "http"] {
        let ledger = eventually("all records are sent", TIMEOUT, || {
            Some(gateway.destination("otlp", name)).filter(|ledger| ledger.waiting == 0 && ledger.sent > 0)
        });
        assert!(ledger.adds_up() && ledger.quarantined == 0, "{name}: {ledger:?}");
        // An alert uses this metric to check the expiry of the client certificate.
        let used = format!("component=\"send.otlp.{name}.tls\"");
        let end = eventually("the certificate expiry metric", TIMEOUT, || {
            setup.metric("bulkhead_certificate_expiry_timestamp_seconds", &used)
        });
        assert_eq!(end, EXPIRY_S, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_that_starts_without_dns_scrapes_and_delivers_once_dns_is_available() {
    let mut setup = Setup::default();
    let backend = Setup { extra: "local_view: {}\n".into(), ..Setup::default() };
    let dns = match e2e::dns::Dns::open(setup.scratch.path()).await {
        Ok(dns) => dns,
        Err(why) => return e2e::skip("late DNS", &why),
    };
    dns.addresses("late.example", &[backend.http.ip()]);
    let resolv_conf = setup.scratch.path().join("resolv.conf");
    let working = std::fs::read(&resolv_conf).unwrap();
    // This address is in the test server's range, but the server does not listen on it.
    std::fs::write(&resolv_conf, "nameserver 127.53.255.1\noptions timeout:1 attempts:1\n").unwrap();
    let target = backend.http.port();
    let grpc = backend.grpc.port();
    setup.extra = format!(
        "local_view: {{}}\nscrape: {{ static: {{ late: {{ targets: [ 'late.example:{target}' ], interval: 1s }} }} }}\n"
    );
    setup.send = format!("otlp: {{ late: {{ endpoint: 'late.example:{grpc}', tls: off, signals: [ logs ] }} }}");
    let mut backend = backend.spawn(&[backend.command(), vec!["--set=http.hosts=[late.example]".into()]].concat());
    let mut gateway = setup.spawn(&dns.inside(&setup.command()));
    let limit = Duration::from_secs(60);
    backend.wait_ready(limit);
    gateway.wait_ready(limit);
    let line = br#"{"resourceLogs":[{"scopeLogs":[{"logRecords":[{"body":{"stringValue":"a"}}]}]}]}"#;
    e2e::http::request(setup.otlp_http, "POST", "/v1/logs", &[("Content-Type", "application/json")], line).unwrap();
    let health =
        || e2e::http::get(setup.http, "/api/v1/targets").unwrap().json()["data"]["activeTargets"][0]["health"].clone();
    eventually("the scrape and the delivery fail", limit, || {
        health() == "down" && !gateway.destination("otlp", "late").last_error.is_empty()
    });
    std::fs::write(&resolv_conf, working).unwrap();
    eventually("the scrape and the delivery recover", limit, || {
        health() == "up" && gateway.destination("otlp", "late").sent == 1
    });
}

/// Returns `command` with `HTTPS_PROXY` and `NO_PROXY` as the only proxy variables.
fn behind_proxy(proxy: &str, command: &[String]) -> Vec<String> {
    let variables =
        ["env", "HTTP_PROXY=", "ALL_PROXY=", "NO_PROXY=.svc", &format!("HTTPS_PROXY={proxy}")].map(str::to_owned);
    [&variables, command].concat()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn grpc_and_a_kubeconfig_use_the_proxy_of_the_environment_and_scrapes_do_not() {
    let sink = e2e::load::sink().await;
    let authority = authority();
    let (proxy, requested) = proxy().await;
    let api = loadgen::kube::Api::start(loadgen::kube::Options::default()).await.expect("start the test server");
    let api =
        (tls_proxy(&authority, api.url().trim_start_matches("http://").parse().expect("parse the address")).await, api);
    let grpc = sink.otlp_grpc.expect("the sink should have this listener").port();
    let mut setup = Setup::default();
    let (certificate, key) = leaf(&authority);
    let encoded = |pem: &str| base64_encode(pem.as_bytes());
    let issued =
        json!({ "kind": "ExecCredential", "status": { "clientCertificateData": certificate, "clientKeyData": key } });
    let plugin = json!({
        "command": "printenv", "args": ["ISSUED"],
        "env": [{ "name": "ISSUED", "value": issued.to_string() }],
    });
    let inline = json!({ "client-certificate-data": encoded(&certificate), "client-key-data": encoded(&key) });
    let server = format!("https://{INNER}:{}", api.0.port());
    let verified = json!({
        "server": server, "certificate-authority-data": encoded(&authority.pem()),
        "tls-server-name": "localhost",
    });
    // The kubeconfig's proxy applies even to loopback, unlike the proxy from the environment.
    let own_proxy = json!({
        "server": format!("https://{}", api.0), "insecure-skip-tls-verify": true,
        "proxy-url": format!("http://{proxy}"),
    });
    let kubeconfig = setup.scratch.path().join("kubeconfig");
    setup.send = format!("otlp: {{ a: {{ endpoint: '{INNER}:{grpc}', tls: off, signals: [ traces ] }} }}");
    // Nothing listens on this port. The address leads to this machine, but is not exempt from the proxy as loopback is.
    let scrape = json!({
        "static": {
            "a": { "targets": [format!("0.0.0.0:{}", e2e::free_port())], "scheme": "https", "interval": "1s" },
        },
        "annotated_pods": {},
    });
    setup.extra = format!("local_view: {{}}\nkubernetes: {}\nscrape: {scrape}\n", json!({ "kubeconfig": kubeconfig }));
    for (cluster, user) in [(verified, json!({ "exec": plugin })), (own_proxy, inline)] {
        let tunnel = format!(
            "CONNECT {} ",
            cluster["server"].as_str().expect("the value should be a string").trim_start_matches("https://")
        );
        let file = json!({
            "current-context": "c", "contexts": [{ "name": "c", "context": { "cluster": "c", "user": "u" } }],
            "clusters": [{ "name": "c", "cluster": cluster }], "users": [{ "name": "u", "user": user }],
        });
        std::fs::write(&kubeconfig, file.to_string()).expect("write the file");
        let mut gateway = setup.spawn(&behind_proxy(&format!("http://{proxy}"), &setup.command()));
        gateway.wait_ready(TIMEOUT);
        Load::new(&setup, Protocol::Grpc, Signal::Traces).records(10).send().await;
        eventually("spans are sent, pods are listed and the target is tried", TIMEOUT, || {
            let is_listed = gateway.status()["kubernetes"]["state"] == "reachable";
            let is_tried = health(&setup).get("a").is_some_and(|(state, _)| state == "down");
            gateway.destination("otlp", "a").sent > 0 && is_listed && is_tried
        });
        let requested = requested.lock().expect("the lock should not be poisoned").join("\n");
        assert!(requested.contains(&tunnel) && requested.contains(&format!("CONNECT {INNER}:{grpc} ")), "{requested}");
        assert!(health(&setup)["a"].1.starts_with("cannot connect to"), "{:?}", health(&setup));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn check_and_a_run_report_the_same_errors_without_the_password_of_the_proxy() {
    let sink = e2e::load::sink().await;
    let (proxy, _) = proxy().await;
    let mut setup = Setup::default();
    let dns = match e2e::dns::Dns::open(setup.scratch.path()).await {
        Ok(dns) => dns,
        Err(why) => return e2e::skip("errors of check", &why),
    };
    let secure = tls_proxy(&authority(), sink.otlp_grpc.expect("the sink should have this listener")).await.port();
    let through = format!("through the proxy http://{proxy}: ");
    let cases = [
        (
            "name",
            "endpoint: 'https://no_such.example:1', proxy: off".to_owned(),
            "no_such.example cannot be resolved".to_owned(),
        ),
        (
            "tunnel",
            format!("endpoint: 'https://{INNER}:{}'", e2e::free_port()),
            format!("{through}cannot open a tunnel to {INNER}"),
        ),
        (
            "unverified",
            format!("endpoint: 'https://{INNER}:{secure}'"),
            format!("{through}TLS handshake with {INNER}:{secure} failed"),
        ),
        (
            "anonymous",
            format!(
                "endpoint: 'https://localhost:{secure}', tls: {{ insecure: true }}, proxy: 'http://me:hunter2@{proxy}'"
            ),
            format!("{through}TLS handshake with localhost:{secure} failed: the server requires a client certificate"),
        ),
    ];
    let entries: Vec<_> =
        cases.iter().map(|(name, keys, _)| format!("{name}: {{ {keys}, signals: [ traces ] }}")).collect();
    setup.send = format!("otlp: {{ {} }}", entries.join(", "));
    let run = dns.inside(&behind_proxy(&format!("http://me:hunter2@{proxy}"), &setup.command()));
    let check = run.iter().take_while(|word| *word != "run").skip(1);
    let check = std::process::Command::new(&run[0]).args(check).args(["check", "-c"]).arg(setup.write()).output();
    let check = check.map(|output| String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned());
    let check = check.expect("run `gateway check`");
    assert!(check.contains("tls.insecure` accepts any certificate") && !check.contains("hunter2"), "{check}");
    let mut gateway = setup.spawn(&run);
    gateway.wait_ready(TIMEOUT);
    Load::new(&setup, Protocol::Grpc, Signal::Traces).records(10).send().await;
    for (name, _, expected) in &cases {
        let error = eventually("the destination reports an error", TIMEOUT, || {
            Some(gateway.destination("otlp", name).last_error).filter(|e| !e.is_empty())
        });
        assert!(error.contains(expected) && check.contains(&error), "{error}\n{check}");
    }
    let config = http::get(setup.http, "/api/v1/config").expect("send the HTTP request").text();
    let shown = [
        config,
        gateway.status().to_string(),
        std::fs::read_to_string(setup.stderr_path()).expect("read the process log"),
    ];
    assert!(shown.iter().all(|text| text.contains(&proxy.to_string()) && !text.contains("hunter2")), "{shown:?}");
}
