//! Queries the API for the gateway's own replicas, and for whether this replica is being scaled down.
//!
//! Each query has a connection of its own and no timeout, and depends on no watch.

use super::client::{self, ApiLocation, ClientError};
use config::{Config, Kubernetes};
use http::Request;
use kube::Client;
use kube::api::ListParams;
use serde::Deserialize;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// The maximum number of pods that one query returns, which is twice the maximum size of a cluster.
const PODS_MAX: u32 = 256;

/// A query for the replicas has failed. The message is for users.
#[derive(Debug, thiserror::Error)]
pub enum ReplicaQueryError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(transparent)]
    InvalidList(#[from] kube::core::request::Error),
    #[error(transparent)]
    InvalidPath(#[from] http::Error),
    #[error("GET {path} is forbidden; grant the service account permission to list pods in {namespace}")]
    Forbidden { path: String, namespace: String },
    #[error("GET {path}: HTTP {code}: {message}")]
    Rejected { path: String, code: u16, message: String },
    #[error("GET {path}: {error}")]
    Failed { path: String, error: Box<kube::Error> },
}

/// Another pod that may run a member of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerPod {
    /// It is `None` until the kubelet has reported an address.
    pub address: Option<IpAddr>,
    /// The pod has started and is not being deleted, so it should respond. It need not be ready.
    pub is_running: bool,
}

#[derive(Deserialize)]
struct PodList {
    items: Vec<Pod>,
}

#[derive(Deserialize)]
struct Pod {
    metadata: PodMetadata,
    #[serde(default)]
    status: PodStatus,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PodMetadata {
    name: String,
    deletion_timestamp: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PodStatus {
    phase: String,
    #[serde(rename = "podIP")]
    pod_ip: String,
}

/// A replica and its StatefulSet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaInfo {
    /// The index of this replica, starting at 0.
    pub ordinal: u32,
    /// The value of `spec.replicas` plus `spec.ordinals.start`.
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

/// Splits the name of a StatefulSet's pod, such as `gateway-4`, into the set's name and the ordinal.
pub fn ordinal(pod: &str) -> Option<(&str, u32)> {
    let (set, number) = pod.rsplit_once('-')?;
    let canonical = number.parse::<u32>().ok().filter(|parsed| parsed.to_string() == number)?;
    (!set.is_empty()).then_some((set, canonical))
}

/// Returns the namespace and the name of this process's pod. Each is empty if it is unknown.
fn own_pod() -> (String, String) {
    let pod = std::env::var("POD_NAME").or_else(|_| std::env::var("HOSTNAME")).unwrap_or_default();
    (crate::own_namespace::read().unwrap_or_default(), pod)
}

fn connect(api: Box<kube::Config>) -> Result<Client, ClientError> {
    client::client(*api, Duration::ZERO, Arc::new(|_| None))
}

/// Returns the pods that match `selector`, except this one and terminated ones. The error is for users.
pub async fn list_peer_pods(
    kubernetes: &Kubernetes,
    namespace: &str,
    selector: &str,
) -> Result<Vec<PeerPod>, ReplicaQueryError> {
    let client = client::plain_client(kubernetes).await?;
    let path = format!("/api/v1/namespaces/{namespace}/pods");
    // The address of a terminated pod may have been reassigned.
    let query = ListParams::default().labels(selector).fields("status.phase!=Succeeded,status.phase!=Failed");
    let request = kube::core::Request::new(&path).list(&query.limit(PODS_MAX))?;
    let list = client.request::<PodList>(request).await.map_err(|e| match e {
        kube::Error::Api(status) if status.code == 403 => {
            ReplicaQueryError::Forbidden { path, namespace: namespace.to_owned() }
        }
        kube::Error::Api(status) => ReplicaQueryError::Rejected { path, code: status.code, message: status.message },
        e => ReplicaQueryError::Failed { path, error: Box::new(e) },
    })?;
    let (own_namespace, own_name) = own_pod();
    let others = list.items.into_iter().filter(|pod| own_namespace != namespace || pod.metadata.name != own_name);
    let peer = |Pod { metadata, status }| PeerPod {
        address: status.pod_ip.parse().ok(),
        is_running: status.phase == "Running" && metadata.deletion_timestamp.is_none(),
    };
    Ok(others.map(peer).collect())
}

/// Returns `None` if this pod is not part of a StatefulSet, or there is no API. The error is for users.
pub async fn fetch_replica_info(config: &Config) -> Result<Option<ReplicaInfo>, ReplicaQueryError> {
    let (namespace, pod) = own_pod();
    let (Some((set, ordinal)), false) = (ordinal(&pod), namespace.is_empty()) else { return Ok(None) };
    let auto = Kubernetes::default();
    let ApiLocation::At(found) = client::find(config.kubernetes.as_ref().unwrap_or(&auto)).await? else {
        return Ok(None);
    };
    let client = connect(found)?;
    let path = format!("/apis/apps/v1/namespaces/{namespace}/statefulsets/{set}");
    let request = Request::get(&path).body(Vec::new())?;
    match client.request::<StatefulSet>(request).await {
        Ok(StatefulSet { spec }) => Ok(Some(ReplicaInfo { ordinal, wanted: spec.ordinals.start + spec.replicas })),
        // The pod's name has the form of a replica's, but there is no such StatefulSet.
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(None),
        Err(e) => Err(ReplicaQueryError::Failed { path, error: Box::new(e) }),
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
