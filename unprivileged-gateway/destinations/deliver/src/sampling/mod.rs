//! Tail sampling for one destination, as a component with one thread (ADR 41).
//!
//! ```text
//!  WAL -> report -> owner's node -> kept traces -> journal -> other nodes
//!   '------------ stream: waits for the verdicts, then copies the kept spans -> WAL -> delivery
//!                 late: copies the earlier spans of a trace that is kept afterwards -^
//! ```
//!
//! [`sampling::Node`] makes the decisions. [`sampler`] runs it, [`report`] reads the new spans for it, and [`feed`]
//! exchanges its messages. Each WAL of spans has a [`stream`] with its [`late`] traces, and so has each WAL of logs for
//! a destination with `follow_traces`.

mod feed;
mod kept;
mod late;
mod report;
mod sampler;
mod stream;

use component::{Component, PrepareError, Prepared, Role, Task};
use config::{Config, Routing, TailSampling};
use logs::chunk::FileLabels;
use model::signal::Signal;
use sampler::Sampler;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use store::Releases;
use store::reader::file_lines;
use store::release::Recipient;
use store::sampling::Inbound;
use store::saved_state::{Awaited, check_files, wait_until_readable};
use tokio::sync::mpsc::Receiver;
use tokio_util::sync::CancellationToken;
use wal::DestinationId;

/// The journal keeps decisions for `storage.retain`, within `storage.max` divided by this.
const JOURNAL_DIVISOR: u64 = 64;

#[derive(Clone, Debug, PartialEq)]
pub struct SamplerSettings {
    sampling: TailSampling,
    /// The value of `node.name`.
    node: String,
    /// The destination that gets the kept traces.
    sampled: (Recipient, Routing),
    /// The destinations whose `follow_traces` names the sampled one.
    followers: Vec<(Recipient, Routing)>,
    files: Arc<FileLabels>,
    retain: Duration,
    journal_bytes_max: u64,
}

impl SamplerSettings {
    /// Returns the settings for each destination that has `tail_sampling`.
    pub fn all(config: &Config) -> impl Iterator<Item = SamplerSettings> {
        config.send.all().filter_map(|(name, destination)| {
            let sampling = destination.facts().tail_sampling?.clone();
            let id = DestinationId::new(destination.kind().name(), name);

            Some(SamplerSettings {
                sampling,
                node: config.node.name.clone(),
                sampled: (Recipient::new(config, &id), destination.routing()),
                followers: followers_of(config, &id),
                files: file_lines::labels(config),
                retain: config.storage.retain.get(&Signal::Traces).copied().unwrap_or_default(),
                journal_bytes_max: config.storage.max / JOURNAL_DIVISOR,
            })
        })
    }

    fn id(&self) -> &DestinationId {
        self.sampled.0.id()
    }
}

/// Returns the destinations whose `follow_traces` names `sampled`.
fn followers_of(config: &Config, sampled: &DestinationId) -> Vec<(Recipient, Routing)> {
    let mut followers = Vec::new();
    for (name, destination) in config.send.all() {
        if destination.common().follow_traces.as_deref() == Some(sampled.as_str()) {
            let id = DestinationId::new(destination.kind().name(), name);
            followers.push((Recipient::new(config, &id), destination.routing()));
        }
    }
    followers
}

/// Waits until a sampler's files can be read. Meanwhile it takes messages without responding, so that the other members
/// treat this one as unreachable, and not as one that does not sample.
async fn wait_for_files(
    releases: &Releases,
    id: &DestinationId,
    inbox: &mut Receiver<Inbound>,
    stop: &CancellationToken,
) -> Awaited<()> {
    let files = releases.sampler_files(id.name());
    let what = format!("the decisions of the tail sampling of {id}");
    let mut readable = pin!(wait_until_readable(&what, stop, || check_files(&*files), |_| ()));
    loop {
        tokio::select! {
            biased;
            awaited = &mut readable => return awaited,
            Some(_unanswered) = inbox.recv() => {}
        }
    }
}

impl Component for SamplerSettings {
    type Services = Arc<Releases>;
    const ROLE: Role = Role::Destination;

    fn name(&self) -> String {
        format!("{}.tail_sampling", self.sampled.0.section())
    }

    fn prepare(&self, releases: &Arc<Releases>, stop: &CancellationToken) -> Result<Prepared, PrepareError> {
        let compiled = self.sampling.compiled()?;

        let settings = self.clone();
        let releases = releases.clone();
        let stop = stop.clone();
        let run = async move || {
            let mut inbox = releases.samplers().open_inbox(settings.id().name());
            let awaited = wait_for_files(&releases, settings.id(), &mut inbox, &stop).await;
            if !matches!(awaited, Awaited::Stopped) {
                Sampler::new(settings, compiled, releases).run(inbox, stop).await;
            }
        };
        Ok(Task::thread(format!("sampler/{}", self.id().name()), run).into())
    }

    fn remove(&self, releases: &Arc<Releases>) {
        releases.store().telemetry().sampling().remove(self.id().as_str());
    }
}
