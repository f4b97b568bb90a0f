//! Computes the targets of a configuration from the labels that another collector discovered.
//!
//! It runs the real providers and rules, without DNS, files or requests. Objects of the Prometheus operator are
//! considered only if the cluster's objects are supplied.

use crate::enabled_providers;
use crate::job_template::JobTemplate;
use crate::monitor::{Cluster, Secrets};
use crate::object_cache::Caches;
use crate::provider::Inputs;
use crate::role::RoleQuery;
use crate::secrets::SecretLookupError;
use crate::{Job, Jobs, file_sd, http_list, http_sd, static_targets, synthetic_pods};
use config::{Scrape, Secret};
use metrics::relabel::RuleError;
use model::labels::Labels;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Resolves every key: credentials do not affect which targets exist.
struct AnySecret;

impl Secrets for AnySecret {
    fn secret(&self, _: &str, _: &str, _: &str) -> Result<Secret, SecretLookupError> {
        Ok(Secret::new("x"))
    }

    fn config_map(&self, _: &str, _: &str, _: &str) -> Result<String, SecretLookupError> {
        Ok("x".to_owned())
    }
}

/// Returns the jobs of `scrape` with the targets that they would have, or an error if a relabelling rule is invalid.
///
/// `found` holds each target's labels before relabelling, including `__address__` and `__meta_...`. `cluster` is a
/// snapshot of the cluster's objects, and may be empty.
pub fn jobs(scrape: &Scrape, found: &[Labels], cluster: &Cluster) -> Result<Jobs, RuleError> {
    let mut jobs = Jobs::new();
    for (name, listed) in &scrape.listed {
        let mut template = JobTemplate::new("static", name, &listed.requested)?;
        let targets = listed.targets.iter().flat_map(|target| static_targets::known(target, found)).collect();
        jobs.insert(template.id(), template.build_job(targets, None));
    }
    for (name, listed) in &scrape.files {
        let mut template = JobTemplate::new("files", name, &listed.requested)?;
        let matchers: Vec<_> = listed.paths.iter().map(|path| file_sd::matcher(path)).collect();
        let named = |labels: &&Labels| {
            let file = labels.get("__meta_filepath");
            !file.is_empty() && matchers.iter().any(|is_named| is_named(file.as_ref()))
        };
        jobs.insert(template.id(), template.build_job(found.iter().filter(named).cloned().collect(), None));
    }
    for (name, listed) in &scrape.http {
        let mut template = JobTemplate::new(http_sd::PROVIDER, name, &listed.requested)?;
        let targets = found.iter().filter(|labels| labels.get(http_list::URL_LABEL) == listed.url);
        jobs.insert(template.id(), template.build_job(targets.cloned().collect(), None));
    }
    for (name, job) in &scrape.kubernetes {
        let mut template = JobTemplate::new("kubernetes", name, &job.requested)?;
        let query = RoleQuery::of_objects(&job.objects);
        let targets = found.iter().filter(|labels| query.as_ref().is_ok_and(|query| query.would_find(labels)));
        jobs.insert(template.id(), template.build_job(targets.map(without_defaults).collect(), query.err()));
    }
    let mut cluster = cluster.clone();
    if scrape.annotated_pods.is_some() && cluster.pods.iter().next().is_none() {
        cluster.pods = synthetic_pods::pods(found);
    }
    let caches = Caches(BTreeMap::from([(String::new(), cluster)]));
    let inputs = Inputs { caches: &caches, lists: &BTreeMap::new(), secrets: &AnySecret };
    for mut provider in enabled_providers::configured(&Scrape { kubernetes: BTreeMap::new(), ..scrape.clone() }, None)?
    {
        jobs.extend(provider.jobs(&inputs));
    }
    Ok(jobs)
}

/// Returns a Kubernetes target without the labels that its earlier job added, so that the new job's settings apply.
fn without_defaults(target: &Labels) -> Labels {
    // Only the `node` role sets `instance`, and its targets have no namespace.
    let is_node = target.get("__meta_kubernetes_namespace").is_empty();
    let is_own = |name: &str| name == "__address__" || name.starts_with("__meta_") || (is_node && name == "instance");
    Labels::new(target.iter().filter(|(name, _)| is_own(name)))
}

