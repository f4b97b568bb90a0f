//! The task that pairs calls across the cluster and writes span metrics. It runs through all reloads, because the store
//! holds the series and their settings.

use super::SharedServices;
use peers::cluster::CallForwarder;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// How long a half stays on a member that does not own it, and how late an export can be.
const TICK: Duration = Duration::from_millis(500);

/// The handle of the task, which stops when the handle is dropped.
pub(super) struct SpanMetricsTask(mpsc::Sender<oneshot::Sender<()>>);

impl SpanMetricsTask {
    pub(super) fn start(SharedServices { store, cluster, telemetry, .. }: &SharedServices) -> SpanMetricsTask {
        let store = store.clone();
        let (sender, mut flushes) = mpsc::channel::<oneshot::Sender<()>>(1);
        let mut forwarder = CallForwarder::new(cluster.clone(), store.clone(), telemetry.clone());
        tokio::spawn(async move {
            loop {
                let flush = match tokio::time::timeout(TICK, flushes.recv()).await {
                    Ok(None) => return,
                    received => received.ok().flatten(),
                };
                forwarder.forward().await;
                store.export_span_metrics(flush.is_some()).await;
                // Dropping `flush` tells its sender that the export is synced.
            }
        });
        SpanMetricsTask(sender)
    }

    /// Passes on or resolves all waiting halves, and writes the metrics if they have changed.
    pub(super) async fn flush(&self) {
        let (flush, finished) = oneshot::channel();
        if self.0.send(flush).await.is_ok() {
            let _ = finished.await;
        }
    }
}
