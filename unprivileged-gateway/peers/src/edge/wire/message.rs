//! The messages between edge and core; their order is in `docs/wire.md`.
//!
//! Discriminants are written by [`super::bytes`] and never reused.

use model::node_report::NodeReport;
use wal::{Codec, Epoch, NodeId};

/// Version of everything below; both sides send theirs first.
pub const VERSION: u16 = 1;
/// Gateways that a record may pass. Two that send to each other would otherwise forward it endlessly.
pub const HOPS_MAX: u8 = 4;
/// Largest decompressed content of a bundle. Unit: bytes.
pub const BUNDLE_BYTES_MAX: usize = 4 << 20;
/// The most that one byte of a bundle may become, as with an LZ4 block.
pub const BUNDLE_RATIO_MAX: usize = 255;
/// Destinations that a signal of a member that leaves may have: one bit each in [`Frame::done`].
pub const WAITING_MAX: usize = wal::DESTINATIONS_MAX;
/// The signal number of the quarantine, which a member with an ephemeral disk hands over.
pub const QUARANTINE: u8 = 4;

/// A message of either side.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    Hello(Hello),
    Welcome(Welcome),
    Leaving(GoAway),
    Refused(Refused),
    Begin(Begin),
    /// Its payload follows.
    Frame(Frame),
    Gap(Gap),
    Durable(Ack),
    /// This and the next three belong to the hand-over between members of a cluster.
    KeyProof(KeyProof),
    Waiting(PendingDestination),
    Held(StoredUpTo),
    Remains(UndeliveredRest),
    /// Frames that travel compressed together follow (`bundle.rs`).
    Bundle(Bundle),
    /// From the edge, on the first stream, if [`Welcome::takes_reports`].
    Report(NodeReport),
}

/// The edge, once, on the first stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    pub version: u16,
    pub node: NodeId,
    /// Of this start.
    pub epoch: Epoch,
    /// Shown to users.
    pub name: String,
}

/// The core's answer to Hello.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Welcome {
    pub version: u16,
    pub node: NodeId,
    pub name: String,
    /// The most that a bundle for this core may hold; 0: it takes none. Unit: bytes.
    pub bundles: u32,
    pub takes_reports: bool,
}

/// The core is about to close: it reads no more, and acknowledges what it has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GoAway {
    /// The connection has reached its maximum age: reconnect.
    Aged,
    /// The core is shutting down: connect to another one, if there is any.
    Draining,
}

/// A refusal, with its reason and when to retry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    pub reason: Reason,
    pub after_ms: u32,
    /// For [`Reason::UnacceptableFrame`]: the frame that will never be taken.
    pub at: u64,
    pub why: String,
}

/// The reason of a refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Reason {
    /// Another version of this protocol.
    Version = 1,
    /// The node belongs to a certificate with another name.
    Name = 2,
    /// The node is connected from elsewhere.
    InUse = 3,
    /// The log is full.
    Full = 4,
    /// The log takes nothing at the moment.
    Unavailable = 5,
    /// Nothing here takes this signal.
    Unserved = 6,
    /// This one frame is refused permanently.
    UnacceptableFrame = 7,
    /// A number is missing, or came twice.
    Order = 8,
    /// A protocol violation.
    Malformed = 9,
    /// The connection limit is reached.
    TooManyNodes = 10,
    /// The other side does not know the cluster's key.
    Key = 11,
    /// The other side sends elsewhere than we do.
    ConfigMismatch = 12,
}

/// Opens a stream: one signal, one start of the edge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Begin {
    /// In the order of `model::signal::Signal::ALL`; or [`QUARANTINE`], between members.
    pub signal: u8,
    /// The epoch of the frames that follow.
    pub epoch: Epoch,
    /// The edge's synced cursor: nothing below it will ever come again.
    pub first: u64,
    /// Where this stream continues: what is between `first` and here was acknowledged, by whichever core.
    pub next: u64,
    /// Behind the newest number that the edge has given.
    pub last: u64,
}

/// A frame as it is on the edge's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Frame {
    pub seq: u64,
    pub items: u32,
    pub raw_len: u32,
    pub codec: Codec,
    /// Gateways it has passed, the sender not counted.
    pub hops: u8,
    /// Of the destinations that were named in front of the frames, in their order, those that need this one no more.
    pub done: u64,
}

/// Numbers that the edge will not supply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gap {
    pub from: u64,
    pub to: u64,
    /// Records in them, as far as that is known.
    pub records: u64,
    pub cause: Cause,
}

/// Why numbers are missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Cause {
    /// The edge's disk has damaged or lost them.
    Damaged = 1,
    /// They were never given to a stored frame.
    Unused = 2,
    /// This destination does not get them, by the operator's choice.
    Excluded = 3,
    /// They are in the edge's quarantine.
    Quarantined = 4,
    /// Every destination has them.
    Delivered = 5,
}

/// Everything below this number is synced at the core, or declared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ack {
    pub upto: u64,
}

/// Sent by both sides after Hello and Welcome: proves the same cluster key and the same destinations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyProof {
    pub proof: [u8; 32],
    /// Hash of `send`.
    pub rules: u64,
}

/// A destination for which frames may be waiting; one message each, in front of the first frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingDestination {
    /// "kind/name".
    pub id: String,
    /// No other follows.
    pub last: bool,
}

/// The successor has stored everything of a signal below this number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredUpTo {
    pub signal: u8,
    pub upto: u64,
}

/// What a member leaves on its volume because no successor could take it in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UndeliveredRest {
    pub records: u64,
    pub bytes: u64,
    /// Which start of the member this is: the `incarnation` of its record.
    pub life: u64,
}

/// Several frames, compressed as one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bundle {
    /// Decompressed size in bytes.
    pub content: u32,
}

impl Bundle {
    /// Whether so many bytes may expand to the declared length.
    pub fn is_likely(self, bulk: usize) -> bool {
        self.content as usize <= BUNDLE_BYTES_MAX.min(bulk.saturating_mul(BUNDLE_RATIO_MAX))
    }
}

impl Reason {
    pub const ALL: [Reason; 12] = [
        Reason::Version,
        Reason::Name,
        Reason::InUse,
        Reason::Full,
        Reason::Unavailable,
        Reason::Unserved,
        Reason::UnacceptableFrame,
        Reason::Order,
        Reason::Malformed,
        Reason::TooManyNodes,
        Reason::Key,
        Reason::ConfigMismatch,
    ];

    /// As a metric label.
    pub const fn name(self) -> &'static str {
        match self {
            Reason::Version => "version",
            Reason::Name => "name",
            Reason::InUse => "in_use",
            Reason::Full => "full",
            Reason::Unavailable => "unavailable",
            Reason::Unserved => "unserved",
            Reason::UnacceptableFrame => "unfit",
            Reason::Order => "order",
            Reason::Malformed => "malformed",
            Reason::TooManyNodes => "crowded",
            Reason::Key => "key",
            Reason::ConfigMismatch => "rules",
        }
    }
}

impl Cause {
    pub const ALL: [Cause; 5] = [Cause::Damaged, Cause::Unused, Cause::Excluded, Cause::Quarantined, Cause::Delivered];

    /// As a metric label, and in the log's record of the gap.
    pub const fn name(self) -> &'static str {
        match self {
            Cause::Damaged => "damaged",
            Cause::Unused => "unused",
            Cause::Excluded => "excluded",
            Cause::Quarantined => "quarantined",
            Cause::Delivered => "delivered",
        }
    }
}
