//! The cores to which `send.edge` sends. They follow `docs/wire.md`, and fail as the scenario says.
//!
//! Limitation: they accept no packs.

use crate::backend::{Network, TIMEOUT};
use crate::records::find_markers;
use crate::scenario::Behaviour;
use crate::settings::Destination;
use bytes::{Buf, Bytes};
use futures_util::StreamExt;
use futures_util::future::LocalBoxFuture;
use net::http::SetupError;
use peers::edge::send::link::{ConnectFailure, Connected, Connector, Ends, Link, Stream, Transport, WriteChunks};
use peers::wire::{Ack, Begin, Frame, HEAD_BYTES, Message, MessageHeader, Ready, Reason, Refused, VERSION, Welcome};
use quinn::{PathStats, WriteError, Written};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, WriteHalf};
use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use wal::NodeId;

/// The window of a stream is smaller than some frames, so that they are written in parts.
const WINDOW_BYTES: usize = 4 << 10;

impl Transport for Network {
    fn connector(&self, ends: Ends) -> Result<Box<dyn Connector>, SetupError> {
        let backend = Destination::backend_of(ends.id.as_str()).unwrap();
        Ok(Box::new(Core { network: self.clone(), backend, ends }))
    }
}

/// A core, as one shard of one process reaches it.
struct Core {
    network: Network,
    backend: usize,
    ends: Ends,
}

enum Reaction {
    Acknowledge { upto: u64 },
    Refuse(Reason, Duration),
    Disconnect,
}

impl Connector for Core {
    fn connect(&mut self) -> LocalBoxFuture<'_, Result<Connected<'_>, ConnectFailure>> {
        let this = &*self;
        Box::pin(async move {
            if this.ends.to.endpoint.contains("wrong") || this.behaviour() == Some(Behaviour::Unreachable) {
                return Err("no response".to_owned().into());
            }

            let (streams, opened) = mpsc::unbounded_channel();
            let closed = CancellationToken::new();
            let core = Welcome {
                version: VERSION,
                node: NodeId([this.backend as u8; 16]),
                name: "core".into(),
                ..Welcome::default()
            };
            let control = Box::pin(this.serve(opened, closed.clone()));
            Ok(Connected { core, link: Box::new(Pipes { streams, closed }), is_tunnel: false, control })
        })
    }
}

impl Core {
    fn behaviour(&self) -> Option<Behaviour> {
        self.network.oracle.lock().behaviour(self.backend, "")
    }

    async fn serve(&self, mut opened: mpsc::UnboundedReceiver<DuplexStream>, closed: CancellationToken) {
        let streams = futures_util::stream::poll_fn(|context| opened.poll_recv(context));
        let receiving = streams.for_each_concurrent(None, async |stream| {
            self.receive(stream, &closed).await;
        });
        closed.run_until_cancelled(receiving).await;
    }

    async fn receive(&self, mut stream: DuplexStream, closed: &CancellationToken) -> Option<()> {
        let begin = accept(&mut stream).await?;
        let mut next = begin.next;
        loop {
            let at = next;
            let reaction = match read(&mut stream).await? {
                (Message::Gap(gap), _) if gap.from == at => {
                    next = gap.to;
                    Reaction::Acknowledge { upto: next }
                }
                (Message::Frame(frame), payload) if frame.seq == at => {
                    next += 1;
                    self.receive_frame(&begin, &frame, &payload).await
                }
                (other, _) => panic!("expected the number {at}, but got {other:?}"),
            };

            match reaction {
                Reaction::Acknowledge { upto } => {
                    stream.write_all(&Message::Durable(Ack { upto }).bytes(0)).await.ok()?;
                }
                Reaction::Refuse(reason, after) => {
                    let refused = Refused { reason, after_ms: after.as_millis() as u32, at, why: "no".into() };
                    return stream.write_all(&Message::Refused(refused).bytes(0)).await.ok();
                }
                Reaction::Disconnect => {
                    closed.cancel();
                    return None;
                }
            }
        }
    }

