//! The tracks of one service: its requests, routes, calls and log lines.

use super::baseline::FAILURES_MIN;
use super::causes::{CallExcess, ServiceExcess};
use super::track::{Clock, Reading, Track};
use super::{MINUTE_MS, MINUTES, OTHER_ROUTE, RECORDS_MIN};
use crate::span::{REQUEST_FIELD, term};
use api::{Instance, NodeKind, NodeName, Route, ServiceChange, ServiceSummary, Symptom};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A service that was active for a shorter time is a job that has finished.
const ACTIVE_MS_MIN: u64 = 2 * MINUTE_MS;

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Service {
    pub(super) first_ms: u64,
    pub(super) requests: Track,
    pub(super) lines: Track,
    pub(super) routes: BTreeMap<String, Track>,
    /// The calls that the service makes, by callee.
    pub(super) calls: BTreeMap<NodeName, Track>,
    /// The messages that the service consumes, by queue.
    pub(super) messages: BTreeMap<NodeName, Track>,
    /// The number of records that the service has sent itself, and the time of the last one. Its files and its journal
    /// may be quiet for any time.
    pub(super) sent: (u64, u64),
    /// Each instance with the last minute in which it sent records.
    #[serde(with = "only_pods")]
    pub(super) instances: BTreeMap<Instance, u64>,
    /// The latest minute of any record.
    pub(super) latest_minute: u64,
}

