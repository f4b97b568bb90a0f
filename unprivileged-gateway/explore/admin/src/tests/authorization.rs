//! Tests of access control: Host and Origin checks, the token, other kinds of authentication, and limits.

use super::*;
use config::{Basic, SecretSource, ServerTls};
use rustls::pki_types::CertificateDer;
use std::io;
use std::path::Path;
use tokio_rustls::client::TlsStream;

/// The cookie of version 0.7, which was the token in hexadecimal.
const COOKIE_HEX: &str = "3031323334353637383961626364656630313233343536373839616263646566";

#[tokio::test]
async fn without_a_token_only_health_and_metrics_are_open() {
    let fixture = fixture().await;
    for path in ["/-/ready", "/-/healthy", "/-/live", "/metrics"] {
        assert_eq!(fixture.send_request(&format!("GET {path}"), &[]).await.status, 200, "{path}");
    }
    let peers = fixture.send_request("GET /api/v0/web/peers", &[]).await;
    assert_eq!(
        (peers.status, &peers.json()[0]["name"]),
        (200, &"n1".into()),
        "the peer list is open on loopback, as in Alloy"
    );
    // These paths serve clusters with `transport: http`, and this gateway has no cluster.
    for path in ["packet", "exchange"] {
        assert_eq!(fixture.send_request(&format!("POST /api/v1/cluster/{path}"), &[]).await.status, 404, "{path}");
    }
    let api = ["status", "events", "history", "logs", "traces", "traces/00", "config", "wal/stats", "nothing"];
    for path in api {
        let reply = fixture.send_request(&format!("GET /api/v1/{path}"), &[]).await;
        assert_eq!((reply.status, reply.header("content-type")), (401, Some("application/json")), "{path}");
        assert!(reply.json()["error"].as_str().unwrap().contains("token"), "{path}");
    }
    for path in ["/", "/index.html", "/assets/app.js", "/metrics/", "/-/ready/x", "//metrics", "/%6detrics"] {
        assert_eq!(fixture.send_request(&format!("GET {path}"), &[]).await.status, 401, "{path}");
    }
}

#[tokio::test]
async fn the_token_is_accepted_in_a_header_or_the_form_but_not_in_a_url() {
    let fixture = fixture().await;
    assert_eq!(fixture.get("/api/v1/status").await.status, 200);
    for request in ["GET /", "GET /api/v1/status", "POST /"] {
        let reply = fixture.send_request(&format!("{request}?token={TOKEN}"), &[]).await;
        assert_eq!((reply.status, reply.header("set-cookie")), (401, None), "{request}");
    }

    let reply = fixture.sign_in(TOKEN, "Accept: text/html").await;
    let attributes = reply.header("set-cookie").unwrap().split_once(';').unwrap().1;
    assert_eq!(attributes, " Path=/; HttpOnly; SameSite=Strict; Max-Age=43200");
    let proxied = fixture.sign_in(TOKEN, "X-Forwarded-Proto: https").await;
    assert!(proxied.header("set-cookie").unwrap().ends_with("; Secure"));

    let cookie = fixture.session(TOKEN).await;
    assert_eq!(fixture.send_request("GET /", &[&format!("{cookie}; more=2")]).await.status, 200);
    let reply = fixture.send_request("GET /api/v1/status", &[&cookie]).await;
    assert_eq!((reply.status, reply.header("bulkhead-session")), (200, Some("1")));
    assert_eq!(fixture.get("/api/v1/status").await.header("bulkhead-session"), None);

    let value = cookie.split_once('=').unwrap().1;
    assert_eq!(fixture.send_request("GET /", &[&format!("Authorization: Bearer {value}")]).await.status, 401);
    assert_eq!(fixture.sign_in(value, "Origin: null").await.status, 401, "a session cannot be extended");
}

