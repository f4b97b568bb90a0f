//! Discovers scrape targets from the `prometheus.io/...` annotations of pods.
//!
//! Any pod's author can set annotations, so only the pod's own address is scraped, without credentials, client
//! certificate or redirects.
//!
//! | annotation | effect |
//! |---|---|
//! | `prometheus.io/scrape` | `"true"` enables scraping |
//! | `prometheus.io/port` | the only port to scrape; by default every declared TCP port, or else 80 (443 for https) |
//! | `prometheus.io/scheme`, `path`, `param_NAME` | `http` or `https`; the path; a query parameter |
//!
//! Each address is one target, whatever the number of containers. The `container` label names the container that
//! declares the port, and is omitted if none does. The ports of native sidecars count only if no other container has
//! one. Terminated pods are not scraped.

use crate::annotation_notices::{invalid_values, may_enable};
use crate::discovered::Source;
use crate::job::joined;
use crate::object_cache::ObjectCache;
use crate::provider::{Inputs, Needs, Provider};
use crate::relabel::Outcome;
use crate::relabel_cache::{Identified, Identity, RelabelCache};
use crate::role::attached::Attached;
use crate::role::pod::PodPort;
use crate::{Access, Job, Jobs, Settings, TargetDefaults};
use metrics::relabel::{Rule, RuleError, Rules};
use model::labels::LabelsBuilder;
use model::names::Names;
use pods::meta_labels::{sanitised, write_address};
use pods::object::Pod;
use std::sync::Arc;
use telemetry::problems::Tally;

/// The `job` label of these targets. Alloy sets the same value if its component has this name.
pub const JOB: &str = "prometheus.scrape.annotated_pods";

/// Targets of annotated pods, cached from one round to the next.
#[derive(Debug)]
pub struct AnnotatedPods {
    settings: Arc<Settings>,
    defaults: Arc<TargetDefaults>,
    exclude_apps: Vec<String>,
    rules: Rules,
    cache: RelabelCache,
    job: Option<Arc<Job>>,
}

impl AnnotatedPods {
    /// Pods are skipped if their label `app.kubernetes.io/name` or `app` is in `exclude_apps`.
    /// Fails if one of the rules in `relabel` is invalid.
    pub fn new(settings: Settings, exclude_apps: Vec<String>, relabel: &[Rule]) -> Result<AnnotatedPods, RuleError> {
        let settings = restricted_settings(settings);
        let rules = Rules::with_utf8(&[&names_of_pod()[..], relabel].concat(), settings.names == Names::Utf8)?;
        Ok(AnnotatedPods {
            defaults: TargetDefaults::new(JOB, &settings).into(),
            settings: settings.into(),
            exclude_apps,
            rules,
            cache: RelabelCache::default(),
            job: None,
        })
    }

    /// Returns the job `annotated_pods`, which is the same `Arc` as in the last round if nothing changed.
    pub fn job(&mut self, pods: &ObjectCache<Pod>) -> Arc<Job> {
        let asking = pods.iter().filter(|pod| annotation(pod, "prometheus_io_scrape").is_some_and(may_enable));
        let (excluded, mut asking): (Vec<_>, Vec<_>) = asking.partition(|pod| is_one_of(pod, &self.exclude_apps));
        let found = asking.iter().copied().flat_map(annotated_ports);
        let collector = self.cache.round(found, &self.defaults, &self.rules, self.settings.keep_dropped);
        let job = collector.into_job("annotated_pods".into(), self.settings.clone());

        asking.retain(|pod| !pod.has_ended());
        let notices =
            invalid_values(&asking, "prometheus.io/", |pod, field| annotation(pod, &format!("prometheus_io_{field}")));
        let annotated_pods = Some(self.tally(&asking, &excluded));
        Job { notice: joined(notices), annotated_pods, ..job }.or_unchanged(&mut self.job)
    }

    /// Counts the pods that can be scraped now, and those of them that have got a target in the last round.
    fn tally(&self, asking: &[&Arc<Pod>], excluded: &[&Arc<Pod>]) -> Tally {
        let is_running = |pod: &Pod| !pod.has_ended() && !pod.ips.is_empty();
        let excluded = excluded.iter().filter(|pod| is_running(pod)).count() as u64;
        let mut tally = Tally { total: excluded, collected: 0, excluded };

        for pod in asking.iter().filter(|pod| is_running(pod)) {
            let ports = annotated_ports(pod);
            let outcomes: Vec<&Outcome> = ports.iter().filter_map(|port| self.cache.outcome(port)).collect();
            tally.total += 1;
            if outcomes.iter().any(|outcome| matches!(outcome, Outcome::Target(_))) {
                tally.collected += 1;
            } else if outcomes.iter().any(|outcome| matches!(outcome, Outcome::Dropped(_))) {
                tally.excluded += 1;
            }
        }
        tally
    }
}

fn is_one_of(pod: &Pod, apps: &[String]) -> bool {
    let names = ["app.kubernetes.io/name", "app"].map(|label| pod.meta.labels.get(label));
    names.into_iter().flatten().any(|name| apps.contains(name))
}

