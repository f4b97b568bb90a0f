//! A WAL, a delivery loop with its engine, and a backend, driven by a queue of events in virtual time.

use crate::backend::{Backend, Response};
use crate::oracle::{Cause, Checked, Oracle};
use crate::request::{Protocol, Request};
use crate::scenario::{INTERVAL, Scenario};
use fastrand::Rng;
use retry::{Engine, Next, Options, Settled, Ticket};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const PATIENCE: Duration = Duration::from_secs(90);
/// After the load has ended, the good sources send a little until everything is settled, for at most this long.
const DRAIN_MAX: Duration = Duration::from_secs(600);
/// The operator checks the destination at this interval once the faults are over.
const OPERATOR_EVERY: Duration = Duration::from_secs(60);

enum Event {
    Load,
    /// A request reaches the backend, or its response reaches the gateway. The number is the engine's generation.
    Received(u32, Ticket<Request>),
    Responded(u32, Ticket<Request>, Response),
    Restart {
        is_crash: bool,
    },
    Drop,
    /// The operator checks the destination, and runs `gateway wal set-aside` if the manual recommends it.
    Operator,
}

/// The result of a run that has broken no rule.
#[derive(Debug)]
pub(crate) struct Run {
    pub(crate) stored: usize,
    pub(crate) rejected: usize,
    pub(crate) rejected_good: usize,
    /// The number of good records that the backend lacks at the end.
    pub(crate) missing: usize,
    pub(crate) pushed: u64,
    pub(crate) requests: u64,
    /// The requests until the first record was rejected.
    pub(crate) proof_requests: u64,
    pub(crate) repeats: u64,
    pub(crate) worst_delay: Duration,
    /// The number of good records that were not stored when the load ended.
    pub(crate) behind: usize,
}

pub(crate) struct World {
    scenario: Scenario,
    rng: Rng,
    start: Instant,
    now: Duration,
    events: BTreeMap<(Duration, u64), Event>,
    /// Each request, and whether the engine has reported its last part.
    wal: Vec<(Request, bool)>,
    /// The first request that is not finished, the next one to be read, and the first one that is not dropped.
    cursor: usize,
    position: usize,
    floor: usize,
    /// The number of requests that the WAL had when the engine was started.
    frames_at_start: usize,
    engine: Engine<Request>,
    generation: u32,
    backend: Backend,
    oracle: Oracle,
    proof_requests: u64,
    is_traced: bool,
}

fn engine(scenario: &Scenario, generation: u32) -> Engine<Request> {
    let options = Options {
        order: scenario.protocol.order(),
        is_idempotent: scenario.protocol == Protocol::RemoteWrite,
        concurrency: 4,
        request_bytes: usize::MAX,
        window_bytes: scenario.window_bytes,
        lead_bytes: 8 * scenario.window_bytes as u64,
        patience: PATIENCE,
    };
    Engine::new(options, scenario.seed << 8 | u64::from(generation))
}

impl World {
    pub(crate) fn new(scenario: Scenario) -> World {
        World {
            rng: Rng::with_seed(!scenario.seed),
            start: Instant::now(),
            now: Duration::ZERO,
            events: BTreeMap::new(),
            wal: Vec::new(),
            cursor: 0,
            position: 0,
            floor: 0,
            frames_at_start: 0,
            engine: engine(&scenario, 0),
            generation: 0,
            backend: Backend::default(),
            oracle: Oracle::default(),
            proof_requests: 0,
            is_traced: std::env::var_os("BULKHEAD_TRACE").is_some(),
            scenario,
        }
    }

    fn schedule(&mut self, at: Duration, event: Event) {
        self.events.insert((at, self.rng.u64(..)), event);
    }

    pub(crate) fn run(mut self) -> Result<Run, String> {
        self.schedule(Duration::ZERO, Event::Load);
        for (at, is_crash) in self.scenario.restarts.clone() {
            self.schedule(at, Event::Restart { is_crash });
        }
        if let Some(at) = self.scenario.drop_at {
            self.schedule(at, Event::Drop);
        }
        // This draws no random number, so that runs which end sooner do not depend on it.
        self.events.insert((self.scenario.end() + OPERATOR_EVERY, 0), Event::Operator);
        let end = self.scenario.end();
        let mut wake = None;
        let mut behind = None;
        while self.now < end || self.cursor < self.wal.len() {
            if self.now >= end {
                behind.get_or_insert_with(|| self.good_records(|id| !self.backend.stored.contains(id)));
            }
            let step = self.step(wake).and_then(|()| self.deliver());
            wake = step.map_err(|violation| format!("at {:?}: {violation}\n  {:?}", self.now, self.scenario))?;
        }
        Ok(Run {
            stored: self.backend.stored.len(),
            rejected: self.oracle.quarantined.len(),
            rejected_good: self.good_records(|id| self.oracle.quarantined.contains(id)),
            missing: self.good_records(|id| !self.backend.stored.contains(id)),
            pushed: self.wal.len() as u64,
            requests: self.backend.requests,
            proof_requests: self.proof_requests,
            repeats: self.backend.repeats,
            worst_delay: self.oracle.worst_delay,
            behind: behind.unwrap_or_default(),
        })
    }

