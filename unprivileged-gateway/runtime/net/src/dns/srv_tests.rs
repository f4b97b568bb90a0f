//! Tests SRV lookups against name servers that are built with another DNS library.

use super::error::SrvError;
use super::srv::{ResolverSettings, search};
use super::srv_query::QueryOptions;
use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::rdata::{CNAME, SRV};
use hickory_proto::rr::{Name, RData, Record};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, UdpSocket};

const PATIENT: QueryOptions = QueryOptions { timeout: Duration::from_secs(60), uses_edns: true };

fn settings(servers: &[SocketAddr], domains: &[&str], ndots: usize) -> ResolverSettings {
    let domains = domains.iter().map(|domain| (*domain).to_owned()).collect();
    ResolverSettings { servers: servers.to_vec(), domains, ndots, attempts: 2, query: PATIENT }
}

/// Returns a response with one record for each port. The records point to the name in the question.
fn response(request: &[u8], ports: impl IntoIterator<Item = u16>) -> Message {
    let mut response = Message::from_vec(request).unwrap().into_response();
    let name = response.queries[0].name().clone();
    for port in ports {
        response.answers.push(Record::from_rdata(name.clone(), 0, RData::SRV(SRV::new(0, 0, port, name.clone()))));
    }
    response
}

/// Sends the datagrams that `respond` returns for each request.
fn serve(socket: UdpSocket, respond: impl Fn(&[u8]) -> Vec<Vec<u8>> + Send + 'static) -> SocketAddr {
    let address = socket.local_addr().unwrap();
    tokio::spawn(async move {
        let mut buffer = [0; 1024];
        while let Ok((length, from)) = socket.recv_from(&mut buffer).await {
            for datagram in respond(&buffer[..length]) {
                socket.send_to(&datagram, from).await.unwrap();
            }
        }
    });
    address
}

async fn loopback() -> UdpSocket {
    UdpSocket::bind("127.0.0.1:0").await.unwrap()
}

/// Starts a name server whose SRV records have the port `mark`. It responds to other names with `code`.
async fn name_server(mark: u16, names: &'static [&str], code: ResponseCode) -> SocketAddr {
    serve(loopback().await, move |request| {
        let mut response = response(request, [mark]);
        if !names.contains(&response.queries[0].name().to_ascii().as_str()) {
            response.answers.clear();
            response.metadata.response_code = code;
        }
        vec![response.to_vec().unwrap()]
    })
}

#[tokio::test]
async fn srv_names_follow_the_order_of_servers_and_of_the_search_list() {
    let names = &["_m._tcp.my_db.prod.", "_m._tcp.my_db.corp.", "_m._tcp.my_db.", "_m._tcp.xn--bcher-kva."];
    let refusing = name_server(0, &[], ResponseCode::Refused).await;
    let first = name_server(1, names, ResponseCode::NXDomain).await;
    let second = name_server(2, &["_m._tcp.public."], ResponseCode::NXDomain).await;
    let search = async |name: &str, domains: &[&str], ndots| {
        search(name, &settings(&[refusing, first, second], domains, ndots)).await.ok()
    };
    let found = |name: &str| Some(vec![(name.to_owned(), 1)]);
    assert_eq!(search("_m._tcp.my_db", &["other", "prod"], 5).await, found("_m._tcp.my_db.prod"));
    assert_eq!(search("_m._tcp.my_db", &["corp."], 5).await, found("_m._tcp.my_db.corp"));
    assert_eq!(search("_m._tcp.my_db", &["prod"], 2).await, found("_m._tcp.my_db"));
    assert_eq!(search("_m._tcp.my_db.", &["prod"], 5).await, found("_m._tcp.my_db"));
    assert_eq!(search("_m._tcp.bücher", &[], 1).await, found("_m._tcp.xn--bcher-kva"));
    assert_eq!(search("_m._tcp.public", &[], 1).await, None, "the first server's NXDOMAIN should be final");
}

#[tokio::test]
async fn a_truncated_response_is_requested_again_over_tcp() {
    let (socket, listener) = loop {
        let socket = loopback().await;
        if let Ok(listener) = TcpListener::bind(socket.local_addr().unwrap()).await {
            break (socket, listener);
        }
    };
    let server = serve(socket, |request| {
        let mut response = response(request, [1]);
        response.metadata.truncation = true;
        let mut bytes = response.to_vec().unwrap();
        bytes.truncate(bytes.len() - 3);
        vec![bytes]
    });
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut request = vec![0; usize::from(stream.read_u16().await.unwrap())];
        stream.read_exact(&mut request).await.unwrap();
        let bytes = response(&request, 1..=300).to_vec().unwrap();
        stream.write_u16(bytes.len() as u16).await.unwrap();
        stream.write_all(&bytes).await.unwrap();
    });
    let found = search("_m._tcp.large.", &settings(&[server], &[], 1)).await.unwrap();
    assert_eq!(found, (1..=300).map(|port| ("_m._tcp.large".to_owned(), port)).collect::<Vec<_>>());
}

#[tokio::test]
async fn an_alias_is_followed_unless_it_forms_a_loop() {
    let server = serve(loopback().await, |request| {
        let mut response = response(request, [1]);
        let name = response.queries[0].name().clone();
        let target = match name.to_ascii().as_str() {
            "alias." => Some("service."),
            "loop." => Some("loop."),
            _ => None,
        };
        if let Some(target) = target {
            let alias = RData::CNAME(CNAME(Name::from_ascii(target).unwrap()));
            response.answers = vec![Record::from_rdata(name, 0, alias)];
        }
        vec![response.to_vec().unwrap()]
    });
    let settings = settings(&[server], &[], 1);
    assert_eq!(search("alias.", &settings).await, Ok(vec![("service".to_owned(), 1)]));
    assert!(search("loop.", &settings).await.is_err_and(|error| error.to_string().contains("too many aliases")));
}

#[tokio::test]
async fn datagrams_of_other_queries_are_ignored() {
    let server = serve(loopback().await, |request| {
        let mut unrelated = response(request, [1]);
        unrelated.metadata.id ^= 1;
        vec![vec![0], unrelated.to_vec().unwrap(), response(request, [2]).to_vec().unwrap()]
    });
    let found = search("_m._tcp.db.", &settings(&[server], &[], 1)).await;
    assert_eq!(found, Ok(vec![("_m._tcp.db".to_owned(), 2)]));
}

#[tokio::test(start_paused = true)]
async fn a_silent_server_is_named_in_the_error() {
    let silent = loopback().await;
    let server = silent.local_addr().unwrap();
    let found = search("_m._tcp.db.", &settings(&[server], &[], 1)).await;
    assert_eq!(found, Err(SrvError::ServerFailed { server: server.ip(), why: "request timed out".to_owned() }));
}

#[test]
fn the_own_domain_counts_only_without_a_search_list() {
    let text =
        b"nameserver 192.0.2.1\ndomain corp\nsearch a b\nunknown line\noptions ndots:5 timeout:3 attempts:0 edns0\n";
    let expected = ResolverSettings {
        attempts: 1,
        query: QueryOptions { timeout: Duration::from_secs(3), uses_edns: true },
        ..settings(&["192.0.2.1:53".parse().unwrap()], &["a", "b"], 5)
    };
    assert_eq!(ResolverSettings::parse(text), Ok(expected));
    let without_list = ResolverSettings::parse(b"nameserver 192.0.2.1\ndomain corp\nsearch --\n").unwrap();
    assert_eq!(without_list.domains, ["corp"]);
    assert!(matches!(ResolverSettings::parse(b"search a\n"), Err(SrvError::ResolvConf { .. })));
}
