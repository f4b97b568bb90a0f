//! The providers that build jobs from Kubernetes objects.
//!
//! Each [`Provider`] declares which kinds it needs and builds its jobs from the shared caches. The union of all
//! [`Needs`] is watched once. Needs may depend on the objects: a monitor decides in which namespaces services are
//! needed.

use crate::Jobs;
use crate::lookup::{Lookup, TargetList};
use crate::object_cache::{Caches, Resource};
use crate::secrets::Secrets;
use std::collections::{BTreeMap, BTreeSet};

/// A source of jobs. It caches its results from one round to the next.
pub(crate) trait Provider: Send {
    /// Whether a job's id is one of this provider's. Its earlier jobs stay while it waits for a list.
    fn owns(&self, id: &str) -> bool;

    /// Returns the required watches and lookups, given the objects that are known so far.
    fn needs(&mut self, inputs: &Inputs<'_>) -> Needs;

    /// Returns all its jobs. A job in which nothing changed is the same `Arc` as in the last round.
    fn jobs(&mut self, inputs: &Inputs<'_>) -> Jobs;
}

/// Everything that jobs are built from.
pub(crate) struct Inputs<'a> {
    pub(crate) caches: &'a Caches,
    /// The results of [`Needs::lookups`], under the same keys.
    pub(crate) lists: &'a BTreeMap<String, TargetList>,
    pub(crate) secrets: &'a dyn Secrets,
}

/// The objects that one watch covers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Scope {
    pub(crate) resource: Resource,
    /// The field selector, which may be empty.
    pub(crate) fields: String,
    /// `None` means all namespaces.
    pub(crate) namespace: Option<String>,
}

/// The watches and lookups that a provider needs to build its jobs.
#[derive(Debug, Default)]
pub(crate) struct Needs {
    pub(crate) scopes: BTreeSet<Scope>,
    /// Lists of targets from outside Kubernetes, by a key that begins with the id of their job and their number.
    pub(crate) lookups: BTreeMap<String, Lookup>,
}

impl Needs {
    /// Adds the objects of a kind in these namespaces, or in all if the list is empty.
    pub(crate) fn watch(&mut self, resource: Resource, namespaces: &[String], fields: &str) {
        let scope = |namespace| Scope { resource, fields: fields.to_owned(), namespace };
        if namespaces.is_empty() || !resource.is_namespaced() {
            self.scopes.insert(scope(None));
        } else {
            // The names come from objects that any user may write, and become part of a URL.
            let valid = namespaces.iter().filter(|name| config::is_namespace(name));
            self.scopes.extend(valid.map(|name| scope(Some(name.clone()))));
        }
    }

    pub(crate) fn all_pods() -> Needs {
        let mut needs = Needs::default();
        needs.watch(Resource::Pods, &[], "");
        needs
    }
}
