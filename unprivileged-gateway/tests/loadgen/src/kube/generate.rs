//! Generates objects that are as large and as repetitive as those of a real cluster.

use serde_json::{Value, json};
use std::net::Ipv4Addr;

pub const PODS_PER_SERVICE: usize = 10;
pub const PODS_PER_NODE: usize = 50;

/// The address of pod `at`, in 10.0.0.0/8.
pub fn address(at: usize) -> Ipv4Addr {
    Ipv4Addr::from(0x0a00_0001 + u32::try_from(at).unwrap_or(0) % 0x00ff_fffe)
}

/// The address from which `loadgen run --pods` sends as pod `at`, in 127.1.0.0/16.
pub fn loopback_address(at: usize) -> Ipv4Addr {
    Ipv4Addr::from(0x7f01_0001 + (at % 0xffff) as u32)
}

/// Returns [`pod`] with its [`loopback_address`].
pub fn sending_pod(at: usize) -> Value {
    let (mut pod, ip) = (pod(at), loopback_address(at).to_string());
    pod["status"]["podIP"] = json!(ip);
    pod["status"]["podIPs"] = json!([{ "ip": ip }]);
    pod
}

pub(crate) fn pod_name(at: usize) -> String {
    format!("{}-5d9f8b7c6d-{at:05}", app(at))
}

fn namespace(at: usize) -> String {
    format!("team-{}", at / PODS_PER_SERVICE % 20)
}

pub(crate) fn app(at: usize) -> String {
    format!("app-{}", at / PODS_PER_SERVICE)
}

/// Returns a running pod with one container and a port `http`. With managed fields it is about 5 KiB of JSON.
pub fn pod(at: usize) -> Value {
    let app = app(at);
    let ip = address(at).to_string();
    let node = format!("node-{}", at / PODS_PER_NODE);
    let name = pod_name(at);
    let condition = |kind: &str| {
        json!({
            "type": kind, "status": "True", "lastProbeTime": null, "lastTransitionTime": "2026-10-14T08:00:00Z",
        })
    };
    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {
            "name": name, "namespace": namespace(at), "generateName": format!("{app}-5d9f8b7c6d-"),
            "uid": format!("5eed0000-0000-4000-8000-{at:012}"), "creationTimestamp": "2026-10-14T08:00:00Z",
            "labels": {
                "app.kubernetes.io/name": app, "app.kubernetes.io/instance": app, "app.kubernetes.io/version": "1.4.2",
                "app.kubernetes.io/managed-by": "Helm", "pod-template-hash": "5d9f8b7c6d",
            },
            "annotations": {
                "prometheus.io/scrape": if at.is_multiple_of(2) { "true" } else { "false" },
                "prometheus.io/port": "8080",
                "checksum/config": "6f1ed002ab5595859014ebf0951522d9c5a3b2f1d0e4f5a6b7c8d9e0f1a2b3c4",
            },
            "ownerReferences": [{ "apiVersion": "apps/v1", "kind": "ReplicaSet", "name": format!("{app}-5d9f8b7c6d"),
                                  "uid": "0a1b2c3d-0000-4000-8000-000000000000",
                                  "controller": true, "blockOwnerDeletion": true }],
            "managedFields": [managed("kube-controller-manager"), managed("kubelet")],
        },
        "spec": {
            "nodeName": node, "serviceAccountName": "default", "restartPolicy": "Always",
            "schedulerName": "default-scheduler",
            "containers": [{
                "name": "main", "image": format!("registry.example/team/{app}:1.4.2"),
                "imagePullPolicy": "IfNotPresent",
                "ports": [{ "name": "http", "containerPort": 8080, "protocol": "TCP" }],
                "env": (0..12)
                    .map(|n| json!({ "name": format!("SETTING_{n}"), "value": format!("a value of some length {n}") }))
                    .collect::<Vec<_>>(),
                "resources": { "requests": { "cpu": "100m", "memory": "128Mi" }, "limits": { "memory": "256Mi" } },
                "volumeMounts": [{ "name": "kube-api-access",
                                   "mountPath": "/var/run/secrets/kubernetes.io/serviceaccount", "readOnly": true }],
            }],
        },
        "status": {
            "phase": "Running", "hostIP": "192.168.0.1", "podIP": ip, "podIPs": [{ "ip": ip }],
            "startTime": "2026-10-14T08:00:01Z",
            "conditions": (["PodScheduled", "Initialized", "ContainersReady", "Ready"].map(condition)),
            "containerStatuses": [{
                "name": "main", "ready": true, "restartCount": 0, "image": format!("registry.example/team/{app}:1.4.2"),
                "imageID": "sha256:6f1ed002ab5595859014ebf0951522d9c5a3b2f1d0e4f5a6b7c8d9e0f1a2b3c4",
                "containerID": format!("containerd://{at:064x}"),
                "state": { "running": { "startedAt": "2026-10-14T08:00:02Z" } },
            }],
        },
    })
}

fn managed(by: &str) -> Value {
    let fields: serde_json::Map<String, Value> =
        (0..30).map(|n| (format!("f:someFieldOfThePod{n}"), json!({ ".": {}, "f:name": {} }))).collect();
    json!({ "manager": by, "operation": "Update", "apiVersion": "v1", "time": "2026-10-14T08:00:00Z",
            "fieldsType": "FieldsV1", "fieldsV1": { "f:metadata": fields } })
}

/// Returns the service and the EndpointSlice for the pods from `at * PODS_PER_SERVICE` on.
pub fn service(at: usize) -> [Value; 2] {
    let first = at * PODS_PER_SERVICE;
    let app = app(first);
    let namespace = namespace(first);
    let endpoint = |at: usize| {
        json!({ "addresses": [address(at).to_string()],
                "conditions": { "ready": true, "serving": true, "terminating": false },
                "nodeName": format!("node-{}", at / PODS_PER_NODE),
                "targetRef": { "kind": "Pod", "namespace": namespace, "name": pod_name(at) } })
    };
    let slice = json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
        "metadata": { "name": format!("{app}-x7k2p"), "namespace": namespace,
                      "labels": { "kubernetes.io/service-name": app } },
        "ports": [{ "name": "http", "port": 8080, "protocol": "TCP" }],
        "endpoints": (first..first + PODS_PER_SERVICE).map(endpoint).collect::<Vec<_>>(),
    });
    let service = json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": { "name": app, "namespace": namespace,
                      "labels": { "app.kubernetes.io/name": app, "monitored": "yes" } },
        "spec": { "selector": { "app.kubernetes.io/name": app },
                  "ports": [{ "name": "http", "port": 80, "targetPort": "http" }] },
    });
    [service, slice]
}

/// Returns a minimal CustomResourceDefinition for a kind of `monitoring.coreos.com`, such as `ServiceMonitor`.
pub fn definition(kind: &str) -> Value {
    let singular = kind.to_lowercase();
    let plural = format!("{singular}s");
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": { "name": format!("{plural}.monitoring.coreos.com") },
        "spec": {
            "group": "monitoring.coreos.com", "scope": "Namespaced",
            "names": { "kind": kind, "plural": plural, "singular": singular, "listKind": format!("{kind}List") },
            "versions": [{
                "name": if kind == "ScrapeConfig" { "v1alpha1" } else { "v1" }, "served": true, "storage": true,
                "schema": { "openAPIV3Schema": { "type": "object", "x-kubernetes-preserve-unknown-fields": true } },
            }],
        },
    })
}
