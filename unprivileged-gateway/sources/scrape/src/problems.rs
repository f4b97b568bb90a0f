//! Reports the jobs and targets that are not scraped, and compares monitors and annotated pods with the targets.

use crate::{ActiveTarget, LastScrape, Targets};
use discovery::{Job, Target};
use metrics::relabel::{Action, Rules};
use model::labels::Labels;
use pods::PodIndex;
use std::collections::HashMap;
use std::time::Duration;
use telemetry::problems::{Counted, EVENT_LIFETIME, Finding, Kind, Observations, Tally};

/// The objects of one installation are not created at the same moment.
const NEW_OBJECT: Duration = Duration::from_secs(20);
/// A target that restarts is back within this time.
const RESTART: Duration = Duration::from_secs(15);
/// A pod that starts or terminates is a target although it does not listen.
const POD_TRANSITION: Duration = Duration::from_secs(30);

/// The prefixes of the jobs of the Prometheus operator's objects, and of the jobs that do not come from Kubernetes.
const MONITORS: [&str; 4] = ["serviceMonitor/", "podMonitor/", "probe/", "scrapeConfig/"];
const LISTED: [&str; 3] = ["static/", "files/", "http/"];

impl Targets {
    /// `is_node_agent` says that this gateway discovers only the pods of its own node, or scrapes only those.
    pub fn observe(&self, is_node_agent: bool, pods: &PodIndex, observed: &mut Observations) {
        let mut monitors = Tally::default();
        for job in self.jobs().values() {
            observe_job(job, observed);
            if has_prefix(&job.id, &MONITORS) {
                count_monitor(job, &mut monitors);
            }
            if let Some(tally) = job.annotated_pods {
                observed.coverage.push(Counted::AnnotatedPods.coverage(tally, !is_node_agent));
            }
        }
        observed.coverage.push(Counted::Monitors.coverage(monitors, true));

        for active in self.watched() {
            observe_target(&active, &active.last(), pods, observed);
        }
    }
}

fn has_prefix(id: &str, prefixes: &[&str]) -> bool {
    prefixes.iter().any(|prefix| id.starts_with(prefix))
}

fn observe_job(job: &Job, observed: &mut Observations) {
    if let Some(why) = &job.problem {
        let extent = if job.targets.is_empty() { "it is not scraped" } else { "some of its targets may be missing" };
        let remedy = "Correct the job, or give the gateway access to what it names.";
        let finding = Finding::new(Kind::JobUnusable, &job.id, format!("{extent}: {why}"), remedy);
        observed.add(finding.caused_by(why).after(NEW_OBJECT));
    }
    if let Some(why) = job.empty_reason.as_ref().filter(|_| job.is_mismatched) {
        let remedy = "Correct its selector or its port, or delete it.";
        let finding = Finding::new(Kind::JobWithoutTargets, &job.id, format!("it has no targets: {why}"), remedy);
        observed.add(finding.after(NEW_OBJECT));
    }

    if let Some([first, second]) = merged_targets(job) {
        let [first, second] = [first, second].map(name);
        let text = format!("no label tells {first} and {second} apart, so their samples are mixed in the same series");
        let remedy = "Change the job's relabelling so that it keeps `instance` or `pod`.";
        observed.add(
            Finding::new(Kind::MetricsIncomplete, &job.id, text, remedy)
                .caused_by(format!("{} merges", job.id))
                .after(NEW_OBJECT),
        );
    }

    // The notices of other jobs are about settings, and do not cost a target.
    let is_of_annotations = job.annotated_pods.is_some() || job.id.starts_with("profiles/");
    if let Some(notice) = job.notice.as_ref().filter(|_| is_of_annotations) {
        observed.add(Finding::new(Kind::AnnotationIgnored, &job.id, notice, "Correct the pod's annotations."));
    }
}

/// Returns two targets whose series get the same labels. With `honor_labels`, the responses may tell them apart.
fn merged_targets(job: &Job) -> Option<[&Target; 2]> {
    if job.settings.honor_labels || job.id.starts_with("profiles/") {
        return None;
    }
    let rules = &job.settings.metric_relabel;
    let mut is_kept = HashMap::new();
    let mut by_labels: HashMap<u64, &Target> = HashMap::new();
    for target in &job.targets {
        for (name, _) in target.labels.iter() {
            is_kept.entry(name).or_insert_with(|| keeps_label(rules, name));
        }
        // A rule may copy a label before another removes it, so the comparison needs all rules.
        if let Some(other) = by_labels.insert(target.labels.hash_of(|name| is_kept[name]), target)
            && other.address != target.address
            && relabelled(rules, other) == relabelled(rules, target)
        {
            return Some([other, target]);
        }
    }
    None
}

