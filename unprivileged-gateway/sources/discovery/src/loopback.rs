//! Gives each machine its own series of the targets on its loopback address.
//!
//! Gateways with equal settings scrape the same address, and would all write the `instance` `127.0.0.1:9100`. So such a
//! target gets the node's name in its place, and no other member can own it. A target that states its `instance` is
//! left alone, because it may stand for another machine, as those of the blackbox exporter do.

use crate::{Job, Jobs, Target, TargetOptions};
use model::labels::Labels;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// Whether an address of the form `host:port` leads to the machine that connects to it.
pub(crate) fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    let is_own = |ip: IpAddr| ip.to_canonical().is_loopback() || ip.is_unspecified();
    host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(is_own)
}

#[derive(Debug, Default)]
pub(crate) struct LoopbackTargets {
    /// It is `None` if no other machine shares this gateway's backends.
    pub(crate) node: Option<String>,
    /// Pairs of a published job and its renamed form, so that an unchanged job stays the same `Arc`.
    renamed: BTreeMap<Arc<str>, (Arc<Job>, Arc<Job>)>,
}

impl LoopbackTargets {
    pub(crate) fn of(node: Option<String>) -> LoopbackTargets {
        LoopbackTargets { node, renamed: BTreeMap::new() }
    }

    pub(crate) fn rename(&mut self, jobs: &mut Jobs) {
        let Some(node) = &self.node else { return };
        let mut known = std::mem::take(&mut self.renamed);
        for (id, job) in jobs.iter_mut() {
            if !job.targets.iter().any(|target| target.options.has_loopback_instance) {
                continue;
            }
            let renamed = match known.remove(id) {
                Some((published, renamed)) if Arc::ptr_eq(&published, job) => renamed,
                _ => {
                    Arc::new(Job { targets: job.targets.iter().map(|it| named(it, node)).collect(), ..Job::clone(job) })
                }
            };
            self.renamed.insert(id.clone(), (std::mem::replace(job, renamed.clone()), renamed));
        }
    }
}

fn named(target: &Arc<Target>, node: &str) -> Arc<Target> {
    let Some((_, port)) = target.address.rsplit_once(':').filter(|_| target.options.has_loopback_instance) else {
        return target.clone();
    };
    let instance = format!("{node}:{port}");
    let labels = target.labels.iter().map(|(name, value)| (name, if name == "instance" { &instance } else { value }));
    let options = TargetOptions { is_of_this_node: true, ..target.options };
    Arc::new(Target { labels: Labels::new(labels), options, ..Target::clone(target) })
}

#[cfg(test)]
mod tests {
    use crate::job_template::JobTemplate;
    use crate::{JobRegistry, Jobs};
    use model::labels::Labels;
    use std::sync::Arc;

    #[test]
    fn only_a_loopback_target_without_a_stated_instance_gets_the_name_of_its_node() {
        let job: config::StaticJob = serde_json::from_str(r#"{ "targets": [] }"#).unwrap();
        let mut template = JobTemplate::new("static", "node", &job.requested).unwrap();
        let addresses = ["127.0.0.1:9100", "localhost", "[::1]:1", "10.0.0.1:9100"];
        let mut found = Vec::from(addresses.map(|address| Labels::new([("__address__", address)])));
        found.push(Labels::new([("__address__", "127.0.0.1:2"), ("instance", "127.0.0.1:2")]));
        let registry = JobRegistry::default();
        registry.replace_jobs("static", Jobs::from([(template.id(), template.build_job(found, None))]));
        let job = || registry.jobs().pop_first().unwrap().1;
        let shown = || {
            let job = job();
            let one = |target: &Arc<crate::Target>| format!("{} {}", target.labels.get("instance"), job.shares(target));
            job.targets.iter().map(one).collect::<std::collections::BTreeSet<_>>()
        };

        assert!(shown().contains("127.0.0.1:9100 true"));
        registry.name_loopback_targets(Some("n"));
        let expected = ["n:9100 false", "n:80 false", "n:1 false", "10.0.0.1:9100 true", "127.0.0.1:2 true"];
        assert_eq!(shown(), expected.map(str::to_owned).into());
        assert!(Arc::ptr_eq(&job(), &job()), "the scrape loop would take the job for a changed one");
    }
}
