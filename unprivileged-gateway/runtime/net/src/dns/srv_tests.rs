//! Tests SRV lookups against simulated name servers.

use super::error::SrvError;
use hickory_resolver::config::{NameServerConfig, ResolverConfig, ResolverOpts};
use hickory_resolver::proto::op::{Message, ResponseCode};
use hickory_resolver::proto::rr::rdata::SRV;
use hickory_resolver::proto::rr::{RData, Record};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::UdpSocket;

async fn search(
    name: &str,
    servers: &[SocketAddr],
    domains: &[&str],
    ndots: usize,
) -> Result<Vec<(String, u16)>, SrvError> {
    let mut config = ResolverConfig::from_parts(None, domains.iter().map(|it| it.parse().unwrap()).collect(), vec![]);
    for address in servers {
        let mut server = NameServerConfig::udp(address.ip());
        server.connections[0].port = address.port();
        config.add_name_server(server);
    }
    let mut options = ResolverOpts::default();
    options.ndots = ndots;
    options.timeout = Duration::from_secs(2);
    super::srv::search(name, config, options).await
}

/// Starts a name server whose SRV records point to their own name and the port `mark`. It responds to other names with
/// `code`.
async fn name_server(mark: u16, names: &'static [&str], code: ResponseCode) -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    tokio::spawn(async move {
        let mut buffer = [0; 1024];
        while let Ok((length, from)) = socket.recv_from(&mut buffer).await {
            let mut response = Message::from_vec(&buffer[..length]).unwrap().into_response();
            let name = response.queries[0].name().clone();
            if names.contains(&name.to_ascii().as_str()) {
                response.answers.push(Record::from_rdata(name.clone(), 0, RData::SRV(SRV::new(0, 0, mark, name))));
            } else {
                response.metadata.response_code = code;
            }
            socket.send_to(&response.to_vec().unwrap(), from).await.unwrap();
        }
    });
    address
}

#[tokio::test]
async fn srv_names_follow_the_order_of_servers_and_of_the_search_list() {
    let names = &["_m._tcp.my_db.prod.", "_m._tcp.my_db.corp.", "_m._tcp.my_db.", "_m._tcp.xn--bcher-kva."];
    let refusing = name_server(0, &[], ResponseCode::Refused).await;
    let first = name_server(1, names, ResponseCode::NXDomain).await;
    let second = name_server(2, &["_m._tcp.public."], ResponseCode::NXDomain).await;
    let search =
        async |name: &str, domains: &[&str], ndots| search(name, &[refusing, first, second], domains, ndots).await.ok();
    let found = |name: &str| Some(vec![(name.to_owned(), 1)]);
    assert_eq!(search("_m._tcp.my_db", &["other", "prod"], 5).await, found("_m._tcp.my_db.prod"));
    assert_eq!(search("_m._tcp.my_db", &["corp."], 5).await, found("_m._tcp.my_db.corp"));
    assert_eq!(search("_m._tcp.my_db", &["prod"], 2).await, found("_m._tcp.my_db"));
    assert_eq!(search("_m._tcp.my_db.", &["prod"], 5).await, found("_m._tcp.my_db"));
    assert_eq!(search("_m._tcp.bücher", &[], 1).await, found("_m._tcp.xn--bcher-kva"));
    assert_eq!(search("_m._tcp.public", &[], 1).await, None, "the first server's NXDOMAIN should be final");
}

#[tokio::test(start_paused = true)]
async fn a_silent_server_is_not_taken_for_a_missing_record() {
    let silent = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let found = search("_m._tcp.db.", &[silent.local_addr().unwrap()], &[], 1).await;
    assert!(matches!(&found, Err(SrvError::Failed { why }) if why.contains("127.0.0.1")), "{found:?}");
}

#[tokio::test]
async fn the_server_after_a_silent_one_is_asked() {
    let silent = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let servers = [silent.local_addr().unwrap(), name_server(1, &["db."], ResponseCode::NXDomain).await];
    assert_eq!(search("db", &servers, &["a", "b"], 5).await, Ok(vec![("db".to_owned(), 1)]));
}
