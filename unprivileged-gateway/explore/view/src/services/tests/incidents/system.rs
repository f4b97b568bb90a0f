//! Generates a random system of services with databases, queues and external APIs.

use super::player::START_MS;
use fastrand::Rng;
use std::ops::Range;

/// Bursts are planned for this long.
const PLAYED_MS: f64 = 30.0 * 60e3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    /// The index of a service, and that of its route.
    Service(usize, usize),
    Database(usize),
    External(usize),
    /// The index of the service that consumes the queue.
    Queue(usize),
}

#[derive(Clone, Debug)]
pub(super) struct Step {
    pub(super) target: Target,
    pub(super) probability: f64,
    /// A request makes between these numbers of calls.
    pub(super) count: (u64, u64),
    /// Whether it begins together with the previous step.
    pub(super) is_parallel: bool,
    /// Whether the request succeeds although the call fails.
    pub(super) is_optional: bool,
    pub(super) attempts: u64,
    /// The median time of a database, queue or external API.
    pub(super) ms: f64,
}

#[derive(Clone, Debug)]
pub(super) struct Route {
    /// The median time of the route's own work.
    pub(super) ms: f64,
    pub(super) steps: Vec<Step>,
}

#[derive(Clone, Debug)]
pub(super) struct Service {
    pub(super) routes: Vec<Route>,
    pub(super) replicas: u64,
    pub(super) clock_offset_ms: f64,
    /// The shares of the requests that fail, get the status 404, or take eight times as long, on any day.
    pub(super) errors: f64,
    pub(super) not_found: f64,
    pub(super) spikes: f64,
    /// The standard deviation of the logarithms of its times.
    pub(super) spread: f64,
    /// Whether a rule drops the internal span between each request and its calls.
    pub(super) lacks_middleware: bool,
    /// The share of the requests that take much longer than the others, and the median of their further time.
    pub(super) tail: Option<(f64, f64)>,
    /// The times in which requests take longer by the burst's size in milliseconds.
    pub(super) slow_bursts: Bursts,
    /// The times in which the share of the burst's size fails.
    pub(super) failing_bursts: Bursts,
}

/// Short times at random, each with a size.
#[derive(Clone, Debug, Default)]
pub(super) struct Bursts(Vec<(Range<f64>, f64)>);

impl Bursts {
    /// One in `one_in` results has bursts, which come every 3 to 30 minutes on average.
    fn new(rng: &mut Rng, one_in: u8, seconds: (f64, f64), sizes: (f64, f64)) -> Bursts {
        let mut bursts = Vec::new();
        if rng.u8(..one_in) > 0 {
            return Bursts(bursts);
        }
        let mean_pause_ms = between(rng, 3.0, 30.0) * 60e3;
        let mut at_ms = START_MS as f64;
        while at_ms < START_MS as f64 + PLAYED_MS {
            at_ms -= mean_pause_ms * (1.0 - rng.f64()).ln();
            let length_ms = 1e3 * between(rng, seconds.0, seconds.1);
            bursts.push((at_ms..at_ms + length_ms, between(rng, sizes.0, sizes.1)));
        }
        Bursts(bursts)
    }

