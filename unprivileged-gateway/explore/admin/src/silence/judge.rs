//! Keeps the past of each subject, and makes findings of those that have declined without a known reason.

use crate::summary::age;
use api::Activity;
use std::collections::{BTreeMap, HashMap, HashSet};
use telemetry::problems::steady::{Decline, Past, SAMPLE_INTERVAL};
use telemetry::problems::{Finding, Kind, LOSS_LIFETIME};

/// After a longer pause between two samples, as on a machine that has slept, nothing is known about the time between.
const PAUSE_MAX_S: u64 = 3 * SAMPLE_INTERVAL.as_secs();
/// A sender that had records this shortly before a decline explains it by going away.
const LAST_WORDS_S: u64 = 180;
/// Without Kubernetes, nothing tells that a service was stopped on purpose.
const SERVICE_LIFETIME_S: u64 = 3_600;

/// The section, the signal, the namespace and the service.
type Key = [String; 4];

#[derive(Default)]
pub(super) struct Judge {
    last_s: Option<u64>,
    /// The last total of each subject, by node.
    totals: HashMap<String, HashMap<Key, u64>>,
    pasts: BTreeMap<Key, Past>,
    pub(super) findings: Vec<Finding>,
}

impl Judge {
    /// `nodes` has the totals of all nodes among which the senders are spread.
    pub(super) fn add(&mut self, nodes: Vec<(String, Vec<Activity>)>, now_s: u64, unix_ms: u64) {
        let is_first = self.last_s.is_none_or(|last_s| now_s - last_s > PAUSE_MAX_S);
        self.last_s = Some(now_s);
        let sums = self.sum(nodes);
        if is_first {
            for past in self.pasts.values_mut() {
                past.excuse();
            }
        }
        self.pasts.retain(|key, _| sums.contains_key(key));

        self.findings.clear();
        let mut silent_sources = HashSet::new();
        // A source comes before its services.
        for (key, sum) in &sums {
            let past = self.pasts.entry(key.clone()).or_insert_with(|| Past::new(sum.unused_for_s));
            past.add(now_s, if is_first { 0 } else { sum.records });
            let Some(decline) = past.decline(now_s) else { continue };

            let lasted_s = now_s - decline.since_s;
            if is_explained(sum, decline, lasted_s) {
                past.excuse();
            } else if sum.service.is_empty() || !silent_sources.contains(&key[..2]) {
                silent_sources.extend(sum.service.is_empty().then_some(&key[..2]));
                self.findings.push(finding(sum, decline, lasted_s).since(unix_ms.saturating_sub(lasted_s * 1_000)));
            }
        }
    }

    /// Returns each subject with the records that all nodes have had since the last call.
    fn sum(&mut self, nodes: Vec<(String, Vec<Activity>)>) -> BTreeMap<Key, Activity> {
        let earlier = std::mem::take(&mut self.totals);
        let mut sums = BTreeMap::<Key, Activity>::new();
        for (node, subjects) in nodes {
            let (before, totals) = (earlier.get(&node), self.totals.entry(node).or_default());
            for part in subjects {
                let key = [&part.section, &part.signal, &part.namespace, &part.service].map(String::clone);
                // The totals of a node begin again at its restart.
                let before = before.and_then(|totals| totals.get(&key)).copied().filter(|it| *it <= part.records);
                totals.insert(key.clone(), part.records);

                let sum = sums.entry(key).or_insert_with(|| Activity { records: 0, ..part.clone() });
                sum.records = sum.records.saturating_add(part.records - before.unwrap_or(0));
                sum.unused_for_s = sum.unused_for_s.min(part.unused_for_s);
                sum.gone_pod_idle_s = sum.gone_pod_idle_s.into_iter().chain(part.gone_pod_idle_s).min();
                sum.gone_workload_idle_s = sum.gone_workload_idle_s.into_iter().chain(part.gone_workload_idle_s).min();
            }
        }
        sums
    }
}

