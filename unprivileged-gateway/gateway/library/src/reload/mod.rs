//! Reloads the configuration on SIGHUP, POST `/-/reload`, a request of the unit ([`service`]) or a file change
//! ([`files`]), one reload at a time.
//!
//! A configuration that is invalid or cannot be applied changes nothing. Otherwise the [`parts`] whose settings have
//! changed are restarted. Settings in `config::restart_only` keep their values and are reported. Between reloads, the
//! same task supervises the components.

mod derived_metrics;
pub mod files;
mod parts;
pub mod service;

use admin::reloads::{ReloadError, ReloadHandle, ReloadRequests, ReloadResult};
pub use parts::{Parts, Plan, PlanError, SharedServices};
use std::time::Duration;

use crate::systemd;
use admin::Admin;
use arc_swap::ArcSwap;
use config::{Config, Loaded, Request, SystemEnvironment};
use files::Watch;
use std::sync::Arc;
use std::time::Instant;
use store::schedule::Schedule;
use telemetry::{Telemetry, unix_ms};
use tokio::signal::unix::Signal;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

/// A reload fails if its files cannot be read within this time.
const LOAD_TIMEOUT: Duration = Duration::from_secs(10);
/// A reload waits this long for a running sync. Otherwise it would stop the destinations, and then wait for the disk.
const SYNC_TIMEOUT: Duration = Duration::from_secs(3);

/// What has caused a reload.
enum Trigger {
    HangUp,
    /// A client of the API, which waits for the result.
    Request(oneshot::Sender<ReloadResult>),
    FileChange,
    /// The disk responds again, after a reload was refused because of it.
    Disk,
}

impl Trigger {
    /// Returns the name for the process log.
    fn name(&self) -> &'static str {
        match self {
            Trigger::HangUp => "SIGHUP",
            Trigger::Request(_) => "a request",
            Trigger::FileChange => "a changed file",
            Trigger::Disk => "an earlier reload",
        }
    }
}

/// Polls the configuration files, because network file systems send no events for a change.
struct FilePoller {
    watch: Watch,
    schedule: Arc<Schedule>,
    next_poll: Instant,
    waits_for_disk: bool,
}

impl FilePoller {
    fn new(versions: files::FileVersions, schedule: Arc<Schedule>) -> FilePoller {
        let next_poll = schedule.next_tick(files::POLL_INTERVAL);
        FilePoller { watch: Watch::new(versions), next_poll, schedule, waits_for_disk: false }
    }

    /// Records a poll and schedules the next one. Returns whether the files have changed and are stable.
    fn record_poll(&mut self, versions: files::FileVersions) -> bool {
        let is_due = self.watch.is_due(versions);
        if self.watch.has_changed() {
            // An idle gateway polls rarely, but the poll that confirms a change should come soon.
            self.schedule.note_activity();
        }
        let next_check = self.schedule.next_check_at(files::POLL_INTERVAL);
        // Two polls in quick succession could both see a half-written file.
        self.next_poll = next_check.max(Instant::now() + files::POLL_INTERVAL / 2);
        is_due
    }
}

pub struct Reloader {
    pub request: Request,
    /// The versions of the request's files before the first load. They may change during a long recovery of the WAL.
    pub first_versions: files::FileVersions,
    /// The active configuration, which the WAL service also reads.
    pub config: Arc<ArcSwap<Config>>,
    pub parts: Parts,
    pub admin: Admin,
    pub telemetry: Telemetry,
    pub reloads: ReloadHandle,
    /// The fingerprint of the active files, and the time at which a reload has applied them.
    pub applied: (String, Option<jiff::Timestamp>),
}

impl Reloader {
    /// Handles reloads until the gateway shuts down, then stops all components. It blocks on the disk, so it must have
    /// a thread of its own.
    pub async fn run(mut self, mut api_reloads: ReloadRequests, mut hang_up: Signal, stopped: CancellationToken) {
        let mut versions = std::mem::take(&mut self.first_versions);
        versions.extend(files::versions(&Request::default(), &self.parts.secrets()));
        let mut poller = FilePoller::new(versions, self.parts.schedule());
        while let Some(trigger) = self.next_trigger(&mut poller, &mut api_reloads, &mut hang_up, &stopped).await {
            systemd::reloading();
            poller.watch.mark_as_read(self.file_versions());
            let Some(loaded) = stopped.run_until_cancelled(load(self.request.clone())).await else { break };
            let result = match loaded {
                Ok(loaded) => self.apply(&loaded, trigger.name()).await,
                Err(error) => Err(self.refuse(trigger.name(), error)),
            };
            poller.waits_for_disk = matches!(result, Err(ReloadError::DiskHangs));
            self.report(trigger, result);
        }
        self.parts.end().await;
    }