    fn good_records(&self, is_counted: impl Fn(&usize) -> bool) -> usize {
        let items = self.wal.iter().flat_map(|(request, _)| request.items.iter());
        items.filter(|item| !item.is_poison && is_counted(&item.id)).count()
    }

    /// Advances to the next event or to the engine's timer, whichever is first.
    fn step(&mut self, wake: Option<Duration>) -> Checked {
        if self.now > self.scenario.end() + DRAIN_MAX {
            return Err(format!("rule 4: {} requests are never settled", self.wal.len() - self.cursor));
        }
        let next = self.events.first_entry().filter(|event| wake.is_none_or(|wake| event.key().0 <= wake));
        let Some(((at, _), event)) = next.map(|event| event.remove_entry()) else {
            self.now = wake.expect("a load event is always scheduled");
            return Ok(());
        };
        self.now = at;
        match event {
            Event::Load => {
                let ids = self.wal.last().map_or(0, |(request, _)| request.items.last().map_or(0, |item| item.id + 1));
                let load = self.scenario.load(at, ids, self.wal.len(), &mut self.rng);
                self.wal.extend(load.into_iter().map(|request| (request, false)));
                self.schedule(at + INTERVAL * if at < self.scenario.end() { 1 } else { 4 }, Event::Load);
            }
            // A request that was sent before a crash is lost or stored before the next start.
            Event::Received(generation, _) | Event::Responded(generation, ..) if generation < self.generation => {}
            Event::Received(generation, ticket) => {
                let response = self.backend.receive(ticket.request(), &self.scenario, at, &mut self.rng);
                let delay = self.delay();
                self.schedule(at + delay, Event::Responded(generation, ticket, response));
            }
            Event::Responded(_, ticket, response) => {
                let request = ticket.request().clone();
                self.oracle.responded(&request, &response, at);
                let verdict = response.verdict(&request, request.frame >= self.frames_at_start);
                let settled = self.engine.respond(ticket, verdict, self.start + at);
                if self.is_traced {
                    let items: Vec<_> =
                        request.items.iter().map(|item| (item.id, item.source, item.is_poison)).collect();
                    let fates: Vec<_> = settled.iter().map(|settled| settled.fate).collect();
                    let count = items.len();
                    let first = &items[..items.len().min(3)];
                    let down = self.engine.is_down();
                    println!("{at:.3?} {count} {first:?} -> {:?} {fates:?}, down: {down}", response.status);
                }
                self.settle(settled, &Cause::Response(&response))?;
            }
            Event::Restart { is_crash } => {
                if is_crash {
                    self.cursor = self.cursor.saturating_sub(self.scenario.cursor_lag);
                } else {
                    let settled = self.engine.withdraw_proven(self.start + at);
                    self.settle(settled, &Cause::Reload)?;
                }
                self.generation += 1;
                self.frames_at_start = self.wal.len();
                self.engine = engine(&self.scenario, self.generation);
                self.oracle.restarted();
                for (_, is_finished) in &mut self.wal[self.cursor..] {
                    *is_finished = false;
                }
                self.position = self.cursor;
            }
            Event::Drop => self.floor = usize::midpoint(self.cursor, self.wal.len()),
            Event::Operator => {
                if self.oracle.needs_operator(&self.engine, &self.backend) {
                    let settled = self.engine.withdraw_failing();
                    self.settle(settled, &Cause::SetAside)?;
                }
                self.schedule(at + OPERATOR_EVERY, Event::Operator);
            }
        }
        Ok(())
    }

    fn delay(&mut self) -> Duration {
        self.scenario.latency.mul_f64(0.25 + self.rng.f64() / 2.0)
    }

    fn settle(&mut self, settled: Vec<Settled<Request>>, cause: &Cause<'_>) -> Checked {
        if self.oracle.quarantined.is_empty() {
            self.proof_requests = self.backend.requests;
        }
        for settled in settled {
            self.oracle.settled(&settled, cause, &self.scenario, &self.backend, self.now)?;
            self.wal[settled.request.frame].1 |= settled.is_last;
        }
        while let Some((request, true)) = self.wal.get(self.cursor) {
            self.oracle.check_deleted(request, &self.backend)?;
            self.cursor += 1;
        }
        Ok(())
    }

    /// Does what the delivery loop does after each event, and returns the engine's timer.
    fn deliver(&mut self) -> Result<Option<Duration>, String> {
        let now = self.start + self.now;
        let floor = self.floor;
        while let Some((request, _)) = self.wal.get(self.position).filter(|_| self.engine.has_capacity()) {
            self.oracle.pushed(request);
            self.engine.push(request.clone(), now);
            self.position += 1;
        }
        if floor > self.cursor {
            let dropped = self.engine.withdraw(|request| request.frame < floor);
            self.settle(dropped, &Cause::OperatorsRule)?;
        }
        loop {
            match self.engine.next(now) {
                Next::Send(ticket) => {
                    let at = self.now + self.delay();
                    self.schedule(at, Event::Received(self.generation, ticket));
                }
                Next::Wait(wake) => {
                    self.oracle.check_ledger(&self.engine)?;
                    return Ok(wake.map(|wake| wake - self.start));
                }
            }
        }
    }
}
