//! Validates destinations: addresses, credentials, headers and names.

use super::checker::Checker;
use super::connection::{check_route, check_tls, oauth2, url};
use super::names::{NAME_CHARS_MAX, is_label, is_name, label_names};
use super::{azure, edge};
use crate::mask::{safe_key, secret_like};
use crate::validate::join;
use crate::{
    Common, Config, Credential, DestinationKind, DestinationRef, DestinationTls, Destinations, Loki, Offer,
    OtlpDestination, Protocol, ProxyChoice, Pyroscope, RemoteWrite, SecretSource,
};
use http::{HeaderName, HeaderValue};
use metrics::relabel::{Rule, Rules};
use model::quantity::print_size;
use model::signal::Signal;
use std::collections::BTreeSet;
use std::time::Duration;

/// The range of `timeout`.
const TIMEOUT_MIN: Duration = Duration::from_millis(100);
const TIMEOUT_MAX: Duration = Duration::from_secs(600);
/// New records wait for up to a second for a fuller batch.
const MAX_AGE_MIN: Duration = Duration::from_secs(2);
/// The minimum `at_most`. A lower value would drop records that are about to be sent.
const AT_MOST_MIN: u64 = 4 << 20;
const RATE_MIN: u64 = 1 << 10;
const LABEL_VALUE_MIN: u64 = 64;
const FRESH_FIRST_MIN: Duration = Duration::from_secs(10);
const LOKI_WINDOW: Duration = Duration::from_secs(3_600);
/// The range of the `expire_after` of offered series.
const EXPIRE_MIN: Duration = Duration::from_secs(1);
const EXPIRE_MAX: Duration = Duration::from_secs(366 * 86_400);
/// Headers that the gateway sets itself.
const OWN_HEADERS: [&str; 8] =
    ["connection", "content-encoding", "content-length", "content-type", "host", "te", "transfer-encoding", "upgrade"];

pub(super) fn send(send: &Destinations, checker: &mut Checker<'_>) {
    for (name, to) in send.all() {
        let path = format!("send.{}.{name}", to.kind());
        check_name(checker, &path, name, to, send);
        // A listener has none of the keys of a connection.
        if to.kind() != DestinationKind::Prometheus {
            common(checker, &path, to.common());
        }

        match to {
            DestinationRef::Loki(to) => loki_rules(checker, &path, to),
            DestinationRef::Otlp(to) => otlp_rules(checker, &path, to),
            DestinationRef::Pyroscope(to) => pyroscope_rules(checker, &path, to),
            DestinationRef::RemoteWrite(to) => remote_write_rules(checker, &path, to),
            DestinationRef::Prometheus(to) => offer_rules(checker, &path, to),
            DestinationRef::Edge(to) => edge::send(checker, &path, to),
        }
    }
    renames(checker, send);
}

/// Checks the settings of each destination's backlog, and its `at_most` against `storage.max`.
pub(super) fn at_most(config: &Config, checker: &mut Checker<'_>) {
    for (name, to) in config.send.all() {
        let kind = to.kind();
        let common = to.common();
        if common.max_age.is_some_and(|age| age < MAX_AGE_MIN) {
            let at = format!("send.{kind}.{name}.max_age");
            let message = format!("`{at}` is so short that records would be dropped before they are first sent");
            checker.error(&at, message, "set it to at least `2s`, or remove the key");
        }
        if let Some(rate) = common.max_rate {
            checker.at_least(&format!("send.{kind}.{name}.max_rate"), rate, RATE_MIN);
        }
        if let Some(window) = common.fresh_first {
            fresh_first(checker, &format!("send.{kind}.{name}.fresh_first"), to, window);
        }

        let Some(at_most) = common.at_most else { continue };
        let at = format!("send.{kind}.{name}.at_most");
        checker.at_least(&at, at_most, AT_MOST_MIN);
        let max = config.storage.max;
        if at_most >= max {
            let message = format!(
                "`{at}` is {} and `storage.max` is {}, so the WAL fills up before the limit is reached",
                print_size(at_most),
                print_size(max)
            );
            checker.warning(&at, message, "set it to less than `storage.max`, or remove the key");
        }
    }
}

