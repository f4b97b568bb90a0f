//! Writes the labels `__meta_kubernetes_...` under Prometheus' names.
//!
//! If two names differ only in characters that a label cannot have, one overwrites the other, as in Prometheus.

use crate::object::{Container, ContainerPort, Meta, Pod};
use model::labels::LabelsBuilder;
use model::pod_metadata::META_PREFIX;
use std::fmt::{Display, Write};
use std::net::IpAddr;

/// Converts a Kubernetes name for use in a label name, by replacing everything but letters and digits with `_`.
pub fn sanitised(name: &str) -> String {
    name.chars().map(sanitised_char).collect()
}

fn sanitised_char(c: char) -> char {
    if c.is_ascii_alphanumeric() { c } else { '_' }
}

/// Appends an address such as `10.0.0.1:80` or `[fd00::1]:80`. The port is optional.
pub fn write_address(ip: IpAddr, port: Option<u16>, out: &mut String) {
    let _ = match (ip, port) {
        (IpAddr::V6(ip), Some(port)) => write!(out, "[{ip}]:{port}"),
        (IpAddr::V6(ip), None) => write!(out, "[{ip}]"),
        (ip, Some(port)) => write!(out, "{ip}:{port}"),
        (ip, None) => write!(out, "{ip}"),
    };
}

/// Sets meta labels by their names without the prefix. An empty value sets nothing.
pub struct Writer<'a> {
    labels: &'a mut LabelsBuilder,
    name: String,
    value: String,
}

impl Writer<'_> {
    pub fn new(labels: &mut LabelsBuilder) -> Writer<'_> {
        Writer { labels, name: META_PREFIX.to_owned(), value: String::new() }
    }

    pub fn set(&mut self, name: &str, value: &str) {
        self.keyed(name, "", value);
    }

    /// Sets the label whose name is `start` and then the sanitised `key`.
    pub fn keyed(&mut self, start: &str, key: &str, value: &str) {
        self.name.truncate(META_PREFIX.len());
        self.name.push_str(start);
        self.name.extend(key.chars().map(sanitised_char));
        self.labels.set(&self.name, value);
    }

    /// Sets a label to a number, a boolean or an address, if there is one.
    pub fn show(&mut self, name: &str, value: Option<impl Display>) {
        let Some(value) = value else { return };
        let mut text = std::mem::take(&mut self.value);
        text.clear();
        let _ = write!(text, "{value}");
        self.set(name, &text);
        self.value = text;
    }

    /// Sets `__address__` to a pod's address.
    pub fn ip_address(&mut self, ip: IpAddr, port: Option<u16>) {
        self.value.clear();
        write_address(ip, port, &mut self.value);
        self.labels.set("__address__", &self.value);
    }

    /// Sets `__address__` to a name or an address, with the port if there is one.
    pub fn address(&mut self, host: &str, port: Option<u16>) {
        self.value.clear();
        let _ = match port {
            Some(port) if host.contains(':') => write!(self.value, "[{host}]:{port}"),
            Some(port) => write!(self.value, "{host}:{port}"),
            None => write!(self.value, "{host}"),
        };
        self.labels.set("__address__", &self.value);
    }

    /// Sets `KIND_name`, and the object's labels and annotations.
    pub fn object(&mut self, kind: &str, meta: &Meta) {
        self.keyed(kind, "_name", &meta.key.name);
        self.maps(kind, meta);
    }

    /// Sets `KIND_label_X`, `KIND_labelpresent_X` and the same for annotations.
    pub fn maps(&mut self, kind: &str, meta: &Meta) {
        for (word, map) in [("label", &meta.labels), ("annotation", &meta.annotations)] {
            for (key, value) in map {
                for (present, value) in [("", value.as_str()), ("present", "true")] {
                    self.name.truncate(META_PREFIX.len());
                    let _ = write!(self.name, "{kind}_{word}{present}_");
                    self.name.extend(key.chars().map(sanitised_char));
                    self.labels.set(&self.name, value);
                }
            }
        }
    }

    pub fn pod(&mut self, pod: &Pod) {
        self.object("pod", &pod.meta);
        self.set("pod_uid", &pod.meta.uid);
        self.set("pod_node_name", &pod.node);
        self.set("pod_phase", &pod.phase);
        self.set("pod_ready", pod.ready.map_or("unknown", |ready| if ready { "true" } else { "false" }));
        self.show("pod_ip", pod.ips.first());
        self.show("pod_host_ip", pod.host_ip);
        if let Some((kind, name)) = &pod.controller {
            self.set("pod_controller_kind", kind);
            self.set("pod_controller_name", name);
        }
    }

    pub fn container(&mut self, container: &Container, port: Option<&ContainerPort>) {
        self.set("pod_container_name", &container.name);
        self.set("pod_container_image", &container.image);
        self.show("pod_container_init", Some(container.init));
        if let Some(port) = port {
            self.set("pod_container_port_name", &port.name);
            self.show("pod_container_port_number", Some(port.number));
            self.set("pod_container_port_protocol", &port.protocol);
        }
    }
}
