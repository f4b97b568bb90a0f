//! The cluster's objects, indexed for the lookups of monitors.
//!
//! Objects are grouped by namespace, since most monitors select within their own. An unchanged one is recognised by `Arc::ptr_eq`.

use super::spec::{Monitor, PodMonitor, ServiceMonitor};
use pods::object::{Endpoints, Key, LabelledObject, Meta, Pod, Service};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Something with a namespace and a name.
pub trait Named {
    fn meta(&self) -> &Meta;
}

macro_rules! named {
    ($($kind:ty),*) => {
        $(impl Named for $kind {
            fn meta(&self) -> &Meta {
                &self.meta
            }
        })*
    };
}

named!(Pod, Service, Endpoints, LabelledObject);

impl<E> Named for Monitor<E> {
    fn meta(&self) -> &Meta {
        &self.meta
    }
}

/// Objects of one kind by namespace and name.
#[derive(Clone, Debug)]
pub struct ObjectCache<T>(BTreeMap<Arc<str>, BTreeMap<Arc<str>, Arc<T>>>);

impl<T> Default for ObjectCache<T> {
    fn default() -> ObjectCache<T> {
        ObjectCache(BTreeMap::new())
    }
}

impl<T: Named> ObjectCache<T> {
    /// Puts an object in; an older one of the same name is returned.
    pub fn put(&mut self, object: Arc<T>) -> Option<Arc<T>> {
        let Key { namespace, name } = object.meta().key.clone();
        self.0.entry(namespace).or_default().insert(name, object)
    }

    pub fn remove(&mut self, key: &Key) -> Option<Arc<T>> {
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

    /// Objects of one namespace in order of their names.
    pub fn within(&self, namespace: &str) -> impl Iterator<Item = &Arc<T>> {
        self.0.get(namespace).into_iter().flat_map(BTreeMap::values)
    }

    /// All objects, by namespace and name.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<T>> {
        self.0.values().flat_map(BTreeMap::values)
    }

    pub fn namespaces(&self) -> impl Iterator<Item = &Arc<str>> {
        self.0.keys()
    }
}

/// Endpoint slices, also indexed by their service.
#[derive(Clone, Debug, Default)]
pub struct EndpointSliceCache {
    all: ObjectCache<Endpoints>,
    /// Namespace and name of the service; then the slice's name.
    by_service: BTreeMap<Key, BTreeMap<Arc<str>, Arc<Endpoints>>>,
}

impl EndpointSliceCache {
    pub fn put(&mut self, piece: Arc<Endpoints>) {
        self.remove(&piece.meta.key);
        self.by_service.entry(service_of(&piece)).or_default().insert(piece.meta.key.name.clone(), piece.clone());
        self.all.put(piece);
    }

    pub fn remove(&mut self, key: &Key) {
        let Some(piece) = self.all.remove(key) else { return };
        let service = service_of(&piece);
        if let Some(pieces) = self.by_service.get_mut(&service) {
            pieces.remove(&key.name);
            if pieces.is_empty() {
                self.by_service.remove(&service);
            }
        }
    }

    /// In order of their names.
    pub fn of(&self, service: &Key) -> impl Iterator<Item = &Arc<Endpoints>> {
        self.by_service.get(service).into_iter().flat_map(BTreeMap::values)
    }
}

fn service_of(piece: &Endpoints) -> Key {
    Key { namespace: piece.meta.key.namespace.clone(), name: piece.service.clone() }
}

/// The caches of the Kubernetes watches, as far as targets are made of them.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    pub service_monitors: ObjectCache<ServiceMonitor>,
    pub pod_monitors: ObjectCache<PodMonitor>,
    pub services: ObjectCache<Service>,
    pub endpoints: EndpointSliceCache,
    pub pods: ObjectCache<Pod>,
    /// Without a namespace. Needed for monitors with `attachMetadata.node` only.
    pub nodes: ObjectCache<LabelledObject>,
}
