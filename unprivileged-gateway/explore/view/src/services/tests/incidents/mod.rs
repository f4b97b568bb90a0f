//! Scores the lines of incidents on generated systems. `make incidents` prints the score of each kind.
//!
//! A run plays seven normal minutes and then three with one or two faults. It is *right* if each fault is among the
//! first three lines of one of the first incidents, *silent* if there are too few incidents with lines, and otherwise
//! *wrong*. A healthy run is right if it has no incident at all. [`healthy`] has the longer runs without a fault.

mod faults;
mod healthy;
mod player;
mod recomputed;
mod recordings;
mod set_aside;
mod system;

use super::super::causes::{self, Incidents};
use super::super::evidence::Outline;
use super::super::suspects::{Draw, Suspect};
use super::*;
use api::{IncidentLine, LineKind, Symptom};
use fastrand::Rng;
use faults::{Fault, KINDS, Kind};
pub(super) use healthy::false_incident;
use player::{Player, START_MS};
use system::System;

const HEALTHY: &str = "healthy";
const TWO_FAULTS: &str = "two faults";

/// Returns what the search of a draw finds among the stored spans, newest first.
pub(super) fn drawn(spans: &[Outline], suspect: &Suspect, draw: &Draw) -> Vec<Outline> {
    let is_wanted = |span: &&Outline| {
        let is_slow = span.duration() as f64 > suspect.slow_above_ms * 1e6;
        let has_state = match (&suspect.queue, suspect.symptom, draw.is_bad) {
            (Some(_), ..) => span.is_consumer,
            (None, Symptom::Errors, is_bad) => span.has_failed == is_bad,
            (None, Symptom::Delay, true) => is_slow,
            (None, Symptom::Delay, false) => !is_slow && !span.has_failed,
        };
        let has_route = span.route.as_ref().is_some_and(|route| suspect.route.is_empty() || *route == suspect.route);
        has_state
            && has_route
            && span.service == suspect.service
            && (draw.from_ms..=draw.to_ms).contains(&(span.end / 1_000_000))
    };
    let mut found: Vec<&Outline> = spans.iter().filter(is_wanted).collect();
    found.sort_by_key(|span| std::cmp::Reverse(span.end));
    found.into_iter().take(draw.count).cloned().collect()
}

/// Finds the incidents as the gateway does.
pub(super) fn incidents(services: &mut Services, spans: &[Outline], now_ms: u64, lacks_spans: bool) -> Incidents {
    let snapshot = services.snapshot(now_ms);
    let mut evidence = evidence(&snapshot, spans);
    evidence.lacks_spans = lacks_spans;
    causes::find(&snapshot, &evidence)
}

pub(super) fn evidence(snapshot: &Snapshot<'_>, spans: &[Outline]) -> Evidence {
    let mut evidence = Evidence::default();
    for suspect in snapshot.suspects() {
        let found: Vec<_> = suspect.draws.iter().map(|draw| drawn(spans, &suspect, draw)).collect();
        evidence.add_outlines(suspect, found.into_iter());
    }

    let wanted: std::collections::HashSet<String> =
        evidence.wanted_traces().into_iter().flat_map(|it| it.ids).collect();
    for span in spans.iter().filter(|span| wanted.contains(&span.trace_id)) {
        std::sync::Arc::make_mut(&mut evidence.traces).entry(span.trace_id.clone()).or_default().push(span.clone());
    }
    evidence
}

/// Whether a line measures a node itself or the calls to it. The time of its own calls does not count for it.
fn is_about(line: &IncidentLine, node: &str) -> bool {
    match &line.callee {
        Some(callee) if line.kind != LineKind::CallCount => callee.name == node,
        _ => line.service == node,
    }
}

/// Whether a line counts the calls that a fault keeps from arriving. No span shows on which side they are lost.
fn shows_lost_calls(line: &IncidentLine, fault: &Fault) -> bool {
    let name = |index: usize| player::node_of(system::Target::Service(index, 0));
    fault.effects.iter().filter(|(_, effect)| effect.is_down).any(|(site, _)| {
        let (caller, callee) = match site {
            faults::Site::Step(edge) => (edge.caller, player::node_of(edge.target)),
            faults::Site::Between(caller, callee) => (*caller, name(*callee)),
            _ => return false,
        };
        line.kind == LineKind::FailedCalls && line.service == name(caller).name && line.callee == Some(callee)
    })
}

#[derive(Clone, Copy, Debug, Default)]
struct Score {
    right: u64,
    silent: u64,
    wrong: u64,
}

impl Score {
    fn runs(self) -> u64 {
        self.right + self.silent + self.wrong
    }

    fn plus(self, other: Score) -> Score {
        Score { right: self.right + other.right, silent: self.silent + other.silent, wrong: self.wrong + other.wrong }
    }
}

/// Generates systems until one has room for a fault of each kind. The second is omitted if both have the same origin.
fn planted(rng: &mut Rng, kinds: &[Kind]) -> (System, Vec<Fault>) {
    loop {
        let system = System::new(rng);
        if let Some(mut faults) = kinds.iter().map(|(_, plant)| plant(rng, &system)).collect::<Option<Vec<Fault>>>() {
            faults.dedup_by(|a, b| a.origin == b.origin);
            return (system, faults);
        }
    }
}

