//! The rules that the settings of several kinds share.

use crate::checker::Checker;
use crate::checker::names::is_label;
use crate::yaml_tree::join;
use crate::{Common, DestinationTls};
use model::signal::Signal;

pub(super) fn external_labels<'a>(checker: &mut Checker<'_>, path: &str, names: impl Iterator<Item = &'a String>) {
    for name in names.filter(|name| !is_label(name)) {
        let message = format!("`{name}` is not a valid label name");
        let help = "use letters, digits and `_`, and do not start with a digit or `__`";
        checker.error(&format!("{path}.external_labels.{name}"), message, help);
    }
}

/// `default` names the signals that the destination gets without the key.
pub(super) fn check_signals(checker: &mut Checker<'_>, path: &str, signals: &[Signal], default: &str) {
    let at = join(path, "signals");
    if signals.is_empty() {
        let help = format!("list at least one signal, or remove the key to send {default}");
        checker.error(&at, format!("`{at}` is empty"), help);
    }
    for (index, signal) in signals.iter().enumerate() {
        if signals[..index].contains(signal) {
            checker.error(&format!("{at}.{index}"), format!("`{at}` lists {signal} twice"), "remove the duplicate");
        }
    }
}

pub(super) fn check_series(checker: &mut Checker<'_>, path: &str, series: bool, signals: &[Signal]) {
    if series && !signals.contains(&Signal::Metrics) {
        let at = join(path, "series");
        let message = format!("`{at}` has no effect, because the destination does not send metrics");
        checker.error(&at, message, "add `metrics` to its `signals`");
    }
}

/// The scheme determines whether TLS is used, so a `tls` key that contradicts it is an error.
pub(super) fn tls_agrees(checker: &mut Checker<'_>, path: &str, key: &str, https: bool, common: &Common) {
    let message = match (https, &common.tls) {
        (true, Some(DestinationTls::Off)) => format!("`{path}.{key}` is https, but `{path}.tls` is off"),
        (false, Some(DestinationTls::On(_))) if !common.route.has_tls_proxy() => {
            format!("`{path}.{key}` is http, but `{path}.tls` has TLS settings")
        }
        _ => return,
    };
    checker.error(&join(path, "tls"), message, "change the scheme, or remove `tls`");
}
