//! Transfers a leaving gateway's undelivered records to another member.
//!
//! [`store::hand_over`] decides what is sent. The successor authenticates, and reports its destinations and the frames
//! that it already has. Its side is in `receive/`, and `leave/` chooses it. One connection carries all signals of a
//! shard.
//!
//! The successor *offers* its destinations, and the [`Agreement`] says which of our backlogs they take.
//!
//! The successor discards a frame that it already has under the sender's node ID. So the ID of a connection is derived
//! from the backlogs that the agreement leaves behind. But the offers only come over a connection. The first attempt
//! therefore assumes that the successor takes everything, and is repeated under the right ID if that was wrong.

use super::message_reader::{MessageReader, ReadFailure, ReceivedMessage};
use crate::cluster_auth::{self, ANY_NAME, ClusterAuth, MemberKey, PeerMismatch, Role};
use crate::transport;
use crate::wire::{
    Ack, Begin, Cause, Frame as FrameMessage, Gap, HAND_OVER_ALPN, Hello, Message, PendingDestination, QUARANTINE,
    Refused, UndeliveredRest, VERSION,
};
use ::cluster::HandOverOutcome;
use config::Congestion;
use futures_util::future::{join_all, try_join_all};
use model::signal::Signal;
use net::client_tls::ClientTlsError;
use quinn::crypto::rustls::NoInitialCipherSuite;
use quinn::{Connection, Endpoint, RecvStream, SendStream, VarInt};
use std::cell::RefCell;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use store::hand_over::{Agreement, Offer, Outgoing};
use store::{Releases, Store};
use tokio::sync::Notify;
use tokio::time::timeout;
use wal::{DESTINATIONS_MAX, HandOverItem, NodeId, ReadError};

/// The timeout for a member to accept the connection.
const WELCOME_MAX: Duration = Duration::from_secs(3);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// The first connection finds out the offers. More than two are needed only if the successor reloads meanwhile.
const AGREEMENT_ATTEMPTS: usize = 3;
const CLOSED: VarInt = VarInt::from_u32(0);

