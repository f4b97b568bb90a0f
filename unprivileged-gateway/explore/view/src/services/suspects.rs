//! Chooses the routes and queues whose traces are compared, and the times from which those traces are drawn.
//!
//! Bad requests are drawn from the periods of the whole incident, in proportion to their numbers there. Normal ones
//! come from the minutes before it.

use super::baseline::Mark;
use super::entries::Verdict;
use super::evidence::SETTLED_MS;
use super::periods::{Clock, MINUTE_MS};
use super::service::Readings;
use super::track::{Reading, Track};
use super::{OTHER_ROUTE, Snapshot};
use api::{NodeName, Symptom};
use expression::REQUEST_NAME;
use expression::query::field_term;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// The traces of at most this many services or routes are examined for each symptom, and of this many queues.
const SUSPECTS_MAX: usize = 16;
const QUEUES_MAX: usize = 4;
const CALLS_MAX: usize = 200;
/// If more routes of a service are marked, those with the largest changes are examined.
const ROUTES_MAX: usize = 5;
/// Of the times in which one route has had a symptom, this many of the largest are examined.
const MARKS_MAX: usize = 4;
/// The bad requests of a suspect are drawn in this many equal parts.
const BAD_REQUESTS: usize = 20;
const PARTS: usize = 5;
const NORMAL_REQUESTS: usize = 12;
const NORMAL_BEFORE_MS: u64 = 30 * MINUTE_MS;
/// A queue is examined if a consumer has got this many messages fewer than were published, and this share of them.
const MISSING_MESSAGES_MIN: f64 = 20.0;
const MISSING_SHARE_MIN: f64 = 0.1;

/// Requests that are marked, or the messages that a service takes from a queue which may be behind.
#[derive(Clone, Debug, Default)]
pub struct Suspect {
    pub service: String,
    /// This is empty for all routes.
    pub(super) route: String,
    pub(super) queue: Option<NodeName>,
    /// If this is set, the calls to it are marked, and no traces are drawn.
    pub(super) callee: Option<NodeName>,
    pub(super) symptom: Symptom,
    /// The search for the spans that a user has selected, if they stand in for marked requests.
    pub(super) selected: Option<String>,
    pub(super) since_ms: u64,
    pub(super) until_ms: u64,
    /// The end of the incident, unless it goes on.
    pub(super) ended_ms: Option<u64>,
    pub(super) slow_above_ms: f64,
    pub(super) verdict: Verdict,
    /// The number of the bad requests in the time of the figures.
    pub(super) requests: u64,
    /// The failures, or the milliseconds, beyond the usual.
    pub(super) excess: f64,
    /// The bad requests per second in the incident, and at other times.
    pub(super) bad_per_s: f64,
    pub(super) usual_per_s: f64,
    /// The time that the figures cover, and the length of their periods.
    pub(super) range: Range<u64>,
    pub(super) period_ms: u64,
    /// The times between the marks that it consists of, each with the bad requests of the mark before it.
    pub(super) gaps: Vec<(Range<u64>, u64)>,
    pub(super) draws: Vec<Draw>,
}

/// The failed, or the other, spans of one name that a user has selected by their times and durations.
pub struct Selection {
    pub service: String,
    pub name: String,
    pub range: Range<u64>,
    /// The search that they match, and the shortest duration among them.
    pub search: String,
    pub min_ms: f64,
    pub count: u64,
    pub have_failed: bool,
}

/// A search for the newest requests of a time range.
#[derive(Clone, Copy, Debug)]
pub struct Draw {
    pub from_ms: u64,
    pub to_ms: u64,
    pub count: usize,
    pub is_bad: bool,
    /// Whether its requests are used only if the earlier draws have found too few.
    pub(super) is_substitute: bool,
}

impl Suspect {
    pub fn draws(&self) -> impl Iterator<Item = &Draw> {
        self.draws.iter()
    }

    /// Treats the selected spans as bad, and compares them with the faster or the earlier ones of their name.
    pub fn of_selection(Selection { service, name, range, search, min_ms, count, have_failed }: Selection) -> Suspect {
        let symptom = if have_failed { Symptom::Errors } else { Symptom::Delay };
        let part_ms = (range.end - range.start).div_ceil(PARTS as u64);
        let whole =
            Draw { from_ms: range.start, to_ms: range.end, count: BAD_REQUESTS, is_bad: true, is_substitute: false };
        let part = |number| {
            let from_ms = range.start + number * part_ms;
            Draw { from_ms, to_ms: (from_ms + part_ms).min(range.end), count: BAD_REQUESTS / PARTS, ..whole }
        };

        // The newest ones are drawn too, because the selected spans may all lie in one part.
        let mut draws: Vec<Draw> = (0..PARTS as u64).map(part).collect();
        let others = Draw { count: NORMAL_REQUESTS, is_bad: false, is_substitute: true, ..whole };
        draws.extend([Draw { count: BAD_REQUESTS / 2, ..whole }, before(range.start), others]);
        Suspect {
            service,
            route: name,
            symptom,
            selected: Some(search),
            since_ms: range.start,
            until_ms: range.end,
            ended_ms: Some(range.end),
            slow_above_ms: min_ms,
            requests: count,
            verdict: Verdict::Incident,
            draws,
            ..Suspect::default()
        }
    }

