//! The types of profile, and the jobs that `profiles.pull` names. Each type is a job, because it has its own path.
//!
//! Limitation: a listed host name is resolved for each request, and only one of its addresses is used.

use crate::job_template::JobTemplate;
use crate::role::RoleJob;
use crate::{Jobs, Settings, TargetDefaults};
use config::{ProfileRequests, Pull, Relabel, Scheme};
use metrics::relabel::{Rule, RuleError, Rules};
use model::labels::Labels;
use std::sync::Arc;
use std::time::Duration;

/// The maximum size of a profile as it is sent over the wire.
const BODY_BYTES_MAX: u64 = 32 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Profile {
    Cpu,
    Memory,
    Mutex,
    Block,
    Goroutine,
    Fgprof,
    /// The library godeltaprof serves these three as the differences since the previous request.
    DeltaMemory,
    DeltaMutex,
    DeltaBlock,
}

impl Profile {
    pub const ALL: [Profile; 9] = [
        Profile::Cpu,
        Profile::Memory,
        Profile::Mutex,
        Profile::Block,
        Profile::Goroutine,
        Profile::Fgprof,
        Profile::DeltaMemory,
        Profile::DeltaMutex,
        Profile::DeltaBlock,
    ];
    pub(crate) const OF_GODELTAPROF: [Profile; 3] = [Profile::DeltaMemory, Profile::DeltaMutex, Profile::DeltaBlock];

    /// Returns the type's name in annotations and in the configuration.
    pub const fn word(self) -> &'static str {
        match self {
            Profile::Cpu => "cpu",
            Profile::Memory => "memory",
            Profile::Mutex => "mutex",
            Profile::Block => "block",
            Profile::Goroutine => "goroutine",
            Profile::Fgprof => "fgprof",
            Profile::DeltaMemory => "godeltaprof_memory",
            Profile::DeltaMutex => "godeltaprof_mutex",
            Profile::DeltaBlock => "godeltaprof_block",
        }
    }

    /// Returns the `__name__` label under which Pyroscope stores this type.
    pub const fn name(self) -> &'static str {
        match self {
            Profile::Cpu => "process_cpu",
            Profile::DeltaMemory => "memory",
            Profile::DeltaMutex => "mutex",
            Profile::DeltaBlock => "block",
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
            Profile::DeltaMemory => "/debug/pprof/delta_heap",
            Profile::DeltaMutex => "/debug/pprof/delta_mutex",
            Profile::DeltaBlock => "/debug/pprof/delta_block",
        }
    }

    /// Returns the type that a target serves at a path, which may be that of godeltaprof for the same data.
    pub fn at(self, path: &str) -> Profile {
        let path = path.split('?').next().unwrap_or_default();
        let is_served = |other: &Profile| other.name() == self.name() && path.ends_with(other.path());
        Profile::OF_GODELTAPROF.into_iter().find(is_served).unwrap_or(self)
    }

    /// Whether what is stored is the difference between two cumulative profiles.
    pub fn is_difference(self) -> bool {
        Profile::OF_GODELTAPROF.iter().any(|delta| delta.name() == self.name())
    }

    /// Whether the target measures for `seconds=` before it responds.
    pub const fn is_timed(self) -> bool {
        matches!(self, Profile::Cpu | Profile::Fgprof)
    }

    /// Returns the types with these names. `gateway check` rejects unknown names.
    pub(crate) fn named(words: &[String]) -> impl Iterator<Item = Profile> {
        Profile::ALL.into_iter().filter(|profile| words.iter().any(|word| word == profile.word()))
    }

    /// A timed type is measured for the interval minus one second.
    pub(crate) fn defaults(self, settings: &Settings) -> TargetDefaults {
        let mut defaults = TargetDefaults::new(&format!("pyroscope.scrape.{}", self.word()), settings);
        defaults.path = self.path().to_owned();
        if self.is_timed() {
            let seconds = settings.interval.as_secs().saturating_sub(1).max(1);
            defaults.params.insert("seconds".to_owned(), vec![seconds.to_string()]);
        }
        defaults
    }
}

/// Returns the settings with which profiles are requested.
pub(crate) fn settings(interval: Duration, clustered: bool) -> Settings {
    let mut settings = Settings::every(interval, clustered);
    settings.limits.body = BODY_BYTES_MAX;
    settings
}

/// Returns the jobs below `profiles.pull.static`. Fails if a relabelling rule is invalid.
pub fn listed(pull: &Pull) -> Result<Jobs, RuleError> {
    let mut jobs = Jobs::new();
    for (name, program) in &pull.listed {
        let service = program.requested.labels.get("service_name").unwrap_or(name);
        let target = |address: &String| Labels::new([("service_name", &service[..]), ("__address__", address)]);

        for mut template in templates(pull, name, &program.requested, &[])? {
            jobs.insert(template.id(), template.build_job(program.targets.iter().map(target).collect(), None));
        }
    }
    Ok(jobs)
}

/// Returns the providers of the jobs below `profiles.pull.kubernetes`. Fails if a relabelling rule is invalid.
pub(crate) fn of_kubernetes(pull: &Pull) -> Result<Vec<RoleJob>, RuleError> {
    let mut providers = Vec::new();
    for (name, job) in &pull.kubernetes {
        let templates = templates(pull, &format!("kubernetes/{name}"), &job.requested, &default_service())?;
        providers.extend(templates.into_iter().map(|template| RoleJob::of_profiles(template, &job.objects)));
    }
    Ok(providers)
}

/// Returns the rules that name the service of a target that has none, because Pyroscope requires one.
fn default_service() -> [Rule; 3] {
    let rule = |sources: &[&str], regex: &str, replacement: &str| {
        let meta = sources.iter().map(|name| format!("__meta_kubernetes_{name}"));
        Rule {
            source_labels: ["service_name".to_owned()].into_iter().chain(meta).collect(),
            regex: regex.to_owned(),
            target_label: "service_name".to_owned(),
            replacement: replacement.to_owned(),
            ..Rule::default()
        }
    };
    [
        rule(&["pod_annotation_pyroscope_io_service_name"], ";(.+)", "$1"),
        rule(&["namespace", "pod_container_name"], ";(.+);(.+)", "$1/$2"),
        rule(&[], "", "unspecified"),
    ]
}

/// Returns a template for each type of a job. `last_rules` follow the job's own.
fn templates(
    pull: &Pull,
    name: &str,
    job: &ProfileRequests,
    last_rules: &[Rule],
) -> Result<Vec<JobTemplate>, RuleError> {
    let plain = settings(job.interval.unwrap_or(pull.interval), job.clustered.unwrap_or(pull.clustered));
    let settings = Settings { access: Arc::new(job.access().into()), ..plain };
    let rules: Vec<Rule> = job.relabel.iter().map(Relabel::rule).chain(last_rules.iter().cloned()).collect();
    let rules = Rules::new(&rules)?;

    let template = |profile: Profile| {
        let usual = profile.defaults(&settings);
        let path = job.paths.get(profile.word()).unwrap_or(&usual.path);
        let defaults = TargetDefaults {
            labels: job.labels.clone(),
            https: job.scheme == Scheme::Https,
            path: format!("{}{path}", job.path_prefix.trim_end_matches('/')),
            params: job.params.clone().into_iter().chain(usual.params.clone()).collect(),
            ..usual
        };
        JobTemplate::of_parts(format!("profiles/{}/{name}", profile.word()), settings.clone(), defaults, rules.clone())
    };
    Ok(Profile::named(pull.types_of(job)).map(template).collect())
}
