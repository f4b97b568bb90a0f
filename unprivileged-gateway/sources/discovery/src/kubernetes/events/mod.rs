//! Reads the events of the cluster as log entries, on one gateway at a time (ADR 27).
//!
//! A Lease holds the reader's identity and its position ([`lease`]). The reader follows each namespace, or all of them,
//! in the order of resource versions ([`feed`]), and formats each version of an event as a line ([`event`]).
//!
//! Invariants: the position in the Lease never passes an event that is not synced, and at most one batch is synced
//! beyond it. Limitation: another gateway repeats that batch if the reader crashes before it has updated the Lease.

mod event;
mod feed;
mod lease;

pub use event::Entry;

use super::client::{self, ApiLocation};
use super::status::{ListWatchError, Status};
use super::{RetryDelays, SETTINGS_RETRY_INTERVAL};
use config::{Events, Kubernetes};
use feed::{ALL_NAMESPACES, Feed, Positions, Progress};
use kube::Client;
use lease::{Election, HeldLease};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

/// The maximum number of events in a batch, and also in the queue before it.
const BATCH_MAX: usize = 500;

/// The WAL, as the reader sees it.
pub trait EventSink: Sync {
    /// Why entries are not stored. The message is for users.
    type Error: std::fmt::Display;

    /// Resolves when the entries are synced, together with these pairs of a key and a position.
    fn store(
        &self,
        entries: &[Entry],
        positions: &[(String, u64)],
    ) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Returns the last position that was synced under this key.
    fn stored_position(&self, key: &str) -> Option<u64>;
}

/// The times of the election; tests use shorter ones.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// Another gateway takes over if the Lease has not changed for this long. The reader renews it after a third.
    pub lease: Duration,
    /// The interval at which the other gateways read the Lease.
    pub poll: Duration,
    /// The minimum interval between two batches that are not full, which limits the updates of the Lease.
    pub batch: Duration,
    pub retries: RetryDelays,
}

impl Default for Timing {
    fn default() -> Timing {
        let lease = Duration::from_secs(15);
        let poll = Duration::from_secs(2);
        let batch = Duration::from_secs(1);
        Timing { lease, poll, batch, retries: RetryDelays::default() }
    }
}

/// One gateway's part in reading the events.
pub struct EventReader<S> {
    pub kubernetes: Kubernetes,
    pub settings: Events,
    /// A name that stays the same while the gateway has the same WAL, and that no other gateway has.
    pub identity: String,
    pub sink: S,
    pub status: Status,
    pub timing: Timing,
}

/// The reason why a gateway stops being the reader.
enum End {
    Stopped,
    /// The Lease has changed, or could not be updated.
    LeaseLost,
    Refused(String),
}

impl<S: EventSink> EventReader<S> {
    /// Takes part in the election, and reads while it holds the Lease. Releases the Lease when `stop` is cancelled.
    pub async fn run(self, stop: CancellationToken) {
        let Some(Some(client)) = stop.run_until_cancelled(self.connect()).await else { return };
        let mut election = Election::new(client.clone(), &self.settings, &self.identity, &self.status, self.timing);
        while let Some(mut lease) = election.acquire(&stop).await {
            tracing::info!(lease = self.settings.lease, "this gateway now reads the Kubernetes events");
            match self.read(&client, &election, &mut lease, &stop).await {
                End::Stopped => return election.release(lease).await,
                End::LeaseLost => {
                    tracing::info!("cannot renew the Lease; no events are read here until it is acquired again");
                    stop.run_until_cancelled(sleep(self.timing.poll)).await;
                }
                End::Refused(why) => {
                    tracing::warn!("cannot store Kubernetes events: {why}; another gateway may read them meanwhile");
                    election.release(lease).await;
                    stop.run_until_cancelled(sleep(self.timing.lease)).await;
                }
            }
        }
    }

    /// Returns a client as soon as the API's settings can be read, or `None` if the API is absent or disabled. The
    /// watch of pods reports unreadable settings.
    async fn connect(&self) -> Option<Client> {
        loop {
            match client::find(&self.kubernetes).await {
                Ok(ApiLocation::Off(why)) => {
                    tracing::warn!("`logs.events` has no effect: {why}");
                    return None;
                }
                Ok(ApiLocation::At(mut found)) => {
                    let retries = self.timing.retries;
                    found.read_timeout = Some(retries.silence_max());
                    if let Ok(client) = client::client(*found, retries.watches, Arc::new(|_| None)) {
                        return Some(client);
                    }
                }
                Err(_) => {}
            }
            sleep(SETTINGS_RETRY_INTERVAL).await;
        }
    }

