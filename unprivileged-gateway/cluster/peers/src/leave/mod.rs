//! Hands undelivered records to another member when a gateway shuts down permanently.
//!
//! [`LeaveReason::find`] distinguishes that from a restart. Each successor is recorded on disk ([`HandOverFile`])
//! before anything is sent to it. After an interruption, [`reconcile_after_restart`] queries the successors, so nothing
//! is sent twice. [`LeavePlan`] and [`ReturnPlan`] make the decisions.
//!
//! The retained records follow the backlog, and the other members are told which of them have stayed behind.
//!
//! Limitation: if a successor is unreachable after a crash, the last second of the hand-over is delivered twice.

pub use crate::orphans::OrphanedLogs;

use crate::cluster::{Cluster, HandOverInfo};
use crate::cluster_auth::ClusterAuth;
use crate::edge::hand_over::{HandOverScope, SuccessorConnection};
use crate::edge::history::HistorySender;
use crate::edge::receive::{HandOverListenError, Listener, Parts};
use crate::query::{Departure, Queries};
use crate::wire::UndeliveredRest;
use ::cluster::{HandOverOutcome, HandOverRecord, LeavePlan, LeaveStep, ReturnPlan, ReturnStep};
use config::{Config, Transport};
use discovery::kubernetes;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use store::history::History;
use store::{Releases, Role, Store};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

/// A leaving member exits within this time after its listeners close, because Kubernetes kills it after 30 s.
pub const GRACE: Duration = Duration::from_secs(25);
/// The timeout for querying the desired number of replicas from the API server.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// The time for telling the other members what has stayed behind.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(1);
/// The name of the hand-over record in `storage.path`. Each line has an address and a name.
const RECORD_FILE: &str = "handed-over";
/// The total time that startup may wait for the recorded successors and for the local disk.
const RECONCILE_TIMEOUT: Duration = Duration::from_secs(5);

/// Why this shutdown is permanent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaveReason {
    /// An operator ran `gateway leave`.
    Requested,
    /// `storage.ephemeral` is set.
    Ephemeral,
    /// The StatefulSet was scaled down below this replica's ordinal.
    ScaledDown { wanted: u32 },
}

impl std::fmt::Display for LeaveReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            LeaveReason::Requested => f.write_str("`gateway leave` was run"),
            LeaveReason::Ephemeral => f.write_str("its storage is ephemeral (storage.ephemeral)"),
            LeaveReason::ScaledDown { wanted } => write!(f, "its StatefulSet was scaled down to {wanted}"),
        }
    }
}

impl LeaveReason {
    /// Returns `None` for a restart, in which case nothing is handed over.
    pub async fn find(config: &Config, requested: bool) -> Option<LeaveReason> {
        if requested || config.storage.ephemeral {
            return Some(if requested { LeaveReason::Requested } else { LeaveReason::Ephemeral });
        }
        config.cluster.as_ref().filter(|cluster| cluster.enabled)?;
        let replica = tokio::time::timeout(QUERY_TIMEOUT, kubernetes::fetch_replica_info(config)).await;
        let replica = replica.map(|replica| replica.map_err(|e| e.to_string()));
        match replica.unwrap_or_else(|_| Err(format!("no response within {} s", QUERY_TIMEOUT.as_secs()))) {
            Ok(Some(replica)) if replica.ordinal >= replica.wanted => {
                Some(LeaveReason::ScaledDown { wanted: replica.wanted })
            }
            Ok(_) => None,
            Err(why) => {
                tracing::warn!(why, "cannot query whether the StatefulSet was scaled down; assuming a restart");
                None
            }
        }
    }

    /// Returns the possible successors, marked if they are about to leave too.
    fn rank_successors(self, others: Vec<(String, SocketAddr)>) -> Vec<::cluster::Successor> {
        let is_leaving_too = |name: &str| match self {
            LeaveReason::ScaledDown { wanted } => {
                kubernetes::ordinal(name).is_some_and(|(_, ordinal)| ordinal >= wanted)
            }
            LeaveReason::Requested | LeaveReason::Ephemeral => false,
        };
        let successor =
            |(name, at): (String, _)| ::cluster::Successor { is_leaving: is_leaving_too(&name), name: name.into(), at };
        others.into_iter().map(successor).collect()
    }
}

/// The signal that `gateway leave` triggers. It is cheap to clone.
#[derive(Clone, Default)]
pub struct LeaveSignal(Arc<Notify>);

impl LeaveSignal {
    pub fn trigger(&self) {
        self.0.notify_one();
    }

