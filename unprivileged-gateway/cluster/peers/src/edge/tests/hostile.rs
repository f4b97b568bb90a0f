//! Tests unauthenticated clients, edges that violate the protocol, and a core that sends false acknowledgements.

use super::super::message_reader::MessageReader;
use super::*;
use crate::transport;
use crate::wire::{self, ALPN, Ack, Begin, Frame as FrameMessage, HOPS_MAX, Hello, Message, Reason, Refused, Welcome};
use config::{ClientTls, Congestion, ServerTls};
use net::client_tls::quic_config;
use nix::sys::socket::{Shutdown, shutdown};
use quinn::{Connection, Endpoint, RecvStream, SendStream, TokioRuntime};
use std::os::fd::AsRawFd;
use store::Relayed;
use wal::{Codec, Epoch, NodeId};

const NODE: NodeId = NodeId([9; 16]);

/// An edge whose bytes the test writes directly.
pub(super) struct RawEdge {
    endpoint: Endpoint,
    connection: Connection,
    _out: SendStream,
    response: Message,
}

pub(super) fn start(random: u64) -> Epoch {
    Epoch { counter: 1, random }
}

impl TestSetup {
    fn client(&self, pair: &Pair) -> rustls::ClientConfig {
        let cert_file = Some(pair.cert.clone());
        let key_file = Some(pair.key.clone());
        let tls = ClientTls { ca_file: Some(self.authority.ca()), cert_file, key_file, ..ClientTls::default() };
        quic_config(&(&tls).into(), ALPN).expect("the TLS configuration is valid")
    }

    /// Opens a core whose messages the test writes directly.
    pub(super) fn fake(&self, name: &str) -> Endpoint {
        let Pair { cert, key } = self.pair(name);
        let files = ServerTls { cert_file: cert, key_file: key, client_ca_file: Some(self.authority.ca()) };
        let tls = net::tls::Server::load(&files, &[ALPN]).expect("the certificate loads");
        let config = transport::server(tls.current()).expect("TLS has a cipher suite for QUIC");
        let socket = transport::socket(SocketAddr::from(([127, 0, 0, 1], 0))).expect("the socket is bound");
        Endpoint::new(transport::listening(b"x"), Some(config), socket, Arc::new(TokioRuntime))
            .expect("the endpoint opens")
    }

    async fn dial(&self, pair: &Pair, core: SocketAddr) -> (Endpoint, Connection) {
        let endpoint = Endpoint::client(SocketAddr::from(([127, 0, 0, 1], 0))).expect("the socket is bound");
        let config =
            transport::client(self.client(pair), Congestion::default()).expect("TLS has a cipher suite for QUIC");
        let connecting = endpoint.connect_with(config, core, "127.0.0.1").expect("the handshake begins");
        let connection = connecting.await.expect("the client's handshake completes first");
        (endpoint, connection)
    }

    /// Returns the certificate that the core currently presents.
    pub(super) async fn certificate_of(&self, pair: &Pair, core: SocketAddr) -> Vec<u8> {
        let (_endpoint, connection) = self.dial(pair, core).await;
        let shown = connection.peer_identity().expect("the core has an identity");
        shown
            .downcast::<Vec<rustls::pki_types::CertificateDer<'static>>>()
            .expect("the identity is a certificate chain")[0]
            .to_vec()
    }

    pub(super) async fn connect_raw(&self, pair: &Pair, core: SocketAddr, epoch: Epoch) -> RawEdge {
        let (endpoint, connection) = self.dial(pair, core).await;
        let (mut out, from) = connection.open_bi().await.expect("the stream opens");
        let hello = Hello { version: wire::VERSION, node: NODE, epoch, name: "stranger".into(), queries: None };
        out.write_all(&Message::Hello(hello).bytes(0)).await.expect("the write succeeds");
        let response =
            MessageReader::new(from, None).next().await.expect("the read succeeds").expect("the core responds").message;
        RawEdge { endpoint, connection, _out: out, response }
    }
}

impl RawEdge {
    fn refused(&self) -> Option<&Refused> {
        if let Message::Refused(refused) = &self.response { Some(refused) } else { None }
    }

    pub(super) async fn stream(&self, epoch: Epoch, next: u64) -> (SendStream, MessageReader<RecvStream>) {
        self.stream_with(Message::Begin(begin(epoch, next))).await
    }

