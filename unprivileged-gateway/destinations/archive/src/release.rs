//! Sends records of an archive to backends, by way of this gateway's WAL.
//!
//! One release runs at a time, on a thread of its own. After each row group it syncs its copies and saves its position,
//! so the next start continues it. It follows a reload, and ends if that removes its destination. A store that fails is
//! retried, unless it does so from the beginning.
//!
//! Limitation: a kill repeats the records of the row group that was being copied.

use crate::hour::{HOUR_NS, Hour};
use crate::read::{Query, Reader, RowGroup, Scan};
use api::{ArchiveRead, DestinationRelease, NodeAnswer, ReleaseResponse};
use config::{Archive, Config};
use model::quantity::print_duration;
use model::signal::Signal;
use parking_lot::Mutex;
use retry::Backoff;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use store::release::{ArchivedCopy, ArchivedRelease, Progress, ReleaseRequest};
use store::{Receipt, Releases};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use wal::{DestinationId, Disk, Durability};

const FILE: &str = "archive-release.json";
/// Lines come first, because a backend may refuse them for their age before anything is sent.
const SIGNALS: [Signal; 2] = [Signal::Logs, Signal::Traces];
/// A release waits for the sync of its copies whenever they have this size.
const UNSYNCED_BYTES_MAX: usize = 2 << 20;
/// The approximate size of a frame without its records.
const FRAME_OVERHEAD_BYTES: usize = 1 << 10;
const OBSTACLE_CHECK: Duration = Duration::from_millis(100);

/// Returns the configuration that is active now.
pub type ActiveConfig = Arc<dyn Fn() -> Option<Arc<Config>> + Send + Sync>;

/// Why a release does not begin.
#[derive(Debug, thiserror::Error)]
pub enum ReleaseError {
    #[error(transparent)]
    Unknown(#[from] crate::UnknownArchive),
    #[error(
        "another release from an archive is running, and has sent {records} records; wait for it, or end it with \
         `gateway release --cancel`"
    )]
    Busy { records: u64 },
    #[error("{0}")]
    NoDestination(&'static str),
    #[error("cannot start the release: {0}")]
    Thread(std::io::Error),
}

/// The row group that was finished last. They are visited in the order of these fields.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Position {
    /// The index in [`SIGNALS`].
    signal: usize,
    hour: Hour,
    start: u64,
    object: String,
    group: usize,
}

/// The content of [`FILE`].
#[derive(Serialize, Deserialize)]
struct Job {
    id: u64,
    archive: String,
    request: ReleaseRequest,
    /// The Unix nanoseconds from which the ages of records count.
    begun_at: u64,
    position: Option<Position>,
    response: ReleaseResponse,
}

impl Job {
    /// Returns the ID and the settings of its archive, unless no destination can get its records.
    fn archive_in<'a>(&self, releases: &Releases, config: &'a Config) -> Result<(String, &'a Archive), ReleaseError> {
        let (id, settings) = crate::find(config, &self.archive)?;
        let has_target = |signal: &Signal| ArchivedRelease::new(releases, config, &self.request, *signal).is_some();
        if !settings.signals.iter().any(has_target) {
            return Err(ReleaseError::NoDestination(why_no_destination(&self.request)));
        }
        Ok((id, settings))
    }
}

struct Latest {
    id: u64,
    progress: Progress,
    /// The next request replaces a dry run, because its client may have gone.
    is_dry_run: bool,
    cancelled: CancellationToken,
}

pub struct ArchiveReleases {
    /// It ends a release without forgetting it.
    stop: CancellationToken,
    active_config: ActiveConfig,
    latest: Mutex<Option<Latest>>,
}

impl ArchiveReleases {
    pub fn new(stop: CancellationToken, active_config: ActiveConfig) -> ArchiveReleases {
        ArchiveReleases { stop, active_config, latest: Mutex::default() }
    }

    /// Starts a release, unless it is the one with this ID.
    pub fn start(
        &self,
        releases: &Arc<Releases>,
        config: Arc<Config>,
        id: u64,
        archive: &str,
        request: ReleaseRequest,
    ) -> Result<Progress, ReleaseError> {
        let latest = &mut *self.latest.lock();
        if let Some(Latest { id: known, progress, is_dry_run, cancelled }) = latest {
            let ReleaseResponse { is_running, logs, spans, .. } = *progress.borrow();
            if *known == id {
                return Ok(progress.clone());
            }
            if is_running && !*is_dry_run {
                return Err(ReleaseError::Busy { records: logs + spans });
            }
            cancelled.cancel();
        }

        let nodes = vec![NodeAnswer { name: config.node.name.clone(), ..NodeAnswer::default() }];
        let response = ReleaseResponse { is_running: true, nodes, ..ReleaseResponse::default() };
        let (archive, begun_at) = (archive.to_owned(), telemetry::now_ns());
        let job = Job { id, archive, request, begun_at, position: None, response };
        Ok(latest.insert(self.spawn(releases, config, job)?).progress.clone())
    }

