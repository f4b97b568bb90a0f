//! Sums the records of this node's senders by source and by service, and follows whether their pods still exist.
//!
//! A *subject* is a source, or one service of a listener. A *workload* is the pods that replace one another, such as
//! those of a Deployment. The pods of Jobs are expected to stop, so their records are not counted.

use crate::reloads::ConfigStatus;
use api::Activity;
use model::signal::Signal;
use pods::PodIndex;
use pods::object::Pod;
use std::collections::{HashMap, HashSet};
use telemetry::senders::{Sender, Senders};
use xxhash_rust::xxh3::xxh3_64;

/// Beyond this number, the services that have been idle for a day are forgotten, and new ones are not followed.
const SUBJECTS_MAX: usize = 2_000;
const IDLE_S: u64 = 24 * 3_600;

#[derive(Clone, PartialEq, Eq, Hash)]
struct Key {
    signal: Signal,
    section: String,
    namespace: String,
    service: String,
}

#[derive(Default)]
struct Subject {
    records: u64,
    first_s: u64,
    last_s: u64,
    unused_for_s: u64,
    /// When each running pod and each workload last had records, by the hash of its name.
    pods: HashMap<u64, u64>,
    workloads: HashMap<u64, u64>,
    /// The latest of those times among the ones that are gone.
    gone_pod_s: Option<u64>,
    gone_workload_s: Option<u64>,
    was_configured: bool,
}

/// All times are the seconds since the start.
#[derive(Default)]
pub(super) struct Subjects(HashMap<Key, Subject>);

/// A pod that runs, with the hashes of its name and of its workload.
#[derive(Clone, Copy)]
struct Running {
    pod: u64,
    workload: u64,
    is_of_job: bool,
    age_s: u64,
}

fn hash_of(names: &[&str]) -> u64 {
    xxh3_64(names.join("/").as_bytes())
}

impl Running {
    fn of(pod: &Pod, unix_s: i64) -> Running {
        let (namespace, name) = (&*pod.meta.key.namespace, &*pod.meta.key.name);
        let (kind, owner) = pod.controller.as_ref().map_or(("Pod", name), |(kind, owner)| (kind, owner));
        let started = pod.started.as_ref().and_then(|text| text.parse::<jiff::Timestamp>().ok());
        Running {
            pod: hash_of(&[namespace, name]),
            workload: hash_of(&[namespace, kind, store::enrich::deployment(pod).unwrap_or(owner)]),
            is_of_job: kind == "Job",
            age_s: started.map_or(u64::MAX, |at| (unix_s - at.as_second()).max(0).cast_unsigned()),
        }
    }
}

/// Returns the key in the configuration of a source that is watched. Each target is watched by its scrape.
fn section_of(source: &str) -> Option<String> {
    Some(match source.split_once('/').unwrap_or((source, "")) {
        (listener @ ("otlp" | "remote_write" | "loki"), "") => format!("receive.{listener}"),
        (own @ ("pods" | "journal"), "") => format!("logs.{own}"),
        (_, "") => return None,
        ("files", name) => format!("logs.files.{name}"),
        ("journal", name) => format!("logs.journals.{name}"),
        (kind, name) => format!("receive.{kind}.{name}"),
    })
}

impl Subjects {
    /// Adds the records since the last call, and returns the totals.
    pub(super) fn update(
        &mut self,
        senders: &Senders,
        pods: &PodIndex,
        config: &ConfigStatus,
        now_s: u64,
    ) -> Vec<Activity> {
        let unix_s = (telemetry::unix_ms() / 1_000).cast_signed();
        let all = pods.all();
        let alive = all.iter().filter(|(pod, is_deleted)| !is_deleted && pod.phase == "Running");
        let running = alive.map(|(pod, _)| Running::of(pod, unix_s));
        let running: HashMap<u64, Running> = running.map(|it| (it.pod, it)).collect();

        if self.0.len() >= SUBJECTS_MAX {
            self.0.retain(|_, subject| now_s - subject.last_s < IDLE_S);
        }
        senders.take_new(|counts, records| {
            let sender = counts.sender();
            let pod = running.get(&hash_of(&[sender.namespace, sender.pod])).copied();
            // Such a pod has ended or has yet to start, or else nothing tells whether it still exists.
            let is_unknown_pod = pod.is_none() && !sender.pod.is_empty();
            if pod.is_some_and(|pod| pod.is_of_job) || is_unknown_pod && (pods.has_source() || sender.source == "pods")
            {
                return;
            }
            // Only the names of stored records have passed the stages that hide secrets.
            let has_service = !sender.service.is_empty() && counts.stored > 0;
            // A namespace means that Kubernetes tells when the service is stopped on purpose.
            let sender = Sender { namespace: if pod.is_some() { sender.namespace } else { "" }, ..sender };
            self.add(counts.signal, sender, pod, has_service, records, now_s);
        });

        let workloads: HashSet<u64> = running.values().map(|it| it.workload).collect();
        let mut is_configured: HashMap<&str, bool> = HashMap::new();
        let mut totals = Vec::new();
        for (key, subject) in &mut self.0 {
            let has_section = *is_configured.entry(&key.section).or_insert_with(|| config.has_section(&key.section));
            subject.note_gone(&running, &workloads, has_section);
            totals.push(subject.shown(key, now_s));
        }
        totals
    }