/// Opens an event stream, and returns it once its response has begun.
async fn open_events(fixture: &TestAdmin, credential: &str) -> TcpStream {
    let mut socket = TcpStream::connect(fixture.address).await.unwrap();
    let request = format!("GET /api/v1/events HTTP/1.1\r\nHost: localhost\r\n{credential}\r\n\r\n");
    socket.write_all(request.as_bytes()).await.unwrap();
    let mut first = [0; 12];
    socket.read_exact(&mut first).await.unwrap();
    assert_eq!(&first, b"HTTP/1.1 200");
    socket
}

async fn assert_ends(mut stream: TcpStream) {
    let ended = tokio::time::timeout(Duration::from_secs(30), stream.read_to_end(&mut Vec::new())).await;
    assert!(ended.is_ok(), "the stream is still open");
}

#[tokio::test]
async fn signing_out_ends_that_session_and_its_stream_but_no_other() {
    let fixture = fixture().await;
    let (mine, other) = (fixture.session(TOKEN).await, fixture.session(TOKEN).await);
    let stream = open_events(&fixture, &mine).await;

    let reply = fixture.send_request("POST /sign-out", &[&mine]).await;
    assert!(reply.status == 204 && reply.header("set-cookie").unwrap().contains("Max-Age=0"));
    assert_ends(stream).await;
    fixture.app.authorizer.store(Arc::new(fixture.app.authorizer.load().with(&Http::default())));
    assert_eq!(fixture.send_request("GET /", &[&mine]).await.status, 401);
    assert_eq!(fixture.send_request("GET /", &[&other]).await.status, 200);
    assert_eq!(fixture.send_request("POST /sign-out", &[]).await.header("set-cookie"), None);
}

#[tokio::test]
async fn replacing_or_deleting_the_token_ends_its_sessions_and_streams() {
    let fixture = fixture().await;
    let path = fixture.storage.path().join(TOKEN_FILE);
    let cookie = fixture.session(TOKEN).await;
    let of_browser = open_events(&fixture, &cookie).await;
    let of_program = open_events(&fixture, &format!("Authorization: Bearer {TOKEN}")).await;

    let next = "n/-".repeat(11);
    store::private_file::replace(&path, next.as_bytes()).unwrap();
    assert_ends(of_browser).await;
    assert_ends(of_program).await;
    assert_eq!(fixture.send_request("GET /", &[&cookie]).await.status, 401);

    let stream = open_events(&fixture, &fixture.session(&next).await).await;
    std::fs::remove_file(&path).unwrap();
    assert_ends(stream).await;
    fixture.session(std::fs::read_to_string(&path).unwrap().trim()).await;
}

#[tokio::test]
async fn a_wrong_token_is_rejected() {
    let fixture = fixture().await;
    let port = fixture.address.port();
    let nearly = TOKEN.replace("cdef", "cdee");
    let wrong =
        ["Bearer", "Bearer ", &format!("Bearer {nearly}"), &format!("Bearer {TOKEN}0"), &format!("Basic {TOKEN}")];
    for credential in wrong {
        let reply = fixture.send_request("GET /api/v1/status", &[&format!("Authorization: {credential}")]).await;
        assert_eq!(reply.status, 401, "{credential}");
    }
    for token in ["", "%", &nearly] {
        assert_eq!(fixture.sign_in(token, "Origin: null").await.status, 401, "{token}");
    }
    for value in ["", "3z", TOKEN, COOKIE_HEX] {
        let cookie = format!("bulkhead_{port}={value}");
        assert_eq!(fixture.send_request("GET /", &[&format!("Cookie: {cookie}")]).await.status, 401, "{cookie}");
    }
}

#[tokio::test]
async fn a_browser_without_the_token_is_shown_where_to_find_it() {
    let fixture = fixture().await;
    let html = "Accept: text/html";
    let reply = fixture.send_request("GET /", &[html]).await;
    assert_eq!((reply.status, reply.header("content-type")), (401, Some("text/html; charset=utf-8")));
    assert!(reply.text().contains("name=\"token\"") && reply.text().contains("<body>"));
    assert!(!reply.text().contains("not valid"));
    assert!(reply.header("content-security-policy").is_some_and(|policy| policy.contains("form-action 'self'")));
    assert!(fixture.sign_in("wrong", html).await.text().contains("That token is not valid"));
    let linked = fixture.send_request("GET /", &[html, "Sec-Fetch-Site: cross-site"]).await;
    assert!(linked.text().contains("<body id=\"linked\">"), "only a second request has the cookie");
}

