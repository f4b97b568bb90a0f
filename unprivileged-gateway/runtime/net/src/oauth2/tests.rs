//! Fetches tokens from servers on loopback. No test uses a default address of Azure.

use super::*;
use config::{ClientTls, SecretSource};
use model::base64;
use serde_json::json;
use std::sync::{Arc, Mutex as BlockingMutex};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;

async fn read_request(socket: &mut (impl AsyncRead + Unpin)) -> String {
    let mut request = String::new();
    let mut chunk = [0; 4096];
    while !(request.contains("grant_type=") || request.starts_with("GET") && request.ends_with("\r\n\r\n")) {
        let n = socket.read(&mut chunk).await.expect("failed to read the request");
        assert!(n > 0, "incomplete request: {request}");
        request.push_str(&String::from_utf8_lossy(&chunk[..n]));
    }
    request
}

async fn respond(socket: &mut (impl AsyncWrite + Unpin), response: (u16, String)) {
    let (status, body) = response;
    let head = format!("HTTP/1.1 {status} x\r\nconnection: close\r\ncontent-length: {}\r\n\r\n", body.len());
    socket.write_all(format!("{head}{body}").as_bytes()).await.expect("failed to write the response");
    socket.flush().await.expect("failed to write the response");
}

/// Starts a server that sends the next of `responses` (status and body) for each request, and records the requests.
async fn token_server(responses: Vec<(u16, String)>) -> (String, Arc<BlockingMutex<Vec<String>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("failed to bind");
    let url = format!("http://{}/token", listener.local_addr().expect("the listener should have an address"));
    let requested = Arc::new(BlockingMutex::new(Vec::new()));
    let kept = requested.clone();
    tokio::spawn(async move {
        for response in responses {
            let (mut socket, _) = listener.accept().await.expect("failed to accept");
            let request = read_request(&mut socket).await;
            kept.lock().expect("the lock is poisoned").push(request);
            respond(&mut socket, response).await;
        }
    });
    (url, requested)
}

fn oauth2_settings(token_url: String) -> OAuth2 {
    let secret = |text: &str| SecretSource::Inline(Secret::new(text));
    OAuth2 {
        client_id: secret("me & co"),
        client_secret: secret("hunter2"),
        token_url,
        scopes: vec!["write".into(), "read".into()],
        endpoint_params: vec![("audience".into(), "mimir".into())],
        connection: ConnectSettings::default(),
    }
}

fn tokens(token_url: String) -> TokenSource {
    TokenSource::new(oauth2_settings(token_url)).expect("plain HTTP should need no certificates")
}

/// Replaces an error with its message, because the I/O error that it may hold cannot be compared.
fn comparable(result: Result<Secret, TokenError>) -> Result<Secret, String> {
    result.map_err(|error| error.to_string())
}

