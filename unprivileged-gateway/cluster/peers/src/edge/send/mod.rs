//! The edge's side of the protocol. Each destination and shard has one thread and one connection, with one stream for
//! each signal.
//!
//! The thread connects to a core ([`link`]), runs a [`signal_sender`] for each signal, and reconnects with backoff.
//! Limitation: one thread encrypts all signals of a destination, at about one gigabyte per second.

mod core_selection;
mod dial;
mod frame_source;
mod in_flight;
mod joining;
pub mod link;
mod metered_socket;
mod open_stream;
mod overtaking;
mod packer;
mod quic;
mod signal_sender;

pub use joining::{JoinError, join};
pub use quic::Quic;

use crate::join::Identity;
use crate::wire::Welcome;
use component::{Component, PrepareError, Prepared, Role, Task};
use config::{Config, DestinationRef, EdgeDestination};
use futures_util::FutureExt;
use futures_util::future::join_all;
use link::{ConnectFailure, Connected, Connector, Ends, Transport};
use logs::chunk::FileLabels;
use model::signal::Signal;
use net::http::SetupError;
use open_stream::{CoreAbilities, End};
use retry::Backoff;
use signal_sender::{SenderSettings, SignalSender};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use store::Store;
use store::reader::file_lines;
use store::reader::rate_limit::RateLimit;
use store::reader::router::Router;
use store::reader::stall::StallWatch;
use store::release::Recipient;
use telemetry::Telemetry;
use tokio_util::sync::CancellationToken;
use wal::{DestinationId, NodeId};

/// The delay before reconnecting after an established connection. It is short because the core may already be back.
const RECONNECT_PAUSE: Duration = Duration::from_millis(100);
/// The longest pause between failed attempts, unless `node.max_delay` allows a longer one.
const RECONNECT_PAUSE_MAX: Duration = Duration::from_secs(60);
/// A sender has stalled after this time without an acknowledgement or an error. A large frame needs long on a slow
/// path.
const STALLED_AFTER: Duration = Duration::from_secs(900);

#[derive(Clone)]
pub struct EdgeServices {
    pub store: Store,
    pub transport: Arc<dyn Transport>,
}

/// One entry of `send.edge`.
#[derive(Clone, PartialEq)]
pub struct EdgeSettings {
    recipient: Recipient,
    to: EdgeDestination,
    /// The value of `node.name`.
    node: String,
    /// The labels that go with the lines of files.
    files: Arc<FileLabels>,
}

impl EdgeSettings {
    pub fn all(config: &Config) -> impl Iterator<Item = EdgeSettings> {
        config.send.edge.iter().map(|(name, to)| {
            let needs_labels = to.signals.contains(&Signal::Logs);
            EdgeSettings {
                recipient: Recipient::new(config, &DestinationId::new(config::DestinationKind::Edge.name(), name)),
                to: to.clone(),
                node: config.node.name.clone(),
                files: if needs_labels { file_lines::labels(config) } else { Arc::default() },
            }
        })
    }

    /// Returns the task of one shard, or `None` if no signal of the destination has that shard.
    fn task(
        &self,
        services: &EdgeServices,
        shard: usize,
        rate_limit: Option<&RateLimit>,
        stop: &CancellationToken,
    ) -> Result<Option<Task>, SetupError> {
        let id = self.recipient.id().clone();
        let store = services.store.clone();
        let mut signals = Vec::new();
        for signal in self.to.signals.iter().filter(|signal| shard < store.shards(**signal).len()) {
            signals.push((*signal, self.sender_settings(*signal, rate_limit)?));
        }
        if signals.is_empty() {
            return Ok(None);
        }

        let connector = services.transport.connector(Ends {
            id: id.clone(),
            to: self.to.clone(),
            shard,
            node: store.directory().node().of_shard(shard),
            node_name: self.node.clone(),
            epoch: store.directory().epoch(),
            identity: Identity::new(store.directory().path(), id.name(), self.recipient.previous_name()),
            max_delay: store.schedule().max_delay(),
        })?;

        let is_metered = store.schedule().is_relaxed() || rate_limit.is_some();
        let longest_pause = RECONNECT_PAUSE_MAX.max(12 * store.schedule().max_delay());

        let all_signals = self.to.signals.clone();
        let stop = stop.clone();
        Ok(Some(Task::thread(id.to_string(), async move || {
            let telemetry = store.telemetry().clone();
            telemetry.edges().sends(id.as_str(), &all_signals);

            let open = |(signal, settings)| SignalSender::new(&store.shards(signal)[shard], &store, settings, &stop);
            let senders: Option<Vec<SignalSender>> = signals.into_iter().map(open).collect();
            // There is no sender for a WAL in which the destination is not registered.
            let Some(senders) = senders else { return };
            let sender = EdgeSender { id, senders, telemetry, is_metered, core: None };
            sender.run(connector, longest_pause, &stop).await;
        })))
    }