fn run(seed: u64, kinds: &[Kind], is_uneven: bool) -> Score {
    let mut rng = Rng::with_seed(seed);
    let (mut system, faults) = planted(&mut rng, kinds);
    if is_uneven {
        system.make_uneven(&mut rng);
    }
    let onset_ms = START_MS + 7 * MINUTE_MS + rng.u64(..MINUTE_MS);
    let now_ms = onset_ms + 3 * MINUTE_MS;
    let mut player = Player::play(&system, &faults, onset_ms, now_ms, rng);
    let Incidents { causes, unexplained, .. } =
        incidents(&mut player.services, &player.stored, now_ms, false).at_entries();

    let listed = || causes.iter().take(faults.len()).flat_map(|cause| cause.lines.iter().take(3));
    let is_found = |fault: &Fault| match &fault.origin {
        _ if listed().any(|line| shows_lost_calls(line, fault)) => true,
        Some(origin) => listed().any(|line| is_about(line, &origin.name)),
        None => listed().any(|line| line.kind == LineKind::TimeBetween),
    };
    let is_right =
        if faults.is_empty() { causes.is_empty() && unexplained.is_empty() } else { faults.iter().all(is_found) };
    let is_wrong = !is_right && causes.len() >= faults.len();

    if !is_right && std::env::var_os("BULKHEAD_VERBOSE").is_some() {
        let names: Vec<_> = kinds.iter().map(|(name, _)| name).collect();
        let origins: Vec<_> = faults.iter().map(|fault| fault.origin.as_ref().map(|node| &node.name)).collect();
        let said: Vec<_> = causes.iter().chain(&unexplained).map(|it| (&it.text, &it.differences)).collect();
        let verdict = if is_wrong { "wrong" } else { "silent" };
        println!("{verdict} {seed}: {names:?} in {origins:?}, sampling {:?}: {said:?}", system.sampling);
    }
    Score { right: is_right.into(), silent: (!is_right && !is_wrong).into(), wrong: is_wrong.into() }
}

fn in_parallel<T: Send>(seeds: Range<u64>, run: impl Fn(u64) -> T + Sync) -> Vec<T> {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let part = &|first| seeds.clone().skip(first).step_by(threads).map(&run).collect::<Vec<_>>();
    std::thread::scope(|scope| {
        let parts: Vec<_> = (0..threads).map(|first| scope.spawn(move || part(first))).collect();
        parts.into_iter().flat_map(|part| part.join().unwrap()).collect()
    })
}

/// Returns the seeds of `BULKHEAD_SEEDS`, or else the usual ones.
fn seeds_or(usual: Range<u64>) -> Range<u64> {
    let Ok(seeds) = std::env::var("BULKHEAD_SEEDS") else { return usual };
    let (from, to) = seeds.split_once("..").expect("BULKHEAD_SEEDS should be FROM..TO");
    from.parse().unwrap()..to.parse().unwrap()
}

/// Of every six seeds, one is healthy and one has two faults.
fn scores(seeds: Range<u64>, kinds: &[Kind], is_uneven: bool) -> BTreeMap<&'static str, Score> {
    let scored = |seed: u64| {
        let mut rng = Rng::with_seed(!seed);
        let chosen = [(); 2].map(|()| kinds[rng.usize(..kinds.len())]);
        let (name, count) = match seed % 6 {
            0 => (HEALTHY, 0),
            1 => (TWO_FAULTS, 2),
            _ => (chosen[0].0, 1),
        };
        (name, run(seed, &chosen[..count], is_uneven))
    };

    let mut scores: BTreeMap<&str, Score> = BTreeMap::new();
    for (name, score) in in_parallel(seeds, scored) {
        let sum = scores.entry(name).or_default();
        *sum = sum.plus(score);
    }
    scores
}

/// Prints the scores, and returns that of the healthy runs and the sum of the others.
fn report(mut scores: BTreeMap<&str, Score>) -> (Score, Score) {
    let print = |name: &str, score: Score| println!("{:6} {:6} {:6}  {name}", score.right, score.silent, score.wrong);
    let healthy = scores.remove(HEALTHY).unwrap_or_default();
    let all = scores.values().copied().fold(Score::default(), Score::plus);

    println!(" RIGHT SILENT  WRONG  KIND");
    for (name, score) in scores.into_iter().chain([("all incidents", all), (HEALTHY, healthy)]) {
        print(name, score);
    }
    (healthy, all)
}

fn assert_good((healthy, all): (Score, Score)) {
    assert!(all.right * 100 >= 90 * all.runs(), "{all:?}");
    assert_eq!(healthy.wrong, 0, "incidents in healthy runs");
}

#[test]
#[ignore = "slow"]
fn most_generated_incidents_are_among_the_first_lines() {
    assert_good(report(scores(0..12, &KINDS, false)));
}

#[test]
#[ignore = "takes minutes; run `make incidents`"]
fn a_thousand_incidents() {
    assert_good(report(scores(seeds_or(0..1_200), &KINDS, false)));
}

#[test]
#[ignore = "takes a minute; run `make incidents`"]
fn incidents_among_slow_tails_and_bursts() {
    let (_, all) = report(scores(seeds_or(3_000..3_300), &KINDS, true));
    assert!(all.right * 100 >= 80 * all.runs(), "{all:?}");
}

/// In two of these kinds calls never arrive, and the line that counts those calls is taken as right, although it does
/// not show which side is at fault. docs/guides/services.md has the score of these further kinds.
#[test]
#[ignore = "takes a minute; run `make incidents`"]
fn the_kinds_that_were_set_aside() {
    let (healthy, all) = report(scores(2_000..2_300, &set_aside::SET_ASIDE, false));
    assert!(healthy.wrong == 0 && 2 * all.right > all.runs() && 10 * all.wrong < all.runs(), "{all:?}");
}
