//! Fetches the keys of Secrets and ConfigMaps that monitors name, and rebuilds their jobs.
//!
//! Only the named keys are kept. They are polled instead of watched, because a watch needs the `list` permission, which
//! exposes all Secrets, whereas `get` can be granted by name. A rotated key is therefore noticed only at the next poll.

use super::file_access::FileAccess;
use super::status::ListWatchError;
use crate::secrets::SecretLookupError;
use config::Secret;
use futures_util::StreamExt;
use kube::Client;
use kube::api::GetParams;
use parking_lot::Mutex;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

const CONCURRENT_READS: usize = 8;
const READ_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ObjectKind {
    Secret,
    ConfigMap,
}

/// The name of a Secret or a ConfigMap.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ObjectRef {
    kind: ObjectKind,
    namespace: String,
    name: String,
}

impl std::fmt::Display for ObjectRef {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let kind = if self.kind == ObjectKind::Secret { "Secret" } else { "ConfigMap" };
        write!(f, "the {kind} {}/{}", self.namespace, self.name)
    }
}

/// The requested keys of one object.
#[derive(Clone, Debug, Default, PartialEq)]
struct CachedObject {
    /// The value is `None` if the object has no such key, or its value is not UTF-8.
    keys: BTreeMap<String, Option<Secret>>,
    /// The reason why the object could not be read.
    problem: Option<String>,
}

/// The cached keys of Secrets and ConfigMaps, and which ones monitors have requested.
pub(super) struct SecretCache {
    file_access: FileAccess,
    held: BTreeMap<ObjectRef, CachedObject>,
    requested: Mutex<RequestedKeys>,
}

#[derive(Default)]
struct RequestedKeys {
    /// The keys that were requested and are not cached.
    missing: BTreeMap<ObjectRef, BTreeSet<String>>,
    /// The objects that were requested since the last [`SecretCache::keep_used`].
    used: BTreeSet<ObjectRef>,
}

impl SecretCache {
    pub(super) fn new(file_access: FileAccess) -> SecretCache {
        SecretCache { file_access, held: BTreeMap::new(), requested: Mutex::default() }
    }

    fn key(&self, kind: ObjectKind, namespace: &str, name: &str, key: &str) -> Result<Secret, SecretLookupError> {
        let object = ObjectRef { kind, namespace: namespace.to_owned(), name: name.to_owned() };
        self.requested.lock().used.insert(object.clone());
        let held = self.held.get(&object);
        match held.and_then(|held| held.keys.get(key)) {
            Some(Some(text)) => Ok(text.clone()),
            Some(None) => match held.and_then(|held| held.problem.as_ref()) {
                Some(why) => Err(SecretLookupError::Unreadable { object: object.to_string(), why: why.clone() }),
                None => Err(SecretLookupError::NoKey { object: object.to_string(), key: key.to_owned() }),
            },
            None => {
                let why = SecretLookupError::NotReadYet { object: object.to_string() };
                // The object is read once for all its keys.
                let known = held.into_iter().flat_map(|held| held.keys.keys().cloned());
                self.requested.lock().missing.entry(object).or_default().extend(known.chain([key.to_owned()]));
                Err(why)
            }
        }
    }

    /// Returns the keys that must be read before jobs can be built.
    pub(super) fn missing(&self) -> BTreeMap<ObjectRef, BTreeSet<String>> {
        std::mem::take(&mut self.requested.lock().missing)
    }

    /// Discards entries that were not used since the last call.
    pub(super) fn keep_used(&mut self) {
        let used = std::mem::take(&mut self.requested.lock().used);
        self.held.retain(|object, _| used.contains(object));
    }

    /// Returns the names of the objects that could not be read.
    pub(super) fn unreadable(&self) -> impl Iterator<Item = String> {
        self.held.iter().filter(|(_, held)| held.problem.is_some()).map(|(object, _)| object.to_string())
    }

