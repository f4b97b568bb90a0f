//! Makes one list of the problems of several subjects or nodes, and bounds its size.

use super::Kind;
use super::finding::{EXAMPLES_MAX, limit};
use api::{Cost, Coverage, Problem, ProblemList};
use std::collections::BTreeMap;

/// The maximum number of problems of one kind, and in one list.
const OF_KIND_MAX: usize = 20;
const PROBLEMS_MAX: usize = 100;
/// The maximum size of the list in a node's report, as JSON. Earlier versions accept reports of up to 16 KiB.
pub const REPORTED_BYTES_MAX: usize = 10 << 10;

/// What a [`Coverage`] counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Counted {
    Containers,
    Monitors,
    AnnotatedPods,
    Nodes,
}

impl Counted {
    const ALL: [Counted; 4] = [Counted::Containers, Counted::Monitors, Counted::AnnotatedPods, Counted::Nodes];

    /// Returns the name in the API, and the words before and after the figures.
    const fn words(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Counted::Containers => ("containers", "logs of", "container"),
            Counted::Monitors => ("monitors", "targets of", "monitor"),
            Counted::AnnotatedPods => ("annotated_pods", "targets of", "annotated pod"),
            Counted::Nodes => ("nodes", "collector pods on", "node"),
        }
    }

    pub fn coverage(self, tally: Tally, is_shared: bool) -> Coverage {
        let Tally { total, collected, excluded } = tally;
        let (of, lead, noun) = self.words();
        let mut text = format!("{lead} {collected} of {total} {noun}{}", if total == 1 { "" } else { "s" });
        if excluded > 0 {
            text += &format!(" ({excluded} excluded)");
        }
        Coverage { of: of.to_owned(), total, collected, excluded, is_shared, text }
    }
}

/// The figures of a [`Coverage`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub total: u64,
    pub collected: u64,
    pub excluded: u64,
}

impl Tally {
    fn of(coverage: &Coverage) -> Tally {
        Tally { total: coverage.total, collected: coverage.collected, excluded: coverage.excluded }
    }

    fn add(&mut self, other: Tally) {
        self.total = self.total.saturating_add(other.total);
        self.collected = self.collected.saturating_add(other.collected);
        self.excluded = self.excluded.saturating_add(other.excluded);
    }

    fn missing(&self) -> u64 {
        self.total.saturating_sub(self.collected.saturating_add(self.excluded))
    }
}

/// The problems of any number of nodes. Those with the same kind and cause are one entry.
#[derive(Default)]
pub struct Merged {
    entries: BTreeMap<(String, String), Problem>,
    omitted: u64,
    coverage: Vec<Coverage>,
}

impl Merged {
    /// Adds the list of one node.
    pub fn add_list(&mut self, list: ProblemList) {
        for mut problem in list.problems {
            limit(&mut problem);
            self.add_of_node(problem);
        }
        // Nodes mostly omit the same problems, so a sum would be too high.
        self.omitted = self.omitted.max(list.omitted);
        self.coverage.extend(list.coverage);
    }

    /// Adds a subject that the same node has not reported yet.
    pub(super) fn add_subject(&mut self, problem: Problem) {
        let Some(known) = self.entries.get_mut(&key(&problem)) else { return self.insert(problem) };
        known.count = known.count.saturating_add(problem.count);
        add_nodes(known, &problem);
        add_details(known, problem);
    }

    fn add_of_node(&mut self, problem: Problem) {
        let Some(known) = self.entries.get_mut(&key(&problem)) else { return self.insert(problem) };
        // Every member reports the nodes that are gone, so the same ones must not count twice.
        let is_repeated = nodes(&problem).all(|node| nodes(known).any(|other| other == node));
        if is_repeated {
            return;
        }

        // All members have the same destinations and monitors, but each has its own files and targets.
        let shared = subjects(&problem).filter(|subject| subjects(known).any(|other| other == *subject)).count();
        known.count = if shared == subjects(&problem).count() {
            known.count.max(problem.count)
        } else {
            known.count.saturating_add(problem.count.saturating_sub(shared as u64))
        };
        add_nodes(known, &problem);
        add_details(known, problem);
    }

    fn insert(&mut self, problem: Problem) {
        self.entries.insert(key(&problem), problem);
    }

