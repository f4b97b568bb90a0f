//! Orders the delivery of frames that were received by remote write.
//!
//! A series may be in any such frame, so there is no per-target queue for it, and a single queue would allow only one
//! request in flight. Instead the requests are sorted into *waves*. The requests of a wave have no series in common and
//! are sent in parallel, after those of earlier waves. A sender's requests are never merged, so the same requests are
//! repeated after a crash, and none of them mixes stored samples with new ones.
//!
//! [`crate::queue_square`] makes the retry engine keep the order of the waves.

use crate::push::{Push, TargetPart};
use crate::queue_square::{FIRST_QUEUE, Line};
use metrics::remote_write::{Part, Protocol};
use std::collections::HashMap;

/// A wave with this many series is closed, which bounds the memory between two batches.
const WAVE_SERIES_MAX: usize = 100_000;

#[derive(Default)]
pub(super) struct Waves {
    /// The newest wave that has been sent to the engine. Later requests may still join it.
    open: u64,
    /// The last wave of each series, if that is the open wave or a later one.
    wave_of: HashMap<u64, u64>,
    /// The requests of the current batch, each with its wave.
    pending: Vec<(u64, TargetPart)>,
    requests: u64,
}

impl Waves {
    /// Puts each part of a frame into the first wave that follows all earlier samples of its series.
    pub(super) fn add(&mut self, parts: Vec<Part>, seq: u64, received_at_ns: u64) {
        for mut part in parts {
            let series = std::mem::take(&mut part.series);
            let last_wave = series.iter().filter_map(|id| self.wave_of.get(id)).max();
            let wave = last_wave.map_or(self.open, |last| last + 1);
            self.wave_of.extend(series.into_iter().map(|id| (id, wave)));
            self.pending.push((wave, TargetPart { queue: FIRST_QUEUE, line: None, seq, received_at_ns, part }));
        }
    }

    /// Returns the requests of the batch, wave by wave.
    pub(super) fn take(&mut self, protocol: Protocol) -> Vec<Push> {
        self.pending.sort_by_key(|(wave, _)| *wave);
        let Some(&(newest, _)) = self.pending.last() else { return Vec::new() };
        if newest > self.open {
            self.open = newest;
            self.wave_of.retain(|_, wave| *wave == newest);
        }
        if self.wave_of.len() > WAVE_SERIES_MAX {
            self.open += 1;
            self.wave_of.clear();
        }
        self.wave_of.shrink_to(WAVE_SERIES_MAX);

        let mut pushes = Vec::with_capacity(self.pending.len());
        for (wave, part) in self.pending.drain(..) {
            self.requests += 1;
            let line = Some(Line::new(wave, self.requests));
            pushes.push(Push::series(protocol, vec![TargetPart { line, ..part }]));
        }
        pushes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use retry::{Engine, Next, Order, Request, Verdict};
    use std::time::{Duration, Instant};

    fn part(series: impl IntoIterator<Item = u64>) -> Part {
        let mut part = Part::default();
        part.series = series.into_iter().collect();
        part
    }

    /// Passes the batches to an engine and responds in random order. Returns the peak number of requests in flight.
    /// `check` is called with each frame that is sent and the frames stored so far.
    fn deliver(batches: &[Vec<Vec<u64>>], seed: u64, mut check: impl FnMut(u64, &[u64])) -> usize {
        let options = retry::Options {
            order: Order::Strict,
            is_idempotent: true,
            concurrency: 16,
            request_bytes: usize::MAX,
            window_bytes: usize::MAX / 4,
            lead_bytes: u64::MAX / 4,
            patience: Duration::from_secs(600),
        };
        let mut engine = Engine::new(options, seed);
        let mut waves = Waves::default();
        let now = Instant::now();
        let mut seqs = 0..;
        for batch in batches {
            for (series, seq) in batch.iter().zip(&mut seqs) {
                waves.add(vec![part(series.clone())], seq, 0);
            }
            for push in waves.take(Protocol::One) {
                engine.push(push, now);
            }
        }
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut in_flight = Vec::new();
        let mut stored = Vec::new();
        let mut peak = 0;
        while !engine.is_empty() {
            while let Next::Send(ticket) = engine.next(now) {
                check(ticket.request().seqs.start, &stored);
                in_flight.push(ticket);
            }
            peak = peak.max(in_flight.len());
            let ticket = in_flight.swap_remove(rng.usize(..in_flight.len()));
            stored.push(ticket.request().seqs.start);
            engine.respond(ticket, Verdict::Stored, now);
        }
        assert_eq!(stored.len(), batches.iter().map(Vec::len).sum::<usize>());
        peak
    }

    #[test]
    #[ignore = "slow"]
    fn a_request_is_sent_only_after_all_earlier_ones_with_one_of_its_series() {
        for seed in 0..40 {
            let mut rng = fastrand::Rng::with_seed(seed);
            let universe = rng.u64(2..400);
            let mut batch = || (0..rng.usize(1..20)).map(|_| vec![rng.u64(..universe), rng.u64(..universe)]).collect();
            let batches: Vec<Vec<Vec<u64>>> = (0..20).map(|_| batch()).collect();
            let frames = batches.concat();
            deliver(&batches, seed, |sent, stored| {
                let series = &frames[sent as usize];
                let shares = |earlier: &u64| frames[*earlier as usize].iter().any(|id| series.contains(id));
                let overtaken = (0..sent).filter(shares).find(|earlier| !stored.contains(earlier));
                assert_eq!(overtaken, None, "seed {seed}, frame {sent}");
            });
        }
    }

    #[test]
    fn one_shard_of_a_sender_is_delivered_in_parallel() {
        // Requests of 70 samples do not line up with scrapes of 3,000 series, so each overlaps two of the last scrape.
        let samples: Vec<u64> = (0..12_000).map(|n| n % 3_000).collect();
        let frames: Vec<Vec<u64>> = samples.chunks(70).map(<[u64]>::to_vec).collect();
        let batches: Vec<Vec<Vec<u64>>> = frames.chunks(5).map(<[_]>::to_vec).collect();
        assert_eq!(deliver(&batches, 1, |_, _| ()), 16);
    }

    #[test]
    fn a_full_wave_is_forgotten_and_still_precedes_the_next() {
        let mut waves = Waves::default();
        waves.add(vec![part(0..=WAVE_SERIES_MAX as u64)], 0, 0);
        let first = waves.take(Protocol::One);
        assert!(waves.wave_of.is_empty());
        waves.add(vec![part([7])], 1, 0);
        assert!(waves.take(Protocol::One)[0].queues().iter().any(|queue| first[0].queues().contains(queue)));
    }
}
