//! Makes the scrape job of a `static` or `files` entry from its configuration and its current targets.
//!
//! Unchanged targets give the same `Arc`, so consumers skip the job.

use crate::relabel::{self, TargetDefaults};
use crate::{Access, Credential, Job, Limits, Pem, Settings, Tls};
use config::{Relabel, Scheme, ScrapeSettings, SecretSource, TargetAuth, TargetTls};
use model::labels::Labels;
use model::relabel::{RuleError, Rules};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A job without its targets.
pub(super) struct JobTemplate {
    id: String,
    settings: Settings,
    preset: TargetDefaults,
    rules: Rules,
    labels: BTreeMap<String, String>,
    last: Option<(Vec<Labels>, Arc<Job>)>,
}

impl JobTemplate {
    /// `kind`: `static` or `files`. Errors: a rule that `gateway check` refuses too.
    pub(super) fn new(kind: &str, name: &str, requested: &ScrapeSettings) -> Result<JobTemplate, RuleError> {
        let rules = |rules: &[Relabel]| {
            let rules: Vec<_> = rules.iter().map(Relabel::rule).collect();
            Rules::new(&rules)
        };
        let settings = Settings { metric_relabel: rules(&requested.metric_relabel)?.into(), ..settings(requested) };
        let job = requested.labels.get("job").map_or(name, String::as_str);
        let preset = TargetDefaults {
            https: requested.scheme == Scheme::Https,
            path: requested.path.clone(),
            params: requested.params.clone(),
            ..TargetDefaults::new(job, &settings)
        };
        let rules = rules(&requested.relabel)?;
        Ok(JobTemplate {
            id: format!("{kind}/{name}"),
            settings,
            preset,
            rules,
            labels: requested.labels.clone(),
            last: None,
        })
    }

    /// The job with these targets, each given by its labels before relabelling, including `__address__`. They override the job's labels. `problem`:
    /// what could not be found, for users.
    pub(super) fn build_job(&mut self, mut found: Vec<Labels>, problem: Option<String>) -> Arc<Job> {
        found.sort_unstable();
        if let Some((before, job)) = &self.last
            && *before == found
            && job.problem == problem
        {
            return job.clone();
        }
        let with_ours = |labels: &Labels| {
            let ours = self.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
            Labels::new(ours.chain(labels.iter()))
        };
        let all: Vec<Labels> = found.iter().map(with_ours).collect();
        let mut job = relabel::job(&self.id, self.settings.clone(), self.preset.clone(), &self.rules, all);
        job.problem = match (problem, job.problem) {
            (Some(problem), Some(other)) => Some(format!("{problem}; {other}")),
            (problem, other) => problem.or(other),
        };
        let job = Arc::new(job);
        self.last = Some((found, job.clone()));
        job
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
        access: Arc::new(Access {
            credential: match &requested.oauth2 {
                Some(oauth2) => Credential::OAuth2(Box::new(oauth2.into())),
                None => requested.auth.as_ref().map(credential).unwrap_or_default(),
            },
            tls: requested.tls.as_ref().map(tls).unwrap_or_default(),
            proxy: requested.proxy.clone(),
        }),
        clustered: requested.clustered,
        ..Settings::default()
    }
}

fn credential(auth: &TargetAuth) -> Credential {
    let bearer = |token| Credential::Token { scheme: "Bearer".to_owned(), token };
    match auth {
        TargetAuth { bearer_file: Some(path), .. } => bearer(SecretSource::File(path.clone())),
        TargetAuth { bearer: Some(token), .. } => bearer(SecretSource::Inline(token.clone())),
        TargetAuth { basic: Some(basic), .. } => {
            Credential::Basic { user: basic.user.clone(), password: basic.password.clone() }
        }
        _ => Credential::None,
    }
}

fn tls(tls: &TargetTls) -> Tls {
    let file = |path: &Option<std::path::PathBuf>| path.clone().map(Pem::File);
    Tls {
        ca: file(&tls.ca_file),
        cert: file(&tls.cert_file),
        key: file(&tls.key_file),
        server_name: tls.server_name.clone(),
        insecure: tls.insecure,
        ..Tls::default()
    }
}
