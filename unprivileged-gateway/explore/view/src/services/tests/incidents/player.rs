//! Plays requests through a system. Every span is counted, and those that survive sampling and losses are stored.

use super::super::super::evidence::Outline;
use super::super::super::{Direction, Observation, Services};
use super::faults::{Effect, Fault, Site};
use super::system::{Edge, Sampling, Step, System, Target};
use api::{NodeKind, NodeName};
use fastrand::Rng;

/// Clocks are ahead of this time, so that an offset never makes them negative.
pub(super) const START_MS: u64 = 3_600_000;
/// Earlier traces are counted and not stored, which saves time.
const STORED_BEFORE_MS: f64 = 180_000.0;
/// A busy system stores about this many traces a second, which saves memory.
const STORED_PER_SECOND_MAX: f64 = 8.0;
const RETRY_PAUSE_MS: f64 = 200.0;

pub(super) fn service_name(index: usize) -> String {
    format!("service-{index}")
}

pub(super) fn node_of(target: Target) -> NodeName {
    let (kind, name) = match target {
        Target::Service(index, _) => (NodeKind::Service, service_name(index)),
        Target::Database(index) => (NodeKind::Database, format!("database-{index}")),
        Target::External(index) => (NodeKind::External, format!("api-{index}.example.org")),
        Target::Queue(index) => (NodeKind::Queue, format!("queue-{index}")),
    };
    NodeName { kind, name }
}

#[derive(Clone, Copy, PartialEq)]
enum Response {
    Done,
    /// The status is one of 4xx. An unexpected one makes the caller fail, and an expected one is passed on.
    Status {
        code: u16,
        is_expected: bool,
    },
    Failed,
}

impl Response {
    fn status(self) -> u16 {
        match self {
            Response::Done => 200,
            Response::Status { code, .. } => code,
            Response::Failed => 500,
        }
    }
}

pub(super) struct Player<'a> {
    system: &'a System,
    faults: &'a [Fault],
    onset_ms: f64,
    /// Nothing is counted or stored after this time.
    end_ms: f64,
    /// The requests before this time have been played.
    played_ms: u64,
    rng: Rng,
    pub(super) services: Services,
    pub(super) stored: Vec<Outline>,
    /// The spans of the current trace.
    spans: Vec<Outline>,
    trace_id: String,
    last_id: u64,
}

