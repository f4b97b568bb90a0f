//! Turns bound listeners into a component.

use super::connection::{DRAIN, REPLACED_DRAIN};
use super::{Bound, ListenerContext, LocalAddress};
use component::{Endpoint, Prepared, Task};
use pods::PodIndex;
use store::Storage;
use store::budget::Budget;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

/// What the sources of this crate share with the rest of the gateway.
#[derive(Clone)]
pub struct ListenerServices {
    pub storage: Storage,
    pub budget: Budget,
    pub pods: PodIndex,
    pub context: ListenerContext,
    /// The runtime of [`super::start_threads`].
    pub threads: Handle,
    /// It is cancelled when the gateway shuts down.
    pub shutdown: CancellationToken,
}

/// Waits for the shutdown or the replacement of a listener, and returns how long its connections may then take.
async fn wait_for_stop(shutdown: &CancellationToken, replaced: &CancellationToken) -> std::time::Duration {
    tokio::select! {
        biased;
        () = shutdown.cancelled() => DRAIN,
        () = replaced.cancelled() => REPLACED_DRAIN,
    }
}

impl ListenerServices {
    /// Serves `bound` until the gateway shuts down or `stop` is cancelled. `endpoint` describes each address for users.
    pub(crate) fn serve(
        &self,
        bound: Bound,
        stop: &CancellationToken,
        endpoint: impl Fn(&LocalAddress) -> Endpoint,
    ) -> Prepared {
        let listeners = bound.addresses.iter().map(endpoint).collect();
        let stop = stop.clone();
        let shutdown = self.shutdown.clone();
        let work = Box::pin(async move {
            // The listener gets the time for its open connections through this channel, and then finishes them.
            let (drain_sender, drain_receiver) = tokio::sync::oneshot::channel();
            let serving = bound.serve(Box::pin(async { drain_receiver.await.unwrap_or(DRAIN) }));
            tokio::pin!(serving);
            tokio::select! {
                () = &mut serving => return,
                drain_time = wait_for_stop(&shutdown, &stop) => drop(drain_sender.send(drain_time)),
            }
            serving.await;
            // The supervisor takes an earlier end for a failure.
            stop.cancelled().await;
        });
        Prepared { listeners, ..Task::Shared { runtime: Some(self.threads.clone()), work }.into() }
    }
}