fn keeps_label(rules: &Rules, name: &str) -> bool {
    rules.actions().enumerate().all(|(at, action)| match action {
        Action::LabelDrop => !rules.matches_name(at, name),
        Action::LabelKeep => rules.matches_name(at, name),
        _ => true,
    })
}

/// Returns the labels that the rules leave to a series without labels of its own, if none drops it.
fn relabelled(rules: &Rules, target: &Target) -> Labels {
    let mut labels = target.labels.edit();
    for at in 0..rules.len() {
        rules.apply_one(at, &mut labels);
    }
    labels.finish()
}

/// Each endpoint of a monitor counts. One whose service has no pods has nothing to collect, and does not count.
fn count_monitor(job: &Job, tally: &mut Tally) {
    if job.problem.is_some() || job.is_mismatched {
        tally.total += 1;
    } else if !job.targets.is_empty() {
        tally.total += 1;
        tally.collected += 1;
    } else if job.dropped_total > 0 {
        tally.total += 1;
        tally.excluded += 1;
    }
}

fn observe_target(active: &ActiveTarget, last: &LastScrape, pods: &PodIndex, observed: &mut Observations) {
    let job = &active.job;
    if let Some(why) = &last.skipped {
        let remedy = "Give the gateway more CPU time, memory or WAL space, or scrape less often.";
        let finding = Finding::new(Kind::ScrapesMissed, name(&active.target), format!("it is skipped: {why}"), remedy);
        // A single scrape that was missed is replaced by the next one.
        observed.add(finding.caused_by(why).after(active.target.interval + RESTART));
        return;
    }

    if let (None, Some(since_ms)) = (&last.error, last.samples.small_since_ms) {
        let text = format!("its samples have fallen from {} or more to {}", last.samples.fewest, last.samples.scraped);
        let remedy = "Check its exporter, and what that reads.";
        let finding = Finding::new(Kind::SourceSilent, name(&active.target), text, remedy).caused_by(job);
        observed.add(finding.since(since_ms.max(0).cast_unsigned()).after(active.target.interval + RESTART));
    }

    let (Some(error), Some(down_since_ms)) = (&last.error, last.down_since_ms) else { return };
    let is_listed = has_prefix(job, &LISTED);
    if !is_listed && is_pending(&active.target, pods) {
        return;
    }

    // The result of one scrape is shown for a whole interval, in which a new pod has become ready.
    let delay = if is_listed { RESTART } else { POD_TRANSITION.max(active.target.interval + active.target.timeout) };
    let remedy = "Repair the target or its job. `gateway targets` lists each target with its error.";
    let finding = Finding::new(Kind::TargetDown, name(&active.target), format!("the job {job} fails: {error}"), remedy);
    observed.add(finding.caused_by(job).since(down_since_ms.max(0).cast_unsigned()).after(delay));
}

/// Whether the target's pod still pulls images or runs init containers, and so has nothing to collect.
fn is_pending(target: &Target, pods: &PodIndex) -> bool {
    let labels = target.discovered.labels();
    let pod = pods.by_name(labels.get("__meta_kubernetes_namespace"), labels.get("__meta_kubernetes_pod_name"));
    pod.is_some_and(|pod| pod.phase == "Pending")
}

fn name(target: &Target) -> String {
    let url = target.masked_url();
    match target.labels.get("pod") {
        "" => url,
        pod => format!("{}/{pod} at {url}", target.labels.get("namespace")),
    }
}

/// Lists a scrape of which a limit or a wrong clock has cost some samples.
pub(super) fn note_incomplete(telemetry: &telemetry::Telemetry, active: &ActiveTarget, text: &str) {
    let remedy = "Change the target, or the setting that the error names.";
    let finding = Finding::new(Kind::MetricsIncomplete, name(&active.target), text, remedy).caused_by(&active.job);
    telemetry.problems().note(finding, EVENT_LIFETIME.max(2 * active.target.interval));
}
