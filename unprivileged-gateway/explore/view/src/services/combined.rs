//! Combines the services of several nodes.
//!
//! Each node contributes its tracks, and the marks and causes are found in their sum as on one node. Counts and
//! histograms add up exactly. The limits of one node also apply to the sum.

use super::causes;
use super::details::{Details, Examined, Scope};
use super::evidence::Evidence;
use super::service::Service;
use super::suspects::Suspect;
use super::times::{TimeSearch, Times};
use super::track::Track;
use super::{
    CALLEES_MAX, INSTANCES_MAX, NAME_BYTES_MAX, OTHER_ROUTE, PARTS_MAX, ROUTES_MAX, SERVICES_MAX, Services, Snapshot,
};
use crate::{UnknownService, View, metrics};
use api::{
    Cause, FiguresPeriod, Instance, NodeKind, NodeName, ServiceMapResponse, ServiceResponse, ServiceSummary,
    ServicesResponse,
};
use model::signal::Signal;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The version of the encoding. Fields are identified by position, so any change of a contained type needs a new one.
pub const COUNTS_VERSION: &str = "3";
/// The maximum number of pods with their cores, and of scraped jobs.
const NAMES_MAX: usize = 100_000;

/// What one or several nodes have counted of their services.
#[derive(Default, Serialize, Deserialize)]
pub struct ServiceCounts {
    services: Services,
    /// The jobs that have recent samples.
    jobs: BTreeSet<String>,
    /// The cores of each service, and the number of its processes that are profiled.
    cores_of_services: BTreeMap<String, (f64, u64)>,
    /// The cores by namespace and pod. The node that profiles a pod may not know its service.
    cores_of_pods: BTreeMap<(String, String), f64>,
    #[serde(with = "as_json")]
    details: Details,
    /// The processes of this machine that only their profiles link to a service.
    #[serde(skip)]
    processes: BTreeMap<String, BTreeSet<Instance>>,
}

/// The details contain types of the API, which may gain fields in any release.
mod as_json {
    use super::Details;
    use serde::{Deserialize, Deserializer, Serializer, de, ser};

    pub(super) fn serialize<S: Serializer>(details: &Details, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&serde_json::to_string(details).map_err(ser::Error::custom)?)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Details, D::Error> {
        serde_json::from_str(&String::deserialize(from)?).map_err(de::Error::custom)
    }
}

#[derive(Clone, Copy, Default)]
pub struct LiveQuery<'a> {
    /// The service and its route whose records are examined. Either may be empty.
    pub name: &'a str,
    pub route: &'a str,
    /// The number of the last minutes that the figures cover, including the current one.
    pub minutes: Option<u64>,
    /// The end of the curves, which is the time of the asking node.
    pub to_ms: u64,
}

impl View {
    /// Copies the counts of all services. Call it where blocking is allowed.
    pub fn service_counts(&self, query: &LiveQuery<'_>, now_ms: u64) -> ServiceCounts {
        let LiveQuery { name, route, minutes, to_ms: curves_to_ms } = *query;
        let mut counts = {
            let buffers = &mut *self.buffers();
            buffers.services.expire(now_ms);
            let jobs = buffers.metrics.active_jobs(now_ms).into_iter().map(str::to_owned).collect();
            ServiceCounts { jobs, ..ServiceCounts::of(&buffers.services, minutes) }
        };
        if !name.is_empty() {
            counts.details = self.examine(&Scope::new(&counts.services, name, route, curves_to_ms));
        }
        let mut rows = counts.services.snapshot(now_ms).list(&Evidence::default(), |_| false).services;
        self.add_processes(&mut rows, now_ms);
        for mut row in rows {
            row.instances.retain(|instance| matches!(instance, Instance::Process { .. }));
            let processes = row.instances.len() as u64;
            counts.cores_of_services.extend(row.cores.map(|cores| (row.name.clone(), (cores, processes))));
            counts.processes.insert(row.name, row.instances);
        }
        counts.cores_of_pods = self.cores_of_pods(now_ms);
        counts
    }

    fn examine(&self, scope: &Scope) -> Details {
        let mut examined = Examined::default();
        self.add_recent_spans(scope, &mut examined);
        self.add_recent_lines(&scope.name, &mut examined);
        Details::find(scope, &examined)
    }
}

/// Another node's counts cannot be decoded. The message is phrased to follow the node's name.
#[derive(Debug, thiserror::Error)]
#[error("its counts of services are invalid: {0}")]
pub struct InvalidCounts(rmp_serde::decode::Error);

