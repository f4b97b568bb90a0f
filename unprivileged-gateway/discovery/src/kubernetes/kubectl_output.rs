//! Reads a cluster's objects from the output of `kubectl get ... -o json`.
//!
//! The objects are reduced like those of a watch ([`super::wire`]).

use super::resource::{Cached, KindVisitor, Resource};
use crate::monitor::Cluster;
use serde_json::Value;
use std::sync::Arc;

/// Adds an object of any kind to `cluster`. Returns false if its kind does not affect targets, and an error if the
/// object is invalid.
pub fn add(cluster: &mut Cluster, object: Value) -> Result<bool, String> {
    match Resource::of_kind(object["kind"].as_str().unwrap_or_default()) {
        Some(resource) => resource.visit(Add(cluster, object)).map(|()| true),
        None => Ok(false),
    }
}

struct Add<'a>(&'a mut Cluster, Value);

impl KindVisitor for Add<'_> {
    type Output = Result<(), String>;

    fn visit<K: Cached>(self) -> Result<(), String> {
        let wire =
            serde_json::from_value(self.1).map_err(|e| format!("cannot parse an object of kind {}: {e}", K::KIND))?;
        K::cache(self.0).insert(Arc::new(K::convert(wire).1));
        Ok(())
    }
}
