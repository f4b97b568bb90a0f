//! Tracks an isolated source: the evidence against it, the pace of its failed requests, and its rate limit.
//!
//! A source with series has up to two groups. The first holds all of its records while a failing series is searched
//! for. The second holds only the series that have failed alone, so that the others can share requests with other
//! sources again.
//!
//! *Credit* is a token bucket that paces failures: each failed request costs some, and time and accepted requests
//! restore it. A *single* is a request with one record. A failure has a *known reason* if its verdict is
//! [`crate::Verdict::Invalid`]; it is then passed as `None` instead of a [`Failure`].
//!
//! Any other failure needs *proof*: enough *confirmed* failures, which are those with an accepted request since the
//! previous one. A source's *budget* limits the requests that the search for its failing records adds.
//!
//! Other records normally overtake a group. They wait for it while its refused records may be *repeats*, which were
//! delivered before a crash. Otherwise a second crash would leave requests of which some series are stored and some are
//! new, and the new samples would be given up with the repeats.

use crate::evidence::{Failures, Noise};
use crate::health::{FIRST_PAUSE, LEARNT_BYTES_MIN, backoff, requested_pause};
use crate::{Failure, Record, Throttle};
use fastrand::Rng;
use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

/// A group may cause this many failed requests at once, and [`CREDIT_PER_S`] more each second.
const CREDIT_MAX: f64 = 256.0;
const CREDIT_PER_S: f64 = 10.0;
/// An accepted request pays for this many failed ones, so a search that finds good records is not slowed.
const CREDIT_PER_ACCEPTED: f64 = 4.0;
/// A failure costs one more unit of credit for each such period that the request took.
const COST_PERIOD: Duration = Duration::from_millis(50);
/// This many single records must have failed before the whole source counts as failing.
pub(crate) const SAMPLES: usize = 32;
/// A group without requests is kept this long after a failure, because its next records are likely to fail too.
const REMEMBER_FOR: Duration = Duration::from_secs(600);
/// A source is paced for this long after the last refusal, and then returns to full speed.
const THROTTLE_FOR: Duration = Duration::from_secs(15);
/// The maximum number of series in a group.
const STREAMS_MAX: usize = 50_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum GroupId {
    /// All records of this source.
    Source(u64),
    /// Only the failing or suspected series of this source. A series is the `stream` of a [`Record`].
    Streams(u64),
}

