//! The parameters of a run: the load, the poison records on which the backend fails, and the faults over time.

use crate::request::{Item, Protocol, Request};
use fastrand::Rng;
use retry::Status;
use std::time::Duration;

/// Requests arrive at this interval.
pub(crate) const INTERVAL: Duration = Duration::from_millis(250);
/// The only source that can have poison records.
pub(crate) const BAD_SOURCE: u64 = 1;

/// A fault that does not depend on the records.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Fault {
    None,
    Everything(Status),
    /// This share of the requests fails.
    Random(f64, Status),
    /// A load balancer rotates through this many replicas, of which only one works.
    RoundRobin(u64, Status),
    /// This share of the requests is stored, but its response is lost.
    LostResponses(f64),
    RateLimit {
        bytes_per_s: f64,
        retry_after: Option<Duration>,
    },
    SizeLimit(usize),
    /// Loki names the source that is over its rate, and stores the others.
    StreamLimit {
        source: u64,
        bytes_per_s: f64,
    },
}

/// Selects the poison records of [`BAD_SOURCE`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Poison {
    None,
    Few,
    OneSeries,
    /// Each record is poison with this probability. They are too many to search for individually.
    Share(f64),
}

#[derive(Clone, Debug)]
pub(crate) struct Scenario {
    pub(crate) seed: u64,
    pub(crate) protocol: Protocol,
    pub(crate) sources: u64,
    /// The records of each source in a request, and those of [`BAD_SOURCE`].
    pub(crate) records: (usize, usize),
    pub(crate) poison: Poison,
    /// The status for a poison record, and whether the response gives a known reason.
    pub(crate) poison_response: (Status, bool),
    /// From the first time to the second, only [`BAD_SOURCE`] sends.
    pub(crate) bad_source_only: (Duration, Duration),
    /// Each fault lasts until its time. The load ends with the last one.
    pub(crate) faults: Vec<(Duration, Fault)>,
    /// The times at which the engine is replaced, and whether that is a crash rather than a reload.
    pub(crate) restarts: Vec<(Duration, bool)>,
    /// A crash moves the cursor back by this many requests, because the cursor is not synced after each response.
    pub(crate) cursor_lag: usize,
    /// At this time an operator's rule drops the oldest half of the backlog.
    pub(crate) drop_at: Option<Duration>,
    pub(crate) window_bytes: usize,
    pub(crate) latency: Duration,
}

fn any_failure(rng: &mut Rng) -> Status {
    match rng.u8(..8) {
        0 => Status::NoResponse,
        1 => Status::WebPage(rng.u16(200..600)),
        2 => Status::Grpc(rng.u8(1..=16)),
        3 => Status::Http(rng.u16(300..600)),
        _ => Status::Http([400, 403, 413, 429, 500, 500, 502, 503][rng.usize(..8)]),
    }
}

impl Scenario {
    /// Returns half a minute of healthy load.
    pub(crate) fn healthy(protocol: Protocol) -> Scenario {
        Scenario {
            seed: 1,
            protocol,
            sources: 3,
            records: (5, 5),
            poison: Poison::None,
            poison_response: (Status::Http(500), false),
            bad_source_only: Default::default(),
            faults: vec![(Duration::from_secs(30), Fault::None)],
            restarts: Vec::new(),
            cursor_lag: 0,
            drop_at: None,
            window_bytes: 1 << 20,
            latency: Duration::from_millis(2),
        }
    }