/// Builds the configured job `id`, such as `static/NAME`, with one target, given by its labels before relabelling.
///
/// Returns `None` if there is no such job, and an error if a relabelling rule is invalid.
pub fn job_of(scrape: &Scrape, id: &str, target: Labels) -> Option<Result<Arc<Job>, RuleError>> {
    let wanted = id.split_once('/')?;
    let (kind, name, requested) = scrape.jobs().find(|(kind, name, _)| (*kind, name.as_str()) == wanted)?;
    Some(JobTemplate::new(kind, name, requested).map(|mut template| template.build_job(vec![target], None)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use config::read_section;

    #[test]
    fn each_provider_selects_the_targets_it_would_have_discovered() {
        let text = "scrape:\n  static:\n    a:\n      targets: [ 'a:1', 'dns+db:5432', 'dnssrv+_web' ]\n      \
            relabel: [ { source_labels: [ __address__ ], regex: 'a:.*', target_label: own, replacement: x } ]\n\
            \x20 files: { f: { paths: [ '/t/*.yaml' ] } }\n  annotated_pods: {}\n";
        let scrape =
            read_section::<Scrape>("gateway.yaml", text, &["scrape"], &|_| None).unwrap_or_else(|e| panic!("{e}"));
        let pod = |port: &str| {
            Labels::new([
                ("__address__", format!("10.0.0.1:{port}").as_str()),
                ("__meta_kubernetes_namespace", "shop"),
                ("__meta_kubernetes_pod_name", "web"),
                ("__meta_kubernetes_pod_ip", "10.0.0.1"),
                ("__meta_kubernetes_pod_annotation_prometheus_io_scrape", "true"),
                ("__meta_kubernetes_pod_annotation_prometheus_io_port", "9090"),
                ("__meta_kubernetes_pod_annotation_prometheus_io_param_format", "x"),
                ("__meta_kubernetes_pod_container_name", if port == "9090" { "app" } else { "sidecar" }),
                ("__meta_kubernetes_pod_container_port_number", port),
            ])
        };
        let found = [
            Labels::new([("__address__", "10.0.0.7:5432"), ("__meta_dns_name", "db")]),
            Labels::new([("__address__", "10.0.0.7:9999"), ("__meta_dns_name", "db")]),
            Labels::new([("__address__", "n1:80"), ("__meta_dns_name", "_web")]),
            Labels::new([("__address__", "f:1"), ("__meta_filepath", "/t/a.yaml")]),
            Labels::new([("__address__", "g:1"), ("__meta_filepath", "/other/a.yaml")]),
            pod("8080"),
            pod("9090"),
        ];
        let jobs = jobs(&scrape, &found, &Cluster::default()).expect("the rules are valid");
        let shown: Vec<String> = jobs
            .values()
            .flat_map(|job| &job.targets)
            .map(|target| format!("{} {}", target.url(), target.labels))
            .collect();
        let wanted = [
            concat!(
                r#"http://10.0.0.1:9090/metrics?format=x {container="app", instance="10.0.0.1:9090", "#,
                r#"job="prometheus.scrape.annotated_pods", namespace="shop", pod="web"}"#,
            ),
            r#"http://f:1/metrics {instance="f:1", job="f"}"#,
            r#"http://10.0.0.7:5432/metrics {instance="10.0.0.7:5432", job="a"}"#,
            r#"http://a:1/metrics {instance="a:1", job="a", own="x"}"#,
            r#"http://n1:80/metrics {instance="n1:80", job="a"}"#,
        ];
        assert_eq!(shown, wanted);
    }

    #[test]
    fn jobs_by_role_and_by_http_apply_their_own_settings_to_recorded_targets() {
        let text =
            "scrape:\n  kubernetes: { k: { role: node, path: /new } }\n  http: { h: { url: 'http://lists/a' } }\n";
        let scrape =
            read_section::<Scrape>("gateway.yaml", text, &["scrape"], &|_| None).unwrap_or_else(|e| panic!("{e}"));
        let node = [("__address__", "n:1"), ("__meta_kubernetes_node_name", "n1"), ("instance", "n1")];
        let found = [
            Labels::new(node.into_iter().chain([("job", "old"), ("__metrics_path__", "/old")])),
            Labels::new([("__address__", "p:1"), ("__meta_kubernetes_pod_name", "p")]),
            Labels::new([("__address__", "a:1"), ("__meta_url", "http://lists/a"), ("zone", "z")]),
            Labels::new([("__address__", "b:1"), ("__meta_url", "http://lists/b")]),
        ];
        let jobs = jobs(&scrape, &found, &Cluster::default()).expect("the rules are valid");
        let targets = jobs.values().flat_map(|job| &job.targets);
        let shown: Vec<String> = targets.map(|target| format!("{} {}", target.url(), target.labels)).collect();
        let wanted =
            [r#"http://a:1/metrics {instance="a:1", job="h", zone="z"}"#, r#"http://n:1/new {instance="n1", job="k"}"#];
        assert_eq!(shown, wanted);
    }
}
