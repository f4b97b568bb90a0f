//! The tracks of one service: its requests, routes, calls and log lines.

use super::OTHER_ROUTE;
use super::periods::{Clock, MINUTE_MS, POINTS, Periods};
use super::starts::Starts;
use super::times::{TimeSearch, Times};
use super::track::{Observation, Reading, Track};
use api::{Instance, NodeName, Route, ServiceChange, ServiceSummary, Symptom};
use expression::REQUEST_NAME;
use expression::query::field_term;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A service that was active for a shorter time, or has sent fewer records, is a job that has finished.
const ACTIVE_MS_MIN: u64 = 2 * MINUTE_MS;
const RECORDS_MIN: u64 = 10;
/// A deploy this long before a symptom is named with it.
const DEPLOY_BEFORE_MS: u64 = 2 * MINUTE_MS;
/// A new version may end its first request this long after the first bad request of its callers.
const DEPLOY_AFTER_MS: u64 = 15_000;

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
    /// Each instance with the last period in which it sent records.
    #[serde(with = "only_pods")]
    pub(super) instances: BTreeMap<Instance, u64>,
    /// The latest period of any record.
    pub(super) latest_period: u64,
    /// The time at which a record last arrived that was older than the curves, and its age.
    pub(super) late: Option<(u64, u64)>,
    pub(super) starts: Starts,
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
    /// The starts of its symptoms that are known to the second.
    exact_starts_ms: Vec<u64>,
}

impl Service {
    /// Removes all that is counted again after a restart.
    pub(super) fn keep_baselines(&mut self) {
        let parts = self.routes.values_mut().chain(self.calls.values_mut()).chain(self.messages.values_mut());
        for track in parts.chain([&mut self.requests, &mut self.lines]) {
            track.keep_baselines();
        }
        self.latest_period = 0;
    }

    /// Returns the number of tracks of routes, calls and messages.
    pub(super) fn part_count(&self) -> usize {
        self.routes.len() + self.calls.len() + self.messages.len()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.requests.is_empty() && self.lines.is_empty() && self.part_count() == 0
    }

    /// Notes the arrival of a request or a line, and returns whether it is recent enough for a curve.
    pub(super) fn note(&mut self, record: Observation, periods: Periods, is_sent: bool) -> bool {
        let arrived_ms = record.at_ms + record.delay_ms;
        if is_sent {
            self.sent = (self.sent.0 + 1 + u64::from(record.repeats), self.sent.1.max(arrived_ms));
        }
        let is_recent = record.delay_ms < POINTS * periods.length_ms;
        if is_recent {
            self.first_ms = self.first_ms.min(record.at_ms);
        } else {
            self.late = self.late.max(Some((arrived_ms, record.delay_ms)));
        }
        is_recent
    }

    /// Settles and removes what no curve shows at `now_ms`.
    pub(super) fn advance(&mut self, periods: Periods, now_ms: u64) {
        let first = periods.first_of_curves(now_ms);
        self.late.take_if(|(arrived_ms, _)| *arrived_ms < periods.start_ms(first));
        self.starts.keep_from(periods.start_ms(first));
        self.requests.settle(periods, now_ms);
        self.lines.settle(periods, now_ms);
        self.routes.retain(|_, track| track.settle(periods, now_ms));
        self.calls.retain(|_, track| track.settle(periods, now_ms));
        self.messages.retain(|_, track| track.settle(periods, now_ms));
        self.instances.retain(|_, last| *last >= first);
    }

    /// Returns the time of the last record that the service sent, if it has sent enough to be missed.
    pub(super) fn last_sent_ms(&self) -> Option<u64> {
        let (records, last_ms) = self.sent;
        (records >= RECORDS_MIN && last_ms >= self.first_ms + ACTIVE_MS_MIN).then_some(last_ms)
    }

    pub(super) fn read<'a>(&'a self, name: &'a str, periods: Periods, now_ms: u64) -> Readings<'a> {
        let clock = Clock { periods, now_ms, first_ms: self.first_ms };
        Readings {
            name,
            service: self,
            clock,
            requests: self.requests.read(clock),
            routes: self.routes.iter().map(|(name, track)| (&**name, track.read(clock))).collect(),
            calls: self.calls.iter().map(|(callee, track)| (callee, track.read(clock))).collect(),
            exact_starts_ms: Vec::new(),
        }
    }
}

