//! Sends the halves of calls that have no partner here to the member that owns their trace (ADR 29), and the samples of
//! the stage `sum` to the member that owns their sum (ADR 45). A batch that is refused is kept.
//!
//! A batch of sums is also kept if its fate is unknown, because its owner recognises repeats.

use super::Cluster;
use super::owners::{Fate, Owners};
use ::cluster::CALLS_BYTES_MAX;
use metrics::{spans, sum};
use std::sync::Arc;
use store::Derived;
use telemetry::Telemetry;

/// The sending side of one member.
pub struct CallForwarder {
    cluster: Cluster,
    derived: Arc<Derived>,
    telemetry: Telemetry,
    of_traces: Owners,
    of_sums: Owners,
}

impl CallForwarder {
    /// Also lets `store` receive the batches of other members.
    pub fn new(cluster: Cluster, derived: Arc<Derived>, telemetry: Telemetry) -> CallForwarder {
        if let Some(membership) = &cluster.0.membership {
            membership.derived.get_or_init(|| derived.clone());
        }
        let [of_traces, of_sums] = [spans::Batch::EMPTY, sum::EMPTY_BATCH].map(Owners::new);
        CallForwarder { cluster, derived, telemetry, of_traces, of_sums }
    }

    /// Sends everything that other members own, and what they must know of the admissions here.
    pub async fn forward(&mut self) {
        self.forward_halves().await;
        self.forward_sums().await;
    }

    async fn forward_halves(&mut self) {
        let CallForwarder { cluster, derived, telemetry, of_traces, .. } = self;
        if cluster.is_alone() || !derived.pairs_calls() || !of_traces.update(cluster).await {
            return;
        }
        let batches = derived.take_foreign_halves(of_traces.numbers(), CALLS_BYTES_MAX).await;
        let refused = parking_lot::Mutex::new(Vec::new());
        let settle = |at: usize, fate| match fate {
            Fate::Accepted => telemetry.span_metrics().sent(batches[at].halves),
            Fate::Refused => refused.lock().push(&batches[at]),
            _ => telemetry.span_metrics().lost(batches[at].halves),
        };
        let addressed: Vec<_> = batches.iter().map(|batch| (batch.member, &batch.bytes[..])).collect();
        of_traces.send(cluster, &addressed, &settle).await;

        for batch in refused.into_inner() {
            if !derived.receive_halves(&batch.bytes).await {
                telemetry.span_metrics().lost(batch.halves);
            }
        }
    }

    async fn forward_sums(&mut self) {
        let CallForwarder { cluster, derived, of_sums, .. } = self;
        let news = derived.take_sum_news();
        if cluster.is_alone() || !derived.sums_series() || !of_sums.update(cluster).await {
            of_sums.forget_told();
            return derived.keep_sums();
        }

        let encode = |news: Vec<sum::News>| news.into_iter().map(sum::batch_of).collect();
        of_sums.tell(cluster, encode(news), || encode(derived.all_sum_news())).await;

        loop {
            let (batches, has_more) = derived.foreign_sums(&of_sums.numbers(), CALLS_BYTES_MAX);
            let settle = |at: usize, fate| {
                if fate == Fate::Accepted {
                    derived.sums_were_taken(&batches[at]);
                }
            };
            let addressed: Vec<_> = batches.iter().map(|batch| (batch.member, &batch.bytes[..])).collect();
            if !(of_sums.send(cluster, &addressed, &settle).await && has_more) {
                return;
            }
        }
    }
}

impl Cluster {
    /// Hands a received batch to the store. Returns whether it was accepted, which means that it is synced.
    pub(super) async fn receive_calls(&self, batch: &[u8]) -> bool {
        let derived = self.0.membership.as_ref().and_then(|membership| membership.derived.get());
        match derived {
            Some(derived) if !self.is_terminating() && batch.starts_with(sum::EMPTY_BATCH) => {
                derived.receive_sums(batch).await
            }
            Some(derived) if !self.is_terminating() => derived.receive_halves(batch).await,
            _ => false,
        }
    }
}
