//! Brings the plain manifests of a workload and its Service into the form of Alloy's values, from which ours are
//! written.
//!
//! Limitation: the workload must be the only one that mounts a ConfigMap or Secret of that name, as a volume of its
//! own.

use super::deployment_values::put;
use super::{Program, Search};
use crate::source::Position;
use crate::tree::{entry, find, items, list, text};
use crate::value::{Body, Node, Setting, Value, as_text};
use std::cmp::Reverse;

/// The paths in a workload, in its container and in its Service, each with its path in Alloy's values.
const OF_WORKLOAD: [(&str, &str); 3] = [
    ("kind", "controller/type"),
    ("spec/replicas", "controller/replicas"),
    ("spec/template/metadata/annotations", "controller/podAnnotations"),
];
const OF_CONTAINER: [(&str, &str); 3] =
    [("envFrom", "alloy/envFrom"), ("resources", "alloy/resources"), ("securityContext", "alloy/securityContext")];
const OF_SERVICE: [(&str, &str); 2] =
    [("metadata/name", "fullnameOverride"), ("metadata/annotations", "service/annotations")];

/// The keys of a pod that are translated separately, or that our chart sets itself.
const OWN_POD_KEYS: [&str; 9] = [
    "containers",
    "volumes",
    "serviceAccount",
    "serviceAccountName",
    "automountServiceAccountToken",
    "restartPolicy",
    "schedulerName",
    "enableServiceLinks",
    "imagePullSecrets",
];

/// The flags that only say how the old program runs. One that ends with a dot is a prefix.
const OWN_FLAGS: [&str; 7] = [
    "config.file",
    "config.expand-env",
    "log.level",
    "stability.level",
    "disable-reporting",
    "server.http.",
    "cluster.",
];

/// The default ports on which the Collector, Alloy and Promtail serve their own metrics.
const MONITORING_PORTS: [&str; 3] = ["8888", "12345", "3101"];

/// An object that holds no configuration.
pub(crate) struct Manifest {
    pub(super) at: Position,
    pub(super) body: Body,
}

impl Search<'_> {
    /// Gives each configuration the values of the workload that mounts it. Call it after the last file.
    pub(crate) fn add_workloads(&mut self) {
        if self.values.is_some() {
            return;
        }
        for (wrapper, name) in &self.mountable {
            let Some(found) = self.found.iter_mut().find(|found| found.wrapper == Some(*wrapper)) else { continue };
            if !matches!(found.program, Program::Alloy | Program::Promtail | Program::Otelcol) {
                continue;
            }
            // Several workloads, such as those of different namespaces, stay in the report as not converted.
            let mut workloads = self.manifests.iter().filter_map(|object| Workload::that_mounts(object, name));
            let (Some(workload), None) = (workloads.next(), workloads.next()) else { continue };
            // Of several Services, senders use the one with the most ports for data. The report lists the others.
            let services = self.manifests.iter().filter(|object| workload.is_selected_by(&object.body));
            let service = services.min_by_key(|service| Reverse(count_data_ports(&service.body)));
            found.values = Some(workload.values(service));
            self.notes
                .retain(|note| note.at != workload.object.at && Some(note.at) != service.map(|service| service.at));
        }
    }
}

struct Workload<'a> {
    object: &'a Manifest,
    pod: &'a Body,
    container: &'a Body,
    /// The name of the volume with the configuration.
    volume: &'a str,
}

