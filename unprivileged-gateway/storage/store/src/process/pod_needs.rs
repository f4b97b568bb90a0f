//! Finds the kinds of record for which a stage, a `where` or a tenant reads something that comes from the pod.
//!
//! When in doubt a name counts as one of the pod, because waiting only delays a record.

use super::Stages;
use config::{Config, Kubernetes};
use model::metric_names::label;
use model::pod_metadata::{MetadataTarget, is_built_in, may_be_of_file_pod};
use model::signal::Signal;
use pods::PodNeeds;
use process::StageSignal;
use process::route::Route;

impl Stages {
    /// Returns the kinds of record that must wait until their pod is known.
    pub fn pod_needs(&self, config: &Config) -> PodNeeds {
        let Some(kubernetes) = &config.kubernetes else { return PodNeeds::default() };
        let targets = MetadataTarget::ALL
            .into_iter()
            .filter(|&target| has_source(config, target))
            .filter(|&target| kubernetes.always_wait_for_pods || self.needs_pod(config, kubernetes, target))
            .collect();
        PodNeeds { targets, limit: kubernetes.wait_for_pods }
    }

    fn needs_pod(&self, config: &Config, kubernetes: &Kubernetes, target: MetadataTarget) -> bool {
        let is_relabelled = match target {
            MetadataTarget::PodLogs => self.pod_log_rules.as_ref().is_some_and(|rules| rules.reads_pod()),
            MetadataTarget::Profiles => self.cpu_profile_rules.is_some(),
            _ => false,
        };
        let is_pod_key = |key: &str| comes_from_pod(kubernetes, target, key);
        if is_relabelled || self.reads_key(config, signal_of(target), &is_pod_key) {
            return true;
        }

        // Derived series get the labels and the tenant of their records' pod, so the rules for metrics count too.
        derives_series(config, target) && self.reads_key(config, Signal::Metrics, &is_pod_key)
    }

    /// Whether a stage or a destination of a signal reads a key that passes `test`.
    fn reads_key(&self, config: &Config, signal: Signal, test: &dyn Fn(&str) -> bool) -> bool {
        if StageSignal::of(signal).is_some_and(|signal| self.pipeline.reads_key(signal, test)) {
            return true;
        }
        let destinations = config.send.all().filter(|(_, to)| to.signals().contains(&signal));
        let mut routes = destinations.filter_map(|(_, to)| Route::new(&to.routing().route()?, signal).ok());
        routes.any(|route| route.reads_key(test))
    }
}

fn comes_from_pod(kubernetes: &Kubernetes, target: MetadataTarget, key: &str) -> bool {
    let key = label(key);
    let is_chosen = kubernetes.metadata.iter().any(|it| it.to.contains(&target) && label(&it.name) == key);
    let is_built_in = is_built_in(&key);
    match target {
        MetadataTarget::PodLogs => may_be_of_file_pod(&key),
        // A target is found through its pod, so only the values of other objects can be missing.
        MetadataTarget::Scrapes => is_chosen,
        MetadataTarget::Profiles => is_chosen || is_built_in || key.starts_with("service"),
        _ => is_chosen || is_built_in,
    }
}

fn has_source(config: &Config, target: MetadataTarget) -> bool {
    match target {
        MetadataTarget::PodLogs => config.probe.is_some(),
        MetadataTarget::Scrapes => config.scrape.is_some(),
        MetadataTarget::Profiles => config.probe.is_some() || config.receive.otlp.is_some(),
        _ => config.receive.otlp.is_some(),
    }
}

fn derives_series(config: &Config, target: MetadataTarget) -> bool {
    let counts_spans = config.span_metrics.is_some() || config.service_graph.is_some();
    let is_measured = config.process.iter().any(|it| it.metric.is_some() && it.signal.contains(signal_of(target)));
    (counts_spans && target == MetadataTarget::OtlpTraces) || is_measured
}

fn signal_of(target: MetadataTarget) -> Signal {
    match target {
        MetadataTarget::PodLogs | MetadataTarget::OtlpLogs => Signal::Logs,
        MetadataTarget::OtlpTraces => Signal::Traces,
        MetadataTarget::OtlpMetrics | MetadataTarget::Scrapes => Signal::Metrics,
        MetadataTarget::Profiles => Signal::Profiles,
    }
}
