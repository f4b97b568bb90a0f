//! Keeps the [`EdgeRegistry`] saved, and the same on all members of a core.
//!
//! Invariant: a member adopts decisions only from the responses of members that it has asked itself. A request can make
//! it ask, but cannot tell it anything, so a core cannot revoke the edges of one of its own edges.

use super::wire::{self, EdgeRequest, Listing, Request};
use super::{Channel, Queries, Signals, members};
use crate::cluster::{Cluster, OtherMember};
use crate::edge_registry::{EdgeRegistry, Snapshot};
use futures_util::future::join_all;
use model::signal::Signal;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use store::Store;
use telemetry::fleet::EXCHANGE_INTERVAL;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// Without a new edge or decision, the times of the last contacts are saved this often.
const SAVE_EVERY: Duration = Duration::from_secs(60);
/// The time that a member has to respond, and to ask the others first.
const FETCH_TIMEOUT: Duration = Duration::from_secs(2);
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(5);
/// A starting member tries this long to get a response from every other one.
const FIRST_FETCH_TIMEOUT: Duration = Duration::from_secs(10);
const FIRST_FETCH_INTERVAL: Duration = Duration::from_millis(200);

impl Queries {
    pub fn edge_registry(&self) -> &Arc<EdgeRegistry> {
        &self.0.edge_registry
    }

    /// Runs until it is stopped. `has_listener` says whether `receive.edge` is configured at the moment.
    pub async fn keep_edges(
        self,
        cluster: Cluster,
        store: Store,
        has_listener: impl Fn() -> bool,
        stop: CancellationToken,
    ) {
        self.0.cluster.get_or_init(|| cluster);
        let keep = async {
            let mut listed = Vec::new();
            let (mut saved_at, mut fetched_at, mut fetched_from) = (Instant::now(), Instant::now(), Vec::new());
            loop {
                if has_listener() && !self.0.has_asked_for_edges.is_cancelled() {
                    self.fetch_first_edge_decisions().await;
                }
                let members: Vec<u64> = self.members().iter().map(|member| member.incarnation).collect();
                if has_listener() && (members != fetched_from || fetched_at.elapsed() >= EXCHANGE_INTERVAL) {
                    // A member that has just started may not respond yet.
                    fetched_from = if self.fetch_edge_decisions().await { members } else { Vec::new() };
                    fetched_at = Instant::now();
                }

                let ids = self.list_absent_edges();
                if ids != listed || !ids.is_empty() && saved_at.elapsed() >= SAVE_EVERY {
                    self.save_edges().await;
                    for gone in listed.iter().filter(|id| !ids.contains(id)) {
                        self.links().forget_absent(gone);
                    }
                    (listed, saved_at) = (ids, Instant::now());
                }
                store.schedule().next_check(CHECK_EVERY).await;
            }
        };
        stop.run_until_cancelled(keep).await;
        self.save_edges().await;
    }

    /// Learns what was revoked while this member was stopped. A member that finds no other one has only its own list.
    async fn fetch_first_edge_decisions(&self) {
        while self.0.cluster.get().is_some_and(|cluster| cluster.awaited().is_some()) {
            sleep(FIRST_FETCH_INTERVAL).await;
        }

        let deadline = Instant::now() + FIRST_FETCH_TIMEOUT;
        while !self.fetch_edge_decisions().await {
            if Instant::now() >= deadline {
                tracing::warn!("admitting edges although a member has not said which ones it has revoked");
                break;
            }
            sleep(FIRST_FETCH_INTERVAL).await;
        }
        self.0.has_asked_for_edges.cancel();
    }

    /// Whether this member has asked the others for their decisions. It waits a short time for that.
    pub(crate) async fn may_admit_edges(&self) -> bool {
        self.0.cluster_auth.is_none() || timeout(FETCH_TIMEOUT, self.0.has_asked_for_edges.cancelled()).await.is_ok()
    }

    /// Makes queries name the edges that are not connected. Returns the IDs of all edges.
    fn list_absent_edges(&self) -> Vec<String> {
        let edges = self.edge_registry().edges();
        for edge in &edges {
            self.links().note_absent(&edge.id, &edge.report.name, Signals::of(&Signal::ALL));
        }
        edges.into_iter().map(|edge| edge.id).collect()
    }

    pub(crate) async fn save_edges(&self) {
        if let Err(error) = self.edge_registry().save().await {
            tracing::warn!(%error, "cannot save the list of edges, will retry");
        }
    }

    fn members(&self) -> Vec<OtherMember> {
        self.0.cluster.get().map(Cluster::present_members).unwrap_or_default()
    }

    /// Adopts what the other members know, and saves new decisions. Returns whether all have responded.
    pub(crate) async fn fetch_edge_decisions(&self) -> bool {
        let members = self.members();
        let replies = join_all(members.iter().map(|member| self.ask_for_edges(member, EdgeRequest::Send))).await;
        let is_complete = replies.iter().all(Option::is_some);

        let mut has_changed = false;
        for snapshot in replies.into_iter().flatten() {
            has_changed |= self.edge_registry().merge(snapshot);
        }
        if has_changed {
            self.save_edges().await;
        }
        is_complete
    }

    /// Whether any member knows an edge of this name.
    pub async fn knows_edge(&self, name: &str) -> bool {
        self.fetch_edge_decisions().await;
        self.edge_registry().knows(name)
    }

    /// Syncs the decisions about a name, and makes the other members adopt them. Returns the names of those that have
    /// not confirmed that.
    pub async fn publish_edge_decision(&self, name: &str) -> io::Result<Vec<String>> {
        let registry = self.edge_registry();
        registry.save().await?;

        let members = self.members();
        let replies =
            join_all(members.iter().map(|member| self.ask_for_edges(member, EdgeRequest::FetchAndSend))).await;
        for snapshot in replies.iter().flatten() {
            registry.merge(snapshot.clone());
        }

        let has_confirmed =
            |reply: &Option<Snapshot>| reply.as_ref().is_some_and(|it| registry.is_confirmed_by(it, name));
        let unconfirmed = members.into_iter().zip(&replies).filter(|(_, reply)| !has_confirmed(reply));
        let absent = self.0.cluster.get().into_iter().flat_map(Cluster::absent_members);
        let names: BTreeSet<String> = unconfirmed.map(|(member, _)| member.name).chain(absent).collect();
        Ok(names.into_iter().collect())
    }

    /// Returns `None` if the member does not respond.
    async fn ask_for_edges(&self, member: &OtherMember, edges: EdgeRequest) -> Option<Snapshot> {
        let ask = async {
            let connection = members::connect(self.0.cluster_auth.as_ref(), member.address.clone().ok()?).await.ok()?;
            let request = Request { edges: Some(edges), ..Request::default() };
            let body = wire::open(self.call(&Channel::Quic(connection), &request).await.ok()?).await.ok()?;
            Some(serde_json::from_slice::<Listing>(&body).ok()?.edges.unwrap_or_default())
        };
        timeout(if edges == EdgeRequest::Send { FETCH_TIMEOUT } else { PUBLISH_TIMEOUT }, ask).await.ok()?
    }

    pub(super) async fn respond_with_edges(&self, request: EdgeRequest) -> Snapshot {
        if request == EdgeRequest::FetchAndSend {
            self.fetch_edge_decisions().await;
        }
        self.edge_registry().snapshot()
    }
}
