//! Stores objects by kind, with an increasing resource version and a history from which watches can resume.

use super::select::Selector;
use serde_json::{Value, json};
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::Arc;

/// A kind that the server serves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kind {
    /// The group and version, such as `v1` or `discovery.k8s.io/v1`.
    pub api_version: String,
    pub kind: String,
    pub plural: String,
    pub namespaced: bool,
}

/// The built-in kinds. Every other kind needs its CustomResourceDefinition.
const BUILT_IN: [(&str, &str, &str, bool); 15] = [
    ("v1", "Pod", "pods", true),
    ("v1", "Service", "services", true),
    ("v1", "Endpoints", "endpoints", true),
    ("v1", "Secret", "secrets", true),
    ("v1", "ConfigMap", "configmaps", true),
    ("v1", "Event", "events", true),
    ("coordination.k8s.io/v1", "Lease", "leases", true),
    ("v1", "Namespace", "namespaces", false),
    ("v1", "Node", "nodes", false),
    ("apps/v1", "StatefulSet", "statefulsets", true),
    ("apps/v1", "ReplicaSet", "replicasets", true),
    ("batch/v1", "Job", "jobs", true),
    ("networking.k8s.io/v1", "Ingress", "ingresses", true),
    ("discovery.k8s.io/v1", "EndpointSlice", "endpointslices", true),
    ("apiextensions.k8s.io/v1", "CustomResourceDefinition", "customresourcedefinitions", false),
];

/// An error response, with its HTTP status and its reason in Kubernetes' terms.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    pub code: u16,
    pub reason: &'static str,
    pub message: String,
}

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.message, self.reason)
    }
}

impl std::error::Error for Refused {}

pub(super) fn refused(code: u16, reason: &'static str, message: impl Into<String>) -> Refused {
    Refused { code, reason, message: message.into() }
}

#[derive(Debug)]
pub struct StoredObject {
    pub value: Value,
    pub json: Vec<u8>,
}

impl StoredObject {
    fn new(value: Value) -> Arc<StoredObject> {
        let json = value.to_string().into_bytes();
        Arc::new(StoredObject { value, json })
    }
}

/// One change. `before` carries the new resource version already, as a `DELETED` event must.
#[derive(Clone, Debug)]
pub(super) struct Change {
    pub(super) version: u64,
    pub(super) plural: String,
    pub(super) namespace: String,
    pub(super) before: Option<Arc<StoredObject>>,
    pub(super) after: Option<Arc<StoredObject>>,
}

impl Change {
    /// Returns the event type (`ADDED`, `MODIFIED` or `DELETED`) and the object that a watch with this selector
    /// receives.
    pub(super) fn notified(&self, selector: &Selector) -> Option<(&'static str, &StoredObject)> {
        let chosen =
            |stored: &Option<Arc<StoredObject>>| stored.as_ref().is_some_and(|stored| selector.matches(&stored.value));
        match (&self.before, &self.after) {
            (_, Some(after)) if chosen(&self.after) => {
                Some((if chosen(&self.before) { "MODIFIED" } else { "ADDED" }, after))
            }
            (Some(before), _) if chosen(&self.before) => Some(("DELETED", before)),
            _ => None,
        }
    }
}

/// The namespace, which is empty for cluster-scoped objects, and the name.
type Name = (String, String);

/// The stored objects and their history.
pub struct Store {
    kinds: Vec<Kind>,
    objects: BTreeMap<String, BTreeMap<Name, Arc<StoredObject>>>,
    history: VecDeque<Change>,
    history_max: usize,
    /// The newest change that is no longer in the history.
    forgotten: u64,
    version: u64,
}

pub(super) struct Page {
    pub(super) items: Vec<Arc<StoredObject>>,
    /// The version from which a watch continues after the last page.
    pub(super) version: u64,
    pub(super) next: Option<String>,
    pub(super) remaining: usize,
}

impl Store {
    pub fn new(history_max: usize) -> Store {
        let kind = |(api_version, kind, plural, namespaced): (&str, &str, &str, bool)| Kind {
            api_version: api_version.to_owned(),
            kind: kind.to_owned(),
            plural: plural.to_owned(),
            namespaced,
        };
        Store {
            kinds: BUILT_IN.map(kind).into(),
            objects: BTreeMap::new(),
            history: VecDeque::new(),
            history_max,
            forgotten: 0,
            version: 1,
        }
    }

    pub fn version(&self) -> u64 {
        self.version
    }

    pub(super) fn kind(&self, api_version: &str, plural: &str) -> Result<Kind, Refused> {
        let found = self.kinds.iter().find(|kind| (&*kind.api_version, &*kind.plural) == (api_version, plural));
        found.cloned().ok_or_else(|| refused(404, "NotFound", "the server could not find the requested resource"))
    }

    pub fn apply(&mut self, mut object: Value) -> Result<u64, Refused> {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let api_version = text(&object["apiVersion"]);
        let kind = text(&object["kind"]);
        let known = self.kinds.iter().find(|known| (&known.api_version, &known.kind) == (&api_version, &kind)).cloned();
        let Some(known) = known else {
            let message =
                format!("no matches for kind {kind:?} in version {api_version:?}: apply its definition first");
            return Err(refused(404, "NotFound", message));
        };
        let name = text(&object["metadata"]["name"]);
        if name.is_empty() {
            return Err(refused(422, "Invalid", format!("the {kind} has no metadata.name")));
        }
        let mut namespace = String::new();
        if known.namespaced {
            namespace = text(&object["metadata"]["namespace"]);
            if namespace.is_empty() {
                namespace = "default".to_owned();
                object["metadata"]["namespace"] = json!(namespace);
            }
        }
        if known.kind == "CustomResourceDefinition" {
            self.define(&object);
        }
        self.version += 1;
        let key = (namespace.clone(), name);
        let before = self.objects.get(&known.plural).and_then(|all| all.get(&key)).cloned();
        let uid = match &before {
            Some(before) => before.value["metadata"]["uid"].clone(),
            None if object["metadata"]["uid"].is_string() => object["metadata"]["uid"].clone(),
            None => json!(format!("00000000-0000-4000-8000-{:012x}", self.version)),
        };
        object["metadata"]["uid"] = uid;
        object["metadata"]["resourceVersion"] = json!(self.version.to_string());
        let after = StoredObject::new(object);
        self.objects.entry(known.plural.clone()).or_default().insert(key, after.clone());
        self.remember(known.plural, namespace, before, Some(after));
        Ok(self.version)
    }

