//! Scenario: targets are behind DNS, a proxy or mutual TLS, and one declares the wrong format.
//! Guarantee: each succeeds or fails without affecting the others.

use crate::shared;
use e2e::gateway::Setup;
use e2e::load::Load;
use e2e::{http, wait_for};
use loadgen::targets::script::Script;
use loadgen::targets::{self, Targets};
use loadgen::wire::base64_encode;
use loadgen::{Protocol, Signal};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

const TIMEOUT: Duration = Duration::from_secs(40);

/// Of every certificate here: 3 February 2101, as Unix time.
const LAST_SECOND: f64 = 4_136_832_000.0;

type Authority = CertifiedIssuer<'static, KeyPair>;

fn authority() -> Authority {
    let mut params = CertificateParams::new(Vec::<String>::new()).expect("no names");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().expect("a key")).expect("a certificate")
}

/// Certificate and key for `localhost`, as PEM.
fn leaf(authority: &Authority) -> (String, String) {
    let key = KeyPair::generate().expect("a key");
    let mut params = CertificateParams::new(vec!["localhost".to_owned()]).expect("a name");
    params.not_after = rcgen::date_time_ymd(2101, 2, 3);
    (params.signed_by(&key, authority).expect("a certificate").pem(), key.serialize_pem())
}

async fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a free port");
    let at = listener.local_addr().expect("its address");
    (listener, at)
}

/// TLS in front of `behind`, for any client that has a certificate of the same authority.
async fn guarded(authority: &Authority, behind: SocketAddr) -> SocketAddr {
    let (certificate, key) = leaf(authority);
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(authority.pem().as_bytes()).expect("PEM")).expect("an authority");
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let clients =
        WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone()).build().expect("a verifier");
    let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes()).expect("PEM")];
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).expect("PEM");
    let config = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config.expect("versions").with_client_cert_verifier(clients).with_single_cert(chain, key);
    let acceptor = TlsAcceptor::from(Arc::new(config.expect("a pair")));
    let (listener, at) = listen().await;
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let acceptor = acceptor.clone();
            tokio::spawn(async move {
                let (mut client, mut target) = (acceptor.accept(socket).await?, TcpStream::connect(behind).await?);
                copy_bidirectional(&mut client, &mut target).await
            });
        }
    });
    at
}

/// An HTTP proxy, and the first line of each request.
async fn proxy() -> (SocketAddr, Arc<Mutex<Vec<String>>>) {
    let (listener, at) = listen().await;
    let requested = Arc::<Mutex<Vec<String>>>::default();
    let job_report = requested.clone();
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            tokio::spawn(forward(socket, job_report.clone()));
        }
    });
    (at, requested)
}

async fn forward(mut socket: TcpStream, job_report: Arc<Mutex<Vec<String>>>) -> std::io::Result<()> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(socket.read_u8().await?);
    }
    let first = String::from_utf8_lossy(&head).lines().next().unwrap_or_default().to_owned();
    let goal = first.split(' ').nth(1).unwrap_or_default().trim_start_matches("http://").to_owned();
    let mut target = TcpStream::connect(goal.split('/').next().unwrap_or_default()).await?;
    let tunnel = first.starts_with("CONNECT ");
    job_report.lock().expect("no panic").push(first);
    match tunnel {
        true => socket.write_all(b"HTTP/1.1 200 Connection established\r\n\r\n").await?,
        false => target.write_all(&head).await?,
    }
    copy_bidirectional(&mut socket, &mut target).await.map(drop)
}

/// A family in Prometheus' protobuf form, as a target that declares `text/plain`.
fn wrong_format() -> Script {
    let family = b"\x0a\x07a_total\x18\x00\x22\x0b\x1a\x09\x09\x00\x00\x00\x00\x00\x00\xf0\x3f";
    let body = [&[family.len() as u8], &family[..]].concat();
    Script::read("wrong_format", &format!("=== text base64\n{}\n", base64_encode(&body)), 0).expect("a script")
}

