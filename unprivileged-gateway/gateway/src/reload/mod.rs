//! Reloads the configuration on SIGHUP, POST `/-/reload` or a file change ([`files`]), one reload at a time.
//!
//! An invalid configuration changes nothing. Otherwise the [`supervisor`] restarts the components whose settings
//! changed. Settings in `config::restart_only` keep their values and are reported.

mod component;
mod files;
mod listeners;
mod span_metrics;
mod supervisor;

use admin::reloads::{ReloadError, ReloadHandle, ReloadRequests, ReloadResult};
pub use listeners::BoundListeners;
pub use supervisor::{SharedServices, Supervisor};

use crate::systemd::Systemd;
use admin::Admin;
use arc_swap::ArcSwap;
use config::{Config, Loaded, Request, SystemEnvironment};
use files::Watch;
use std::sync::Arc;
use telemetry::{Telemetry, unix_ms};
use tokio::signal::unix::Signal;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

const FILE_CHANGE: &str = "a changed file";

pub struct Reloader {
    pub request: Request,
    /// The active configuration, which the WAL service also reads.
    pub config: Arc<ArcSwap<Config>>,
    pub supervisor: Supervisor,
    pub admin: Admin,
    pub telemetry: Telemetry,
    pub systemd: Systemd,
    pub reloads: ReloadHandle,
}

impl Reloader {
    /// Handles reloads until the gateway shuts down, then stops all components.
    pub async fn run(mut self, mut requested: ReloadRequests, mut hang_up: Signal, stopped: CancellationToken) {
        let mut watch = Watch::new(self.file_versions().await);
        let mut polls = tokio::time::interval(files::POLL_INTERVAL);
        polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let (trigger, reply) = tokio::select! {
                () = stopped.cancelled() => break,
                _ = hang_up.recv() => ("SIGHUP", None),
                Some(reply) = requested.recv() => ("/-/reload", Some(reply)),
                _ = polls.tick() => (FILE_CHANGE, None),
            };
            if trigger == FILE_CHANGE && !watch.is_due(self.file_versions().await) {
                continue;
            }
            self.systemd.reloading();
            watch.read(self.file_versions().await);
            let result = self.reload(trigger).await;
            let state = match &result {
                Ok(_) => "serving".to_owned(),
                Err(_) => "serving; reload failed, keeping the previous configuration".to_owned(),
            };
            self.systemd.ready(&state);
            if let Some(reply) = reply {
                // The client may have disconnected.
                let _ = reply.send(result);
            }
        }
        self.supervisor.end().await;
    }

    async fn file_versions(&self) -> files::FileVersions {
        let request = self.request.clone();
        let others = self.supervisor.certificates();
        // File access can block, for example on a network file system.
        tokio::task::spawn_blocking(move || files::versions(&request, &others)).await.unwrap_or_default()
    }

    async fn reload(&mut self, trigger: &str) -> ReloadResult {
        let request = self.request.clone();
        let loaded = tokio::task::spawn_blocking(move || config::load(&request, &SystemEnvironment)).await;
        let loaded = match loaded {
            Ok(Ok(loaded)) => loaded,
            Ok(Err(findings)) => return Err(self.refuse(trigger, ReloadError::Invalid(findings))),
            Err(e) => return Err(self.refuse(trigger, ReloadError::Panicked(e))),
        };
        let (config, needs_restart) = config::restart_only::retain_fixed(&self.config.load(), loaded.config.clone());
        let change = match self.supervisor.apply(&config).await {
            Ok(change) => change,
            Err(error) => return Err(self.refuse(trigger, ReloadError::NotApplied(error.into()))),
        };
        self.admin.set_authorization(&config.http);
        self.config.store(Arc::new(config));
        self.telemetry.config_loaded(&fingerprint(&loaded));
        self.reloads.change(|status| {
            status.set_loaded(&loaded, &change.addresses);
            status.needs_restart = needs_restart.clone();
        });
        let text = describe_change(&loaded, &change, &needs_restart);
        for line in text.lines() {
            tracing::info!(asked_by = trigger, "configuration: {line}");
        }
        Ok(text)
    }

    /// Logs a failed reload and publishes it in the status. The previous configuration stays active.
    fn refuse(&self, trigger: &str, error: ReloadError) -> ReloadError {
        let text = error.to_string();
        tracing::error!(asked_by = trigger, "reload failed; keeping the previous configuration:\n{text}");
        self.telemetry.config_refused();
        self.reloads.change(|status| status.refused = Some(api::FailedReload { at_ms: unix_ms(), text }));
        error
    }
}

/// Describes the result of a reload, one line per change.
fn describe_change(loaded: &Loaded, change: &supervisor::Change, needs_restart: &[&str]) -> String {
    let mut lines = vec![match change.parts.as_slice() {
        [] => "loaded; no component changed".to_owned(),
        parts => format!("loaded; changed: {}", parts.join(", ")),
    }];
    if !needs_restart.is_empty() {
        lines.push(format!("needs a restart: {}", needs_restart.join(", ")));
    }
    lines.extend(change.failed.iter().map(|why| format!("failed to start: {why}")));
    let warnings = loaded.findings.render();
    if !warnings.is_empty() {
        lines.push(warnings);
    }
    lines.join("\n")
}

/// Returns the value of `alloy_config_hash`. The hash is not cryptographic.
pub fn fingerprint(loaded: &Loaded) -> String {
    format!("{:016x}", xxhash_rust::xxh3::xxh3_64(loaded.yaml().as_bytes()))
}
