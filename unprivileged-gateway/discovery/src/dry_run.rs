//! Computes the targets of a configuration from the labels that another collector discovered.
//!
//! It runs the real providers and rules, without DNS or files. Monitors take part only if the cluster's objects are supplied.

use crate::annotated::AnnotatedPods;
use crate::job_template::JobTemplate;
use crate::monitor::{Cluster, Monitors, Secrets};
use crate::{Job, Jobs, Settings, file_sd, static_targets, synthetic_pods};
use config::{Scrape, Secret};
use model::labels::Labels;
use model::relabel::RuleError;
use std::sync::Arc;

/// Resolves every key: credentials do not affect which targets exist.
struct AnySecret;

impl Secrets for AnySecret {
    fn secret(&self, _: &str, _: &str, _: &str) -> Result<Secret, String> {
        Ok(Secret::new("x"))
    }

    fn config_map(&self, _: &str, _: &str, _: &str) -> Result<String, String> {
        Ok("x".to_owned())
    }
}

/// The jobs of `scrape` with the targets that they would have. `found`: labels from before relabelling, `__address__` and `__meta_...` among them.
/// `cluster`: a snapshot of its objects, or an empty one.
///
/// Errors: a rule that `gateway check` refuses too.
pub fn jobs(scrape: &Scrape, found: &[Labels], cluster: &Cluster) -> Result<Jobs, RuleError> {
    let mut jobs = Jobs::new();
    for (name, listed) in &scrape.listed {
        let mut order = JobTemplate::new("static", name, &listed.requested)?;
        let targets = listed.targets.iter().flat_map(|target| static_targets::known(target, found)).collect();
        jobs.insert(order.id(), order.build_job(targets, None));
    }
    for (name, listed) in &scrape.files {
        let mut order = JobTemplate::new("files", name, &listed.requested)?;
        let named = |labels: &&Labels| {
            let file = labels.get("__meta_filepath");
            !file.is_empty() && listed.paths.iter().any(|path| file_sd::is_named(path, file.as_ref()))
        };
        jobs.insert(order.id(), order.build_job(found.iter().filter(named).cloned().collect(), None));
    }
    if let Some(pods) = &scrape.annotated_pods {
        let settings = Settings { interval: pods.interval, ..Settings::default() };
        let drawn = cluster.pods.iter().next().is_none().then(|| synthetic_pods::pods(found));
        let job = AnnotatedPods::new(settings, pods.exclude_apps.clone()).job(drawn.as_ref().unwrap_or(&cluster.pods));
        jobs.insert(job.id.clone(), job);
    }
    if let Some(monitors) = &scrape.servicemonitors {
        let settings = Settings { interval: monitors.interval, ..Settings::default() };
        jobs.extend(Monitors::new(settings).jobs(cluster, &AnySecret));
    }
    Ok(jobs)
}

/// The job `static/NAME` or `files/NAME` with one target, given by its labels from before relabelling. None: there is no such job.
///
/// Errors: a rule that `gateway check` refuses too.
pub fn job_of(scrape: &Scrape, id: &str, target: Labels) -> Option<Result<Arc<Job>, RuleError>> {
    let (kind, name) = id.split_once('/')?;
    let requested = match kind {
        "static" => &scrape.listed.get(name)?.requested,
        "files" => &scrape.files.get(name)?.requested,
        _ => return None,
    };
    Some(JobTemplate::new(kind, name, requested).map(|mut order| order.build_job(vec![target], None)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use config::read_section;

    #[test]
    fn each_provider_selects_the_targets_it_would_have_discovered() {
        let text = "scrape:\n  static:\n    a:\n      targets: [ 'a:1', 'dns+db:5432', 'dnssrv+_web' ]\n      relabel: [ { source_labels: [ __address__ ], regex: 'a:.*', target_label: own, replacement: x } ]\n\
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
        let jobs = jobs(&scrape, &found, &Cluster::default()).expect("the rules are sound");
        let shown: Vec<String> = jobs
            .values()
            .flat_map(|job| &job.targets)
            .map(|target| format!("{} {}", target.url(), target.labels))
            .collect();
        let wanted = [
            r#"http://10.0.0.1:9090/metrics?format=x {container="app", instance="10.0.0.1:9090", job="prometheus.scrape.annotated_pods", namespace="shop", pod="web"}"#,
            r#"http://f:1/metrics {instance="f:1", job="f"}"#,
            r#"http://10.0.0.7:5432/metrics {instance="10.0.0.7:5432", job="a"}"#,
            r#"http://a:1/metrics {instance="a:1", job="a", own="x"}"#,
            r#"http://n1:80/metrics {instance="n1:80", job="a"}"#,
        ];
        assert_eq!(shown, wanted);
    }
}
