//! Feeds the pod index from the watches of pods.
//!
//! It runs in the watches' own tasks, so that a record never waits for scrape jobs to be built.

use super::settings::WatchSettings;
use super::watch::{self, WatchEvent};
use crate::object_cache::Resource;
use crate::object_cache::{ObjectCache, Store};
use crate::provider::{Needs, Scope};
use crate::wire;
use parking_lot::Mutex;
use pods::PodIndex;
use pods::object::Pod;
use std::collections::BTreeSet;

pub(super) struct PodFeed {
    index: PodIndex,
    /// The watches that feed the index. They run until the configuration changes.
    pub(super) scopes: BTreeSet<Scope>,
    /// The pods of all watches. With several namespaces they must be merged, since the index takes one complete list.
    merged: Mutex<Merged>,
    /// A change ends the responses of the watches, which are then opened again.
    pub(super) renewals: tokio::sync::watch::Sender<()>,
}

struct Merged {
    pods: ObjectCache<Pod>,
    /// The watches that have neither listed nor failed yet.
    pending: BTreeSet<Scope>,
}

impl PodFeed {
    pub(super) fn new(config: &WatchSettings, index: PodIndex) -> PodFeed {
        let kubernetes = config.kubernetes.clone().unwrap_or_default();
        let pulls = config.pull.as_ref().is_some_and(|pull| pull.annotated_pods);
        let scrape = &config.scrape;
        let scrapes_pods =
            scrape.servicemonitors.is_some() || scrape.podmonitors.is_some() || scrape.annotated_pods.is_some();
        let fields = match kubernetes.node.as_str() {
            node if node.is_empty() || pulls || scrapes_pods => String::new(),
            node => format!("spec.nodeName={node}"),
        };
        let mut needs = Needs::default();
        needs.watch(Resource::Pods, &kubernetes.namespaces, &fields);
        let merged = Merged { pods: ObjectCache::default(), pending: needs.scopes.clone() };
        PodFeed { index, scopes: needs.scopes, merged: Mutex::new(merged), renewals: Default::default() }
    }

    /// Returns the names under which the client reports the watches as opened.
    pub(super) fn watch_ids(&self) -> Vec<String> {
        self.scopes.iter().map(|scope| watch::id::<wire::Pods>(scope.namespace.as_deref(), &scope.fields)).collect()
    }

    /// Applies an event of the watch of `scope`.
    pub(super) fn apply(&self, scope: &Scope, event: &WatchEvent<Pod>) {
        for change in event.changes() {
            if let Some(pod) = &change.new
                && let Some(warning) = pods::own_annotations::new_warning(pod, change.old.as_deref())
            {
                tracing::warn!(namespace = &*pod.meta.key.namespace, pod = &*pod.meta.key.name, "{warning}");
            }
        }
        if self.scopes.len() > 1 {
            self.merge(scope, event);
        } else if let WatchEvent::Listed { all, .. } = event {
            self.index.replace_all(all.clone());
        }
        match event {
            WatchEvent::Listed { .. } => {}
            WatchEvent::Changed(change) => match (&change.new, &change.old) {
                (Some(new), _) => self.index.put(new.clone()),
                (None, Some(old)) => self.index.remove(&old.meta.uid),
                (None, None) => {}
            },
            WatchEvent::Interrupted(_) => self.index.watched(false),
        }
    }

    /// Keeps the union of all namespaces, and hands it to the index after each list once every watch has reported.
    fn merge(&self, scope: &Scope, event: &WatchEvent<Pod>) {
        let mut merged = self.merged.lock();
        let is_first = merged.pending.remove(scope);
        for change in event.changes() {
            match &change.new {
                Some(new) => merged.pods.insert(new.clone()),
                None => merged.pods.delete(&change.key),
            }
        }
        if merged.pending.is_empty() && (is_first || matches!(event, WatchEvent::Listed { .. })) {
            self.index.replace_all(merged.pods.iter().cloned().collect());
        }
    }
}
