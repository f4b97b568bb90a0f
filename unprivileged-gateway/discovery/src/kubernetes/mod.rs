//! Watches the Kubernetes API for pods and for scrape targets.
//!
//! Each needed kind is watched once ([`watch`]) and reduced while it is parsed ([`wire`]). Pods go to the pod index, and all objects to
//! [`job_publisher`]. Without the API, targets stay as last known and other components continue.

pub mod status;

mod client;
mod job_publisher;
pub mod kubectl_output;
pub mod replicas;
mod secrets;
mod watch;
mod wire;

pub use job_publisher::PROVIDER;
pub use replicas::{Lease, ordinal, replicas};
pub use status::Status;
pub use watch::Pace;

use crate::Board;
use client::Found;
use config::{Config, Scrape};
use job_publisher::{Desk, Report, What};
use kube::Client;
use pods::Pods;
use status::Trouble;
use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{self, mpsc};
use tokio::task::JoinSet;
use watch::{Change, News, Watch};
use wire::Kind;

/// A description of the API that cannot be read is read again after this.
const AGAIN: Duration = Duration::from_secs(30);

/// What the watches feed.
#[derive(Clone, Default)]
pub struct Outlets {
    pub pods: Pods,
    pub board: Board,
    /// Jobs of pods that offer profiles.
    pub profiles: Board,
    pub status: Status,
}

impl Outlets {
    /// What follows from a watch that is open again.
    fn opened(&self) -> client::Opened {
        let outlets = self.clone();
        Arc::new(move |plural| {
            outlets.status.opened(plural);
            if plural == wire::Pods::PLURAL {
                outlets.pods.watched(true);
            }
        })
    }
}

/// Watches until it is dropped; returns at once if there is nothing to watch.
pub async fn run(config: &Config, outlets: Outlets, pace: Pace) {
    let Some(client) = connect(config, &outlets, pace).await else { return outlets.pods.watched(false) };
    let node = config.kubernetes.as_ref().map(|kubernetes| kubernetes.node.as_str()).unwrap_or_default();
    let watch = |fields: String| Watch { client: client.clone(), fields, pace, status: outlets.status.clone() };
    let pods = outlets.pods.clone();
    let wanted = |scrape: &&Scrape| scrape.servicemonitors.is_some() || scrape.annotated_pods.is_some();
    let mut tasks = JoinSet::new();
    let pull = config.profiles.as_ref().and_then(|profiles| profiles.pull.as_ref());
    let nothing = Scrape::default();
    let Some(scrape) = config.scrape.as_ref().filter(wanted).or(pull.map(|_| &nothing)) else {
        let fields = if node.is_empty() { String::new() } else { format!("spec.nodeName={node}") };
        let take = |news| {
            feed(&pods, &news);
            std::future::ready(())
        };
        return watch(fields).run::<wire::Pods, _>(take).await;
    };

    let (reports, reported) = mpsc::channel(job_publisher::REPORTS_WAITING);
    let (nodes, nodes_wanted) = sync::watch::channel(false);
    let (slices_absent, no_slices) = sync::watch::channel(false);
    let mut awaited = BTreeSet::from([wire::Pods::PLURAL]);
    let (all, to) = (|| watch(String::new()), || reports.clone());
    tasks.spawn(follow::<wire::Pods>(all(), to(), What::Pods, move |news| feed(&pods, news)));
    if scrape.servicemonitors.is_some() {
        use wire::{EndpointSlices, OldEndpoints, PodMonitors, ServiceMonitors, Services};
        awaited.extend([Services::PLURAL, EndpointSlices::PLURAL, ServiceMonitors::PLURAL, PodMonitors::PLURAL]);
        let or_old = move |news: &News<_>| {
            if matches!(news, News::Interrupted(Trouble::Absent)) {
                slices_absent.send_replace(true);
            }
        };
        tasks.spawn(follow::<Services>(all(), to(), What::Services, |_| ()));
        tasks.spawn(follow::<ServiceMonitors>(all(), to(), What::ServiceMonitors, |_| ()));
        tasks.spawn(follow::<PodMonitors>(all(), to(), What::PodMonitors, |_| ()));
        tasks.spawn(follow::<EndpointSlices>(all(), to(), What::Endpoints, or_old));
        tasks.spawn(after(no_slices, follow::<OldEndpoints>(all(), to(), What::Endpoints, |_| ())));
        tasks.spawn(after(nodes_wanted, follow::<wire::Nodes>(all(), to(), What::Nodes, |_| ())));
    }
    drop(reports);
    let desk = Desk::new(scrape, awaited, (client, outlets.board, outlets.status, pace), nodes)
        .with_profiles(pull, outlets.profiles);
    tasks.spawn(desk.run(reported));
    while let Some(ended) = tasks.join_next().await {
        if let Err(e) = ended {
            tracing::error!("a part of the Kubernetes discovery ended by a bug: {e}; targets stay as they are");
        }
    }
}

/// Shows what a watch tells to `see`, then reports it to the desk.
async fn follow<K: Kind>(
    watch: Watch,
    reports: mpsc::Sender<Report>,
    what: fn(Vec<Change<K::Object>>) -> What,
    see: impl Fn(&News<K::Object>) + Send + Sync,
) {
    let tell = |news| {
        see(&news);
        let (report, reports) = (Report::new(K::PLURAL, news, what), reports.clone());
        async move { drop(reports.send(report).await) }
    };
    watch.run::<K, _>(tell).await;
}

/// Does something once it is wanted.
async fn after(mut wanted: sync::watch::Receiver<bool>, work: impl Future<Output = ()>) {
    if wanted.wait_for(|wanted| *wanted).await.is_ok() {
        work.await;
    }
}

/// A client, as soon as the description of the API can be read. None: there is no API, or none is wanted.
async fn connect(config: &Config, outlets: &Outlets, pace: Pace) -> Option<Client> {
    let kubernetes = config.kubernetes.as_ref()?;
    let mut said = String::new();
    loop {
        let why = match client::find(kubernetes).await {
            Ok(Found::Off(why)) => {
                tracing::info!("the Kubernetes API is not used: {why}");
                outlets.status.unused();
                return None;
            }
            Ok(Found::At(found)) => {
                outlets.status.connecting(&found.cluster_url.to_string());
                match client::client(*found, pace.watches, outlets.opened()) {
                    Ok(client) => return Some(client),
                    Err(why) => why,
                }
            }
            Err(why) => why,
        };
        outlets.status.unused();
        if why != said {
            tracing::warn!("the Kubernetes API is not used for now: {why}; everything else goes on");
            said = why;
            outlets.pods.watched(false);
        }
        tokio::time::sleep(AGAIN).await;
    }
}

fn feed(pods: &Pods, news: &News<pods::object::Pod>) {
    match news {
        News::Listed { all, .. } => pods.replace_all(all.clone()),
        News::Changed(change) => match (&change.new, &change.old) {
            (Some(new), _) => pods.put(new.clone()),
            (None, Some(old)) => pods.remove(&old.meta.uid),
            (None, None) => {}
        },
        News::Interrupted(_) => pods.watched(false),
    }
}

#[cfg(test)]
mod tests;
