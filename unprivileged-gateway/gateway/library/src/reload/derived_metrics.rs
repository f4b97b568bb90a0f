//! Periodically writes the metrics that are derived from records: span metrics, the service graph and those of stages.
//!
//! A *call* between two services has two *halves*, its client span and its server span, which may arrive at different
//! members of a cluster. Before each export, halves and series are forwarded to the member that owns them, which pairs
//! the halves and adds up the series.
//!
//! [`Derived`] holds the series and their settings, so neither a reload nor a restart of this component resets them.

use peers::cluster::{CallForwarder, Cluster};
use std::sync::Arc;
use std::time::Duration;
use store::{Derived, Intake};
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

/// How long half of a call stays on a member that does not own it, and how late an export can be.
const TICK: Duration = Duration::from_millis(500);

#[derive(Clone)]
pub struct DerivedMetrics {
    intake: Intake,
    derived: Arc<Derived>,
    /// Whether this gateway is in a cluster.
    is_member: bool,
    /// The lock also allows only one export at a time.
    forwarder: Arc<Mutex<CallForwarder>>,
}

impl DerivedMetrics {
    pub(super) fn new(intake: &Intake, derived: &Arc<Derived>, cluster: &Cluster) -> DerivedMetrics {
        let forwarder = CallForwarder::new(cluster.clone(), derived.clone(), intake.store().telemetry().clone());
        DerivedMetrics {
            intake: intake.clone(),
            derived: derived.clone(),
            is_member: !cluster.is_alone(),
            forwarder: Arc::new(Mutex::new(forwarder)),
        }
    }

    pub async fn run(self, stop: CancellationToken) {
        while stop.run_until_cancelled(self.next_tick()).await.is_some() {
            self.export(false).await;
            self.save_with(Derived::save_if_due).await;
        }
    }

    async fn save_with(&self, save: fn(&Derived)) {
        let derived = self.derived.clone();
        if let Err(error) = tokio::task::spawn_blocking(move || save(&derived)).await {
            tracing::error!(%error, "failed to save the derived metrics, will retry");
        }
    }

    async fn next_tick(&self) {
        if self.intake.may_derive() || self.is_member {
            // Exports fall due by the clock, also while no record arrives.
            tokio::time::sleep(TICK).await;
        } else {
            // Nothing is derived until a reload, so an idle gateway may sleep longer.
            self.intake.store().schedule().next_check(2 * TICK).await;
        }
    }

    /// Passes on or resolves all waiting halves, and syncs the metrics if they have changed.
    pub(super) async fn flush(&self) {
        // In a task of its own, the export is completed even if the caller stops waiting.
        let metrics = self.clone();
        if let Err(error) = tokio::spawn(async move { metrics.export_last().await }).await {
            tracing::error!(%error, "failed to write the last derived metrics");
        }
    }

    /// After a failed write, points wait for a checkpoint. No later tick would save one, so this does.
    async fn export_last(&self) {
        self.export(true).await;
        if self.derived.awaits_checkpoint() {
            self.save_with(Derived::save).await;
            self.export(true).await;
        }
    }

    /// `is_final` is set at shutdown, when the export must not wait for its interval.
    async fn export(&self, is_final: bool) {
        let mut forwarder = self.forwarder.lock().await;
        forwarder.forward().await;
        self.intake.export_span_metrics(is_final).await;
        self.intake.export_stage_metrics(is_final).await;
    }
}
