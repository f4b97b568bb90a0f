//! Validates the section `profiles`.

use super::scrape;
use crate::checker::Checker;
use crate::checker::names::is_label;
use crate::{Config, ProfileRequests, Pull};
use std::time::Duration;

/// The range of `profiles.cpu.window`.
const WINDOW_MIN: Duration = Duration::from_secs(1);
const WINDOW_MAX: Duration = Duration::from_secs(300);
/// The range of `profiles.pull.interval`. A CPU profile covers one second less than the interval.
const PULL_MIN: Duration = Duration::from_secs(2);
const PULL_MAX: Duration = Duration::from_secs(3600);

pub(super) fn check(config: &Config, checker: &mut Checker<'_>) {
    let Some(profiles) = &config.profiles else { return };
    if let Some(cpu) = &profiles.cpu {
        checker.within("profiles.cpu.window", cpu.window, WINDOW_MIN, WINDOW_MAX);
    }

    let Some(pull) = &profiles.pull else { return };
    checker.within("profiles.pull.interval", pull.interval, PULL_MIN, PULL_MAX);
    scrape::rules(checker, "profiles.pull.relabel", &pull.relabel, false);
    if !pull.annotated_pods && !pull.relabel.is_empty() {
        let message = "`profiles.pull.relabel` has no effect, because it applies only to annotated pods".to_owned();
        checker.warning("profiles.pull.relabel", message, "move the rules to a job, or remove `annotated_pods: false`");
    }

    for (name, programs) in &pull.listed {
        for (at, target) in programs.targets.iter().enumerate() {
            scrape::address(checker, &format!("profiles.pull.static.{name}.targets.{at}"), target);
        }
    }
    for (name, job) in &pull.kubernetes {
        let path = format!("profiles.pull.kubernetes.{name}");
        scrape::role_objects(checker, &path, &job.objects);
        if config.kubernetes.is_none() && !checker.is_tainted("kubernetes") {
            let message = format!("`{path}` requires the Kubernetes API, but there is no `kubernetes` section");
            checker.warning(&path, message, "add `kubernetes: {}`, or remove this job");
        }
    }
    for (section, name, job) in pull.jobs() {
        requests(checker, &format!("profiles.pull.{section}.{name}"), job, pull);
    }
}

fn requests(checker: &mut Checker<'_>, path: &str, job: &ProfileRequests, pull: &Pull) {
    if let Some(interval) = job.interval {
        checker.within(&format!("{path}.interval"), interval, PULL_MIN, PULL_MAX);
    }
    scrape::access(checker, path, job.access());
    scrape::rules(checker, &format!("{path}.relabel"), &job.relabel, false);

    if !job.path_prefix.is_empty() {
        scrape::url_path(checker, &format!("{path}.path_prefix"), &job.path_prefix);
    }
    for (kind, text) in &job.paths {
        let at = format!("{path}.paths.{kind}");
        scrape::url_path(checker, &at, text);
        if !pull.types_of(job).contains(kind) {
            let message = format!("`{at}` has no effect, because `types` does not list `{kind}`");
            checker.warning(&at, message, "add the type, or remove the path");
        }
    }

    for label in job.labels.keys().filter(|label| !is_label(label)) {
        let message = format!("`{label}` is not a valid label name");
        let help = "use letters, digits and `_`, and do not start with a digit or `__`";
        checker.error(&format!("{path}.labels.{label}"), message, help);
    }
}
