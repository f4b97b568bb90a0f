//! An archive as a component, with one thread for each signal and shard.
//!
//! Invariant: each record that the cursor passes as sent is in exactly one object ([`plan`]).
//!
//! Limitation: a member that leaves while the store does not respond cannot find out whether its last objects exist. It
//! hands their records over, so the archive may get them twice.

mod batch;
mod objects;
mod plan;
mod writer;

use crate::bucket::{Bucket, BucketError};
use component::{Component, PrepareError, Prepared, Role, Task};
use config::{Archive, Config, DestinationRef};
use futures_util::future::join_all;
use logs::chunk::FileLabels;
use net::http::SetupError;
use object_store::ObjectStore;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use store::reader::file_lines;
use store::reader::rate_limit::RateLimit;
use store::reader::router::InvalidRoute;
use store::reader::stall::StallWatch;
use store::release::Recipient;
use store::saved_state::READ_RETRY_DELAY;
use store::{SignalLog, Store};
use tokio_util::sync::CancellationToken;
use wal::DestinationId;
use writer::Writer;

/// A writer has stalled if it does nothing for this long. That is enough for all attempts at a part on a slow link.
const STALLED_AFTER: Duration = Duration::from_secs(600);
/// The last batch before a permanent shutdown stops reading this long before it must have ended.
const COMMIT_TIME: Duration = Duration::from_secs(4);

#[derive(Debug, thiserror::Error)]
enum WriteError {
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error("the gateway cannot save the names of its next objects: {0}")]
    Plan(std::io::Error),
    #[error(transparent)]
    Wal(#[from] wal::ReadError),
    #[error("cannot encode an object: {0}; please report this fault")]
    Encoding(#[from] parquet::errors::ParquetError),
    #[error("the rules of an unfinished batch are no longer valid: {0}")]
    Route(#[from] InvalidRoute),
    /// The cause, if it is a failure, has been reported.
    #[error("the next records cannot be read yet")]
    Waiting,
    #[error("another writer has taken over")]
    Replaced,
}

#[derive(Clone)]
pub struct ArchiveServices {
    pub store: Store,
    /// If it is set, all objects go there and not to their stores.
    pub objects: Option<Arc<dyn ObjectStore>>,
}

/// Everything that writing one archive depends on.
#[derive(Clone, Debug, PartialEq)]
pub struct ArchiveSettings {
    recipient: Recipient,
    archive: Archive,
    files: Arc<FileLabels>,
    /// The memory for the lines of files that are unfinished.
    open_line_bytes: usize,
}

impl ArchiveSettings {
    pub fn all(config: &Config) -> impl Iterator<Item = ArchiveSettings> {
        config.send.all().filter_map(|(name, to)| {
            Some(ArchiveSettings {
                archive: to.facts().archive?.clone(),
                recipient: Recipient::new(config, &DestinationId::new(to.kind().name(), name)),
                files: file_lines::labels(config),
                open_line_bytes: file_lines::open_line_bytes(config),
            })
        })
    }

    fn to(&self) -> DestinationRef<'_> {
        DestinationRef::Archive(&self.archive)
    }

    fn shards<'a>(&self, store: &'a Store) -> impl Iterator<Item = &'a SignalLog> {
        store.logs().filter(|shard| self.archive.signals.contains(&shard.signal))
    }

    /// Each writer has a bucket of its own, because connections belong to the thread that has opened them.
    fn bucket(&self, services: &ArchiveServices) -> Result<Bucket, SetupError> {
        match &services.objects {
            Some(objects) => Ok(Bucket::of_objects(&self.archive, objects.clone())),
            None => Bucket::open(self.recipient.id().as_str(), &self.archive),
        }
    }

    /// Writes what it can of one WAL until `deadline`.
    async fn finish(&self, services: &ArchiveServices, shard: &SignalLog, deadline: Instant) -> Result<(), String> {
        let bucket = self.bucket(services).map_err(|error| error.to_string())?;
        let opened = Writer::open(self, &services.store, shard, (bucket, None), CancellationToken::new()).await;
        let Some(mut writer) = opened else { return Ok(()) };
        let is_late = || telemetry::now() + COMMIT_TIME >= deadline;
        loop {
            match writer.write_all(&is_late).await {
                Ok(()) if !is_late() && writer.close_lines() => {}
                Ok(()) => return Ok(()),
                // If these records were handed over, the archive could get them twice.
                Err(_) if writer.is_in_doubt() => tokio::time::sleep(READ_RETRY_DELAY).await,
                Err(error) => return Err(error.to_string()),
            }
        }
    }
}

impl Component for ArchiveSettings {
    type Services = ArchiveServices;
    const ROLE: Role = Role::Destination;

    fn name(&self) -> String {
        self.recipient.section()
    }

    fn secrets(&self) -> Vec<PathBuf> {
        self.archive.common.certificate_files()
    }

    fn prepare(&self, services: &ArchiveServices, stop: &CancellationToken) -> Result<Prepared, PrepareError> {
        let id = self.recipient.id();
        let rate_limit = self.archive.common.max_rate.map(RateLimit::new);
        let mut tasks = Vec::new();
        for &SignalLog { signal, shard, ref log, .. } in self.shards(&services.store) {
            let output = (self.bucket(services)?, rate_limit.clone());
            let (settings, store, stop) = (self.clone(), services.store.clone(), stop.clone());
            tasks.push(Task::thread(format!("{}/{}", id.name(), log.name()), async move || {
                if let Some(writer) = Writer::open(&settings, &store, &store.shards(signal)[shard], output, stop).await
                {
                    writer.run().await;
                }
            }));
        }

        let turn = rate_limit.map_or(Duration::ZERO, |limit| limit.time_of(4 * crate::bucket::PART_BYTES as u64));
        let limit = STALLED_AFTER + 3 * self.archive.common.timeout + turn;
        let mut watch = StallWatch::new(services.store.clone(), id.clone(), limit);
        Ok(Prepared { stall_check: Some(Box::new(move || watch.check())), ..tasks.into() })
    }
}

/// Writes the records that wait for the archives, before a permanent shutdown. The components must have stopped.
pub async fn finish(config: &Config, services: &ArchiveServices, deadline: Instant) {
    let archives = Vec::from_iter(ArchiveSettings::all(config));
    let writers =
        archives.iter().flat_map(|archive| archive.shards(&services.store).map(move |shard| (archive, shard)));
    let finish_one = async |(archive, shard): (&ArchiveSettings, &SignalLog)| {
        let finished = tokio::time::timeout_at(deadline.into(), archive.finish(services, shard, deadline)).await;
        let late = |_| Err("the store has not responded in time, and may get the last records twice".to_owned());
        if let Err(error) = finished.unwrap_or_else(late) {
            let (destination, signal) = (archive.recipient.id(), shard.signal);
            tracing::warn!(%destination, %signal, error, "cannot write the rest of the backlog to the archive");
        }
    };
    join_all(writers.map(finish_one)).await;
}
