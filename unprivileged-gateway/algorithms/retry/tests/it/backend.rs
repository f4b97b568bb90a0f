//! A simulated backend that has the scenario's faults and tracks the records that it has stored.

use crate::request::{Item, Protocol, Request};
use crate::scenario::{Fault, Scenario};
use fastrand::Rng;
use retry::{Failed, Invalid, Meaning, Request as _, Status, Throttle, Verdict};
use std::collections::{HashMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

#[derive(Clone, Debug)]
pub(crate) struct Response {
    pub(crate) status: Status,
    pub(crate) text: &'static str,
    retry_after: Option<Duration>,
    /// The records that Loki names as over the rate of their stream, and that rate.
    pub(crate) throttled: Option<(Request, f64)>,
}

impl Response {
    fn new(status: Status, text: &'static str) -> Response {
        Response { status, text, retry_after: None, throttled: None }
    }

    pub(crate) fn is_success(&self) -> bool {
        self.status == Status::Http(204)
    }

    pub(crate) fn gives_reason(&self) -> bool {
        self.text == "a known reason"
    }

    /// Interprets the response with the real status table.
    pub(crate) fn verdict(&self, request: &Request, is_first_delivery: bool) -> Verdict<Request> {
        if let Some((again, rate)) = &self.throttled {
            let throttle = Throttle { bytes_per_s: Some(*rate as u64), retry_after: None };
            let is_any_stored = again.items.len() < request.items.len();
            return Verdict::PartlyStored { is_any_stored, again: vec![(again.clone(), Some(throttle))] };
        }
        if self.gives_reason() {
            let may_be_repeat = !is_first_delivery && request.items.iter().all(|item| !item.is_poison);
            return Verdict::Invalid(Invalid { may_be_repeat, ..Invalid::default() });
        }

        let mut hasher = DefaultHasher::new();
        (format!("{:?}", self.status), self.text).hash(&mut hasher);
        match self.status.meaning(self.text) {
            Meaning::Success => Verdict::Stored,
            Meaning::Invalid(_) => unreachable!("a status alone blames no record"),
            Meaning::Failed(failure) => Verdict::Failed(Failed {
                failure,
                retry_after: self.retry_after,
                response: hasher.finish(),
                is_general: false,
            }),
        }
    }
}

#[derive(Default)]
pub(crate) struct Backend {
    pub(crate) stored: HashSet<usize>,
    pub(crate) requests: u64,
    /// The number of records that were stored more than once.
    pub(crate) repeats: u64,
    /// The id of the newest record of each series.
    newest: HashMap<u64, usize>,
    /// The bytes that the rate limit allows now, and when they were counted.
    allowance: (f64, Duration),
}

impl Backend {
    pub(crate) fn receive(&mut self, request: &Request, scenario: &Scenario, now: Duration, rng: &mut Rng) -> Response {
        self.requests += 1;
        let fault = scenario.fault(now);
        let failure = |status| Response::new(status, "it failed");
        let mut throttled: Vec<Item> = Vec::new();
        match fault {
            Fault::Everything(status) => return failure(status),
            Fault::Random(share, status) if rng.f64() < share => return failure(status),
            Fault::RoundRobin(replicas, status) if !self.requests.is_multiple_of(replicas) => return failure(status),
            Fault::SizeLimit(bytes) if request.bytes() > bytes => return failure(Status::Http(413)),
            Fault::RateLimit { bytes_per_s, retry_after } if !self.allows(request.bytes(), bytes_per_s, now) => {
                return Response { retry_after, ..failure(Status::Http(429)) };
            }
            Fault::StreamLimit { source, bytes_per_s } => {
                throttled.extend(request.items.iter().filter(|item| item.source == source));
                if self.allows(throttled.iter().map(|item| item.bytes).sum(), bytes_per_s, now) {
                    throttled.clear();
                }
            }
            _ => {}
        }
        if request.items.iter().any(|item| item.is_poison) {
            return match scenario.poison_response {
                (_, true) => Response::new(Status::Http(400), "a known reason"),
                (status, false) => failure(status),
            };
        }
        if scenario.protocol == Protocol::RemoteWrite && request.items.iter().any(|item| self.is_late(item)) {
            return Response::new(Status::Http(400), "a known reason");
        }
        for item in request.items.iter().filter(|item| throttled.first().is_none_or(|of| of.source != item.source)) {
            self.repeats += u64::from(!self.stored.insert(item.id));
            self.newest.insert(item.stream, item.id);
        }
        match fault {
            Fault::LostResponses(share) if rng.f64() < share => failure(Status::NoResponse),
            Fault::StreamLimit { bytes_per_s, .. } if !throttled.is_empty() => Response {
                throttled: Some((Request::new(request.frame, throttled), bytes_per_s)),
                ..failure(Status::Http(429))
            },
            _ => Response::new(Status::Http(204), ""),
        }
    }

    /// Prometheus accepts the newest sample of a series again, but no older one.
    pub(crate) fn is_late(&self, item: &Item) -> bool {
        self.newest.get(&item.stream).is_some_and(|newest| *newest > item.id)
    }

    /// The burst is what the rate allows in two seconds.
    fn allows(&mut self, bytes: usize, bytes_per_s: f64, now: Duration) -> bool {
        let (allowed, at) = self.allowance;
        let allowed = (allowed + (now - at).as_secs_f64() * bytes_per_s).min(2.0 * bytes_per_s);
        let is_allowed = allowed >= bytes as f64;
        self.allowance = (if is_allowed { allowed - bytes as f64 } else { allowed }, now);
        is_allowed
    }
}