impl<'a> Player<'a> {
    /// Plays from [`START_MS`] to `end_ms`.
    pub(super) fn play(system: &'a System, faults: &'a [Fault], onset_ms: u64, end_ms: u64, rng: Rng) -> Player<'a> {
        let mut player = Player::new(system, faults, onset_ms, end_ms, rng);
        player.play_until(end_ms);
        player
    }

    pub(super) fn new(system: &'a System, faults: &'a [Fault], onset_ms: u64, end_ms: u64, rng: Rng) -> Player<'a> {
        Player {
            system,
            faults,
            onset_ms: onset_ms as f64,
            end_ms: end_ms as f64,
            played_ms: START_MS,
            rng,
            services: Services::default(),
            stored: Vec::new(),
            spans: Vec::new(),
            trace_id: String::new(),
            last_id: 0,
        }
    }

    pub(super) fn play_until(&mut self, until_ms: u64) {
        while self.played_ms < until_ms {
            let at_ms = self.played_ms as f64;
            let factor = self.system.traffic_bursts.size_at(at_ms).unwrap_or(1.0);
            for (route, per_s) in self.system.rates.iter().enumerate() {
                let expected = factor * per_s / 10.0;
                for _ in 0..expected as u64 + u64::from(self.is_true(expected.fract())) {
                    self.trace(route, at_ms);
                }
            }
            self.played_ms += 100;
        }
    }

    fn is_true(&mut self, probability: f64) -> bool {
        self.rng.f64() < probability
    }

    /// Returns a time around a median, with a log-normal distribution.
    fn around(&mut self, ms: f64, spread: f64) -> f64 {
        let normal: f64 = (0..3).map(|_| 2.0 * self.rng.f64() - 1.0).sum();
        ms * (spread * normal).exp()
    }

    fn trace(&mut self, route: usize, at_ms: f64) {
        self.trace_id = format!("{:x}", self.last_id);
        let (end_ms, _) = self.request(0, route, 0, at_ms, None);

        let is_remarkable = end_ms - at_ms > 1_000.0 || self.spans.iter().any(|span| span.has_failed);
        let is_kept = match self.system.sampling {
            Sampling::None => true,
            Sampling::Head => self.is_true(0.25),
            Sampling::Tail => is_remarkable || self.is_true(0.1),
        };
        let stored_share = STORED_PER_SECOND_MAX / self.system.per_second();
        let is_kept = is_kept && (stored_share >= 1.0 || self.is_true(stored_share));
        let is_kept = is_kept && at_ms + STORED_BEFORE_MS >= self.onset_ms;
        for span in std::mem::take(&mut self.spans) {
            if is_kept && !self.is_true(self.system.lost) {
                self.stored.push(span);
            }
        }
    }

    /// Returns the sum of the effects that apply now at the matching sites.
    fn effect(&mut self, at_ms: f64, matches: impl Fn(Site) -> bool) -> Effect {
        let mut sum = Effect::default();
        for (site, effect) in self.faults.iter().flat_map(|fault| &fault.effects) {
            if at_ms >= self.onset_ms && matches(*site) && self.is_true(effect.share) {
                sum = Effect {
                    share: 1.0,
                    extra_ms: sum.extra_ms + effect.extra_ms,
                    fails: sum.fails || effect.fails,
                    status: sum.status.or(effect.status),
                    is_down: sum.is_down || effect.is_down,
                    repeats: sum.repeats.or(effect.repeats),
                    attempts: sum.attempts.or(effect.attempts),
                    timeout_ms: sum.timeout_ms.or(effect.timeout_ms),
                    between_ms: sum.between_ms + effect.between_ms,
                    stall_ms: sum.stall_ms + effect.stall_ms,
                    consumed_share: sum.consumed_share.or(effect.consumed_share),
                };
            }
        }
        sum
    }

    fn new_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// Returns a span on the clock of its service, and how it is counted. Returns `None` if it has not ended yet.
    fn span(
        &self,
        service: usize,
        ids: (u64, u64),
        ms: (f64, f64),
        has_failed: bool,
    ) -> Option<(Outline, Observation)> {
        let [start, end] = [ms.0, ms.1].map(|ms| ((ms + self.system.services[service].clock_offset_ms) * 1e6) as u64);
        let span = Outline {
            trace_id: self.trace_id.clone(),
            id: ids.0,
            parent: ids.1,
            service: service_name(service),
            start,
            end,
            has_failed,
            ..Outline::default()
        };
        // A gateway counts a span no later than it receives it.
        let at_ms = (end / 1_000_000).min(ms.1 as u64);
        let seen = Observation { at_ms, duration_ns: Some(end - start), has_failed, ..Observation::default() };
        (ms.1 < self.end_ms).then_some((span, seen))
    }

    /// Plays a request, and returns its end and its response. `status` replaces its work.
    fn request(&mut self, index: usize, route: usize, parent: u64, start: f64, status: Option<u16>) -> (f64, Response) {
        let service = &self.system.services[index];
        let replica = self.rng.u64(..service.replicas);
        let effect = self.effect(start, |site| match site {
            Site::Service { index: at, only_first_replica } => at == index && (replica == 0 || !only_first_replica),
            _ => false,
        });
        let (id, middleware) = (self.new_id(), self.new_id());
        let steps = &service.routes[route].steps;
        // A stall falls into the request's own work or into one of its steps.
        let stalled = self.rng.usize(..=steps.len());

        let spike = if self.is_true(service.spikes) { 8.0 } else { 1.0 };
        let mut own_ms = spike * self.around(service.routes[route].ms, service.spread) + effect.extra_ms;
        own_ms += service.slow_bursts.size_at(start).unwrap_or(0.0);
        if let Some((share, ms)) = service.tail
            && self.is_true(share)
        {
            own_ms += self.around(ms, 0.1);
        }
        let mut now = start + own_ms / 2.0 + if stalled == steps.len() { effect.stall_ms } else { 0.0 };
        let mut response = match status {
            Some(code) => Response::Status { code, is_expected: false },
            None if self.is_true(service.not_found) => Response::Status { code: 404, is_expected: true },
            None => Response::Done,
        };

        let mut begun = now;
        for (number, step) in steps.iter().enumerate() {
            if response != Response::Done || !self.is_true(step.probability) {
                continue;
            }
            begun = if step.is_parallel { begun } else { now };
            let edge = Edge { caller: index, route, step: number, target: step.target, per_s: 0.0 };
            let (end, result) =
                self.step(edge, middleware, begun, if stalled == number { effect.stall_ms } else { 0.0 });
            now = now.max(end);
            response = match result {
                _ if step.is_optional => Response::Done,
                Response::Status { is_expected: false, .. } => Response::Failed,
                result => result,
            };
        }
        if effect.fails || self.is_true(service.failing_bursts.size_at(start).unwrap_or(service.errors)) {
            response = Response::Failed;
        }

        let end = now + own_ms / 2.0;
        self.record_request(index, route, replica, (id, parent), (start, end), response);
        let inner = self.span(index, (middleware, id), (start, end), false).filter(|_| !service.lacks_middleware);
        self.spans.extend(inner.map(|(span, _)| span));
        (end, response)
    }

    fn record_request(
        &mut self,
        index: usize,
        route: usize,
        replica: u64,
        ids: (u64, u64),
        ms: (f64, f64),
        response: Response,
    ) {
        let Some((span, seen)) = self.span(index, ids, ms, response == Response::Failed) else { return };
        let is_new = ms.0 >= self.onset_ms && self.faults.iter().any(|fault| fault.deployed == Some(index));
        let version = if is_new { "2.0" } else { "1.0" }.to_owned();
        let route = format!("GET /{route}");
        let queue = Target::Queue(index);
        let is_consumer =
            self.system.services.iter().flat_map(|it| &it.routes).flat_map(|it| &it.steps).any(|it| it.target == queue);

        // The count of a message that has waited would otherwise close periods that are still being played.
        let latest = self.services.by_name.get(&span.service).map(|service| service.latest_period);
        if is_consumer && let Some(service) = self.services.by_name.get_mut(&span.service) {
            service.latest_period = u64::MAX;
        }
        self.services.add_request(&span.service, &route, seen);
        if is_consumer {
            self.services.add_call(&span.service, Direction::Consumed, node_of(queue), seen);
        }
        if let Some(service) = self.services.by_name.get_mut(&span.service) {
            service.starts.note((version.clone(), replica), (seen.at_ms, seen.at_ms));
            if is_consumer {
                service.latest_period = latest.unwrap_or(0).max(seen.at_ms / 60_000);
            }
        }

        let instance = format!("{}-{replica}", span.service);
        self.spans.push(Outline {
            route: Some(route),
            version,
            instance,
            is_consumer,
            status: response.status(),
            ..span
        });
    }

    /// Plays the calls of a step, and returns their end and the last response.
    fn step(&mut self, edge: Edge, parent: u64, start: f64, stall_ms: f64) -> (f64, Response) {
        let step = self.system.step(edge);
        let effect = |player: &mut Player<'_>| {
            player.effect(start, |site| match (site, edge.target) {
                (Site::Step(at), _) => (at.caller, at.route, at.step) == (edge.caller, edge.route, edge.step),
                (Site::Between(from, to), Target::Service(callee, _)) => (from, to) == (edge.caller, callee),
                (Site::CallsTo(target), _) => node_of(target) == node_of(edge.target),
                _ => false,
            })
        };
        let of_step = effect(self);

        let (mut now, mut response) = (start, Response::Done);
        for number in 0..self.rng.u64(step.count.0..=step.count.1) * of_step.repeats.unwrap_or(1) {
            for attempt in 0..of_step.attempts.unwrap_or(step.attempts) {
                let mut effect = effect(self);
                effect.between_ms += if number + attempt == 0 { stall_ms } else { 0.0 };
                (now, response) = self.call(edge, step, &effect, parent, now + attempt as f64 * RETRY_PAUSE_MS);
                if response != Response::Failed {
                    break;
                }
            }
            if response != Response::Done {
                break;
            }
        }
        (now, response)
    }

    fn call(&mut self, edge: Edge, step: &Step, effect: &Effect, parent: u64, start: f64) -> (f64, Response) {
        let id = self.new_id();
        let network_ms = self.around(0.3, 0.5);
        let (end, response) = match edge.target {
            _ if effect.is_down => (start + network_ms, Response::Failed),
            Target::Service(callee, route) => self.request(callee, route, id, start + network_ms, effect.status),
            _ => {
                let status = effect.status.map(|code| Response::Status { code, is_expected: false });
                (
                    start + self.around(step.ms, 0.4),
                    if effect.fails { Response::Failed } else { status.unwrap_or(Response::Done) },
                )
            }
        };
        let end = end + network_ms + effect.extra_ms + effect.between_ms;
        let deadline = effect.timeout_ms.map(|ms| start + ms).filter(|deadline| *deadline < end);
        let (end, response) = deadline.map_or((end, response), |deadline| (deadline, Response::Failed));

        if let Some((span, seen)) = self.span(edge.caller, (id, parent), (start, end), response != Response::Done) {
            let is_client_error = matches!(response, Response::Status { .. });
            let seen = Observation { has_failed: response == Response::Failed, is_client_error, ..seen };
            let node = node_of(edge.target);
            self.services.add_call(&span.service, Direction::Outgoing, node.clone(), seen);

            // A client knows only an address.
            let kind = if node.kind == NodeKind::Service { NodeKind::External } else { node.kind };
            let status = if is_client_error { response.status() } else { 0 };
            self.spans.push(Outline { callee: Some(NodeName { kind, ..node }), status, is_client_error, ..span });
        }
        if let (Target::Queue(consumer), Response::Done) = (edge.target, response) {
            let behind_ms = effect.consumed_share.map_or(0.0, |share| (end - self.onset_ms) * (1.0 / share - 1.0));
            let wait_ms = self.around(20.0, 0.8) + behind_ms;
            self.request(consumer, 0, id, end + wait_ms, None);
        }
        (end, response)
    }
}
