//! The settings of a node.

use std::fmt;
use std::time::Duration;

/// The maximum size of a datagram that a node sends or accepts.
pub const PACKET_BYTES_MAX: usize = 1_100;

/// The maximum size of a request or response in an exchange.
pub const EXCHANGE_BYTES_MAX: usize = 256 * 1024;

/// The upper limit of [`Settings::members_max`]. The records of this many members fit into one exchange.
pub const MEMBERS_MAX: usize = 1_000;

/// The defaults were chosen by simulation; ADR 7 has the figures.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The cluster's name. Clusters with different names reject each other, even with the same key.
    pub name: String,
    /// The key that seals all traffic. It may be `None` only on loopback.
    pub key: Option<Secret>,
    /// The maximum number of members, up to [`MEMBERS_MAX`]. Further joins are refused.
    pub members_max: usize,
    /// The interval between probes. Members are probed in turn.
    pub probe_every: Duration,
    /// The timeout of a direct probe, after which indirect probes and a stream are tried. It must be below half of
    /// `probe_every`.
    pub probe_rtt: Duration,
    /// How long a suspect has to refute the suspicion before it is declared dead.
    pub suspect_for: Duration,
    /// The interval at which pending updates are sent to three members.
    pub gossip_every: Duration,
    /// The interval at which the full state is compared with one member.
    pub sync_every: Duration,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            name: String::new(),
            key: None,
            members_max: 128,
            probe_every: Duration::from_secs(1),
            probe_rtt: Duration::from_millis(300),
            suspect_for: Duration::from_secs(3),
            gossip_every: Duration::from_millis(200),
            sync_every: Duration::from_secs(15),
        }
    }
}

/// The cluster key. It is printed as `(secret)`.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(Vec<u8>);

pub const KEY_BYTES_MIN: usize = 16;

impl Secret {
    /// Returns `None` if the key is shorter than [`KEY_BYTES_MIN`]. Any bytes are valid; `openssl rand -base64 32`
    /// generates a good key.
    pub fn new(bytes: impl Into<Vec<u8>>) -> Option<Secret> {
        let bytes = bytes.into();
        (bytes.len() >= KEY_BYTES_MIN).then_some(Secret(bytes))
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(secret)")
    }
}
