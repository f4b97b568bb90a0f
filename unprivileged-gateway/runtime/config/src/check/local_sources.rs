//! Validates local sources: sockets, names and intervals, and that each source has a destination.

use super::scrape::{self, INTERVAL_MAX, INTERVAL_MIN};
use super::{node_logs, parse, profiles};
use crate::checker::Checker;
use crate::checker::names::{is_label, is_name};
use crate::yaml_tree::join;
use crate::{Config, ContainerRules, Logs, Scrape};
use model::signal::Signal;
use std::collections::BTreeSet;
use std::os::unix::ffi::OsStrExt;

/// The maximum length of a Unix socket's path, which is `sun_path` without its NUL.
const SOCKET_PATH_BYTES_MAX: usize = 107;

pub(super) fn check(config: &Config, checker: &mut Checker<'_>) {
    probe(config, checker);
    if let Some(logs) = &config.logs {
        log_rules(logs, checker);
    }
    node_logs::check(config, checker);
    parse::check(config, checker);
    let scrape = config.scrape.as_ref();
    if let Some(scrape) = scrape {
        built_in_metrics(scrape, checker);
        scrape::jobs(scrape, checker);
    }
    profiles::check(config, checker);
    for section in config.container_rules() {
        container_rules(config, section, checker);
    }
    for (path, signal) in sources(config) {
        require_destination(config, checker, path, signal);
    }
}

fn container_rules(config: &Config, section: ContainerRules<'_>, checker: &mut Checker<'_>) {
    for (path, rules) in section.lists() {
        scrape::rules(checker, &path, rules, false);
    }

    if config.kubernetes.is_none() && !checker.is_tainted("kubernetes") {
        let message =
            format!("the rules of `{}` cannot read pods, because there is no `kubernetes` section", section.path);
        checker.warning(section.path, message, "add `kubernetes: {}`");
    }
}

fn built_in_metrics(scrape: &Scrape, checker: &mut Checker<'_>) {
    let sections = [
        ("scrape.self", scrape.own.as_ref().map(|own| (own.interval, "bulkhead"))),
        ("scrape.host", scrape.host.as_ref().map(|host| (host.interval, &host.job[..]))),
        ("scrape.containers", scrape.containers.as_ref().map(|it| (it.interval, &it.job[..]))),
    ];
    let mut jobs = Vec::new();
    for (path, (interval, job)) in sections.into_iter().filter_map(|(path, section)| Some((path, section?))) {
        checker.within(&join(path, "interval"), interval, INTERVAL_MIN, INTERVAL_MAX);
        if job.is_empty() || jobs.contains(&job) {
            let message = format!("`{path}.job` is empty or is that of another section, so their `up` would collide");
            checker.error(&join(path, "job"), message, "give each section its own job");
        }
        jobs.push(job);
    }
    for name in scrape.own.iter().flat_map(|own| own.labels.keys()) {
        if !is_label(name) || name == "job" || name == "instance" {
            let help = "use letters, digits and `_`, and a name other than `job` and `instance`";
            checker.error(&join("scrape.self.labels", name), format!("`{name}` cannot be a label here"), help);
        }
    }
    if scrape.host.as_ref().is_some_and(|host| !host.hwmon && host.sys != crate::HostMetrics::default().sys) {
        let message = "`scrape.host.sys` has no effect, because only `hwmon` reads it".to_owned();
        checker.warning("scrape.host.sys", message, "set `hwmon: true`, or remove the key");
    }
}

/// Returns the path and signal of every configured source other than `receive`.
pub(super) fn sources(config: &Config) -> Vec<(&'static str, Signal)> {
    let logs = config.logs.as_ref();
    let scrape = config.scrape.as_ref();
    let all = [
        ("logs.pods", Signal::Logs, logs.is_some_and(|logs| logs.pods.is_some())),
        ("logs.files", Signal::Logs, logs.is_some_and(|logs| !logs.files.is_empty())),
        ("logs.journal", Signal::Logs, logs.is_some_and(|logs| logs.journal.is_some())),
        ("logs.journals", Signal::Logs, logs.is_some_and(|logs| !logs.journals.is_empty())),
        ("logs.docker", Signal::Logs, logs.is_some_and(|logs| logs.docker.is_some())),
        ("logs.events", Signal::Logs, logs.is_some_and(|logs| logs.events.is_some())),
        ("scrape.self", Signal::Metrics, scrape.is_some_and(|scrape| scrape.own.is_some())),
        ("scrape.host", Signal::Metrics, scrape.is_some_and(|scrape| scrape.host.is_some())),
        ("scrape.containers", Signal::Metrics, scrape.is_some_and(|scrape| scrape.containers.is_some())),
        ("scrape.static", Signal::Metrics, scrape.is_some_and(|scrape| !scrape.listed.is_empty())),
        ("scrape.files", Signal::Metrics, scrape.is_some_and(|scrape| !scrape.files.is_empty())),
        ("scrape.http", Signal::Metrics, scrape.is_some_and(|scrape| !scrape.http.is_empty())),
        ("profiles.pull", Signal::Profiles, config.profiles.as_ref().is_some_and(|profiles| profiles.pull.is_some())),
        ("profiles.cpu", Signal::Profiles, config.profiles.as_ref().is_some_and(|profiles| profiles.cpu.is_some())),
    ];
    let in_kubernetes = scrape.into_iter().flat_map(Scrape::kubernetes_sections).map(|path| (path, Signal::Metrics));
    all.into_iter().filter(|(.., on)| *on).map(|(path, signal, _)| (path, signal)).chain(in_kubernetes).collect()
}

