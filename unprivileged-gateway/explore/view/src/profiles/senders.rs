//! Matches services to processes by their connections to the gateway (ADR 30).
//!
//! A request names the service of its connection, and a profile names the processes at the other end. They may arrive
//! in any order. A process that sends the data of several services, or that is a known proxy, is only a relay and
//! belongs to none. At most [`LINKS_MAX`] connections are kept, and the matched ones are the last to be removed.

use crate::records::Encoded;
use crate::span::SpanResource;
use api::{Instance, ProcessSamples};
use model::envelope::{FrameKind, IntakeMetadata};
use model::otlp::RequestKind;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::resource::v1::Resource;
use std::collections::{BTreeMap, BTreeSet, HashMap};

const LINKS_MAX: usize = 8192;
const NAME_BYTES_MAX: usize = 256;
/// The maximum number of processes that have inherited one connection.
const PROCESSES_MAX: usize = 64;
/// The beginnings of the names of programs that forward connections without adding a header. Such a program can still
/// be the sender of a service that is named after it.
const PROXIES: [&str; 14] = [
    "caddy",
    "docker-proxy",
    "envoy",
    "haproxy",
    "kubectl",
    "linkerd",
    "nginx",
    "pasta",
    "rootless",
    "slirp4netns",
    "socat",
    "ssh",
    "stunnel",
    "traefik",
];

/// What is known about one connection.
#[derive(Default)]
struct Link {
    /// Two names are enough to recognise a relay.
    services: BTreeSet<Box<str>>,
    pids: BTreeSet<u32>,
    proxy: Option<&'static str>,
    /// The last time at which either end was seen, in Unix nanoseconds.
    seen_at: u64,
}

#[derive(Default)]
pub(crate) struct Senders {
    links: HashMap<u64, Link>,
    /// No link was last seen before this time.
    oldest: u64,
}

/// Returns up to two services of an OTLP request. Those in known pods are skipped, since the pod finds their profiles.
pub(super) fn services_of(kind: FrameKind, intake_meta: &IntakeMetadata, raw: &[u8]) -> BTreeSet<Box<str>> {
    const POD: &str = "k8s.pod.name";
    let request = match kind {
        FrameKind::OtlpLogs => RequestKind::Logs,
        FrameKind::OtlpTraces => RequestKind::Traces,
        FrameKind::OtlpMetrics => RequestKind::Metrics,
        _ => return BTreeSet::new(),
    };
    let mut services = BTreeSet::new();
    for (at, encoded) in Encoded::resources(request, raw).map_while(Result::ok).enumerate() {
        let attributes = encoded.header::<Resource>().unwrap_or_default().attributes;
        if attributes.iter().any(|pair| pair.key == POD) || intake_meta.enrichment_of(at).any(|(key, _)| key == POD) {
            continue;
        }
        let value = attributes.into_iter().find(|pair| pair.key == "service.name").and_then(|pair| pair.value?.value);
        if let Some(Value::StringValue(name)) = value
            && (1..=NAME_BYTES_MAX).contains(&name.len())
            && services.insert(name.into())
            && services.len() > 1
        {
            break;
        }
    }
    services
}

impl Senders {
    fn link(&mut self, connection: u64, at: u64) -> &mut Link {
        if self.links.len() >= LINKS_MAX && !self.links.contains_key(&connection) {
            let worth = |link: &Link| (!link.pids.is_empty() && !link.services.is_empty(), link.seen_at);
            let mut all: Vec<_> = self.links.values().map(worth).collect();
            let (_, median, _) = all.select_nth_unstable(LINKS_MAX / 2);
            self.links.retain(|_, link| worth(link) > *median);
        }
        self.oldest = self.oldest.min(at);
        let link = self.links.entry(connection).or_default();
        link.seen_at = link.seen_at.max(at);
        link
    }

    pub(super) fn add_services(&mut self, connection: u64, services: &BTreeSet<Box<str>>, at: u64) {
        for service in services {
            let link = self.link(connection, at);
            if link.services.len() < 2 {
                link.services.insert(service.clone());
            }
        }
    }

