//! Builds a job for each profile type and each program that the configuration lists.
//!
//! A host name is resolved for each request. If it has several addresses, only one of them is scraped.

use config::Pull;
use discovery::Jobs;
use discovery::annotated_profiles::{settings, types};
use discovery::relabel::{self, TargetDefaults};
use metrics::relabel::Rules;
use model::labels::Labels;
use std::sync::Arc;

pub(crate) fn jobs(config: &Pull) -> Jobs {
    let mut jobs = Jobs::new();
    for profile in types(config) {
        for (name, program) in &config.listed {
            let settings = settings(config);
            let mut preset = TargetDefaults::new(&format!("pyroscope.scrape.{}", profile.word()), &settings);
            preset.path = profile.path().to_owned();
            if profile.is_timed() {
                let seconds = config.interval.as_secs().saturating_sub(1).max(1);
                preset.params.insert("seconds".to_owned(), vec![seconds.to_string()]);
            }
            let found = program.targets.iter().map(|address| {
                let own = program.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
                Labels::new(
                    [("service_name", name.as_str())].into_iter().chain(own).chain([("__address__", address.as_str())]),
                )
            });
            let id = format!("profiles/{}/{name}", profile.word());
            let job = relabel::job(&id, settings, preset, &Rules::default(), found);
            jobs.insert(job.id.clone(), Arc::new(job));
        }
    }
    jobs
}
