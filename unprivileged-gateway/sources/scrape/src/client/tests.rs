//! Tests the client against correct and faulty endpoints on loopback, which send exactly the bytes of a script.

use super::*;
use config::{Secret, SecretSource};
use discovery::{Credential, Limits};
use model::labels::Labels;
use std::io::Write;
use std::net::SocketAddr;
use std::sync::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// An endpoint's reaction to the next request on any connection.
#[derive(Clone)]
enum ScriptedResponse {
    Bytes(Vec<u8>),
    /// Sends this and closes the connection.
    Last(Vec<u8>),
    /// Sends this and then nothing more.
    Silence(Vec<u8>),
    /// Sends the first bytes once and then repeats the second ones forever.
    Endless(Vec<u8>, Vec<u8>),
}

/// An endpoint, the heads of the requests it received, and how many connections it accepted.
struct FakeTarget {
    address: SocketAddr,
    requested: Arc<Mutex<Vec<String>>>,
    connections: Arc<Mutex<usize>>,
}

impl FakeTarget {
    async fn new(mut script: Vec<ScriptedResponse>) -> FakeTarget {
        script.reverse();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let host = FakeTarget {
            address: listener.local_addr().unwrap(),
            requested: Arc::default(),
            connections: Arc::default(),
        };
        let requested = host.requested.clone();
        let connections = host.connections.clone();
        let script = Arc::new(Mutex::new(script));
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                *connections.lock().unwrap() += 1;
                tokio::spawn(serve(socket, requested.clone(), script.clone()));
            }
        });
        host
    }

    fn requested(&self) -> Vec<String> {
        self.requested.lock().unwrap().clone()
    }

    fn target(&self) -> Target {
        target(&self.address.to_string(), Duration::from_secs(20))
    }
}

async fn serve(mut socket: TcpStream, requested: Arc<Mutex<Vec<String>>>, script: Arc<Mutex<Vec<ScriptedResponse>>>) {
    loop {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            match socket.read_u8().await {
                Ok(byte) => head.push(byte),
                Err(_) => return,
            }
        }
        requested.lock().unwrap().push(String::from_utf8(head).unwrap());
        let Some(next) = script.lock().unwrap().pop() else { return };
        let (first, then) = match next {
            ScriptedResponse::Bytes(bytes) => (bytes, None),
            ScriptedResponse::Last(bytes) => {
                let _ = socket.write_all(&bytes).await;
                return;
            }
            ScriptedResponse::Silence(bytes) => (bytes, Some(None)),
            ScriptedResponse::Endless(first, again) => (first, Some(Some(again))),
        };
        if socket.write_all(&first).await.is_err() {
            return;
        }
        match then {
            None => continue,
            Some(None) => std::future::pending().await,
            Some(Some(again)) => while socket.write_all(&again).await.is_ok() {},
        }
    }
}

fn target(address: &str, timeout: Duration) -> Target {
    let labels = Labels::new([("__address__", address)]);
    let found = discovery::relabel::job(
        "t",
        Settings { timeout, ..Settings::default() },
        preset(timeout),
        &Default::default(),
        [labels],
    );
    (*found.targets[0]).clone()
}

fn preset(timeout: Duration) -> discovery::TargetDefaults {
    discovery::TargetDefaults::new("t", &Settings { timeout, ..Settings::default() })
}

fn client() -> Client {
    Client::new(Budget::new(64 << 20), DnsResolver::system())
}

