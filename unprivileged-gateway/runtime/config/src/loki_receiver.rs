//! Settings of `receive.loki`: the listener for Loki's push API.

use crate::unit::{self, AddressText, DurationText, SizeText};
use crate::{Access, Auth, LabelKeys, Otlp, Receiver, Relabel, ServerTls, TimeSource};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

/// The default port of `receive.loki`. It is not 3100, which a Loki on the same machine would hold.
pub const LOKI_PORT: u16 = 3500;

/// The listener for Loki's push API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct LokiReceiver {
    /// The address to listen on. Senders push to the path `/loki/api/v1/push`.
    #[serde(with = "unit::address")]
    #[schemars(with = "AddressText")]
    pub listen: SocketAddr,
    /// Labels to add to every stream. They replace the sender's labels of the same name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Relabelling rules that are applied to the labels of each stream, after `labels`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub relabel: Vec<Relabel>,
    /// Whether entries keep the time that their sender gave them, or get the time of receipt.
    pub time: TimeSource,
    /// The maximum size of a push after decompression. Larger pushes are refused. It must not exceed half of
    /// `memory.budget`.
    #[serde(with = "unit::size")]
    #[schemars(with = "SizeText")]
    pub max_request: u64,
    /// How long a connection is used before it is closed gracefully, at least 1s. The sender then reconnects.
    #[serde(with = "unit::duration")]
    #[schemars(with = "DurationText")]
    pub max_connection_age: Duration,
    /// The maximum number of open connections. Further connections are closed after one push.
    pub max_connections: u32,
    /// Serve HTTPS with this certificate. If not set, plain HTTP is served.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<ServerTls>,
    /// Authentication of senders. It is required unless the listener is on loopback.
    #[serde(skip_serializing_if = "Auth::is_unset")]
    pub auth: Auth,
    /// The header in which a sender names its tenant, usually `X-Scope-OrgID`. If not set, the header is ignored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant_header: Option<String>,
    /// Set this to `true` on a trusted network to suppress the warning about credentials without `tls`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allow_cleartext: bool,
    /// How long the gateway keeps serving after SIGTERM while it reports that it is not ready, at most 1m. The longest
    /// `shutdown_delay` of all listeners applies.
    #[serde(with = "unit::duration")]
    #[schemars(with = "DurationText")]
    pub shutdown_delay: Duration,
}

impl Default for LokiReceiver {
    fn default() -> LokiReceiver {
        let otlp = Otlp::default();
        LokiReceiver {
            listen: SocketAddr::from((Ipv4Addr::LOCALHOST, LOKI_PORT)),
            labels: BTreeMap::new(),
            relabel: Vec::new(),
            time: TimeSource::Sender,
            max_request: otlp.max_request,
            max_connection_age: otlp.max_connection_age,
            max_connections: otlp.max_connections,
            tls: None,
            auth: Auth::Unset,
            tenant_header: None,
            allow_cleartext: false,
            shutdown_delay: otlp.shutdown_delay,
        }
    }
}

impl LokiReceiver {
    pub const SECTION: &str = "receive.loki";

    pub fn receiver(&self) -> Receiver<'_> {
        let Self { max_request, max_connection_age, max_connections, allow_cleartext, shutdown_delay, .. } = *self;
        let access = Access::of_http(LokiReceiver::SECTION, &self.auth, self.tls.as_ref(), allow_cleartext);
        let addresses = vec![("receive.loki.listen", self.listen)];
        let tenant_header = self.tenant_header.as_deref();
        Receiver { access, addresses, max_request, max_connection_age, max_connections, shutdown_delay, tenant_header }
    }

    pub fn label_keys(&self) -> LabelKeys<'_> {
        static NO_FIELDS: BTreeMap<String, String> = BTreeMap::new();
        LabelKeys { labels: &self.labels, field_labels: &NO_FIELDS, relabel: &self.relabel }
    }
}