#[tokio::test]
async fn an_unknown_host_is_rejected_even_for_open_paths() {
    let http = Http { hosts: vec!["bulkhead.Example".to_owned()], ..Http::default() };
    let fixture = fixture_with(http, Arc::new(NoWalAdmin)).await;
    let port = fixture.address.port();
    let allowed =
        ["localhost", "LOCALHOST:1", "127.0.0.1", "[::1]:80", "127.0.0.2", "bulkhead.example:9", "BULKHEAD.example"];
    for host in allowed {
        assert_eq!(fixture.send_request("GET /metrics", &[&format!("Host: {host}")]).await.status, 200, "{host}");
    }
    let port_name = format!("evil.example:{port}");
    let disallowed = [
        "evil.example",
        &port_name,
        "localhost.evil.example",
        "10.0.0.1",
        "127.0.0.1.evil.example",
        "a@localhost",
        "[::2]",
    ];
    for host in disallowed {
        let reply = fixture
            .send_request("GET /metrics", &[&format!("Host: {host}"), &format!("Authorization: Bearer {TOKEN}")])
            .await;
        assert_eq!(reply.status, 403, "{host}");
        assert!(reply.text().contains("http.hosts"), "{}", reply.text());
    }
    assert_eq!(fixture.send_request("GET http://evil.example/metrics", &["Host: localhost"]).await.status, 403);
    assert_eq!(fixture.send_request("GET /metrics", &["Host: localhost", "Host: localhost"]).await.status, 400);
    assert_eq!(fixture.send_request("GET /metrics", &["Host:"]).await.status, 400);
}

#[tokio::test]
async fn a_state_change_must_come_from_the_same_origin_or_have_none() {
    let fixture = fixture().await;
    let port = fixture.address.port();
    let key = format!("Authorization: Bearer {TOKEN}");
    let post = async |origin: &str| {
        let headers = [key.as_str(), "Content-Length: 0", origin];
        let headers = if origin.is_empty() { &headers[..2] } else { &headers[..] };
        fixture.send_request("POST /api/v1/wal/forget/loki/logs", headers).await.status
    };
    // 404 shows that the request was authorised and reached `NoWalAdmin`.
    assert_eq!(post("").await, 404);
    assert_eq!(post(&format!("Origin: http://127.0.0.1:{port}")).await, 404);
    for origin in ["http://evil.example", "null", "http://127.0.0.1:1", "http://localhost", "file://", "http://"] {
        assert_eq!(post(&format!("Origin: {origin}")).await, 403, "{origin}");
    }
    let reply = fixture.send_request("GET /api/v1/status", &[&key, "Origin: http://evil.example"]).await;
    assert_eq!((reply.status, reply.header("access-control-allow-origin")), (200, None), "no CORS");
    let preflight = ["Origin: http://evil.example", "Access-Control-Request-Method: POST"];
    assert_eq!(fixture.send_request("OPTIONS /api/v1/status", &preflight).await.status, 403);
}

