//! Decides which streams may share a push to Loki (ADR 34).
//!
//! Loki's response covers only the last stream of a push. In the others, it silently drops entries that are too old or
//! that exceed the limit of a stream, which is a token bucket whose rate and burst are unknown at first. So each stream
//! has a [`Load`], which is the burst that it needs at each of several rates.
//!
//! Invariant: a stream precedes another in a push only if it needs no more than a stream that comes or has come last.
//! It therefore cannot reach the limit before Loki has reported it. Once Loki has, streams near it are sent alone.
//! A stream that Loki may not have yet comes last too, or else precedes another such stream; see [`NewStreams`].
//!
//! Limitations: the loads are computed when a push is encoded, and only for rates that differ by a factor of two.
//! Limits below [`RATE_MIN`] are not expected. Other senders of the same stream are only estimated.
//!
//! A stream is *busy* if it needs more than the lowest expected burst. A load is *proven* once a stream with that load
//! has come last in a push, where Loki would report it.
//!
//! For example, a stream sends 100 KiB twice, a second apart. At 64 KiB/s it needs a burst of 136 KiB, and at 128 KiB/s
//! or more one of 100 KiB. A stream that needs no more at any rate may precede it, whatever Loki's limit is.

use super::new_streams::NewStreams;
use crate::push::{Unconfirmed, source_of};
use logs::loki::{Amount, Part};
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// The lowest limit of a stream that is expected, in bytes per second.
const RATE_MIN: f32 = 65_536.0;
/// The lowest burst that is expected, in bytes.
const BURST_MIN: f32 = 32_768.0;
/// No burst is expected to exceed this many seconds at the limit, or [`BURST_MAX`] bytes if that is more.
const BURST_SECONDS_MAX: f32 = 60.0;
const BURST_MAX: f32 = (32 << 20) as f32;
/// Loki's default `per_stream_rate_limit` in bytes per second.
const DEFAULT_LIMIT: f32 = (3 << 20) as f32;
/// The number of rates of a [`Load`]. Each is twice the one before.
const RATES: usize = 12;
/// How long an accepted load counts as proof, since an operator may lower the limit.
const PROVEN_FOR: Duration = Duration::from_secs(600);
/// Older entries may be too far behind their stream. By default, Loki accepts entries up to an hour behind.
const OLD_ENTRY_AGE: Duration = Duration::from_secs(1_800);
/// How long a separate push of a stream's old entries counts as proof that Loki accepts them.
const OLD_PROVEN_FOR: Duration = Duration::from_secs(60);
/// The maximum number of streams that are tracked.
const STREAMS_MAX: usize = 20_000;

/// The bytes that a stream has taken from a token bucket, for each rate at which the bucket might be refilled.
#[derive(Clone, Copy, Default)]
struct Load([f32; RATES]);

impl Load {
    const QUIET: Load = Load([BURST_MIN; RATES]);

    /// Returns the load after the buckets have been refilled for `seconds`, and `added` bytes have been taken.
    fn after(self, seconds: f32, added: f32) -> Load {
        Load(std::array::from_fn(|i| {
            let rate = RATE_MIN * (1 << i) as f32;
            ((self.0[i] - rate * seconds).max(0.0) + added).min(BURST_MAX.max(rate * BURST_SECONDS_MAX))
        }))
    }

    fn max(self, other: Load) -> Load {
        Load(std::array::from_fn(|i| self.0[i].max(other.0[i])))
    }

    fn is_within(self, other: Load) -> bool {
        self.0.iter().zip(other.0).all(|(own, other)| *own <= other)
    }
}

struct Stream {
    load: Load,
    loaded_at: Instant,
    /// The moving average of its rate in bytes per second, with a time constant of one second.
    rate: f32,
    rated_at: Instant,
    /// The time at which its old entries were last given a separate push; see [`OLD_PROVEN_FOR`].
    old_since: Option<Instant>,
}

impl Stream {
    fn add_to_rate(&mut self, bytes: usize, now: Instant) {
        let decay = (-now.duration_since(self.rated_at).as_secs_f32()).exp();
        self.rate = self.rate * decay + bytes as f32;
        self.rated_at = now;
    }

    fn are_old_entries_proven(&self, now: Instant) -> bool {
        self.old_since.is_some_and(|since| now.duration_since(since) < OLD_PROVEN_FOR)
    }
}

/// A stream's part of a push, with the load of that stream.
struct LoadedPart<T> {
    part: T,
    load: Load,
    /// Whether Loki may not have the stream yet.
    is_new: bool,
}

