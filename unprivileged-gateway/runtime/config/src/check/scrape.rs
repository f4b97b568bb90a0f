//! Validates scrape jobs: addresses, relabelling rules, intervals and credentials.

use crate::checker::Checker;
use crate::checker::connection::{check_route, check_tls, oauth2};
use crate::checker::names::{is_name, label_names, namespaces};
use crate::connection::split_dns_target;
use crate::yaml_tree::join;
use crate::{HttpSdJob, Relabel, Role, RoleObjects, Scheme, Scrape, ScrapeSettings, TargetAccess};
use metrics::relabel::Rules;
use model::names::Names;

use std::time::Duration;

/// The range of every interval below `scrape`.
pub const INTERVAL_MIN: Duration = Duration::from_millis(100);
pub const INTERVAL_MAX: Duration = Duration::from_secs(24 * 3600);
/// The range of `refresh` in HTTP discovery.
const REFRESH_MIN: Duration = Duration::from_secs(1);
const REFRESH_MAX: Duration = Duration::from_secs(24 * 3600);
const TIMEOUT_MIN: Duration = Duration::from_millis(1);

pub(super) fn jobs(scrape: &Scrape, checker: &mut Checker<'_>) {
    for (section, name, job) in scrape.jobs() {
        job_settings(checker, &format!("scrape.{section}.{name}"), name, job);
    }
    for (name, job) in &scrape.http {
        http_job(checker, &format!("scrape.http.{name}"), job);
    }
    for (name, job) in &scrape.kubernetes {
        role_objects(checker, &format!("scrape.kubernetes.{name}"), &job.objects);
    }
    for (name, job) in &scrape.listed {
        let path = format!("scrape.static.{name}");
        if job.targets.is_empty() {
            let message = format!("`{path}.targets` is empty, so nothing is scraped");
            checker.warning(&join(&path, "targets"), message, "add a target, such as 127.0.0.1:9100");
        }
        // A rule may turn the target into a parameter for an exporter at another address.
        let is_rewritten = job.requested.relabel.iter().any(|rule| rule.rule().target_label == "__address__");
        for (at, target) in
            job.targets.iter().enumerate().filter(|(_, target)| !is_rewritten || split_dns_target(target).is_some())
        {
            address(checker, &format!("{path}.targets.{at}"), target);
        }
    }
    for (name, job) in &scrape.files {
        let path = format!("scrape.files.{name}");
        if job.paths.is_empty() {
            let message = format!("`{path}.paths` is empty, so no file is read");
            checker.warning(&join(&path, "paths"), message, "add a file, such as /etc/bulkhead/targets/*.yaml");
        }
        for (at, file) in job.paths.iter().enumerate() {
            if file.to_string_lossy().replace("${", "").contains(['{', '[', '?']) {
                let path = format!("{path}.paths.{at}");
                let message = format!("`{path}` has `{{`, `[` or `?`, which match only themselves");
                checker.warning(&path, message, "the only wildcard is `*` in the file name; list several paths");
            }
            if file.parent().is_some_and(|directory| directory.to_string_lossy().contains('*')) {
                let message = format!("`{path}.paths.{at}` has an unsupported `*`");
                checker.error(
                    &format!("{path}.paths.{at}"),
                    message,
                    "use `*` only in the file name, as in targets/*.yaml",
                );
            }
        }
    }
}

fn http_job(checker: &mut Checker<'_>, path: &str, job: &HttpSdJob) {
    checker.within(&join(path, "refresh"), job.refresh, REFRESH_MIN, REFRESH_MAX);
    let url = job.url.parse::<http::Uri>().ok().filter(|url| matches!(url.scheme_str(), Some("http" | "https")));
    match url.as_ref().and_then(http::Uri::authority) {
        Some(authority) if authority.as_str().contains('@') => {
            let help = "move the user and the password to `discovery.auth.basic`";
            checker.error(&join(path, "url"), format!("`{path}.url` contains credentials"), help);
        }
        Some(authority) if has_valid_host_and_port(authority) => {}
        _ => {
            let help = "use a full URL, such as https://cmdb.example.org/targets";
            checker.error(&join(path, "url"), format!("`{path}.url` is not a valid http:// or https:// URL"), help);
        }
    }
    if job.discovery.max_size == 0 {
        let path = join(path, "discovery.max_size");
        checker.error(
            &path,
            format!("`{path}` is 0, so every response would be too large"),
            "remove the key, or set a larger size",
        );
    }
    access(checker, &join(path, "discovery"), job.discovery.access());
}

fn has_valid_host_and_port(authority: &http::uri::Authority) -> bool {
    let has_port = authority.as_str() != authority.host();
    !authority.host().is_empty() && (!has_port || authority.port_u16().is_some_and(|port| port > 0))
}