    /// Continues the release that the last process has not finished, if there is one. It blocks on the disk.
    pub fn resume(&self, releases: &Arc<Releases>, config: Arc<Config>) {
        let latest = &mut *self.latest.lock();
        let disk = disk_of(releases);
        let Some(bytes) = store::saved_state::read_at_start(FILE, || disk.read_file(FILE)) else { return };
        let job = serde_json::from_slice(&bytes).map_err(|error| error.to_string());
        match job.and_then(|job| self.spawn(releases, config, job).map_err(|error| error.to_string())) {
            Ok(running) => *latest = Some(running),
            Err(error) => {
                tracing::error!(error, "cannot continue the release from an archive; request it again");
                forget_job(releases);
            }
        }
    }

    /// Ends the release that is running, and returns its progress.
    pub fn cancel(&self) -> Option<Progress> {
        let latest = self.latest.lock();
        let running = latest.as_ref().filter(|latest| latest.progress.borrow().is_running)?;
        running.cancelled.cancel();
        Some(running.progress.clone())
    }

    fn spawn(&self, releases: &Arc<Releases>, config: Arc<Config>, job: Job) -> Result<Latest, ReleaseError> {
        job.archive_in(releases, &config)?;
        let (sender, progress) = watch::channel(job.response.clone());
        let latest = Latest { id: job.id, progress, is_dry_run: job.request.is_dry_run, cancelled: Default::default() };
        let (releases, stop, cancelled) = (releases.clone(), self.stop.clone(), latest.cancelled.clone());
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(ReleaseError::Thread)?;
        let active_config = self.active_config.clone();
        let work = move || {
            let running =
                Running { releases: &releases, config, active_config, job, progress: sender, unsynced: Vec::new() };
            runtime.block_on(stop.run_until_cancelled(running.run(&cancelled)));
        };
        std::thread::Builder::new().name("release".into()).spawn(work).map_err(ReleaseError::Thread)?;
        Ok(latest)
    }
}

fn disk_of(releases: &Releases) -> Arc<dyn Disk> {
    releases.store().directory().volume().disk("")
}

fn forget_job(releases: &Releases) {
    let disk = disk_of(releases);
    if let Err(error) = wal::if_present(disk.remove(FILE)).and_then(|_| disk.sync_dir()) {
        tracing::warn!(%error, "cannot remove {FILE}; the next start continues the release");
    }
}

fn why_no_destination(request: &ReleaseRequest) -> &'static str {
    if !request.rule.is_empty() {
        "that destination or that rule of `hold_back` does not exist now; for an earlier rule, use --search"
    } else if request.destination.is_empty() {
        "no destination holds records back; name the one that is to get them with --destination KIND/NAME"
    } else {
        "that destination does not exist, is an archive, or takes no signal of the archive; write it as KIND/NAME"
    }
}

/// Why an attempt has ended.
enum Interruption {
    /// It may work later.
    Retry(String),
    Final(String),
    /// The destinations have changed.
    Reloaded,
}

impl From<crate::BucketError> for Interruption {
    fn from(error: crate::BucketError) -> Interruption {
        Interruption::Retry(error.to_string())
    }
}

struct Running<'a> {
    releases: &'a Releases,
    config: Arc<Config>,
    active_config: ActiveConfig,
    job: Job,
    progress: watch::Sender<ReleaseResponse>,
    /// The copies whose sync has not been awaited, each with the size of all up to it.
    unsynced: Vec<(Receipt, usize)>,
}

