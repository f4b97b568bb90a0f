//! Validates the listeners of `receive.syslog`.

use crate::checker::Checker;
use crate::checker::names::is_name;
use crate::{Config, SyslogAuth, SyslogReceiver, nearest};
use model::quantity::print_size;
use model::signal::Signal;
use std::time::Duration;

/// RFC 5424 requires that receivers accept messages of this size.
const MESSAGE_BYTES_MIN: u64 = 480;
const MESSAGE_BYTES_MAX: u64 = 1 << 20;

pub(super) fn check(config: &Config, checker: &mut Checker<'_>) {
    for (name, syslog) in &config.receive.syslog {
        let section = syslog.access(name).section;
        if !is_name(name) {
            let help = "use letters, digits, `-` and `_`, starting with a letter or digit";
            checker.error(&section, format!("`{name}` is not a valid name for a listener"), help);
        }
        check_addresses(syslog, &section, checker);
        check_limits(syslog, &section, checker);
        check_senders(syslog, &section, checker);
        checker.within(
            &format!("{section}.shutdown_delay"),
            syslog.shutdown_delay,
            Duration::ZERO,
            Duration::from_secs(60),
        );
        syslog.with_label_keys(|keys| keys.check(&section, checker));
        for (label, field) in syslog.field_labels.iter().flatten() {
            check_field(&format!("{section}.field_labels.{label}"), field, checker);
        }
        if syslog.zone().is_none() {
            let at = format!("{section}.time_zone");
            let help = "write a name such as Europe/Vienna or UTC, an offset such as '+01:00', or local";
            checker.error(&at, format!("`{at}` is an unknown time zone"), help);
        }
        if config.send.all().next().is_some() {
            super::local_sources::require_destination(config, checker, &section, Signal::Logs);
        }
    }
}

fn check_addresses(syslog: &SyslogReceiver, section: &str, checker: &mut Checker<'_>) {
    let [udp, tcp, auth] = ["udp", "tcp", "auth"].map(|key| format!("{section}.{key}"));
    if [&udp, &tcp, &auth].iter().any(|key| checker.is_tainted(key)) {
        return;
    }
    if syslog.udp.is_none() && syslog.tcp.is_none() {
        let help = "add `udp: 127.0.0.1:1514`, `tcp: 127.0.0.1:1514` or both";
        checker.error(section, format!("`{section}` has no address to listen on"), help);
    } else if syslog.tcp.is_none() && syslog.tls.is_some() {
        let message = format!("`{section}.tls` has no effect, because TLS applies only to `tcp`");
        checker.error(&format!("{section}.tls"), message, "set an address for `tcp`, or remove `tls`");
    }
    let Some(address) = syslog.udp.filter(|address| !address.ip().to_canonical().is_loopback()) else { return };
    let (problem, help) = match syslog.auth {
        Some(SyslogAuth::None) => return,
        Some(SyslogAuth::Mtls) => ("UDP cannot use mtls", "move `udp` to a listener of its own with `auth: none`"),
        None => ("the listener has no `auth`", "add `auth: none` if every host that reaches this port may send to it"),
    };
    checker.error(&udp, format!("`{udp}` is {address}, which is reachable from other hosts, but {problem}"), help);
}

fn check_senders(syslog: &SyslogReceiver, section: &str, checker: &mut Checker<'_>) {
    if let (Some(name), None) = (&syslog.encoding, syslog.encoding()) {
        let help = "use a name from the WHATWG Encoding Standard other than UTF-16, such as iso-8859-1, windows-1251, \
            shift_jis or gbk";
        checker.error(&format!("{section}.encoding"), format!("syslog cannot have the encoding `{name}`"), help);
    }
    let key = format!("{section}.proxy_protocol_from");
    for (at, _) in syslog.balancers().enumerate().filter(|(_, network)| network.is_none()) {
        let message = format!("`{key}` has `{}`, which is no address or network", syslog.proxy_protocol_from[at]);
        checker.error(
            &format!("{key}.{at}"),
            message,
            "write an address such as 10.0.0.7, or a network such as 10.0.0.0/8",
        );
    }
    if syslog.tcp.is_none() && !syslog.proxy_protocol_from.is_empty() {
        let message = format!("`{key}` has no effect, because the PROXY protocol applies only to `tcp`");
        checker.error(&key, message, "set an address for `tcp`, or remove `proxy_protocol_from`");
    }
}

fn check_limits(syslog: &SyslogReceiver, section: &str, checker: &mut Checker<'_>) {
    let at = format!("{section}.max_message");
    checker.at_least(&at, syslog.max_message, MESSAGE_BYTES_MIN);
    if syslog.max_message > MESSAGE_BYTES_MAX {
        let max = print_size(MESSAGE_BYTES_MAX);
        let message = format!("`{at}` is {}; the maximum is {max}", print_size(syslog.max_message));
        checker.error(&at, message, format!("set it to {max} or less"));
    }
    for (key, value) in [("max_connections", syslog.max_connections), ("max_streams", syslog.max_streams)] {
        if value == 0 {
            let at = format!("{section}.{key}");
            checker.error(&at, format!("`{at}` is 0"), "set it to 1 or more");
        }
    }
}

fn check_field(path: &str, field: &str, checker: &mut Checker<'_>) {
    let is_data = |name: &str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    if SyslogReceiver::FIELDS.contains(&field) || field.strip_prefix(SyslogReceiver::DATA_PREFIX).is_some_and(is_data) {
        return;
    }
    let help = match nearest(field, SyslogReceiver::FIELDS.into_iter()) {
        Some(near) => format!("did you mean `{near}`?"),
        None => format!(
            "use one of {}, or sd_ID_NAME with `_` for each character that is not a letter or digit",
            SyslogReceiver::FIELDS.join(", ")
        ),
    };
    checker.error(path, format!("a syslog message has no field `{field}`"), help);
}