/// Why a member cannot become the successor.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    #[error(transparent)]
    Tls(#[from] ClientTlsError),
    #[error(transparent)]
    CipherSuite(#[from] NoInitialCipherSuite),
    #[error(transparent)]
    Socket(#[from] std::io::Error),
    #[error(transparent)]
    Connect(#[from] quinn::ConnectError),
    #[error(transparent)]
    Connection(#[from] quinn::ConnectionError),
    #[error(transparent)]
    Write(#[from] quinn::WriteError),
    #[error(transparent)]
    Read(#[from] ReadFailure),
    #[error("no response within {} s", WELCOME_MAX.as_secs())]
    TimedOut,
    #[error("the TLS session exports no keying material")]
    NoKeyingMaterial,
    #[error("the peer refused the connection: {why}")]
    Refused { why: String },
    #[error("the peer did not send Welcome")]
    NoWelcome,
    #[error("the peer did not send a key proof")]
    NoKeyProof,
    #[error(transparent)]
    Mismatch(#[from] PeerMismatch),
    #[error("the peer did not report its stored positions")]
    NoPositions,
    #[error("the peer did not report its destinations")]
    NoOffers,
    #[error("the destinations of the peer keep changing")]
    OffersChanged,
    #[error("the peer closed the connection")]
    Closed,
}

/// An authenticated member that is ready to take over.
pub struct SuccessorConnection {
    shards: Vec<ShardConnection>,
    agreement: Agreement,
    /// The successor's node name.
    pub name: String,
}

pub(super) struct ShardConnection {
    endpoint: Endpoint,
    pub(super) connection: Connection,
    control: SendStream,
    /// This stream is kept open, because closing it would end the connection.
    _responses: MessageReader<RecvStream>,
    /// For each signal and then the quarantine, the number below which the successor has all frames of our WAL.
    held: [u64; Signal::ALL.len() + 1],
    successor: String,
    pub(super) offers: Vec<Offer>,
}

impl SuccessorConnection {
    pub async fn connect(
        at: SocketAddr,
        cluster_auth: &ClusterAuth,
        releases: &Arc<Releases>,
        name: &str,
    ) -> Result<SuccessorConnection, HandshakeError> {
        let store = releases.store();
        let own_node = store.directory().node();
        let mut assumed = Agreement::default();
        for _ in 0..AGREEMENT_ATTEMPTS {
            let handshakes = (0..store.shard_count()).map(|shard| {
                let node = assumed.sender(own_node.of_shard(shard));
                ShardConnection::connect(at, cluster_auth, store, node, name)
            });
            let shards = try_join_all(handshakes).await?;

            let actual = Agreement::new(store, &shards[0].offers);
            let has_right_id = actual.sender(own_node) == assumed.sender(own_node);
            let connection =
                SuccessorConnection { name: shards[0].successor.clone(), shards, agreement: actual.clone() };
            if has_right_id {
                actual.settle_samplers(releases);
                return Ok(connection);
            }
            // Close without a report of what remains, and reconnect.
            connection.finish(None).await;
            assumed = actual;
        }
        Err(HandshakeError::OffersChanged)
    }

    /// Marks the frames that the successor already has as delivered, and returns their number of records. It must be
    /// called before any of them is sent elsewhere.
    pub fn apply_known(&self, releases: &Arc<Releases>, scope: HandOverScope) -> Result<u64, ReadError> {
        let mut records = 0;
        for (mut outgoing, shard) in self.outgoing(releases, scope) {
            let held = shard.held[usize::from(number_of(&outgoing))];
            records += outgoing.skip_to(held)?;
        }
        Ok(records)
    }

    /// Hands over the backlog of each WAL. It is cancel safe, because acknowledged frames are marked as delivered.
    /// Returns the outcome and, if data remains, the reason.
    pub async fn transfer(&self, releases: &Arc<Releases>, scope: HandOverScope) -> (HandOverOutcome, String) {
        let transfer = async |(outgoing, to): (Outgoing<'_>, &ShardConnection)| {
            let name = outgoing.name().to_owned();
            let result = transfer_wal(outgoing, &to.connection).await;
            result.map_err(|error| TransferError { text: format!("{name}: {}", error.text), ..error })
        };
        let results = join_all(self.outgoing(releases, scope).into_iter().map(transfer)).await;
        let mut errors: Vec<TransferError> = results.into_iter().filter_map(Result::err).collect();
        for id in self.agreement.left_behind(releases.store()) {
            errors.push(refused(format!("it has no destination {id}, or none for all its signals")));
        }

        let outcome = match &errors[..] {
            [] => HandOverOutcome::All,
            errors if errors.iter().any(|error| error.broken) => HandOverOutcome::Broken,
            _ => HandOverOutcome::Refused,
        };
        (outcome, errors.into_iter().map(|error| error.text).collect::<Vec<_>>().join("; "))
    }

    /// Reports the backlog that remains on this volume, and closes the connections.
    pub async fn finish(self, mut remains: Option<UndeliveredRest>) {
        // Only the first shard sends the report.
        join_all(self.shards.into_iter().map(|shard| shard.finish(remains.take()))).await;
    }

    /// Returns each WAL with its connection.
    fn outgoing<'a>(&self, releases: &'a Arc<Releases>, scope: HandOverScope) -> Vec<(Outgoing<'a>, &ShardConnection)> {
        let mut wals = Vec::new();
        for log in releases.store().logs() {
            let outgoing = Outgoing::of_signal(releases, log, &self.agreement);
            if let Some(shard) = self.shards.get(log.shard) {
                wals.push((outgoing, shard));
            }
        }
        if scope == HandOverScope::Quarantine {
            wals.push((Outgoing::of_quarantine(releases.store()), &self.shards[0]));
        }
        wals
    }
}

/// Returns the number by which the protocol names a WAL.
fn number_of(outgoing: &Outgoing<'_>) -> u8 {
    outgoing.signal().map_or(QUARANTINE, |signal| signal as u8)
}

impl ShardConnection {
    pub(super) async fn connect(
        at: SocketAddr,
        cluster_auth: &ClusterAuth,
        store: &Store,
        node: NodeId,
        name: &str,
    ) -> Result<ShardConnection, HandshakeError> {
        let with_key = |key| async move {
            let config = transport::client(cluster_auth::client(HAND_OVER_ALPN)?, Congestion::default())?;
            let endpoint = transport::outgoing(at)?;
            let connection = endpoint.connect_with(config, at, ANY_NAME)?;
            let connection = connection.await?;
            ShardConnection::introduce(endpoint, connection, cluster_auth, &key, store, node, name).await
        };
        let handshake = cluster_auth.try_keys(with_key, |error| matches!(error, HandshakeError::Refused { .. }));
        timeout(WELCOME_MAX, handshake).await.map_err(|_| HandshakeError::TimedOut)?
    }

    /// Exchanges proofs of the cluster key, and reads the positions and offers of the successor.
    async fn introduce(
        endpoint: Endpoint,
        connection: Connection,
        cluster_auth: &ClusterAuth,
        key: &MemberKey,
        store: &Store,
        node: NodeId,
        name: &str,
    ) -> Result<ShardConnection, HandshakeError> {
        let (mut control, from) = connection.open_bi().await?;
        let key_proof = cluster_auth.prove_key(key, &connection, node).ok_or(HandshakeError::NoKeyingMaterial)?;
        let hello =
            Hello { version: VERSION, node, epoch: store.directory().epoch(), name: name.to_owned(), queries: None };
        let greeting = [Message::Hello(hello).bytes(0), Message::KeyProof(key_proof).bytes(0)].concat();
        control.write_all(&greeting).await?;

        let mut responses = MessageReader::new(from, None);
        let welcome = match next(&mut responses).await? {
            Message::Welcome(welcome) => welcome,
            Message::Refused(refused) => return Err(HandshakeError::Refused { why: refused.why }),
            _ => return Err(HandshakeError::NoWelcome),
        };
        let Message::KeyProof(theirs) = next(&mut responses).await? else {
            return Err(HandshakeError::NoKeyProof);
        };
        cluster_auth.verify_peer(&connection, Role::Successor, node, &theirs)?;

        let held = read_positions(&mut responses).await?;
        let offers = read_offers(&mut responses, welcome.offers).await?;
        Ok(ShardConnection {
            offers,
            endpoint,
            connection,
            control,
            _responses: responses,
            held,
            successor: welcome.name,
        })
    }

    pub(super) async fn finish(mut self, remains: Option<UndeliveredRest>) {
        let reported = async {
            if let Some(remains) = remains {
                let _ = self.control.write_all(&Message::Remains(remains).bytes(0)).await;
            }
            drop(self.control.finish());
            // The successor closes after reading the report. If we closed first, it might never read it.
            self.connection.closed().await;
        };
        let _ = timeout(CLOSE_TIMEOUT, reported).await;
        self.connection.close(CLOSED, b"");
        let _ = timeout(CLOSE_TIMEOUT, self.endpoint.wait_idle()).await;
    }
}

/// Reads how far the successor already has each of our WALs.
async fn read_positions(
    responses: &mut MessageReader<RecvStream>,
) -> Result<[u64; Signal::ALL.len() + 1], HandshakeError> {
    let mut held = [0; Signal::ALL.len() + 1];
    for _ in 0..held.len() {
        let Message::Held(reported) = next(responses).await? else {
            return Err(HandshakeError::NoPositions);
        };
        if let Some(held) = held.get_mut(usize::from(reported.signal)) {
            *held = reported.upto;
        }
    }
    Ok(held)
}

async fn read_offers(responses: &mut MessageReader<RecvStream>, count: u16) -> Result<Vec<Offer>, HandshakeError> {
    let mut offers = Vec::new();
    for _ in 0..count {
        let Message::Offer(offer) = next(responses).await? else { return Err(HandshakeError::NoOffers) };
        offers.push(offer);
    }
    Ok(offers)
}

async fn next(inbox: &mut MessageReader<RecvStream>) -> Result<Message, HandshakeError> {
    let arrived = inbox.next().await?;
    arrived.map(|arrived| arrived.message).ok_or(HandshakeError::Closed)
}

/// The reason why a WAL was not handed over completely.
struct TransferError {
    /// The successor may have stored more than it has acknowledged.
    broken: bool,
    text: String,
}

fn broken(text: impl ToString) -> TransferError {
    TransferError { broken: true, text: text.to_string() }
}

fn refused(text: impl ToString) -> TransferError {
    TransferError { broken: false, text: text.to_string() }
}

/// How much a member hands over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandOverScope {
    /// Only the destinations' backlog. The quarantine stays on the persistent disk.
    Waiting,
    /// The backlog and the quarantine.
    Quarantine,
}

/// State shared by the writing and the reading half of one stream.
struct HandOverStream<'a> {
    outgoing: RefCell<Outgoing<'a>>,
    /// Signals a new acknowledgement.
    acked: Notify,
}

/// Transfers the whole backlog of a WAL, with one stream for each epoch as in the edge protocol.
async fn transfer_wal(outgoing: Outgoing<'_>, connection: &Connection) -> Result<(), TransferError> {
    let signal = number_of(&outgoing);
    let destinations: Vec<String> = outgoing.destinations().iter().map(ToString::to_string).collect();
    if destinations.len() > DESTINATIONS_MAX {
        return Err(refused(format!(
            "the WAL has {} destinations, but at most {DESTINATIONS_MAX} can be handed over",
            destinations.len()
        )));
    }

    let in_flight = HandOverStream { outgoing: RefCell::new(outgoing), acked: Notify::new() };
    loop {
        let range = in_flight.outgoing.borrow_mut().open().map_err(refused)?;
        let Some(wal::EpochRange { epoch, first, next, last }) = range else { return Ok(()) };
        let (out, from) = connection.open_bi().await.map_err(broken)?;
        let opening = opening_messages(Begin { signal, epoch, first, next, last }, &destinations);

        let (written, read_result) =
            tokio::join!(in_flight.write(out, opening), in_flight.read(MessageReader::new(from, None)));
        // The peer's reason is more useful than the stream's error.
        read_result.and(written)?;
        if !in_flight.outgoing.borrow().is_acknowledged() {
            return Err(broken("the stream ended before all frames were acknowledged"));
        }
    }
}

/// Encodes the start of a stream: `begin`, and the destinations for which its frames may be waiting.
fn opening_messages(begin: Begin, destinations: &[String]) -> Vec<u8> {
    let mut opening = Message::Begin(begin).bytes(0);
    for (index, id) in destinations.iter().enumerate() {
        let last = index + 1 == destinations.len();
        opening.extend(Message::Waiting(PendingDestination { id: id.clone(), last }).bytes(0));
    }
    opening
}

impl HandOverStream<'_> {
    async fn write(&self, mut out: SendStream, opening: Vec<u8>) -> Result<(), TransferError> {
        let gone = |e: quinn::WriteError| broken(format!("the connection was lost: {e}"));
        out.write_all(&opening).await.map_err(gone)?;
        loop {
            let load = self.outgoing.borrow_mut().next_item().map_err(refused)?;
            match load {
                HandOverItem::Gap { from, to, damaged } => {
                    let cause = if damaged > 0 { Cause::Damaged } else { Cause::Delivered };
                    let gap = Message::Gap(Gap { from, to, records: damaged, cause });
                    out.write_all(&gap.bytes(0)).await.map_err(gone)?;
                }
                HandOverItem::Frame { frame, done } => {
                    let wal::Frame { seq, items, raw_len, codec, hops, payload, .. } = frame;
                    let frame_header = Message::Frame(FrameMessage { seq, items, raw_len, codec, hops, done });
                    out.write_all(&frame_header.bytes(payload.len())).await.map_err(gone)?;
                    out.write_chunk(payload).await.map_err(gone)?;
                }
                // The successor either acknowledges or stops the stream.
                HandOverItem::Wait => tokio::select! {
                    () = self.acked.notified() => {}
                    _ = out.stopped() => return Err(broken("the peer stopped the stream")),
                },
                HandOverItem::End => {
                    let _ = out.finish();
                    return Ok(());
                }
            }
        }
    }

    /// Applies acknowledgements until the peer finishes the stream.
    async fn read(&self, mut inbox: MessageReader<RecvStream>) -> Result<(), TransferError> {
        loop {
            match inbox.next().await {
                Ok(Some(ReceivedMessage { message: Message::Durable(Ack { upto }), .. })) => {
                    self.outgoing.borrow_mut().ack(upto).map_err(broken)?;
                    self.acked.notify_one();
                }
                Ok(Some(ReceivedMessage { message: Message::Refused(Refused { why, .. }), .. })) => {
                    return Err(refused(why));
                }
                Ok(Some(_)) => return Err(broken("the peer sent an unexpected message")),
                Ok(None) => return Ok(()),
                Err(fault) => return Err(broken(fault)),
            }
        }
    }
}