/// A push that is being filled, beginning with its last stream.
struct PlannedPush<T> {
    /// The load that counts as proven with its response. Only a stream within that load may join it.
    proves: Load,
    parts_from_end: Vec<T>,
}

/// What is known about the limit of one tenant.
struct Tenant {
    /// The limit in bytes per second, once a response has reported it.
    limit: Option<f32>,
    /// The highest load of a stream that has come last, and the time from which it was collected.
    proven: Load,
    proven_since: Instant,
}

/// The streams that are sent to one Loki.
#[derive(Default)]
pub(crate) struct StreamRates {
    /// The key is the hash of the tenant and that of the labels.
    streams: HashMap<(u64, u64), Stream>,
    tenants: HashMap<u64, Tenant>,
    pub(super) new_streams: NewStreams,
    /// The other shards and gateways, each of which is assumed to send as much of a stream as this one.
    other_senders: usize,
}

impl StreamRates {
    pub(crate) fn new(senders: usize) -> StreamRates {
        StreamRates { other_senders: senders.saturating_sub(1), ..StreamRates::default() }
    }

    /// Notes the limit that a response has reported. Without a figure, a known limit stays, or the lowest is assumed.
    pub(crate) fn set_limit(&mut self, tenant: &str, bytes_per_s: Option<u64>) {
        let limit = &mut self.tenant(source_of(tenant), telemetry::now()).limit;
        *limit = bytes_per_s.map(|rate| rate as f32).or(*limit).or(Some(RATE_MIN));
    }

    pub(crate) fn knows_limit(&self, tenant: &str) -> bool {
        self.tenants.get(&source_of(tenant)).is_some_and(|tenant| tenant.limit.is_some())
    }

    /// Begins to plan pushes that may be sent concurrently. `now_ns` is Unix time.
    pub(crate) fn round(&mut self, tenant: &str, now: Instant, now_ns: u64) -> Round<'_> {
        if self.streams.len() >= STREAMS_MAX {
            self.streams.retain(|_, known| now.duration_since(known.rated_at) < OLD_PROVEN_FOR);
        }
        if self.streams.len() >= STREAMS_MAX {
            self.streams.clear();
        }
        let id = source_of(tenant);
        let tenant = self.tenant(id, now);
        if now.duration_since(tenant.proven_since) >= PROVEN_FOR {
            tenant.proven = Load::QUIET;
            tenant.proven_since = now;
        }
        Round { tenant: id, limit: tenant.limit, proven: tenant.proven, now, now_ns, rates: self }
    }

    fn tenant(&mut self, id: u64, now: Instant) -> &mut Tenant {
        if self.tenants.len() >= STREAMS_MAX && !self.tenants.contains_key(&id) {
            self.tenants.clear();
        }
        self.tenants.entry(id).or_insert(Tenant { limit: None, proven: Load::QUIET, proven_since: now })
    }
}

/// The planning of one tenant's concurrent pushes, none of which may rely on the response to another.
pub(crate) struct Round<'a> {
    rates: &'a mut StreamRates,
    tenant: u64,
    limit: Option<f32>,
    proven: Load,
    now: Instant,
    now_ns: u64,
}