/// Whether a decline has a known reason, or has been listed for long enough.
fn is_explained(subject: &Activity, decline: Decline, lasted_s: u64) -> bool {
    let is_recent = |idle_s: Option<u64>| idle_s.is_some_and(|idle_s| idle_s <= lasted_s + LAST_WORDS_S);
    let is_of_machine = !subject.service.is_empty() && subject.namespace.is_empty();
    let lifetime_s = if is_of_machine { SERVICE_LIFETIME_S } else { LOSS_LIFETIME.as_secs() };
    // Fewer pods explain fewer records, but not that there are none.
    is_recent(subject.gone_workload_idle_s)
        || decline.now_per_minute > 0.0 && is_recent(subject.gone_pod_idle_s)
        || lasted_s >= lifetime_s
}

fn finding(
    Activity { signal, section, namespace, service, .. }: &Activity,
    decline: Decline,
    lasted_s: u64,
) -> Finding {
    let subject = match (service.as_str(), namespace.as_str()) {
        ("", _) => format!("the {signal} of {section}"),
        (_, "") => format!("the {signal} of the service {service}"),
        _ => format!("the {signal} of the service {service} in {namespace}"),
    };
    let usual = decline.usual_per_minute.ceil();
    let text = match decline.now_per_minute.ceil() {
        0.0 => format!("none have arrived for {}, after a steady {usual} a minute", age(lasted_s as f64)),
        now => format!("only {now} arrive in a minute, after a steady {usual}"),
    };
    let remedy = if super::is_listener(section) {
        "Check that the senders run, and that their endpoint, its Service and the network still lead here."
    } else {
        "Check that the programs run, and still write their logs to the same place."
    };
    let cause = format!("{section} has {}", if decline.now_per_minute > 0.0 { "few" } else { "none" });
    Finding::new(Kind::SourceSilent, subject, text, remedy).caused_by(cause)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two members take turns in getting the records of `cart`, until 300 s. Returns the subjects listed at 350 s.
    fn listed(later_records: u64, change: impl Fn(&mut Activity, u64)) -> Vec<String> {
        let (mut judge, mut totals) = (Judge::default(), [0, 0]);
        for now_s in (10..=350).step_by(10) {
            totals[now_s as usize / 90 % 2] += if now_s <= 300 { 1_000 } else { later_records };
            let subjects = |records| {
                let subject = |service: &str| {
                    let (signal, section) = ("logs".into(), "receive.otlp".into());
                    let mut it = Activity { signal, section, service: service.into(), records, ..Activity::default() };
                    change(&mut it, now_s);
                    it
                };
                vec![subject(""), subject("cart")]
            };
            judge.add(vec![("a".into(), subjects(totals[0])), ("b".into(), subjects(totals[1]))], now_s, 0);
            assert!(now_s > 330 || judge.findings.is_empty(), "at {now_s} s: {:?}", judge.findings);
        }
        judge.findings.into_iter().map(|finding| finding.problem.subject).collect()
    }

    #[test]
    fn the_members_count_together_and_a_silent_source_stands_for_its_services() {
        assert_eq!(listed(0, |_, _| {}), ["the logs of receive.otlp"]);
        let with_others =
            |it: &mut Activity, now_s: u64| it.records += if it.service.is_empty() { now_s * 500 } else { 0 };
        assert_eq!(listed(0, with_others), ["the logs of the service cart"]);
    }

    #[test]
    fn scaling_down_is_no_problem_but_new_pods_that_send_nothing_are() {
        let pod_gone = |it: &mut Activity, now_s: u64| it.gone_pod_idle_s = now_s.checked_sub(300);
        let workload_gone = |it: &mut Activity, now_s: u64| it.gone_workload_idle_s = now_s.checked_sub(300);
        assert_eq!([listed(10, pod_gone), listed(0, workload_gone)].concat(), [""; 0]);
        assert_eq!([listed(10, |_, _| {}), listed(0, pod_gone)].concat(), ["the logs of receive.otlp"; 2]);
    }
}
