//! Tests the client against servers and proxies on loopback, with names that the tests define.

use super::*;
use crate::certificate::testing::{Issued, Request as Certificate};
use crate::client_tls::{Alpn, TlsSettings, TlsStream};
use crate::connect::{ByteStream, Connector};
use crate::dns::DnsResolver;
use crate::dns::tests::skip;
use bytes::Bytes;
use config::{Route, Secret};
use http_body_util::Full;
use hyper::server::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use openssl::ssl::{Ssl, SslContext, SslMethod, SslVerifyMode};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

const PROTOCOLS: [Alpn; 2] = [Alpn::Http1, Alpn::Http2];
type Recorded<T> = Arc<Mutex<T>>;

fn at(host: u8, port: u16) -> SocketAddr {
    ([127, 0, 0, host], port).into()
}

/// Runs `serve` for each connection, behind TLS if there is a context. Returns the port.
async fn listen<F: Future<Output: Send> + Send + 'static>(
    address: SocketAddr,
    tls: Option<SslContext>,
    serve: impl Fn(Box<dyn ByteStream>) -> F + Send + Sync + 'static,
) -> u16 {
    let listener = TcpListener::bind(address).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let mut stream: Box<dyn ByteStream> = Box::new(socket);
            if let Some(tls) = &tls {
                let mut secure = TlsStream::new(Ssl::new(tls).unwrap(), stream).unwrap();
                let Ok(()) = Pin::new(&mut secure).accept().await else { continue };
                stream = Box::new(secure);
            }
            let served = serve(stream);
            tokio::spawn(async move { drop(served.await) });
        }
    });
    port
}

/// A server that responds with the last number of its address.
struct Server {
    port: u16,
    status: Recorded<u16>,
    connections: Recorded<usize>,
}

async fn server(host: u8, port: u16, protocol: Alpn, tls: Option<SslContext>) -> Server {
    let status = Arc::new(Mutex::new(200));
    let connections = Recorded::default();
    let current = status.clone();
    let count = Arc::clone(&connections);
    let serve = move |stream| {
        *count.lock().unwrap() += 1;
        let current = current.clone();
        let stream = TokioIo::new(stream);
        let service = hyper::service::service_fn(move |_| {
            let response = http::Response::builder().status(*current.lock().unwrap());
            std::future::ready(response.body(Full::new(Bytes::from(vec![host]))))
        });
        async move {
            match protocol {
                Alpn::Http1 => http1::Builder::new().serve_connection(stream, service).await,
                Alpn::Http2 => http2::Builder::new(TokioExecutor::new()).serve_connection(stream, service).await,
            }
        }
    };
    Server { port: listen(at(host, port), tls, serve).await, status, connections }
}

fn serving(own: &Issued, verify: SslVerifyMode) -> Option<SslContext> {
    let mut context = SslContext::builder(SslMethod::tls_server()).unwrap();
    context.set_certificate(&own.certificate).unwrap();
    context.set_private_key(&own.key).unwrap();
    context.set_verify(verify);
    Some(context.build())
}

/// A client for which every name has the addresses in `hosts`.
struct Client {
    http: HttpClient,
    hosts: Recorded<Vec<u8>>,
}

impl Client {
    fn new(hosts: &[u8], protocol: Alpn, settings: ConnectSettings) -> Client {
        let hosts = Arc::new(Mutex::new(hosts.to_vec()));
        let current = hosts.clone();
        let names =
            DnsResolver::with(move |_, _| Ok(current.lock().unwrap().iter().map(|host| at(*host, 0)).collect()));
        let options = ClientOptions { protocol, ..ClientOptions::with_timeout(Duration::from_secs(20)) };
        Client { http: HttpClient::with_connector(Connector::new(settings, names), options), hosts }
    }

    async fn post(&self, scheme: &str, port: u16) -> Result<Reply, NoReply> {
        self.http.post(&format!("{scheme}://backend.example:{port}/push"), Default::default(), "x".into()).await
    }

    /// Returns the hosts that have responded to some requests, sorted.
    async fn reached(&self, port: u16, requests: usize) -> Vec<u8> {
        let mut hosts = Vec::new();
        for _ in 0..requests {
            hosts.extend(self.post("http", port).await.unwrap().body);
        }
        hosts.sort_unstable();
        hosts
    }
}

#[tokio::test]
async fn requests_are_spread_over_the_addresses_that_work() {
    for protocol in PROTOCOLS {
        let first = server(1, 0, protocol, None).await;
        let second = server(2, first.port, protocol, None).await;
        let client = Client::new(&[1, 2], protocol, ConnectSettings::default());
        assert_eq!(client.reached(first.port, 6).await, [1, 1, 1, 2, 2, 2], "{protocol:?}");
        assert_eq!((*first.connections.lock().unwrap(), *second.connections.lock().unwrap()), (1, 1));
        *first.status.lock().unwrap() = 503;
        assert_eq!(client.reached(first.port, 6).await, [1, 2, 2, 2, 2, 2], "{protocol:?}");
    }
}

