//! The status of the active configuration, and the channel for requesting a reload.

use crate::{Addresses, ConfigPage};
use arc_swap::ArcSwap;
use serde::Serialize;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

/// The maximum number of requests that can queue while a reload is running.
const QUEUE_LEN: usize = 16;

/// The message for the client. After an error, nothing has changed.
pub type ReloadResult = Result<String, String>;
/// The receiving end of the reload requests.
pub type ReloadRequests = mpsc::Receiver<oneshot::Sender<ReloadResult>>;

/// A reload that failed.
#[derive(Clone, Debug, Serialize)]
pub struct Refused {
    pub at_ms: u64,
    /// The error, as `gateway check` prints it.
    pub text: String,
}

#[derive(Clone, Debug, Default)]
pub struct ConfigStatus {
    pub page: ConfigPage,
    pub at_start: Vec<config::Explained>,
    /// The flags and environment variables from startup, which also apply to every reload.
    pub overrides: Vec<config::Override>,
    pub addresses: Addresses,
    /// The time at which the active configuration was loaded.
    pub loaded_ms: u64,
    /// The latest reload, if it failed.
    pub refused: Option<Refused>,
    /// The keys whose new value takes effect only after a restart.
    pub needs_restart: Vec<&'static str>,
}

/// The configuration status and the sender of reload requests. It is cheap to clone.
#[derive(Clone)]
pub struct ReloadHandle {
    shown: Arc<ArcSwap<ConfigStatus>>,
    requests: mpsc::Sender<oneshot::Sender<ReloadResult>>,
}

impl ReloadHandle {
    pub fn new(shown: ConfigStatus) -> (ReloadHandle, ReloadRequests) {
        let (requests, receiver) = mpsc::channel(QUEUE_LEN);
        (ReloadHandle { shown: Arc::new(ArcSwap::from_pointee(shown)), requests }, receiver)
    }

    pub fn shown(&self) -> Arc<ConfigStatus> {
        self.shown.load_full()
    }

    /// Requests a reload and waits for its result.
    pub async fn reload(&self) -> ReloadResult {
        let (reply, result) = oneshot::channel();
        let shutting_down = || "cannot reload because the gateway is shutting down".to_owned();
        self.requests.send(reply).await.map_err(|_| shutting_down())?;
        result.await.map_err(|_| shutting_down())?
    }

    pub fn change(&self, change: impl FnOnce(&mut ConfigStatus)) {
        let mut shown = ConfigStatus::clone(&self.shown.load());
        change(&mut shown);
        self.shown.store(Arc::new(shown));
    }
}