/// A process ID means nothing on another machine.
mod only_pods {
    use super::{BTreeMap, Deserialize, Instance, Serialize};
    use serde::{Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(instances: &BTreeMap<Instance, u64>, to: S) -> Result<S::Ok, S::Error> {
        let pods = instances.iter().filter_map(|(instance, minute)| match instance {
            Instance::Pod { namespace, pod } => Some((namespace, pod, minute)),
            Instance::Process { .. } => None,
        });
        pods.collect::<Vec<_>>().serialize(to)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<BTreeMap<Instance, u64>, D::Error> {
        let pods = Vec::<(String, String, u64)>::deserialize(from)?.into_iter();
        Ok(pods.map(|(namespace, pod, minute)| (Instance::Pod { namespace, pod }, minute)).collect())
    }
}

/// The state of a service's requests, routes and calls now.
pub(super) struct Readings<'a> {
    pub(super) name: &'a str,
    pub(super) service: &'a Service,
    pub(super) clock: Clock,
    pub(super) requests: Reading,
    pub(super) routes: Vec<(&'a str, Reading)>,
    pub(super) calls: Vec<(&'a NodeName, Reading)>,
}

impl Service {
    fn parts(&mut self) -> impl Iterator<Item = &mut Track> {
        self.routes.values_mut().chain(self.calls.values_mut()).chain(self.messages.values_mut())
    }

    /// Returns the number of tracks of routes, calls and messages.
    pub(super) fn part_count(&self) -> usize {
        self.routes.len() + self.calls.len() + self.messages.len()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.requests.is_empty() && self.lines.is_empty() && self.part_count() == 0
    }

    /// Settles the minutes that are no longer part of "now" in `minute`, and removes those that no curve shows.
    pub(super) fn advance(&mut self, minute: u64) {
        loop {
            let own = [self.requests.first_open(), self.lines.first_open()];
            let open = self.parts().map(|track| track.first_open()).chain(own).flatten().min();
            let Some(open) = open.filter(|open| open + 1 < minute) else { break };
            for track in self.routes.values_mut() {
                track.settle(open, false);
            }
            let has_slow_route = self.routes.values().any(Track::was_slower);
            self.requests.settle(open, has_slow_route);
            self.lines.settle(open, false);
            let is_incident = has_slow_route || self.requests.was_slower();
            for track in self.parts() {
                track.settle(open, is_incident);
            }
        }
        let first = (minute + 1).saturating_sub(MINUTES);
        self.requests.keep_from(first);
        self.lines.keep_from(first);
        self.routes.retain(|_, track| track.keep_from(first));
        self.calls.retain(|_, track| track.keep_from(first));
        self.messages.retain(|_, track| track.keep_from(first));
        self.instances.retain(|_, last| *last >= first);
    }

    /// Returns the time of the last record that the service sent, if it has sent enough to be missed.
    pub(super) fn last_sent_ms(&self) -> Option<u64> {
        let (records, last_ms) = self.sent;
        (records >= RECORDS_MIN && last_ms >= self.first_ms + ACTIVE_MS_MIN).then_some(last_ms)
    }

    pub(super) fn read<'a>(&'a self, name: &'a str, now_ms: u64) -> Readings<'a> {
        let clock = Clock { now_ms, first_ms: self.first_ms };
        Readings {
            name,
            service: self,
            clock,
            requests: self.requests.read(clock),
            routes: self.routes.iter().map(|(name, track)| (&**name, track.read(clock))).collect(),
            calls: self.calls.iter().map(|(callee, track)| (callee, track.read(clock))).collect(),
        }
    }
}

fn since_ms(reading: &Reading, symptom: Symptom) -> Option<u64> {
    match symptom {
        Symptom::Errors => reading.figures.errors_since_ms,
        Symptom::Delay => reading.figures.slower_since_ms,
    }
}

fn excess(reading: &Reading, symptom: Symptom) -> f64 {
    match symptom {
        Symptom::Errors => reading.extra_errors,
        Symptom::Delay => reading.extra_ms,
    }
}

impl<'a> Readings<'a> {
    /// Returns the routes that have a symptom. A route may be too rare to change the figures of its service.
    fn marked_routes(&self, symptom: Symptom) -> impl Iterator<Item = &(&'a str, Reading)> {
        let is_judged = |reading: &Reading| reading.counts.records > 0;
        self.routes.iter().filter(move |(_, reading)| is_judged(reading) && since_ms(reading, symptom).is_some())
    }

    /// Returns the time since which the service or one of its routes has a symptom.
    fn since_ms(&self, symptom: Symptom) -> Option<u64> {
        let own = since_ms(&self.requests, symptom).filter(|_| self.requests.counts.records > 0);
        // Among many routes with rare failures, one would always have more than usual by chance.
        let is_clear = |reading: &Reading| symptom == Symptom::Delay || reading.counts.failures >= FAILURES_MIN;
        let routes = self.marked_routes(symptom).filter(|(_, reading)| is_clear(reading));
        own.or_else(|| routes.filter_map(|(_, reading)| since_ms(reading, symptom)).min())
    }

    pub(super) fn change(&self) -> ServiceChange {
        match (self.since_ms(Symptom::Errors), self.since_ms(Symptom::Delay)) {
            (Some(_), _) => ServiceChange::MoreErrors,
            (None, Some(_)) => ServiceChange::Slower,
            (None, None) => ServiceChange::None,
        }
    }

    pub(super) fn excess(&self, symptom: Symptom) -> ServiceExcess<'a> {
        let of_routes = self.marked_routes(symptom).map(|(_, reading)| excess(reading, symptom)).sum();
        let of_call = |(callee, reading): &(&'a NodeName, Reading)| CallExcess {
            callee,
            excess: excess(reading, symptom),
            since_ms: since_ms(reading, symptom),
        };
        // A few very slow calls need not change the p95, so a call that is not marked may still explain a delay.
        let calls = self.calls.iter().map(of_call).filter(|call| symptom == Symptom::Delay || call.since_ms.is_some());
        let is_own = |call: &CallExcess<'_>| call.callee.kind == NodeKind::Service && call.callee.name == self.name;
        let (own, calls): (Vec<_>, Vec<_>) = calls.filter(|call| call.excess > 0.0).partition(is_own);
        // A service that calls itself has counted that excess in the inner and in the outer request.
        let all = excess(&self.requests, symptom).max(of_routes);
        let repeated = own.first().map_or(0.0, |call| call.excess.min(all / 2.0));
        ServiceExcess { excess: all - repeated, since_ms: self.since_ms(symptom), calls }
    }

    /// Describes one route, or all requests if `name` is empty.
    pub(super) fn route(&self, name: &str) -> Option<Route> {
        let (track, reading) = match name {
            "" => (&self.service.requests, &self.requests),
            _ => (self.service.routes.get(name)?, &self.routes.iter().find(|(route, _)| *route == name)?.1),
        };
        let mut search = term("service", self.name);
        if !["", OTHER_ROUTE].contains(&name) {
            search = format!("{search} {}", term(REQUEST_FIELD, name));
        }
        let curves = track.curves(self.clock, &reading.figures);
        Some(Route { name: name.to_owned(), search, figures: reading.figures.clone(), curves })
    }

    /// `oldest_ms` is the time of the first record of any service.
    pub(super) fn summary(&self, oldest_ms: u64, has_metrics: impl Fn(&str) -> bool) -> ServiceSummary {
        let Readings { name, service, clock, .. } = *self;
        let requests = &self.requests.figures;
        let lines = service.lines.read(clock).figures;
        let recent_ms = clock.recent_minute() * MINUTE_MS;
        let is_quiet = service.latest_minute < clock.recent_minute();
        let silent_since_ms = service.last_sent_ms().filter(|_| is_quiet && !has_metrics(name));
        let more_errors_ms = self.since_ms(Symptom::Errors).into_iter().chain(lines.errors_since_ms).min();
        let any_errors = [(&service.requests, requests), (&service.lines, &lines)].into_iter();
        let any_errors = any_errors.filter(|(_, figures)| figures.errors_per_s > 0.0);
        let slower_since_ms = requests.slower_since_ms.filter(|_| silent_since_ms.is_none());
        let slower_route = self.marked_routes(Symptom::Delay).max_by(|a, b| a.1.extra_ms.total_cmp(&b.1.extra_ms));
        let is_new = service.first_ms >= recent_ms && oldest_ms + MINUTE_MS < service.first_ms;
        let change = match () {
            () if more_errors_ms.is_some() => ServiceChange::MoreErrors,
            () if slower_since_ms.is_some() || slower_route.is_some() => ServiceChange::Slower,
            () if silent_since_ms.is_some() => ServiceChange::Silent,
            () if is_new => ServiceChange::New,
            () => ServiceChange::None,
        };
        let instances = service.instances.iter().filter(|(_, minute)| **minute >= clock.recent_minute());
        let failures =
            service.requests.failure_trend(clock.now_ms).into_iter().zip(service.lines.failure_trend(clock.now_ms));
        ServiceSummary {
            name: name.to_owned(),
            change,
            requests_per_s: requests.requests_per_s,
            errors_per_s: requests.errors_per_s,
            p95_ms: requests.p95_ms,
            lines_per_s: lines.requests_per_s,
            error_lines_per_s: lines.errors_per_s,
            errors_since_ms: more_errors_ms.or(any_errors.filter_map(|(track, _)| track.failures_since_ms()).min()),
            slower_since_ms,
            usual_p95_ms: requests.usual_p95_ms,
            slower_route: slower_route.and_then(|(name, _)| self.route(name)),
            silent_since_ms,
            cores: None,
            instances: instances.map(|(instance, _)| instance.clone()).collect(),
            error_trend: failures.map(|(requests, lines)| requests + lines).collect(),
            p95_trend: service.requests.p95_trend(clock.now_ms),
        }
    }
}