impl<'a> Workload<'a> {
    fn that_mounts(object: &'a Manifest, name: &str) -> Option<Workload<'a>> {
        if !["DaemonSet", "Deployment", "StatefulSet"].contains(&word(&object.body, "kind")) {
            return None;
        }
        let pod = find(&object.body, "spec/template/spec")?.body()?;
        let volume = items(pod, "volumes")
            .find(|it| [word(it, "configMap/name"), word(it, "secret/secretName")].contains(&name))?;
        let volume = word(volume, "name");
        let container =
            programs(pod).find(|it| items(it, "volumeMounts").any(|mount| word(mount, "name") == volume))?;
        Some(Workload { object, pod, container, volume })
    }

    fn is_selected_by(&self, object: &Body) -> bool {
        let labels = find(&self.object.body, "spec/template/metadata/labels").and_then(Setting::body);
        let (Some(labels), Some(selector)) = (labels, find(object, "spec/selector").and_then(Setting::body)) else {
            return false;
        };
        word(object, "kind") == "Service"
            && word(object, "spec/clusterIP") != "None"
            && selector.0.iter().all(|wanted| labels.peek(&wanted.name).is_some_and(|it| it.value == wanted.value))
    }

    fn values(&self, service: Option<&Manifest>) -> Body {
        let at = self.object.at;
        let mut values = Body::default();
        copy_paths(&self.object.body, &OF_WORKLOAD, &mut values);
        copy_paths(self.container, &OF_CONTAINER, &mut values);
        copy_keys(self.pod, &OWN_POD_KEYS, "controller", &mut values);
        put(&mut values, "alloy/extraEnv", at, Value::List(self.variables()));
        put(&mut values, "controller/extraContainers", at, Value::Bool(programs(self.pod).count() > 1));
        for (owner, key, path) in
            [(self.pod, "volumes", "controller/volumes/extra"), (self.container, "volumeMounts", "alloy/mounts/extra")]
        {
            let mut others = list(owner, key).to_vec();
            others.retain(|item| item.value.body().is_some_and(|item| word(item, "name") != self.volume));
            put(&mut values, path, at, Value::List(others));
        }
        self.put_flags(&mut values);

        put(&mut values, "service/enabled", at, Value::Bool(service.is_some()));
        let mut ports = Vec::new();
        if let Some(service) = service
            && let Some(spec) = find(&service.body, "spec").and_then(Setting::body)
        {
            copy_paths(&service.body, &OF_SERVICE, &mut values);
            copy_keys(spec, &["ports", "selector"], "service", &mut values);
            ports.extend(items(spec, "ports").map(|port| self.service_port(port)));
        }
        for port in items(self.container, "ports").filter(|port| port.peek("hostPort").is_some()) {
            let mut on_node = Body::default();
            copy_paths(port, &[("containerPort", "targetPort"), ("hostPort", "hostPort")], &mut on_node);
            ports.push(on_node);
        }
        let ports = ports.into_iter().map(|port| Node { at, value: Value::Map(port) });
        put(&mut values, "alloy/extraPorts", at, Value::List(ports.collect()));
        values
    }

    /// Alloy's chart gives HOSTNAME the name of the node, so its usual value has to be written out.
    fn variables(&self) -> Vec<Node> {
        let at = self.object.at;
        let mut variables = list(self.container, "env").to_vec();
        if !items(self.container, "env").any(|variable| word(variable, "name") == "HOSTNAME") {
            let mut host = Body(vec![entry("name", at, Value::Text("HOSTNAME".into()))]);
            put(&mut host, "valueFrom/fieldRef/fieldPath", at, Value::Text("metadata.name".into()));
            variables.push(Node { at, value: Value::Map(host) });
        }
        variables
    }

    fn put_flags(&self, values: &mut Body) {
        let mut has_config = false;
        for argument in list(self.container, "command").iter().chain(list(self.container, "args")) {
            let text = as_text(&argument.value).unwrap_or_default();
            let Some(flag) = text.opening().strip_prefix('-').map(|flag| flag.trim_start_matches('-')) else {
                continue;
            };
            let (name, value) = flag.split_once('=').unwrap_or((flag, "true"));
            if name == "config" && !has_config {
                has_config = true;
            } else if name == "cluster.enabled" {
                put(values, "alloy/clustering/enabled", argument.at, Value::Bool(value == "true"));
            } else if name == "storage.path" {
                put(values, "alloy/storagePath", argument.at, Value::Text(value.into()));
            } else if !OWN_FLAGS.iter().any(|own| name == *own || own.ends_with('.') && name.starts_with(own)) {
                put(values, "alloy/extraArgs", argument.at, Value::List(vec![argument.clone()]));
            }
        }
    }

    /// Returns a port of the Service with a name, and with a number as its target.
    fn service_port(&self, given: &Body) -> Body {
        let mut port = given.clone();
        if port.peek("name").is_none() {
            put(&mut port, "name", self.object.at, Value::Text("former".into()));
        }
        let target = word(given, "targetPort");
        if let Some(named) = items(self.container, "ports").find(|it| !target.is_empty() && word(it, "name") == target)
        {
            copy_paths(named, &[("containerPort", "targetPort")], &mut port);
        }
        port
    }
}

fn count_data_ports(service: &Body) -> usize {
    let numbers = items(service, "spec/ports").filter_map(|port| as_text(&port.peek("port")?.value));
    numbers.filter(|number| !MONITORING_PORTS.contains(&number.opening())).count()
}

/// Returns the containers of a pod, except for one that only reloads the configuration.
fn programs(pod: &Body) -> impl Iterator<Item = &Body> {
    items(pod, "containers").filter(|container| !word(container, "name").contains("reload"))
}

fn word<'a>(body: &'a Body, path: &str) -> &'a str {
    find(body, path).and_then(text).unwrap_or_default()
}

fn copy_paths(from: &Body, paths: &[(&str, &str)], values: &mut Body) {
    for (theirs, ours) in paths {
        if let Some(given) = find(from, theirs) {
            put(values, ours, given.at, given.value.clone());
        }
    }
}

/// Copies unknown keys too, so that they are reported.
fn copy_keys(from: &Body, except: &[&str], section: &str, values: &mut Body) {
    for given in from.0.iter().filter(|given| !except.contains(&given.name.as_str())) {
        put(values, section, given.at, Value::Map(Body(vec![given.clone()])));
    }
}