    fn scopes(&self) -> BTreeSet<&str> {
        let listed = [&self.settings.namespaces, &self.kubernetes.namespaces].into_iter().find(|all| !all.is_empty());
        listed.map_or_else(|| [ALL_NAMESPACES].into(), |names| names.iter().map(String::as_str).collect())
    }

    async fn read(&self, client: &Client, election: &Election, lease: &mut HeldLease, stop: &CancellationToken) -> End {
        let scopes = self.scopes();
        if lease.was_own {
            // The last batch of this gateway may be synced although the Lease does not show it.
            for scope in &scopes {
                if let Some(stored) = self.sink.stored_position(&lease.key(scope)) {
                    lease.positions.set(scope, stored.max(lease.positions.of(scope)));
                }
            }
        }
        let (sender, receiver) = mpsc::channel(BATCH_MAX);
        let feed = |scope: &str| Feed {
            client: client.clone(),
            scope: scope.to_owned(),
            positions: lease.positions.clone(),
            format: self.settings.format,
            delays: self.timing.retries,
            status: self.status.watches("Event", "events", format!("events/{scope}")),
            out: sender.clone(),
        };
        let feeds: Vec<_> = scopes.iter().map(|scope| feed(scope).run()).collect();
        tokio::select! {
            end = self.store_batches(receiver, election, lease, stop) => end,
            _ = futures_util::future::join_all(feeds) => End::LeaseLost,
        }
    }

    /// Syncs each batch and then saves its position. Neither step is interrupted by `stop`.
    async fn store_batches(
        &self,
        mut progress: mpsc::Receiver<Progress>,
        election: &Election,
        lease: &mut HeldLease,
        stop: &CancellationToken,
    ) -> End {
        loop {
            let mut batch = Vec::new();
            tokio::select! {
                biased;
                () = stop.cancelled() => return End::Stopped,
                // This comes first, so that a reader that was paused learns of its successor before it stores anything.
                () = sleep_until(lease.renewed_at + self.timing.lease / 3) => {
                    match election.renew(lease).await {
                        Ok(()) => continue,
                        Err(()) => return End::LeaseLost,
                    }
                }
                _ = progress.recv_many(&mut batch, BATCH_MAX) => {}
            }
            let is_full = batch.len() == BATCH_MAX;
            let begun = Instant::now();
            let (entries, scopes, positions) = apply(batch, lease.positions.clone());
            if entries.is_empty() {
                lease.positions = positions;
                continue;
            }
            let reached: Vec<_> = scopes.iter().map(|scope| (lease.key(scope), positions.of(scope))).collect();
            if let Err(why) = self.sink.store(&entries, &reached).await {
                return End::Refused(why.to_string());
            }
            lease.positions = positions;
            if election.renew(lease).await.is_err() {
                return End::LeaseLost;
            }
            if !is_full {
                stop.run_until_cancelled(sleep_until(begun + self.timing.batch)).await;
            }
        }
    }
}

/// Returns the entries of a batch, the scopes that they come from, and the positions after them.
fn apply(batch: Vec<Progress>, mut positions: Positions) -> (Vec<Entry>, BTreeSet<String>, Positions) {
    let mut entries = Vec::new();
    let mut scopes = BTreeSet::new();
    for progress in batch {
        match progress {
            Progress::Reached { scope, version, entry } => {
                positions.set(&scope, version);
                scopes.extend(entry.is_some().then_some(scope));
                entries.extend(entry);
            }
            Progress::Rewound { version } => positions.forget_after(version),
        }
    }
    (entries, scopes, positions)
}

/// Adds the rule that is missing to the server's message about a forbidden request.
fn with_fix(error: ListWatchError, fix: &str) -> ListWatchError {
    match error {
        ListWatchError::Forbidden(why) => {
            ListWatchError::Forbidden(format!("{why}; for `logs.events`, grant the gateway's service account {fix}"))
        }
        other => other,
    }
}

#[cfg(test)]
mod tests;