    pub(super) async fn stream_of_packs(&self, epoch: Epoch, next: u64) -> (SendStream, MessageReader<RecvStream>) {
        self.stream_with(Message::Open(wire::Open { begin: begin(epoch, next), is_ahead: false })).await
    }

    async fn stream_with(&self, first: Message) -> (SendStream, MessageReader<RecvStream>) {
        let (mut out, from) = self.connection.open_bi().await.expect("the stream opens");
        out.write_all(&first.bytes(0)).await.expect("the write succeeds");
        (out, MessageReader::new(from, None))
    }
}

fn begin(epoch: Epoch, next: u64) -> Begin {
    Begin { signal: 0, epoch, first: next, next, last: next + 100 }
}

fn frame(seq: u64, hops: u8) -> Vec<u8> {
    let payload = b"letter";
    let frame_header = FrameMessage { seq, items: 1, raw_len: payload.len() as u32, codec: Codec::Raw, hops, done: 0 };
    [Message::Frame(frame_header).bytes(payload.len()), payload.to_vec()].concat()
}

/// Sends Welcome to an edge that a fake core has accepted. Keep the returned stream open.
pub(super) async fn welcome(edge: &Connection, raw_bytes_max: u32) -> SendStream {
    let (mut control, _hello) = edge.accept_bi().await.expect("the edge opens the control stream");
    let welcome =
        Welcome { version: wire::VERSION, node: NODE, raw_bytes_max, revision: wire::REVISION, ..Welcome::default() };
    control.write_all(&Message::Welcome(welcome).bytes(0)).await.expect("the write succeeds");
    control
}