#[tokio::test]
async fn requests_follow_a_name_within_a_minute_and_at_once_after_an_error() {
    for protocol in PROTOCOLS {
        let first = server(1, 0, protocol, None).await;
        let second = server(2, first.port, protocol, None).await;
        let client = Client::new(&[1], protocol, ConnectSettings::default());
        assert_eq!(client.reached(first.port, 1).await, [1]);
        *client.hosts.lock().unwrap() = vec![2];
        skip(Duration::from_secs(30)).await;
        assert_eq!(client.reached(first.port, 2).await, [2, 2], "{protocol:?}");
        *client.hosts.lock().unwrap() = vec![1];
        *second.status.lock().unwrap() = 404;
        skip(Duration::from_secs(1)).await;
        assert_eq!(client.reached(first.port, 3).await, [1, 1, 2], "{protocol:?}");
        skip(Duration::from_secs(30)).await;
        client.reached(first.port, 1).await;
        assert_eq!(*first.connections.lock().unwrap(), 2, "an old connection is replaced");
    }
}

#[tokio::test]
async fn a_silent_and_a_closed_address_fail_no_request() {
    // The kernel drops new connections to a listener whose queue is full.
    let silent = TcpSocket::new_v4().unwrap();
    // The port is chosen on the first address, where the connections of other tests take ports too.
    silent.bind(at(1, 0)).unwrap();
    let good = server(3, silent.local_addr().unwrap().port(), Alpn::Http1, None).await;
    let _silent = (silent.listen(0).unwrap(), TcpStream::connect(at(1, good.port)).await.unwrap());
    let connector = Connector::new(ConnectSettings::default(), DnsResolver::system());
    let origin = crate::connect::ServerOrigin { https: false, address: "backend.example:1".into() };
    let dialer = connector.dialer(&origin, Alpn::Http1).unwrap();
    let addresses = [1, 2, 3].map(|host| at(host, good.port));
    let connection = tokio::time::timeout(Duration::from_secs(4), dialer.connect(&addresses, &mut drop)).await;
    assert_eq!(connection.unwrap().unwrap().peer, addresses[2]);
    let client = Client::new(&[1, 2, 3], Alpn::Http1, ConnectSettings::default());
    assert_eq!(client.reached(good.port, 4).await, [3; 4]);
}

#[tokio::test]
async fn a_failure_reports_the_stage_of_the_request() {
    let own = Certificate::server().self_signed();
    let other = Certificate::server().self_signed();
    let trusting = ConnectSettings {
        tls: TlsSettings { ca: own.certificate_pem(), ..TlsSettings::default() },
        ..ConnectSettings::default()
    };
    let mutual = SslVerifyMode::PEER | SslVerifyMode::FAIL_IF_NO_PEER_CERT;
    for protocol in PROTOCOLS {
        let secure = async |certificate, verify| server(1, 0, protocol, serving(certificate, verify)).await.port;
        let closing = listen(at(1, 0), None, async |mut stream| stream.read(&mut [0; 4096]).await).await;
        let closed = TcpListener::bind(at(1, 0)).await.unwrap().local_addr().unwrap().port();
        for (hosts, scheme, port, stage, text) in [
            (&[][..], "http", closed, Stage::NotSent, "backend.example cannot be resolved"),
            (&[1], "http", closed, Stage::Unreachable, "Connection refused"),
            (&[1], "https", closing, Stage::NotSent, "closed the connection during the TLS handshake"),
            (&[1], "https", secure(&other, SslVerifyMode::NONE).await, Stage::Handshake, "TLS handshake with backend"),
            (&[1], "https", secure(&own, mutual).await, Stage::Handshake, "requires a client certificate"),
        ] {
            let failure = Client::new(hosts, protocol, trusting.clone()).post(scheme, port).await.err().expect(text);
            assert!(failure.stage == stage && failure.text.contains(text), "{protocol:?}: {failure:?}");
        }
        let mute = listen(at(1, 0), None, mute).await;
        let client = Client::new(&[1], protocol, trusting.clone());
        assert_eq!(client.post("http", mute).await.err().map(|failure| failure.stage), Some(Stage::Sent));
    }
}

/// Closes the connection when the body of the request has arrived.
async fn mute(mut stream: Box<dyn ByteStream>) -> std::io::Result<()> {
    let mut received = Vec::new();
    while !received.ends_with(b"\r\n\r\nx") && !received.ends_with(b"\0\0\0\x01x") {
        received.push(stream.read_u8().await?);
    }
    Ok(())
}

fn through(proxy: String, ca: Option<&Issued>) -> ConnectSettings {
    let mut settings = ConnectSettings::new(None, &Route { proxy: Some(proxy), ..Route::default() }, ProxyChoice::Off);
    settings.tls.ca = ca.and_then(Issued::certificate_pem);
    settings.proxy.connect_headers.push(("x-team".into(), Secret::new("blue")));
    settings
}