impl Running<'_> {
    async fn run(mut self, cancelled: &CancellationToken) {
        let is_resumed = self.job.position.is_some();
        let ended = cancelled.run_until_cancelled(self.retry(is_resumed)).await;
        let error = ended.unwrap_or(Err("the release was cancelled".into())).err();

        let Job { archive, request, response, .. } = &mut self.job;
        if !request.is_dry_run {
            forget_job(self.releases);
            let ReleaseResponse { logs, spans, .. } = *response;
            tracing::info!(archive, logs, spans, error, "a release from an archive has ended");
        }
        (response.is_running, response.waits_for) = (false, None);
        response.nodes[0].error = error;
        self.publish();
    }

    async fn retry(&mut self, is_resumed: bool) -> Result<(), String> {
        let mut backoff = Backoff::default();
        loop {
            let config = (self.active_config)().unwrap_or_else(|| self.config.clone());
            self.config = config.clone();
            let (id, settings) = self.job.archive_in(self.releases, &config).map_err(|error| error.to_string())?;
            let reader = Reader::open(&id, settings).map_err(|error| error.to_string())?;
            match self.attempt(&reader, &settings.signals).await {
                Ok(()) => return Ok(()),
                Err(Interruption::Reloaded) => continue,
                Err(Interruption::Retry(why)) if is_resumed || self.job.position.is_some() => {
                    tracing::warn!(archive = id, error = why, "a release from an archive is interrupted, will retry");
                    self.wait_for(Some(why));
                }
                Err(Interruption::Retry(why) | Interruption::Final(why)) => return Err(why),
            }
            // A store does not announce its recovery.
            tokio::time::sleep(backoff.jittered(fastrand::f64(), None)).await;
        }
    }

    fn check_config(&self) -> Result<(), Interruption> {
        let has_changed = |active: Arc<Config>| !Arc::ptr_eq(&active, &self.config) && active.send != self.config.send;
        if (self.active_config)().is_some_and(has_changed) { Err(Interruption::Reloaded) } else { Ok(()) }
    }

    fn publish(&self) {
        self.progress.send_replace(self.job.response.clone());
    }

    fn wait_for(&mut self, what: Option<String>) {
        self.job.response.waits_for = what;
        self.publish();
    }

    fn save(&self) -> Result<(), Interruption> {
        if self.job.request.is_dry_run {
            return Ok(());
        }
        let bytes = serde_json::to_vec(&self.job).expect("a job has only text keys");
        let saved = disk_of(self.releases).replace_file(FILE, &bytes, Durability::Synced);
        saved.map_err(|error| Interruption::Retry(format!("cannot write {FILE}: {error}")))
    }

    async fn attempt(&mut self, reader: &Reader, archived: &[Signal]) -> Result<(), Interruption> {
        self.save()?;
        let first = self.job.position.as_ref().map_or(0, |position| position.signal);
        for (number, signal) in SIGNALS.into_iter().enumerate().skip(first).filter(|(_, it)| archived.contains(it)) {
            let Some(release) = ArchivedRelease::new(self.releases, &self.config, &self.job.request, signal) else {
                continue;
            };
            for id in release.destinations() {
                self.row_of(id);
            }
            let mut scan = reader.scan(self.query(number));
            let earlier = self.job.response.archive.take().unwrap_or_default();
            let copied = self.copy_signal(number, &release, &mut scan, &earlier).await;
            self.job.response.archive = Some(earlier.with(scan.read()));
            copied?;
        }
        Ok(())
    }

    fn query(&self, number: usize) -> Query {
        let (signal, selection) = (SIGNALS[number], &self.job.request.selection);
        let position = self.job.position.as_ref().filter(|position| position.signal == number);
        Query {
            signal,
            times: selection.time.clone(),
            starts: position.map_or(0, |position| *position.hour.times().start())..=u64::MAX,
            // A line also belongs to a trace if only its text has the ID.
            trace_ids: selection.trace_id.filter(|_| signal == Signal::Traces).map(|id| vec![id]),
            is_newest_first: false,
        }
    }

    async fn copy_signal(
        &mut self,
        signal: usize,
        release: &ArchivedRelease<'_>,
        scan: &mut Scan<'_>,
        earlier: &ArchiveRead,
    ) -> Result<(), Interruption> {
        while let Some((hour, groups)) = scan.next_hour().await? {
            for group in groups {
                let (start, object) = (*group.starts().start(), group.object().to_owned());
                let position = Some(Position { signal, hour, start, object, group: group.index });
                if position <= self.job.position {
                    continue;
                }
                self.check_config()?;
                let counts = self.copy_group(release, scan, &group).await?;

                self.job.position = position;
                self.job.response.archive = Some(earlier.clone().with(scan.read()));
                for (id, records) in &counts {
                    self.count(id, SIGNALS[signal], *records);
                }
                if !counts.is_empty() {
                    self.save()?;
                }
                self.wait_for(None);
            }
        }
        Ok(())
    }

    /// Returns the number of records for each destination, once all are synced.
    async fn copy_group(
        &mut self,
        release: &ArchivedRelease<'_>,
        scan: &mut Scan<'_>,
        group: &RowGroup,
    ) -> Result<BTreeMap<DestinationId, u64>, Interruption> {
        let mut counts = BTreeMap::new();
        self.unsynced.clear();
        let Some(frames) = scan.frames(group).await? else {
            self.job.response.unreadable += group.records();
            return Ok(counts);
        };

        for frame in frames {
            let selected = frame.and_then(|frame| release.select(&frame).transpose().ok_or(crate::Unreadable::Damaged));
            let selected = match selected {
                Ok(selected) => selected.map_err(|error| Interruption::Final(error.to_string()))?,
                Err(why) => {
                    scan.skip(group, &why);
                    continue;
                }
            };
            for copy in selected {
                let id = release.destination_of(&copy);
                if !counts.contains_key(id) {
                    self.check_age(id, group)?;
                }
                *counts.entry(id.clone()).or_default() += copy.records();
                if !self.job.request.is_dry_run {
                    self.append(release, copy).await?;
                }
            }
        }
        self.sync().await?;
        // Nothing above waits in a dry run of a directory, and a cancellation must be noticed.
        tokio::task::yield_now().await;
        Ok(counts)
    }

    /// Fails, or in a dry run warns, if the destination would reject records of this row group for their age.
    fn check_age(&mut self, id: &DestinationId, group: &RowGroup) -> Result<(), Interruption> {
        let Some(loki) = self.config.send.find(id.as_str()).and_then(|to| to.facts().loki) else { return Ok(()) };
        let Job { request, begun_at, response, .. } = &mut self.job;
        let age_ns = begun_at.saturating_sub(*group.starts().start().max(request.selection.time.start()));
        let is_too_old = u128::from(age_ns) > loki.limits.age.as_nanos();
        let warning = if is_too_old {
            format!(
                "{id} rejects lines that are older than {}; raise its `reject_old_samples_max_age`, and set \
                 `send.{}.{}.limits.age` to the same",
                print_duration(loki.limits.age),
                id.kind(),
                id.name()
            )
        } else if age_ns > HOUR_NS {
            format!(
                "{id} rejects a line that is more than an hour behind the newest of its stream; such lines go to \
                 the quarantine"
            )
        } else {
            return Ok(());
        };

        if is_too_old && !request.is_dry_run {
            return Err(Interruption::Final(warning));
        }
        if !response.warnings.contains(&warning) {
            response.warnings.push(warning);
        }
        Ok(())
    }

    async fn append(&mut self, release: &ArchivedRelease<'_>, copy: ArchivedCopy) -> Result<(), Interruption> {
        while self.unsynced.is_empty()
            && let Some(obstacle) = release.obstacle()
        {
            self.check_config()?;
            self.wait_for(Some(obstacle));
            // No event says that a backlog has shrunk.
            tokio::time::sleep(OBSTACLE_CHECK).await;
        }

        let bytes = self.unsynced.last().map_or(0, |(_, bytes)| *bytes) + copy.bytes() + FRAME_OVERHEAD_BYTES;
        self.unsynced.push((release.append(copy).map_err(Interruption::Retry)?, bytes));
        if bytes >= UNSYNCED_BYTES_MAX { self.sync().await } else { Ok(()) }
    }

    async fn sync(&mut self) -> Result<(), Interruption> {
        let store = self.releases.store();
        for (receipt, _) in std::mem::take(&mut self.unsynced) {
            store.urge(receipt);
            store.wait_synced(receipt).await.map_err(|refusal| Interruption::Retry(refusal.message))?;
        }
        Ok(())
    }

    fn row_of(&mut self, id: &DestinationId) -> &mut DestinationRelease {
        let rows = &mut self.job.response.destinations;
        let at = rows.iter().position(|row| row.destination == id.as_str()).unwrap_or(rows.len());
        if at == rows.len() {
            rows.push(DestinationRelease { destination: id.to_string(), ..DestinationRelease::default() });
        }
        &mut rows[at]
    }

    fn count(&mut self, id: &DestinationId, signal: Signal, records: u64) {
        let (logs, spans) = if signal == Signal::Logs { (records, 0) } else { (0, records) };
        let row = self.row_of(id);
        row.logs += logs;
        row.spans += spans;
        self.job.response.logs += logs;
        self.job.response.spans += spans;

        let ledger = self.releases.store().log(signal).and_then(|shard| shard.ledger(id));
        if let Some(ledger) = ledger.filter(|_| !self.job.request.is_dry_run) {
            ledger.account().released(signal, records);
        }
    }
}