impl ServiceCounts {
    pub(super) fn of_range(services: Services, details: Details) -> ServiceCounts {
        ServiceCounts { services, details, ..ServiceCounts::default() }
    }

    /// All tracks keep their periods, because an incident compares their rates with earlier ones.
    pub(super) fn of(services: &Services, minutes: Option<u64>) -> ServiceCounts {
        let by_name = services.by_name.clone();
        let mut services = Services { by_name, addresses: services.addresses.clone(), times: Vec::new(), ..*services };
        services.periods.minutes = minutes;
        ServiceCounts { services, ..ServiceCounts::default() }
    }

    pub fn encode(&self) -> Vec<u8> {
        rmp_serde::to_vec(self).expect("MessagePack can represent every value of these types")
    }

    pub fn decode(bytes: &[u8]) -> Result<ServiceCounts, InvalidCounts> {
        rmp_serde::from_slice(bytes).map_err(InvalidCounts)
    }

    /// Adds another node's counts, except those of the signals that it has forwarded to a node of this sum.
    pub fn merge(&mut self, mut other: ServiceCounts, is_forwarded: impl Fn(Signal) -> bool) {
        if self.services.by_name.is_empty() {
            other.services.periods.minutes = self.services.periods.minutes;
            self.services.periods = other.services.periods;
        }
        let has_lines = !is_forwarded(Signal::Logs);
        let has_spans = !is_forwarded(Signal::Traces);
        for (name, mut service) in std::mem::take(&mut other.services.by_name) {
            if !has_lines {
                service.lines = Track::default();
            }
            if !has_spans {
                let Service { first_ms, lines, sent, instances, latest_period, .. } = service;
                service = Service { first_ms, lines, sent, instances, latest_period, ..Service::default() };
            }
            self.services.merge(name, service);
        }
        for (address, service) in other.services.addresses {
            if let Some(service) = &service {
                self.services.learn_address(&address, service);
            }
        }
        self.services.is_cut |= other.services.is_cut;
        self.services.calls_cut_in = self.services.calls_cut_in.max(other.services.calls_cut_in);
        self.jobs.extend(other.jobs.into_iter().take(NAMES_MAX.saturating_sub(self.jobs.len())));
        if !is_forwarded(Signal::Profiles) {
            other.cores_of_services.retain(|name, _| self.services.by_name.contains_key(name));
            for (name, (cores, processes)) in other.cores_of_services {
                let sum = self.cores_of_services.entry(name).or_default();
                *sum = (sum.0 + cores, sum.1.saturating_add(processes));
            }
            let space = NAMES_MAX.saturating_sub(self.cores_of_pods.len());
            self.cores_of_pods.extend(other.cores_of_pods.into_iter().take(space));
        }
        if has_spans {
            self.details.merge(other.details, has_lines);
        }
    }