    pub fn is_selected(&self) -> bool {
        self.selected.is_some()
    }

    /// Returns the search for the bad or for the normal requests.
    pub fn search(&self, is_bad: bool) -> String {
        let route = match (&self.queue, &self.selected, self.route.as_str()) {
            (Some(_), ..) => return "kind=consumer".to_owned(),
            (None, Some(_), name) => field_term("name", name),
            (None, None, "") => format!("{REQUEST_NAME}=*"),
            (None, None, route) => field_term(REQUEST_NAME, route),
        };
        match (self.symptom, is_bad) {
            (symptom, true) if self.is_selected() => {
                let status = if symptom == Symptom::Errors { " status=error" } else { " status!=error" };
                format!("{route}{status} {}", self.selected.as_deref().unwrap_or_default())
            }
            (Symptom::Delay, false) if self.slow_above_ms <= 0.0 => format!("{route} status!=error"),
            (Symptom::Errors, true) => format!("{route} status=error"),
            (Symptom::Errors, false) => format!("{route} status!=error"),
            (Symptom::Delay, true) => format!("{route} duration>{:.3}ms", self.slow_above_ms),
            (Symptom::Delay, false) => format!("{route} status!=error duration<{:.3}ms", self.slow_above_ms),
        }
    }

    pub(super) fn overlaps(&self, since_ms: u64, until_ms: u64) -> bool {
        self.since_ms <= until_ms && since_ms <= self.until_ms
    }

    pub(super) fn has_same_requests(&self, other: &Suspect) -> bool {
        (&self.service, &self.route, &self.queue, self.symptom)
            == (&other.service, &other.route, &other.queue, other.symptom)
    }

    /// Returns the suspect that reaches from this one to the end of a later one with the same requests.
    pub(super) fn followed_by(mut self, later: Suspect) -> Suspect {
        let before_gaps: u64 = self.gaps.iter().map(|(_, requests)| requests).sum();
        if self.until_ms < later.since_ms {
            self.gaps.push((self.until_ms..later.since_ms, self.requests - before_gaps));
        }
        Suspect {
            until_ms: later.until_ms,
            ended_ms: later.ended_ms,
            requests: self.requests + later.requests,
            bad_per_s: self.bad_per_s.min(later.bad_per_s),
            ..self
        }
    }

    /// Returns what identifies it from one query to the next.
    pub fn key(&self) -> String {
        format!("{:?}", (&self.service, &self.route, &self.queue, self.symptom, self.since_ms))
    }
}

