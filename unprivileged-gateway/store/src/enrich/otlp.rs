//! Identifies the pod of each resource of an OTLP request.
//!
//! The resource's own attributes come first (its pod's address, its pod's uid, its container's id, its pod's name), then the address that the
//! connection came from: the order of the collector's `k8sattributes`. What is found is checked against the resource's other attributes: an agent
//! that forwards the spans of others has an address too, and they are not its own.
//!
//! One pass over the attributes of each resource and one lookup; records are stepped over by their length. Limitation: behind a node that rewrites
//! addresses, or in a node's own network, only the resource's attributes help.

use super::names::{self, AttributeSet};
use model::attributes::{ResourceAttributes, ResourceAttributesBuilder};
use model::signal::Signal;
use model::wire::{Fields, Value};
use pods::PodIndex;
use pods::object::{Container, Pod};
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

/// Pods that forward what others send (their names hold one of these); their address proves nothing.
const FORWARDERS: [&str; 2] = ["jaeger-agent", "jaeger-collector"];

/// Pod attributes for each resource of a request that passed [`model::otlp::check`]. Without Kubernetes: none, for the cost of an atomic load.
pub fn resources(pods: &PodIndex, signal: Signal, peer: IpAddr, request: &[u8]) -> ResourceAttributes {
    if !pods.is_fed() {
        return ResourceAttributes::default();
    }
    let mut table = ResourceAttributesBuilder::default();
    // A collector sends many resources of the same few pods.
    let mut known: HashMap<(*const Pod, Option<usize>, AttributeSet), u32> = HashMap::new();
    for field in Fields(request).map_while(Result::ok) {
        let (1, Value::Bytes(content)) = field else { continue };
        let identity = ResourceIdentity::read(content);
        let set = identity.pod(pods, peer).map_or(0, |pod| {
            let container = identity.container(&pod);
            *known.entry((Arc::as_ptr(&pod), container, identity.has)).or_insert_with(|| {
                let container = container.and_then(|at| pod.containers.get(at));
                table.add(names::attributes(&pod, container, signal, identity.has))
            })
        });
        table.next(set);
    }
    table.finish()
}

/// The attributes of a resource that identify its pod. Empty: nothing.
#[derive(Debug, Default)]
struct ResourceIdentity<'a> {
    pod_ip: &'a str,
    ip: &'a str,
    host: &'a str,
    uid: &'a str,
    container_id: &'a str,
    container: &'a str,
    namespace: &'a str,
    pod: &'a str,
    /// Attributes that it has, whatever their value.
    has: AttributeSet,
}

impl<'a> ResourceIdentity<'a> {
    /// `content`: of a `Resource{Logs,Spans,Metrics}`, whose resource is field 1.
    fn read(content: &'a [u8]) -> ResourceIdentity<'a> {
        let mut identity = ResourceIdentity::default();
        let messages = |bytes| {
            Fields(bytes).map_while(Result::ok).filter_map(|field| match field {
                (1, Value::Bytes(message)) => Some(message),
                _ => None,
            })
        };
        for pair in messages(content).flat_map(messages) {
            identity.attribute(pair);
        }
        identity
    }

    fn attribute(&mut self, pair: &'a [u8]) {
        let (mut name, mut any): (&[u8], &[u8]) = (&[], &[]);
        for field in Fields(pair).map_while(Result::ok) {
            match field {
                (1, Value::Bytes(b)) => name = b,
                (2, Value::Bytes(b)) => any = b,
                _ => {}
            }
        }
        self.has.note(name);
        let place = match name {
            b"k8s.pod.ip" => &mut self.pod_ip,
            b"ip" => &mut self.ip,
            b"host.name" => &mut self.host,
            b"k8s.pod.uid" => &mut self.uid,
            b"container.id" => &mut self.container_id,
            b"k8s.container.name" => &mut self.container,
            b"k8s.namespace.name" => &mut self.namespace,
            b"k8s.pod.name" => &mut self.pod,
            _ => return,
        };
        if let Some(Ok((1, Value::Bytes(text)))) = Fields(any).last() {
            *place = str::from_utf8(text).unwrap_or_default();
        }
    }

    fn pod(&self, pods: &PodIndex, peer: IpAddr) -> Option<Arc<Pod>> {
        let address = |text: &str| text.parse().ok().and_then(|ip| pods.by_ip(ip));
        let reported = |text: &'a str| Some(text).filter(|text| !text.is_empty());
        let found = reported(self.pod_ip)
            .and_then(address)
            .or_else(|| reported(self.uid).and_then(|uid| pods.by_uid(uid)))
            .or_else(|| reported(self.container_id).and_then(|id| pods.by_container(id)))
            .or_else(|| reported(self.ip).and_then(address))
            .or_else(|| reported(self.pod).and_then(|pod| pods.by_name(reported(self.namespace)?, pod)))
            .or_else(|| pods.by_ip(peer).filter(|pod| !FORWARDERS.iter().any(|name| pod.meta.key.name.contains(name))))
            .or_else(|| reported(self.host).and_then(address));
        found.filter(|pod| self.agrees(pod))
    }

    /// Whether no attribute of the resource contradicts the pod.
    fn agrees(&self, pod: &Pod) -> bool {
        let is = |reported: &str, real: &str| reported.is_empty() || reported == real;
        let key = &pod.meta.key;
        is(self.namespace, &key.namespace)
            && is(self.pod, &key.name)
            && (is(self.uid, &pod.meta.uid) || pod.mirror.as_deref() == Some(self.uid))
            && self
                .pod_ip
                .parse()
                .map_or(true, |ip: IpAddr| pod.ips.iter().any(|own| own.to_canonical() == ip.to_canonical()))
    }

    /// The container: by its id, by its name, or the only one there is.
    fn container(&self, pod: &Pod) -> Option<usize> {
        let find = |is: &dyn Fn(&Container) -> bool| pod.containers.iter().position(is);
        if !self.container_id.is_empty() {
            let id = pods::bare(self.container_id);
            if let Some(found) = find(&|c| pods::bare(&c.id) == id) {
                return Some(found);
            }
        }
        if !self.container.is_empty() {
            return find(&|c| c.name == self.container);
        }
        let mut lasting = pod.containers.iter().enumerate().filter(|(_, c)| !c.init);
        lasting.next().filter(|_| lasting.next().is_none()).map(|(at, _)| at)
    }
}

#[cfg(test)]
#[path = "otlp_tests.rs"]
mod tests;
