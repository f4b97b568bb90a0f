//! The status of the active configuration, and the channel for requesting a reload.

use api::{ActiveConfig, ConfigValue, FailedReload};
use arc_swap::ArcSwap;
use config::Loaded;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

/// The maximum number of requests that can queue while a reload is running.
const QUEUE_LEN: usize = 16;

/// Why a reload has changed nothing.
#[derive(Debug, thiserror::Error)]
pub enum ReloadError {
    #[error("cannot reload because the gateway is shutting down")]
    ShuttingDown,
    #[error("{0}")]
    Invalid(config::Findings),
    #[error("error: the configuration files did not respond within {0} s\nconfiguration not loaded")]
    TimedOut(u64),
    #[error("error: a sync in storage.path hangs\nconfiguration not loaded; it is tried again when the disk responds")]
    DiskHangs,
    #[error("loading the configuration panicked: {0}")]
    Panicked(tokio::task::JoinError),
    /// The configuration is valid, but a component cannot use it.
    #[error("error: {0}\nconfiguration not loaded")]
    NotApplied(Box<dyn std::error::Error + Send + Sync>),
}

/// The report for the client, or why nothing has changed.
pub type ReloadResult = Result<String, ReloadError>;
pub type ReloadRequests = mpsc::Receiver<oneshot::Sender<ReloadResult>>;

#[derive(Clone, Debug, Default)]
pub struct ConfigStatus {
    pub active: ActiveConfig,
    pub at_start: Vec<ConfigValue>,
    /// The flags and environment variables from startup, which also apply to every reload.
    pub overrides: Vec<config::Override>,
    /// The URL of the web UI.
    pub ui_address: Option<String>,
    /// The time at which the active configuration was loaded.
    pub loaded_ms: u64,
    /// The latest reload, if it failed.
    pub refused: Option<FailedReload>,
    /// The keys whose new value takes effect only after a restart.
    pub needs_restart: Vec<&'static str>,
    /// The active value of `kubernetes.collectors`.
    pub collectors: Option<config::Collectors>,
    /// The active value of `kubernetes.node`, unless that is empty.
    pub kubernetes_node: Option<String>,
}

impl ConfigStatus {
    /// Records that `loaded` is now active.
    pub fn set_loaded(&mut self, loaded: &Loaded) {
        self.collectors = loaded.config.kubernetes.as_ref().and_then(|kubernetes| kubernetes.collectors.clone());
        let node = loaded.config.kubernetes.as_ref().map(|kubernetes| kubernetes.node.clone());
        self.kubernetes_node = node.filter(|node| !node.is_empty());
        let files = loaded.files.iter().map(|file| file.display().to_string()).collect();
        self.active = ActiveConfig { yaml: loaded.yaml(), files, explain: loaded.explain() };
        self.loaded_ms = telemetry::unix_ms();
        self.refused = None;
    }

    pub fn has_section(&self, section: &str) -> bool {
        let is_within = |rest: &str| rest.is_empty() || rest.starts_with(['.', '[']);
        self.active.explain.iter().any(|value| value.path.strip_prefix(section).is_some_and(is_within))
    }

    /// Whether the operator has written a section, and has not just got it with the built-in configuration.
    pub fn asks_for(&self, section: &str) -> bool {
        let is_written = |value: &ConfigValue| value.path.starts_with(section) && value.layer != "default";
        !self.active.files.is_empty() || self.active.explain.iter().any(is_written)
    }
}

/// The configuration status and the sender of reload requests. It is cheap to clone.
#[derive(Clone)]
pub struct ReloadHandle {
    status: Arc<ArcSwap<ConfigStatus>>,
    requests: mpsc::Sender<oneshot::Sender<ReloadResult>>,
}

impl ReloadHandle {
    pub fn new(status: ConfigStatus) -> (ReloadHandle, ReloadRequests) {
        let (requests, receiver) = mpsc::channel(QUEUE_LEN);
        (ReloadHandle { status: Arc::new(ArcSwap::from_pointee(status)), requests }, receiver)
    }

    pub fn status(&self) -> Arc<ConfigStatus> {
        self.status.load_full()
    }

    /// Requests a reload and waits for its result.
    pub async fn reload(&self) -> ReloadResult {
        let (reply, result) = oneshot::channel();
        self.requests.send(reply).await.map_err(|_| ReloadError::ShuttingDown)?;
        result.await.map_err(|_| ReloadError::ShuttingDown)?
    }

    pub fn change(&self, change: impl FnOnce(&mut ConfigStatus)) {
        let mut status = ConfigStatus::clone(&self.status.load());
        change(&mut status);
        self.status.store(Arc::new(status));
    }
}