/// Health and last error of every job's only target. `localhost` may have a second address, [::1], where nothing listens.
fn health(setup: &Setup) -> BTreeMap<String, (String, String)> {
    let answer = http::get(setup.http, "/api/v1/targets").expect("the port answers").json();
    let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
    let targets = answer["data"]["activeTargets"].as_array().cloned().unwrap_or_default();
    let one = |t: &serde_json::Value| {
        let job = text(&t["scrapePool"]).trim_start_matches("static/").to_owned();
        (job, (text(&t["health"]), text(&t["lastError"])))
    };
    targets.iter().filter(|t| !text(&t["scrapeUrl"]).contains("[::1]")).map(one).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn targets_behind_names_proxies_and_certificates_answer_and_a_wrong_format_fails_alone() {
    let _guard = shared().await;
    let options =
        targets::Options { count: 1, series: 20, scripts: vec![wrong_format()], ..targets::Options::default() };
    let fixture = Targets::start(options).await.expect("a free port");
    let (plain, wrong_format) = (fixture.generated().next().expect("one"), fixture.scripts().next().expect("one").1);
    let authority = authority();
    let (secure, (proxy, requested)) = (guarded(&authority, plain).await, proxy().await);
    let mut setup = Setup::default();
    let folder = setup.scratch.path().to_owned();
    let write = |name: &str, text: &str| std::fs::write(folder.join(name), text).expect("a file");
    let (certificate, key) = leaf(&authority);
    write("ca.pem", &authority.pem());
    write("our.crt", &certificate);
    write("our.key", &key);
    let file = |name: &str| Path::new(&folder).join(name).display().to_string();
    let known = format!("ca_file: '{}', server_name: localhost", file("ca.pem"));
    let shown = format!("{known}, cert_file: '{}', key_file: '{}'", file("our.crt"), file("our.key"));
    let (named, https) = (format!("dns+localhost:{}", secure.port()), "scheme: https");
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
    let health = wait_for("every target has been scraped", TIMEOUT, || {
        let health = health(&setup);
        (health.len() == jobs.len() && health.values().all(|(state, _)| state != "unknown")).then_some(health)
    });
    for job in ["plain", "proxied", "secure", "tunnel"] {
        assert_eq!(health[job].0, "up", "{job}: {}", health[job].1);
    }
    for (job, why) in [("wrong_format", "line 1"), ("unshown", "CertificateRequired"), ("unknown", "UnknownIssuer")] {
        let (state, error) = &health[job];
        assert!(state == "down" && error.contains(why), "{job} is {state}: {error}");
    }
    let requested = requested.lock().expect("no panic").clone();
    assert!(requested.iter().any(|line| line.starts_with(&format!("GET http://{plain}/metrics "))), "{requested:?}");
    assert!(requested.iter().any(|line| line.starts_with(&format!("CONNECT {secure} "))), "{requested:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_otlp_backend_behind_certificates_gets_its_spans_over_grpc_and_over_http() {
    let _guard = shared().await;
    let sink = e2e::load::sink().await;
    let authority = authority();
    let mut setup = Setup::default();
    let folder = setup.scratch.path().to_owned();
    let (certificate, key) = leaf(&authority);
    for (name, text) in [("ca.pem", &authority.pem()), ("our.crt", &certificate), ("our.key", &key)] {
        std::fs::write(folder.join(name), text).expect("a file");
    }
    let file = |name: &str| folder.join(name).display().to_string();
    let tls =
        format!("ca_file: '{}', cert_file: '{}', key_file: '{}'", file("ca.pem"), file("our.crt"), file("our.key"));
    let mut entries = Vec::new();
    for (protocol, behind) in [("grpc", sink.otlp_grpc), ("http", sink.otlp_http)] {
        let at = guarded(&authority, behind.expect("a listener")).await;
        let to = format!("endpoint: 'https://localhost:{}', protocol: {protocol}", at.port());
        entries.push(format!("{protocol}: {{ {to}, signals: [ traces ], tls: {{ {tls} }} }}"));
    }
    setup.send = format!("otlp: {{ {} }}", entries.join(", "));
    let gateway = setup.start();
    Load::new(&setup, Protocol::Grpc, Signal::Traces).records(500).send().await;
    for name in ["grpc", "http"] {
        let ledger = wait_for("all is sent", TIMEOUT, || {
            Some(gateway.destination("otlp", name)).filter(|ledger| ledger.waiting == 0 && ledger.sent > 0)
        });
        assert!(ledger.adds_up() && ledger.quarantined == 0, "{name}: {ledger:?}");
        // An alert checks how long the certificate that we show there is good.
        let used = format!("component=\"send.otlp.{name}.tls\"");
        let end = wait_for("its last second", TIMEOUT, || {
            setup.metric("bulkhead_certificate_expiry_timestamp_seconds", &used)
        });
        assert_eq!(end, LAST_SECOND, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_that_starts_without_dns_scrapes_and_delivers_once_it_is_there() {
    let _guard = shared().await;
    let (mut setup, backend) = (Setup::default(), Setup { extra: "local_view: {}\n".into(), ..Setup::default() });
    let dns = match e2e::dns::Dns::open(setup.scratch.path()).await {
        Ok(dns) => dns,
        Err(why) => return e2e::skip("late DNS", &why),
    };
    dns.addresses("late.example", &[backend.http.ip()]);
    let resolv_conf = setup.scratch.path().join("resolv.conf");
    let working = std::fs::read(&resolv_conf).unwrap();
    // An address of the test server's range on which it does not listen.
    std::fs::write(&resolv_conf, "nameserver 127.53.255.1\noptions timeout:1 attempts:1\n").unwrap();
    let (target, grpc) = (backend.http.port(), backend.grpc.port());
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
        || e2e::http::get(setup.http, "/api/v1/targets").unwrap().json()["data"]["activeTargets"][0]["health"].take();
    wait_for("both fail", limit, || {
        (health() == "down" && !gateway.destination("otlp", "late").last_error.is_empty()).then_some(())
    });
    std::fs::write(&resolv_conf, working).unwrap();
    wait_for("both recover", limit, || {
        (health() == "up" && gateway.destination("otlp", "late").sent == 1).then_some(())
    });
}
