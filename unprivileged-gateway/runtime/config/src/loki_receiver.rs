//! Settings of `receive.loki`: the listener for Loki's push API.

use crate::receiver::receiver_section;
use crate::unit::{self, AddressText};
use crate::{LabelKeys, Receiver, Relabel, TimeSource};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};

/// The default port of `receive.loki`. It is not 3100, which a Loki on the same machine would hold.
pub const LOKI_PORT: u16 = 3500;

receiver_section! {
    /// The listener for Loki's push API.
    pub struct LokiReceiver {
        /// The address to listen on. Senders push to the path `/loki/api/v1/push`.
        #[serde(with = "unit::address")]
        #[schemars(with = "AddressText")]
        pub listen: SocketAddr = SocketAddr::from((Ipv4Addr::LOCALHOST, LOKI_PORT)),
        /// Labels to add to every stream. They replace the sender's labels of the same name.
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        pub labels: BTreeMap<String, String> = BTreeMap::new(),
        /// Relabelling rules that are applied to the labels of each stream, after `labels`.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub relabel: Vec<Relabel> = Vec::new(),
        /// Whether entries keep the time that their sender gave them, or get the time of receipt.
        pub time: TimeSource = TimeSource::Sender,
    }
    /// The maximum size of a push after decompression. Larger pushes are refused. It must not exceed half of
    /// `memory.budget`.
    max_request,
    /// How long a connection is used before it is closed gracefully, at least 1s. The sender then reconnects.
    max_connection_age,
    /// The maximum number of open connections. Further connections are closed after one push.
    max_connections,
    /// Serve HTTPS with this certificate. If not set, plain HTTP is served.
    tls,
    /// Authentication of senders. It is required unless the listener is on loopback.
    auth,
    /// How long the gateway keeps serving after SIGTERM while it reports that it is not ready, at most 1m. The longest
    /// `shutdown_delay` of all listeners applies.
    shutdown_delay,
}

impl LokiReceiver {
    pub const SECTION: &str = "receive.loki";

    pub fn receiver(&self) -> Receiver<'_> {
        self.receiver_at(LokiReceiver::SECTION, vec![("receive.loki.listen", self.listen)])
    }

    pub fn label_keys(&self) -> LabelKeys<'_> {
        static NO_FIELDS: BTreeMap<String, String> = BTreeMap::new();
        LabelKeys { labels: &self.labels, field_labels: &NO_FIELDS, relabel: &self.relabel }
    }
}