#[tokio::test]
async fn auth_none_is_open_and_bearer_and_basic_require_their_credentials() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("secret");
    std::fs::write(&path, "open sesame\n").unwrap();
    let file = SecretSource::File(path.clone());
    let with = async |auth: Auth| fixture_with(Http { auth, ..Http::default() }, Arc::new(NoWalAdmin)).await;

    let open = with(Auth::Open).await;
    assert_eq!(open.send_request("GET /api/v1/status", &[]).await.status, 200);
    assert_eq!(
        open.send_request("GET /api/v1/status", &["Host: evil.example"]).await.status,
        403,
        "the Host header is still checked"
    );

    let bearer = with(Auth::Bearer(file.clone())).await;
    assert_eq!(bearer.get("/api/v1/status").await.status, 401, "the loopback token is not accepted");
    assert_eq!(bearer.send_request("GET /api/v1/status", &["Authorization: bearer open sesame"]).await.status, 200);
    assert_eq!(bearer.send_request("GET /metrics", &[]).await.status, 200);
    assert_eq!(bearer.send_request("GET /", &[&bearer.session("open+sesame").await]).await.status, 200);

    let basic = with(Auth::Basic(Basic { user: "Aladdin".to_owned(), password: file })).await;
    let reply = basic.send_request("GET /", &[]).await;
    assert_eq!(reply.status, 401);
    assert!(reply.header("www-authenticate").unwrap().starts_with("Basic "));
    let credential = "Authorization: Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ==";
    assert_eq!(basic.send_request("GET /", &[credential]).await.status, 200);
    assert_eq!(basic.send_request("GET /", &["Authorization: Basic QWxhZGRpbjpvcGVu"]).await.status, 401);

    std::fs::remove_file(&path).unwrap();
    let unreadable = with(Auth::Bearer(SecretSource::File(path))).await;
    let reply = unreadable.send_request("GET /api/v1/status", &["Authorization: Bearer open sesame"]).await;
    assert_eq!(reply.status, 503);
    assert!(!reply.text().contains("secret"), "the response must not reveal the path: {}", reply.text());
}

#[tokio::test]
async fn the_read_token_allows_no_request_that_changes_something() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("read-token");
    std::fs::write(&path, "look\n").unwrap();
    let fixture = fixture_with(Http { read_token_file: Some(path), ..Http::default() }, Arc::new(NoWalAdmin)).await;
    let reader = ["Authorization: Bearer look"];

    assert_eq!(fixture.send_request("GET /api/v1/status", &reader).await.status, 200);
    let browser = fixture.session("look").await;
    assert_eq!(fixture.send_request("GET /api/v1/status", &[&browser]).await.status, 200);
    assert_eq!(fixture.send_request("GET /api/v1/status", &["Authorization: Bearer loo"]).await.status, 401);
    assert_eq!(fixture.get("/api/v1/status").await.status, 200, "the full token is still accepted");

    let paths = ["leave", "release", "wal/quarantine/purge", "wal/forget/loki/a", "log", "config/sample"];
    for path in paths.map(|path| format!("/api/v1/{path}")).into_iter().chain(["/-/reload".to_owned()]) {
        for credential in [reader[0], &browser] {
            let reply = fixture.send_request(&format!("POST {path}"), &[credential]).await;
            assert_eq!(reply.status, 403, "{path}");
            assert!(reply.text().contains("only reading"), "{}", reply.text());
        }
    }
}

#[tokio::test]
async fn only_a_program_on_this_machine_reloads_without_a_credential() {
    let fixture = fixture().await;
    let reload = async |headers: &[&str]| fixture.send_request("POST /-/reload", headers).await.status;
    // 400 shows that the request was authorised, because this gateway has nothing that reloads.
    assert_eq!(reload(&[]).await, 400);
    assert_eq!(reload(&[&format!("Origin: http://{}", fixture.address)]).await, 401);
    assert_eq!(reload(&["X-Forwarded-For: 192.0.2.1"]).await, 401);
}

#[tokio::test]
async fn mtls_without_a_certificate_is_refused() {
    let fixture = fixture_with(Http { auth: Auth::Mtls, ..Http::default() }, Arc::new(NoWalAdmin)).await;
    assert_eq!(fixture.get("/api/v1/status").await.status, 401);
    assert_eq!(fixture.send_request("GET /-/ready", &[]).await.status, 200);
}

/// Writes a new certificate and its key into `directory`, replacing any earlier pair.
fn write_certificate(directory: &Path) -> (ServerTls, CertificateDer<'static>) {
    let generated = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    let cert_file = directory.join("cert.pem");
    let key_file = directory.join("key.pem");
    std::fs::write(&cert_file, generated.cert.pem()).unwrap();
    std::fs::write(&key_file, generated.signing_key.serialize_pem()).unwrap();
    (ServerTls { cert_file, key_file, client_ca_file: None }, generated.cert.der().clone())
}