    pub async fn triggered(&self) {
        self.0.notified().await;
    }
}

/// The listener for the hand-overs of other members.
pub struct HandOverListener;

impl HandOverListener {
    /// Binds the port. It must run inside a tokio runtime.
    pub fn open(
        config: &Config,
        cluster_auth: &ClusterAuth,
        orphans: OrphanedLogs,
        parts: &Parts<'_>,
    ) -> Result<(Listener, HandOverInfo), HandOverListenError> {
        let cluster = config.cluster.clone().unwrap_or_default();
        let ip = match cluster.transport {
            Transport::UdpTcp => cluster.listen.ip(),
            Transport::Http => config.http.listen.ip(),
        };
        let at = SocketAddr::new(ip, cluster.hand_over_port);
        let listener = Listener::bind_hand_over(at, cluster_auth.clone(), orphans.clone(), parts)?;
        let port = listener.local_addr().map_or(0, |at| at.port());
        let store = parts.intake.store().clone();
        let ephemeral_disk = config.storage.ephemeral.then(|| store.directory().node().to_string());
        let backlog = move || {
            let UndeliveredRest { records, bytes, .. } = waiting(&store);
            (records, bytes)
        };
        Ok((
            listener,
            HandOverInfo {
                port,
                orphans,
                store: parts.intake.store().clone(),
                ephemeral_disk,
                backlog: Box::new(backlog),
            },
        ))
    }
}

/// A member that leaves permanently. Its receivers and delivery loops have already stopped.
pub struct LeavingNode<'a> {
    pub config: &'a Config,
    pub releases: &'a Arc<Releases>,
    pub cluster_auth: &'a ClusterAuth,
    /// The cluster's engine must still run, so that members that start from now on are found.
    pub cluster: &'a Cluster,
    pub queries: &'a Queries,
    pub reason: LeaveReason,
}

/// Whether the next start on this volume needs the hand-over record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeepHandOverFile(bool);

/// An ephemeral disk holds records that no other member has.
#[derive(Debug, thiserror::Error)]
#[error(
    "records that were not handed over are lost with {path} (storage.ephemeral): {records} in the backlog ({bytes} \
     bytes) and {quarantined} in quarantine"
)]
pub struct RecordsLost {
    pub path: PathBuf,
    pub records: u64,
    pub bytes: u64,
    pub quarantined: u64,
}

