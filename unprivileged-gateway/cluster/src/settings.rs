//! The settings of a node.

use std::fmt;
use std::time::Duration;

/// Largest datagram that a node sends or takes. Unit: bytes.
pub const PACKET_BYTES_MAX: usize = 1_100;

/// Largest request or answer of an exchange. Unit: bytes.
pub const EXCHANGE_BYTES_MAX: usize = 256 * 1024;

/// Upper limit of [`Settings::members_max`]: the records of so many members fit one exchange.
pub const MEMBERS_MAX: usize = 1_000;

/// The defaults were chosen by simulation: `docs/performance.md` has the figures.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Clusters with different names refuse each other, also with the same key.
    pub name: String,
    /// Seals all traffic. `None` is for loopback alone.
    pub key: Option<Secret>,
    /// Joins beyond it are refused. At most [`MEMBERS_MAX`].
    pub members_max: usize,
    /// Interval between probes; members are probed in turn.
    pub probe_every: Duration,
    /// Timeout of a direct probe, after which indirect probes and a stream are tried. Below half of `probe_every`.
    pub probe_rtt: Duration,
    /// How long a suspect has to refute the suspicion before it is declared dead.
    pub suspect_for: Duration,
    /// Interval at which pending updates are sent to three members.
    pub gossip_every: Duration,
    /// Interval at which the full state is compared with one member.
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

/// The cluster key. Prints as `(secret)`.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(Vec<u8>);

/// Unit: bytes.
pub const KEY_BYTES_MIN: usize = 16;

impl Secret {
    /// `None`: shorter than [`KEY_BYTES_MIN`]. Any bytes do; `openssl rand -base64 32` makes good ones.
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
