//! Transfers a leaving gateway's undelivered records to another member.
//!
//! [`wal::HandOverReader`] reads the frames and tracks acknowledgements. The successor authenticates and reports what it already has; its side is
//! in `receive/`, and `leave/` chooses it. One connection carries all signals of a shard.

use super::cluster_auth::{self, ANY_NAME, ClusterAuth, HandOverRole};
use super::message_reader::{MessageReader, ReceivedMessage};
use super::transport;
use super::wire::{
    Ack, Begin, Cause, Frame as FrameMessage, Gap, Hello, Message, PendingDestination, QUARANTINE, Refused,
    UndeliveredRest, VERSION,
};
use ::cluster::HandOverOutcome;
use config::Congestion;
use futures_util::future::{join_all, try_join_all};
use model::signal::Signal;
use quinn::{Connection, Endpoint, RecvStream, SendStream, VarInt};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use store::reader::cursor_tracker::{Counts, CursorStep};
use store::{SignalLog, Store, VIEW};
use tokio::sync::Notify;
use tokio::time::timeout;
use wal::{CursorAdvance, DESTINATIONS_MAX, DestinationId, HandOverItem, HandOverReader, Log, NodeId};

/// Timeout for a member to accept the connection.
const WELCOME_MAX: Duration = Duration::from_secs(3);
/// Timeout for closing the connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Rule under which frames are done that a destination with `intake: false` never had to take.
const INTAKE_OFF: &str = "intake_off";
const CLOSED: VarInt = VarInt::from_u32(0);

/// An authenticated member that is ready to take over.
pub struct SuccessorConnection {
    shards: Vec<ShardConnection>,
    /// Its node name.
    pub name: String,
}

struct ShardConnection {
    shard: usize,
    endpoint: Endpoint,
    connection: Connection,
    control: SendStream,
    /// Kept open: closing it would end the connection.
    _answers: MessageReader<RecvStream>,
    /// By signal: everything of our log below this number is there.
    held: [u64; Signal::ALL.len() + 1],
    successor: String,
}

/// The node id under which a successor stores our frames. It differs from our own id, which a `send.edge` to the same member may use, and whose
/// numbers prove nothing about other destinations.
fn hand_over_id(node: NodeId) -> NodeId {
    NodeId(xxhash_rust::xxh3::xxh3_128(&[&node.0[..], b" hands over"].concat()).to_le_bytes())
}

impl SuccessorConnection {
    /// Errors: a message with the reason.
    pub async fn connect(
        at: SocketAddr,
        cluster_auth: &ClusterAuth,
        store: &Store,
        name: &str,
    ) -> Result<SuccessorConnection, String> {
        let connect = |shard| ShardConnection::connect(at, cluster_auth, (store, shard), name);
        let shards = try_join_all((0..store.shard_count()).map(connect)).await?;
        Ok(SuccessorConnection { name: shards[0].successor.clone(), shards })
    }

    /// Marks what the successor already has as delivered. Call it before anything of it is sent elsewhere. Gives the records. Errors: a sentence.
    pub fn apply_known(&self, store: &Store, what: HandOverScope) -> Result<u64, String> {
        let apply = |(source, to): (LogSource<'_>, &ShardConnection)| {
            source.advance_cursors(source.transfer().skip_to(to.held[usize::from(source.number())]))
        };
        self.log_sources(store, what).into_iter().map(apply).sum()
    }

    /// Hands over the backlog, each WAL separately. Safe to cancel: acknowledged frames are marked as delivered. Returns the outcome and, if data
    /// remains, the reason.
    pub async fn transfer(&self, store: &Store, what: HandOverScope) -> (HandOverOutcome, String) {
        let log_sources = self.log_sources(store, what);
        let results = join_all(log_sources.iter().map(|(log_source, to)| clear(log_source, &to.connection))).await;
        let (mut gave, mut why) = (HandOverOutcome::All, Vec::new());
        for ((log_source, _), result) in log_sources.iter().zip(results) {
            let Err(End { broken, text }) = result else { continue };
            why.push(format!("{}: {text}", log_source.log().name()));
            gave = if broken || gave == HandOverOutcome::Broken {
                HandOverOutcome::Broken
            } else {
                HandOverOutcome::Refused
            };
        }
        (gave, why.join("; "))
    }

    /// Reports what stays on this volume, and closes.
    pub async fn finish(self, mut remains: Option<UndeliveredRest>) {
        join_all(self.shards.into_iter().map(|shard| shard.finish(remains.take()))).await;
    }

    /// Each WAL with its connection.
    fn log_sources<'a>(&self, store: &'a Store, what: HandOverScope) -> Vec<(LogSource<'a>, &ShardConnection)> {
        let of_shard = |to: &'_ ShardConnection| {
            let (shard, quarantine) = (to.shard, LogSource::Quarantine(store.quarantine().log()));
            let quarantine = (what == HandOverScope::Quarantine && shard == 0).then_some(quarantine);
            store.logs().filter(move |log| log.shard == shard).map(LogSource::Of).chain(quarantine)
        };
        self.shards.iter().flat_map(|to| of_shard(to).map(move |source| (source, to))).collect()
    }
}