    pub(super) fn add_process(&mut self, connection: u64, process: &ProcessSamples, at: u64) {
        let link = self.link(connection, at);
        link.proxy = link.proxy.or(PROXIES.into_iter().find(|name| process.comm.starts_with(name)));
        if link.pids.len() < PROCESSES_MAX {
            link.pids.insert(process.pid);
        }
    }

    /// Removes the connections that were last seen before a time, because their PIDs may have been reused.
    pub(super) fn expire(&mut self, before: u64) {
        /// Windows expire in bursts, which one pass over the links can serve.
        const DELAY_NS: u64 = 1_000_000_000;
        if before > self.oldest.saturating_add(DELAY_NS) {
            self.links.retain(|_, link| link.seen_at >= before);
            self.oldest = before;
        }
    }

    /// Returns the service of each matched process.
    pub(super) fn processes(&self) -> BTreeMap<u32, &str> {
        let mut found: BTreeMap<u32, Option<&str>> = BTreeMap::new();
        for link in self.links.values() {
            for service in &link.services {
                let own = Some(&**service).filter(|service| link.proxy.is_none_or(|name| service.contains(name)));
                for pid in &link.pids {
                    found.entry(*pid).and_modify(|known| *known = own.filter(|_| *known == own)).or_insert(own);
                }
            }
        }
        found.into_iter().filter_map(|(pid, service)| Some((pid, service?))).collect()
    }

    /// Returns a function that adds to a span the process that has sent it. That overrides the span's `process.pid`,
    /// which may be the PID within a container or that of the parent of a forked worker.
    pub(crate) fn span_linker(&self) -> impl Fn(api::Span, &SpanResource) -> api::Span {
        let processes = self.processes();
        let services: BTreeSet<&str> = processes.values().copied().collect();
        move |mut shown, origin| {
            let service = &*origin.service;
            shown.has_profiles = services.contains(service);
            let link = origin.connection.and_then(|connection| self.links.get(&connection));
            if let Some(&pid) = link.filter(|link| link.pids.len() == 1).and_then(|link| link.pids.first())
                && processes.get(&pid) == Some(&service)
            {
                shown.instance = Some(Instance::Process { pid });
            }
            shown
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(senders: &mut Senders, connection: u64, service: &str, pid: u32, comm: &str) {
        let process = ProcessSamples { pid, comm: comm.into(), samples: 1, ..ProcessSamples::default() };
        senders.add_process(connection, &process, connection);
        senders.add_services(connection, &[service.into()].into(), connection);
    }

    #[test]
    fn relays_belong_to_no_service() {
        let mut senders = Senders::default();
        for (connection, service, pid, comm) in [
            (1, "orders", 10, "gunicorn"),
            (1, "orders", 11, "gunicorn"),
            (2, "orders", 20, "forwarder"),
            (3, "billing", 20, "forwarder"),
            (4, "orders", 20, "forwarder"),
            (5, "billing", 30, "haproxy"),
            (6, "front-nginx", 40, "nginx"),
        ] {
            add(&mut senders, connection, service, pid, comm);
        }
        assert_eq!(senders.processes(), [(10, "orders"), (11, "orders"), (40, "front-nginx")].into());
    }

    #[test]
    fn a_match_outlasts_many_short_connections_and_expires_with_the_profiles() {
        let mut senders = Senders::default();
        add(&mut senders, 1, "orders", 10, "gunicorn");
        for connection in 2..50_000 {
            senders.add_services(connection, &["shop".into()].into(), connection);
        }
        assert!(senders.links.len() <= LINKS_MAX);
        assert_eq!(senders.processes(), [(10, "orders")].into());
        add(&mut senders, 60_000_000_000, "billing", 20, "java");
        senders.expire(60_000_000_000);
        assert_eq!((senders.links.len(), senders.processes()), (1, [(20, "billing")].into()));
    }
}