impl Snapshot<'_> {
    /// Returns what is marked, the largest changes first.
    pub(super) fn suspects(&self) -> Vec<Suspect> {
        let largest = |mut suspects: Vec<Suspect>, count| {
            suspects.sort_by(|a, b| b.verdict.cmp(&a.verdict).then(b.excess.total_cmp(&a.excess)));
            suspects.into_iter().take(count)
        };
        let of = |symptom| self.services.iter().flat_map(|service| self.marked_requests(service, symptom)).collect();
        let queues = self.services.iter().flat_map(|service| {
            service.service.messages.iter().filter_map(|(queue, consumed)| self.behind(service, queue, consumed))
        });

        let marked =
            [Symptom::Errors, Symptom::Delay].into_iter().flat_map(|symptom| largest(of(symptom), SUSPECTS_MAX));
        marked.chain(largest(queues.collect(), QUEUES_MAX)).collect()
    }

    /// Returns the services that have open incidents, each with the number of its symptoms.
    pub(crate) fn open_incidents(&self) -> Vec<(String, u64)> {
        let mut all = self.marked_calls();
        for service in &self.services {
            all.extend([Symptom::Errors, Symptom::Delay].into_iter().flat_map(|it| self.marked_requests(service, it)));
        }

        let mut found: BTreeMap<String, BTreeSet<Symptom>> = BTreeMap::new();
        for Suspect { service, symptom, ended_ms, verdict, .. } in all {
            if ended_ms.is_none() && verdict == Verdict::Incident {
                found.entry(service).or_default().insert(symptom);
            }
        }
        found.into_iter().map(|(service, symptoms)| (service, symptoms.len() as u64)).collect()
    }

    /// Returns the marked calls that chance does not explain, the largest changes first.
    pub(super) fn marked_calls(&self) -> Vec<Suspect> {
        let mut all = Vec::new();
        for service in &self.services {
            for ((callee, track), (_, reading)) in service.service.calls.iter().zip(&service.calls) {
                for mark in &reading.marks {
                    all.push(Suspect { callee: Some(callee.clone()), ..self.suspect(service, "", track, mark) });
                }
            }
        }
        all.retain(|suspect| suspect.verdict > Verdict::Unproven);
        all.sort_by(|a, b| a.symptom.cmp(&b.symptom).then(b.excess.total_cmp(&a.excess)));
        all.truncate(CALLS_MAX);
        all
    }

    /// Returns a suspect if a service has consumed fewer messages of a queue than were published. That is also so if
    /// other consumers share them, so only the traces show whether they wait.
    fn behind(&self, consumer: &Readings<'_>, queue: &NodeName, consumed: &Track) -> Option<Suspect> {
        let clock = consumer.clock;
        let mut published = vec![0.0; super::periods::POINTS as usize];
        for producer in self.services.iter().filter_map(|service| service.service.calls.get(queue)) {
            let sent = producer.record_trend(clock).into_iter().zip(producer.failure_trend(clock));
            for (sum, (calls, failed)) in published.iter_mut().zip(sent) {
                *sum += calls.saturating_sub(failed) as f64;
            }
        }
        let consumed = consumed.record_trend(clock);

        // The live figures concern the backlog now, and those of a time range the largest one in it.
        let last = published.len() - 1;
        let first = (clock.periods.number(clock.now_ms) + 1).saturating_sub(last as u64 + 1);
        let is_live = clock.periods.is_live() && clock.periods.minutes.is_none();
        let first_covered = clock.first_covered().saturating_sub(first) as usize;
        let earliest_end = if is_live { last } else { first_covered.min(last) };
        let ends = earliest_end..=last;
        let backlog = |(from, to): (usize, usize)| {
            let all: f64 = published[from..=to].iter().sum();
            let missing = all - consumed[from..=to].iter().sum::<u64>() as f64;
            // The surplus over the minimum is greatest for the periods in which the backlog has grown.
            (missing - MISSING_SHARE_MIN * all, from, to)
        };
        let backlogs = ends.flat_map(|to| (0..=to).map(move |from| (from, to))).map(backlog);
        let (missing, from, to) =
            backlogs.max_by(|a, b| a.0.total_cmp(&b.0)).filter(|it| it.0 >= MISSING_MESSAGES_MIN)?;

        let next = clock.periods.number(clock.now_ms) + 1;
        let start_ms = |point: usize| clock.periods.start_ms((next + point as u64).saturating_sub(last as u64 + 1));
        let caught_up = (to + 1..last).find(|later| backlog((from, *later)).0 <= 0.0);
        let (since_ms, to_ms) = (start_ms(from), start_ms(to + 1).min(clock.now_ms));
        let bad = Draw { from_ms: since_ms, to_ms, count: BAD_REQUESTS / 2, is_bad: true, is_substitute: false };
        Some(Suspect {
            service: consumer.name.to_owned(),
            queue: Some(queue.clone()),
            symptom: Symptom::Delay,
            since_ms,
            until_ms: to_ms,
            ended_ms: caught_up.map(|point| start_ms(point + 1)),
            requests: published[from..=to].iter().sum::<f64>() as u64,
            excess: missing,
            verdict: Verdict::Incident,
            draws: vec![bad, before(since_ms)],
            ..Suspect::default()
        })
    }

    /// Returns one suspect for each time in which a route of a service has had a symptom.
    fn marked_requests(&self, service: &Readings<'_>, symptom: Symptom) -> Vec<Suspect> {
        let of_track = |route: &str, track: &Track, reading: &Reading| {
            let marks = reading.marks.iter().filter(|mark| mark.symptom == symptom);
            let mut suspects: Vec<Suspect> = marks.map(|mark| self.suspect(service, route, track, mark)).collect();
            suspects.sort_by(|a, b| b.excess.total_cmp(&a.excess));
            suspects.truncate(MARKS_MAX);
            suspects
        };

        // Each route is slow above a duration of its own, and the usual failures of one may outnumber those of another.
        let mut routes: Vec<Vec<Suspect>> = Vec::new();
        for (track, (name, reading)) in service.service.routes.values().zip(&service.routes) {
            routes.extend(Some(of_track(name, track, reading)).filter(|it| !it.is_empty() && *name != OTHER_ROUTE));
        }
        // All requests together can have the evidence that no single route has.
        let of_all = of_track("", &service.service.requests, &service.requests);
        if routes.iter().flatten().map(|it| it.verdict).max() < of_all.iter().map(|it| it.verdict).max() {
            return of_all;
        }
        routes.sort_by(|a, b| b[0].excess.total_cmp(&a[0].excess));
        routes.into_iter().take(ROUTES_MAX).flatten().collect()
    }

    fn suspect(&self, service: &Readings<'_>, route: &str, track: &Track, mark: &Mark) -> Suspect {
        let Mark { symptom, since_ms, until_ms, slow_above_ms, .. } = *mark;
        let clock = service.clock;
        let from_ms = since_ms.max(clock.covered_from_ms());
        let bad_in = |number| Some((number, track.counts(number)?.bad(slow_above_ms)));
        let periods: Vec<(u64, u64)> = clock.covered(since_ms..until_ms).filter_map(bad_in).collect();

        // The latest traces may lack spans.
        let settled_ms =
            if clock.now_ms >= from_ms + 2 * SETTLED_MS { clock.now_ms - SETTLED_MS } else { clock.now_ms };
        let whole =
            Draw { from_ms, to_ms: until_ms.min(settled_ms), count: BAD_REQUESTS, is_bad: true, is_substitute: false };
        let mut draws = parts(whole, &periods, clock);
        // Requests that succeed meanwhile show which failures of calls are tolerated. Fast ones may be slower too.
        let is_substitute = symptom == Symptom::Delay;
        draws
            .extend([before(since_ms), Draw { count: NORMAL_REQUESTS * 2 / 3, is_bad: false, is_substitute, ..whole }]);

        let seconds = until_ms.saturating_sub(from_ms).max(1000) as f64 / 1e3;
        Suspect {
            service: service.name.to_owned(),
            route: route.to_owned(),
            queue: None,
            callee: None,
            symptom,
            selected: None,
            since_ms,
            until_ms,
            ended_ms: mark.ended_ms(clock),
            slow_above_ms: slow_above_ms.unwrap_or(f64::MAX),
            verdict: self.verdict(service.name, mark),
            requests: mark.bad,
            excess: mark.extra(),
            bad_per_s: mark.bad as f64 / seconds,
            usual_per_s: mark.usual_share * mark.records as f64 / seconds,
            range: clock.covered_from_ms()..clock.now_ms,
            period_ms: clock.periods.length_ms,
            gaps: Vec::new(),
            draws,
        }
    }
}