/// Sources that only the probe can read require `probe`.
fn probe(config: &Config, checker: &mut Checker<'_>) {
    if let Some(probe) = &config.probe {
        let length = probe.socket.as_os_str().as_bytes().len();
        if length > SOCKET_PATH_BYTES_MAX {
            let message = format!(
                "`probe.socket` is {length} bytes long; the maximum for a Unix socket is {SOCKET_PATH_BYTES_MAX}"
            );
            checker.error("probe.socket", message, "move the socket to a directory with a shorter path");
        }
        return;
    }
    // A core reads no files itself, but these sections choose the labels of the lines that its edges send.
    let of_edges: &[&str] = if config.receive.edge.is_some() { &["logs.pods", "logs.files"] } else { &[] };
    for path in ["logs.pods", "logs.files", "logs.docker", "profiles.cpu"] {
        if of_edges.contains(&path) {
            continue;
        }
        if sources(config).iter().any(|(source, _)| *source == path) && !checker.is_tainted("probe") {
            let message = format!("`{path}` requires the probe, but there is no `probe` section");
            checker.warning(path, message, "add `probe: {}`, or remove this section");
        }
    }
}

fn log_rules(logs: &Logs, checker: &mut Checker<'_>) {
    for (name, files) in &logs.files {
        if let (Some(unknown), None) = (&files.encoding, files.encoding()) {
            let fix = "use a name from the WHATWG Encoding Standard, such as utf-16le, iso-8859-1, windows-1251, \
                shift_jis, gbk or euc-kr";
            checker.error(&format!("logs.files.{name}.encoding"), format!("unknown encoding `{unknown}`"), fix);
        }
    }
    if let Some(pods) = &logs.pods {
        let mut seen = BTreeSet::new();
        for (at, label) in pods.labels.iter().enumerate().filter(|(_, label)| !seen.insert(*label)) {
            let message = format!("`logs.pods.labels` lists {label} twice");
            checker.error(&format!("logs.pods.labels.{at}"), message, "remove the duplicate");
        }
        if pods.labels.is_empty() {
            let message = "`logs.pods.labels` is empty, but a stream needs at least one label".to_owned();
            checker.error("logs.pods.labels", message, "list at least one label, or remove the key to use all of them");
        }
    }
    for (name, files) in &logs.files {
        let path = format!("logs.files.{name}");
        if !is_name(name) {
            let message = format!("`{name}` is not a valid name for a set of files");
            checker.error(
                &path,
                message,
                "use the NAME of the probe's `--files NAME=GLOB`: letters, digits, `-` and `_`",
            );
        }
        for label in files.labels.keys().filter(|label| !is_label(label)) {
            let message = format!("`{label}` is not a valid label name");
            let help = "use letters, digits and `_`, and do not start with a digit or `__`";
            checker.error(&format!("{path}.labels.{label}"), message, help);
        }
    }
}

/// Warns about a source whose signal no destination accepts.
pub(super) fn require_destination(config: &Config, checker: &mut Checker<'_>, path: &str, signal: Signal) {
    // Scrapes produce series, which an OTLP destination gets only with `series: true`.
    let accepts = |to: crate::DestinationRef<'_>| {
        to.signals().contains(&signal) && (signal != Signal::Metrics || to.takes_series())
    };
    if config.send.all().any(|(_, to)| accepts(to))
        || config.local_view.is_some()
        || checker.is_tainted("send")
        || checker.is_tainted("local_view")
    {
        return;
    }
    let message = match signal {
        Signal::Metrics => format!("`{path}` produces series, but no destination accepts them"),
        _ => format!("`{path}` produces {signal}, but no destination accepts them"),
    };
    if let Some((name, to)) = config.send.all().find(|(_, to)| to.signals().contains(&signal) && !to.takes_series()) {
        let help = format!("set `series: true` below `send.{}.{name}` to send them as OTLP metrics", to.kind());
        return checker.warning(path, message, help);
    }
    let help = match signal {
        Signal::Logs => "add a destination below `send.loki`, or `local_view: {}`",
        Signal::Profiles => "add a destination below `send.pyroscope`, or `local_view: {}`",
        Signal::Metrics => "add a destination below `send.remote_write`, or `local_view: {}`",
        Signal::Traces => "add `local_view: {}` to see them in the web UI",
    };
    checker.warning(path, message, help);
}