fn fresh_first(checker: &mut Checker<'_>, at: &str, to: DestinationRef<'_>, window: Duration) {
    checker.within(at, window, FRESH_FIRST_MIN, EXPIRE_MAX);
    if matches!(to, DestinationRef::Edge(edge) if edge.signals == [Signal::Metrics]) {
        let message = format!("`{at}` has no effect, because another gateway always gets metrics in order");
        checker.warning(at, message, "remove the key");
    }
    if matches!(to, DestinationRef::Loki(_)) && window > LOKI_WINDOW {
        let message =
            format!("`{at}` is more than an hour, after which Loki by default rejects a stream's older lines");
        checker.warning(at, message, "set it to less than half of Loki's `max_chunk_age`");
    }
}

fn check_name(checker: &mut Checker<'_>, path: &str, name: &str, to: DestinationRef<'_>, send: &Destinations) {
    let help = format!("use at most {NAME_CHARS_MAX} letters, digits, `-` and `_`, starting with a letter or digit");
    if !is_name(name) {
        checker.error(path, format!("`{name}` is not a valid destination name"), help.clone());
    }
    let Some(was) = &to.common().was else { return };
    let at = join(path, "was");
    if was == name {
        checker.error(
            &at,
            format!("`{at}` is the destination's own name"),
            "set it to the previous name, or remove the key",
        );
    } else if send.find(&format!("{}/{was}", to.kind())).is_some() {
        let message = format!("`{at}` refers to `{was}`, which is still configured");
        checker.error(&at, message, "remove the old destination, or remove `was`");
    } else if !is_name(was) {
        checker.error(&at, format!("`{was}` is not a valid destination name"), help);
    }
}

fn renames(checker: &mut Checker<'_>, send: &Destinations) {
    let mut seen = BTreeSet::new();
    for (name, to) in send.all() {
        if let Some(was) = &to.common().was
            && !seen.insert((to.kind(), was))
        {
            let kind = format!("send.{}", to.kind());
            let message = format!("two destinations below `{kind}` have `was: {was}`");
            checker.error(
                &format!("{kind}.{name}.was"),
                message,
                "only one of them can take over the position in the WAL; remove `was` from the other",
            );
        }
    }
}

fn common(checker: &mut Checker<'_>, path: &str, common: &Common) {
    checker.within(&join(path, "timeout"), common.timeout, TIMEOUT_MIN, TIMEOUT_MAX);
    credential(checker, path, &common.credential);
    check_route(checker, path, &common.route, ProxyChoice::Environment);
    if let Some(DestinationTls::On(tls)) = &common.tls {
        check_tls(checker, &join(path, "tls"), tls);
    }
    for (name, value) in &common.headers {
        header(checker, &join(path, "headers"), name, value, common.credential != Credential::None);
    }
}

fn credential(checker: &mut Checker<'_>, path: &str, credential: &Credential) {
    match credential {
        Credential::None | Credential::Basic(_) | Credential::Bearer(_) => {}
        // Scrape jobs share this check, so it covers the secret too.
        Credential::OAuth2(to) => return oauth2(checker, &join(path, "oauth2"), to),
        Credential::AzureAd(azure) => azure::check(checker, &join(path, "azuread"), azure),
    }
    for secret in credential.secrets().iter().filter(|secret| matches!(secret.source, SecretSource::Inline(_))) {
        let key = secret.key.rsplit('.').next().unwrap_or_default();
        checker.inline_secret(&join(path, secret.key), &format!("{key}_file"));
    }
    if let Some((key, tls)) = credential.token_server_tls() {
        check_tls(checker, &join(path, key), tls);
    }
}

fn header(checker: &mut Checker<'_>, path: &str, name: &str, value: &SecretSource, has_credentials: bool) {
    let at = join(path, name);
    let lower = name.to_ascii_lowercase();
    if HeaderName::from_bytes(name.as_bytes()).is_err() {
        checker.error(&at, format!("`{}` is not a valid header name", safe_key(name)), "use letters, digits and `-`");
    } else if OWN_HEADERS.contains(&lower.as_str()) {
        checker.error(&at, format!("the header `{name}` is set by the gateway and cannot be overridden"), "remove it");
    } else if lower == "authorization" && has_credentials {
        let message = format!("`{at}` and the destination's own credentials are mutually exclusive");
        checker.error(&at, message, "remove one of them");
    } else if let SecretSource::Inline(secret) = value {
        if HeaderValue::from_bytes(secret.expose().as_bytes()).is_err() {
            checker.error(&at, format!("`{at}` is not a valid header value"), "remove its control characters");
        } else if secret_like(name) || lower == "cookie" {
            checker.inline_secret(&at, &format!("{name}: {{ file: PATH }}"));
        }
    }
}

