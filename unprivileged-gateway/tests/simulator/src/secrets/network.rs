//! The backends of the members, and the link over which the edge reaches the real intake of a member.

use super::model::{Backend, Exit, Model};
use crate::cores::{Pipes, accept, read};
use crate::records::find_markers;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::{BoxFuture, LocalBoxFuture};
use http::HeaderMap;
use model::signal::Signal;
use net::http::{NoReply, Reply, SetupError};
use parking_lot::Mutex;
use peers::edge::send::link::{ConnectFailure, Connected, Connector, Ends};
use peers::wire::{self, Ack, Begin, Message, VERSION, Welcome};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use store::{Intake, Relayed};
use telemetry::source::Source;
use tokio::io::{AsyncWriteExt, DuplexStream};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use wal::{NodeId, Stream};

/// The member to which the edge sends.
pub(super) const CORE: usize = 0;

/// What all nodes see of the world.
#[derive(Default)]
pub(super) struct Outside {
    pub(super) model: Model,
    /// The backends and tenants that respond with 503.
    pub(super) down: BTreeSet<(Backend, &'static str)>,
    /// Whether the backends reject poison.
    pub(super) is_strict: bool,
    /// The intake of [`CORE`], unless the edge cannot reach it.
    pub(super) core: Option<Intake>,
}

#[derive(Clone)]
pub(super) struct Network {
    pub(super) node: usize,
    /// How the requests to backends count.
    pub(super) exit: Exit,
    pub(super) outside: Arc<Mutex<Outside>>,
}

impl deliver::Transport for Network {
    fn post<'a>(&'a self, url: &'a str, headers: HeaderMap, body: Bytes) -> BoxFuture<'a, Result<Reply, NoReply>> {
        let is_its = |backend: &Backend| url.contains(&format!("{backend:?}").to_lowercase());
        let backend = Backend::ALL.into_iter().find(is_its).unwrap();
        let tenant = headers.get("x-scope-orgid").map_or("", |name| name.to_str().unwrap());
        let plain = match backend {
            Backend::Plain => body.to_vec(),
            _ => snap::raw::Decoder::new().decompress_vec(&body).unwrap(),
        };

        let status = self.respond(backend, tenant, &plain);
        Box::pin(async move {
            // The clock is simulated. This latency lets a reload or a crash fall between request and response.
            tokio::time::sleep(Duration::from_millis(10)).await;
            Ok(Reply { status, headers: HeaderMap::new(), body: Vec::new() })
        })
    }
}

impl Network {
    fn respond(&self, backend: Backend, tenant: &str, request: &[u8]) -> u16 {
        let Outside { model, down, is_strict, .. } = &mut *self.outside.lock();
        let ids = find_markers(request);
        model.leave(self.node, self.exit, Some(backend), request);
        if down.iter().any(|failing| *failing == (backend, tenant)) {
            return 503;
        }
        if *is_strict && ids.iter().any(|id| model.is_poison(*id)) {
            model.reject(backend, &ids);
            return 400;
        }
        model.arrive(backend, tenant, &ids);
        200
    }

    fn core(&self) -> Option<Intake> {
        self.outside.lock().core.clone()
    }
}

impl peers::edge::send::link::Transport for Network {
    fn connector(&self, ends: Ends) -> Result<Box<dyn Connector>, SetupError> {
        Ok(Box::new(CoreLink { network: self.clone(), edge: ends.node }))
    }
}

struct CoreLink {
    network: Network,
    edge: NodeId,
}

impl Connector for CoreLink {
    fn connect(&mut self) -> LocalBoxFuture<'_, Result<Connected<'_>, ConnectFailure>> {
        let this = &*self;
        Box::pin(async move {
            let Some(intake) = this.network.core() else { return Err("no response".to_owned().into()) };
            let (streams, opened) = mpsc::unbounded_channel();
            let closed = CancellationToken::new();
            let node = intake.store().directory().node();
            let core = Welcome { version: VERSION, node, name: "core".into(), ..Welcome::default() };
            let control = Box::pin(this.serve(opened, closed.clone()));
            Ok(Connected { core, link: Box::new(Pipes { streams, closed }), is_tunnel: false, control })
        })
    }
}

impl CoreLink {
    async fn serve(&self, mut opened: mpsc::UnboundedReceiver<DuplexStream>, closed: CancellationToken) {
        let streams = futures_util::stream::poll_fn(|context| opened.poll_recv(context));
        let receiving = streams.for_each_concurrent(None, async |stream| {
            self.receive(stream, &closed).await;
        });
        closed.run_until_cancelled(receiving).await;
    }

    async fn receive(&self, mut stream: DuplexStream, closed: &CancellationToken) -> Option<()> {
        let begin = accept(&mut stream).await?;
        let signal = Signal::ALL[usize::from(begin.signal)];
        loop {
            let (message, payload) = read(&mut stream).await?;
            let Some(intake) = self.network.core() else {
                closed.cancel();
                return None;
            };

            let store = intake.store();
            store.begin_relay(signal, self.edge, begin.epoch, begin.first, begin.next).unwrap();
            let upto = match message {
                Message::Frame(frame) => self.relay(&intake, &begin, &frame, &payload),
                Message::Gap(gap) => {
                    let stream = Stream::Gateway(self.edge, begin.epoch);
                    store.declare_gap(signal, &stream, gap.from, gap.to, "unused").unwrap();
                    gap.to
                }
                other => panic!("unexpected message {other:?}"),
            };
            store.log(signal)?.committer.commit_now();
            stream.write_all(&Message::Durable(Ack { upto }).bytes(0)).await.ok()?;
        }
    }

    /// Returns the number of the next frame.
    fn relay(&self, intake: &Intake, begin: &Begin, frame: &wire::Frame, payload: &Bytes) -> u64 {
        let wire::Frame { seq, items, codec, raw_len, hops, .. } = *frame;
        let plain = store::frame_codec::payload(codec, raw_len, payload).unwrap();
        let model = &mut self.network.outside.lock().model;
        model.leave(self.network.node, Exit::Core, None, &plain);

        let (node, epoch, hops) = (self.edge, begin.epoch, hops + 1);
        let relayed = Relayed { node, epoch, seq, items, codec, raw_len, hops, done: &[], payload, is_ahead: false };
        if intake.relay(Signal::ALL[usize::from(begin.signal)], Source::Edge, &relayed).unwrap() {
            model.accept_from_edge(CORE, &plain);
        }
        seq + 1
    }
}