/// Returns all messages that the core sends on a stream.
pub(super) async fn responses(mut inbox: MessageReader<RecvStream>) -> Vec<Message> {
    let mut all = Vec::new();
    while let Ok(Some(arrived)) = tokio::time::timeout(TIMEOUT, inbox.next()).await.expect("the stream ends") {
        all.push(arrived.message);
    }
    all
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_edge_without_a_valid_certificate_is_refused_with_the_reason() {
    let scenario = TestSetup::new();
    let revoked = scenario.authority.issue_revoked("lost", &["lost.example"]).expect("the certificate is issued");
    let (core, address, _listening) = scenario.core(0);
    let edge = scenario.edge("edge", address);
    // The edge's certificate files are replaced before it first reads them.
    let other = CertificateAuthority::new(&scenario.dir.path().join("others")).expect("the second CA is created");
    let unknown = other.issue("edge", &["edge.example"]).expect("the certificate is issued");
    let mine = scenario.dir.path().join("tls/edge");
    for file in ["pem", "key"] {
        std::fs::copy(unknown.cert.with_extension(file), mine.with_extension(file)).expect("the file is copied");
    }
    edge.offer(Signal::Logs, 1, body(1, 10)).await;
    let threads = edge.send();
    eventually_async("the edge reports the reason", TIMEOUT, || {
        edge.last_error(Signal::Logs).contains("rejected our certificate")
    })
    .await;
    let expired = scenario.authority.issue_expired("old", &["old.example"]).expect("the certificate is issued");
    let (_endpoint, connection) = scenario.dial(&expired, address).await;
    let why = connection.closed().await.to_string();
    assert!(why.contains("crypto") || why.contains("certificate"), "{why}");
    let (_endpoint, connection) = scenario.dial(&revoked, address).await;
    let why = connection.closed().await.to_string();
    assert!(why.to_lowercase().contains("revoked"), "{why}");
    eventually_async("the core counts all three", TIMEOUT, || core.refused("handshake") >= 3).await;
    assert!(core.frames(Signal::Logs).is_empty());
    assert_eq!(edge.ledger(Signal::Logs).waiting.records, 1, "the record stays in the backlog");
    edge.end(threads).await;
    core.end(Vec::new()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_has_one_certificate_name_and_one_connection() {
    let scenario = TestSetup::new();
    let (core, address, _listening) = scenario.core(0);
    let mine = scenario.pair("mine");
    let thief = scenario.pair("thief");
    let first = scenario.connect_raw(&mine, address, start(1)).await;
    assert!(matches!(first.response, Message::Welcome(_)));
    let stolen = scenario.connect_raw(&thief, address, start(2)).await;
    let refused = stolen.refused().expect("a certificate with another name is refused");
    assert!(refused.reason == Reason::Name && refused.why.contains("mine.example"), "{refused:?}");
    // A copy of the disk with the right name is refused while the original is connected. The error has both addresses.
    let copy = scenario.connect_raw(&mine, address, start(3)).await;
    let refused = copy.refused().expect("the node is already connected").clone();
    assert_eq!(refused.reason, Reason::InUse);
    for of in [&first, &copy] {
        let port = of.endpoint.local_addr().expect("the endpoint is bound").port().to_string();
        assert!(refused.why.contains(&port), "{port} in {}", refused.why);
    }
    assert!(first.connection.close_reason().is_none(), "the first connection is not disturbed");
    // A socket that cannot send cuts the connection off silently.
    let elsewhere = std::net::UdpSocket::bind("127.0.0.1:0").expect("the socket is bound");
    elsewhere.connect(elsewhere.local_addr().expect("the socket has an address")).expect("the socket is connected");
    shutdown(elsewhere.as_raw_fd(), Shutdown::Write).expect("the socket is shut down");
    first.endpoint.rebind(elsewhere).expect("the endpoint is rebound");
    let next = scenario.connect_raw(&mine, address, start(4)).await;
    assert!(matches!(next.response, Message::Welcome(_)), "{:?}", next.response);
    // The same process reconnects, and need not wait for its old connection to time out.
    let again = scenario.connect_raw(&mine, address, start(4)).await;
    assert!(matches!(again.response, Message::Welcome(_)));
    assert_eq!((core.refused("name"), core.refused("in_use")), (1, 1));
    assert_eq!(core.telemetry.edges().peers().len(), 1);
    core.end(Vec::new()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_skipped_sequence_number_ends_the_stream() {
    let scenario = TestSetup::new();
    let (core, address, _listening) = scenario.core(0);
    let foreign = scenario.connect_raw(&scenario.pair("mine"), address, start(1)).await;
    let (mut out, inbox) = foreign.stream(start(1), 7).await;
    out.write_all(&[frame(7, 0), frame(8, 0), frame(10, 0), frame(9, 0)].concat()).await.expect("the write succeeds");
    let reported = responses(inbox).await;
    assert!(matches!(reported.last(), Some(Message::Refused(Refused { reason: Reason::Order, .. }))), "{reported:?}");
    assert!(reported.contains(&Message::Durable(Ack { upto: 9 })), "{reported:?}");
    assert!(!reported.contains(&Message::Durable(Ack { upto: 10 })), "{reported:?}");
    // The edge resumes with a repeated frame, which is stored only once.
    let (mut out, inbox) = foreign.stream(start(1), 8).await;
    out.write_all(&[frame(8, 0), frame(9, 0), frame(10, HOPS_MAX)].concat()).await.expect("the write succeeds");
    let reported = responses(inbox).await;
    let unfit = Some(Reason::UnacceptableFrame);
    let last = reported.last().and_then(|m| if let Message::Refused(r) = m { Some((r.reason, r.at)) } else { None });
    assert_eq!(
        (last.map(|l| l.0), last.map(|l| l.1)),
        (unfit, Some(10)),
        "the frame exceeds the hop limit: {reported:?}"
    );
    assert_eq!(core.frames(Signal::Logs).len(), 3);
    // These bytes are not a message at all.
    let (mut out, inbox) = foreign.stream(start(1), 10).await;
    out.write_all(b"GET / HTTP/1.1\r\n\r\n").await.expect("the write succeeds");
    let reported = responses(inbox).await;
    assert!(matches!(reported[..], [Message::Refused(Refused { reason: Reason::Malformed, .. })]), "{reported:?}");
    assert_eq!((core.refused("order"), core.refused("unfit"), core.refused("malformed")), (1, 1, 1));
    core.end(Vec::new()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_acknowledgement_of_unsent_frames_is_rejected() {
    let scenario = TestSetup::new();
    let fake_core = scenario.fake("liar");
    let edge = scenario.edge("edge", fake_core.local_addr().expect("the endpoint is bound"));
    edge.offer(Signal::Logs, 3, body(1, 10)).await;
    let threads = edge.send();
    let false_acks = tokio::spawn(async move {
        while let Some(incoming) = fake_core.accept().await {
            let Ok(connection) = incoming.await else { continue };
            let _control = welcome(&connection, 0).await;
            let Ok((mut out, from)) = connection.accept_bi().await else { continue };
            let mut inbox = MessageReader::new(from, Some(Budget::new(1 << 20)));
            let _ = out.write_all(&Message::Ready(wire::Ready::default()).bytes(0)).await;
            while let Ok(Some(arrived)) = inbox.next().await {
                if let Message::Frame(frame_header) = arrived.message {
                    let _ = out.write_all(&Message::Durable(Ack { upto: frame_header.seq + 2 }).bytes(0)).await;
                }
            }
        }
    });
    eventually_async("the false acknowledgement is counted", TIMEOUT, || {
        edge.telemetry.edges().distrusted_by("edge/core") > 0
    })
    .await;
    let error = edge.last_error(Signal::Logs);
    assert!(error.contains("nothing is marked as delivered"), "{error}");
    assert_eq!((edge.ledger(Signal::Logs).waiting.records, edge.ledger(Signal::Logs).sent), (3, 0));
    edge.end(threads).await;
    false_acks.abort();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn frames_that_no_core_can_accept_are_quarantined_and_block_nothing() {
    let scenario = TestSetup::new();
    let (core, address, _listening) = scenario.core_with(0, 1 << 20, |_| {});
    let edge = scenario.edge("edge", address);
    edge.offer(Signal::Logs, 1, body(1, 10)).await;
    let far = Relayed {
        done: &[],
        node: NODE,
        epoch: start(1),
        seq: 1,
        items: 2,
        codec: Codec::Raw,
        raw_len: 6,
        hops: HOPS_MAX,
        payload: b"letter",
        is_ahead: false,
    };
    edge.storage.intake.relay(Signal::Logs, Source::Edge, &far).expect("the frame is accepted");
    // This frame exceeds the core's whole memory budget, even when it is compressed.
    let noise = (0..1u32 << 18).flat_map(|i| xxhash_rust::xxh3::xxh3_64(&i.to_le_bytes()).to_le_bytes());
    edge.offer(Signal::Logs, 4, noise.collect()).await;
    edge.offer(Signal::Logs, 8, body(1, 10)).await;
    let threads = edge.send();
    eventually_async("the backlog is empty", TIMEOUT, || edge.ledger(Signal::Logs).waiting.records == 0).await;
    let ledger = edge.ledger(Signal::Logs);
    let aside: Vec<(&str, u64)> = ledger.quarantined.iter().map(|(why, loss)| (why.as_str(), loss.records)).collect();
    assert_eq!((ledger.sent, aside), (9, vec![("hops", 2), ("unfit", 4)]));
    let items: Vec<u32> = core.frames(Signal::Logs).iter().map(|f| f.items).collect();
    assert_eq!(items, [1, 8]);
    edge.end(threads).await;
    core.end(Vec::new()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn there_is_no_early_data_to_replay() {
    let scenario = TestSetup::new();
    let (core, address, _listening) = scenario.core(0);
    let mut tls = scenario.client(&scenario.pair("mine"));
    tls.enable_early_data = true;
    let config = transport::client(tls, Congestion::default()).expect("TLS has a cipher suite for QUIC");
    let endpoint = Endpoint::client(SocketAddr::from(([127, 0, 0, 1], 0))).expect("the socket is bound");
    for round in 0..3 {
        let connecting = endpoint.connect_with(config.clone(), address, "127.0.0.1").expect("the handshake begins");
        let connecting = connecting.into_0rtt().map(|_| ()).expect_err(&format!("early data in round {round}"));
        let connection = connecting.await.expect("the connection is accepted");
        let (mut out, from) = connection.open_bi().await.expect("the stream opens");
        let hello = Hello { version: wire::VERSION, node: NODE, epoch: start(1), name: "early".into(), queries: None };
        out.write_all(&Message::Hello(hello).bytes(0)).await.expect("the write succeeds");
        // The ticket for the next connection arrives no later than Welcome.
        assert!(matches!(MessageReader::new(from, None).next().await, Ok(Some(_))));
    }
    core.end(Vec::new()).await;
}