fn loki_rules(checker: &mut Checker<'_>, path: &str, loki: &Loki) {
    if let Some(uri) = url(checker, &join(path, "url"), &loki.url) {
        tls_agrees(checker, path, "url", uri.scheme_str() == Some("https"), &loki.common);
        if matches!(uri.path(), "" | "/") {
            let message = format!("`{path}.url` has no path");
            checker.warning(&join(path, "url"), message, "Loki's push path is /loki/api/v1/push");
        }
    }
    external_labels(checker, path, loki.external_labels.keys());
    for label in loki.attribute_labels.iter().flat_map(|all| all.keys()).filter(|it| !super::names::is_label(it)) {
        let help = "write `LABEL: ATTRIBUTE`, as in `service_name: service.name`";
        checker.error(
            &format!("{path}.attribute_labels.{label}"),
            format!("`{label}` is not a valid label name"),
            help,
        );
    }

    let limits = &loki.limits;
    let sizes = [("line", limits.line), ("label_name", limits.label_name), ("label_value", limits.label_value)];
    for (key, value) in &sizes {
        checker.at_least(&format!("{path}.limits.{key}"), *value, 1);
    }
    if limits.label_names == 0 {
        checker.error(
            &format!("{path}.limits.label_names"),
            "the label limit is 0, but a stream needs at least one label".to_owned(),
            "set it to 1 or more",
        );
    }
}

fn pyroscope_rules(checker: &mut Checker<'_>, path: &str, to: &Pyroscope) {
    if let Some(uri) = url(checker, &join(path, "url"), &to.url) {
        tls_agrees(checker, path, "url", uri.scheme_str() == Some("https"), &to.common);
        if uri.path().ends_with("/Push") || uri.path().ends_with("/ingest") {
            let message = format!("`{path}.url` includes the push path, which is appended automatically");
            checker.warning(&join(path, "url"), message, "use the base URL, such as http://HOST:4040");
        }
    }
    external_labels(checker, path, to.external_labels.keys());
    let limits = &to.limits;
    checker.at_least(&format!("{path}.limits.request"), limits.request, 1 << 10);
    checker.at_least(&format!("{path}.limits.profile"), limits.profile, 1 << 10);
    let sizes = [("label_name", limits.label_name), ("label_value", limits.label_value)];
    for (key, value) in &sizes {
        checker.at_least(&format!("{path}.limits.{key}"), *value, 1);
    }
    if limits.label_names == 0 {
        let message = "the label limit is 0, but a profile needs at least one label".to_owned();
        checker.error(&format!("{path}.limits.label_names"), message, "set it to 1 or more");
    }
}

fn remote_write_rules(checker: &mut Checker<'_>, path: &str, to: &RemoteWrite) {
    if let Some(uri) = url(checker, &join(path, "url"), &to.url) {
        tls_agrees(checker, path, "url", uri.scheme_str() == Some("https"), &to.common);
        if matches!(uri.path(), "" | "/") {
            let message = format!("`{path}.url` has no path");
            checker.warning(
                &join(path, "url"),
                message,
                "the path is /api/v1/write for Prometheus, and /api/v1/push for Mimir",
            );
        }
    }
    if !matches!(to.protocol, 1 | 2) {
        let message = format!("`{path}.protocol` is {}, which is not a version of remote write", to.protocol);
        checker.error(&join(path, "protocol"), message, "use 1, or 2 if the receiver supports it");
    }
    series_rules(checker, path, to);
    if let Some(bytes) = to.limits.label_value {
        checker.at_least(&join(path, "limits.label_value"), bytes, LABEL_VALUE_MIN);
    }
    for (key, value) in [("samples", to.limits.samples), ("requests", to.limits.requests)] {
        if value == 0 {
            let at = format!("{path}.limits.{key}");
            checker.error(&at, format!("`{at}` is 0, so nothing could be sent"), "set it to 1 or more");
        }
    }
}

fn series_rules(checker: &mut Checker<'_>, path: &str, to: &RemoteWrite) {
    let allows_utf8 = to.names.is_some();
    // Receivers give a meaning to some reserved names, such as Mimir's `__replica__`.
    let is_reserved = |name: &str| name != "__name__" && name.starts_with("__") && is_label(&format!("a{name}"));
    let names = to.external_labels.keys().filter(|name| !is_reserved(name));
    label_names(checker, &join(path, "external_labels"), names, allows_utf8);
    let rules: Vec<Rule> = to.write_relabel.iter().map(crate::Relabel::rule).collect();
    if let Err(bad) = Rules::with_utf8(&rules, allows_utf8) {
        let at = format!("{path}.write_relabel.{}", bad.at);
        checker.error(
            &at,
            format!("`{at}` is invalid: {}", bad.why),
            "rules have the same syntax as Prometheus' write_relabel_configs",
        );
    }
}

