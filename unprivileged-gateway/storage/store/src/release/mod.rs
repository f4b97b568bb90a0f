//! Releases: sending records that the `where` of a destination has held back (ADR 33).
//!
//! A release appends copies of the records to their WAL, each addressed to one destination ([`Recipient`]), so they are
//! delivered, retried and handed over like any backlog. [`search`] makes the copies, and [`notes`] has what it needs to
//! send no record twice.
//!
//! [`Releases`] also serves tail [`sampling`], which copies records in the same way. It may read the WALs of [`Store`],
//! append copies, and move the cursors of samplers, but never that of a destination.
//!
//! Invariants: one release runs at a time, and a record is reported only after its copy is synced. A release runs on a
//! thread of its own, and continues if its client goes away.

mod archived;
mod notes;
pub(crate) mod past;
pub mod sampling;
pub(crate) mod search;
mod target;
mod trail;

pub use crate::recipient::{Recipient, forwarded, is_copy};
pub use archived::{ArchivedCopy, ArchivedRelease};
pub use past::{AppliedRules, PastRules, Timeline};
pub use process::release::{Selection, trace_id};
pub use trail::Trail;

use crate::Store;
use api::{NodeAnswer, ReleaseResponse};
use config::Config;
use model::signal::Signal;
use notes::Notes;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::watch;

/// The maximum number of releases that run or wait for their turn.
const RUNNING_MAX: usize = 16;
/// The number of releases whose results are kept for the nodes that ask again.
const REMEMBERED_MAX: usize = 256;

/// A release from an archive stores it, so the names of the fields must not change.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ReleaseRequest {
    pub selection: Selection,
    /// The only destination as `KIND/NAME`, or an empty string for all that hold records back.
    pub destination: String,
    /// The only rule of `hold_back` whose records are released, or an empty string. It need not exist any more.
    pub rule: String,
    pub is_dry_run: bool,
}

/// Frames of one WAL that may hold selected records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FrameRange {
    pub seqs: Range<u64>,
    /// The frame in which the oldest line begins that is unfinished before these frames.
    pub read_from: Option<u64>,
}

/// Returns the frames of a WAL that a release must read, oldest first. It may block.
pub type FrameSearch = Box<dyn Fn(Signal, &wal::Log) -> Result<Vec<FrameRange>, String> + Send>;

/// The result of a release on this node so far. It is final once `is_running` is false.
pub type Progress = watch::Receiver<ReleaseResponse>;

/// Sends held-back and sampled records.
pub struct Releases {
    store: Store,
    samplers: sampling::Samplers,
    /// The conditions of each destination, for the records that a sampler has left when it has stopped.
    selections: Mutex<Vec<sampling::Selection>>,
    pub(crate) notes: Notes,
    /// The recent releases by their IDs, oldest first.
    jobs: Mutex<VecDeque<(u64, Progress)>>,
    /// The running release holds this lock, because it must see the copies of all earlier ones.
    pub(crate) turn: Mutex<()>,
    is_closed: AtomicBool,
}

impl Releases {
    pub(crate) fn open(store: &Store) -> Releases {
        Releases {
            store: store.clone(),
            samplers: sampling::Samplers::default(),
            selections: Mutex::default(),
            notes: Notes::open(store.directory()),
            jobs: Mutex::default(),
            turn: Mutex::default(),
            is_closed: AtomicBool::default(),
        }
    }

    /// Follows the destinations of `config`, which the store must have registered.
    pub(crate) fn configure(self: &Arc<Self>, config: &Config) {
        self.retire_samplers(config);
        self.notes.record_rules(&self.store, config);
    }

    pub fn store(&self) -> &Store {
        &self.store
    }

    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
    }
}

/// Returns an ID for a release, under which all nodes know it.
pub fn new_job() -> u64 {
    fastrand::u64(..)
}

/// Ends the progress of a release, also if its thread panics or never starts.
struct Reporter(watch::Sender<ReleaseResponse>);

impl Reporter {
    fn finish(&self, error: Option<String>) {
        self.0.send_modify(|response| {
            response.is_running = false;
            response.nodes[0].error = error;
        });
    }
}

impl Drop for Reporter {
    fn drop(&mut self) {
        if self.0.borrow().is_running {
            self.finish(Some("the release ended unexpectedly; see the gateway's process log".into()));
        }
    }
}

impl Releases {
    /// Starts a release, unless one with the ID `job` is known. It must be called within a Tokio runtime.
    pub fn start(
        self: &Arc<Self>,
        job: u64,
        config: Arc<Config>,
        request: ReleaseRequest,
        frames: FrameSearch,
    ) -> Progress {
        let mut jobs = self.jobs.lock();
        if let Some((_, progress)) = jobs.iter().find(|(known, _)| *known == job) {
            return progress.clone();
        }

        let nodes = vec![NodeAnswer { name: config.node.name.clone(), ..NodeAnswer::default() }];
        let (sender, progress) = watch::channel(ReleaseResponse { is_running: true, nodes, ..Default::default() });
        let reporter = Reporter(sender);
        let running = jobs.iter().filter(|(_, progress)| progress.borrow().is_running).count();
        if running >= RUNNING_MAX {
            reporter.finish(Some(format!("{RUNNING_MAX} other releases are in progress; retry later")));
            return progress;
        }

        if jobs.len() >= REMEMBERED_MAX
            && let Some(oldest_finished) = jobs.iter().position(|(_, progress)| !progress.borrow().is_running)
        {
            jobs.remove(oldest_finished);
        }
        jobs.push_back((job, progress.clone()));

        let releases = self.clone();
        let runtime = tokio::runtime::Handle::current();
        let spawned = std::thread::Builder::new().name("release".into()).spawn(move || {
            let _turn = releases.turn.lock();
            let error = search::run(&releases, &runtime, &config, &request, &frames, &reporter.0).err();

            log_result(&request, &reporter, error.as_deref());
            reporter.finish(error);
        });
        if let Err(error) = spawned {
            tracing::error!(%error, "failed to spawn the thread of a release");
        }
        progress
    }
}

/// Logs a release that has failed or has copied any records.
fn log_result(request: &ReleaseRequest, reporter: &Reporter, error: Option<&str>) {
    let ReleaseResponse { logs, spans, is_cut, .. } = *reporter.0.borrow();
    let Selection { trace_id, namespace, pod, service, .. } = &request.selection;
    let trace_id = trace_id.map(|id| format!("{:032x}", u128::from_be_bytes(id)));
    let rule = &request.rule;
    if let Some(error) = error {
        tracing::warn!(trace_id, namespace, pod, service, rule, logs, spans, error, "a release is incomplete");
    } else if logs + spans > 0 && !request.is_dry_run {
        tracing::info!(trace_id, namespace, pod, service, rule, logs, spans, is_cut, "released records");
    }
}

#[cfg(test)]
mod tests;