/// Restricts the settings, because annotations are not trusted.
pub(super) fn restricted_settings(settings: Settings) -> Settings {
    Settings { access: Arc::new(Access::default()), follow_redirects: false, only_addresses: true, ..settings }
}

/// Returns the rules that give a target the labels `namespace`, `pod` and `container`.
pub(super) fn names_of_pod() -> [Rule; 3] {
    [["namespace", "namespace"], ["pod_name", "pod"], ["pod_container_name", "container"]].map(|[from, to]| Rule {
        source_labels: vec![format!("__meta_kubernetes_{from}")],
        target_label: to.to_owned(),
        ..Rule::default()
    })
}

/// Looks up an annotation by its sanitised name, such as `prometheus_io_scrape` for `prometheus.io/scrape`.
pub(super) fn annotation<'a>(pod: &'a Pod, name: &str) -> Option<&'a str> {
    let found = pod.meta.annotations.iter().find(|(key, _)| key.len() == name.len() && sanitised(key) == name);
    found.map(|(_, value)| value.as_str())
}

/// One address of an annotated pod.
#[derive(Debug)]
struct AnnotatedPort {
    at: PodPort,
    /// `None` means the scheme's default port.
    port: Option<u16>,
}

impl Identified for AnnotatedPort {
    fn identity(&self) -> Identity {
        self.at.identity()
    }
}

impl Source for AnnotatedPort {
    fn describe(&self, labels: &mut LabelsBuilder) {
        self.at.describe(labels);
        let pod = &self.at.pod;
        if let Some(ip) = pod.ips.first() {
            let mut address = String::new();
            write_address(*ip, self.port, &mut address);
            labels.set("__address__", &address);
        }
        if let Some(scheme @ ("http" | "https")) = annotation(pod, "prometheus_io_scheme") {
            labels.set("__scheme__", scheme);
        }
        if let Some(path) = annotation(pod, "prometheus_io_path") {
            labels.set("__metrics_path__", path);
        }
        for (key, value) in &pod.meta.annotations {
            if let Some(name) = key.strip_prefix("prometheus.io/param_") {
                labels.set(&format!("__param_{name}"), value);
            }
        }
    }
}

/// Returns the ports of a pod that its annotations select.
fn annotated_ports(pod: &Arc<Pod>) -> Vec<AnnotatedPort> {
    let is_terminated = matches!(pod.phase.as_str(), "Succeeded" | "Failed");
    if is_terminated || pod.ips.is_empty() || annotation(pod, "prometheus_io_scrape") != Some("true") {
        return Vec::new();
    }
    if let Some(port) = annotation(pod, "prometheus_io_port").and_then(|port| port.parse().ok()) {
        let at = PodPort::numbered(pod, port).unwrap_or_else(|| PodPort::without_port(pod));
        return vec![AnnotatedPort { at, port: Some(port) }];
    }
    let declared =
        PodPort::all(pod, &Attached::default()).filter(|at| at.port().is_some_and(|port| port.protocol != "UDP"));
    let mut endpoints: Vec<AnnotatedPort> = Vec::new();
    let (regular, others): (Vec<PodPort>, Vec<PodPort>) = declared.partition(|at| !pod.containers[at.container].init);
    // The ports of a mesh's sidecar are no endpoints of the application, so they count only if there is no other.
    let of_sidecars = others.into_iter().filter(|at| pod.containers[at.container].is_sidecar);
    for at in if regular.is_empty() { of_sidecars.collect() } else { regular } {
        let port = at.port().map(|port| port.number);
        if endpoints.iter().all(|endpoint| endpoint.port != port) {
            endpoints.push(AnnotatedPort { at, port });
        }
    }
    if endpoints.is_empty() {
        endpoints.push(AnnotatedPort { at: PodPort::without_port(pod), port: None });
    }
    endpoints
}

impl Provider for AnnotatedPods {
    fn owns(&self, id: &str) -> bool {
        id == "annotated_pods"
    }

    fn needs(&mut self, _: &Inputs<'_>) -> Needs {
        Needs::all_pods()
    }