fn offer_rules(checker: &mut Checker<'_>, path: &str, Offer { settings, writer }: &Offer) {
    series_rules(checker, path, writer);
    checker.within(&join(path, "expire_after"), settings.expire_after, EXPIRE_MIN, EXPIRE_MAX);
    if settings.max_series == 0 {
        let at = join(path, "max_series");
        checker.error(&at, format!("`{at}` is 0, so nothing could be shown"), "set it to 1 or more");
    }
    if settings.prefix.as_ref().is_some_and(|prefix| !is_label(prefix)) {
        let at = join(path, "prefix");
        let help = "use letters, digits and `_`, and do not start with a digit";
        checker.error(&at, format!("`{at}` cannot be a part of a metric's name"), help);
    }
}

fn external_labels<'a>(checker: &mut Checker<'_>, path: &str, names: impl Iterator<Item = &'a String>) {
    for name in names.filter(|name| !is_label(name)) {
        let message = format!("`{name}` is not a valid label name");
        let help = "use letters, digits and `_`, and do not start with a digit or `__`";
        checker.error(&format!("{path}.external_labels.{name}"), message, help);
    }
}

fn otlp_rules(checker: &mut Checker<'_>, path: &str, otlp: &OtlpDestination) {
    endpoint(checker, path, otlp);
    if let Some(end) = crate::destination::signal_path_in(&otlp.endpoint).filter(|_| otlp.protocol == Protocol::Http) {
        let at = join(path, "endpoint");
        let message = format!("`{at}` ends in `{end}`, but the path of each signal is appended automatically");
        checker.warning(&at, message, format!("remove `{end}`"));
    }
    checker.at_least(&join(path, "limits.request"), otlp.limits.request, 1 << 10);
    let at = join(path, "signals");
    if otlp.signals.is_empty() {
        checker.error(
            &at,
            format!("`{at}` is empty"),
            "list at least one signal, or remove the key to send logs, traces and metrics",
        );
    }
    let mut seen = BTreeSet::new();
    for (index, signal) in otlp.signals.iter().enumerate() {
        if !seen.insert(signal) {
            checker.error(&format!("{at}.{index}"), format!("`{at}` lists {signal} twice"), "remove the duplicate");
        }
    }
}

fn endpoint(checker: &mut Checker<'_>, path: &str, otlp: &OtlpDestination) {
    let at = join(path, "endpoint");
    if otlp.endpoint.contains("://") {
        let Some(uri) = url(checker, &at, &otlp.endpoint) else { return };
        tls_agrees(checker, path, "endpoint", uri.scheme_str() == Some("https"), &otlp.common);
        if otlp.protocol == Protocol::Grpc && !matches!(uri.path(), "" | "/") {
            let message = format!("`{at}` has a path, which OTLP over gRPC does not support");
            checker.error(&at, message, "remove the path, or set `protocol: http`");
        }
        return;
    }
    let Some(uri) = url(checker, &at, &format!("http://{}", otlp.endpoint)) else { return };
    if !matches!(uri.path(), "" | "/") {
        let message = format!("`{at}` has a path but no scheme");
        checker.error(&at, message, "use a full URL that starts with http:// or https://");
    } else if uri.port_u16().is_none() {
        checker.error(&at, format!("`{at}` has no port"), "use HOST:4317 for gRPC, or HOST:4318 for HTTP");
    }
    if otlp.common.tls.is_none() {
        let message = format!("`{at}` has no scheme, and `{path}` does not specify whether to use TLS");
        let help = "add `tls: {}` to use TLS with the system's CAs, or `tls: off` to send unencrypted";
        checker.error(&at, message, help);
    }
}

/// The scheme determines whether TLS is used, so a `tls` key that contradicts it is an error.
fn tls_agrees(checker: &mut Checker<'_>, path: &str, key: &str, https: bool, common: &Common) {
    let message = match (https, &common.tls) {
        (true, Some(DestinationTls::Off)) => format!("`{path}.{key}` is https, but `{path}.tls` is off"),
        (false, Some(DestinationTls::On(_))) if !common.route.has_tls_proxy() => {
            format!("`{path}.{key}` is http, but `{path}.tls` has TLS settings")
        }
        _ => return,
    };
    checker.error(&join(path, "tls"), message, "change the scheme, or remove `tls`");
}
