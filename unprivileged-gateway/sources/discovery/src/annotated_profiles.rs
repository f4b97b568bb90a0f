//! Discovers pods that serve profiles from their `profiles.grafana.com/...` annotations.
//!
//! This works like [`annotated`](super::annotated), with annotations for each profile type: `TYPE.scrape` (or
//! `TYPE_scrape`), `TYPE.port`, `TYPE.port_name`, `TYPE.scheme` and `TYPE.path`. `TYPE` is `cpu`, `cache` and so on.
//! The `cpu` annotations apply to every configured type that has none of its own, so one annotation enables all.
//! Only the types of godeltaprof need their own `scrape`, because they repeat three of the others.
//!
//! Each type is a job, because each has its own path. This module only finds targets.

use crate::annotated::{annotation, names_of_pod, restricted_settings};
use crate::annotation_notices::{invalid_values, may_enable, notice};
use crate::discovered::Source;
use crate::job::joined;
use crate::object_cache::ObjectCache;
use crate::profile_jobs::{self, Profile};
use crate::provider::{Inputs, Needs, Provider};
use crate::relabel_cache::{Identified, Identity, RelabelCache};
use crate::role::attached::Attached;
use crate::role::pod::PodPort;
use crate::{Job, Jobs, Settings, TargetDefaults};
use config::{Pull, Relabel};
use metrics::relabel::{Rule, RuleError, Rules};
use model::labels::LabelsBuilder;
use pods::hop::is_mesh_proxy;
use pods::meta_labels::{sanitised, write_address};
use pods::object::Pod;
use std::sync::Arc;

/// Targets of pods that serve profiles, cached from one round to the next.
#[derive(Debug)]
pub(crate) struct ProfiledPods {
    settings: Arc<Settings>,
    rules: Rules,
    types: Vec<ProfileJob>,
}

#[derive(Debug)]
struct ProfileJob {
    profile: Profile,
    defaults: Arc<TargetDefaults>,
    cache: RelabelCache,
    job: Option<Arc<Job>>,
}

impl ProfiledPods {
    /// Fails if a relabelling rule is invalid.
    pub(crate) fn new(pull: &Pull) -> Result<ProfiledPods, RuleError> {
        let settings = restricted_settings(profile_jobs::settings(pull.interval, pull.clustered));
        let one = |profile: Profile| {
            let defaults = profile.defaults(&settings).into();
            ProfileJob { profile, defaults, cache: RelabelCache::default(), job: None }
        };
        let rules: Vec<Rule> = names_of_pod().into_iter().chain(pull.relabel.iter().map(Relabel::rule)).collect();

        let types = Profile::named(&pull.types).map(one).collect();
        Ok(ProfiledPods { types, settings: settings.into(), rules: Rules::new(&rules)? })
    }

    /// Returns the jobs `profiles/TYPE`. An unchanged job is the same `Arc` as in the last round.
    pub(crate) fn jobs(&mut self, pods: &ObjectCache<Pod>) -> Jobs {
        let rules = &self.rules;
        let settings = &self.settings;
        let omitted = Profile::ALL.into_iter().filter(|profile| self.types.iter().all(|job| job.profile != *profile));
        let mut unfetched = joined(omitted.filter_map(|profile| {
            let asking = pods.iter().filter(|pod| own_annotation(pod, profile, "scrape") == Some("true"));
            notice(asking, &format!("asks for `{}`, which `profiles.pull.types` does not list", profile.word()))
        }));

        let mut jobs = Jobs::new();
        for ProfileJob { profile, defaults, cache, job } in &mut self.types {
            let enabled = || pods.iter().filter(|pod| is_enabled(pod, *profile));
            let found = enabled().flat_map(|pod| profile_port(pod, *profile));
            let without_port = notice(
                enabled().filter(|pod| profile_port(pod, *profile).is_none()),
                &format!("is skipped; choose one of its ports with `profiles.grafana.com/{}.port`", profile.word()),
            );
            let id: Arc<str> = format!("profiles/{}", profile.word()).into();
            let new = cache.round(found, defaults, rules, settings.keep_dropped).into_job(id.clone(), settings.clone());
            let notice =
                joined(without_port.into_iter().chain(unfetched.take()).chain(invalid_annotations(pods, *profile)));
            jobs.insert(id, Job { notice, ..new }.or_unchanged(job));
        }
        jobs
    }
}

/// A pod's port that serves one type of profile.
#[derive(Debug)]
struct ProfilePort {
    at: PodPort,
    port: u16,
    profile: Profile,
}

impl Identified for ProfilePort {
    fn identity(&self) -> Identity {
        self.at.identity()
    }
}

