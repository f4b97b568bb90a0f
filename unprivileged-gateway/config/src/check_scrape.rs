//! Checks of scrape jobs: addresses, rules, times, credentials.

use crate::check::Checker;
use crate::check_send::{is_label, is_name, oauth2};
use crate::validate::join;
use crate::{Relabel, Scheme, Scrape, ScrapeSettings};
use model::relabel::Rules;
use std::path::Path;
use std::time::Duration;

/// Shortest and longest interval of `scrape`.
pub(super) const INTERVAL_MIN: Duration = Duration::from_secs(1);
pub(super) const INTERVAL_MAX: Duration = Duration::from_secs(3600);
/// Shortest `timeout`.
const TIMEOUT_MIN: Duration = Duration::from_millis(100);

pub(super) fn jobs(scrape: &Scrape, judge: &mut Checker<'_>) {
    for (name, job) in &scrape.listed {
        let path = format!("scrape.static.{name}");
        asked(judge, &path, name, &job.asked);
        if job.targets.is_empty() {
            let message = format!("`{path}.targets` is empty: nothing is asked");
            judge.warning(&join(&path, "targets"), message, "name a target, such as 127.0.0.1:9100");
        }
        // A rule may make a parameter of a target, for an exporter at another address.
        let is_rewritten = job.asked.relabel.iter().any(|rule| rule.rule().target_label == "__address__");
        for (at, target) in
            job.targets.iter().enumerate().filter(|(_, target)| !is_rewritten || target.starts_with("dns+"))
        {
            address(judge, &format!("{path}.targets.{at}"), target);
        }
    }
    for (name, job) in &scrape.files {
        let path = format!("scrape.files.{name}");
        asked(judge, &path, name, &job.asked);
        if job.paths.is_empty() {
            let message = format!("`{path}.paths` is empty: no file is read");
            judge.warning(&join(&path, "paths"), message, "name a file, such as /etc/bulkhead/targets/*.yaml");
        }
        for (at, file) in job.paths.iter().enumerate() {
            let stars = |part: &Path| part.to_string_lossy().matches('*').count();
            let (all, last) = (stars(file), file.file_name().map_or(0, |last| stars(Path::new(last))));
            if all > 1 || all != last {
                let message = format!("`{path}.paths.{at}` has a `*` where none may be");
                judge.error(
                    &format!("{path}.paths.{at}"),
                    message,
                    "one `*` may stand in the last part: targets/*.yaml",
                );
            }
        }
    }
}

/// `HOST:PORT`, or a name for several.
pub(super) fn address(judge: &mut Checker<'_>, path: &str, target: &str) {
    if let Some(name) = target.strip_prefix("dnssrv+") {
        if name.is_empty() || name.contains([':', '/']) {
            let message = format!("`{path}` is not dnssrv+NAME");
            judge.error(path, message, "an SRV name brings its ports: dnssrv+_metrics._tcp.example.com");
        }
        return;
    }
    let host_and_port = target.strip_prefix("dns+").unwrap_or(target);
    let odd = |c: char| c.is_whitespace() || "/@?#".contains(c);
    let port =
        host_and_port.rsplit_once(':').map(|(host, port)| (host, port.parse::<u16>().is_ok_and(|port| port > 0)));
    let help = "write HOST:PORT; `scheme`, `path` and `params` are keys of the job";
    match port {
        _ if host_and_port.contains(odd) => judge.error(path, format!("`{path}` is not HOST:PORT"), help),
        // The port is that of the scheme.
        None if host_and_port == target && target.contains(|c: char| !c.is_ascii_digit()) => {}
        Some((host, true)) if !host.is_empty() => {}
        _ => judge.error(path, format!("`{path}` has no usable port or host"), help),
    }
}

fn asked(judge: &mut Checker<'_>, path: &str, name: &str, asked: &ScrapeSettings) {
    if !is_name(name) {
        let help = "use letters, digits, `-` and `_`, starting with a letter or digit";
        judge.error(path, format!("`{name}` cannot be the name of a job"), help);
    }
    judge.within(&join(path, "interval"), asked.interval, INTERVAL_MIN, INTERVAL_MAX);
    // The usual timeout gives way to a short interval by itself.
    if judge.is_written(&join(path, "timeout")) {
        judge.within(&join(path, "timeout"), asked.timeout, TIMEOUT_MIN, asked.interval.max(TIMEOUT_MIN));
    }
    if !asked.path.starts_with('/') || asked.path.contains(['?', '#']) {
        let message = format!("`{path}.path` is not a path");
        judge.error(&join(path, "path"), message, "begin with `/`; parameters go into `params`");
    }
    for label in asked.labels.keys().filter(|label| !is_label(label)) {
        let message = format!("`{label}` cannot be the name of a label");
        judge.error(&format!("{path}.labels.{label}"), message, "use letters, digits and `_`, not two at the start");
    }
    rules(judge, &join(path, "relabel"), &asked.relabel);
    rules(judge, &join(path, "metric_relabel"), &asked.metric_relabel);
    access(judge, path, asked);
}

fn rules(judge: &mut Checker<'_>, path: &str, rules: &[Relabel]) {
    for (at, rule) in rules.iter().enumerate() {
        if let Err(bad) = Rules::new(&[rule.rule()]) {
            let message = format!("`{path}.{at}` cannot be used: {}", bad.why);
            judge.error(
                &format!("{path}.{at}"),
                message,
                "the keys and their meaning are those of Prometheus' relabel_configs",
            );
        }
    }
}

fn access(judge: &mut Checker<'_>, path: &str, asked: &ScrapeSettings) {
    if let Some(auth) = &asked.auth {
        if auth.bearer.is_some() {
            judge.inline_secret(&join(path, "auth.bearer"), "bearer_file");
        }
        if auth.basic.is_some() {
            judge.inline_secret(&join(path, "auth.basic.password"), "password_file");
        }
    }
    if let Some(to) = &asked.oauth2 {
        oauth2(judge, &join(path, "oauth2"), to);
        if asked.auth.is_some() {
            let message = format!("`{path}` has both `auth` and `oauth2`");
            judge.error(&join(path, "oauth2"), message, "both write the header Authorization; keep one of them");
        }
    }
    if let Some(tls) = &asked.tls {
        if tls.cert_file.is_some() != tls.key_file.is_some() {
            let message = format!("`{path}.tls` has one of `cert_file` and `key_file`");
            judge.error(&join(path, "tls"), message, "a client certificate needs both; name both or neither");
        }
        if asked.scheme == Scheme::Http && asked.relabel.is_empty() {
            let message = format!("`{path}.tls` is not used: its targets are spoken to over http");
            judge.warning(&join(path, "tls"), message, "add `scheme: https`, or remove `tls`");
        }
    }
    if let Some(proxy) = &asked.proxy
        && !["http://", "https://"].iter().any(|scheme| proxy.starts_with(scheme))
    {
        let message = format!("`{path}.proxy` must begin with http:// or https://");
        judge.error(&join(path, "proxy"), message, "write the whole URL, such as http://proxy:3128");
    }
}
