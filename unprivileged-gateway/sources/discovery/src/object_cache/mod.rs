//! The cluster's objects, indexed for the lookups of providers.
//!
//! Objects are grouped by namespace, since most jobs select within a few. An unchanged one is recognised by
//! `Arc::ptr_eq`.

mod resource;

pub(crate) use resource::{Cached, KindVisitor, Resource};

use crate::list_watch_error::ListWatchError;
use crate::objects::{EndpointSet, Ingress, Namespace, Node, PodOwner, Service};
use crate::operator::spec::{Custom, Monitor};
use crate::operator::{PodMonitor, Probe, ScrapeConfig, ServiceMonitor};
use pods::object::{Meta, ObjectKey, Pod};
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

/// An object with a namespace and a name.
pub trait Named {
    fn meta(&self) -> &Meta;
}

macro_rules! named {
    ($($kind:ty $(where $generic:ident)?),*) => {
        $(impl$(<$generic>)? Named for $kind {
            fn meta(&self) -> &Meta {
                &self.meta
            }
        })*
    };
}

named!(Pod, Service, EndpointSet, Node, Namespace, Ingress, PodOwner, Monitor<E> where E, Custom<S> where S);

/// The changes that a watch makes to a cache.
pub(crate) trait Store<T> {
    fn insert(&mut self, object: Arc<T>);
    fn delete(&mut self, key: &ObjectKey);
    /// Removes the objects of every namespace for which `keep` is false.
    fn retain_namespaces(&mut self, keep: &dyn Fn(&str) -> bool);
}

/// Objects of one kind by namespace and name. Nodes and namespaces are in the namespace with the empty name.
#[derive(Clone, Debug)]
pub struct ObjectCache<T>(BTreeMap<Arc<str>, BTreeMap<Arc<str>, Arc<T>>>);

impl<T> Default for ObjectCache<T> {
    fn default() -> ObjectCache<T> {
        ObjectCache(BTreeMap::new())
    }
}

impl<T: Named> ObjectCache<T> {
    /// Inserts an object, and returns the one that it replaces.
    pub fn put(&mut self, object: Arc<T>) -> Option<Arc<T>> {
        let ObjectKey { namespace, name } = object.meta().key.clone();
        self.0.entry(namespace).or_default().insert(name, object)
    }

    pub fn remove(&mut self, key: &ObjectKey) -> Option<Arc<T>> {
        let of_namespace = self.0.get_mut(&key.namespace)?;
        let object = of_namespace.remove(&key.name);
        if of_namespace.is_empty() {
            self.0.remove(&key.namespace);
        }
        object
    }

    pub fn get(&self, namespace: &str, name: &str) -> Option<&Arc<T>> {
        self.0.get(namespace)?.get(name)
    }

    /// Returns the objects of these namespaces, each once. An empty list means all namespaces.
    pub fn within<'a, 'n>(&'a self, namespaces: &'n [String]) -> impl Iterator<Item = &'a Arc<T>> + use<'a, 'n, T> {
        let distinct = namespaces.iter().enumerate().filter(|(at, name)| !namespaces[..*at].contains(name));
        let named = distinct.filter_map(|(_, name)| self.0.get(name.as_str()));
        let all = namespaces.is_empty().then(|| self.0.values());
        named.chain(all.into_iter().flatten()).flat_map(BTreeMap::values)
    }

    /// Returns all objects, ordered by namespace and name.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<T>> {
        self.0.values().flat_map(BTreeMap::values)
    }
}

impl<T: Named> Store<T> for ObjectCache<T> {
    fn insert(&mut self, object: Arc<T>) {
        self.put(object);
    }

    fn delete(&mut self, key: &ObjectKey) {
        self.remove(key);
    }

    fn retain_namespaces(&mut self, keep: &dyn Fn(&str) -> bool) {
        self.0.retain(|namespace, _| keep(namespace));
    }
}

/// Endpoint slices, also indexed by their service.
#[derive(Clone, Debug, Default)]
pub struct EndpointSliceCache {
    all: ObjectCache<EndpointSet>,
    /// The slices by the key of their service, and then by their own name.
    by_service: BTreeMap<ObjectKey, BTreeMap<Arc<str>, Arc<EndpointSet>>>,
}

