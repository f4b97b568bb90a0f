//! Sends the halves of calls that have no partner here to the member that owns their trace (ADR 29), and the samples of
//! the stage `sum` to the member that owns their sum (ADR 42). A batch that is refused is kept.

use super::Cluster;
use super::owners::{Fate, Owners};
use ::cluster::CALLS_BYTES_MAX;
use metrics::{spans, sum};
use store::Store;
use telemetry::Telemetry;

/// The sending side of one member.
pub struct CallForwarder {
    cluster: Cluster,
    store: Store,
    telemetry: Telemetry,
    of_traces: Owners,
    of_sums: Owners,
}

impl CallForwarder {
    /// Also lets `store` receive the batches of other members.
    pub fn new(cluster: Cluster, store: Store, telemetry: Telemetry) -> CallForwarder {
        if let Some(membership) = &cluster.0.membership {
            membership.store.get_or_init(|| store.clone());
        }
        let [of_traces, of_sums] = [spans::Batch::EMPTY, sum::EMPTY_BATCH].map(Owners::new);
        CallForwarder { cluster, store, telemetry, of_traces, of_sums }
    }

    /// Sends everything that other members own.
    pub async fn forward(&mut self) {
        self.forward_halves().await;
        self.forward_sums().await;
    }

    async fn forward_halves(&mut self) {
        let CallForwarder { cluster, store, telemetry, of_traces, .. } = self;
        if cluster.is_alone() || !store.pairs_calls() || !of_traces.update(cluster).await {
            return;
        }
        let batches = store.take_foreign_halves(of_traces.numbers(), CALLS_BYTES_MAX);
        let settle = |at: usize, fate| match fate {
            Fate::Accepted => telemetry.span_metrics().sent(batches[at].halves),
            Fate::Refused if store.receive_halves(&batches[at].bytes) => {}
            _ => telemetry.span_metrics().lost(batches[at].halves),
        };
        let addressed: Vec<_> = batches.iter().map(|batch| (batch.member, &batch.bytes[..])).collect();
        of_traces.send(cluster, &addressed, &settle).await;
    }

    async fn forward_sums(&mut self) {
        let CallForwarder { cluster, store, of_sums, .. } = self;
        if cluster.is_alone() || !store.sums_series() || !of_sums.update(cluster).await {
            return store.keep_sums();
        }
        let batches = store.take_foreign_sums(of_sums.numbers(), CALLS_BYTES_MAX);
        let settle = |at: usize, fate| match fate {
            Fate::Accepted => {}
            Fate::Refused if store.receive_sums(&batches[at].bytes) => {}
            _ => store.count_lost_sums(batches[at].samples),
        };
        let addressed: Vec<_> = batches.iter().map(|batch| (batch.member, &batch.bytes[..])).collect();
        of_sums.send(cluster, &addressed, &settle).await;
    }
}

impl Cluster {
    /// Hands a received batch to the store. Returns whether it was accepted.
    pub(super) fn receive_calls(&self, batch: &[u8]) -> bool {
        let store = self.0.membership.as_ref().and_then(|membership| membership.store.get());
        let receive = if batch.starts_with(sum::EMPTY_BATCH) { Store::receive_sums } else { Store::receive_halves };
        !self.is_terminating() && store.is_some_and(|store| receive(store, batch))
    }
}
