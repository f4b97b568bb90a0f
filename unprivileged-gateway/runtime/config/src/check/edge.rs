//! Validates `receive.edge`.

use crate::Config;
use crate::checker::Checker;
use crate::checker::names::is_label;
use std::time::Duration;

/// A connection must last much longer than its handshake, yet end soon enough for a revocation to take effect.
const AGE_MIN: Duration = Duration::from_secs(10);
const AGE_MAX: Duration = Duration::from_secs(24 * 3600);

/// Checks `receive.edge`. It has no `auth`, because a client certificate is always required.
pub(super) fn receive(config: &Config, checker: &mut Checker<'_>) {
    let Some(edge) = &config.receive.edge else { return };
    if edge.tls.is_none() && edge.join.is_none() && !checker.has_tainted_part("receive.edge") {
        let message = "`receive.edge` has neither `join` nor `tls`, so no edge could prove its name".to_owned();
        checker.error("receive.edge", message, "add `join: {}`, or `tls` with the certificates of your own CA");
    }
    if edge.tls.as_ref().is_some_and(|tls| tls.client_ca_file.is_none()) {
        let message = "`receive.edge.tls` has no `client_ca_file`".to_owned();
        let help = "add `client_ca_file: PATH` with the CA that signs the certificates of the other gateways";
        checker.error("receive.edge.tls", message, help);
    }

    let is_member = config.cluster.as_ref().is_some_and(|cluster| cluster.enabled);
    if is_member && edge.join.as_ref().is_some_and(|join| join.key_file.is_none()) {
        let message = "`receive.edge.join` has no `key_file`, so an edge could connect to only one member".to_owned();
        let help = "add `key_file: PATH`, and give all members the same file from `openssl rand -hex 32`";
        checker.error("receive.edge.join", message, help);
    }

    if let Some(label) = edge.name_label.as_ref().filter(|label| !is_label(label)) {
        let help = "use letters, digits and `_`, and do not start with a digit or `__`";
        checker.error("receive.edge.name_label", format!("`{label}` is not a valid label name"), help);
    }
    checker.within("receive.edge.max_connection_age", edge.max_connection_age, AGE_MIN, AGE_MAX);
    if edge.max_connections == 0 {
        let message = "`receive.edge.max_connections` is 0, so no edge could connect".to_owned();
        checker.error("receive.edge.max_connections", message, "set it to 1 or more, or remove `receive.edge`");
    }
}