impl ShardConnection {
    async fn connect(
        at: SocketAddr,
        cluster_auth: &ClusterAuth,
        (store, shard): (&Store, usize),
        name: &str,
    ) -> Result<ShardConnection, String> {
        let local = match at {
            SocketAddr::V4(_) => SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)),
            SocketAddr::V6(_) => SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0)),
        };
        let config = transport::client(cluster_auth::client()?, Congestion::default()).map_err(|e| e.to_string())?;
        let socket = transport::socket(local).map_err(|e| e.to_string())?;
        let runtime = Arc::new(quinn::TokioRuntime);
        let endpoint =
            Endpoint::new(quinn::EndpointConfig::default(), None, socket, runtime).map_err(|e| e.to_string())?;
        let meeting = async {
            let connection = endpoint.connect_with(config, at, ANY_NAME).map_err(|e| e.to_string())?;
            let connection = connection.await.map_err(|e| e.to_string())?;
            ShardConnection::introduce(endpoint, connection, cluster_auth, (store, shard), name).await
        };
        let late = |_| format!("no answer within {} s", WELCOME_MAX.as_secs());
        timeout(WELCOME_MAX, meeting).await.map_err(late)?
    }

    async fn introduce(
        endpoint: Endpoint,
        connection: Connection,
        cluster_auth: &ClusterAuth,
        (store, shard): (&Store, usize),
        name: &str,
    ) -> Result<ShardConnection, String> {
        let node = hand_over_id(store.folder().node().of_shard(shard));
        let (mut control, from) = connection.open_bi().await.map_err(|e| e.to_string())?;
        let key_proof =
            cluster_auth.prove_key(&connection, HandOverRole::LeavingNode, node).ok_or("the session gives no proof")?;
        let hello = Hello { version: VERSION, node, epoch: store.folder().epoch(), name: name.to_owned() };
        let reported = [Message::Hello(hello).bytes(0), Message::KeyProof(key_proof).bytes(0)].concat();
        control.write_all(&reported).await.map_err(|e| e.to_string())?;
        let mut answers = MessageReader::new(from, None);
        let welcome = match next(&mut answers).await? {
            Message::Welcome(welcome) => welcome,
            Message::Refused(refused) => return Err(format!("it refuses: {}", refused.why)),
            _ => return Err("it did not send Welcome".to_owned()),
        };
        let Message::KeyProof(theirs) = next(&mut answers).await? else { return Err("it gave no proof".to_owned()) };
        cluster_auth
            .verify_peer(&connection, (HandOverRole::Successor, node), &theirs)
            .map_err(|(_, why)| why.to_owned())?;
        let mut held = [0; Signal::ALL.len() + 1];
        for _ in 0..held.len() {
            let Message::Held(reported) = next(&mut answers).await? else {
                return Err("it did not report what it has".into());
            };
            if let Some(held) = held.get_mut(usize::from(reported.signal)) {
                *held = reported.upto;
            }
        }
        Ok(ShardConnection { shard, endpoint, connection, control, _answers: answers, held, successor: welcome.name })
    }

    async fn finish(mut self, remains: Option<UndeliveredRest>) {
        let reported = async {
            if let Some(remains) = remains {
                let _ = self.control.write_all(&Message::Remains(remains).bytes(0)).await;
            }
            drop(self.control.finish());
            // The successor closes after reading that; if we closed first, it might never read it.
            self.connection.closed().await;
        };
        let _ = timeout(CLOSE_TIMEOUT, reported).await;
        self.connection.close(CLOSED, b"");
        let _ = timeout(CLOSE_TIMEOUT, self.endpoint.wait_idle()).await;
    }
}

async fn next(inbox: &mut MessageReader<RecvStream>) -> Result<Message, String> {
    let arrived = inbox.next().await.map_err(|fault| fault.to_string())?;
    arrived.map(|arrived| arrived.message).ok_or_else(|| "it closed the connection".to_owned())
}

/// Why not all was handed over.
struct End {
    /// The other side may have more than it could acknowledge.
    broken: bool,
    text: String,
}

fn broken(text: impl ToString) -> End {
    End { broken: true, text: text.to_string() }
}

fn refused(text: impl ToString) -> End {
    End { broken: false, text: text.to_string() }
}

/// How much a member hands over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandOverScope {
    /// The destinations' backlog. The rest stays on the persistent disk.
    Waiting,
    /// The backlog and the quarantine.
    Quarantine,
}