pub(super) fn since_ms(reading: &Reading, symptom: Symptom) -> Option<u64> {
    match symptom {
        Symptom::Errors => reading.figures.errors_since_ms,
        Symptom::Delay => reading.figures.slower_since_ms,
    }
}

impl<'a> Readings<'a> {
    /// Returns the routes that have a symptom. A route may be too rare to change the figures of its service.
    fn marked_routes(&self, symptom: Symptom) -> impl Iterator<Item = &(&'a str, Reading)> {
        self.routes.iter().filter(move |(_, reading)| since_ms(reading, symptom).is_some())
    }

    /// Returns the time since which the service or one of its routes has a symptom.
    pub(super) fn since_ms(&self, symptom: Symptom) -> Option<u64> {
        let of_routes = self.routes.iter().filter_map(|(_, reading)| since_ms(reading, symptom));
        since_ms(&self.requests, symptom).or(of_routes.min())
    }

    pub(super) fn change(&self) -> ServiceChange {
        match (self.since_ms(Symptom::Errors), self.since_ms(Symptom::Delay)) {
            (Some(_), _) => ServiceChange::MoreErrors,
            (None, Some(_)) => ServiceChange::Slower,
            (None, None) => ServiceChange::None,
        }
    }

    /// Returns the last deploy that may have caused a symptom which begins in the period at `since_ms`.
    pub(super) fn deploy_at(&self, since_ms: u64) -> Option<api::Start> {
        let starts = self.service.starts.since(since_ms.saturating_sub(DEPLOY_BEFORE_MS), self.clock.first_ms);
        let is_exact = self.exact_starts_ms.contains(&since_ms);
        let latest_ms = since_ms + if is_exact { DEPLOY_AFTER_MS } else { self.clock.periods.length_ms };
        starts.into_iter().rfind(|start| start.is_deploy && start.at_ms < latest_ms)
    }

    /// Replaces the times of the marks that belong to an incident with its exact ones.
    pub(super) fn set_times(&mut self, search: &TimeSearch, times: &Times) {
        let parts = self.routes.iter_mut().map(|it| &mut it.1).chain(self.calls.iter_mut().map(|it| &mut it.1));
        for Reading { figures, .. } in parts.chain([&mut self.requests]) {
            let (since_ms, until_ms) = match search.suspect.symptom {
                Symptom::Errors => (&mut figures.errors_since_ms, &mut figures.errors_until_ms),
                Symptom::Delay => (&mut figures.slower_since_ms, &mut figures.slower_until_ms),
            };
            if since_ms.is_some_and(|ms| search.concerns(self.name, ms)) {
                (*since_ms, *until_ms) = (Some(times.since_ms), times.ended_ms);
            }
        }
        self.exact_starts_ms.push(times.since_ms);
    }

    /// Returns the end of a symptom, unless the service or one of its routes still has it.
    fn until_ms(&self, symptom: Symptom) -> Option<u64> {
        let readings = self.marked_routes(symptom).map(|(_, reading)| reading).chain([&self.requests]);
        let ends = readings.filter(|reading| since_ms(reading, symptom).is_some()).map(|reading| match symptom {
            Symptom::Errors => reading.figures.errors_until_ms,
            Symptom::Delay => reading.figures.slower_until_ms,
        });
        ends.collect::<Option<Vec<u64>>>()?.into_iter().max()
    }

    /// Returns the starts in the time of the curves, after an earlier deploy with which a marked incident has begun.
    fn starts(&self) -> Vec<api::Start> {
        let Clock { periods, now_ms, first_ms } = self.clock;
        let from_ms = periods.start_ms(periods.first_of_curves(now_ms));
        let since_ms = self.since_ms(Symptom::Errors).or(self.since_ms(Symptom::Delay));
        let earlier = since_ms.and_then(|ms| self.deploy_at(ms)).filter(|deploy| deploy.at_ms < from_ms);
        earlier.into_iter().chain(self.service.starts.since(from_ms, first_ms)).collect()
    }

    /// Describes one route, or all requests if `name` is empty.
    pub(super) fn route(&self, name: &str) -> Option<Route> {
        let (track, reading) = match name {
            "" => (&self.service.requests, &self.requests),
            _ => (self.service.routes.get(name)?, &self.routes.iter().find(|(route, _)| *route == name)?.1),
        };
        let mut search = field_term("service", self.name);
        if !["", OTHER_ROUTE].contains(&name) {
            search = format!("{search} {}", field_term(REQUEST_NAME, name));
        }
        let curves = track.curves(self.clock, &reading.figures);
        Some(Route { name: name.to_owned(), search, figures: reading.figures.clone(), curves })
    }