pub(super) fn role_objects(checker: &mut Checker<'_>, path: &str, job: &RoleObjects) {
    namespaces(checker, &join(path, "namespaces"), &job.namespaces);
    for (at, message, help) in job.role.selector_errors(&job.selectors) {
        let selector = format!("{path}.selectors.{at}");
        if !checker.has_tainted_part(&selector) {
            checker.error(&selector, format!("`{selector}`: {message}"), &help);
        }
    }
    let role = job.role;
    let attach = job.attach_metadata;
    let has_pods = matches!(role, Role::Pod | Role::Endpoints | Role::EndpointSlice);
    let unused = [
        ("namespaces", role == Role::Node && !job.namespaces.is_empty()),
        ("own_namespace", role == Role::Node && job.own_namespace),
        ("attach_metadata.namespace", role == Role::Node && attach.namespace),
        ("attach_metadata.node", !has_pods && attach.node),
        ("attach_metadata.deployment", !has_pods && attach.deployment),
        ("attach_metadata.job", !has_pods && attach.job),
        ("attach_metadata.cronjob", !has_pods && attach.cronjob),
    ];
    for (key, _) in unused.into_iter().filter(|(_, is_unused)| *is_unused) {
        checker.warning(&join(path, key), format!("`{path}.{key}` has no effect with the role `{role}`"), "remove it");
    }
    if role == Role::Pod && !attach.node && job.selectors.iter().any(|selector| selector.role == Role::Node) {
        let message = format!("the selector for nodes in `{path}.selectors` has no effect");
        checker.warning(&join(path, "selectors"), message, "add `attach_metadata: { node: true }`");
    }
}

/// Checks a target, which is `HOST:PORT` or a DNS name that resolves to several targets.
pub(super) fn address(checker: &mut Checker<'_>, path: &str, target: &str) {
    if let Some(name) = target.strip_prefix("dnssrv+") {
        if name.is_empty() || name.contains([':', '/']) {
            let message = format!("`{path}` is not of the form dnssrv+NAME");
            checker.error(
                path,
                message,
                "omit the port, which comes from the SRV record, as in dnssrv+_metrics._tcp.example.com",
            );
        }
        return;
    }
    let host_and_port = split_dns_target(target).map_or(target, |(_, rest)| rest);
    if host_and_port.contains(',') {
        let message = format!("`{path}` is read as one target, whose host has a comma and cannot be resolved");
        checker.warning(path, message, "write each target as an item of the list");
    } else if host_and_port.contains('+') {
        let message = format!("`{path}` has an unknown prefix before `+`, which is read as part of the host");
        checker.warning(path, message, "use `dns+`, `dns4+`, `dns6+` or `dnssrv+`");
    }
    let is_invalid = |c: char| c.is_whitespace() || "/@?#".contains(c);
    let port =
        host_and_port.rsplit_once(':').map(|(host, port)| (host, port.parse::<u16>().is_ok_and(|port| port > 0)));
    let help = "use HOST:PORT, and set `scheme`, `path` and `params` as keys of the job";
    match port {
        _ if host_and_port.contains(is_invalid) => {
            checker.error(path, format!("`{path}` is not of the form HOST:PORT"), help)
        }
        // Without a port, the scheme's default port is used.
        _ if target.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).is_some_and(is_ipv6) => {}
        None if host_and_port == target && target.contains(|c: char| !c.is_ascii_digit()) => {}
        Some((host, true)) if !host.is_empty() => {}
        _ => checker.error(path, format!("`{path}` has an invalid host or port"), help),
    }
}

fn is_ipv6(text: &str) -> bool {
    text.parse::<std::net::Ipv6Addr>().is_ok()
}

fn job_settings(checker: &mut Checker<'_>, path: &str, name: &str, requested: &ScrapeSettings) {
    if !is_name(name) {
        let help = "use letters, digits, `-` and `_`, starting with a letter or digit";
        checker.error(path, format!("`{name}` is not a valid job name"), help);
    }
    checker.within(&join(path, "interval"), requested.interval, INTERVAL_MIN, INTERVAL_MAX);
    // The default timeout is lowered to a short interval automatically.
    if checker.is_written(&join(path, "timeout")) {
        checker.within(&join(path, "timeout"), requested.timeout, TIMEOUT_MIN, requested.interval.max(TIMEOUT_MIN));
    }
    url_path(checker, &join(path, "path"), &requested.path);
    let allows_utf8 = requested.names == Names::Utf8;
    label_names(checker, &join(path, "labels"), requested.labels.keys(), allows_utf8);
    rules(checker, &join(path, "relabel"), &requested.relabel, allows_utf8);
    rules(checker, &join(path, "metric_relabel"), &requested.metric_relabel, allows_utf8);
    access(checker, path, requested.access());
    if requested.tls.is_some()
        && requested.scheme == Scheme::Http
        && requested.relabel.is_empty()
        && !requested.route.has_tls_proxy()
    {
        let message = format!("`{path}.tls` has no effect, because the targets are scraped over http");
        checker.warning(&join(path, "tls"), message, "add `scheme: https`, or remove `tls`");
    }
}