    pub(crate) fn random(seed: u64) -> Scenario {
        let rng = &mut Rng::with_seed(seed);
        let protocol = Protocol::ALL[rng.usize(..4)];
        let mut faults = Vec::new();
        let mut end = Duration::ZERO;
        for _ in 0..rng.usize(1..6) {
            let fault = match rng.u8(..11) {
                0 => Fault::Everything(Status::NotSent),
                // The seeds cycle through all statuses. A false success with an empty body is omitted, because no
                // sender can detect it.
                1 | 2 => match 200 + (seed % 400) as u16 {
                    status @ ..300 => Fault::Everything(Status::WebPage(status)),
                    status => Fault::Everything(Status::Http(status)),
                },
                3 => Fault::Random([0.1, 0.5, 0.5, 0.8][rng.usize(..4)], any_failure(rng)),
                4 => Fault::RoundRobin(rng.u64(2..5), any_failure(rng)),
                5 => Fault::LostResponses(rng.f64()),
                6 => Fault::RateLimit {
                    bytes_per_s: rng.f64().mul_add(30_000.0, 3_000.0),
                    retry_after: rng.bool().then_some(Duration::from_secs(1)),
                },
                7 => Fault::SizeLimit(rng.usize(1_000..50_000)),
                8 if protocol == Protocol::Loki => Fault::StreamLimit { source: rng.u64(1..3), bytes_per_s: 3_000.0 },
                _ => Fault::None,
            };
            end += Duration::from_millis(rng.u64(200..12_000));
            faults.push((end, fault));
        }
        let poison = match rng.u8(..8) {
            0 => Poison::Few,
            1 => Poison::OneSeries,
            2 => Poison::Share(1.0),
            3 => Poison::Share(rng.f64()),
            _ => Poison::None,
        };
        let time = |rng: &mut Rng| end.mul_f64(rng.f64());
        let mut restarts: Vec<_> = (0..rng.usize(..6).saturating_sub(2)).map(|_| (time(rng), rng.bool())).collect();
        restarts.sort_unstable();
        let records = if protocol == Protocol::Pyroscope { 1 } else { rng.usize(1..6) };
        // After a restart while only the bad source sends, nothing could show that the backend works. That is the
        // engine's documented limitation.
        let has_bad_source_only = restarts.is_empty() && faults[0].1 == Fault::None && rng.bool();
        Scenario {
            seed,
            protocol,
            sources: rng.u64(if poison == Poison::None { 1 } else { 2 }..5),
            records: (records, records * if rng.u8(..4) == 0 { 8 } else { 1 }),
            poison,
            poison_response: (any_failure(rng), rng.u8(..4) == 0),
            bad_source_only: if has_bad_source_only {
                (faults[0].0.max(INTERVAL), time(rng))
            } else {
                Default::default()
            },
            faults,
            restarts,
            cursor_lag: 0,
            drop_at: (rng.u8(..8) == 0).then(|| time(rng)),
            window_bytes: [60_000, 1 << 20][rng.usize(..2)],
            latency: Duration::from_micros(rng.u64(200..20_000)),
        }
    }

    pub(crate) fn end(&self) -> Duration {
        self.faults.last().map_or(Duration::ZERO, |(until, _)| *until)
    }

    pub(crate) fn fault(&self, at: Duration) -> Fault {
        self.faults.iter().find(|(until, _)| at < *until).map_or(Fault::None, |(_, fault)| *fault)
    }

    /// Returns the requests of one interval. `ids` and `frames` count the items and requests before them.
    pub(crate) fn load(&self, at: Duration, ids: usize, frames: usize, rng: &mut Rng) -> Vec<Request> {
        let mut items = Vec::new();
        let is_over = at >= self.end();
        let is_bad_source_only = (self.bad_source_only.0..self.bad_source_only.1).contains(&at);
        for source in
            (1..=self.sources).filter(|source| if *source == BAD_SOURCE { !is_over } else { !is_bad_source_only })
        {
            let count = if source == BAD_SOURCE { self.records.1 } else { self.records.0 };
            for series in 0..if is_over { 1 } else { count as u64 } {
                let is_poison = source == BAD_SOURCE
                    && match self.poison {
                        Poison::None => false,
                        Poison::Few => rng.u32(..200) == 0,
                        Poison::OneSeries => series == 0,
                        Poison::Share(share) => rng.f64() < share,
                    };
                let (stream, queue) = match self.protocol {
                    Protocol::Loki => (source, source),
                    Protocol::Otlp | Protocol::Pyroscope => (source, 0),
                    // Two sources share a queue, as all OTLP senders do.
                    Protocol::RemoteWrite => (source << 32 | series, 1 + source / 3),
                };
                let id = ids + items.len();
                let bytes = rng.usize(50..500);
                items.push(Item { id, source, stream, queue, bytes, arrival: at, is_poison });
            }
        }
        let size = if self.protocol == Protocol::Pyroscope { 1 } else { rng.usize(8..200) };
        items.chunks(size).enumerate().map(|(i, items)| Request::new(frames + i, items.to_vec())).collect()
    }
}
