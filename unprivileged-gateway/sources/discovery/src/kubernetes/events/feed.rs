//! Follows the events of one namespace, or of all, in the order of their resource versions.
//!
//! A watch resumes at the position. If the server no longer has that history, a list supplies the events that changed
//! after it. They are sorted by version, so that the position is valid after each of them. A list that is too large for
//! [`LISTED_BYTES_MAX`] is repeated for the rest.

use super::event::{Entry, Event};
use super::with_fix;
use crate::kubernetes::RetryDelays;
use crate::kubernetes::status::{ListWatchError, WatchStatus};
use config::EventFormat;
use futures_util::StreamExt;
use kube::Client;
use kube::api::{ListParams, WatchEvent, WatchParams};
use kube::core::Request;
use retry::Backoff;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::pin::pin;
use tokio::sync::mpsc;

/// The scope that covers every namespace.
pub(super) const ALL_NAMESPACES: &str = "*";
const PAGE_SIZE: u32 = 250;
/// The maximum size of the entries that one list keeps for sorting.
const LISTED_BYTES_MAX: usize = if cfg!(test) { 64 << 10 } else { 16 << 20 };
const FIX: &str = "list and watch on events (core API group)";

/// The resource version up to which the events of each scope have been read.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Positions(BTreeMap<String, u64>);

impl Positions {
    /// Returns the position of a scope, or 0. The position of all namespaces also applies to each one, so that a change
    /// of `namespaces` repeats nothing.
    pub(super) fn of(&self, scope: &str) -> u64 {
        [scope, ALL_NAMESPACES].into_iter().filter_map(|scope| self.0.get(scope).copied()).max().unwrap_or(0)
    }

    pub(super) fn set(&mut self, scope: &str, version: u64) {
        if scope == ALL_NAMESPACES {
            self.0.retain(|_, own| *own > version);
        }
        self.0.insert(scope.to_owned(), version);
    }

    pub(super) fn forget_after(&mut self, version: u64) {
        self.0.retain(|_, position| *position <= version);
    }
}

pub(super) enum Progress {
    /// With this entry, if any, every event of the scope up to `version` has been passed on.
    Reached { scope: String, version: u64, entry: Option<Entry> },
    /// The server's newest version is below a position, because its database was restored or replaced.
    Rewound { version: u64 },
}

#[derive(Deserialize)]
struct Page {
    metadata: PageMetadata,
    items: Option<Vec<Event>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PageMetadata {
    resource_version: String,
    #[serde(rename = "continue")]
    next: Option<String>,
}

pub(super) struct Feed {
    pub(super) client: Client,
    pub(super) scope: String,
    /// The positions of what was passed on, which may not be synced yet.
    pub(super) positions: Positions,
    pub(super) format: EventFormat,
    pub(super) delays: RetryDelays,
    pub(super) status: WatchStatus,
    pub(super) out: mpsc::Sender<Progress>,
}

impl Feed {
    /// Runs until it is dropped.
    pub(super) async fn run(mut self) {
        let mut backoff = Backoff::default();
        let mut needs_list = false;
        loop {
            let Err(failure) = self.follow(&mut needs_list, &mut backoff).await;
            needs_list |= failure == ListWatchError::Outdated;
            self.status.fails(&with_fix(failure, FIX));
            tokio::time::sleep(backoff.pause_within(self.delays.error, self.delays.error_max)).await;
        }
    }

    async fn follow(&mut self, needs_list: &mut bool, backoff: &mut Backoff) -> Result<Infallible, ListWatchError> {
        // A watch from a version that the server has not reached would wait without an error.
        let version = version_of(&self.page(1, None).await?.metadata.resource_version)?;
        if self.positions.of(&self.scope) > version {
            tracing::warn!("the Kubernetes API is behind the saved position; reading all existing events again");
            self.positions.forget_after(version);
            self.pass_on(Progress::Rewound { version }).await;
        }
        *needs_list |= self.positions.of(&self.scope) == 0;
        while *needs_list {
            *needs_list = !self.list().await?;
        }
        loop {
            self.watch().await?;
            backoff.reset();
        }
    }

