//! Summarises each service: its requests, routes and calls, its error lines, and its instances.
//!
//! Requests and calls come from the analysis that also makes the span metrics, so sampling does not change them.
//! A record is counted on arrival, in the period of its own time, so the rates stay correct after it is evicted and a
//! backlog fills its hole. The figures of another time range are counted from the stored records ([`replay`]). A
//! request is a root, server or consumer span, unless it only waits for work. The number of [`track::Track`]s is
//! limited, and each takes about 4 KiB.

mod baseline;
mod causes;
mod chance;
pub(crate) mod changes;
pub(super) mod combined;
pub(super) mod details;
mod entries;
pub(super) mod evidence;
mod map;
mod periods;
pub(super) mod replay;
pub(super) mod saved;
mod service;
mod starts;
pub(super) mod suspects;
pub(super) mod times;
mod track;

use crate::UnknownService;
use crate::instance::NAME_BYTES_MAX;
use crate::span::{SpanHead, SpanResource, is_waiting_for_work};
use api::{Instance, NodeKind, NodeName, ServiceChange, ServiceResponse, ServiceSummary, ServicesResponse};
use causes::Incidents;
use evidence::Evidence;
use metrics::spans::{Call, Connection, Facts, Kind};
use periods::{MINUTE_MS, POINTS, Periods};
use serde::{Deserialize, Serialize};
use service::{Readings, Service};
use std::collections::{BTreeMap, HashSet};
use times::{TimeSearch, Times};
use track::{Observation, Track};

const SERVICES_MAX: usize = 500;
const INSTANCES_MAX: usize = 64;
const ROUTES_MAX: usize = 100;
/// The maximum number of callees of one service, and of queues from which it consumes.
const CALLEES_MAX: usize = 256;
/// The maximum number of routes and calls of all services. Routes may take only half, so that the map stays whole.
const PARTS_MAX: usize = 8000;
const ADDRESSES_MAX: usize = 2000;
/// The name under which the requests beyond [`ROUTES_MAX`] are counted.
const OTHER_ROUTE: &str = "(other)";
/// The name of a callee whose address the caller has not recorded.
const UNKNOWN_PEER: &str = "unknown";
/// One half of a call waits this long for the other.
const PAIRING_MS: u64 = 10_000;
/// A service that has stopped sending is listed for this long.
const SILENT_MS_MAX: u64 = 60 * MINUTE_MS;

#[derive(Clone, Copy, PartialEq)]
enum Direction {
    Outgoing,
    Consumed,
}

/// A log line, and the number of those that follow it and count in the same way.
#[derive(Clone, Copy)]
pub(super) struct LineRun {
    at_ms: u64,
    is_error: bool,
    repeats: u32,
}

impl From<(u64, &str)> for LineRun {
    #[inline]
    fn from((at_ms, level): (u64, &str)) -> LineRun {
        LineRun { at_ms, is_error: is_error_level(level), repeats: 0 }
    }
}

impl LineRun {
    /// Adds a line of the same second, and returns whether it has. Errors stay apart, because their times are shown.
    #[inline]
    pub(super) fn extend(&mut self, line: LineRun) -> bool {
        let is_repeat = !self.is_error && !line.is_error && self.at_ms / 1000 == line.at_ms / 1000;
        if is_repeat {
            self.repeats += 1;
        }
        is_repeat
    }
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Services {
    periods: Periods,
    by_name: BTreeMap<String, Service>,
    /// The number of routes and calls. It may be too high until the next [`Services::expire`].
    parts: usize,
    /// The service that responds at each address, or `None` if several do. It names a callee that is unreachable.
    addresses: BTreeMap<String, Option<String>>,
    is_cut: bool,
    /// The last period in which a call was omitted.
    calls_cut_in: Option<u64>,
    /// The exact times of incidents, which only the sum for one query has.
    #[serde(skip)]
    times: Vec<(TimeSearch, Times)>,
}

impl Services {
    /// Returns the service that has a record at `at_ms`, or `None` if it has no name or does not fit.
    fn service(&mut self, name: &str, at_ms: u64) -> Option<&mut Service> {
        if !name.is_empty() && !self.by_name.contains_key(name) {
            if self.by_name.len() >= SERVICES_MAX && !self.is_cut {
                self.by_name.retain(|_, service| !service.is_idle());
            }
            if self.by_name.len() >= SERVICES_MAX || name.len() > NAME_BYTES_MAX {
                self.is_cut = true;
                return None;
            }
            self.by_name.insert(name.to_owned(), Service { first_ms: at_ms, ..Service::default() });
        }
        let service = self.by_name.get_mut(name)?;
        let period = self.periods.number(at_ms);
        // After a restart, logs and traces are reread independently, so records may arrive out of order.
        service.first_ms = service.first_ms.min(at_ms);
        // The records of a time range are read in any order, so its periods are settled only at the end.
        if period > service.latest_period && self.periods.is_live() {
            service.advance(self.periods, at_ms);
        }
        service.latest_period = service.latest_period.max(period);
        Some(service)
    }