    fn sender_settings(&self, signal: Signal, rate_limit: Option<&RateLimit>) -> Result<SenderSettings, SetupError> {
        let id = self.recipient.id();
        let router = Router::new(id, &DestinationRef::Edge(&self.to).routing(), &self.files, signal);
        Ok(SenderSettings {
            backlog: store::backlog::BacklogSettings::of(DestinationRef::Edge(&self.to), &self.files),
            recipient: self.recipient.clone(),
            files: self.files.clone(),
            rate_limit: rate_limit.cloned(),
            fresh_first: self.to.common.fresh_first,
            router: router
                .map_err(|error| SetupError::Other { destination: id.to_string(), why: error.to_string() })?,
        })
    }
}

impl Component for EdgeSettings {
    type Services = EdgeServices;
    const ROLE: Role = Role::Destination;

    fn name(&self) -> String {
        self.recipient.section()
    }

    fn secrets(&self) -> Vec<PathBuf> {
        self.to.common.certificate_files().into_iter().chain(self.to.join_token_file.clone()).collect()
    }

    fn prepare(&self, services: &Self::Services, stop: &CancellationToken) -> Result<Prepared, PrepareError> {
        let rate_limit = self.to.common.max_rate.map(RateLimit::new);
        let mut tasks = Vec::new();
        for shard in 0..services.store.shard_count() {
            if let Some(task) = self.task(services, shard, rate_limit.as_ref(), stop)? {
                tasks.push(task);
            }
        }

        let mut watch = StallWatch::new(services.store.clone(), self.recipient.id().clone(), STALLED_AFTER);
        Ok(Prepared { stall_check: Some(Box::new(move || watch.check())), ..tasks.into() })
    }
}

/// The sender of one `send.edge` entry, for one shard.
struct EdgeSender {
    id: DestinationId,
    senders: Vec<SignalSender>,
    telemetry: Telemetry,
    /// Whether the settings show that bytes cost more than CPU time.
    is_metered: bool,
    /// The core that last accepted a connection.
    core: Option<NodeId>,
}

impl EdgeSender {
    async fn run(mut self, mut connector: Box<dyn Connector>, longest_pause: Duration, stop: &CancellationToken) {
        let mut backoff = Backoff::new(Duration::from_secs(1), longest_pause);
        loop {
            let connecting = self.while_dropping(connector.connect());
            let pause = match stop.run_until_cancelled(connecting).await {
                None => return,
                Some(Ok(connected)) => {
                    backoff.reset();
                    self.send(connected).await;
                    RECONNECT_PAUSE.mul_f64(1.0 + fastrand::f64())
                }
                Some(Err(ConnectFailure { why, retry_after })) => {
                    let pause = backoff.jittered(fastrand::f64(), retry_after);
                    self.report_failure(&why, pause);
                    pause
                }
            };

            // A new certificate ends the pause early.
            let pausing = tokio::time::timeout(pause, connector.joined_anew());
            stop.run_until_cancelled(self.while_dropping(pausing)).await;
        }
    }

    /// Awaits `work`, and meanwhile drops the records that expire.
    async fn while_dropping<T>(&self, work: impl Future<Output = T>) -> T {
        let dropping = join_all(self.senders.iter().map(SignalSender::keep_dropping)).then(|_| std::future::pending());
        tokio::select! {
            biased;
            done = work => done,
            never = dropping => never,
        }
    }

    fn report_failure(&self, why: &str, pause: Duration) {
        let pause_ms = pause.as_millis() as u64;
        tracing::warn!(destination = %self.id, why, pause_ms, "cannot connect to a core; records remain in the WAL");
        for sender in &self.senders {
            sender.failed_to_connect(why, pause);
        }
    }

    /// Sends until the connection ends, the gateway stops, or the core sends an invalid acknowledgement.
    async fn send(&mut self, Connected { core, link, is_tunnel, control }: Connected<'_>) {
        self.greet(&core, is_tunnel);

        let sending = async {
            let ends = join_all(self.senders.iter_mut().map(|sender| sender.run(&*link))).await;
            link.close(None);
            if ends.contains(&End::InvalidAck) {
                self.telemetry.edges().distrusted(self.id.as_str());
            }
        };
        // `control` does the connection's other work, such as reports and queries, until the link has closed.
        tokio::join!(sending, control);
    }

    /// Handles the Welcome. A different core does not know what the previous one has stored.
    fn greet(&mut self, core: &Welcome, is_tunnel: bool) {
        let moved = self.core.replace(core.node).is_some_and(|before| before != core.node);
        let (destination, over_tcp) = (&self.id, is_tunnel);
        tracing::info!(%destination, core = core.name, node = %core.node, moved, over_tcp, "connected to a core");

        let counters = self.telemetry.edges();
        if moved {
            counters.moved(self.id.as_str());
        }
        let is_metered = self.is_metered || is_tunnel;
        let abilities = CoreAbilities { raw_bytes_max: core.raw_bytes_max as usize, is_metered };
        for sender in &mut self.senders {
            let unacknowledged_records = sender.welcomed(abilities);
            if moved {
                counters.repeated(self.id.as_str(), sender.signal(), unacknowledged_records);
            }
        }
    }
}
