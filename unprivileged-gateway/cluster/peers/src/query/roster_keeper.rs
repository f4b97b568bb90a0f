//! Keeps the [`Roster`] current, saves it, and exchanges it with the other members.

use super::roster::{Departure, Roster};
use super::wire::{self, Listing, Request};
use super::{Channel, Queries, members};
use crate::cluster::{Cluster, MISSED_FOR, OtherMember};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::time::Duration;
use store::Store;
use telemetry::unix_ms;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use wal::Durability;

/// The name of the file in `storage.path`.
const FILE: &str = "nodes.json";
const TICK: Duration = Duration::from_millis(500);
/// Without a new node, the list is saved and fetched this often.
const REFRESH_EVERY: Duration = Duration::from_secs(60);
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Saved {
    saved_ms: u64,
    nodes: Roster,
}

impl Queries {
    /// Loads the list from the storage directory. A damaged file counts as empty.
    pub fn restore_roster(&self, storage: &Path) {
        let file = store::saved_state::read_file_at_start(&storage.join(FILE)).unwrap_or_default();
        let Saved { saved_ms, mut nodes } = serde_json::from_slice(&file).unwrap_or_default();
        nodes.resume(saved_ms, unix_ms());
        *self.0.roster.lock() = nodes;
    }

    /// Runs until it is stopped.
    pub async fn keep_roster(self, cluster: Cluster, store: Store, stop: CancellationToken) {
        let mut refresh_at = Instant::now();
        let mut asked = Vec::new();
        let keep = async {
            loop {
                let retention = store.logs().map(|shard| shard.log.retention()).fold(MISSED_FOR, Duration::max);
                let (members, has_new_node) = self.note_present(&cluster, retention);
                let is_due = Instant::now() >= refresh_at;
                if is_due {
                    refresh_at = Instant::now() + REFRESH_EVERY;
                    asked.clear();
                }
                let unasked = members.iter().filter(|member| !asked.contains(&member.incarnation));
                let replies =
                    join_all(unasked.map(async |member| (member.incarnation, self.exchange(member, None).await)));
                let replies = replies.await;
                if is_due || has_new_node || !replies.is_empty() {
                    self.save(&store).await;
                }
                // A member that has just joined may not respond yet, but one that refuses is not asked all the time.
                asked.extend(replies.into_iter().filter(|(_, is_settled)| *is_settled).map(|(life, _)| life));
                if cluster.is_alone() {
                    store.schedule().next_check(TICK).await;
                } else {
                    // Other members can change at any time, so an idle member does not check less often.
                    sleep(TICK).await;
                }
            }
        };
        stop.run_until_cancelled(keep).await;
        self.note_present(&cluster, Duration::MAX);
        self.save(&store).await;
    }

    /// Returns the other members that are present, and whether any node is new.
    fn note_present(&self, cluster: &Cluster, retention: Duration) -> (Vec<OtherMember>, bool) {
        let members = cluster.present_members();
        let links = self.links().list();
        let now_ms = unix_ms();
        let mut roster = self.0.roster.lock();
        let mut has_new_node = false;
        for member in &members {
            has_new_node |= roster.see(&member.name, Some(member.incarnation), now_ms);
        }
        for link in links.iter().filter(|link| link.is_collector()) {
            has_new_node |=
                members.iter().all(|member| member.name != link.name) && roster.see(&link.name, None, now_ms);
        }
        roster.keep_from(now_ms.saturating_sub(u64::try_from(retention.as_millis()).unwrap_or(u64::MAX)));
        (members, has_new_node)
    }

    /// Tells the other members that this one leaves.
    pub(crate) async fn announce(&self, cluster: &Cluster, departure: Departure) {
        let members = cluster.present_members();
        join_all(members.iter().map(|member| self.exchange(member, Some(departure.clone())))).await;
    }

    /// Fetches a member's list. Returns false if it should be asked again soon.
    async fn exchange(&self, member: &OtherMember, departure: Option<Departure>) -> bool {
        let fetch = async {
            let connection = members::connect(self.0.cluster_auth.as_ref(), member.address.clone().ok()?).await.ok()?;
            let request = Request { wants_roster: departure.is_none(), departure, ..Request::default() };
            Some(async { wire::open(self.call(&Channel::Quic(connection), &request).await?).await }.await)
        };
        let Ok(Some(response)) = timeout(EXCHANGE_TIMEOUT, fetch).await else { return true };
        let Ok(body) = response else { return false };
        let Listing { roster, .. } = serde_json::from_slice(&body).unwrap_or_default();
        self.0.roster.lock().merge(roster.unwrap_or_default());
        true
    }

    /// A failure is only logged, because the other members have the list too.
    async fn save(&self, store: &Store) {
        let saved = Saved { saved_ms: unix_ms(), nodes: self.0.roster.lock().clone() };
        if saved.nodes == Roster::default() {
            return;
        }
        let disk = store.directory().volume().disk("");
        let write = move || disk.replace_file(FILE, &serde_json::to_vec(&saved)?, Durability::Cached);
        if let Ok(Err(error)) = tokio::task::spawn_blocking(write).await {
            tracing::debug!(%error, "cannot write the list of nodes");
        }
    }
}