    async fn receive_frame(&self, begin: &Begin, frame: &Frame, payload: &Bytes) -> Reaction {
        let Network { process, oracle } = &self.network;
        let ids = find_markers(&store::frame_codec::payload(frame.codec, frame.raw_len, payload).unwrap());
        let behaviour = self.behaviour();
        oracle.lock().trace(|| format!("process {process} sends {ids:?} as frame {}: {behaviour:?}", frame.seq));

        let chance = oracle.lock().rng.u8(..100);
        let mut delay = Duration::from_millis(oracle.lock().rng.u64(1..30));
        match behaviour {
            Some(Behaviour::Status(400)) => return Reaction::Refuse(Reason::Malformed, Duration::ZERO),
            Some(Behaviour::Status(413)) => return Reaction::Refuse(Reason::UnacceptableFrame, Duration::ZERO),
            Some(Behaviour::Status(_)) => return Reaction::Refuse(Reason::Unavailable, Duration::ZERO),
            Some(Behaviour::RetryAfter(seconds)) => {
                return Reaction::Refuse(Reason::Full, Duration::from_secs(seconds));
            }
            Some(Behaviour::Flaky(percent)) if chance < percent => return Reaction::Disconnect,
            Some(Behaviour::Unreachable | Behaviour::Hangs) => {
                sleep(TIMEOUT).await;
                return Reaction::Disconnect;
            }
            Some(Behaviour::ForeignSuccess) => return Reaction::Acknowledge { upto: u64::MAX },
            Some(Behaviour::Slow(ms)) => delay = Duration::from_millis(ms),
            Some(Behaviour::Flaky(_) | Behaviour::LosesResponse | Behaviour::LimitsStream) | None => {}
        }
        if ids.iter().any(|id| oracle.lock().is_poison(*id)) {
            oracle.lock().has_failed(self.backend, "");
            return Reaction::Refuse(Reason::UnacceptableFrame, Duration::ZERO);
        }

        let origin = format!("{} {} {:?}", self.ends.node, begin.signal, begin.epoch);
        oracle.lock().relayed(*process, self.backend, origin, frame.seq, &ids);
        sleep(delay).await;
        if behaviour == Some(Behaviour::LosesResponse) {
            return Reaction::Disconnect;
        }

        oracle.lock().allow_as_sent(*process, self.backend, frame.items.into());
        Reaction::Acknowledge { upto: frame.seq + 1 }
    }
}

/// Reads the first message of a stream, and lets the edge continue.
pub(crate) async fn accept(stream: &mut DuplexStream) -> Option<Begin> {
    let (Message::Open(open), _) = read(stream).await? else { panic!("a stream must start with Open") };
    stream.write_all(&Message::Ready(Ready::default()).bytes(0)).await.ok()?;
    Some(open.begin)
}

pub(crate) async fn read(stream: &mut DuplexStream) -> Option<(Message, Bytes)> {
    let mut header = [0; HEAD_BYTES];
    stream.read_exact(&mut header).await.ok()?;
    let header = MessageHeader::read(&header).unwrap();

    let mut body = vec![0; header.body + header.bulk];
    stream.read_exact(&mut body).await.ok()?;
    let payload = body.split_off(header.body);
    Some((header.message(&body).unwrap(), payload.into()))
}

/// A connection whose streams are pipes in memory.
pub(crate) struct Pipes {
    pub(crate) streams: mpsc::UnboundedSender<DuplexStream>,
    pub(crate) closed: CancellationToken,
}

impl Link for Pipes {
    fn open_stream(&self, _priority: i32) -> LocalBoxFuture<'_, Option<Stream>> {
        Box::pin(async {
            let (near, far) = tokio::io::duplex(WINDOW_BYTES);
            self.streams.send(far).ok()?;
            let (responses, frames) = tokio::io::split(near);
            Some(Stream { frames: Box::new(Writer(frames)), responses: Box::new(responses) })
        })
    }

    fn path(&self) -> PathStats {
        PathStats::default()
    }

    fn close(&self, _violation: Option<&str>) {
        self.closed.cancel();
    }

    fn closed(&self) -> LocalBoxFuture<'_, ()> {
        Box::pin(self.closed.cancelled())
    }
}

struct Writer(WriteHalf<DuplexStream>);

impl WriteChunks for Writer {
    fn write_chunks<'a>(&'a mut self, chunks: &'a mut [Bytes]) -> LocalBoxFuture<'a, Result<Written, WriteError>> {
        Box::pin(async {
            let bytes = self.0.write(&chunks[0]).await.map_err(|_| WriteError::Stopped(0_u8.into()))?;
            chunks[0].advance(bytes);
            Ok(Written { bytes, chunks: chunks[0].is_empty().into() })
        })
    }
}