    pub fn delete(&mut self, plural: &str, namespace: &str, name: &str) -> Result<(), Refused> {
        let key = (namespace.to_owned(), name.to_owned());
        let deleted = self.objects.get_mut(plural).and_then(|all| all.remove(&key));
        let deleted = deleted.ok_or_else(|| refused(404, "NotFound", format!("{plural} {name:?} not found")))?;
        self.version += 1;
        if plural == "customresourcedefinitions" {
            let plural = deleted.value["spec"]["names"]["plural"].as_str().unwrap_or_default();
            let all: Vec<Name> = self.objects.get(plural).into_iter().flat_map(|all| all.keys().cloned()).collect();
            for (namespace, name) in all {
                self.delete(plural, &namespace, &name)?;
            }
            self.kinds.retain(|kind| kind.plural != plural);
        }
        self.remember(plural.to_owned(), namespace.to_owned(), Some(deleted), None);
        Ok(())
    }

    pub fn forget_history(&mut self) {
        // The version is incremented, so that even an up-to-date watch has to list again.
        self.version += 1;
        self.forgotten = self.version;
        self.history.clear();
    }

    pub(super) fn get(&self, plural: &str, namespace: &str, name: &str) -> Result<Arc<StoredObject>, Refused> {
        let found = self.objects.get(plural).and_then(|all| all.get(&(namespace.to_owned(), name.to_owned())));
        found.cloned().ok_or_else(|| refused(404, "NotFound", format!("{plural} {name:?} not found")))
    }

    /// Returns one page. An empty `namespace` means all. `from` is the previous page's `continue` token, and fails with
    /// 410 if it is too old.
    pub(super) fn page(
        &self,
        plural: &str,
        namespace: &str,
        selector: &Selector,
        limit: usize,
        from: Option<&str>,
    ) -> Result<Page, Refused> {
        let (version, after) = match from {
            None => (self.version, None),
            Some(token) => {
                let mut parts = token.splitn(3, ' ');
                let version = parts.next().and_then(|part| part.parse().ok());
                let (Some(version), Some(at), Some(name)) = (version, parts.next(), parts.next()) else {
                    return Err(refused(400, "BadRequest", "continue key is not valid"));
                };
                if version < self.forgotten {
                    let message = "The provided continue parameter is too old to display a consistent list result.";
                    return Err(refused(410, "Expired", message));
                }
                (version, Some((at.to_owned(), name.to_owned())))
            }
        };
        let none = BTreeMap::new();
        let all = self.objects.get(plural).unwrap_or(&none);
        let mut rest = all.iter().filter(|(key, stored)| {
            after.as_ref().is_none_or(|after| *key > after)
                && (namespace.is_empty() || key.0 == namespace)
                && selector.matches(&stored.value)
        });
        let page: Vec<_> = rest.by_ref().take(limit).collect();
        let remaining = rest.count();
        let last = page.last().filter(|_| remaining > 0);
        Ok(Page {
            next: last.map(|((namespace, name), _)| format!("{version} {namespace} {name}")),
            items: page.into_iter().map(|(_, stored)| stored.clone()).collect(),
            version,
            remaining,
        })
    }

    /// Returns the changes to a kind since `version`. Fails with 410 if they are no longer in the history.
    pub(super) fn since(&self, version: u64, plural: &str, namespace: &str) -> Result<Vec<Change>, Refused> {
        if version < self.forgotten {
            let message = format!("too old resource version: {version} ({})", self.forgotten);
            return Err(refused(410, "Expired", message));
        }
        let from = self.history.partition_point(|change| change.version <= version);
        let concerns =
            |change: &&Change| change.plural == plural && (namespace.is_empty() || change.namespace == namespace);
        Ok(self.history.range(from..).filter(concerns).cloned().collect())
    }

    /// Serves the kind that a CustomResourceDefinition describes.
    fn define(&mut self, definition: &Value) {
        let spec = &definition["spec"];
        let names = &definition["spec"]["names"];
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        for version in spec["versions"].as_array().into_iter().flatten().filter(|version| version["served"] != false) {
            let kind = Kind {
                api_version: format!("{}/{}", text(&spec["group"]), text(&version["name"])),
                kind: text(&names["kind"]),
                plural: text(&names["plural"]),
                namespaced: spec["scope"] != "Cluster",
            };
            if !self.kinds.contains(&kind) {
                self.kinds.push(kind);
            }
        }
    }

    fn remember(
        &mut self,
        plural: String,
        namespace: String,
        before: Option<Arc<StoredObject>>,
        after: Option<Arc<StoredObject>>,
    ) {
        let version = self.version;
        let before = before.map(|stored| {
            let mut value = stored.value.clone();
            value["metadata"]["resourceVersion"] = json!(version.to_string());
            StoredObject::new(value)
        });
        self.history.push_back(Change { version, plural, namespace, before, after });
        while self.history.len() > self.history_max {
            self.forgotten = self.history.pop_front().map_or(self.forgotten, |change| change.version);
        }
    }
}