/// Returns the annotation `profiles.grafana.com/TYPE.FIELD`, falling back to that of `cpu`.
fn annotation_value<'a>(pod: &'a Pod, profile: Profile, field: &str) -> Option<&'a str> {
    own_annotation(pod, profile, field).or_else(|| own_annotation(pod, Profile::Cpu, field))
}

fn own_annotation<'a>(pod: &'a Pod, profile: Profile, field: &str) -> Option<&'a str> {
    // Most pods have no such annotation, and this is asked for each of them and each type.
    pod.meta.annotations.iter().find(|(key, _)| key.starts_with("profiles"))?;
    annotation(pod, &format!("profiles_grafana_com_{}_{field}", profile.word()))
}

fn invalid_annotations(pods: &ObjectCache<Pod>, profile: Profile) -> Vec<String> {
    let asking = pods.iter().filter(|pod| annotation_value(pod, profile, "scrape").is_some_and(may_enable));
    let asking: Vec<_> = asking.filter(|pod| !pod.has_ended()).collect();
    let prefix = format!("profiles.grafana.com/{}.", profile.word());
    invalid_values(&asking, &prefix, |pod, field| own_annotation(pod, profile, field))
}

/// Whether the pod is running and enables this type.
fn is_enabled(pod: &Pod, profile: Profile) -> bool {
    let is_not_running =
        matches!(pod.phase.as_str(), "Pending" | "Succeeded" | "Failed" | "Completed") || pod.ips.is_empty();
    let read = if Profile::OF_GODELTAPROF.contains(&profile) { own_annotation } else { annotation_value };
    !is_not_running && read(pod, profile, "scrape") == Some("true")
}

/// Returns the port to scrape if the pod names one, or has only one apart from those of a mesh's proxy.
fn profile_port(pod: &Arc<Pod>, profile: Profile) -> Option<ProfilePort> {
    let mut declared =
        PodPort::all(pod, &Attached::default()).filter(|at| at.port().is_some_and(|port| port.protocol != "UDP"));
    let at = if let Some(name) = annotation_value(pod, profile, "port_name") {
        declared.find(|at| at.port().is_some_and(|port| port.name == name))?
    } else if let Some(port) = annotation_value(pod, profile, "port").and_then(|port| port.parse().ok()) {
        let at = PodPort::numbered(pod, port).unwrap_or_else(|| PodPort::without_port(pod));
        return Some(ProfilePort { at, port, profile });
    } else {
        let (of_proxy, own): (Vec<_>, Vec<_>) = declared.partition(|at| is_mesh_proxy(&pod.containers[at.container]));
        let [only] = <[PodPort; 1]>::try_from(if own.is_empty() { of_proxy } else { own }).ok()?;
        only
    };
    let port = at.port()?.number;
    Some(ProfilePort { at, port, profile })
}

impl Source for ProfilePort {
    fn describe(&self, labels: &mut LabelsBuilder) {
        self.at.describe(labels);
        let pod = &self.at.pod;
        if let Some(ip) = pod.ips.first() {
            let mut address = String::new();
            write_address(*ip, Some(self.port), &mut address);
            labels.set("__address__", &address);
        }
        if let Some(scheme @ ("http" | "https")) = annotation_value(pod, self.profile, "scheme") {
            labels.set("__scheme__", scheme);
        }
        // The path does not fall back to that of `cpu`, because each type has its own.
        if let Some(path) = annotation(pod, &format!("profiles_grafana_com_{}_path", self.profile.word())) {
            labels.set("__metrics_path__", path);
        }
        for (key, value) in &pod.meta.labels {
            labels.set(&sanitised(key), value);
        }
        let container = pod.containers.get(self.at.container).map(|container| container.name.as_str());
        let default_name =
            container.map_or("unspecified".to_owned(), |name| format!("{}/{name}", pod.meta.key.namespace));
        let named = [
            "profiles_grafana_com_service_name",
            "resource_opentelemetry_io_service_name",
            "pyroscope_io_service_name",
        ];
        let service = named.iter().find_map(|name| annotation(pod, name)).unwrap_or(&default_name);
        labels.set("service_name", service);
        for name in ["service_repository", "service_git_ref", "service_root_path"] {
            if let Some(value) = annotation(pod, &format!("profiles_grafana_com_{name}")) {
                labels.set(name, value);
            }
        }
    }
}

impl Provider for ProfiledPods {
    fn owns(&self, id: &str) -> bool {
        id.strip_prefix("profiles/").is_some_and(|rest| !rest.contains('/'))
    }

    fn needs(&mut self, _: &Inputs<'_>) -> Needs {
        Needs::all_pods()
    }