fn ok(headers: &str, body: &[u8]) -> Vec<u8> {
    [format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n{headers}\r\n", body.len()).as_bytes(), body].concat()
}

fn gzip(body: &[u8]) -> Vec<u8> {
    let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    packed.write_all(body).unwrap();
    packed.finish().unwrap()
}

/// Scrapes once with default settings.
async fn fetch(script: ScriptedResponse) -> Result<(String, usize), FetchError> {
    scrape_with(script, Settings::default()).await
}

async fn scrape_with(script: ScriptedResponse, settings: Settings) -> Result<(String, usize), FetchError> {
    let host = FakeTarget::new(vec![script]).await;
    let response = client().get(&host.target(), &settings, "*/*", &mut TargetConnection::default()).await?;
    Ok((String::from_utf8_lossy(&response.body).into_owned(), response.reservation.permit.bytes() as usize))
}

#[tokio::test]
async fn one_connection_serves_many_requests_with_the_headers_of_prometheus() {
    let host = FakeTarget::new(vec![
        ScriptedResponse::Bytes(ok("Content-Type: text/plain\r\n", b"a 1\n")),
        ScriptedResponse::Bytes(ok("", b"a 2\n")),
    ])
    .await;
    let client = client();
    let target = host.target();
    let mut connection = TargetConnection::default();
    let first = client.get(&target, &Settings::default(), "text/plain", &mut connection).await.unwrap();
    assert_eq!((first.content_type.as_str(), &first.body[..]), ("text/plain", &b"a 1\n"[..]));
    let second = client.get(&target, &Settings::default(), "text/plain", &mut connection).await.unwrap();
    assert_eq!(&second.body[..], b"a 2\n");
    assert_eq!(*host.connections.lock().unwrap(), 1);
    let head = &host.requested()[0];
    for wanted in [
        "GET /metrics HTTP/1.1\r\n",
        &format!("Host: {}\r\n", host.address),
        "Accept: text/plain\r\n",
        "Accept-Encoding: gzip\r\n",
        "X-Prometheus-Scrape-Timeout-Seconds: 20\r\n",
        "User-Agent: Bulkhead/",
    ] {
        assert!(head.contains(wanted), "{wanted} is missing in {head}");
    }
}

#[tokio::test]
async fn a_connection_that_was_closed_meanwhile_costs_no_scrape() {
    let host =
        FakeTarget::new(vec![ScriptedResponse::Last(ok("", b"a 1\n")), ScriptedResponse::Last(ok("", b"a 2\n"))]).await;
    let client = client();
    let target = host.target();
    let mut connection = TargetConnection::default();
    for wanted in ["a 1\n", "a 2\n"] {
        let response = client.get(&target, &Settings::default(), "*/*", &mut connection).await.unwrap();
        assert_eq!(response.body, wanted.as_bytes());
    }
}

#[tokio::test]
async fn gzip_body_is_decompressed_and_charged_exactly() {
    let text = "a_metric{label=\"value\"} 1\n".repeat(40_000);
    let response = fetch(ScriptedResponse::Bytes(ok("Content-Encoding: gzip\r\n", &gzip(text.as_bytes())))).await;
    assert_eq!(response, Ok((text.clone(), text.len())));
    // The chunks do not end at line boundaries.
    let chunks: String =
        text.as_bytes().chunks(7777).map(|c| format!("{:x}\r\n{}\r\n", c.len(), String::from_utf8_lossy(c))).collect();
    let response = fetch(ScriptedResponse::Bytes(
        format!("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n{chunks}0\r\n\r\n").into(),
    ))
    .await;
    assert_eq!(response, Ok((text.clone(), text.len())));
}

#[tokio::test]
async fn unusable_responses_fail_with_their_reason() {
    let limited = Settings { limits: Limits { body: 1000, ..Limits::default() }, ..Settings::default() };
    let fault = |result: Result<(String, usize), FetchError>| result.expect_err("the scrape fails");
    let chunked = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n".to_vec();
    let endless = ScriptedResponse::Endless(
        chunked.clone(),
        b"100\r\n".iter().copied().chain([b'x'; 256]).chain(*b"\r\n").collect(),
    );

    let too_large = fault(scrape_with(endless.clone(), limited.clone()).await);
    assert_eq!(too_large.reason.name(), "body_limit");
    assert!(too_large.text.contains("larger than 1kB"), "{too_large}");
    let announced = b"HTTP/1.1 200 OK\r\nContent-Length: 1001\r\n\r\n".to_vec();
    assert_eq!(
        fault(scrape_with(ScriptedResponse::Silence(announced), limited.clone()).await).reason.name(),
        "body_limit",
        "the announced length is checked before the body is read"
    );
    let packed = ScriptedResponse::Bytes(ok("Content-Encoding: gzip\r\n", &gzip(&[b'x'; 2000])));
    assert_eq!(fault(scrape_with(packed, limited).await).reason.name(), "body_limit");

    let error = fault(
        fetch(ScriptedResponse::Bytes(b"HTTP/1.1 500 Oh\r\nContent-Length: 12\r\n\r\nno\ndatabase\n".to_vec())).await,
    );
    assert_eq!(error.text, "server returned HTTP status 500 Internal Server Error: no database");

    let short =
        fault(fetch(ScriptedResponse::Last(b"HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\na 1\n".to_vec())).await);
    assert_eq!(short.reason.name(), "broken");
    assert!(short.text.contains("interrupted after 4 bytes"), "{short}");
    let not_packed = fault(fetch(ScriptedResponse::Bytes(ok("Content-Encoding: gzip\r\n", b"a 1\n"))).await);
    assert!(not_packed.text.contains("cannot decompress"), "{not_packed}");
    let cut: Vec<u8> = gzip(&[b'x'; 5000]).into_iter().take(20).collect();
    assert_eq!(
        fault(fetch(ScriptedResponse::Bytes(ok("Content-Encoding: gzip\r\n", &cut))).await).reason.name(),
        "broken"
    );
    assert_eq!(
        fault(fetch(ScriptedResponse::Bytes(ok("Content-Encoding: br\r\n", b"\x8b"))).await).reason.name(),
        "broken"
    );
    assert_eq!(fault(fetch(ScriptedResponse::Bytes(b"what?\r\n\r\n".to_vec())).await).reason.name(), "broken");
    let status = fault(
        fetch(ScriptedResponse::Bytes(b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\n".to_vec())).await,
    );
    assert_eq!(
        (status.reason.name(), status.text.as_str()),
        ("status", "server returned HTTP status 503 Service Unavailable")
    );
    assert_eq!(
        fault(fetch(ScriptedResponse::Bytes(b"HTTP/1.1 204 No Content\r\n\r\n".to_vec())).await).reason.name(),
        "status",
        "only status 200 is a success"
    );
}

#[tokio::test(start_paused = true)]
async fn a_timeout_names_the_phase_it_reached() {
    let slow = |script| async { fetch(script).await.expect_err("the scrape times out") };
    let silent = slow(ScriptedResponse::Silence(Vec::new())).await;
    assert_eq!(
        (silent.reason.name(), silent.text.as_str()),
        ("timeout", "timed out after 20s: connected, but received no response")
    );
    let stalled = slow(ScriptedResponse::Silence(b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\na 1\n".to_vec())).await;
    assert_eq!(stalled.text, "timed out after 20s: the response was incomplete after 4 bytes");
}

#[tokio::test(start_paused = true)]
async fn exhausted_memory_budget_is_reported_as_busy() {
    let host = FakeTarget::new(vec![ScriptedResponse::Bytes(ok("", b"a 1\n"))]).await;
    let budget = Budget::new(1 << 20);
    let _all = budget.take(store::budget::BudgetShare::Ingest, 1 << 20, Duration::ZERO).await.unwrap();
    let client = Client::new(budget, DnsResolver::system());
    let fault =
        client.get(&host.target(), &Settings::default(), "*/*", &mut TargetConnection::default()).await.unwrap_err();
    assert_eq!(fault.reason.name(), "busy", "{fault}");
}

#[tokio::test]
async fn a_refused_connection_is_reported_with_the_address() {
    let free = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
    let target = target(&free.to_string(), Duration::from_secs(5));
    let fault = client().get(&target, &Settings::default(), "*/*", &mut TargetConnection::default()).await.unwrap_err();
    assert_eq!((fault.reason.name(), fault.text), ("connect", format!("cannot connect to {free}: Connection refused")));
}

fn with_token(redirects: bool) -> Settings {
    let token = SecretSource::Inline(Secret::new("hunter2"));
    let credential = Credential::Token { scheme: "Bearer".to_owned(), token };
    let access = Access { credential, ..Access::default() };
    Settings { access: access.into(), follow_redirects: redirects, ..Settings::default() }
}

#[tokio::test]
async fn a_target_in_no_proxy_is_dialled_directly() {
    let page = || FakeTarget::new(vec![ScriptedResponse::Bytes(ok("", b"a 1\n"))]);
    let proxy = page().await;
    let host = page().await;
    for no_proxy in ["10.0.0.0/8", "127.0.0.0/8"] {
        let proxy = Some(format!("http://{}", proxy.address));
        let no_proxy = Some(no_proxy.to_owned());
        let route = config::Route { proxy, no_proxy, ..config::Route::default() };
        let connection = net::connect::ConnectSettings::new(None, &route, config::ProxyChoice::Off);
        let settings = Settings { access: Access { connection, ..Access::default() }.into(), ..Settings::default() };
        client().get(&host.target(), &settings, "*/*", &mut TargetConnection::default()).await.unwrap();
    }
    assert_eq!((proxy.requested().len(), host.requested().len()), (1, 1));
    assert!(proxy.requested()[0].starts_with("GET http://") && host.requested()[0].starts_with("GET /"));
}

fn moved(to: &str) -> ScriptedResponse {
    ScriptedResponse::Bytes(format!("HTTP/1.1 302 Found\r\nLocation: {to}\r\nContent-Length: 0\r\n\r\n").into())
}

#[tokio::test]
async fn credential_follows_a_redirect_only_on_the_same_host() {
    let elsewhere = FakeTarget::new(vec![ScriptedResponse::Bytes(ok("", b"a 1\n"))]).await;
    let home = FakeTarget::new(vec![moved("/other?x=1"), moved(&format!("http://{}/there", elsewhere.address))]).await;
    let response =
        client().get(&home.target(), &with_token(true), "*/*", &mut TargetConnection::default()).await.unwrap();
    assert_eq!(&response.body[..], b"a 1\n");
    let requested = home.requested();
    assert!(requested[1].starts_with("GET /other?x=1 "), "{}", requested[1]);
    assert!(requested.iter().all(|head| head.contains("Bearer hunter2")));
    assert!(elsewhere.requested()[0].starts_with("GET /there "));
    assert!(!elsewhere.requested()[0].contains("hunter2"), "the credential was sent to another host");
}

#[tokio::test]
async fn redirect_is_not_followed_when_disabled() {
    let elsewhere = FakeTarget::new(vec![ScriptedResponse::Bytes(ok("", b"a 1\n"))]).await;
    let home = FakeTarget::new(vec![moved(&format!("http://{}/there", elsewhere.address))]).await;
    let fault =
        client().get(&home.target(), &with_token(false), "*/*", &mut TargetConnection::default()).await.unwrap_err();
    assert_eq!(fault.reason.name(), "redirect");
    assert!(elsewhere.requested().is_empty());
    let round = FakeTarget::new(vec![moved("/"); 20]).await;
    let fault =
        client().get(&round.target(), &with_token(true), "*/*", &mut TargetConnection::default()).await.unwrap_err();
    assert_eq!(fault.text, "more than 10 redirects in a row");
}

#[tokio::test]
async fn target_from_a_pod_annotation_is_not_resolved() {
    let settings = Settings { only_addresses: true, ..Settings::default() };
    let target = target("localhost:1", Duration::from_secs(5));
    let fault = client().get(&target, &settings, "*/*", &mut TargetConnection::default()).await.unwrap_err();
    assert_eq!(fault.reason.name(), "name");
}

#[tokio::test]
async fn a_token_is_fetched_once_and_again_after_the_target_refused_it() {
    let token = |text: &str| ScriptedResponse::Last(ok("", format!(r#"{{ "access_token": "{text}" }}"#).as_bytes()));
    // This server does not read the body of a token request, so it closes the connection after each response.
    let token_server = FakeTarget::new(vec![token("first"), token("second")]).await;
    let refusal = b"HTTP/1.1 401 Unauthorized\r\nContent-Length: 0\r\n\r\n".to_vec();
    let home = FakeTarget::new(vec![
        ScriptedResponse::Bytes(ok("", b"a 1\n")),
        ScriptedResponse::Bytes(refusal),
        ScriptedResponse::Bytes(ok("", b"a 2\n")),
    ])
    .await;
    let secret = |text: &str| SecretSource::Inline(Secret::new(text));
    let oauth2 = net::oauth2::OAuth2 {
        client_id: secret("me"),
        client_secret: secret("hunter2"),
        token_url: format!("http://{}/token", token_server.address),
        scopes: Vec::new(),
        endpoint_params: Vec::new(),
        connection: Default::default(),
    };
    let access = Access { credential: Credential::OAuth2(Box::new(oauth2)), ..Access::default() };
    let settings = Settings { access: access.into(), ..Settings::default() };
    let client = client();
    let target = home.target();
    let mut connection = TargetConnection::default();
    for good in [true, false, true] {
        assert_eq!(client.get(&target, &settings, "*/*", &mut connection).await.is_ok(), good);
    }
    let shown: Vec<bool> = home.requested().iter().map(|head| head.contains("Bearer first")).collect();
    assert_eq!(shown, [true, true, false]);
    assert!(home.requested()[2].contains("Bearer second"));
}

/// The event loop is blocked until the response has arrived and the timeout has passed.
#[tokio::test]
async fn response_that_arrived_in_time_counts_even_if_read_late() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let target = target(&listener.local_addr().unwrap().to_string(), Duration::from_millis(300));
    let (requested, was_requested) = tokio::sync::oneshot::channel();
    let (responded, has_responded) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let (mut socket, _) = listener.accept().unwrap();
        let mut head = [0; 4096];
        let _ = std::io::Read::read(&mut socket, &mut head).unwrap();
        requested.send(()).unwrap();
        socket.write_all(&ok("", b"a 1\n")).unwrap();
        responded.send(socket).unwrap();
    });
    let busy = async {
        was_requested.await.unwrap();
        let socket = has_responded.recv().unwrap();
        // This sleep blocks the runtime's only thread until the timeout has passed, as an overloaded machine does.
        std::thread::sleep(2 * target.timeout);
        socket
    };
    let client = client();
    let settings = Settings::default();
    let mut connection = TargetConnection::default();
    let (response, _socket) = tokio::join!(client.get(&target, &settings, "*/*", &mut connection), busy);
    assert_eq!(&response.expect("the response arrived in time").body[..], b"a 1\n");
}

#[tokio::test]
async fn a_body_without_a_limit_is_cut_at_the_budget_and_a_large_body_holds_no_budget() {
    let large = vec![b'x'; 3 << 20];
    let plain = ok("", &large);
    let packed = ok("Content-Encoding: gzip\r\n", &gzip(&large));
    let broken = ScriptedResponse::Last(plain[..2 << 20].to_vec());
    let [plain, packed] = [plain, packed].map(ScriptedResponse::Bytes);
    let host = FakeTarget::new(vec![plain.clone(), packed, plain, broken]).await;
    let budget = Budget::new(1 << 20);
    let mut connection = TargetConnection::default();
    let client = Client::new(budget.clone(), DnsResolver::system());
    for (limit, length, is_cut) in [(0, (1 << 20) + 1, true), (0, (1 << 20) + 1, true), (4 << 20, 3 << 20, false)] {
        let settings = Settings { limits: Limits { body: limit, ..Limits::default() }, ..Settings::default() };
        let response = client.get(&host.target(), &settings, "*/*", &mut connection).await.unwrap();
        assert_eq!((response.body.len(), response.is_cut, budget.used()), (length, is_cut, 0));
    }
    let error = client.get(&host.target(), &Settings::default(), "*/*", &mut connection).await.unwrap_err();
    assert!(error.text.contains("interrupted"), "{error}");
}

#[tokio::test]
async fn an_odd_content_encoding_counts_only_if_the_body_agrees() {
    let plain = b"a 1\n".to_vec();
    let packed = gzip(b"a 1\n");
    for (encoding, body) in [("UTF-8", &plain), ("deflate", &plain), ("GZIP", &plain), ("x-gzip", &packed)] {
        let response = fetch(ScriptedResponse::Bytes(ok(&format!("Content-Encoding: {encoding}\r\n"), body))).await;
        assert_eq!(response.map(|(text, _)| text).as_deref(), Ok("a 1\n"), "{encoding}");
    }
}

#[tokio::test]
async fn a_408_on_a_kept_connection_and_a_long_redirect_cost_no_scrape() {
    let page = ScriptedResponse::Bytes(ok("", b"a 1\n"));
    let path = format!("/{}", "a".repeat(3000));
    let closing = ScriptedResponse::Last(b"HTTP/1.1 408 Timeout\r\n\r\n".to_vec());
    let host = FakeTarget::new(vec![page.clone(), closing, moved(&path), page]).await;
    let client = client();
    let mut connection = TargetConnection::default();
    for _ in 0..2 {
        client.get(&host.target(), &Settings::default(), "*/*", &mut connection).await.unwrap();
    }
    assert!(host.requested()[3].starts_with(&format!("GET {path} ")));
}

#[tokio::test]
async fn the_header_host_has_no_port_if_the_target_has_none() {
    let host = FakeTarget::new(vec![ScriptedResponse::Bytes(ok("", b"a 1\n"))]).await;
    let options = discovery::TargetOptions { is_port_implied: true, ..Default::default() };
    let target = Target { options, ..host.target() };
    client().get(&target, &Settings::default(), "*/*", &mut TargetConnection::default()).await.unwrap();
    assert!(host.requested()[0].contains("Host: 127.0.0.1\r\n"));
}

#[tokio::test(start_paused = true)]
async fn timeout_fires_although_there_is_always_more_to_read() {
    let reading = async {
        for _ in 0..1_000 {
            tokio::time::advance(Duration::from_millis(10)).await;
        }
    };
    assert_eq!(until(Instant::now() + Duration::from_secs(2), reading).await, None);
}
