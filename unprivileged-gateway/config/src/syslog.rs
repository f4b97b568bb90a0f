//! Settings of `receive.syslog`: named listeners for syslog over UDP, TCP and TLS.

use crate::check_send::is_name;
use crate::checker::Checker;
use crate::unit::{self, AddressOrOffText, SizeText};
use crate::{Access, Auth, Config, LabelKeys, Listener, Otlp, Relabel, ServerTls, TimeSource, nearest};
use logs::time::{self, TimeZone};
use model::quantity::print_size;
use model::signal::Signal;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// RFC 5424 requires that receivers accept messages of this size.
const MESSAGE_BYTES_MIN: u64 = 480;
const MESSAGE_BYTES_MAX: u64 = 1 << 20;

/// A listener for syslog. It detects RFC 5424 and RFC 3164, and both framings of TCP.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SyslogReceiver {
    /// The address for syslog over UDP. At least one of `udp` and `tcp` must be set.
    #[serde(with = "unit::address_or_off")]
    #[schemars(with = "AddressOrOffText")]
    pub udp: Option<SocketAddr>,
    /// The address for syslog over TCP, or over TLS if `tls` is set.
    #[serde(with = "unit::address_or_off")]
    #[schemars(with = "AddressOrOffText")]
    pub tcp: Option<SocketAddr>,
    /// Serve `tcp` over TLS with this certificate. If not set, connections are unencrypted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<ServerTls>,
    /// Authentication of senders. It is required unless both addresses are on loopback. UDP has no authentication, so
    /// it needs `none`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auth: Option<SyslogAuth>,
    /// Labels to add to every message. Unless it is set here, `job` is `syslog`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Labels that come from the message, as `LABEL: FIELD`. The fields are `hostname`, `app_name`, `proc_id`,
    /// `msg_id`, `severity`, `facility`, `sender_address` and `sd_ID_NAME`. If not set, `host` is `hostname` and `app`
    /// is `app_name`; `{}` means none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub field_labels: Option<BTreeMap<String, String>>,
    /// Relabelling rules that are applied after `labels` and `field_labels`. They see each field as the label
    /// `__syslog_message_FIELD`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub relabel: Vec<Relabel>,
    /// Whether messages keep the time of their header, or get the time of receipt.
    pub time: TimeSource,
    /// The zone of times that name none, such as `Europe/Vienna`, `UTC` or `+01:00`. Defaults to the gateway's zone
    /// (`local`).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
    /// The maximum size of a message with its header, from 480B to 1MiB. Longer messages are truncated.
    #[serde(with = "unit::size")]
    #[schemars(with = "SizeText")]
    pub max_message: u64,
    /// The maximum number of open connections. Further connections are closed after a few seconds.
    pub max_connections: u32,
    /// The maximum number of label sets within an hour. Messages with further label sets get only `labels`, and their
    /// other labels become metadata.
    pub max_streams: u32,
}

/// The kinds of `auth` that syslog can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum SyslogAuth {
    None,
    Mtls,
}

impl Default for SyslogReceiver {
    fn default() -> SyslogReceiver {
        SyslogReceiver {
            udp: None,
            tcp: None,
            tls: None,
            auth: None,
            labels: BTreeMap::new(),
            field_labels: None,
            relabel: Vec::new(),
            time: TimeSource::Sender,
            time_zone: None,
            max_message: 64 << 10,
            max_connections: Otlp::default().max_connections,
            max_streams: 20_000,
        }
    }
}

impl SyslogReceiver {
    /// The fields of a message, other than its structured data.
    pub const FIELDS: [&str; 7] =
        ["hostname", "app_name", "proc_id", "msg_id", "severity", "facility", "sender_address"];
    /// The prefix of the fields that come from structured data.
    pub const DATA_PREFIX: &str = "sd_";

    pub fn access(&self, name: &str) -> Access<'_> {
        let auth = match self.auth {
            None => &Auth::Unset,
            Some(SyslogAuth::None) => &Auth::Open,
            Some(SyslogAuth::Mtls) => &Auth::Mtls,
        };
        let section = format!("receive.syslog.{name}").into();
        Access { section, auth, tls: self.tls.as_ref(), allow_cleartext: false, has_headers: false }
    }

    pub fn listeners(&self, name: &str) -> impl Iterator<Item = Listener<'_>> {
        let access = self.access(name);
        [("udp", self.udp, false), ("tcp", self.tcp, true)].into_iter().filter_map(move |(key, address, is_tcp)| {
            let key = format!("{}.{key}", access.section).into();
            Some(Listener { key, address: address?, is_tcp, is_udp: !is_tcp, access: Some(access.clone()) })
        })
    }

    /// Calls `read` with `labels`, `field_labels` and `relabel`, after their defaults have been filled in.
    pub fn with_label_keys<T>(&self, read: impl FnOnce(LabelKeys<'_>) -> T) -> T {
        let mut labels = self.labels.clone();
        labels.entry("job".to_owned()).or_insert_with(|| "syslog".to_owned());
        // A label that the operator has fixed is not replaced by a default.
        let usual = [("host", "hostname"), ("app", "app_name")].into_iter();
        let usual = usual.filter(|(label, _)| !labels.contains_key(*label));
        let usual = usual.map(|(label, field)| (label.to_owned(), field.to_owned())).collect();
        let field_labels = self.field_labels.as_ref().unwrap_or(&usual);
        read(LabelKeys { labels: &labels, field_labels, relabel: &self.relabel })
    }

    /// Returns the zone of times that name none, or `None` if `time_zone` is unknown.
    pub fn zone(&self) -> Option<TimeZone> {
        match self.time_zone.as_deref() {
            None | Some("local") => Some(crate::parse::local_zone().unwrap_or(TimeZone::UTC)),
            Some(name) => time::zone(name),
        }
    }
}

pub(super) fn check(config: &Config, checker: &mut Checker<'_>) {
    for (name, syslog) in &config.receive.syslog {
        let section = syslog.access(name).section;
        if !is_name(name) {
            let help = "use letters, digits, `-` and `_`, starting with a letter or digit";
            checker.error(&section, format!("`{name}` is not a valid name for a listener"), help);
        }
        check_addresses(syslog, &section, checker);
        check_limits(syslog, &section, checker);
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
            crate::check_local_sources::require_destination(config, checker, &section, Signal::Logs);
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