fn token(name: &str, seconds: u32) -> (u16, String) {
    (200, format!(r#"{{"access_token":"{name}","token_type":"Bearer","expires_in":{seconds}}}"#))
}

#[tokio::test]
async fn a_token_is_kept_until_it_is_refused_or_about_to_expire() {
    let (url, requested) = token_server(vec![token("a", 3600), token("b", 5), token("c", 3600)]).await;
    let tokens = tokens(url);
    let get = async || comparable(tokens.token().await).map(|token| token.expose().to_owned());
    assert_eq!((get().await, get().await), (Ok("a".into()), Ok("a".into())));
    tokens.invalidate(&Secret::new("another")).await;
    assert_eq!(get().await, Ok("a".into()));
    tokens.invalidate(&Secret::new("a")).await;
    assert_eq!(get().await, Ok("b".into()));
    assert_eq!(get().await, Ok("c".into()), "a lifetime of 5 s is within the expiry margin");
    let requested = requested.lock().expect("the lock is poisoned");
    assert_eq!(requested.len(), 3);
    let basic = base64::encode(b"me+%26+co:hunter2");
    assert!(requested[0].contains(&format!("Basic {basic}")), "{}", requested[0]);
    assert!(
        requested[0].ends_with("grant_type=client_credentials&scope=write+read&audience=mimir"),
        "{}",
        requested[0]
    );
}

#[tokio::test]
async fn a_server_that_wants_the_secret_in_the_body_gets_it_there_from_then_on() {
    let refusal = (401, r#"{"error":"invalid_client"}"#.to_owned());
    let (url, requested) = token_server(vec![refusal, token("a", 1), token("b", 3600)]).await;
    let tokens = tokens(url);
    assert_eq!(comparable(tokens.token().await), Ok(Secret::new("a")));
    assert_eq!(comparable(tokens.token().await), Ok(Secret::new("b")));
    let requested = requested.lock().expect("the lock is poisoned");
    assert!(
        requested[1..].iter().all(|r| r.contains("client_secret=hunter2") && !r.contains("Basic")),
        "{requested:?}"
    );
}

#[tokio::test]
async fn the_servers_error_is_passed_on_without_the_secret() {
    let pair = base64::encode(b"me+%26+co:hunter2");
    // The secret spans the point at which the text is truncated.
    let padding = "x".repeat(crate::http::TEXT_MAX - 60);
    let refusal = (403, format!("go away: {pair} mimir in-the-url {padding} hunter2 hunter2 hunter2"));
    let (url, _) = token_server(vec![refusal.clone(), refusal]).await;
    let tokens = tokens(format!("{url}?code=in-the-url"));
    let why = tokens.token().await.expect_err("the server should refuse the request").to_string();
    let expected = format!("{url}?code=(secret): HTTP 403 Forbidden: go away: (secret) (secret) (secret) x");
    assert!(why.contains(&expected) && !why.contains("hun"), "{why}");
    let why = tokens.token().await.expect_err("the server should have stopped").to_string();
    assert!(!why.contains("in-the-url"), "{why}");
}

const CLIENT: &str = "11111111-2222-3333-4444-555555555555";

/// Creates a source whose every address is that of the test server at `url`.
fn azure(url: &str, mut keys: serde_json::Value) -> TokenSource {
    let server = url.trim_end_matches("/token");
    keys["authority_host"] = json!(server);
    if keys.get("oauth").or(keys.get("workload_identity")).is_none() {
        keys["managed_identity"]["endpoint"] = json!(server);
    }
    TokenSource::azure(serde_json::from_value(keys).expect("the settings should be valid"), &ConnectSettings::default())
        .expect("plain HTTP should need no certificates")
}

fn application() -> serde_json::Value {
    json!({ "oauth": { "client_id": CLIENT, "tenant_id": "tenant", "client_secret": "hunter2~a+b" } })
}

#[tokio::test]
async fn a_workload_identity_reads_its_file_for_each_token() {
    let (url, requested) = token_server(vec![token("a", 1), token("b", 3600)]).await;
    let file = tempfile::NamedTempFile::new().expect("failed to create a temporary file");
    let workload = json!({ "client_id": CLIENT, "tenant_id": "tenant", "token_file_path": file.path() });
    let tokens = azure(&url, json!({ "workload_identity": workload }));
    let why = tokens.token().await.expect_err("an empty token file should fail").to_string();
    assert!(why.contains("is empty") && why.contains("azure.workload.identity/use"), "{why}");
    for (index, (assertion, token)) in [("first", "a"), ("second", "b")].into_iter().enumerate() {
        std::fs::write(&file, format!("{assertion}\n")).expect("failed to write the file");
        assert_eq!(comparable(tokens.token().await), Ok(Secret::new(token)));
        let request = &requested.lock().expect("the lock is poisoned")[index];
        let body = format!(
            "\r\n\r\ngrant_type=client_credentials&client_id={CLIENT}\
             &scope=https%3A%2F%2Fmonitor.azure.com%2F%2F.default\
             &client_assertion={assertion}\
             &client_assertion_type=urn%3Aietf%3Aparams%3Aoauth%3Aclient-assertion-type%3Ajwt-bearer"
        );
        assert!(request.starts_with("POST /tenant/oauth2/v2.0/token ") && request.ends_with(&body), "{request}");
    }
    let why = azure(&url, json!({ "workload_identity": {} }))
        .token()
        .await
        .expect_err("an incomplete identity should fail")
        .to_string();
    assert!(why.contains("AZURE_CLIENT_ID is not set"), "{why}");
}

#[tokio::test]
async fn a_managed_identity_asks_the_metadata_service() {
    let soon = std::time::UNIX_EPOCH.elapsed().expect("the clock should be after 1970").as_secs() + 9;
    let cached = json!({ "access_token": "a", "expires_in": "86400", "expires_on": soon.to_string() }).to_string();
    let (url, requested) = token_server(vec![(200, cached), token("b", 3600), token("c", 3600)]).await;
    let system = azure(&url, json!({}));
    assert_eq!(comparable(system.token().await), Ok(Secret::new("a")));
    assert_eq!(comparable(system.token().await), Ok(Secret::new("b")), "the first token was about to expire");
    let user = azure(&url, json!({ "managed_identity": { "client_id": CLIENT }, "scope": "api://own/.default" }));
    assert_eq!(comparable(user.token().await), Ok(Secret::new("c")));
    let requested = requested.lock().expect("the lock is poisoned");
    let start = "GET /metadata/identity/oauth2/token?api-version=2018-02-01&resource=";
    assert!(requested[0].starts_with(&format!("{start}https%3A%2F%2Fmonitor.azure.com%2F ")), "{requested:?}");
    assert!(requested[2].starts_with(&format!("{start}api%3A%2F%2Fown&client_id={CLIENT} ")), "{requested:?}");
    assert!(requested.iter().all(|request| request.contains("\r\nmetadata: true\r\n")), "{requested:?}");
}

#[tokio::test]
async fn an_azure_token_is_renewed_at_half_time_and_outlasts_a_failed_renewal() {
    let down = || (503, String::new());
    let (url, requested) = token_server(vec![token("a", 3600), down(), token("b", 3600), down()]).await;
    let tokens = azure(&url, application());
    for (seconds, expected, requests) in [
        (0, Some("a"), 1),
        (1700, Some("a"), 1),
        (101, Some("a"), 2),
        (1, Some("a"), 2),
        (30, Some("b"), 3),
        (3595, None, 4),
    ] {
        // The clock must run during a request, or it would jump to the timeout.
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(seconds)).await;
        tokio::time::resume();
        assert_eq!(tokens.token().await.ok(), expected.map(Secret::new), "after {seconds} s more");
        assert_eq!(requested.lock().expect("the lock is poisoned").len(), requests, "after {seconds} s more");
    }
}

#[tokio::test]
async fn callers_that_wait_together_share_one_failure() {
    let (url, _) = token_server(vec![(500, "down".into()), token("a", 3600)]).await;
    let tokens = azure(&url, application());
    let (first, second) = tokio::join!(tokens.token(), tokens.token());
    let first = comparable(first);
    let second = comparable(second);
    assert!(first.is_err() && first == second, "{first:?} {second:?}");
    assert_eq!(comparable(tokens.token().await), Ok(Secret::new("a")));
}

#[tokio::test]
async fn an_error_of_azure_has_its_code_and_advice_but_no_secret() {
    let entra = |text: &str| (401, json!({ "error_description": text, "error_codes": [700_016] }).to_string());
    let long = format!("AADSTS700213: {}", "x".repeat(5000));
    for (keys, response, expected) in [
        (
            application(),
            entra("AADSTS7000215: Bad hunter2~a+b or hunter2%7Ea%2Bb.\r\nTrace ID: 1"),
            "HTTP 401 Unauthorized: AADSTS7000215: Bad (secret) or (secret); use the value of the client secret",
        ),
        (application(), entra("No such\u{1b}application"), "AADSTS700016: No such application; check `client_id`"),
        (application(), entra(&long), "xx; give the identity a federated credential"),
        (application(), entra("AADSTS1: New"), "AADSTS1: New; look the code up"),
        (application(), (302, String::new()), "HTTP 302 Found: (no text); check `tenant_id`"),
        (application(), (200, r#"{"access_token":""}"#.into()), "contains no access_token"),
        (application(), (200, "x".repeat(70_000)), "longer than 65536 bytes"),
        (json!({}), (400, r#"{"error_description":"Identity not found"}"#.into()), "not found; assign the identity"),
        (json!({}), (410, String::new()), "the request will be retried"),
    ] {
        let (url, _) = token_server(vec![response]).await;
        let why = azure(&url, keys).token().await.expect_err(expected).to_string();
        assert!(why.contains(expected) && !why.contains("hunter2") && why.len() < crate::http::TEXT_MAX, "{why}");
    }
}

/// Starts a token server with a self-signed certificate for `name`. Returns its URL and the file of the certificate.
async fn tls_token_server(name: &str) -> (String, tempfile::NamedTempFile) {
    let generated = rcgen::generate_simple_self_signed([name.to_owned()]).expect("failed to create a certificate");
    let file = tempfile::NamedTempFile::new().expect("failed to create a temporary file");
    std::fs::write(&file, generated.cert.pem()).expect("failed to write the file");
    let key = rustls::pki_types::PrivatePkcs8KeyDer::from(generated.signing_key.serialize_der());
    let config = rustls::ServerConfig::builder_with_provider(crate::certificate::provider())
        .with_safe_default_protocol_versions()
        .and_then(|builder| {
            builder.with_no_client_auth().with_single_cert(vec![generated.cert.der().clone()], key.into())
        });
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config.expect("failed to configure TLS")));
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("failed to bind");
    let url = format!("https://{}/token", listener.local_addr().expect("the listener should have an address"));
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            if let Ok(mut socket) = acceptor.accept(socket).await {
                read_request(&mut socket).await;
                respond(&mut socket, token("a", 3600)).await;
            }
        }
    });
    (url, file)
}

#[tokio::test]
async fn the_tls_of_a_backend_does_not_shut_out_its_token_server() {
    let (url, ca) = tls_token_server("127.0.0.1").await;
    let (named_url, named_ca) = tls_token_server("inner").await;
    let trusting = |ca: &tempfile::NamedTempFile, name: Option<&str>| ClientTls {
        ca_file: Some(ca.path().into()),
        server_name: name.map(Into::into),
        ..ClientTls::default()
    };
    let works = async |url: &str, own: Option<ClientTls>, backend_url: &str, backend: ClientTls| {
        let written = json!({ "client_id": "a", "client_secret": "b", "token_url": url, "tls": own });
        let backend = ConnectSettings { tls: (&backend).into(), ..ConnectSettings::default() };
        let tokens = TokenSource::for_backend(
            &serde_json::from_value(written).expect("the settings should be valid"),
            backend_url,
            &backend,
        );
        tokens.expect("the certificates should be valid").token().await.is_ok()
    };
    let elsewhere = "https://127.0.0.2/push";
    assert!(
        works(&url, None, elsewhere, trusting(&ca, Some("inner"))).await,
        "`server_name` should apply only to the backend"
    );
    assert!(works(&named_url, None, "https://127.0.0.1/push", trusting(&named_ca, Some("inner"))).await);
    assert!(works(&url, Some(trusting(&ca, None)), elsewhere, trusting(&named_ca, None)).await);
    assert!(!works(&url, Some(trusting(&named_ca, None)), elsewhere, trusting(&ca, None)).await);
    let insecure = ClientTls { insecure: true, ..trusting(&named_ca, None) };
    assert!(works(&url, None, "https://127.0.0.1/push", insecure.clone()).await);
    assert!(!works(&url, None, elsewhere, insecure).await, "the secret must go only to a verified server");
}

#[tokio::test]
async fn a_token_server_is_reached_through_the_proxy_of_its_backend_unless_it_has_its_own() {
    let inherited = token_server(vec![token("a", 1)]).await;
    let own = token_server(vec![token("b", 1)]).await;
    let (local, _) = token_server(vec![token("c", 1)]).await;
    let route = Route { proxy: Some(inherited.0), ..Route::default() };
    let backend = ConnectSettings::new(None, &route, ProxyChoice::Off);
    let remote = "http://login.invalid/token";
    for (token_url, proxy, expected) in [(remote, None, "a"), (remote, Some(own.0), "b"), (&local, None, "c")] {
        let written = json!({ "client_id": "a", "client_secret": "b", "token_url": token_url, "proxy": proxy });
        let tokens = TokenSource::for_backend(
            &serde_json::from_value(written).expect("the settings should be valid"),
            "",
            &backend,
        );
        let tokens = tokens.expect("plain HTTP should need no certificates");
        assert_eq!(comparable(tokens.token().await), Ok(Secret::new(expected)));
    }
}
