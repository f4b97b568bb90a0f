//! Queries a replica's StatefulSet to find out whether the replica is still wanted.

use super::client::{self, ApiLocation};
use config::{Config, Kubernetes};
use http::Request;
use serde::Deserialize;
use std::sync::Arc;
use std::time::Duration;

/// Where a pod finds its namespace.
const NAMESPACE: &str = "/var/run/secrets/kubernetes.io/serviceaccount/namespace";

/// A replica and its StatefulSet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaInfo {
    /// Of this replica, from 0.
    pub ordinal: u32,
    /// `spec.replicas`, counted from `spec.ordinals.start`.
    pub wanted: u32,
}

#[derive(Deserialize)]
struct StatefulSet {
    spec: Spec,
}

#[derive(Deserialize)]
struct Spec {
    #[serde(default = "one")]
    replicas: u32,
    #[serde(default)]
    ordinals: Ordinals,
}

#[derive(Default, Deserialize)]
struct Ordinals {
    #[serde(default)]
    start: u32,
}

/// The API's default for a StatefulSet.
fn one() -> u32 {
    1
}

/// The name of a StatefulSet's pod, taken apart: `gateway-4` is number 4 of `gateway`.
pub fn ordinal(pod: &str) -> Option<(&str, u32)> {
    let (set, number) = pod.rsplit_once('-')?;
    let canonical = number.parse::<u32>().ok().filter(|parsed| parsed.to_string() == number)?;
    (!set.is_empty()).then_some((set, canonical))
}

/// None: this is not a replica of a StatefulSet, or there is no API. Errors: a message for users.
pub async fn fetch_replica_info(config: &Config) -> Result<Option<ReplicaInfo>, String> {
    let pod = std::env::var("POD_NAME").or_else(|_| std::env::var("HOSTNAME")).unwrap_or_default();
    let namespace = std::env::var("POD_NAMESPACE").or_else(|_| std::fs::read_to_string(NAMESPACE)).unwrap_or_default();
    let (Some((set, ordinal)), false) = (ordinal(&pod), namespace.is_empty()) else { return Ok(None) };
    let auto = Kubernetes::default();
    let ApiLocation::At(found) = client::find(config.kubernetes.as_ref().unwrap_or(&auto)).await? else {
        return Ok(None);
    };
    let client = client::client(*found, Duration::ZERO, Arc::new(|_| ()))?;
    let path = format!("/apis/apps/v1/namespaces/{}/statefulsets/{set}", namespace.trim());
    let request = Request::get(&path).body(Vec::new()).map_err(|e| e.to_string())?;
    match client.request::<StatefulSet>(request).await {
        Ok(StatefulSet { spec }) => Ok(Some(ReplicaInfo { ordinal, wanted: spec.ordinals.start + spec.replicas })),
        // A name that only looks like that of a replica.
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(None),
        Err(e) => Err(format!("GET {path}: {e}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_of_replicas_have_an_ordinal() {
        assert_eq!(ordinal("bulkhead-gateway-4"), Some(("bulkhead-gateway", 4)));
        assert_eq!(ordinal("gateway-0"), Some(("gateway", 0)));
        for other in ["gateway", "gateway-7d9f-x2x4z", "-3", "gateway-", "gateway-04", "gateway-+4"] {
            assert_eq!(ordinal(other), None, "{other}");
        }
    }
}
