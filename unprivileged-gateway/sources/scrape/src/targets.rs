//! The targets of scraping, as discovery publishes them and the web UI shows them.

use crate::client::{Client, FetchError, ScrapeResponse, secrets_of};
use crate::scrape_loop::LoopStatus;
use crate::target_set::ActiveTarget;
use config::SecretMask;
use discovery::JobRegistry;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

/// The registry that discovery writes to, and the status of the scrape loop. The web UI reads both. It is cheap to
/// clone.
#[derive(Clone, Default)]
pub struct Targets {
    pub registry: JobRegistry,
    pub loop_status: LoopStatus,
    /// Whether any destination accepts created timestamps.
    pub start_timestamps: Arc<AtomicBool>,
    /// The client of the scrape loop.
    pub client: Arc<OnceLock<Client>>,
}

impl Targets {
    /// Requests a target's metrics as text, now, with its job's credentials and limits. Nothing is stored.
    ///
    /// Returns the response, and the secrets that must be masked in it before it is shown.
    pub async fn fetch_text(&self, active: &ActiveTarget) -> Result<(ScrapeResponse, SecretMask), FetchTextError> {
        let client = self.client.get().ok_or(FetchTextError::NotRunning)?;
        let target = &active.target;
        let settings = &active.settings;
        let response = client.get(target, settings, "text/plain", &mut Default::default()).await?;
        let secrets = secrets_of(target, settings, response.authorization.as_ref());
        Ok((response, secrets))
    }
}

/// Why [`Targets::fetch_text`] has no response.
#[derive(Debug, thiserror::Error)]
pub enum FetchTextError {
    #[error("scraping is not running")]
    NotRunning,
    #[error(transparent)]
    Fetch(#[from] FetchError),
}
