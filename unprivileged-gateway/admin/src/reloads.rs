//! The status of the configuration in force, and the channel that requests a reload and waits for its result.

use crate::{Addresses, ConfigPage};
use arc_swap::ArcSwap;
use serde::Serialize;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

/// Reloads that may be requested while one is under way.
const WAITING: usize = 16;

/// The text for the client. `Err`: nothing was changed.
pub type Answer = Result<String, String>;
/// The admin API's handle for requesting reloads.
pub type ReloadRequests = mpsc::Receiver<oneshot::Sender<Answer>>;

/// A configuration that was not taken.
#[derive(Clone, Debug, Serialize)]
pub struct Refused {
    pub at_ms: u64,
    /// What `gateway check` prints.
    pub text: String,
}

#[derive(Clone, Debug, Default)]
pub struct ConfigStatus {
    pub page: ConfigPage,
    pub at_start: Vec<config::Explained>,
    /// Flags and variables of the start; they apply to any later file too.
    pub overrides: Vec<config::Override>,
    pub addresses: Addresses,
    /// Since when it is in force.
    pub loaded_ms: u64,
    /// The newest attempt, if it failed.
    pub refused: Option<Refused>,
    /// Keys whose new value waits for a restart.
    pub needs_restart: Vec<&'static str>,
}

/// The status and the request channel. Cheap to clone.
#[derive(Clone)]
pub struct ReloadHandle {
    shown: Arc<ArcSwap<ConfigStatus>>,
    requests: mpsc::Sender<oneshot::Sender<Answer>>,
}

impl ReloadHandle {
    pub fn new(shown: ConfigStatus) -> (ReloadHandle, ReloadRequests) {
        let (requests, requested) = mpsc::channel(WAITING);
        (ReloadHandle { shown: Arc::new(ArcSwap::from_pointee(shown)), requests }, requested)
    }

    pub fn shown(&self) -> Arc<ConfigStatus> {
        self.shown.load_full()
    }

    /// Reads the files again, and waits for what comes of it.
    pub async fn reload(&self) -> Answer {
        let (reply, answer) = oneshot::channel();
        let gone = || "this gateway is about to end and reads no configuration".to_owned();
        self.requests.send(reply).await.map_err(|_| gone())?;
        answer.await.map_err(|_| gone())?
    }

    pub fn change(&self, change: impl FnOnce(&mut ConfigStatus)) {
        let mut shown = ConfigStatus::clone(&self.shown.load());
        change(&mut shown);
        self.shown.store(Arc::new(shown));
    }
}
