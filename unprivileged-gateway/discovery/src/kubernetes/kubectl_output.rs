//! A cluster as `kubectl get ... -o json` prints it.
//!
//! The objects are reduced like those of a watch ([`super::wire`]).

use super::wire::{EndpointSlices, Kind, Nodes, OldEndpoints, PodMonitors, Pods, ServiceMonitors, Services};
use crate::monitor::Cluster;
use serde_json::Value;
use std::sync::Arc;

/// Adds an object of any kind to `cluster`. False: its kind does not affect targets. Errors: it does not match its kind.
pub fn add(cluster: &mut Cluster, object: Value) -> Result<bool, String> {
    let kind = object["kind"].as_str().unwrap_or_default().to_owned();
    match kind.as_str() {
        Pods::KIND => drop(cluster.pods.put(Arc::new(cut::<Pods>(object)?))),
        Services::KIND => drop(cluster.services.put(Arc::new(cut::<Services>(object)?))),
        Nodes::KIND => drop(cluster.nodes.put(Arc::new(cut::<Nodes>(object)?))),
        ServiceMonitors::KIND => drop(cluster.service_monitors.put(Arc::new(cut::<ServiceMonitors>(object)?))),
        PodMonitors::KIND => drop(cluster.pod_monitors.put(Arc::new(cut::<PodMonitors>(object)?))),
        EndpointSlices::KIND => {
            cut::<EndpointSlices>(object)?.into_iter().for_each(|piece| cluster.endpoints.put(piece))
        }
        OldEndpoints::KIND => cut::<OldEndpoints>(object)?.into_iter().for_each(|piece| cluster.endpoints.put(piece)),
        _ => return Ok(false),
    }
    Ok(true)
}

fn cut<K: Kind>(object: Value) -> Result<K::Object, String> {
    let wire =
        serde_json::from_value(object).map_err(|e| format!("an object of the kind {} cannot be read: {e}", K::KIND))?;
    Ok(K::convert(wire).1)
}