    /// Supervises the components and polls the files until a reload is due. Returns `None` at shutdown.
    async fn next_trigger(
        &mut self,
        poller: &mut FilePoller,
        api_reloads: &mut ReloadRequests,
        hang_up: &mut Signal,
        stopped: &CancellationToken,
    ) -> Option<Trigger> {
        loop {
            tokio::select! {
                biased;
                () = stopped.cancelled() => return None,
                () = poller.schedule.next_check(component::CHECK_EVERY) => {
                    self.parts.supervisor.check();
                }
                _ = hang_up.recv() => return Some(Trigger::HangUp),
                Some(reply) = api_reloads.recv() => return Some(Trigger::Request(reply)),
                () = tokio::time::sleep_until(poller.next_poll.into()) => {
                    let is_due = poller.record_poll(self.file_versions());
                    if is_due {
                        return Some(Trigger::FileChange);
                    }
                    if poller.waits_for_disk && self.parts.disk_responds(files::POLL_INTERVAL / 10) {
                        return Some(Trigger::Disk);
                    }
                }
            }
        }
    }

    /// Tells systemd, and the client if there is one, how a reload has ended.
    fn report(&self, trigger: Trigger, result: ReloadResult) {
        let state = match &result {
            Ok(_) => "serving",
            Err(_) => "serving; reload failed, keeping the previous configuration",
        };
        systemd::ready(state);
        if let Trigger::Request(reply) = trigger {
            // The client may have disconnected.
            let _ = reply.send(result);
        }
    }

    fn file_versions(&self) -> files::FileVersions {
        files::versions(&self.request, &self.parts.secrets())
    }

    async fn apply(&mut self, loaded: &Loaded, trigger: &str) -> ReloadResult {
        if !self.parts.disk_responds(SYNC_TIMEOUT) {
            return Err(self.refuse(trigger, ReloadError::DiskHangs));
        }
        let (config, needs_restart) = config::restart_only::retain_fixed(&self.config.load(), loaded.config.clone());
        let plan = self.parts.plan(&config);
        let plan = plan.map_err(|error| self.refuse(trigger, ReloadError::NotApplied(error.into())))?;
        let changed = self.parts.apply(plan, &config).await;
        self.admin.set_authorization(&config.http);
        self.config.store(Arc::new(config));

        self.telemetry.config_loaded(&fingerprint(loaded));
        self.reloads.change(|status| {
            status.set_loaded(loaded);
            status.needs_restart = needs_restart.clone();
        });
        let applied_earlier = self.applied.1.filter(|_| self.applied.0 == fingerprint(loaded));
        if self.applied.0 != fingerprint(loaded) {
            self.applied = (fingerprint(loaded), Some(jiff::Timestamp::now()));
        }
        let text = describe_change(loaded, &changed, &needs_restart, applied_earlier);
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

async fn load(request: Request) -> Result<Loaded, ReloadError> {
    let loading = tokio::task::spawn_blocking(move || config::load(&request, &SystemEnvironment));
    match tokio::time::timeout(LOAD_TIMEOUT, loading).await {
        Ok(Ok(loaded)) => loaded.map_err(ReloadError::Invalid),
        Ok(Err(panic)) => Err(ReloadError::Panicked(panic)),
        Err(_elapsed) => Err(ReloadError::TimedOut(LOAD_TIMEOUT.as_secs())),
    }
}

/// Describes the result of a reload, one line per change.
fn describe_change(
    loaded: &Loaded,
    changed: &[String],
    needs_restart: &[&str],
    applied_earlier: Option<jiff::Timestamp>,
) -> String {
    let mut lines = vec![match (changed, applied_earlier) {
        ([], Some(time)) => {
            format!("loaded; no component changed, because these files were already applied at {time:.0}")
        }
        ([], None) => "loaded; no component changed".to_owned(),
        (parts, _) => format!("loaded; changed: {}", parts.join(", ")),
    }];
    if !needs_restart.is_empty() {
        lines.push(format!("needs a restart: {}", needs_restart.join(", ")));
    }
    let warnings = loaded.findings.render();
    if !warnings.is_empty() {
        lines.push(warnings);
    }
    lines.join("\n")
}

/// Returns the value of `alloy_config_hash`. The hash is not cryptographic.
pub fn fingerprint(loaded: &Loaded) -> String {
    format!("{:016x}", loaded.files_hash())
}
