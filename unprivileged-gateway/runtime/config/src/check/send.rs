//! Validates what all destinations share: names, credentials, headers and the limits of the backlog.

use super::azure;
use crate::checker::Checker;
use crate::checker::connection::{check_route, check_tls, oauth2};
use crate::checker::names::{NAME_CHARS_MAX, is_name};
use crate::mask::{safe_key, secret_like};
use crate::yaml_tree::join;
use crate::{Common, Config, Credential, DestinationRef, DestinationTls, Destinations, ProxyChoice, SecretSource};
use http::{HeaderName, HeaderValue};
use model::destination::DestinationClass;
use model::quantity::{print_duration, print_size};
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
const FRESH_FIRST_MIN: Duration = Duration::from_secs(10);
const FRESH_FIRST_MAX: Duration = Duration::from_secs(366 * 86_400);
/// Headers that the gateway sets itself.
const OWN_HEADERS: [&str; 8] =
    ["connection", "content-encoding", "content-length", "content-type", "host", "te", "transfer-encoding", "upgrade"];

pub(super) fn send(send: &Destinations, checker: &mut Checker<'_>) {
    for (name, to) in send.all() {
        let path = format!("send.{}.{name}", to.kind());
        check_name(checker, &path, name, to, send);
        // A listener has none of the keys of a connection.
        if to.class() != DestinationClass::Listener {
            common(checker, &path, to.common());
        }
        to.check(checker, &path);
    }
    renames(checker, send);
}

/// Checks the settings of each destination's backlog, and its `at_most` against `storage.max`.
pub(super) fn at_most(config: &Config, checker: &mut Checker<'_>) {
    for (name, to) in config.send.all() {
        let kind = to.kind();
        let common = to.common();
        let age_min = MAX_AGE_MIN + to.facts().holds_records_for;
        if common.max_age.is_some_and(|age| age < age_min) {
            let at = format!("send.{kind}.{name}.max_age");
            let message = format!("`{at}` is so short that records would be dropped before they are first sent");
            checker.error(&at, message, format!("set it to at least `{}`, or remove the key", print_duration(age_min)));
        }
        if let Some(rate) = common.max_rate {
            checker.at_least(&format!("send.{kind}.{name}.max_rate"), rate, RATE_MIN);
        }
        if let Some(window) = common.fresh_first {
            checker.within(&format!("send.{kind}.{name}.fresh_first"), window, FRESH_FIRST_MIN, FRESH_FIRST_MAX);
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

pub(super) fn common(checker: &mut Checker<'_>, path: &str, common: &Common) {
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