    fn jobs(&mut self, inputs: &Inputs<'_>) -> Jobs {
        let job = self.job(&inputs.caches.whole().pods);
        Jobs::from([(job.id.clone(), job)])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::monitor::fixtures::{container, map, pod};

    const ON: (&str, &str) = ("prometheus.io/scrape", "true");

    /// Returns the targets of one pod with these annotations.
    fn targets(annotations: &[(&str, &str)], change: impl Fn(&mut Pod)) -> Vec<String> {
        let mut pod = pod("shop", "web-1", "10.0.0.1", &[("app", "web")]);
        pod.meta.annotations = map(annotations);
        change(&mut pod);
        let mut pods = ObjectCache::default();
        pods.put(pod.into());
        let job = AnnotatedPods::new(Settings::default(), vec!["loki".to_owned()], &[]).unwrap().job(&pods);
        assert!(!job.settings.follow_redirects && *job.settings.access == Access::default());
        assert_eq!(job.problem, None);
        let one = |target: &Arc<crate::Target>| {
            assert_eq!(target.labels.get("job"), JOB);
            let labels = ["namespace", "pod", "container"].map(|name| target.labels.get(name));
            format!("{} {}", target.url(), labels.join(" "))
        };
        job.targets.iter().map(one).collect()
    }

    #[test]
    fn annotated_port_is_one_target_in_the_container_that_declares_it() {
        let port = |port| [ON, ("prometheus.io/port", port)];
        assert_eq!(targets(&port("15000"), |_| {}), ["http://10.0.0.1:15000/metrics shop web-1 sidecar"]);
        assert_eq!(targets(&port("9090"), |_| {}), ["http://10.0.0.1:9090/metrics shop web-1 app"]);
        // If no container declares the port, the label is omitted, unless the pod has only one container.
        assert_eq!(targets(&port("1234"), |_| {}), ["http://10.0.0.1:1234/metrics shop web-1 "]);
        assert_eq!(
            targets(&port("1234"), |pod| pod.containers.truncate(1)),
            ["http://10.0.0.1:1234/metrics shop web-1 app"]
        );
    }

    #[test]
    fn the_port_of_a_native_sidecar_is_used_if_there_is_no_other() {
        let init = |name, port, is_sidecar| pods::object::Container {
            init: true,
            is_sidecar,
            ..container(name, &[("m", port)])
        };
        let with = |app: &'static [(&str, u16)]| {
            targets(&[ON], |pod| {
                pod.containers = vec![init("setup", 1, false), init("exporter", 9187, true), container("app", app)]
            })
        };
        assert_eq!(with(&[]), ["http://10.0.0.1:9187/metrics shop web-1 exporter"]);
        assert_eq!(with(&[("web", 8080)]), ["http://10.0.0.1:8080/metrics shop web-1 app"]);
    }

    #[test]
    fn without_a_port_every_declared_port_is_a_target() {
        let all = targets(&[ON], |pod| pod.containers.push(container("twin", &[("web", 8080)])));
        let wanted = [("8080", "app"), ("9090", "app"), ("15000", "sidecar")];
        assert_eq!(all, wanted.map(|(port, name)| format!("http://10.0.0.1:{port}/metrics shop web-1 {name}")));
        let bare = |pod: &mut Pod| pod.containers = vec![container("app", &[])];
        assert_eq!(targets(&[ON], bare), ["http://10.0.0.1:80/metrics shop web-1 app"]);
        let secure = [ON, ("prometheus.io/scheme", "https")];
        assert_eq!(targets(&secure, bare), ["https://10.0.0.1:443/metrics shop web-1 app"]);
    }

    #[test]
    fn annotations_set_path_and_parameters_and_never_the_host() {
        let hostile = [
            ON,
            ("prometheus.io/port", "9090"),
            ("prometheus.io/path", "//evil.example/x?y"),
            ("prometheus.io/scheme", "ftp"),
            ("prometheus.io/param_format", "a&b"),
            ("prometheus.io/address", "evil.example"),
        ];
        assert_eq!(targets(&hostile, |_| {}), ["http://10.0.0.1:9090//evil.example/x%3Fy?format=a%26b shop web-1 app"]);
        let port = [ON, ("prometheus.io/port", "80@evil.example")];
        assert!(targets(&port, |_| {}).iter().all(|url| url.starts_with("http://10.0.0.1:")));
        let ipv6 = |pod: &mut Pod| pod.ips = vec!["fd00::1".parse().expect("the address is valid")];
        assert_eq!(targets(&hostile[..2], ipv6), ["http://[fd00::1]:9090/metrics shop web-1 app"]);
    }

    #[test]
    fn unannotated_terminated_and_excluded_pods_are_not_scraped() {
        assert!(targets(&[], |_| {}).is_empty());
        assert!(targets(&[("prometheus.io/scrape", "yes")], |_| {}).is_empty());
        assert!(targets(&[ON], |pod| pod.phase = "Failed".to_owned()).is_empty());
        assert!(targets(&[ON], |pod| pod.ips.clear()).is_empty());
        assert!(targets(&[ON], |pod| pod.meta.labels = map(&[("app.kubernetes.io/name", "loki")])).is_empty());
    }

    #[test]
    fn the_job_names_an_annotation_with_an_invalid_value() {
        for (field, valid, invalid) in
            [("scrape", "false", "True"), ("port", "80", "80,81"), ("scheme", "https", "HTTPS")]
        {
            let name = format!("prometheus.io/{field}");
            let [of_valid, of_invalid] = [valid, invalid].map(|value| {
                let mut pod = pod("shop", "web-1", "10.0.0.1", &[]);
                pod.meta.annotations = map(&[ON]);
                pod.meta.annotations.insert(name.clone(), value.to_owned());
                let mut pods = ObjectCache::default();
                pods.put(pod.into());
                AnnotatedPods::new(Settings::default(), Vec::new(), &[]).unwrap().job(&pods).notice.clone()
            });
            assert_eq!(of_valid, None);
            assert!(of_invalid.unwrap().contains(&format!("shop/web-1 has an invalid `{name}`")));
        }
    }
}
