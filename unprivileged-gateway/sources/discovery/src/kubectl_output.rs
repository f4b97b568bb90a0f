//! Reads a cluster's objects from the output of `kubectl get ... -o json`.
//!
//! The objects are reduced like those of a watch ([`crate::wire`]).

use crate::object_cache::Cluster;
use crate::object_cache::{Cached, KindVisitor, Resource};
use serde_json::Value;
use std::sync::Arc;

/// An object does not have the fields of its kind.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot parse an object of kind {kind}: {why}")]
pub struct InvalidObject {
    pub kind: &'static str,
    /// The parser's message.
    pub why: String,
}

/// Adds an object of any kind to `cluster`. Returns false if its kind does not affect targets, and an error if the
/// object is invalid.
pub fn add(cluster: &mut Cluster, object: Value) -> Result<bool, InvalidObject> {
    match Resource::of_kind(object["kind"].as_str().unwrap_or_default()) {
        Some(resource) => resource.visit(Add(cluster, object)).map(|()| true),
        None => Ok(false),
    }
}

struct Add<'a>(&'a mut Cluster, Value);

impl KindVisitor for Add<'_> {
    type Output = Result<(), InvalidObject>;

    fn visit<K: Cached>(self) -> Result<(), InvalidObject> {
        let wire = serde_json::from_value(self.1).map_err(|e| InvalidObject { kind: K::KIND, why: e.to_string() })?;
        K::cache(self.0).insert(Arc::new(K::convert(wire)));
        Ok(())
    }
}