    pub(super) fn add_instance(&mut self, name: &str, instance: &Instance, at_ms: u64) {
        let period = self.periods.number(at_ms);
        let Some(Service { instances, .. }) = self.service(name, at_ms) else { return };
        if let Some(last) = instances.get_mut(instance) {
            *last = period.max(*last);
        } else if instances.len() < INSTANCES_MAX {
            instances.insert(instance.clone(), period);
        }
    }

    /// Notes the instance and the version that has sent a request which ended at `at_ms`.
    pub(super) fn add_sender(&mut self, origin: &SpanResource, at_ms: u64, received_ms: u64) {
        if let Some(instance) = &origin.instance {
            self.add_instance(&origin.service, instance, received_ms);
        }
        if let Some(service) = self.service(&origin.service, at_ms) {
            service.starts.add(origin, at_ms, received_ms);
        }
    }

    /// `is_sent` says that the service has sent the lines itself.
    pub(super) fn add_lines(
        &mut self,
        name: &str,
        received_ms: u64,
        lines: impl Iterator<Item = impl Into<LineRun>>,
        is_sent: bool,
    ) {
        let periods = self.periods;
        let Some(service) = self.service(name, received_ms) else { return };

        for LineRun { at_ms, is_error, repeats } in lines.map(Into::into) {
            let at_ms = at_ms.min(received_ms);
            let delay_ms = received_ms - at_ms;
            let line = Observation { at_ms, delay_ms, has_failed: is_error, repeats, ..Observation::default() };
            if service.note(line, periods, is_sent) {
                service.lines.add(periods.number(at_ms), line);
            }
        }
    }

    /// Times are limited to `now`, so that an edge whose clock is ahead cannot make the current minutes expire.
    pub(super) fn add_facts(&mut self, facts: &Facts, now: u64) {
        let observation = |ended_at: u64, received_at: u64, duration_ns, has_failed| {
            let at_ms = ended_at.min(now) / 1_000_000;
            let delay_ms = (received_at.min(now) / 1_000_000).saturating_sub(at_ms);
            Observation { at_ms, delay_ms, duration_ns: Some(duration_ns), has_failed, ..Observation::default() }
        };
        let mut waits = HashSet::new();
        for request in facts.requests() {
            if request.kind == Kind::Client && is_waiting_for_work(request.name.as_bytes()) {
                waits.insert((request.service, request.ended_at));
                continue;
            }
            let seen = observation(request.ended_at, request.received_at, request.duration_ns, request.has_failed);
            self.add_request(request.service, request.name, seen);
        }
        for call in
            facts.calls().iter().filter(|call| waits.is_empty() || !waits.contains(&(call.client(), call.ended_at)))
        {
            let has_failed = call.has_failed && !call.is_client_error;
            let seen = observation(call.ended_at, call.received_at, call.client_ns(), has_failed);
            self.add_fact_of_call(call, Observation { is_client_error: call.is_client_error, ..seen });
        }
    }

    fn add_request(&mut self, name: &str, route: &str, request: Observation) {
        let has_space = self.parts < PARTS_MAX / 2;
        let periods = self.periods;
        let number = periods.number(request.at_ms);
        let Some(service) = self.service(name, request.at_ms) else { return };
        if !service.note(request, periods, true) {
            return;
        }
        service.requests.add(number, request);
        if let Some(track) = service.routes.get_mut(route) {
            return track.add(number, request);
        }
        let known = service.routes.len();
        let fits = has_space && known < ROUTES_MAX && (1..=NAME_BYTES_MAX).contains(&route.len());
        service.routes.entry(if fits { route } else { OTHER_ROUTE }.to_owned()).or_default().add(number, request);
        self.parts += service.routes.len() - known;
    }