    pub(super) fn size_at(&self, at_ms: f64) -> Option<f64> {
        self.0.iter().find(|(time, _)| time.contains(&at_ms)).map(|(_, size)| *size)
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Sampling {
    None,
    /// A quarter of the traces is stored.
    Head,
    /// Failed traces, those above a second and a tenth of the others are stored.
    Tail,
}

#[derive(Clone, Debug)]
pub(super) struct System {
    /// Users call the first one. A service calls only later ones, and the last one may consume a queue.
    pub(super) services: Vec<Service>,
    /// The requests per second to each route of the first service.
    pub(super) rates: Vec<f64>,
    /// The times in which the rates are multiplied by the burst's size.
    pub(super) traffic_bursts: Bursts,
    pub(super) sampling: Sampling,
    /// The share of the spans that are lost.
    pub(super) lost: f64,
}

/// A step of the system, and how often it is taken.
#[derive(Clone, Copy, Debug)]
pub(super) struct Edge {
    pub(super) caller: usize,
    pub(super) route: usize,
    pub(super) step: usize,
    pub(super) target: Target,
    pub(super) per_s: f64,
}

/// Returns a number whose logarithm is uniform.
pub(super) fn between(rng: &mut Rng, low: f64, high: f64) -> f64 {
    low * (high / low).powf(rng.f64())
}

fn step(rng: &mut Rng, target: Target) -> Step {
    let count = match (target, rng.u8(..10)) {
        (Target::Database(_), 0 | 1) => (7, 7),
        (Target::Database(_), 2 | 3) => (1, 5),
        _ => (1, 1),
    };
    Step {
        target,
        probability: if rng.u8(..5) == 0 { between(rng, 0.2, 0.8) } else { 1.0 },
        count,
        is_parallel: rng.u8(..5) == 0,
        is_optional: rng.u8(..10) == 0,
        attempts: 1,
        ms: if matches!(target, Target::External(_)) { between(rng, 10.0, 60.0) } else { between(rng, 0.3, 5.0) },
    }
}

fn service(rng: &mut Rng, has_skew: bool) -> Service {
    Service {
        routes: (0..rng.usize(1..=3)).map(|_| Route { ms: between(rng, 1.0, 20.0), steps: Vec::new() }).collect(),
        replicas: rng.u64(1..=3),
        clock_offset_ms: if has_skew { 3_000.0 * rng.f64() - 1_500.0 } else { 0.0 },
        errors: if rng.bool() { between(rng, 0.001, 0.015) } else { 0.0 },
        not_found: if rng.bool() { between(rng, 0.002, 0.04) } else { 0.0 },
        spikes: between(rng, 0.001, 0.006),
        spread: between(rng, 0.2, 0.6),
        lacks_middleware: rng.u8(..20) == 0,
        tail: None,
        slow_bursts: Bursts::default(),
        failing_bursts: Bursts::default(),
    }
}

impl System {
    pub(super) fn new(rng: &mut Rng) -> System {
        let has_skew = rng.bool();
        let mut services: Vec<Service> = (0..rng.usize(3..=9)).map(|_| service(rng, has_skew)).collect();
        let consumer = rng.bool().then_some(services.len() - 1);
        let called = consumer.unwrap_or(services.len());

        let mut targets = Vec::new();
        for (index, service) in services.iter().enumerate() {
            // Every route has a caller, and a few have two.
            for route in (0..service.routes.len()).filter(|_| (1..called).contains(&index)) {
                for _ in 0..=usize::from(rng.u8(..4) == 0) {
                    targets.push((rng.usize(..index), Target::Service(index, route)));
                }
            }
            targets.extend((0..rng.usize(..=2)).map(|_| (index, Target::Database(rng.usize(..3)))));
            targets.extend((rng.u8(..5) == 0).then(|| (index, Target::External(rng.usize(..2)))));
        }
        targets.extend(consumer.map(|consumer| (rng.usize(..called), Target::Queue(consumer))));
        rng.shuffle(&mut targets);

        if let Some(consumer) = consumer {
            services[consumer].routes.truncate(1);
        }
        for (caller, target) in targets {
            let route = rng.usize(..services[caller].routes.len());
            services[caller].routes[route].steps.push(step(rng, target));
        }
        System {
            rates: services[0].routes.iter().map(|_| between(rng, 0.7, 2.5)).collect(),
            traffic_bursts: Bursts::default(),
            services,
            sampling: [Sampling::None, Sampling::Head, Sampling::Tail][rng.usize(..3)],
            lost: if rng.u8(..3) == 0 { 0.01 } else { 0.0 },
        }
    }

    /// Adds what real systems have without a fault: slow tails, a steady share of failures, and bursts.
    pub(super) fn make_uneven(&mut self, rng: &mut Rng) {
        for service in &mut self.services {
            if rng.bool() {
                service.tail = Some((between(rng, 0.01, 0.1), between(rng, 100.0, 500.0)));
            }
            if rng.u8(..4) == 0 {
                service.errors = between(rng, 0.005, 0.05);
            }
            service.slow_bursts = Bursts::new(rng, 3, (0.5, 8.0), (100.0, 2_000.0));
            service.failing_bursts = Bursts::new(rng, 6, (0.5, 5.0), (0.3, 1.0));
        }
        self.traffic_bursts = Bursts::new(rng, 2, (2.0, 20.0), (2.0, 6.0));
    }

    pub(super) fn per_second(&self) -> f64 {
        self.rates.iter().sum()
    }

    pub(super) fn edges(&self) -> Vec<Edge> {
        let mut rates: Vec<Vec<f64>> = self.services.iter().map(|service| vec![0.0; service.routes.len()]).collect();
        rates[0].clone_from(&self.rates);

        let mut edges = Vec::new();
        for (caller, service) in self.services.iter().enumerate() {
            for (route, steps) in service.routes.iter().enumerate() {
                for (step, Step { target, probability, .. }) in steps.steps.iter().enumerate() {
                    let per_s = rates[caller][route] * probability;
                    match *target {
                        Target::Service(callee, route) => rates[callee][route] += per_s,
                        Target::Queue(consumer) => rates[consumer][0] += per_s,
                        Target::Database(_) | Target::External(_) => {}
                    }
                    edges.push(Edge { caller, route, step, target: *target, per_s });
                }
            }
        }
        edges
    }

    pub(super) fn step(&self, edge: Edge) -> &Step {
        &self.services[edge.caller].routes[edge.route].steps[edge.step]
    }
}