    /// Returns all cached keys.
    pub(super) fn held(&self) -> BTreeMap<ObjectRef, BTreeSet<String>> {
        self.held.iter().map(|(object, held)| (object.clone(), held.keys.keys().cloned().collect())).collect()
    }

    /// Caches the results of [`read`], and returns the objects that changed.
    pub(super) fn put(&mut self, read: Vec<(ObjectRef, BTreeSet<String>, Read)>) -> BTreeSet<ObjectRef> {
        let mut changed = BTreeSet::new();
        for (object, keys, read) in read {
            let old = self.held.get(&object);
            let mut new = CachedObject::default();
            match read {
                Ok(mut all) => new.keys.extend(keys.into_iter().map(|key| (key.clone(), all.remove(&key)))),
                // The error may be temporary, so the previous values are kept.
                Err(error) if error != ListWatchError::Absent && old.is_some_and(|old| old.problem.is_none()) => {
                    continue;
                }
                Err(error) => {
                    new.problem = Some(match error {
                        ListWatchError::Absent => "it does not exist".to_owned(),
                        other => other.to_string(),
                    });
                    new.keys.extend(keys.into_iter().map(|key| (key, None)));
                }
            }
            if old != Some(&new) {
                changed.insert(object.clone());
                self.held.insert(object, new);
            }
        }
        changed
    }
}

impl crate::secrets::Secrets for SecretCache {
    fn secret(&self, namespace: &str, name: &str, key: &str) -> Result<Secret, SecretLookupError> {
        self.key(ObjectKind::Secret, namespace, name, key)
    }

    fn config_map(&self, namespace: &str, name: &str, key: &str) -> Result<String, SecretLookupError> {
        self.key(ObjectKind::ConfigMap, namespace, name, key).map(|text| text.expose().to_owned())
    }

    fn file(&self, namespace: &str, path: &str) -> Result<PathBuf, SecretLookupError> {
        self.file_access.check(namespace)?;
        Ok(PathBuf::from(path))
    }
}

/// The values of one object by key.
pub(super) type Read = Result<BTreeMap<String, Secret>, ListWatchError>;

pub(super) async fn read(
    client: &Client,
    places: BTreeMap<ObjectRef, BTreeSet<String>>,
) -> Vec<(ObjectRef, BTreeSet<String>, Read)> {
    let one = |(object, keys): (ObjectRef, BTreeSet<String>)| async move {
        let read = match tokio::time::timeout(READ_TIMEOUT, read_one(client.clone(), &object)).await {
            Ok(read) => read,
            Err(_) => Err(ListWatchError::Unreachable(format!("no response within {} s", READ_TIMEOUT.as_secs()))),
        };
        (object, keys, read)
    };
    futures_util::stream::iter(places).map(one).buffer_unordered(CONCURRENT_READS).collect().await
}

/// The only field of a Secret or a ConfigMap that is needed.
#[derive(Deserialize)]
struct ObjectData {
    data: Option<BTreeMap<String, String>>,
}

/// A value of a Secret that is not text is omitted.
async fn read_one(client: Client, object: &ObjectRef) -> Read {
    let plural = match object.kind {
        ObjectKind::Secret => "secrets",
        ObjectKind::ConfigMap => "configmaps",
    };
    let path = format!("/api/v1/namespaces/{}/{plural}", object.namespace);
    let request = kube::core::Request::new(path).get(&object.name, &GetParams::default());
    let request = request.map_err(|e| ListWatchError::of_call(&kube::Error::BuildRequest(e)))?;
    let found: ObjectData = client.request(request).await.map_err(|e| ListWatchError::of_call(&e))?;
    let text = |(key, value): (String, String)| {
        let value = match object.kind {
            ObjectKind::Secret => String::from_utf8(model::base64::decode(&value)?).ok()?,
            ObjectKind::ConfigMap => value,
        };
        Some((key, Secret::new(value)))
    };
    Ok(found.data.into_iter().flatten().filter_map(text).collect())
}
