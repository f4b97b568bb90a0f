//! Settings of `receive.syslog`: named listeners for syslog over UDP, TCP and TLS.

use crate::source_labels::with_defaults;
use crate::unit::DurationText;
use crate::unit::{self, AddressOrOffText, SizeText};
use crate::{Access, Auth, LabelKeys, Listener, Otlp, Relabel, ServerTls, TimeSource};
use encoding_rs::Encoding;
use ipnet::IpNet;
use logs::time::{self, TimeZone};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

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
    /// The encoding of the messages that are not valid UTF-8, such as `iso-8859-1`, `windows-1251` or `gbk`. Without
    /// it, their invalid bytes are replaced.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encoding: Option<String>,
    /// The addresses or networks of load balancers, such as `10.0.0.0/8`. Their connections to `tcp` may begin with a
    /// header of the PROXY protocol, version 1 or 2, which gives the address of the sender.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub proxy_protocol_from: Vec<String>,
    /// The maximum size of a message with its header, from 480B to 1MiB. Longer messages are truncated.
    #[serde(with = "unit::size")]
    #[schemars(with = "SizeText")]
    pub max_message: u64,
    /// The maximum number of open connections. Further connections are closed after a few seconds.
    pub max_connections: u32,
    /// The maximum number of label sets within an hour. Messages with further label sets get only `labels`, and their
    /// other labels become metadata.
    pub max_streams: u32,
    /// How long the gateway keeps receiving after SIGTERM while it reports that it is not ready, at most 1m. The
    /// longest `shutdown_delay` of all listeners applies.
    #[serde(with = "unit::duration", skip_serializing_if = "Duration::is_zero")]
    #[schemars(with = "DurationText", extend("default" = "0s"))]
    pub shutdown_delay: Duration,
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
            encoding: None,
            proxy_protocol_from: Vec::new(),
            max_message: 64 << 10,
            max_connections: Otlp::default().max_connections,
            max_streams: 20_000,
            shutdown_delay: Duration::ZERO,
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
        let usual = [("host", "hostname"), ("app", "app_name")];
        let (labels, field_labels) = with_defaults(&self.labels, self.field_labels.as_ref(), "syslog", &usual);
        read(LabelKeys { labels: &labels, field_labels: &field_labels, relabel: &self.relabel })
    }

    /// Returns the configured encoding, or `None` if it is not set, unknown, or does not contain ASCII.
    pub fn encoding(&self) -> Option<&'static Encoding> {
        Encoding::for_label_no_replacement(self.encoding.as_ref()?.as_bytes()).filter(|it| it.is_ascii_compatible())
    }

    /// Returns each entry of `proxy_protocol_from` as a network, or `None` if it is invalid.
    pub fn balancers(&self) -> impl Iterator<Item = Option<IpNet>> {
        self.proxy_protocol_from.iter().map(|text| model::network::parse_or_address(text))
    }

    /// Returns the zone of times that name none, or `None` if `time_zone` is unknown.
    pub fn zone(&self) -> Option<TimeZone> {
        match self.time_zone.as_deref() {
            None | Some("local") => Some(crate::parse::local_zone().unwrap_or(TimeZone::UTC)),
            Some(name) => time::zone(name),
        }
    }
}
