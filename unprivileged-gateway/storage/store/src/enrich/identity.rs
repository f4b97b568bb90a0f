//! The attributes that identify the origin of a resource, and the rules for matching them to a pod.

use crate::usage::children;
use model::proto::otlp::{any_value, key_value, resource, resource_group};
use model::wire::{Fields, Value};
use pods::object::Pod;
use std::net::IpAddr;

/// Returns the name and the encoded value of each attribute of the resource of a `Resource{Logs,Spans,Metrics}`.
pub(super) fn attributes(content: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    let resources = children(content, resource_group::RESOURCE);
    resources.flat_map(|bytes| children(bytes, resource::ATTRIBUTES)).map(name_and_value)
}

fn name_and_value(pair: &[u8]) -> (&[u8], &[u8]) {
    let mut name: &[u8] = &[];
    let mut any: &[u8] = &[];
    for field in Fields(pair).readable() {
        match field {
            (key_value::KEY, Value::Bytes(bytes)) => name = bytes,
            (key_value::VALUE, Value::Bytes(bytes)) => any = bytes,
            _ => {}
        }
    }
    (name, any)
}

pub(super) fn text_of(any: &[u8]) -> Option<&[u8]> {
    let Ok((any_value::STRING_VALUE, Value::Bytes(text))) = Fields(any).last()? else { return None };
    Some(text)
}

/// The attributes of a resource that identify its origin. A missing one is empty.
#[derive(Debug, Default)]
pub(super) struct Identity<'a> {
    pub(super) uid: &'a str,
    pub(super) namespace: &'a str,
    pub(super) pod: &'a str,
    pub(super) pod_ip: &'a str,
    pub(super) container_id: &'a str,
    /// Jaeger's clients report their address as `ip`.
    pub(super) ip: &'a str,
    pub(super) host: &'a str,
    pub(super) node: &'a str,
    pub(super) container: &'a str,
    /// The runtime's `container.name`, which may contain the name in the pod's spec as a substring.
    pub(super) runtime_container: &'a str,
}

impl<'a> Identity<'a> {
    /// Returns the hash of the attributes by which a pod is looked up, or `None` if there are none.
    pub(super) fn stated_pod(&self) -> Option<u64> {
        let names = [self.uid, self.namespace, self.pod, self.pod_ip, self.container_id, self.ip];
        names.iter().any(|name| !name.is_empty()).then(|| xxhash_rust::xxh3::xxh3_64(names.join("\0").as_bytes()))
    }

    /// Reads the resource of a `Resource{Logs,Spans,Metrics}`, and passes the name of each attribute to `seen`.
    pub(super) fn of_resource(content: &'a [u8], mut seen: impl FnMut(&[u8])) -> Identity<'a> {
        let mut identity = Identity::default();
        for (name, any) in attributes(content) {
            seen(name);
            if let Some(field) = identity.field(name)
                && let Some(text) = text_of(any)
            {
                *field = str::from_utf8(text).unwrap_or_default();
            }
        }
        identity
    }

    pub(super) fn field(&mut self, attribute: &[u8]) -> Option<&mut &'a str> {
        Some(match attribute {
            b"k8s.pod.uid" => &mut self.uid,
            b"k8s.namespace.name" => &mut self.namespace,
            b"k8s.pod.name" => &mut self.pod,
            b"k8s.pod.ip" => &mut self.pod_ip,
            b"container.id" => &mut self.container_id,
            b"ip" => &mut self.ip,
            b"host.name" => &mut self.host,
            b"k8s.node.name" => &mut self.node,
            b"k8s.container.name" => &mut self.container,
            b"container.name" => &mut self.runtime_container,
            _ => return None,
        })
    }

    /// Whether the resource has an attribute that only pods have.
    pub(super) fn names_a_pod(&self) -> bool {
        [self.uid, self.pod, self.pod_ip].iter().any(|value| !value.is_empty())
    }