    /// `oldest_ms` is the time of the first record of any service.
    pub(super) fn summary(&self, oldest_ms: u64, has_metrics: impl Fn(&str) -> bool) -> ServiceSummary {
        let Readings { name, service, clock, .. } = *self;
        let requests = &self.requests.figures;
        let lines = service.lines.read(clock).figures;
        let first_open = clock.periods.first_open(clock.now_ms);
        let recent_ms = clock.periods.start_ms(first_open);
        let last_ms = service.sent.1.max(clock.periods.start_ms(service.latest_period));
        let is_quiet = clock.periods.number(last_ms) + 1 < clock.periods.number(clock.now_ms);
        let silent_since_ms = service.last_sent_ms().filter(|_| is_quiet && !has_metrics(name));
        let more_errors_ms = self.since_ms(Symptom::Errors).or(lines.errors_since_ms);
        let any_errors = [(&service.requests, requests), (&service.lines, &lines)].into_iter();
        let any_errors = any_errors.filter(|(_, figures)| figures.errors_per_s > 0.0);
        let slower_since_ms = requests.slower_since_ms.filter(|_| silent_since_ms.is_none());
        // A slowdown is known only to the period, which may begin before the deploy.
        let slower_since_ms = slower_since_ms.map(|ms| match self.deploy_at(ms) {
            Some(deploy) if !self.exact_starts_ms.contains(&ms) => deploy.at_ms.max(ms),
            _ => ms,
        });
        let errors_until_ms = match self.since_ms(Symptom::Errors) {
            Some(_) => self.until_ms(Symptom::Errors),
            None => lines.errors_until_ms,
        };
        let slower_route = self.marked_routes(Symptom::Delay).max_by(|a, b| a.1.extra_ms.total_cmp(&b.1.extra_ms));
        let lost = service.requests.lost_traffic(clock).filter(|_| silent_since_ms.is_none());
        let is_new =
            clock.periods.is_live() && service.first_ms >= recent_ms && oldest_ms + MINUTE_MS < service.first_ms;
        let change = match () {
            () if more_errors_ms.is_some() => ServiceChange::MoreErrors,
            () if slower_since_ms.is_some() || slower_route.is_some() => ServiceChange::Slower,
            () if silent_since_ms.is_some() => ServiceChange::Silent,
            () if lost.is_some() => ServiceChange::LessTraffic,
            () if is_new => ServiceChange::New,
            () => ServiceChange::None,
        };
        let instances = service.instances.iter().filter(|(_, period)| **period >= first_open);
        let failures = service.requests.failure_trend(clock).into_iter().zip(service.lines.failure_trend(clock));
        ServiceSummary {
            name: name.to_owned(),
            change,
            requests: requests.requests,
            errors: requests.errors,
            requests_per_s: requests.requests_per_s,
            errors_per_s: requests.errors_per_s,
            p50_ms: requests.p50_ms,
            p95_ms: requests.p95_ms,
            p99_ms: requests.p99_ms,
            slow_above_ms: requests.slow_above_ms,
            slow_share: requests.slow_share,
            less_traffic_since_ms: lost.map(|(since_ms, _)| since_ms),
            usual_requests_per_s: lost.map(|(_, usual)| usual),
            late_by_ms: service.late.filter(|(arrived_ms, _)| *arrived_ms >= recent_ms).map(|(_, age_ms)| age_ms),
            behind_by_ms: None,
            starts: self.starts(),
            lines_per_s: lines.requests_per_s,
            error_lines_per_s: lines.errors_per_s,
            errors_since_ms: more_errors_ms.or(any_errors.filter_map(|(track, _)| track.failures_since_ms()).min()),
            errors_until_ms,
            slower_since_ms,
            slower_until_ms: self.until_ms(Symptom::Delay),
            usual_p95_ms: requests.usual_p95_ms,
            slower_route: slower_route.and_then(|(name, _)| self.route(name)),
            silent_since_ms,
            cores: None,
            replicas: service.starts.running_since(recent_ms),
            profiled_replicas: 0,
            instances: instances.map(|(instance, _)| instance.clone()).collect(),
            error_trend: failures.map(|(requests, lines)| requests + lines).collect(),
            p95_trend: service.requests.percentile_trend(clock, 95),
        }
    }
}
