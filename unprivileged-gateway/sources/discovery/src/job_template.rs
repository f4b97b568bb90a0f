//! Builds the scrape job of a configuration entry from its settings and its current targets.
//!
//! Unchanged targets give the same `Arc`, so consumers skip the job.

use crate::discovered::TargetDefaults;
use crate::relabel;
use crate::relabel_cache::{Identified, RelabelCache};
use crate::{Job, Limits, Settings};
use config::{Relabel, Scheme, ScrapeSettings};
use metrics::relabel::{RuleError, Rules};
use model::labels::Labels;
use std::sync::Arc;

/// A job without its targets.
pub(crate) struct JobTemplate {
    id: String,
    settings: Arc<Settings>,
    defaults: Arc<TargetDefaults>,
    rules: Rules,
    last: Option<(Vec<Labels>, Arc<Job>)>,
}

impl JobTemplate {
    /// `kind` is the key of the job's section, such as `static`. Fails if a relabelling rule is invalid.
    pub(super) fn new(kind: &str, name: &str, requested: &ScrapeSettings) -> Result<JobTemplate, RuleError> {
        let plain = settings(requested);
        let rules = |rules: &[Relabel]| plain.rules(&rules.iter().map(Relabel::rule).collect::<Vec<_>>());
        let settings = Settings { metric_relabel: rules(&requested.metric_relabel)?.into(), ..plain.clone() };
        let job = requested.labels.get("job").map_or(name, String::as_str);
        let defaults = TargetDefaults {
            labels: requested.labels.clone(),
            https: requested.scheme == Scheme::Https,
            path: requested.path.clone(),
            params: requested.params.clone(),
            ..TargetDefaults::new(job, &settings)
        };
        Ok(JobTemplate::of_parts(format!("{kind}/{name}"), settings, defaults, rules(&requested.relabel)?))
    }

    pub(super) fn of_parts(id: String, settings: Settings, defaults: TargetDefaults, rules: Rules) -> JobTemplate {
        JobTemplate { id, settings: settings.into(), defaults: defaults.into(), rules, last: None }
    }

    /// Returns the job with these targets. Targets that are in `cache` from the last round are not relabelled again.
    pub(super) fn relabel<S: Identified>(&self, found: impl IntoIterator<Item = S>, cache: &mut RelabelCache) -> Job {
        let collector = cache.round(found, &self.defaults, &self.rules, self.settings.keep_dropped);
        collector.into_job(self.id(), self.settings.clone())
    }

    /// Returns the job with these targets. Each is given by its labels before relabelling, including `__address__`, and
    /// these override the job's labels. `problem` tells users why targets may be missing.
    pub(super) fn build_job(&mut self, mut found: Vec<Labels>, problem: Option<String>) -> Arc<Job> {
        found.sort_unstable();
        if let Some((before, job)) = &self.last
            && *before == found
            && job.problem == problem
        {
            return job.clone();
        }
        let settings = (*self.settings).clone();
        let defaults = (*self.defaults).clone();
        let job =
            Arc::new(relabel::job(&self.id, settings, defaults, &self.rules, found.clone()).with_problem(problem));
        self.last = Some((found, job.clone()));
        job
    }

    /// Returns the name under which one of the job's lists is reported as missing, unless every member has its own.
    pub(super) fn shared_list(&self, list: &str) -> Option<String> {
        self.settings.clustered.then(|| format!("{list} of {}", self.id))
    }

    pub(super) fn ip_family(&self) -> Option<config::IpFamily> {
        self.settings.access.connection.family
    }

    pub(super) fn id(&self) -> Arc<str> {
        self.id.as_str().into()
    }
}

fn settings(requested: &ScrapeSettings) -> Settings {
    let limits = &requested.limits;
    Settings {
        interval: requested.interval,
        timeout: requested.timeout.min(requested.interval),
        native_histograms: requested.native_histograms,
        fallback: Some(match requested.fallback_format {
            config::PageFormat::Text => crate::Protocol::Text0,
            config::PageFormat::OpenMetrics => crate::Protocol::OpenMetrics1,
            config::PageFormat::Protobuf => crate::Protocol::Protobuf,
        }),
        names: requested.names,
        honor_labels: requested.honor_labels,
        honor_timestamps: requested.honor_timestamps,
        track_timestamps_staleness: requested.track_timestamps_staleness,
        follow_redirects: requested.follow_redirects,
        limits: Limits {
            samples: limits.samples.into(),
            targets: limits.targets.into(),
            labels: limits.labels.into(),
            label_name: limits.label_name,
            label_value: limits.label_value,
            body: limits.body,
            buckets: limits.buckets.into(),
        },
        access: Arc::new(requested.access().into()),
        clustered: requested.clustered,
        ..Settings::default()
    }
}