    fn add_fact_of_call(&mut self, call: &Call, seen: Observation) {
        if seen.delay_ms >= POINTS * self.periods.length_ms {
            return;
        }
        let has_waited =
            call.connection != Connection::Database && (call.is_client_virtual() || call.is_server_virtual());
        let waited_ms = if has_waited && self.periods.is_live() { PAIRING_MS } else { 0 };
        let of_client = Observation { delay_ms: seen.delay_ms + waited_ms, ..seen };
        let node = |kind, name: &str| NodeName { kind, name: name.to_owned() };
        let callee = match call.connection {
            Connection::Messaging => return self.add_message(call, of_client),
            _ if call.is_client_virtual() => return,
            Connection::Database => node(NodeKind::Database, call.server()),
            Connection::Direct => {
                self.learn_address(call.peer(), call.server());
                node(NodeKind::Service, call.server())
            }
            Connection::Virtual => match self.addresses.get(call.peer()) {
                Some(Some(service)) => node(NodeKind::Service, service),
                _ if self.by_name.contains_key(call.server()) => node(NodeKind::Service, call.server()),
                _ => node(NodeKind::External, call.server()),
            },
        };
        self.add_call(call.client(), Direction::Outgoing, callee, of_client);
    }

    fn add_message(&mut self, call: &Call, of_client: Observation) {
        let queue = NodeName { kind: NodeKind::Queue, name: call.peer().to_owned() };
        // A pair has only the time of its consumer, which may be much later in a time range. See `add_published`.
        if !call.is_client_virtual() && !call.is_repeat() && self.periods.is_live() {
            // A message that has reached a consumer was published, so the failure is the consumer's.
            let published = Observation { has_failed: call.has_failed && call.is_server_virtual(), ..of_client };
            self.add_call(call.client(), Direction::Outgoing, queue.clone(), published);
        }
        if !call.is_server_virtual() {
            let consumed = Observation { duration_ns: Some(call.server_ns()), ..of_client };
            self.add_call(call.server(), Direction::Consumed, queue, consumed);
        }
    }

    /// Counts a stored span of a producer.
    fn add_published(&mut self, name: &str, queue: String, span: &SpanHead<'_>) {
        let (at_ms, duration_ns) = (span.end / 1_000_000, Some(span.end - span.start));
        let published = Observation { at_ms, duration_ns, has_failed: span.has_failed(), ..Observation::default() };
        self.add_call(name, Direction::Outgoing, NodeName { kind: NodeKind::Queue, name: queue }, published);
    }

    fn learn_address(&mut self, address: &str, service: &str) {
        if let Some(known) = self.addresses.get_mut(address) {
            known.take_if(|known| known != service);
        } else if address != UNKNOWN_PEER && address.len().max(service.len()) <= NAME_BYTES_MAX {
            if self.addresses.len() >= ADDRESSES_MAX {
                self.addresses.clear();
            }
            self.addresses.insert(address.to_owned(), Some(service.to_owned()));
        }
    }

    fn add_call(&mut self, name: &str, direction: Direction, other: NodeName, call: Observation) {
        let number = self.periods.number(call.at_ms);
        let has_space = self.parts < PARTS_MAX && other.name.len() <= NAME_BYTES_MAX;
        let Some(service) = self.service(name, call.at_ms) else { return };
        let tracks = if direction == Direction::Outgoing { &mut service.calls } else { &mut service.messages };
        if let Some(track) = tracks.get_mut(&other) {
            track.add(number, call);
        } else if has_space && tracks.len() < CALLEES_MAX {
            tracks.entry(other).or_default().add(number, call);
            self.parts += 1;
        } else {
            self.calls_cut_in = Some(number);
        }
    }

    pub(super) fn expire(&mut self, now_ms: u64) {
        self.by_name.retain(|_, service| {
            service.advance(self.periods, now_ms);
            let is_missed = service.last_sent_ms().is_some_and(|at_ms| now_ms < at_ms + SILENT_MS_MAX);
            // The senders of a new service can be noted before its requests are counted.
            let has_sender = service.starts.running_since(now_ms.saturating_sub(MINUTE_MS)) > 0;
            let is_active = !service.is_idle() || service.late.is_some() || !service.instances.is_empty();
            is_active || has_sender || is_missed && !self.is_cut
        });
        self.parts = self.by_name.values().map(Service::part_count).sum();
        self.calls_cut_in.take_if(|period| period.saturating_add(POINTS) <= self.periods.number(now_ms));
    }

    pub(super) fn instances(&self) -> impl Iterator<Item = (&Instance, &str)> {
        self.by_name
            .iter()
            .flat_map(|(name, service)| service.instances.keys().map(move |instance| (instance, &**name)))
    }

    /// Explains why a service, or one of its routes, has no page.
    pub(super) fn unknown(&self, name: &str) -> UnknownService {
        if self.by_name.contains_key(name) {
            return UnknownService::Route;
        }
        let nearest = config::nearest(name, self.by_name.keys().map(String::as_str));
        UnknownService::Name { nearest: nearest.map(str::to_owned) }
    }