    /// Whether the pod has the namespace, name, uid and address that the resource states.
    pub(super) fn agrees_with(&self, pod: &Pod) -> bool {
        let key = &pod.meta.key;
        is_absent_or(self.namespace, &key.namespace)
            && is_absent_or(self.pod, &key.name)
            && (is_absent_or(self.uid, &pod.meta.uid) || pod.mirror.as_deref() == Some(self.uid))
            // A pod has its address before the API server reports it.
            && address(self.pod_ip).is_none_or(|ip| pod.ips.is_empty() || pod.has_address(ip))
    }

    /// Whether the resource also names no other node or container. This is required of a pod that was only inferred.
    pub(super) fn fits(&self, pod: &Pod) -> bool {
        let mut names = pod.containers.iter().map(|container| container.name.as_str());
        self.agrees_with(pod)
            && is_absent_or(self.node, &pod.node)
            && (self.container.is_empty() || names.clone().any(|name| name == self.container))
            && (self.runtime_container.is_empty() || names.any(|name| self.runtime_container.contains(name)))
    }

    /// Whether the resource can be that of `pod`, which has the connection's address.
    pub(super) fn may_come_from(&self, pod: &Pod) -> bool {
        let is_ip_plausible = address(self.ip).is_none_or(|ip| pod.has_address(ip) || ip.is_loopback());
        if !self.fits(pod) || !is_ip_plausible {
            return false;
        }
        // The host name suffices, because under cgroup v2 several SDKs report the id of the pod's sandbox as their
        // container, and the API does not show that id.
        if self.names_host_of(pod) || address(self.host).is_some_and(|ip| pod.has_address(ip)) {
            return true;
        }

        let may_be_on_node = ["", "localhost", &pod.node].contains(&self.host)
            || address(self.host).is_some_and(|ip| ip.is_loopback() || pod.host_ip == Some(ip));
        let is_container_plausible = self.container_id.is_empty() || pod.container_by_id(self.container_id).is_some();
        may_be_on_node && is_container_plausible
    }

    /// `host.name` without a domain of the form `SUBDOMAIN.NAMESPACE.svc...`, and the namespace in that domain.
    pub(super) fn short_host(&self) -> (&'a str, &'a str) {
        let mut labels = self.host.split('.');
        match [labels.next(), labels.next(), labels.next(), labels.next()] {
            [Some(host), _, Some(namespace), Some("svc")] => (host, namespace),
            _ => (self.host, ""),
        }
    }

    /// Whether `host.name` is the pod's own host name.
    pub(super) fn names_host_of(&self, pod: &Pod) -> bool {
        let is_own = |host: &str| *pod.meta.key.name == *host || pod.own_hostname() == Some(host);
        if self.host.is_empty() {
            return false;
        }
        if is_own(self.host) {
            return true;
        }
        let (host, namespace) = self.short_host();
        is_own(host) && is_absent_or(namespace, &pod.meta.key.namespace)
    }

    /// Returns the index of the resource's container, matched by id, by name, or as the pod's only regular container.
    pub(super) fn container_in(&self, pod: &Pod) -> Option<usize> {
        if !self.container_id.is_empty()
            && let Some(found) = pod.container_by_id(self.container_id)
        {
            return Some(found);
        }
        if !self.container.is_empty() {
            return pod.containers.iter().position(|container| container.name == self.container);
        }
        let regular = pod.only_container()?;
        // Until the regular container has started, the sender may be an init container.
        let has_init_containers = pod.containers.len() > 1;
        let has_started = !pod.containers[regular].id.is_empty();
        if has_init_containers && !has_started { None } else { Some(regular) }
    }
}

fn is_absent_or(reported: &str, real: &str) -> bool {
    reported.is_empty() || reported == real
}

pub(super) fn address(text: &str) -> Option<IpAddr> {
    if text.is_empty() { None } else { text.parse().ok() }
}