pub(super) fn url_path(checker: &mut Checker<'_>, path: &str, text: &str) {
    if !text.starts_with('/') || text.contains(['?', '#']) {
        let message = format!("`{path}` is not a valid URL path");
        checker.error(path, message, "start it with `/`, and put query parameters into `params`");
    }
}

pub(super) fn rules(checker: &mut Checker<'_>, path: &str, rules: &[Relabel], allows_utf8: bool) {
    for (at, rule) in rules.iter().enumerate() {
        if let Err(bad) = Rules::with_utf8(&[rule.rule()], allows_utf8) {
            let help = match Rules::with_utf8(&[rule.rule()], true) {
                Ok(_) => "correct the name, or add `names: utf8` to the job if labels have such names",
                Err(_) => "rules have the same syntax as Prometheus' relabel_configs",
            };
            checker.error(&format!("{path}.{at}"), format!("`{path}.{at}` is invalid: {}", bad.why), help);
        }
    }
}

pub(super) fn access(checker: &mut Checker<'_>, path: &str, requested: TargetAccess<'_>) {
    if let Some(auth) = requested.auth {
        if auth.bearer.is_some() {
            checker.inline_secret(&join(path, "auth.bearer"), "bearer_file");
        }
        if auth.basic.is_some() {
            checker.inline_secret(&join(path, "auth.basic.password"), "password_file");
        }
    }
    if let Some(to) = requested.oauth2 {
        oauth2(checker, &join(path, "oauth2"), to);
        if requested.auth.is_some() {
            let message = format!("`{path}` has both `auth` and `oauth2`");
            checker.error(&join(path, "oauth2"), message, "both set the Authorization header; remove one of them");
        }
    }
    if let Some(tls) = &requested.tls {
        check_tls(checker, &join(path, "tls"), tls);
    }
    check_route(checker, path, requested.route, crate::ProxyChoice::Off);
}

#[cfg(test)]
mod tests {
    use crate::{FakeEnvironment, Request, load};

    fn errors(text: &str) -> String {
        let file = tempfile::NamedTempFile::new().expect("failed to create a temporary file");
        std::fs::write(&file, format!("storage: {{ path: /nowhere }}\nlocal_view: {{}}\n{text}"))
            .expect("failed to write the file");
        let request = Request { files: vec![file.path().to_owned()], ..Request::default() };
        load(&request, &FakeEnvironment::default()).err().map(|findings| findings.to_string()).unwrap_or_default()
    }

    #[test]
    fn the_url_of_a_list_needs_a_scheme_a_host_and_a_valid_port() {
        let of_url = |url: &str| errors(&format!("scrape: {{ http: {{ a: {{ url: '{url}' }} }} }}"));
        for url in ["ftp://x", "http://", "cmdb/x", "cmdb:80", "http://:80/", "http://x:99999/", "http://x:0"] {
            assert!(of_url(url).contains("is not a valid http:// or https:// URL"), "{url}");
        }
        for url in ["http://x", "https://[::1]:8443/a?b=c", "http://[::1]/"] {
            assert_eq!(of_url(url), "");
        }
    }

    #[test]
    fn a_misplaced_key_is_not_masked_because_a_section_of_jobs_has_its_name() {
        assert!(crate::schema::is_harmless_key("http") && !crate::schema::is_harmless_key("bearer"));
    }

    #[test]
    fn intervals_range_from_100_ms_to_a_day_in_every_section() {
        let sections =
            ["static: { a: { targets: [ a ], X } }", "host: { X }", "podmonitors: { X }", "annotated_pods: { X }"];
        for section in sections {
            let is_valid = |interval: &str| {
                let section = section.replace('X', &format!("interval: {interval}"));
                errors(&format!("kubernetes: {{}}\nscrape: {{ {section} }}")).is_empty()
            };
            assert_eq!(["99ms", "100ms", "1d", "25h"].map(is_valid), [false, true, true, false], "{section}");
        }
        assert_eq!(errors("scrape: { static: { a: { targets: [ a ], interval: 100ms, timeout: 80ms } } }"), "");
    }

    #[test]
    fn a_target_needs_no_port() {
        assert_eq!(errors("scrape: { static: { a: { targets: [ meter, 192.0.2.1, '[fd00::1]' ] } } }"), "");
    }

    #[test]
    fn utf8_names_in_labels_and_rules_need_the_key_names() {
        let job = "scrape: { static: { a: { targets: [ a ], X } } }";
        let destination = "send: { remote_write: { a: { url: 'http://127.0.0.1:1/a', X } } }";
        let table = [
            (job, "labels: { a.b: c }"),
            (job, "relabel: [ { target_label: a.b } ]"),
            (job, "metric_relabel: [ { source_labels: [ a.b ], action: drop } ]"),
            (destination, "external_labels: { a.b: c }"),
            (destination, "write_relabel: [ { target_label: a.b } ]"),
        ];
        for (section, keys) in table {
            assert!(errors(&section.replace('X', keys)).contains("a.b"), "{keys}");
            assert_eq!(errors(&section.replace('X', &format!("names: utf8, {keys}"))), "");
        }
    }
}