    fn query<T>(&mut self, now_ms: u64, query: impl FnOnce(&Snapshot<'_>, &dyn Fn(&str) -> bool) -> T) -> T {
        self.services.name_callees();
        let has_metrics = |service: &str| self.jobs.iter().any(|job| metrics::is_job_of(job, service));
        query(&self.services.snapshot(now_ms), &has_metrics)
    }

    fn add_cores(&mut self, row: &mut ServiceSummary) {
        row.instances.extend(self.processes.remove(&row.name).unwrap_or_default());
        let of_pod = |instance: &Instance| match instance {
            Instance::Pod { namespace, pod } => self.cores_of_pods.get(&(namespace.clone(), pod.clone())).copied(),
            Instance::Process { .. } => None,
        };
        // The two sums overlap, and either may lack instances.
        let of_pods = row.instances.iter().filter_map(of_pod).reduce(|sum, cores| sum + cores);
        let of_service = self.cores_of_services.get(&row.name);
        row.cores = of_pods.into_iter().chain(of_service.map(|(cores, _)| *cores)).reduce(f64::max);
        let profiled =
            row.instances.iter().filter_map(of_pod).count() as u64 + of_service.map_or(0, |(_, count)| *count);
        // A profile may also be matched only by the name of its program, which then covers all replicas.
        row.profiled_replicas =
            if profiled == 0 && row.cores.is_some() { row.replicas } else { profiled.min(row.replicas) };
    }

    /// Returns the requests whose traces [`Evidence`] needs.
    pub fn suspects(&mut self, now_ms: u64) -> Vec<Suspect> {
        self.query(now_ms, |services, _| services.suspects())
    }

    /// Returns the counts that tell when the incidents have begun and ended, the largest incident first.
    pub fn time_searches(&mut self, now_ms: u64, evidence: &Evidence) -> Vec<TimeSearch> {
        self.query(now_ms, |services, _| causes::find(services, evidence).time_searches)
    }

    pub fn set_times(&mut self, times: Vec<(TimeSearch, Times)>) {
        self.services.times = times;
    }

    /// Returns the differences that the evidence of a selection shows.
    pub fn differences(mut self, now_ms: u64, evidence: &Evidence) -> Vec<Cause> {
        self.query(now_ms, |services, _| causes::of_selection(services, evidence))
    }

    pub fn period(&self, now_ms: u64) -> FiguresPeriod {
        let periods = self.services.periods;
        let from_ms = periods.start_ms(periods.first_covered(now_ms));
        FiguresPeriod { from_ms, to_ms: now_ms, step_ms: periods.length_ms, searched: None }
    }

    pub fn list(mut self, now_ms: u64, evidence: &Evidence) -> ServicesResponse {
        let mut response = self.query(now_ms, |services, has_metrics| services.list(evidence, has_metrics));
        for row in &mut response.services {
            self.add_cores(row);
        }
        response
    }

    pub fn map(mut self, now_ms: u64, evidence: &Evidence) -> ServiceMapResponse {
        self.query(now_ms, |services, has_metrics| services.map(evidence, has_metrics))
    }

    /// Describes the service or the route for which the counts were made.
    pub fn page(
        mut self,
        name: &str,
        route: &str,
        now_ms: u64,
        evidence: &Evidence,
    ) -> Result<ServiceResponse, UnknownService> {
        let page = self.query(now_ms, |services, has_metrics| services.page(name, route, evidence, has_metrics));
        let mut page = page.ok_or_else(|| self.services.unknown(name))?;
        self.add_cores(&mut page.summary);
        self.details.add_to(&mut page);
        Ok(page)
    }
}

impl Services {
    fn merge(&mut self, name: String, other: Service) {
        if name.len() > NAME_BYTES_MAX || (self.by_name.len() >= SERVICES_MAX && !self.by_name.contains_key(&name)) {
            self.is_cut = true;
            return;
        }
        let service = self.by_name.entry(name).or_insert(Service { first_ms: other.first_ms, ..Service::default() });
        service.first_ms = service.first_ms.min(other.first_ms);
        service.latest_period = service.latest_period.max(other.latest_period);
        service.sent = (service.sent.0.saturating_add(other.sent.0), service.sent.1.max(other.sent.1));
        service.late = service.late.max(other.late);
        service.starts.merge(other.starts);
        service.requests.merge(other.requests);
        service.lines.merge(other.lines);
        for (instance, minute) in other.instances {
            if service.instances.len() < INSTANCES_MAX || service.instances.contains_key(&instance) {
                let last = service.instances.entry(instance).or_default();
                *last = minute.max(*last);
            }
        }
        for (route, track) in other.routes {
            let known = service.routes.len();
            let has_space = self.parts < PARTS_MAX / 2 && known < ROUTES_MAX && route.len() <= NAME_BYTES_MAX;
            let fits = has_space || service.routes.contains_key(&route);
            service.routes.entry(if fits { route } else { OTHER_ROUTE.to_owned() }).or_default().merge(track);
            self.parts += service.routes.len() - known;
        }
        for (tracks, others) in [(&mut service.calls, other.calls), (&mut service.messages, other.messages)] {
            for (node, track) in others {
                if let Some(known) = tracks.get_mut(&node) {
                    known.merge(track);
                } else if self.parts < PARTS_MAX && tracks.len() < CALLEES_MAX && node.name.len() <= NAME_BYTES_MAX {
                    tracks.entry(node).or_default().merge(track);
                    self.parts += 1;
                } else {
                    self.calls_cut_in = Some(u64::MAX);
                }
            }
        }
    }

    /// Turns an external callee into a service if another node knows the service of that address or name.
    fn name_callees(&mut self) {
        let names: BTreeSet<String> = self.by_name.keys().cloned().collect();
        for service in self.by_name.values_mut() {
            let external = service.calls.keys().filter(|callee| callee.kind == NodeKind::External);
            for callee in external.cloned().collect::<Vec<_>>() {
                let known = self.addresses.get(&callee.name).and_then(Option::as_ref).or(names.get(&callee.name));
                if let Some(name) = known
                    && let Some(track) = service.calls.remove(&callee)
                {
                    let callee = NodeName { kind: NodeKind::Service, name: name.clone() };
                    service.calls.entry(callee).or_default().merge(track);
                }
            }
        }
    }
}