/// Starts a proxy that leads to `port`, or that rejects a wrong password and repeats it.
async fn http_proxy(port: u16, tls: Option<SslContext>) -> (u16, Recorded<String>) {
    let heads = Recorded::<String>::default();
    let seen = heads.clone();
    let serve = move |mut stream: Box<dyn ByteStream>| {
        let seen = seen.clone();
        async move {
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                head.push(stream.read_u8().await?.into());
            }
            seen.lock().unwrap().push_str(&head);
            if !head.contains("uthorization: Basic dTpwQHNz\r\n") {
                return stream.write_all(b"HTTP/1.1 407 not hunter2\r\ncontent-length: 7\r\n\r\nhunter2").await;
            }
            let mut server = TcpStream::connect(at(1, port)).await?;
            if head.starts_with("CONNECT") {
                stream.write_all(b"HTTP/1.0 200 OK\r\n\r\n").await?;
            } else {
                server.write_all(head.as_bytes()).await?;
            }
            copy_bidirectional(&mut stream, &mut server).await.map(drop)
        }
    };
    (listen(at(1, 0), tls, serve).await, heads)
}

#[tokio::test]
async fn an_http_or_https_proxy_gets_decoded_credentials_and_is_named_in_errors() {
    let own = Certificate { names: &["backend.example", "proxy.example"], ..Certificate::server() }.self_signed();
    let tls = |scheme| serving(&own, SslVerifyMode::NONE).filter(|_| scheme == "https");
    for (proxy_scheme, scheme, protocol, start) in [
        ("http", "http", Alpn::Http1, "POST http://backend.example:9/push "),
        ("http", "http", Alpn::Http2, "CONNECT backend.example:9 "),
        ("http", "https", Alpn::Http2, "CONNECT backend.example:9 "),
        ("https", "http", Alpn::Http1, "POST http://backend.example:9/push "),
        ("https", "https", Alpn::Http1, "CONNECT backend.example:9 "),
    ] {
        let (port, heads) = http_proxy(server(1, 0, protocol, tls(scheme)).await.port, tls(proxy_scheme)).await;
        let post = async |password: &str| {
            let settings = through(format!("{proxy_scheme}://u:{password}@proxy.example:{port}"), Some(&own));
            let result = Client::new(&[1], protocol, settings).post(scheme, 9).await;
            result.map_or_else(|failure| failure.text, |reply| String::from_utf8_lossy(&reply.body).into_owned())
        };
        assert_eq!(post("p%40ss").await, "\u{1}", "{scheme} through {proxy_scheme}");
        let head = heads.lock().unwrap().clone();
        assert!(head.starts_with(start) && head.contains("X-Team: blue") == start.starts_with("CONNECT"), "{head}");
        let file = tempfile::NamedTempFile::new().unwrap();
        let url = format!("{proxy_scheme}://u@proxy.example:{port}");
        let mut settings = through(url, Some(&own));
        settings.proxy.password_file = Some(file.path().into());
        std::fs::write(&file, "p@ss\n").unwrap();
        assert_eq!(Client::new(&[1], protocol, settings).post(scheme, 9).await.unwrap().body, [1]);
        let text = post("hunter2").await;
        assert!(text.starts_with(&format!("through the proxy {proxy_scheme}://proxy.example:{port}: ")), "{text}");
        assert!(
            text.contains(if start.starts_with("CONNECT") { "407" } else { "(secret)" }) && !text.contains("hunter2"),
            "{text}"
        );
    }
}

#[tokio::test]
async fn a_socks_proxy_gets_the_credentials_and_the_name() {
    let port = server(1, 0, Alpn::Http1, None).await.port;
    let serve = move |mut stream: Box<dyn ByteStream>| async move {
        let dialogue: [(&[u8], &[u8]); 3] = [
            (b"\x05\x01\x02", b"\x05\x02"),
            (b"\x01\x01u\x04p@ss", b"\x01\x00"),
            (b"\x05\x01\x00\x03\x0fbackend.example\x00\x09", b"\x05\x00\x00\x01\0\0\0\0\0\0"),
        ];
        for (expected, response) in dialogue {
            let mut received = vec![0; expected.len()];
            stream.read_exact(&mut received).await?;
            stream.write_all(if received == expected { response } else { b"\x01\x01" }).await?;
        }
        copy_bidirectional(&mut stream, &mut TcpStream::connect(at(1, port)).await?).await
    };
    let proxy = listen(at(1, 0), None, serve).await;
    let client =
        |password| Client::new(&[], Alpn::Http1, through(format!("socks5://u:{password}@{}", at(1, proxy)), None));
    assert_eq!(client("p%40ss").reached(9, 1).await, [1]);
    let failure = client("nope").post("http", 9).await.err().expect("a wrong password should fail");
    assert!(failure.stage == Stage::NotSent && failure.text.contains("credentials not accepted"), "{failure:?}");
}