impl Round<'_> {
    fn stream(&mut self, labels: &str) -> &mut Stream {
        let load = Load::default();
        let now = self.now;
        let new = Stream { load, loaded_at: now, rate: 0.0, rated_at: now, old_since: None };
        self.rates.streams.entry((self.tenant, source_of(labels))).or_insert(new)
    }

    /// Returns whether a stream needs pushes of its own, because Loki may find its entries too old or refuse the
    /// stream, or because it has reached half of the limit. This adds `amount` to the stream's rate, so call it once
    /// for each stream.
    pub(crate) fn is_alone(&mut self, labels: &str, amount: Amount) -> bool {
        let now = self.now;
        let others = self.rates.other_senders;
        // With other senders, Loki sees more of a stream than its load says.
        let assumed_limit = if others > 0 { Some(DEFAULT_LIMIT) } else { None };
        let limit = self.limit.or(assumed_limit);
        let is_old = amount.oldest.saturating_add(OLD_ENTRY_AGE.as_nanos() as u64) < self.now_ns;

        let stream = self.stream(labels);
        stream.add_to_rate(amount.counted_bytes * (1 + others), now);
        if is_old && !stream.are_old_entries_proven(now) {
            // The response to this separate push shows whether Loki accepts its old entries.
            stream.old_since = Some(now);
            return true;
        }
        let is_near_limit = limit.is_some_and(|limit| stream.rate >= limit / 2.0);
        is_near_limit || self.rates.new_streams.needs_own_push(self.tenant, labels, now)
    }

    /// Orders the streams of a push so that the invariant holds, and divides the push if no order achieves that.
    pub(crate) fn arrange<'s>(&mut self, parts: Vec<Part<'s>>) -> Vec<Vec<Part<'s>>> {
        self.arrange_by(parts, |part| (part.labels(), part.amount.counted_bytes))
    }

    fn arrange_by<'s, T>(&mut self, parts: Vec<T>, describe: impl Fn(&T) -> (&'s str, usize)) -> Vec<Vec<T>> {
        let mut loaded = Vec::with_capacity(parts.len());
        for part in parts {
            let (labels, bytes) = describe(&part);
            loaded.push(self.add_load(part, labels, bytes));
        }
        // The streams that most need to come last are sorted to the end: new ones, then unproven ones, then heavy ones.
        loaded.sort_by_key(|LoadedPart { load, is_new, .. }| {
            let burst_at_lowest_rate = load.0[0] as u64;
            (*is_new, !load.is_within(self.proven), burst_at_lowest_rate)
        });

        // The new streams are placed first, so each of them finds only pushes that end with a new one.
        let mut pushes: Vec<PlannedPush<T>> = Vec::new();
        for LoadedPart { part, load, .. } in loaded.into_iter().rev() {
            match pushes.iter_mut().find(|push| load.is_within(push.proves)) {
                Some(push) => push.parts_from_end.push(part),
                None => pushes.push(PlannedPush { proves: load.max(self.proven), parts_from_end: vec![part] }),
            }
        }

        let tenant = self.rates.tenant(self.tenant, self.now);
        for push in &pushes {
            tenant.proven = tenant.proven.max(push.proves);
        }
        pushes.into_iter().map(|push| push.parts_from_end.into_iter().rev().collect()).collect()
    }

    /// Adds the `bytes` of a part to the load of its stream.
    fn add_load<T>(&mut self, part: T, labels: &str, bytes: usize) -> LoadedPart<T> {
        let now = self.now;
        let stream = self.stream(labels);
        stream.load = stream.load.after(now.duration_since(stream.loaded_at).as_secs_f32(), bytes as f32);
        stream.loaded_at = now;
        let load = stream.load;
        LoadedPart { part, load, is_new: self.rates.new_streams.is_new(self.tenant, labels, now) }
    }

    /// Returns the streams of a push whose entries Loki may drop without reporting it.
    pub(crate) fn unconfirmed(&mut self, arranged: &[String]) -> Unconfirmed {
        let mut unconfirmed = Unconfirmed::default();
        let now = self.now;
        let knows_limit = self.limit.is_some();
        let Some((last, preceding)) = arranged.split_last() else { return unconfirmed };
        unconfirmed.last = source_of(last);
        for labels in preceding.iter().rev() {
            let stream = self.stream(labels);
            if !knows_limit && !stream.load.is_within(Load::QUIET) {
                unconfirmed.by_rate.push(source_of(labels));
            }
            if self.rates.new_streams.is_new(self.tenant, labels, now) {
                unconfirmed.by_count.push(source_of(labels));
            }
        }
        unconfirmed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_NS: u64 = 1_800_000_000_000_000_000;

    fn amount(counted_bytes: usize, age_s: u64) -> Amount {
        Amount { counted_bytes, oldest: NOW_NS - age_s * 1_000_000_000, ..Amount::default() }
    }

    #[test]
    fn a_stream_is_alone_if_it_is_old_or_near_a_known_limit() {
        let mut rates = StreamRates::default();
        let start = Instant::now();
        rates.set_limit("limited", Some(10 << 10));
        for (tenant, labels) in [("", "busy"), ("", "old"), ("limited", "busy")] {
            rates.new_streams.note_accepted(source_of(tenant), &[labels.to_owned()], start);
        }
        let mut is_alone = |tenant, second, labels, amount| {
            rates.round(tenant, start + Duration::from_secs(second), NOW_NS).is_alone(labels, amount)
        };
        assert!(!is_alone("", 0, "busy", amount(9 << 20, 1)), "the limit of another tenant does not apply");
        assert!(is_alone("", 0, "old", amount(900, 3_000)));
        assert!(!is_alone("", 1, "old", amount(900, 2_990)), "Loki has just accepted older entries");
        assert!(is_alone("limited", 2, "busy", amount(6 << 10, 1)), "the rate exceeds half of the limit");
        assert!(!is_alone("limited", 20, "busy", amount(2 << 10, 1)), "the stream is no longer busy");
    }

    #[test]
    fn with_other_senders_a_stream_near_the_default_limit_is_alone() {
        let is_alone = |senders| {
            let mut rates = StreamRates::new(senders);
            rates.new_streams.note_accepted(source_of(""), &[String::new()], Instant::now());
            rates.round("", Instant::now(), NOW_NS).is_alone("", amount(300 << 10, 1))
        };
        assert_eq!([1, 2, 8].map(is_alone), [false, false, true]);
    }

    #[test]
    fn a_new_stream_comes_last() {
        let mut rates = StreamRates::default();
        let start = Instant::now();
        rates.round("", start, NOW_NS).arrange_by(vec![("known", 500_000)], |part| *part);
        for labels in ["known", "quiet"] {
            rates.new_streams.note_accepted(source_of(""), &[labels.to_owned()], start);
        }
        let parts = vec![("new", 5), ("known", 400_000), ("quiet", 10)];
        let pushes = rates.round("", start + Duration::from_secs(60), NOW_NS).arrange_by(parts, |part| *part);
        assert_eq!(pushes, [[("quiet", 10), ("known", 400_000), ("new", 5)]]);
    }

    /// Plans a push of about 1 MiB `per_second` times per second, from streams with these weights.
    fn simulate(weights: &[f64], per_second: f64, seed: u64, mut send: impl FnMut(f64, &[(usize, usize)]) -> bool) {
        let mut rates = StreamRates::default();
        let mut random = fastrand::Rng::with_seed(seed);
        let start = Instant::now();
        let labels: Vec<String> = (0..weights.len()).map(|stream| stream.to_string()).collect();
        for one in labels.chunks(1) {
            rates.new_streams.note_accepted(source_of(""), one, start);
        }
        let bytes_per_weight = f64::from(1 << 20) / weights.iter().sum::<f64>();
        let mut second = 0.0;
        for _ in 0..200 {
            second += (0.9 + random.f64() / 5.0) / per_second;
            let mut bytes = |weight: &f64| (weight * bytes_per_weight * (0.8 + 0.4 * random.f64())) as usize;
            let parts = weights.iter().map(&mut bytes).enumerate().collect();
            let mut round = rates.round("", start + Duration::from_secs_f64(second), NOW_NS);
            let pushes = round.arrange_by(parts, |&(stream, bytes)| (&labels[stream], bytes));
            if pushes.iter().filter(|push| !send(second, push)).count() > 0 {
                return;
            }
        }
    }

    #[test]
    #[ignore = "slow"]
    fn equally_busy_streams_need_few_additional_pushes() {
        for (streams, per_second) in [4, 20, 1_000].into_iter().flat_map(|n| [(n, 1.0), (n, 12.0), (n, 400.0)]) {
            let mut pushes = 0;
            simulate(&vec![1.0; streams], per_second, 1, |_, _| {
                pushes += 1;
                true
            });
            assert!(pushes <= 220, "{pushes} pushes for {streams} streams at {per_second} MiB/s");
        }
    }

    #[test]
    #[ignore = "slow"]
    fn loki_reports_its_limit_no_later_than_it_drops_an_entry() {
        let mut limited = 0;
        for seed in 0..500 {
            let mut random = fastrand::Rng::with_seed(seed);
            let spread = random.f64().powi(2);
            let weights: Vec<f64> = (0..random.usize(2..20)).map(|_| 1.0 + spread * random.f64()).collect();
            let rate = 100_000.0 * 2_f64.powf(random.f64() * 5.0);
            let burst = rate * (1.0 + 4.0 * random.f64());
            let mut buckets = vec![(0.0_f64, 0.0); weights.len()];
            let mut has_dropped = None;
            let mut has_reported = None;
            simulate(&weights, 2_f64.powf(random.f64() * 5.0), seed, |second, push| {
                let mut is_over = false;
                for &(stream, bytes) in push {
                    let (taken, at) = buckets[stream];
                    buckets[stream] = ((taken - rate * (second - at)).max(0.0) + bytes as f64, second);
                    is_over = buckets[stream].0 > burst;
                    has_dropped = has_dropped.or(is_over.then_some(second));
                }
                has_reported = has_reported.or(is_over.then_some(second));
                !is_over
            });
            assert_eq!(has_reported, has_dropped, "seed {seed}");
            limited += usize::from(has_dropped.is_some());
        }
        assert!(limited > 100, "only {limited} runs reached the limit");
    }
}
