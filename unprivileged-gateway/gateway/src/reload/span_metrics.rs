//! The task that pairs calls and adds up series across the cluster, and writes all derived metrics.
//! It runs through all reloads, because the store
//! holds the series and their settings.

use peers::cluster::{CallForwarder, Cluster};
use std::time::Duration;
use store::Store;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::{CancellationToken, DropGuard};

/// How long a half stays on a member that does not own it, and how late an export can be.
const TICK: Duration = Duration::from_millis(500);

/// The handle of the task, which stops when the handle is dropped.
pub(super) struct SpanMetricsTask {
    /// It comes first, so that the task knows that it was stopped when its channel closes.
    _stop: DropGuard,
    flushes: mpsc::Sender<oneshot::Sender<()>>,
}

impl SpanMetricsTask {
    pub(super) fn start(store: &Store, cluster: &Cluster) -> SpanMetricsTask {
        let telemetry = store.telemetry().clone();
        let stop = CancellationToken::new();
        let store = store.clone();
        let (sender, mut flushes) = mpsc::channel::<oneshot::Sender<()>>(1);
        let mut forwarder = CallForwarder::new(cluster.clone(), store.clone(), telemetry.clone());
        tokio::spawn(component::watched("span metrics", telemetry, stop.clone(), async move {
            loop {
                let flush = match tokio::time::timeout(TICK, flushes.recv()).await {
                    Ok(None) => return,
                    received => received.ok().flatten(),
                };
                forwarder.forward().await;
                store.export_span_metrics(flush.is_some()).await;
                store.export_stage_metrics(flush.is_some()).await;
                // Dropping `flush` tells its sender that the export is synced.
            }
        }));
        SpanMetricsTask { _stop: stop.drop_guard(), flushes: sender }
    }

    /// Passes on or resolves all waiting halves, and writes the metrics if they have changed.
    pub(super) async fn flush(&self) {
        let (flush, finished) = oneshot::channel();
        if self.flushes.send(flush).await.is_ok() {
            let _ = finished.await;
        }
    }
}