impl GroupId {
    pub(crate) fn source(self) -> u64 {
        let (GroupId::Source(source) | GroupId::Streams(source)) = self;
        source
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SeriesState {
    /// It was in a request that was given up.
    Suspected,
    FailedAlone,
    Accepted,
}

#[derive(Debug)]
pub(crate) struct IsolatedGroup {
    /// The number and size of its requests, which [`crate::backlog::Backlog`] maintains.
    pub(crate) requests: usize,
    pub(crate) bytes: usize,
    /// The queues in which its records have arrived.
    pub(crate) queues: HashSet<u64>,
    /// The series of a [`GroupId::Streams`].
    pub(crate) streams: HashMap<u64, SeriesState>,
    pub(crate) failures: Failures,
    /// How often a single has failed with a known reason.
    invalid_singles: usize,
    /// How often a single has failed without one. The two are counted apart, because neither is proof for the other.
    failed_singles: usize,
    /// The number of different records that have failed alone.
    pub(crate) failed_records: usize,
    /// The kind of the last failure, or `None` for a response with a known reason.
    pub(crate) last_failure: Option<Failure>,
    failed_at: Instant,
    accepted_at: Option<Instant>,
    /// Whether other requests were accepted between its failures, so that they do not indicate an outage.
    pub(crate) is_explained: bool,
    /// Whether one of its requests has been split into [`SAMPLES`], which is done only once.
    pub(crate) is_sampled: bool,
    /// Whether its refused records may be repeats. It is then not overtaken, and does not wait for credit.
    pub(crate) may_have_repeats: bool,
    credit: f64,
    credit_at: Instant,
    pub(crate) pace: Option<Pace>,
}

/// The pace of a source that the destination throttles.
#[derive(Debug)]
pub(crate) struct Pace {
    pub(crate) due: Instant,
    /// The maximum request size. Repeated refusals halve it, because a request above the unknown burst limit is never
    /// accepted.
    pub(crate) request_bytes: usize,
    bytes_per_s: Option<u64>,
    refusals: u32,
    until: Instant,
}

impl IsolatedGroup {
    pub(crate) fn new(now: Instant) -> IsolatedGroup {
        IsolatedGroup {
            requests: 0,
            bytes: 0,
            queues: HashSet::new(),
            streams: HashMap::new(),
            failures: Failures::default(),
            invalid_singles: 0,
            failed_singles: 0,
            failed_records: 0,
            last_failure: None,
            failed_at: now,
            accepted_at: None,
            is_explained: false,
            is_sampled: false,
            may_have_repeats: false,
            credit: CREDIT_MAX,
            credit_at: now,
            pace: None,
        }
    }

    pub(crate) fn has_room_for_streams(&self) -> bool {
        self.streams.len() < STREAMS_MAX
    }

    /// Adds the credit that has accrued.
    pub(crate) fn refill(&mut self, now: Instant) {
        let elapsed = now.saturating_duration_since(self.credit_at);
        self.credit_at = now;
        self.credit = (self.credit + elapsed.as_secs_f64() * CREDIT_PER_S).min(CREDIT_MAX);
    }

    /// Returns when the group can pay for another failure, or `None` if it can now.
    pub(crate) fn out_of_credit_until(&self) -> Option<Instant> {
        if self.credit >= 1.0 || self.may_have_repeats {
            return None;
        }
        // The target is slightly above 1, so that rounding cannot leave the credit just short.
        let missing = 1.001 - self.credit;
        Some(self.credit_at + Duration::from_secs_f64(missing / CREDIT_PER_S))
    }

    /// Records a failure that took `took`. The caller has added it to [`IsolatedGroup::failures`].
    pub(crate) fn failed(&mut self, failure: Option<Failure>, is_single: bool, took: Duration, now: Instant) {
        let cost = 1.0 + took.div_duration_f64(COST_PERIOD);
        self.credit = (self.credit - cost).max(0.0);
        if is_single {
            match failure {
                None => self.invalid_singles += 1,
                Some(_) => self.failed_singles += 1,
            }
        }
        self.last_failure = failure;
        self.failed_at = now;
    }

    pub(crate) fn accepted(&mut self, bytes: usize, now: Instant) {
        self.failures = Failures::default();
        self.accepted_at = Some(now);
        self.invalid_singles = 0;
        self.failed_singles = 0;
        self.failed_records = 0;
        self.credit = (self.credit + CREDIT_PER_ACCEPTED).min(CREDIT_MAX);
        if let Some(pace) = &mut self.pace {
            let pause = pace.bytes_per_s.map_or(0.0, |rate| bytes as f64 / rate.max(1) as f64);
            pace.due = now + Duration::from_secs_f64(pause);
            pace.refusals = 0;
        }
    }

    /// Whether the destination itself has blamed the records of the last request, so that no proof is needed.
    fn was_called_invalid(&self) -> bool {
        self.last_failure.is_none()
    }

    /// The number of single records that have failed in the same way as the last request.
    pub(crate) fn similar_failures(&self) -> usize {
        if self.was_called_invalid() { self.invalid_singles } else { self.failed_singles }
    }

    /// Whether any of its requests was accepted lately.
    fn was_accepted(&self, now: Instant) -> bool {
        self.accepted_at.is_some_and(|at| now < at + REMEMBER_FOR)
    }

    /// Whether it is proven that all records of the group fail, so that its requests need not be split.
    pub(crate) fn fails_entirely(&self, noise: &Noise, now: Instant) -> bool {
        if self.was_accepted(now) || self.similar_failures() < SAMPLES {
            return false;
        }
        // The full proof is needed, even if earlier records of the source were rejected for the same response.
        self.was_called_invalid() || self.failures.confirmed >= noise.proof_without_precedent()
    }

    pub(crate) fn has_failed_alone(&self, record: &Record) -> bool {
        self.streams.get(&record.stream) == Some(&SeriesState::FailedAlone)
    }

    /// Like [`IsolatedGroup::fails_entirely`], for some of its records. While series are only suspected, the budget is
    /// spent on them, and not on those that have failed alone.
    pub(crate) fn fails_with_all(&self, records: &[Record], noise: &Noise, now: Instant) -> bool {
        if self.streams.values().any(|state| *state == SeriesState::Suspected) {
            return records.iter().all(|record| self.has_failed_alone(record));
        }
        self.fails_entirely(noise, now)
    }

    /// Records that the destination has refused `bytes` of this source because of a rate limit.
    pub(crate) fn throttle(&mut self, throttle: Throttle, bytes: usize, now: Instant, rng: &mut Rng) {
        let first = Pace { due: now, request_bytes: usize::MAX, bytes_per_s: None, refusals: 0, until: now };
        let pace = self.pace.get_or_insert(first);
        pace.refusals += 1;
        pace.bytes_per_s = throttle.bytes_per_s.or(pace.bytes_per_s);

        let halved = if pace.refusals > 1 { (bytes / 2).max(LEARNT_BYTES_MIN) } else { usize::MAX };
        let one_second = pace.bytes_per_s.and_then(|rate| usize::try_from(rate).ok()).unwrap_or(usize::MAX);
        pace.request_bytes = pace.request_bytes.min(halved).min(one_second);

        let default_pause = backoff(FIRST_PAUSE * 4, pace.refusals, rng);
        pace.due = now + requested_pause(throttle.retry_after, rng).unwrap_or(default_pause);
        pace.until = pace.due + THROTTLE_FOR;
    }

    /// Removes expired state, and returns whether the group is still needed.
    pub(crate) fn prune(&mut self, id: GroupId, now: Instant) -> bool {
        self.pace.take_if(|pace| now >= pace.until);
        if self.requests > 0 {
            return true;
        }
        // A series may leave only while none of its records waits here, or later ones would overtake them.
        self.streams.retain(|_, state| *state != SeriesState::Accepted);
        let is_failing = match id {
            GroupId::Source(_) => self.failures.count > 0,
            GroupId::Streams(_) => !self.streams.is_empty() && self.has_room_for_streams(),
        };
        self.pace.is_some() || is_failing && now < self.failed_at + REMEMBER_FOR
    }
}