    pub fn into_list(self) -> ProblemList {
        let mut problems: Vec<Problem> = self.entries.into_values().collect();
        problems.sort_by_cached_key(|problem| {
            // A kind of a later version comes last.
            let kind = Kind::from_name(&problem.kind);
            (!problem.is_at_risk, kind.is_none(), kind, problem.since_ms)
        });

        let found = problems.len();
        let mut listed_by_kind: BTreeMap<String, usize> = BTreeMap::new();
        problems.retain(|problem| {
            let listed = listed_by_kind.entry(problem.kind.clone()).or_default();
            *listed += 1;
            *listed <= OF_KIND_MAX
        });
        problems.truncate(PROBLEMS_MAX);

        let omitted = self.omitted.saturating_add((found - problems.len()) as u64);
        ProblemList { problems, omitted, coverage: merged_coverage(&self.coverage) }
    }
}

fn key(problem: &Problem) -> (String, String) {
    (problem.kind.clone(), problem.cause.clone())
}

fn subjects(problem: &Problem) -> impl Iterator<Item = &String> {
    [&problem.subject].into_iter().chain(&problem.examples)
}

fn nodes(problem: &Problem) -> impl Iterator<Item = &String> {
    [&problem.node].into_iter().chain(&problem.other_nodes)
}

fn add_nodes(known: &mut Problem, other: &Problem) {
    let new: Vec<String> = nodes(other).filter(|node| nodes(known).all(|named| named != *node)).cloned().collect();
    if !new.is_empty() {
        let repeated = (nodes(other).count() - new.len()) as u64;
        known.node_count = known.node_count.saturating_add(other.node_count.saturating_sub(repeated));
        known.other_nodes.extend(new);
        known.other_nodes.truncate(EXAMPLES_MAX);
    }
}

fn add_details(known: &mut Problem, other: Problem) {
    for subject in subjects(&other) {
        if known.examples.len() < EXAMPLES_MAX && subjects(known).all(|named| named != subject) {
            known.examples.push(subject.clone());
        }
    }
    known.since_ms = known.since_ms.min(other.since_ms);
    add_cost(&mut known.cost, other.cost);
}

pub(super) fn add_cost(sum: &mut Option<Cost>, more: Option<Cost>) {
    match (sum.as_mut(), more) {
        (Some(sum), Some(more)) if sum.unit == more.unit => sum.amount = sum.amount.saturating_add(more.amount),
        (None, more) => *sum = more,
        (Some(_), _) => {}
    }
}

/// Adds the figures of the nodes. Of the members that count the same objects, the one that misses the most is taken.
fn merged_coverage(all: &[Coverage]) -> Vec<Coverage> {
    let mut merged = Vec::new();
    for counted in Counted::ALL {
        let parts = all.iter().filter(|part| part.of == counted.words().0);
        let (shared, own): (Vec<&Coverage>, Vec<&Coverage>) = parts.partition(|part| part.is_shared);

        let worst = shared.iter().map(|part| Tally::of(part)).max_by_key(|tally| (tally.missing(), tally.total));
        let mut sum = worst.unwrap_or_default();
        for part in &own {
            sum.add(Tally::of(part));
        }
        if sum.total > 0 {
            merged.push(counted.coverage(sum, own.is_empty()));
        }
    }
    merged
}

/// Returns the most urgent part of a list that fits into [`REPORTED_BYTES_MAX`].
pub fn for_report(list: ProblemList) -> ProblemList {
    let ProblemList { problems, omitted, coverage } = list;
    let mut reported = ProblemList { problems: Vec::new(), omitted: u64::MAX, coverage: merged_coverage(&coverage) };
    let mut bytes = json_bytes(serde_json::to_vec(&reported));

    reported.omitted = omitted;
    for mut problem in problems {
        limit(&mut problem);
        // A comma separates it from the next one.
        let needed = json_bytes(serde_json::to_vec(&problem)) + 1;
        if bytes + needed <= REPORTED_BYTES_MAX {
            bytes += needed;
            reported.problems.push(problem);
        } else {
            reported.omitted = reported.omitted.saturating_add(1);
        }
    }
    reported
}

fn json_bytes(json: serde_json::Result<Vec<u8>>) -> usize {
    json.map_or(REPORTED_BYTES_MAX, |json| json.len())
}
