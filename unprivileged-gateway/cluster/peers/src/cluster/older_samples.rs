//! Asks the other members whether they have older samples of the targets that this one has taken over, and answers
//! their questions. [`store::moved_targets`] decides what waits.
//!
//! The answer "yes" is an accepted message. So a member that is unreachable, or does not know the question, delays
//! nobody.

use super::Cluster;
use futures_util::future::join_all;
use model::signal::Signal;
use std::sync::atomic::Ordering;
use std::time::Duration;
use store::moved_targets::OlderSamples;
use store::{SignalLog, Store};

/// The first byte of a question, which an [`OlderSamples`] in JSON follows.
pub(super) const QUESTION: u8 = 0x83;
const ASK_EVERY: Duration = Duration::from_millis(250);

impl Cluster {
    fn metrics(&self) -> Option<(&Store, &SignalLog)> {
        let store = &self.0.hand_over.as_ref()?.store;
        Some((store, store.log(Signal::Metrics)?))
    }

    /// Keeps the samples that are stored from now on behind those of the other members.
    pub(super) fn expect_new_targets(&self) {
        let registries = self.0.registries.lock().iter().map(|(jobs, _)| jobs.clone()).collect::<Vec<_>>();
        let mut jobs = registries.iter().flat_map(|registry| registry.jobs().into_values());
        if let Some((store, metrics)) = self.metrics()
            && jobs.any(|job| job.targets.iter().any(|target| job.shares(target)))
        {
            store.moved_targets().add_barrier(metrics);
        }
    }

    /// Opens each barrier when no other member has older samples. It runs until it is dropped.
    pub(super) async fn ask_for_older_samples(self) {
        let (Some(membership), Some(hand_over)) = (&self.0.membership, &self.0.hand_over) else { return };
        let mut changes = self.0.changes.subscribe();
        loop {
            if !hand_over.store.moved_targets().has_barriers() && changes.changed().await.is_err() {
                return;
            }
            // The members that a new process has not met yet are not absent.
            if !membership.joining.load(Ordering::SeqCst) {
                self.open_barriers().await;
            }
            tokio::time::sleep(ASK_EVERY).await;
        }
    }

    async fn open_barriers(&self) {
        let Some((store, metrics)) = self.metrics() else { return };
        let table = self.0.table.load_full();
        for question in store.moved_targets().questions(metrics) {
            let mut message = vec![QUESTION];
            serde_json::to_writer(&mut message, &question).expect("a question has only text keys");
            let others = table.members.iter().filter(|member| !member.is_self);
            let answers = join_all(others.map(|member| self.ask(member.info.addr, &message))).await;
            if !answers.iter().any(|answer| matches!(answer, Ok(true))) {
                store.moved_targets().open(&question);
            }
        }
    }

    /// Answers a message that begins with [`QUESTION`].
    pub(super) async fn has_older_samples(&self, message: &[u8]) -> bool {
        let Ok(question) = serde_json::from_slice::<OlderSamples>(&message[1..]) else { return false };
        let cluster = self.clone();
        let answer = tokio::task::spawn_blocking(move || {
            // A member that cannot read its WAL will not deliver those samples soon.
            let has_older = |(store, metrics): (&Store, _)| store.moved_targets().has_older(metrics, &question);
            matches!(cluster.metrics().map(has_older), Some(Ok(true)))
        });
        answer.await.unwrap_or(false)
    }
}
