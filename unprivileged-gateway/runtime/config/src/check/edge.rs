//! Validates `receive.edge` and `send.edge`.

use super::checker::Checker;
use crate::validate::join;
use crate::{Config, EdgeDestination};
use std::time::Duration;

/// A connection must last much longer than its handshake, yet end soon enough for a revocation to take effect.
const AGE_MIN: Duration = Duration::from_secs(10);
const AGE_MAX: Duration = Duration::from_secs(24 * 3600);

/// Checks `receive.edge`. It has no `auth`, because a client certificate is always required.
pub(super) fn receive(config: &Config, checker: &mut Checker<'_>) {
    let Some(edge) = &config.receive.edge else { return };
    if edge.tls.client_ca_file.is_none() {
        let message = "`receive.edge.tls` has no `client_ca_file`".to_owned();
        let help = "add `client_ca_file: PATH` with the CA that signs the certificates of the other gateways";
        checker.error("receive.edge.tls", message, help);
    }
    checker.within("receive.edge.max_connection_age", edge.max_connection_age, AGE_MIN, AGE_MAX);
    if edge.max_connections == 0 {
        let message = "`receive.edge.max_connections` is 0, so no edge could connect".to_owned();
        checker.error("receive.edge.max_connections", message, "set it to 1 or more, or remove `receive.edge`");
    }
}

/// Checks the keys that are specific to an entry of `send.edge`.
pub(super) fn send(checker: &mut Checker<'_>, path: &str, edge: &EdgeDestination) {
    let at = join(path, "endpoint");
    let port = edge.endpoint.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse::<u16>().ok()?)));
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.:[]".contains(c);
    match port {
        Some((host, 1..)) if !host.is_empty() && host.chars().all(is_allowed) => {}
        _ => checker.error(
            &at,
            format!("`{at}` is not of the form HOST:PORT"),
            "use only the host name and the UDP port, such as core:4319",
        ),
    }
    if edge.tls.cert_file.is_none() && edge.tls.key_file.is_none() {
        let message = format!("`{path}.tls` has no client certificate, which the other gateway requires");
        checker.error(&join(path, "tls"), message, "add `cert_file: PATH, key_file: PATH`");
    }
    if edge.tls.insecure || edge.tls.max_version.is_some_and(|max| max < crate::TlsVersion::Tls13) {
        let message = format!("`{path}.tls` is invalid, because gateways always verify each other and use TLS 1.3");
        checker.error(&join(path, "tls"), message, "remove `insecure` and `max_version`");
    }
    let at = join(path, "signals");
    if edge.signals.is_empty() {
        checker.error(
            &at,
            format!("`{at}` is empty"),
            "list at least one signal, or remove the key to send all of them",
        );
    }
    for (index, signal) in edge.signals.iter().enumerate() {
        if edge.signals[..index].contains(signal) {
            checker.error(&format!("{at}.{index}"), format!("`{at}` lists {signal} twice"), "remove the duplicate");
        }
    }
}
