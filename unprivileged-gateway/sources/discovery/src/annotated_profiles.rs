//! Discovers pods that serve profiles from their `profiles.grafana.com/...` annotations.
//!
//! This works like [`annotated`](super::annotated), with annotations for each profile type: `TYPE.scrape` (or
//! `TYPE_scrape`), `TYPE.port`, `TYPE.port_name`, `TYPE.scheme` and `TYPE.path`. `TYPE` is `cpu`, `cache` and so on.
//! The `cpu` annotations apply to every configured type that has none of its own, so one annotation enables all.
//!
//! Each type is a job, because each has its own path. This module only finds targets.

use crate::annotated::{annotation, names_of_pod, restricted_settings};
use crate::discovered::Source;
use crate::object_cache::ObjectCache;
use crate::provider::{Inputs, Needs, Provider};
use crate::relabel_cache::{Identified, Identity, RelabelCache};
use crate::role::labels::{Attached, write_address};
use crate::role::pod::PodPort;
use crate::{Job, Jobs, Settings, TargetDefaults};
use config::Pull;
use metrics::relabel::Rules;
use model::labels::LabelsBuilder;
use pods::object::Pod;
use std::sync::Arc;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Profile {
    Cpu,
    Memory,
    Mutex,
    Block,
    Goroutine,
    Fgprof,
}

impl Profile {
    pub const ALL: [Profile; 6] =
        [Profile::Cpu, Profile::Memory, Profile::Mutex, Profile::Block, Profile::Goroutine, Profile::Fgprof];

    /// Returns the type's name in annotations and in the configuration.
    pub const fn word(self) -> &'static str {
        match self {
            Profile::Cpu => "cpu",
            Profile::Memory => "memory",
            Profile::Mutex => "mutex",
            Profile::Block => "block",
            Profile::Goroutine => "goroutine",
            Profile::Fgprof => "fgprof",
        }
    }

    /// Returns the `__name__` label under which Pyroscope stores this type.
    pub const fn name(self) -> &'static str {
        match self {
            Profile::Cpu => "process_cpu",
            other => other.word(),
        }
    }

    /// Returns the path at which Go's `net/http/pprof` serves this type.
    pub const fn path(self) -> &'static str {
        match self {
            Profile::Cpu => "/debug/pprof/profile",
            Profile::Memory => "/debug/pprof/allocs",
            Profile::Mutex => "/debug/pprof/mutex",
            Profile::Block => "/debug/pprof/block",
            Profile::Goroutine => "/debug/pprof/goroutine",
            Profile::Fgprof => "/debug/fgprof",
        }
    }

    /// Whether the target measures for `seconds=` before it responds.
    pub const fn is_timed(self) -> bool {
        matches!(self, Profile::Cpu | Profile::Fgprof)
    }
}

/// Targets of pods that serve profiles, cached from one round to the next.
#[derive(Debug)]
pub struct ProfiledPods {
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
    /// A timed type is measured for the interval minus one second, and that time is added to `settings.timeout`.
    pub fn new(settings: Settings, types: &[Profile]) -> ProfiledPods {
        let settings = restricted_settings(settings);
        let one = |profile: &Profile| {
            let mut defaults = TargetDefaults::new(&format!("pyroscope.scrape.{}", profile.word()), &settings);
            defaults.path = profile.path().to_owned();
            if profile.is_timed() {
                let seconds = settings.interval.as_secs().saturating_sub(1).max(1);
                defaults.params.insert("seconds".to_owned(), vec![seconds.to_string()]);
            }
            ProfileJob { profile: *profile, defaults: defaults.into(), cache: RelabelCache::default(), job: None }
        };
        ProfiledPods {
            types: types.iter().map(one).collect(),
            settings: settings.into(),
            // The names are constants; a test checks the result.
            rules: Rules::new(&names_of_pod()).unwrap_or_default(),
        }
    }

    /// Returns the jobs `profiles/TYPE`. An unchanged job is the same `Arc` as in the last round.
    pub fn jobs(&mut self, pods: &ObjectCache<Pod>) -> Jobs {
        let rules = &self.rules;
        let settings = &self.settings;
        let mut jobs = Jobs::new();
        for ProfileJob { profile, defaults, cache, job } in &mut self.types {
            let found = pods.iter().flat_map(|pod| profile_ports(pod, *profile));
            let id: Arc<str> = format!("profiles/{}", profile.word()).into();
            let new = cache.round(found, defaults, rules, settings.keep_dropped).into_job(id.clone(), settings.clone());
            jobs.insert(id, new.or_unchanged(job));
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
    let of = |profile: Profile| annotation(pod, &format!("profiles_grafana_com_{}_{field}", profile.word()));
    of(profile).or_else(|| of(Profile::Cpu))
}

/// Returns the port to scrape if the pod is running, enables this type, and names a port or has only one.
fn profile_ports(pod: &Arc<Pod>, profile: Profile) -> Option<ProfilePort> {
    let is_not_running =
        matches!(pod.phase.as_str(), "Pending" | "Succeeded" | "Failed" | "Completed") || pod.ips.is_empty();
    if is_not_running || annotation_value(pod, profile, "scrape") != Some("true") {
        return None;
    }
    let mut declared =
        PodPort::all(pod, &Attached::default()).filter(|at| at.port().is_some_and(|port| port.protocol != "UDP"));
    let at = if let Some(name) = annotation_value(pod, profile, "port_name") {
        declared.find(|at| at.port().is_some_and(|port| port.name == name))?
    } else if let Some(port) = annotation_value(pod, profile, "port").and_then(|port| port.parse().ok()) {
        let at = PodPort::numbered(pod, port).unwrap_or_else(|| PodPort::without_port(pod));
        return Some(ProfilePort { at, port, profile });
    } else {
        declared.next().filter(|_| declared.next().is_none())?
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
            labels.set(&crate::role::labels::sanitised(key), value);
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

/// The maximum size of a profile as it is sent over the wire.
pub const BODY_BYTES_MAX: u64 = 32 << 20;

/// Returns the settings with which profiles are requested.
pub fn settings(config: &Pull) -> Settings {
    let mut settings = Settings { interval: config.interval, clustered: config.clustered, ..Settings::default() };
    settings.timeout = settings.timeout.min(config.interval);
    settings.limits.body = BODY_BYTES_MAX;
    settings
}

/// Returns the configured profile types. `gateway check` rejects unknown names.
pub fn types(config: &Pull) -> Vec<Profile> {
    Profile::ALL.into_iter().filter(|profile| config.types.iter().any(|name| name == profile.word())).collect()
}

impl Provider for ProfiledPods {
    fn owns(&self, id: &str) -> bool {
        id.starts_with("profiles/")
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
        let settings = Settings { interval: std::time::Duration::from_secs(15), ..Settings::default() };
        ProfiledPods::new(settings, &Profile::ALL[..5]).jobs(&pods)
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
        // The pod has three ports, and no annotation selects one.
        assert!(urls(&[("profiles.grafana.com/cpu.scrape", "true")]).is_empty());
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
}