/// A WAL that is being handed over.
enum LogSource<'a> {
    Of(&'a SignalLog),
    Quarantine(&'a Log),
}

impl LogSource<'_> {
    fn log(&self) -> &Log {
        match self {
            LogSource::Of(of) => &of.log,
            LogSource::Quarantine(log) => log,
        }
    }

    fn number(&self) -> u8 {
        match self {
            LogSource::Of(of) => of.signal as u8,
            LogSource::Quarantine(_) => QUARANTINE,
        }
    }

    fn transfer(&self) -> HandOverReader {
        // The local view is not handed over.
        HandOverReader::of(self.log(), |id| id.kind() != VIEW.0)
    }

    /// Moves cursors and their ledgers. Returns the records of the destination that was furthest behind.
    fn advance_cursors<E: ToString>(&self, advances: Result<Vec<CursorAdvance>, E>) -> Result<u64, String> {
        let mut got = BTreeMap::<DestinationId, u64>::new();
        for CursorAdvance { id, upto, items, sent, bytes, damaged, excluded } in advances.map_err(|e| e.to_string())? {
            *got.entry(id.clone()).or_default() += items;
            let ledger = if let LogSource::Of(of) = self { of.ledger(&id) } else { None };
            let Some(ledger) = ledger else {
                self.log().advance(&id, upto, items, upto);
                continue;
            };
            let mut counts = Counts { sent, ..Counts::sent(bytes) };
            counts += Counts::damaged(damaged);
            counts += Counts::dropped(INTAKE_OFF, excluded);
            ledger.pass(self.log(), &CursorStep { seq: upto, sent_upto: upto, items, counts, ahead: 0 });
        }
        Ok(got.into_values().max().unwrap_or_default())
    }
}

/// State shared by the writing and the reading half of one stream.
struct HandOverStream<'a> {
    log_source: &'a LogSource<'a>,
    transfer: RefCell<HandOverReader>,
    /// Something was acknowledged.
    acked: Notify,
}

/// Until nothing waits: a stream for the frames of each start, as on the edge protocol.
async fn clear(log_source: &LogSource<'_>, connection: &Connection) -> Result<(), End> {
    let transfer = log_source.transfer();
    let waiting: Vec<String> = transfer.destinations().map(ToString::to_string).collect();
    if waiting.len() > DESTINATIONS_MAX {
        return Err(refused(format!(
            "it has {} destinations, and {DESTINATIONS_MAX} can be handed over",
            waiting.len()
        )));
    }
    let in_flight = HandOverStream { log_source, transfer: RefCell::new(transfer), acked: Notify::new() };
    loop {
        let opening = in_flight.transfer.borrow_mut().open().map_err(refused)?;
        let Some(wal::EpochRange { epoch, first, next, last }) = opening else { return Ok(()) };
        let (out, from) = connection.open_bi().await.map_err(broken)?;
        let mut reported = Message::Begin(Begin { signal: log_source.number(), epoch, first, next, last }).bytes(0);
        for (at, id) in waiting.iter().enumerate() {
            let last = at + 1 == waiting.len();
            reported.extend(Message::Waiting(PendingDestination { id: id.clone(), last }).bytes(0));
        }
        let (written, answered) =
            tokio::join!(in_flight.write(out, reported), in_flight.read(MessageReader::new(from, None)));
        // The peer's reason is more useful than the stream's error.
        answered.and(written)?;
        if in_flight.transfer.borrow().unacked_count() > 0 {
            return Err(broken("it ended before all was confirmed"));
        }
    }
}

impl HandOverStream<'_> {
    async fn write(&self, mut out: SendStream, opening: Vec<u8>) -> Result<(), End> {
        let gone = |e: quinn::WriteError| broken(format!("the connection is over: {e}"));
        out.write_all(&opening).await.map_err(gone)?;
        loop {
            let load = self.transfer.borrow_mut().next_item().map_err(refused)?;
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
                // If the successor is gone, the stream reports it; otherwise it acknowledges.
                HandOverItem::Wait => tokio::select! {
                    () = self.acked.notified() => {}
                    _ = out.stopped() => return Err(broken("it takes no more")),
                },
                HandOverItem::End => {
                    let _ = out.finish();
                    return Ok(());
                }
            }
        }
    }

    /// Until the peer has finished a stream.
    async fn read(&self, mut inbox: MessageReader<RecvStream>) -> Result<(), End> {
        loop {
            match inbox.next().await {
                Ok(Some(ReceivedMessage { message: Message::Durable(Ack { upto }), .. })) => {
                    let advances = self.transfer.borrow_mut().ack(upto);
                    self.log_source.advance_cursors(advances).map_err(broken)?;
                    self.acked.notify_one();
                }
                Ok(Some(ReceivedMessage { message: Message::Refused(Refused { why, .. }), .. })) => {
                    return Err(refused(why));
                }
                Ok(Some(_)) => return Err(broken("it sent an unexpected message")),
                Ok(None) => return Ok(()),
                Err(fault) => return Err(broken(fault)),
            }
        }
    }
}