impl LeavingNode<'_> {
    /// Hands over the backlog and logs the result. Fails if records will be lost with an ephemeral disk.
    pub async fn leave(&self, until: Instant) -> Result<KeepHandOverFile, RecordsLost> {
        let mut histories = History::of(self.releases);
        let (UndeliveredRest { records, bytes, .. }, unsure) = self.hand_over(until).await;
        if records == 0 {
            let _ = tokio::time::timeout(ANNOUNCE_TIMEOUT, self.releases.samplers().announce_departure()).await;
            self.hand_over_history(&mut histories, until - ANNOUNCE_TIMEOUT).await;
        }
        self.announce(&histories).await;
        check_undelivered(self.config, self.releases.store())?;
        if records > 0 {
            let path = self.config.storage.path.display();
            tracing::error!(
                records,
                bytes,
                "the hand-over is incomplete; the remaining records stay in {path} until a gateway starts on it again"
            );
        }
        Ok(unsure)
    }

    /// Only one member is tried. A second one could get a part of a segment that the first has too.
    async fn hand_over_history(&self, histories: &mut [History], until: Instant) {
        let successors = self.reason.rank_successors(self.cluster.successors());
        let Some(successor) = successors.into_iter().find(|successor| !successor.is_leaving) else { return };
        if histories.iter().all(|history| history.segments().is_empty()) {
            return;
        }
        let sender = HistorySender {
            cluster_auth: self.cluster_auth,
            store: self.releases.store(),
            name: &self.config.node.name,
        };
        match sender.send(successor.at, histories, until).await {
            Ok(()) => tracing::info!("handed the retained records over to {}", successor.name),
            Err(why) => {
                tracing::warn!("searches will miss retained records that {} has not taken: {why}", successor.name)
            }
        }
        if let Err(error) = self.releases.store().save_handed_over(histories) {
            tracing::warn!(%error, "cannot note the hand-over; if this volume returns, its records count twice");
        }
    }

    async fn announce(&self, histories: &[History]) {
        let now_ms = telemetry::unix_ms();
        let missing_until_ms = histories.iter().map(|history| history.missing_until_ms(now_ms)).max();
        let departure = Departure {
            name: self.config.node.name.clone(),
            life: self.cluster.incarnation(),
            missing_until_ms: missing_until_ms.unwrap_or(now_ms),
            is_disk_lost: self.config.storage.ephemeral && missing_until_ms.is_some(),
        };
        // A member that does not hear of it names all of this one's records as missing.
        let _ = tokio::time::timeout(ANNOUNCE_TIMEOUT, self.queries.announce(self.cluster, departure)).await;
    }

    async fn hand_over(&self, until: Instant) -> (UndeliveredRest, KeepHandOverFile) {
        let begun = Instant::now();
        let hand_over_file = HandOverFile::of(self.config);
        let successors = || self.reason.rank_successors(self.cluster.successors());
        let ephemeral = self.config.storage.ephemeral;
        let time = until.duration_since(begun);
        let mut leaving = LeavePlan::new(successors(), hand_over_file.read(), ephemeral, time)
            .expecting_newcomers(self.reason != LeaveReason::ScaledDown { wanted: 0 });
        let mut is_wait_logged = false;
        let mut successor: Option<SuccessorConnection> = None;
        loop {
            let rest = UndeliveredRest { life: self.cluster.incarnation(), ..waiting(self.releases.store()) };
            // On a persistent disk the quarantine stays, for an operator to inspect.
            let kept = if self.config.storage.ephemeral { self.releases.store().quarantine().kept() } else { 0 };
            leaving.offer(successors());
            match leaving.step(begun.elapsed(), rest.records + kept > 0) {
                LeaveStep::Meet(next) => {
                    let met =
                        SuccessorConnection::connect(next.at, self.cluster_auth, self.releases, &self.config.node.name)
                            .await;
                    leaving.connected(begun.elapsed(), met.is_ok());
                    match met {
                        Ok(met) => {
                            if let Some(before) = successor.replace(met) {
                                before.finish(None).await;
                            }
                        }
                        Err(why) => tracing::warn!("cannot hand over to {} at {}: {why}", next.name, next.at),
                    }
                }
                LeaveStep::Note(note) => {
                    let written = hand_over_file.write(&note);
                    if let Err(error) = &written {
                        tracing::warn!(%error, "cannot write {}", hand_over_file.0.display());
                    }
                    leaving.record_saved(begun.elapsed(), written.is_ok());
                }
                LeaveStep::Give => {
                    let Some(successor) = &successor else { return (rest, KeepHandOverFile(true)) };
                    if let Some(outcome) = self.give(successor, until).await {
                        leaving.finished_attempt(begun.elapsed(), outcome);
                    }
                    let before = rest.records;
                    let rest = waiting(self.releases.store()).records;
                    tracing::info!(records = before.saturating_sub(rest), rest, "handed over to {}", successor.name);
                }
                LeaveStep::Wait(pause) => {
                    if !std::mem::replace(&mut is_wait_logged, true) {
                        let seconds = until.duration_since(Instant::now()).as_secs();
                        tracing::info!(
                            records = rest.records,
                            "no member can take over the backlog; waiting up to {seconds} s for one"
                        );
                    }
                    // The plan has no I/O of its own, so it is offered the current members again after each pause.
                    tokio::time::sleep(pause).await;
                }
                LeaveStep::End { rest: stays } => {
                    if let Some(successor) = successor {
                        // An ephemeral disk is never mounted again.
                        let waits = stays && rest.records > 0 && !self.config.storage.ephemeral;
                        successor.finish(waits.then_some(rest)).await;
                    }
                    return (rest, KeepHandOverFile(leaving.has_unconfirmed()));
                }
            }
        }
    }

    /// Returns `None` if the deadline passes first.
    async fn give(&self, successor: &SuccessorConnection, until: Instant) -> Option<HandOverOutcome> {
        let scope = hand_over_scope(self.config);
        let (outcome, why) = match successor.apply_known(self.releases, scope) {
            Ok(_) => timeout_at(until, successor.transfer(self.releases, scope)).await.ok()?,
            Err(why) => (HandOverOutcome::Refused, why.to_string()),
        };
        if outcome != HandOverOutcome::All {
            tracing::warn!("the hand-over to {} is incomplete: {why}", successor.name);
        }
        Some(outcome)
    }
}

fn hand_over_scope(config: &Config) -> HandOverScope {
    if config.storage.ephemeral { HandOverScope::Quarantine } else { HandOverScope::Waiting }
}