    /// Returns the state of all services now.
    pub(super) fn snapshot<'a>(&'a mut self, now_ms: u64) -> Snapshot<'a> {
        self.expire(now_ms);
        let read = |(name, service): (&'a String, &'a Service)| {
            let mut readings = service.read(name, self.periods, now_ms);
            for (search, times) in &self.times {
                readings.set_times(search, times);
            }
            readings
        };
        let mut callers: BTreeMap<&str, Vec<(&str, &Track)>> = BTreeMap::new();
        for (name, service) in &self.by_name {
            for (callee, calls) in &service.calls {
                if callee.kind == NodeKind::Service && callee.name != *name {
                    callers.entry(&callee.name).or_default().push((name, calls));
                }
            }
        }
        Snapshot {
            services: self.by_name.iter().map(read).collect(),
            callers,
            tracks: self.parts + self.by_name.len(),
            now_ms,
            times: &self.times,
            oldest_ms: self.by_name.values().map(|service| service.first_ms).min().unwrap_or(0),
            addresses: &self.addresses,
            is_cut: self.is_cut,
            are_calls_cut: self.calls_cut_in.is_some(),
        }
    }
}

fn is_error_level(level: &str) -> bool {
    matches!(level, "error" | "critical" | "fatal")
}

/// Serves the queries. Their `has_metrics` returns whether a service has recent samples, which show that it runs.
pub(super) struct Snapshot<'a> {
    services: Vec<Readings<'a>>,
    /// The services that call each service, with their calls.
    callers: BTreeMap<&'a str, Vec<(&'a str, &'a Track)>>,
    /// The number of the services, routes and calls.
    tracks: usize,
    now_ms: u64,
    times: &'a [(TimeSearch, Times)],
    oldest_ms: u64,
    addresses: &'a BTreeMap<String, Option<String>>,
    is_cut: bool,
    are_calls_cut: bool,
}

impl Snapshot<'_> {
    fn service(&self, name: &str) -> Option<&Readings<'_>> {
        self.services.binary_search_by_key(&name, |service| service.name).ok().map(|at| &self.services[at])
    }

    pub(super) fn list(&self, evidence: &Evidence, has_metrics: impl Fn(&str) -> bool) -> ServicesResponse {
        let Incidents { causes, unexplained, .. } = causes::find(self, evidence).at_entries();
        let mut services: Vec<ServiceSummary> =
            self.services.iter().map(|service| service.summary(self.oldest_ms, &has_metrics)).collect();
        for row in services.iter_mut().filter(|row| row.change > ServiceChange::Slower) {
            // The requests of a consumer that is behind are as fast as ever.
            if let Some(cause) = causes.iter().find(|cause| cause.wait_ms.is_some() && cause.service == row.name) {
                (row.change, row.behind_by_ms) = (ServiceChange::Slower, cause.wait_ms);
                row.slower_until_ms = cause.until_ms;
            }
        }
        services.sort_by_cached_key(|row| {
            let is_origin = causes.iter().any(|cause| cause.service == row.name);
            (row.change, !is_origin, row.errors_since_ms.is_none(), row.p95_ms.is_none())
        });
        ServicesResponse { services, causes, unexplained, is_cut: self.is_cut, ..ServicesResponse::default() }
    }

    /// Returns the figures of a service, to which [`details`] adds the rest. `route` may be empty.
    pub(super) fn page(
        &self,
        name: &str,
        route: &str,
        evidence: &Evidence,
        has_metrics: impl Fn(&str) -> bool,
    ) -> Option<ServiceResponse> {
        let service = self.service(name)?;
        let mut routes: Vec<_> = service.routes.iter().filter_map(|(name, _)| service.route(name)).collect();
        routes.sort_by(|a, b| map::by_urgency(&a.figures, &b.figures));
        let node = NodeName { kind: NodeKind::Service, name: name.to_owned() };
        let Incidents { mut causes, mut unexplained, .. } = causes::find(self, evidence);
        for list in [&mut causes, &mut unexplained] {
            list.retain(|it| it.origin == node || it.service == name || it.affected.contains(&node.name));
            list.retain(|it| route.is_empty() || it.routes.iter().any(|it| it.service == name && it.route == route));
        }
        let periods = service.clock.periods;
        Some(ServiceResponse {
            summary: service.summary(self.oldest_ms, has_metrics),
            requests: service.route(route)?,
            curves_from_ms: periods.start_ms(periods.first_of_curves(service.clock.now_ms)),
            routes,
            calls: self.calls(|from, to| *from == node || *to == node),
            causes,
            unexplained,
            ..ServiceResponse::default()
        })
    }
}

#[cfg(test)]
mod tests;