impl EndpointSliceCache {
    pub fn put(&mut self, slice: Arc<EndpointSet>) {
        self.delete(&slice.meta.key);
        self.by_service.entry(service_of(&slice)).or_default().insert(slice.meta.key.name.clone(), slice.clone());
        self.all.put(slice);
    }

    pub fn all(&self) -> &ObjectCache<EndpointSet> {
        &self.all
    }

    /// Returns the slices of a service in the order of their names.
    pub fn of(&self, service: &ObjectKey) -> impl Iterator<Item = &Arc<EndpointSet>> + use<'_> {
        self.by_service.get(service).into_iter().flat_map(BTreeMap::values)
    }
}

impl Store<EndpointSet> for EndpointSliceCache {
    fn insert(&mut self, slice: Arc<EndpointSet>) {
        self.put(slice);
    }

    fn delete(&mut self, key: &ObjectKey) {
        let Some(slice) = self.all.remove(key) else { return };
        let service = service_of(&slice);
        if let Some(slices) = self.by_service.get_mut(&service) {
            slices.remove(&key.name);
            if slices.is_empty() {
                self.by_service.remove(&service);
            }
        }
    }

    fn retain_namespaces(&mut self, keep: &dyn Fn(&str) -> bool) {
        self.all.retain_namespaces(keep);
        self.by_service.retain(|service, _| keep(&service.namespace));
    }
}

fn service_of(slice: &EndpointSet) -> ObjectKey {
    ObjectKey { namespace: slice.meta.key.namespace.clone(), name: slice.service.clone() }
}

/// The objects that targets are built from. Only the kinds that some provider needs are filled.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    pub service_monitors: ObjectCache<ServiceMonitor>,
    pub pod_monitors: ObjectCache<PodMonitor>,
    pub probes: ObjectCache<Probe>,
    pub scrape_configs: ObjectCache<ScrapeConfig>,
    pub services: ObjectCache<Service>,
    pub slices: EndpointSliceCache,
    pub endpoints: ObjectCache<EndpointSet>,
    pub pods: ObjectCache<Pod>,
    pub nodes: ObjectCache<Node>,
    pub namespaces: ObjectCache<Namespace>,
    pub ingresses: ObjectCache<Ingress>,
    pub replica_sets: ObjectCache<PodOwner>,
    pub jobs: ObjectCache<PodOwner>,
    /// The watches that fill these caches, by kind and namespace (`None` for all), with the error of each that the
    /// server refuses.
    pub(crate) watches: BTreeMap<Resource, BTreeMap<Option<String>, Option<ListWatchError>>>,
}

impl Cluster {
    /// Whether the server has reported that it does not know a kind.
    pub(crate) fn lacks(&self, resource: Resource) -> bool {
        let mut errors = self.watches.get(&resource).into_iter().flat_map(BTreeMap::values);
        errors.any(|error| *error == Some(ListWatchError::Absent))
    }

    /// Tells users why objects of a kind may be missing in these namespaces. An empty list means all namespaces.
    pub(crate) fn refusal(&self, resource: Resource, namespaces: &[String]) -> Option<String> {
        let watches = self.watches.get(&resource)?;
        let everywhere = watches.get(&None);
        let error = match (namespaces, everywhere) {
            ([], Some(error)) => error.as_ref(),
            ([], None) => watches.values().flatten().find(|error| **error != ListWatchError::Excluded),
            _ => namespaces.iter().find_map(|name| watches.get(&Some(name.clone())).or(everywhere)?.as_ref()),
        };
        Some(format!("{} cannot be watched: {}", resource.plural(), error?))
    }
}

/// One [`Cluster`] for each field selector in use. The server applies those selectors, so each needs its own watch.
#[derive(Debug, Default)]
pub(crate) struct Caches(pub(crate) BTreeMap<String, Cluster>);

impl Caches {
    /// Returns the objects that match a field selector.
    pub(crate) fn selected(&self, fields: &str) -> &Cluster {
        static EMPTY: LazyLock<Cluster> = LazyLock::new(Cluster::default);
        self.0.get(fields).unwrap_or(&EMPTY)
    }

    /// Returns the objects that are watched without a field selector.
    pub(crate) fn whole(&self) -> &Cluster {
        self.selected("")
    }
}