    fn add(
        &mut self,
        signal: Signal,
        sender: Sender<'_>,
        pod: Option<Running>,
        has_service: bool,
        records: u64,
        now_s: u64,
    ) {
        let Some(section) = section_of(sender.source) else { return };
        // A pod that logs less is no fault, but a service that stops sending may be one.
        let is_listener = super::is_listener(&section);
        let whole = Key { signal, section, namespace: String::new(), service: String::new() };
        let of_service = Key { namespace: sender.namespace.into(), service: sender.service.into(), ..whole.clone() };

        let source = self.0.entry(whole).or_insert_with(|| Subject {
            first_s: now_s,
            unused_for_s: now_s,
            ..Subject::default()
        });
        source.add(pod, records, now_s);
        // A pod cannot have sent before it started, or before its listener was in use.
        let unused_for_s = pod.map_or(now_s, |pod| pod.age_s.min(now_s - source.first_s));
        if is_listener && has_service && (self.0.len() < SUBJECTS_MAX || self.0.contains_key(&of_service)) {
            let service = self.0.entry(of_service).or_insert_with(|| Subject { unused_for_s, ..Subject::default() });
            service.add(pod, records, now_s);
        }
    }

    pub(super) fn forget_services(&mut self) {
        self.0.retain(|key, _| key.service.is_empty());
    }
}

impl Subject {
    fn add(&mut self, pod: Option<Running>, records: u64, now_s: u64) {
        self.records += records;
        self.last_s = now_s;
        if let Some(Running { pod, workload, .. }) = pod {
            self.pods.insert(pod, now_s);
            self.workloads.insert(workload, now_s);
        }
    }

    fn note_gone(&mut self, pods: &HashMap<u64, Running>, workloads: &HashSet<u64>, is_configured: bool) {
        let gone_pods = self.pods.extract_if(|pod, _| !pods.contains_key(pod));
        self.gone_pod_s = self.gone_pod_s.max(gone_pods.map(|(_, last_s)| last_s).max());
        let gone_workloads = self.workloads.extract_if(|workload, _| !workloads.contains(workload));
        self.gone_workload_s = self.gone_workload_s.max(gone_workloads.map(|(_, last_s)| last_s).max());

        // A set of files needs no section, so only a removal counts.
        if std::mem::replace(&mut self.was_configured, is_configured) && !is_configured {
            self.gone_workload_s = Some(self.last_s);
        }
    }

    fn shown(&self, Key { signal, section, namespace, service }: &Key, now_s: u64) -> Activity {
        Activity {
            signal: signal.to_string(),
            section: section.clone(),
            namespace: namespace.clone(),
            service: service.clone(),
            records: self.records,
            unused_for_s: self.unused_for_s,
            gone_pod_idle_s: self.gone_pod_s.map(|at| now_s - at),
            gone_workload_idle_s: self.gone_workload_s.map(|at| now_s - at),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    fn pod(name: &str, kind: &str, owner: &str) -> Arc<Pod> {
        let mut pod = Pod { phase: "Running".into(), controller: Some((kind.into(), owner.into())), ..Pod::default() };
        (pod.meta.uid, pod.meta.key.namespace, pod.meta.key.name) = (name.into(), "shop".into(), name.into());
        pod.meta.labels.insert("pod-template-hash".into(), owner.rsplit('-').next().unwrap().into());
        Arc::new(pod)
    }

    #[test]
    fn a_service_is_followed_outside_kubernetes_although_it_names_a_pod() {
        let senders = Senders::default();
        let sender = Sender { source: "otlp", namespace: "shop", pod: "cart-1", service: "cart", place: "" };
        senders.add_stored(Signal::Logs, sender, 5, 1);
        let all = Subjects::default().update(&senders, &PodIndex::default(), &ConfigStatus::default(), 10);
        assert!(all.iter().any(|it| it.service == "cart" && it.namespace.is_empty() && it.records == 5), "{all:?}");
    }

    #[test]
    fn a_roll_out_keeps_the_workload_and_a_job_is_not_counted() {
        let (senders, pods, mut subjects) = (Senders::default(), PodIndex::default(), Subjects::default());
        let mut update = |now_s| {
            let all = subjects.update(&senders, &pods, &ConfigStatus::default(), now_s);
            let row = |it: Activity| (it.service, it.records, it.gone_pod_idle_s, it.gone_workload_idle_s);
            Vec::from_iter(std::collections::BTreeSet::from_iter(all.into_iter().map(row)))
        };
        let both = |pod, workload| ["", "cart"].map(|service| (service.to_owned(), 5, pod, workload));
        pods.replace_all(vec![pod("cart-a-1", "ReplicaSet", "cart-a"), pod("report-1", "Job", "report")]);
        for (pod, service) in [("cart-a-1", "cart"), ("report-1", "report")] {
            senders.add_stored(
                Signal::Logs,
                Sender { source: "otlp", namespace: "shop", pod, service, place: "" },
                5,
                1,
            );
        }
        assert_eq!(update(10), both(None, None));

        pods.put(pod("cart-b-1", "ReplicaSet", "cart-b"));
        pods.remove("cart-a-1");
        assert_eq!(update(20), both(Some(10), None));
        pods.remove("cart-b-1");
        assert_eq!(update(30), both(Some(20), Some(20)));
    }
}