async fn https_fixture(files: &ServerTls) -> TestAdmin {
    let server = tls::Server::load(files, &[tls::ALPN_HTTP1]).unwrap();
    fixture_on("127.0.0.1:0", Http::default(), Arc::new(NoWalAdmin), Some(server)).await
}

async fn connect_trusting(address: SocketAddr, certificate: &CertificateDer<'_>) -> io::Result<TlsStream<TcpStream>> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(certificate.clone()).unwrap();
    let provider = net::certificate::provider();
    let config = rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let config = config.with_root_certificates(roots).with_no_client_auth();
    let socket = TcpStream::connect(address).await?;
    tokio_rustls::TlsConnector::from(Arc::new(config)).connect("localhost".try_into().unwrap(), socket).await
}

#[tokio::test]
async fn https_serves_the_same_and_its_cookie_is_secure() {
    let dir = tempfile::tempdir().unwrap();
    let (files, certificate) = write_certificate(dir.path());
    let fixture = https_fixture(&files).await;

    let mut stream = connect_trusting(fixture.address, &certificate).await.unwrap();
    let request =
        format!("POST / HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: 38\r\n\r\ntoken={TOKEN}");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = Vec::new();
    let _ = stream.read_to_end(&mut response).await;
    let reply = Reply::of(&response);
    assert_eq!(reply.status, 303);
    assert!(reply.header("set-cookie").unwrap().ends_with("; Secure"));
}

#[tokio::test]
async fn new_connections_get_a_renewed_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let (files, old) = write_certificate(dir.path());
    let fixture = https_fixture(&files).await;
    connect_trusting(fixture.address, &old).await.unwrap();

    let (_, new) = write_certificate(dir.path());
    tokio::time::pause();
    tokio::time::advance(tls::CHECK_EVERY + Duration::from_millis(1)).await;
    tokio::time::resume();
    tokio::task::yield_now().await;

    connect_trusting(fixture.address, &new).await.expect("the new certificate is presented");
    assert!(connect_trusting(fixture.address, &old).await.is_err());
}

#[tokio::test]
async fn oversized_headers_and_random_bytes_are_rejected_cleanly() {
    let fixture = fixture().await;
    let long = format!("X-Long: {}", "x".repeat(HEADER_BYTES_MAX));
    assert_eq!(fixture.send_request("GET /-/live", &[&long]).await.status, 431);
    let fits = format!("X-Long: {}", "x".repeat(HEADER_BYTES_MAX - 1024));
    assert_eq!(fixture.send_request("GET /-/live", &[&fits]).await.status, 200);
    let mut random = fastrand::Rng::with_seed(11);
    for _ in 0..50 {
        let mut bytes: Vec<u8> = (0..random.usize(1..200)).map(|_| random.u8(..)).collect();
        bytes.extend(b"\r\n\r\n");
        fixture.raw(&bytes).await;
    }
    assert_eq!(fixture.send_request("GET /-/live", &[]).await.status, 200);
}

#[tokio::test]
async fn connections_beyond_the_limit_are_rejected_until_one_closes() {
    let fixture = fixture().await;
    let mut held = Vec::new();
    for _ in 0..CONNECTIONS_MAX {
        let mut socket = TcpStream::connect(fixture.address).await.unwrap();
        socket.write_all(b"GET /-/live HTTP/1.1\r\nHost: localhost\r\n\r\n").await.unwrap();
        let mut first = [0; 12];
        socket.read_exact(&mut first).await.unwrap();
        assert_eq!(&first, b"HTTP/1.1 200");
        held.push(socket);
    }
    assert!(fixture.raw(b"GET /-/live HTTP/1.1\r\nHost: localhost\r\n\r\n").await.is_empty());
    held.clear();
    // The server notices the closed sockets asynchronously; poll until it has.
    loop {
        let response = fixture.raw(b"GET /-/live HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").await;
        if !response.is_empty() {
            assert_eq!(Reply::of(&response).status, 200);
            break;
        }
        tokio::task::yield_now().await;
    }
}