fn before(since_ms: u64) -> Draw {
    let (from_ms, to_ms) = (since_ms.saturating_sub(NORMAL_BEFORE_MS), since_ms.saturating_sub(SETTLED_MS));
    Draw { from_ms, to_ms, count: NORMAL_REQUESTS, is_bad: false, is_substitute: false }
}

/// Divides a draw among the periods, each given with its number of bad requests.
fn parts(whole: Draw, periods: &[(u64, u64)], clock: Clock) -> Vec<Draw> {
    let periods: Vec<_> = periods.iter().filter(|(number, _)| clock.periods.start_ms(*number) < whole.to_ms).collect();
    let total: u64 = periods.iter().map(|(_, bad)| bad).sum();
    if total <= BAD_REQUESTS as u64 {
        return vec![whole];
    }

    // Each part is drawn from the period that has the request in its middle. The parts of one period divide its time,
    // because a draw finds the newest requests, and another fault may have followed.
    let mut middles = (0..PARTS as u64).map(|part| (2 * part + 1) * total / (2 * PARTS as u64)).peekable();
    let mut passed = 0;
    let of_period = |(number, bad): &(u64, u64)| {
        passed += bad;
        let parts = std::iter::from_fn(|| middles.next_if(|middle| *middle < passed)).count() as u64;
        let from_ms = clock.periods.start_ms(*number).max(whole.from_ms);
        let length_ms = (clock.periods.start_ms(number + 1) - 1).min(whole.to_ms).saturating_sub(from_ms);
        let at = move |part: u64| from_ms + length_ms * part / parts;
        (0..parts).map(move |part| Draw {
            from_ms: at(part),
            to_ms: at(part + 1),
            count: BAD_REQUESTS / PARTS,
            ..whole
        })
    };

    // A short burst leaves most parts empty.
    let substitute = Draw { count: BAD_REQUESTS * 2 / 3, is_substitute: true, ..whole };
    periods.into_iter().flat_map(of_period).chain([substitute]).collect()
}