/// Fails if the disk is ephemeral and holds records that no other member has.
pub fn check_undelivered(config: &Config, store: &Store) -> Result<KeepHandOverFile, RecordsLost> {
    let UndeliveredRest { records, bytes, .. } = waiting(store);
    let kept = store.quarantine().kept();
    if !config.storage.ephemeral || records + kept == 0 {
        return Ok(KeepHandOverFile(false));
    }
    Err(RecordsLost { path: config.storage.path.clone(), records, bytes, quarantined: kept })
}

/// Returns the backlog, which is the sum over the slowest destination of each WAL.
fn waiting(store: &Store) -> UndeliveredRest {
    store.logs().fold(UndeliveredRest { records: 0, bytes: 0, life: 0 }, |sum, log| {
        let slow =
            log.log.stats().destinations.into_iter().filter(|d| Role::of(&d.id) != Role::View).map(|d| d.waiting);
        let slowest = slow.max_by_key(|waiting| waiting.items).unwrap_or_default();
        UndeliveredRest { records: sum.records + slowest.items, bytes: sum.bytes + slowest.bytes, ..sum }
    })
}

/// The file that stores the hand-over record.
struct HandOverFile(PathBuf);

impl HandOverFile {
    fn of(config: &Config) -> HandOverFile {
        HandOverFile(config.storage.path.join(RECORD_FILE))
    }

    /// Waits for a disk that fails.
    fn read_at_start(&self) -> HandOverRecord {
        let bytes = store::saved_state::read_file_at_start(&self.0).unwrap_or_default();
        HandOverRecord::read(&String::from_utf8_lossy(&bytes))
    }

    /// A member that leaves has no time to wait for the disk.
    fn read(&self) -> HandOverRecord {
        let text = wal::if_present(std::fs::read_to_string(&self.0)).inspect_err(|error| {
            tracing::warn!(%error, "cannot read {RECORD_FILE}; records of an earlier hand-over may be sent twice");
        });
        HandOverRecord::read(&text.ok().flatten().unwrap_or_default())
    }

    /// Replaces the file atomically, and syncs it before returning.
    fn write(&self, note: &HandOverRecord) -> io::Result<()> {
        store::private_file::replace(&self.0, note.text().as_bytes())
    }

    fn remove(&self) {
        // If the removal fails, the file is read again, which is harmless.
        let _ = std::fs::remove_file(&self.0);
    }
}

/// Marks the frames that a successor accepted before the restart as delivered. It must run at startup before anything
/// is sent, and does nothing without a hand-over record.
pub async fn reconcile_after_restart(config: &Config, releases: &Arc<Releases>, cluster_auth: &ClusterAuth) {
    let hand_over_file = HandOverFile::of(config);
    let until = Instant::now() + RECONCILE_TIMEOUT;
    let mut returning = ReturnPlan::new(hand_over_file.read_at_start());
    loop {
        match returning.step() {
            ReturnStep::Query { name, at } => {
                let late = |_| Err("timed out".to_owned());
                match timeout_at(until, query(at, config, releases, cluster_auth)).await.unwrap_or_else(late) {
                    Ok((successor, records)) => {
                        tracing::info!(
                            successor,
                            records,
                            "queried this node's successor; the records that it has are marked as delivered"
                        )
                    }
                    Err(why) => tracing::warn!(
                        %at,
                        why,
                        "cannot reach this node's successor {name}; records from the last second of the hand-over may \
                         be sent twice"
                    ),
                }
            }
            ReturnStep::Keep => {
                returning.cursors_saved(timeout_at(until, releases.store().wait_cursors_synced()).await.is_ok())
            }
            ReturnStep::Forget => hand_over_file.remove(),
            ReturnStep::Begin => return,
        }
    }
}

async fn query(
    at: SocketAddr,
    config: &Config,
    releases: &Arc<Releases>,
    cluster_auth: &ClusterAuth,
) -> Result<(String, u64), String> {
    let successor = SuccessorConnection::connect(at, cluster_auth, releases, &config.node.name).await;
    let successor = successor.map_err(|e| e.to_string())?;
    let settled =
        successor.apply_known(releases, hand_over_scope(config)).map(|records| (successor.name.clone(), records));
    successor.finish(None).await;
    settled.map_err(|e| e.to_string())
}

/// Removes the hand-over record after the last commit, unless cursors are unsynced or a successor may have
/// unacknowledged frames.
pub fn remove_hand_over_file(config: &Config, store: &Store, KeepHandOverFile(unsure): KeepHandOverFile) {
    if !unsure && store.logs().all(|log| !log.log.pending().cursors) {
        HandOverFile::of(config).remove();
    }
}