    fn jobs(&mut self, inputs: &Inputs<'_>) -> Jobs {
        ProfiledPods::jobs(self, &inputs.caches.whole().pods)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::monitor::fixtures::{map, pod};

    fn jobs(annotations: &[(&str, &str)]) -> Jobs {
        let mut pod = pod("shop", "web-1", "10.0.0.1", &[("app", "web"), ("team.io/name", "blue")]);
        pod.meta.annotations = map(annotations);
        let mut pods = ObjectCache::default();
        pods.put(pod.into());
        ProfiledPods::new(&Pull::default()).unwrap().jobs(&pods)
    }

    fn urls(annotations: &[(&str, &str)]) -> Vec<String> {
        jobs(annotations).values().flat_map(|job| job.targets.iter().map(|target| target.url())).collect()
    }

    #[test]
    fn one_annotation_in_either_spelling_turns_on_all_types() {
        for on in ["profiles.grafana.com/cpu_scrape", "profiles.grafana.com/cpu.scrape"] {
            let found = urls(&[(on, "true"), ("profiles.grafana.com/cpu.port", "9090")]);
            let paths = ["block", "profile?seconds=14", "goroutine", "allocs", "mutex"];
            assert_eq!(found, paths.map(|path| format!("http://10.0.0.1:9090/debug/pprof/{path}")));
        }
    }

    #[test]
    fn a_type_may_differ_from_the_others() {
        let found = urls(&[
            ("profiles.grafana.com/cpu.scrape", "true"),
            ("profiles.grafana.com/cpu.port_name", "admin"),
            ("profiles.grafana.com/memory.port_name", "proxy"),
            ("profiles.grafana.com/memory.path", "/heap"),
            ("profiles.grafana.com/memory.scheme", "https"),
            ("profiles.grafana.com/mutex.scrape", "false"),
            ("profiles.grafana.com/block_scrape", "false"),
            ("profiles.grafana.com/goroutine.scrape", "false"),
        ]);
        assert_eq!(found, ["http://10.0.0.1:9090/debug/pprof/profile?seconds=14", "https://10.0.0.1:15000/heap"]);
    }

    #[test]
    fn the_port_of_a_mesh_counts_only_if_the_pod_has_no_other() {
        for (has_own_port, expected) in [(true, 9090), (false, 15000)] {
            let mut pod = pod("shop", "web-1", "10.0.0.1", &[]);
            for container in &mut pod.containers {
                container.ports.retain(|port| port.name == "proxy" || has_own_port && port.name == "admin");
                if container.ports.iter().any(|port| port.name == "proxy") {
                    container.name = "istio-proxy".into();
                }
            }
            assert_eq!(profile_port(&pod.into(), Profile::Cpu).map(|found| found.port), Some(expected));
        }
    }

    #[test]
    fn a_job_says_why_it_skips_a_pod() {
        // The pod has three ports, and no annotation selects one.
        let on =
            [("profiles.grafana.com/cpu.scrape", "true"), ("profiles.grafana.com/godeltaprof_block.scrape", "true")];
        assert!(urls(&on).is_empty());

        let notice = jobs(&on)["profiles/cpu"].notice.clone().unwrap_or_default();
        assert!(notice.starts_with("the pod shop/web-1 is skipped; choose one of its ports"), "{notice}");
        assert!(notice.contains("asks for `godeltaprof_block`"), "{notice}");
        assert_eq!(jobs(&[on[0], ("profiles.grafana.com/cpu.port", "9090")])["profiles/cpu"].notice, None);
    }

    #[test]
    fn a_profile_carries_the_labels_of_its_pod_and_a_service_name() {
        let unnamed = [("profiles.grafana.com/cpu.scrape", "true"), ("profiles.grafana.com/cpu.port", "9090")];
        let named = [&unnamed[..], &[("profiles.grafana.com/service_name", "front")]].concat();
        for (annotations, service) in [(&unnamed[..], "shop/app"), (&named, "front")] {
            let jobs = jobs(annotations);
            let labels = &jobs["profiles/cpu"].targets[0].labels;
            let found = ["service_name", "namespace", "pod", "container", "app", "team_io_name", "instance"];
            let wanted = [service, "shop", "web-1", "app", "web", "blue", "10.0.0.1:9090"];
            assert_eq!(found.map(|name| labels.get(name)), wanted);
        }
    }

    #[test]
    fn a_job_names_an_annotation_with_an_invalid_value() {
        for (field, value) in [("scrape", "True"), ("port", "80,81"), ("scheme", "HTTPS")] {
            let name = format!("profiles.grafana.com/memory.{field}");
            let jobs = jobs(&[("profiles.grafana.com/cpu.scrape", "true"), (name.as_str(), value)]);
            let notice = jobs["profiles/memory"].notice.clone().unwrap_or_default();
            assert!(notice.contains(&format!("shop/web-1 has an invalid `{name}`")), "{notice}");
        }
    }
}
