//! Asks one name server for the SRV records of one complete name.
//!
//! The query goes over UDP, and again over TCP if the response is truncated. A response counts only if it comes from
//! the server and repeats the random ID and the question. A response has at most 64 KiB.

use simple_dns::rdata::{OPT, RData};
use simple_dns::{CLASS, Name, Packet, PacketFlag, Question, RCODE, SimpleDnsError, TYPE, header_buffer};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};

/// The size of a datagram that is announced with EDNS. It avoids fragmentation on nearly all networks.
const EDNS_BYTES: u16 = 1232;
const HEADER_BYTES: usize = 12;
/// The maximum number of queries for one name and its aliases.
const QUERIES_MAX: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct QueryOptions {
    /// The timeout of the whole query, including a repeat over TCP.
    pub(super) timeout: Duration,
    pub(super) uses_edns: bool,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum QueryError {
    #[error("request timed out")]
    TimedOut,
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("its response is invalid: {0}")]
    Invalid(#[from] SimpleDnsError),
    #[error("its response belongs to another query")]
    Unrelated,
    #[error("it responded with the error {0:?}")]
    Refused(RCODE),
    #[error("the name has too many aliases (CNAME); check them for a loop")]
    TooManyAliases,
}

/// Returns the host and port of each record, or an empty list if the server reports that there is none.
pub(super) async fn query(
    server: SocketAddr,
    name: &Name<'_>,
    options: QueryOptions,
) -> Result<Vec<(String, u16)>, QueryError> {
    let mut name = name.clone().into_owned();
    for _ in 0..QUERIES_MAX {
        match query_once(server, &name, options).await? {
            Answer::Hosts(hosts) => return Ok(hosts),
            Answer::Alias(target) => name = target,
        }
    }
    Err(QueryError::TooManyAliases)
}

enum Answer {
    Hosts(Vec<(String, u16)>),
    /// The name is an alias, and the server has not followed it to its end.
    Alias(Name<'static>),
}

async fn query_once(server: SocketAddr, name: &Name<'_>, options: QueryOptions) -> Result<Answer, QueryError> {
    let request = request(name, options.uses_edns)?;
    let exchange = async {
        match over_udp(server, &request).await? {
            Some(response) => Ok(response),
            None => over_tcp(server, &request).await,
        }
    };
    let bytes = tokio::time::timeout(options.timeout, exchange).await.map_err(|_| QueryError::TimedOut)??;
    let response = Packet::parse(&bytes)?;
    if !is_response_to(&request, &response) {
        return Err(QueryError::Unrelated);
    }
    if !matches!(response.rcode(), RCODE::NoError | RCODE::NameError) {
        return Err(QueryError::Refused(response.rcode()));
    }
    let mut hosts = Vec::new();
    let mut alias = None;
    for record in &response.answers {
        match &record.rdata {
            RData::SRV(srv) => hosts.push((srv.target.to_string().trim_end_matches('.').to_owned(), srv.port)),
            RData::CNAME(target) => alias = Some(target.0.clone().into_owned()),
            _ => {}
        }
    }
    match alias {
        Some(target) if hosts.is_empty() && response.rcode() == RCODE::NoError => Ok(Answer::Alias(target)),
        _ => Ok(Answer::Hosts(hosts)),
    }
}

fn request<'a>(name: &Name<'a>, uses_edns: bool) -> Result<Packet<'a>, QueryError> {
    // An ID that can be predicted would make it easy to forge a response.
    let mut id = [0; 2];
    openssl::rand::rand_bytes(&mut id).map_err(std::io::Error::from)?;
    let mut request = Packet::new_query(u16::from_be_bytes(id));
    request.set_flags(PacketFlag::RECURSION_DESIRED);
    request.questions.push(Question::new(name.clone(), TYPE::SRV.into(), CLASS::IN.into(), false));
    if uses_edns {
        *request.opt_mut() = Some(OPT { opt_codes: Vec::new(), udp_packet_size: EDNS_BYTES, version: 0, flags: 0 });
    }
    Ok(request)
}

/// Some servers omit the question from an error response, so only a question that is present must match.
fn is_response_to(request: &Packet<'_>, response: &Packet<'_>) -> bool {
    let name = request.questions[0].qname.to_string();
    response.id() == request.id()
        && response.has_flags(PacketFlag::RESPONSE)
        && response.questions.iter().all(|question| question.qname.to_string().eq_ignore_ascii_case(&name))
}

/// Returns `None` if the response is truncated.
async fn over_udp(server: SocketAddr, request: &Packet<'_>) -> Result<Option<Vec<u8>>, QueryError> {
    let local: SocketAddr =
        if server.is_ipv4() { (Ipv4Addr::UNSPECIFIED, 0).into() } else { (Ipv6Addr::UNSPECIFIED, 0).into() };
    let socket = UdpSocket::bind(local).await?;
    socket.connect(server).await?;
    socket.send(&request.build_bytes_vec()?).await?;
    let mut buffer = vec![0; usize::from(u16::MAX)];
    loop {
        let length = socket.recv(&mut buffer).await?;
        let datagram = &buffer[..length];
        if length < HEADER_BYTES || header_buffer::id(datagram)? != request.id() {
            continue;
        }
        // A truncated response may end within a record, so it is not parsed.
        let is_truncated = header_buffer::has_flags(datagram, PacketFlag::TRUNCATION)?;
        return Ok((!is_truncated).then(|| datagram.to_vec()));
    }
}

async fn over_tcp(server: SocketAddr, request: &Packet<'_>) -> Result<Vec<u8>, QueryError> {
    let request = request.build_bytes_vec()?;
    // A name has at most 255 bytes, so the length fits.
    let length = (request.len() as u16).to_be_bytes();
    let mut stream = TcpStream::connect(server).await?;
    stream.write_all(&[&length, request.as_slice()].concat()).await?;
    let mut response = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut response).await?;
    Ok(response)
}
