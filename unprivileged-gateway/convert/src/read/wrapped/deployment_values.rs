//! Brings the values of the charts of the OpenTelemetry Collector and of Promtail into the form of Alloy's, from which
//! ours are written.

use crate::source::Position;
use crate::tree::{entry, find, is_unset, merge, text};
use crate::value::{Body, Node, Text, Value};

/// The keys that both charts have, with their paths in Alloy's.
const COMMON: [(&str, &str); 12] = [
    ("nodeSelector", "controller/nodeSelector"),
    ("tolerations", "controller/tolerations"),
    ("affinity", "controller/affinity"),
    ("priorityClassName", "controller/priorityClassName"),
    ("podAnnotations", "controller/podAnnotations"),
    ("podLabels", "controller/podLabels"),
    ("extraVolumes", "controller/volumes/extra"),
    ("extraVolumeMounts", "alloy/mounts/extra"),
    ("resources", "alloy/resources"),
    ("serviceAccount", "serviceAccount"),
    ("nameOverride", "nameOverride"),
    ("fullnameOverride", "fullnameOverride"),
];
pub(super) const COLLECTOR_KEYS: [(&str, &str); 7] = [
    ("mode", "controller/type"),
    ("replicaCount", "controller/replicas"),
    ("autoscaling", "controller/autoscaling"),
    ("extraEnvs", "alloy/extraEnv"),
    ("extraEnvsFrom", "alloy/envFrom"),
    ("service", "service"),
    ("extraManifests", "extraObjects"),
];
pub(super) const PROMTAIL_KEYS: [(&str, &str); 4] = [
    ("extraEnv", "alloy/extraEnv"),
    ("extraEnvFrom", "alloy/envFrom"),
    ("serviceMonitor", "serviceMonitor"),
    ("extraObjects", "extraObjects"),
];

/// What Promtail's chart deploys by default, in the form of Alloy's values.
pub(super) const PROMTAIL_DEPLOYMENT: &str = "
nameOverride: promtail
alloy: { mounts: { dockercontainers: true }, securityContext: { capabilities: { drop: [ ALL ] } } }
controller:
  tolerations:
    - { key: node-role.kubernetes.io/master, operator: Exists, effect: NoSchedule }
    - { key: node-role.kubernetes.io/control-plane, operator: Exists, effect: NoSchedule }";

/// Returns the keys that are converted for a chart that has `own`.
pub(super) fn keys(own: &'static [(&str, &str)]) -> impl Iterator<Item = &'static str> {
    COMMON.iter().chain(own).map(|(key, _)| *key)
}

/// Puts the given values over the chart's `defaults`.
pub(super) fn translated(mut defaults: Body, values: &Body, own: &[(&str, &str)]) -> Body {
    for (key, path) in COMMON.iter().chain(own) {
        let is_given = |value: &Value| !is_unset(value) || ["serviceAccount", "tolerations"].contains(key);
        if let Some(given) = values.peek(key).filter(|given| is_given(&given.value)) {
            put(&mut defaults, path, given.at, given.value.clone());
        }
    }
    defaults
}

pub(super) fn of_collector(at: Position, values: &Body) -> Body {
    let word = |word: &str| Value::Text(Text::from(word));
    let mut out = Body::default();
    put(&mut out, "controller/type", at, word("deployment"));
    put(&mut out, "nameOverride", at, word("opentelemetry-collector"));

    let is_daemon_set = find(values, "mode").and_then(text) == Some("daemonset");
    if is_daemon_set {
        put(&mut out, "service/internalTrafficPolicy", at, word("Local"));
        put(&mut out, "service/enabled", at, Value::Bool(false));
    }

    if find(values, "presets/logsCollection/enabled").is_some_and(|it| it.value == Value::Bool(true)) {
        put(&mut out, "alloy/mounts/dockercontainers", at, Value::Bool(true));
    }

    let mut ports = Vec::new();
    for (name, number) in [("otlp", "4317"), ("otlp-http", "4318")] {
        let given = |key: &str| find(values, &format!("ports/{name}/{key}")).map(|it| it.value.clone());
        let keys = [("servicePort", "port"), ("containerPort", "targetPort")];
        let mut port = vec![entry("name", at, word(name))];
        for (theirs, ours) in keys.into_iter().chain(is_daemon_set.then_some(("hostPort", "hostPort"))) {
            port.push(entry(ours, at, given(theirs).unwrap_or_else(|| word(number))));
        }
        if given("enabled") != Some(Value::Bool(false)) {
            port.retain(|key| key.value != Value::Null);
            ports.push(Node { at, value: Value::Map(Body(port)) });
        }
    }
    put(&mut out, "alloy/extraPorts", at, Value::List(ports));

    if find(values, "autoscaling/enabled").is_some_and(|it| it.value == Value::Bool(true)) {
        let defaults = [
            ("maxReplicas", "10"),
            ("targetCPUUtilizationPercentage", "80"),
            ("targetMemoryUtilizationPercentage", "0"),
        ];
        for (key, number) in defaults {
            put(&mut out, &format!("controller/autoscaling/{key}"), at, word(number));
        }
    }

    translated(out, values, &COLLECTOR_KEYS)
}

pub(super) fn put(out: &mut Body, path: &str, at: Position, value: Value) {
    let nested = path.rsplit('/').fold(value, |inner, key| Value::Map(Body(vec![entry(key, at, inner)])));
    merge(out, nested.body().cloned().unwrap_or_default(), false);
}
