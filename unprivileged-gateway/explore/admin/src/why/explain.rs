//! Adds up the facts of all nodes, and writes one line for each step and a conclusion.
//!
//! Several things can be true at once. The conclusion names a fault before a rule, because the operator knows of the
//! rules, and otherwise the earliest step.

use super::question::{Question, Subject};
use crate::summary::{age, counted};
use api::{
    NodeAnswer, Problem, WhyArrival, WhyDestination, WhyFacts, WhyInput, WhyPod, WhyResponse, WhyStep, WhyStored,
};
use model::signal::Signal;
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of lines of one step.
const LINES_MAX: usize = 10;
/// The conclusion says that a sender has sent nothing for this long.
const IDLE_NOTED_MS: u64 = 30_000;

/// The facts of all nodes. Those that belong to one node have its name.
#[derive(Default)]
struct Sum {
    knows_pods: bool,
    pods: BTreeSet<WhyPod>,
    inputs: Vec<(String, WhyInput)>,
    problems: Vec<Problem>,
    arrivals: Vec<(String, WhyArrival)>,
    lacks_arrivals: bool,
    stored: WhyStored,
    destinations: Vec<WhyDestination>,
    /// A node that has not responded, and why.
    absent: Option<(String, String)>,
}

/// The kind of a cause, and its sentence.
type Conclusion = (&'static str, String);

pub(super) fn explain(question: &Question, all: Vec<(String, WhyFacts)>, nodes: Vec<NodeAnswer>) -> WhyResponse {
    let mut sum = Sum::default();
    for (node, facts) in all {
        sum.add(&node, facts);
    }
    sum.destinations = merged(sum.destinations);
    sum.absent = nodes.iter().find_map(|node| Some((node.name.clone(), node.error.clone()?)));

    let (cause, conclusion) = sum.conclusion(question);
    WhyResponse { steps: sum.steps(question), cause: cause.to_owned(), conclusion: format!("{conclusion}."), nodes }
}

/// Returns one row for each destination and signal. Other gateways come first, because the records pass them first.
pub(super) fn merged(rows: Vec<WhyDestination>) -> Vec<WhyDestination> {
    let mut sums = BTreeMap::<(bool, String, String), WhyDestination>::new();
    for row in rows {
        let (name, signal, is_gateway) = (row.name.clone(), row.signal.clone(), row.is_gateway);
        let key = (!is_gateway, name.clone(), signal.clone());
        let sum = sums.entry(key).or_insert(WhyDestination { name, signal, is_gateway, ..WhyDestination::default() });
        for (total, more) in [
            (&mut sum.sent, row.sent),
            (&mut sum.waiting, row.waiting),
            (&mut sum.unselected, row.unselected),
            (&mut sum.sampled, row.sampled),
            (&mut sum.not_taken, row.not_taken),
            (&mut sum.rejected, row.rejected),
        ] {
            *total = total.saturating_add(more);
        }
        add_counts(&mut sum.held_back, &row.held_back);
        add_counts(&mut sum.given_up, &row.given_up);
        for (text, other) in [(&mut sum.error, row.error), (&mut sum.rejection, row.rejection)] {
            if text.is_empty() {
                *text = other;
            }
        }
    }
    sums.into_values().collect()
}

fn add_counts(sums: &mut BTreeMap<String, u64>, more: &BTreeMap<String, u64>) {
    for (name, count) in more {
        let sum = sums.entry(name.clone()).or_default();
        *sum = sum.saturating_add(*count);
    }
}

fn largest(counts: &BTreeMap<String, u64>) -> Option<(&String, &u64)> {
    counts.iter().max_by_key(|(_, count)| **count)
}

fn records(count: u64) -> String {
    counted(count, "record")
}

fn outcomes(to: &WhyDestination) -> Vec<String> {
    let with = |text: &str| if text.is_empty() { String::new() } else { format!(" ({text})") };
    let mut parts = vec![
        (to.sent, "sent".to_owned()),
        (to.waiting, format!("waiting{}", with(&to.error))),
        (to.rejected, format!("rejected{}", with(&to.rejection))),
        (to.unselected, "not selected by its `where`".to_owned()),
        (to.sampled, "left to tail sampling".to_owned()),
        (to.not_taken, "stored while it took no records".to_owned()),
    ];
    parts.extend(to.held_back.iter().map(|(rule, count)| (*count, format!("held back by `{rule}`"))));
    parts.into_iter().filter(|(count, _)| *count > 0).map(|(count, what)| format!("{count} {what}")).collect()
}

impl Sum {
    fn add(&mut self, node: &str, facts: WhyFacts) {
        self.knows_pods |= facts.knows_pods;
        self.pods.extend(facts.pods);
        self.inputs.extend(facts.inputs.into_iter().map(|input| (node.to_owned(), input)));
        self.problems.extend(facts.problems);
        self.arrivals.extend(facts.arrivals.into_iter().map(|arrival| (node.to_owned(), arrival)));
        self.lacks_arrivals |= facts.lacks_arrivals;
        self.stored.received = self.stored.received.saturating_add(facts.stored.received);
        self.stored.relayed = self.stored.relayed.saturating_add(facts.stored.relayed);
        self.stored.is_cut |= facts.stored.is_cut;
        self.destinations.extend(facts.destinations);
    }

    /// An edge and its core both have a record, unless one has deleted it.
    fn stored_records(&self) -> u64 {
        self.stored.received.max(self.stored.relayed)
    }

    fn idle_ms(&self) -> Option<u64> {
        self.arrivals.iter().map(|(_, arrival)| arrival.idle_ms).min()
    }

    /// Samples are not searched for, so only the state of their destinations is known.
    fn has_samples(&self) -> bool {
        self.arrivals.iter().any(|(_, arrival)| arrival.signal == Signal::Metrics.name())
    }

    fn has_only_samples(&self) -> bool {
        self.has_samples() && self.arrivals.iter().all(|(_, arrival)| arrival.signal == Signal::Metrics.name())
    }

    fn dropped(&self) -> BTreeMap<String, u64> {
        let mut dropped = BTreeMap::new();
        for (_, arrival) in &self.arrivals {
            add_counts(&mut dropped, &arrival.dropped);
        }
        dropped
    }

    fn steps(&self, question: &Question) -> Vec<WhyStep> {
        let mut steps = Vec::new();
        let mut add = |step: &str, lines: &mut dyn Iterator<Item = String>| {
            let step = |text| WhyStep { step: step.to_owned(), text };
            steps.extend(lines.take(LINES_MAX).map(step));
            steps.extend(Some(lines.count()).filter(|more| *more > 0).map(|more| step(format!("and {more} more"))));
        };

        let found = |WhyPod { namespace, name, node, phase }: &WhyPod| match node.as_str() {
            "" => format!("{namespace}/{name} is {phase}, and has no node"),
            _ => format!("{namespace}/{name} is {phase}, on {node}"),
        };
        add("found", &mut self.pods.iter().map(found));
        add("read", &mut self.inputs.iter().map(|(node, it)| format!("{} {} (on {node})", it.name, it.state)));
        add("problem", &mut self.problems.iter().map(|it| format!("{} (on {})", it.summary(), it.node)));

        let received = |(node, it): &(String, WhyArrival)| {
            let total = it.dropped.values().copied().fold(it.stored, u64::saturating_add);
            let (signal, source, idle) = (&it.signal, &it.source, age((it.idle_ms / 1_000) as f64));
            format!("{} of {signal} from `{source}` since {node} started, the last {idle} ago", records(total))
        };
        let has_none = self.arrivals.is_empty() && !matches!(question.subject, Subject::Trace(_));
        add("received", &mut self.arrivals.iter().map(received).chain(has_none.then(|| "nothing".to_owned())));
        add("dropped", &mut self.dropped().iter().map(|(rule, count)| format!("{} by `{rule}`", records(*count))));

        if question.subject != Subject::Target && !self.has_only_samples() {
            let bound = if self.stored.is_cut { "at least " } else { "" };
            add("stored", &mut [format!("{bound}{} of this time range", records(self.stored_records()))].into_iter());
        }
        for to in &self.destinations {
            let gets_samples = to.signal == Signal::Metrics.name() && self.has_samples();
            let text = match outcomes(to) {
                parts if !parts.is_empty() => parts.join(", "),
                _ if !gets_samples => continue,
                _ if to.error.is_empty() => "it accepts records".to_owned(),
                _ => format!("it fails: {}", to.error),
            };
            add(&to.name, &mut [format!("{}: {text}", to.signal)].into_iter());
        }
        steps
    }

    fn conclusion(&self, question: &Question) -> Conclusion {
        self.fault_of_source()
            .or_else(|| self.fault_of_destination())
            .or_else(|| self.rule())
            .or_else(|| self.nothing_arrived(question))
            .unwrap_or_else(|| self.delivery())
    }

    fn fault_of_source(&self) -> Option<Conclusion> {
        if let Some(problem) = self.problems.first() {
            let remedy = problem.remedy.trim_end_matches('.');
            return Some((
                "problem",
                format!("On {}, {}. {remedy}", problem.node, problem.summary().trim_end_matches('.')),
            ));
        }
        let (node, WhyInput { name, state, remedy }) = self.inputs.iter().find(|(_, it)| !it.remedy.is_empty())?;
        Some(("not_read", format!("On {node}, {name} {state}; {remedy}")))
    }

    fn fault_of_destination(&self) -> Option<Conclusion> {
        if let Some(WhyDestination { name, rejection, .. }) = self.destinations.iter().find(|to| to.rejected > 0) {
            let remedy = format!("fix that, and run `gateway wal quarantine replay {name} --all-nodes`");
            return Some(("rejected", format!("{name} has rejected records ({rejection}); {remedy}")));
        }
        let gets_samples = |to: &WhyDestination| to.signal == Signal::Metrics.name() && self.has_samples();
        let is_blocked = |to: &&WhyDestination| !to.error.is_empty() && (to.waiting > 0 || gets_samples(to));
        let WhyDestination { name, error, .. } = self.destinations.iter().find(is_blocked)?;
        Some((
            "waiting",
            format!("The records wait for {name}, which fails ({error}); they arrive once it is repaired"),
        ))
    }

    fn rule(&self) -> Option<Conclusion> {
        let dropped = self.dropped();
        let held = self.destinations.iter().filter_map(|to| Some((&to.name, largest(&to.held_back)?)));
        match (largest(&dropped), held.max_by_key(|(_, (_, count))| **count)) {
            (dropped, Some((to, (rule, count)))) if dropped.is_none_or(|(_, dropped)| dropped < count) => {
                let what = format!("The rule `{rule}` has held back {} from {to}", records(*count));
                Some(("held_back", format!("{what}; `gateway release` can send them")))
            }
            (Some((rule, count)), _) => {
                let what = format!("The rule `{rule}` has dropped {} before they were stored", records(*count));
                Some(("dropped", format!("{what}; change it to keep new ones")))
            }
            (None, _) => None,
        }
    }

    fn nothing_arrived(&self, question: &Question) -> Option<Conclusion> {
        let range_ms = telemetry::unix_ms().saturating_sub(question.from_ms);
        let idle_ms = self.idle_ms();
        if self.stored_records() > 0 || idle_ms.is_some_and(|idle_ms| idle_ms <= range_ms) {
            return None;
        }

        let Question { subject, name, .. } = question;
        if let Some((node, why)) = &self.absent {
            return Some(("unknown", format!("Its records may be on {node}, which did not respond: {why}")));
        }
        if self.stored.is_cut || self.lacks_arrivals {
            return Some(("unknown", "No records were found, but not all could be counted; use a later start".into()));
        }
        if let Some(idle_ms) = idle_ms {
            let idle = age((idle_ms / 1_000) as f64);
            let text = format!("Nothing has come from this {} for {idle}; check that it still sends", question.noun());
            return Some(("nothing_received", text));
        }

        Some(match (subject, self.pods.first()) {
            (Subject::Pod, Some(pod)) if pod.phase == "Pending" => {
                ("nothing_received", "The pod has not started; `kubectl describe pod` says why".into())
            }
            (Subject::Pod, Some(pod)) if self.inputs.is_empty() && pod.phase != "deleted" => {
                ("not_read", format!("Nothing reads the logs of pods on {}; run a collector pod there", pod.node))
            }
            (Subject::Pod, Some(_)) => {
                ("nothing_received", "The pod has written and sent nothing; compare with `kubectl logs`".into())
            }
            (Subject::Pod, None) if self.knows_pods => {
                ("not_found", format!("Kubernetes has no pod {name}; check its whole name and its namespace"))
            }
            (Subject::File, _) => {
                ("not_found", format!("No line of {name} was read; check that it grows, and that a pattern matches it"))
            }
            (Subject::Target, _) => {
                ("not_found", format!("No node scrapes {name}; `gateway targets` shows what is found and dropped"))
            }
            (Subject::Trace(_), _) => {
                ("not_found", "No node has this trace; ask about its service, or raise `storage.retain`".into())
            }
            _ => ("not_found", format!("Nothing has come from {name}; check its name, and where it sends to")),
        })
    }

    /// The records have arrived, and no fault or rule has kept them from a destination.
    fn delivery(&self) -> Conclusion {
        let has_signal = |to: &&WhyDestination| self.arrivals.iter().any(|(_, it)| it.signal == to.signal);
        let got = Vec::from_iter(self.destinations.iter().filter(|to| has_signal(to) || !outcomes(to).is_empty()));
        if got.is_empty() {
            return ("no_destination", "No destination takes these records; add one below `send`".into());
        }
        // A core has the last word on what an edge has sent.
        let backends = Vec::from_iter(got.iter().copied().filter(|to| !to.is_gateway));
        let last = if backends.is_empty() { &got } else { &backends };

        if let Some((to, (rule, _))) = got.iter().find_map(|to| Some((&to.name, largest(&to.given_up)?))) {
            let what = format!("Records for {to} were dropped by `{rule}`, and these may be among them");
            return ("given_up", format!("{what}; docs/alerts.md#datadropped explains each rule"));
        }
        if let Some(to) = last.iter().find(|to| to.sampled > 0) {
            let text =
                format!("Tail sampling chooses which spans {} gets; `gateway sampling` shows its decisions", to.name);
            return ("sampled", text);
        }
        let takes_all = |signal: &str| last.iter().any(|to| to.signal == signal && to.unselected == 0);
        if let Some(to) = got.iter().find(|to| to.unselected > 0 && (to.is_gateway || !takes_all(&to.signal))) {
            let of_signal = last.iter().filter(|other| other.signal == to.signal).count();
            let name = if of_signal > 1 && !to.is_gateway { "each destination" } else { &to.name };
            let what = if name == to.name { records(to.unselected) } else { "some or all records".to_owned() };
            return ("unselected", format!("The `where` of {name} excludes {what}; change it to send new ones"));
        }
        if let Some(to) = got.iter().find(|to| to.waiting > 0 && to.waiting >= to.sent) {
            return ("waiting", format!("The records are on their way to {}; ask again in a moment", to.name));
        }

        if self.stored_records() == 0 && !self.has_only_samples() {
            let what = "Records have arrived, but none with a time in this range is on the disk";
            return ("unknown", format!("{what}; use an earlier start, or keep delivered ones with `storage.retain`"));
        }
        let names = BTreeSet::from_iter(last.iter().filter(|to| to.unselected == 0).map(|to| to.name.as_str()));
        let sent = format!("The records were sent to {}", Vec::from_iter(names).join(", "));
        if let Some(idle_ms) = self.idle_ms().filter(|idle_ms| *idle_ms >= IDLE_NOTED_MS && !self.has_only_samples()) {
            let idle = age((idle_ms / 1_000) as f64);
            let remedy =
                "if there should be more, check the sender, and whether `gateway problems` lists it as refused";
            return ("sent", format!("{sent}, but none has come for {idle}; {remedy}"));
        }
        ("sent", format!("{sent}; look for them there with their tenant, labels and own times"))
    }
}