    /// Passes on the oldest of the events after the position. Returns whether these were all.
    async fn list(&mut self) -> Result<bool, ListWatchError> {
        let mut page = self.page(PAGE_SIZE, None).await?;
        let end = version_of(&page.metadata.resource_version)?;
        let mut oldest = BTreeMap::new();
        let mut bytes = 0;
        let mut omitted_from = u64::MAX;
        loop {
            for event in page.items.into_iter().flatten() {
                let version = version_of(event.resource_version())?;
                // The watch that follows reports the changes after the list's version.
                let Some(entry) = self.new_entry(&event, version).filter(|_| version <= end && version < omitted_from)
                else {
                    continue;
                };
                bytes += entry.size();
                oldest.insert(version, entry);
                while bytes > LISTED_BYTES_MAX
                    && oldest.len() > 1
                    && let Some((version, entry)) = oldest.pop_last()
                {
                    bytes -= entry.size();
                    omitted_from = version;
                }
            }
            let Some(next) = page.metadata.next.filter(|next| !next.is_empty()) else { break };
            page = self.page(PAGE_SIZE, Some(next)).await?;
        }
        for (version, entry) in oldest {
            self.reach(version, Some(entry)).await;
        }
        if omitted_from == u64::MAX {
            self.reach(end, None).await;
        }
        Ok(omitted_from == u64::MAX)
    }

    /// Runs one watch until the server ends it.
    async fn watch(&mut self) -> Result<(), ListWatchError> {
        let parameters = WatchParams::default().timeout(self.delays.watch_seconds);
        let request = self.collection().watch(&parameters, &self.positions.of(&self.scope).to_string());
        let request = request.map_err(|e| ListWatchError::Failed(e.to_string()))?;
        let changes = self.client.request_events::<Event>(request).await.map_err(|e| ListWatchError::of_call(&e))?;
        self.status.works(0);
        let mut changes = pin!(changes);
        while let Some(change) = changes.next().await.transpose().map_err(|e| ListWatchError::of_call(&e))? {
            let (version, entry) = match change {
                WatchEvent::Added(event) | WatchEvent::Modified(event) => {
                    let version = version_of(event.resource_version())?;
                    (version, self.new_entry(&event, version))
                }
                WatchEvent::Deleted(event) => (version_of(event.resource_version())?, None),
                WatchEvent::Bookmark(mark) => (version_of(&mark.metadata.resource_version)?, None),
                WatchEvent::Error(status) => return Err(ListWatchError::of_code(status.code, &status.message)),
            };
            self.reach(version, entry).await;
        }
        Ok(())
    }

    /// Returns the entry for this version of an event, unless it has been read.
    fn new_entry(&self, event: &Event, version: u64) -> Option<Entry> {
        (version > self.positions.of(event.namespace())).then(|| event.entry(self.format))
    }

    async fn reach(&mut self, version: u64, entry: Option<Entry>) {
        if version > self.positions.of(&self.scope) {
            self.positions.set(&self.scope, version);
            self.pass_on(Progress::Reached { scope: self.scope.clone(), version, entry }).await;
        }
    }

    async fn pass_on(&self, progress: Progress) {
        // The receiver is dropped only together with this feed.
        let _ = self.out.send(progress).await;
    }

    async fn page(&self, size: u32, continue_token: Option<String>) -> Result<Page, ListWatchError> {
        let parameters = ListParams { limit: Some(size), continue_token, ..ListParams::default() };
        let request = self.collection().list(&parameters).map_err(|e| ListWatchError::Failed(e.to_string()))?;
        self.client.request(request).await.map_err(|e| ListWatchError::of_call(&e))
    }

    fn collection(&self) -> Request {
        match self.scope.as_str() {
            ALL_NAMESPACES => Request::new("/api/v1/events"),
            namespace => Request::new(format!("/api/v1/namespaces/{namespace}/events")),
        }
    }
}

fn version_of(text: &str) -> Result<u64, ListWatchError> {
    text.parse().map_err(|_| ListWatchError::Failed(format!("the resource version {text:?} is not a number")))
}
