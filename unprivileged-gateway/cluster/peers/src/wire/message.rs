//! The messages between edge and core; their order is in `docs/wire.md`.
//!
//! Discriminants are written by [`super::bytes`] and never reused.

use super::Signals;
use api::NodeReport;
use std::ops::Range;
use store::hand_over::Offer;
use wal::{Codec, Epoch, NodeId};

/// The protocol version. Both sides send theirs first.
pub const VERSION: u16 = 1;
/// The [`Welcome::revision`] of this release, and the lowest that an edge works with.
pub const REVISION: u8 = 2;
/// The maximum decompressed size of a pack. A connection that lasts for one pack makes progress.
pub const PACK_BYTES_MAX: usize = 64 << 10;
/// The maximum number of ranges in [`Ready::held`], and of the separate ranges that a core stores for one stream.
pub const RANGES_MAX: usize = 64;
/// The maximum number of gateways that a record may pass. Two that send to each other would otherwise forward it
/// endlessly.
pub const HOPS_MAX: u8 = 4;
/// The maximum number of destinations per signal in a hand-over. Each has one bit in [`Frame::done`].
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
    /// The frame's payload follows the message.
    Frame(Frame),
    Gap(Gap),
    Durable(Ack),
    /// This message and the next three belong to the hand-over between members of a cluster.
    KeyProof(KeyProof),
    Waiting(PendingDestination),
    Held(StoredUpTo),
    Remains(UndeliveredRest),
    /// The edge sends this on the first stream.
    Report(Report),
    /// The successor names a destination whose backlog it takes.
    Offer(Offer),
    /// Like [`Message::Begin`], but the edge waits for [`Message::Ready`].
    Open(Open),
    Ready(Ready),
    /// The compressed messages follow (`pack.rs`).
    Pack(Pack),
    /// A part of a frame's payload follows. This message occurs only in a pack.
    Piece(Piece),
    /// The edge sends this instead of Hello in order to join, or later on the first stream in order to renew.
    CertificateRequest(CertificateRequest),
    /// The certificate in DER form.
    Issued(Vec<u8>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    pub node: NodeReport,
    /// The edge's wall clock in Unix milliseconds.
    pub sent_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Open {
    pub begin: Begin,
    /// The stream carries new frames ahead of the backlog, which another stream carries.
    pub is_ahead: bool,
}

/// The core's response to [`Open`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ready {
    /// The number of bytes of earlier packs to which a pack may refer.
    pub history: u32,
    /// The beginning of a frame that the core has from an earlier stream.
    pub partial: Partial,
    /// The frames after [`Begin::next`] that the core has synced.
    pub held: Vec<Range<u64>>,
}

/// The first `bytes` of a payload, whose XXH3-64 is `hash`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Partial {
    pub hash: u64,
    pub bytes: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Piece {
    pub frame: Frame,
    /// The size of the whole payload. If it equals the raw length, the payload is uncompressed, whatever the codec.
    pub total: u32,
    /// The part of the payload that precedes this piece.
    pub after: Partial,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateRequest {
    /// An uncompressed point on P-256.
    pub public_key: Vec<u8>,
    /// This is empty in a renewal.
    pub token: Vec<u8>,
}

/// The edge's first message, which is sent once on the first stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    pub version: u16,
    pub node: NodeId,
    /// The epoch of the edge's current process.
    pub epoch: Epoch,
    /// The node name, which is shown to users.
    pub name: String,
    /// This is `None` in a hand-over.
    pub queries: Option<QueryOffer>,
}

/// Tells the core whether it may send queries on this connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueryOffer {
    pub permission: Permission,
    /// The signals that the edge sends to this core.
    pub forwards: Signals,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    Refused = 0,
    Allowed = 1,
    /// The connection of the first shard speaks for the node.
    OtherShard = 2,
}

/// The core's response to Hello.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Welcome {
    pub version: u16,
    pub node: NodeId,
    pub name: String,
    /// A larger frame stays compressed as it is stored when it is packed. With 0, the edge sends no packs.
    pub raw_bytes_max: u32,
    /// The number of [`Message::Offer`]s that follow the positions of a hand-over.
    pub offers: u16,
    /// See [`REVISION`].
    pub revision: u8,
    /// Whether the edge should renew the certificate that it has got by joining.
    pub is_renewal_due: bool,
}

/// Announces that the core stops reading, acknowledges its synced frames and closes the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GoAway {
    /// The connection has reached its maximum age, so the edge should reconnect.
    Aged,
    /// The core is shutting down, so the edge should connect to another one if there is any.
    Draining,
}

/// A refusal, with its reason and when to retry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    pub reason: Reason,
    pub after_ms: u32,
    /// For [`Reason::UnacceptableFrame`], the sequence number of the rejected frame.
    pub at: u64,
    pub why: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Reason {
    /// The peer uses another version of this protocol.
    Version = 1,
    /// The node belongs to a certificate with another name, the name is revoked, or a token is not accepted.
    Name = 2,
    /// The node is connected from elsewhere.
    InUse = 3,
    /// The WAL is full.
    Full = 4,
    /// The WAL is temporarily unavailable.
    Unavailable = 5,
    /// The core has no destination for this signal.
    Unserved = 6,
    /// This one frame is refused permanently.
    UnacceptableFrame = 7,
    /// A sequence number is missing or repeated.
    Order = 8,
    /// The peer violated the protocol.
    Malformed = 9,
    /// The connection limit is reached.
    TooManyNodes = 10,
    /// The peer does not have the cluster key.
    Key = 11,
}

/// Opens a stream, which carries one signal and one epoch of the edge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Begin {
    /// An index into `model::signal::Signal::ALL`, or [`QUARANTINE`] in a hand-over.
    pub signal: u8,
    /// The epoch of the frames that follow.
    pub epoch: Epoch,
    /// The edge's synced cursor. Nothing below it is ever sent again.
    pub first: u64,
    /// The number at which this stream continues. The frames from `first` up to it were acknowledged by some core.
    pub next: u64,
    /// The number after the newest one that the edge has assigned.
    pub last: u64,
}

/// A frame as it is on the edge's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Frame {
    pub seq: u64,
    pub items: u32,
    pub raw_len: u32,
    pub codec: Codec,
    /// The number of gateways that the frame has passed, excluding the sender.
    pub hops: u8,
    /// A bit for each announced [`PendingDestination`], in order. It is set if that destination no longer needs the
    /// frame.
    pub done: u64,
}

/// A range of sequence numbers that the edge will not send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gap {
    pub from: u64,
    pub to: u64,
    /// The number of records in the range, as far as it is known.
    pub records: u64,
    pub cause: Cause,
}

/// Why numbers are missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Cause {
    /// The frames were damaged or lost on the edge's disk.
    Damaged = 1,
    /// The numbers were never assigned to a stored frame.
    Unused = 2,
    /// The operator has excluded the frames from this destination.
    Excluded = 3,
    /// The frames are in the edge's quarantine.
    Quarantined = 4,
    /// Every destination already has the frames.
    Delivered = 5,
}

/// Everything below this number is synced at the core, or declared as a gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ack {
    pub upto: u64,
}

/// Proves that a member has the same cluster key. Both sides send it after Hello and Welcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyProof {
    pub proof: [u8; 32],
}

/// A destination that may have a backlog. One message is sent for each, before the first frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingDestination {
    /// The destination's ID, in the form `kind/name`.
    pub id: String,
    /// This is the last destination.
    pub last: bool,
}

/// The successor has stored everything of a signal below this number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredUpTo {
    pub signal: u8,
    pub upto: u64,
}

/// The backlog that a member leaves on its volume because no successor accepted it in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UndeliveredRest {
    pub records: u64,
    pub bytes: u64,
    /// The member's gossip `incarnation`, which identifies its process.
    pub life: u64,
}

/// Several messages, compressed as one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pack {
    /// The decompressed size in bytes.
    pub content: u32,
}

impl Reason {
    pub const ALL: [Reason; 11] = [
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
    ];

    /// Returns the value of the metric label.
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
        }
    }
}

impl Cause {
    pub const ALL: [Cause; 5] = [Cause::Damaged, Cause::Unused, Cause::Excluded, Cause::Quarantined, Cause::Delivered];

    /// Returns the name that is used as a metric label and in the WAL's record of the gap.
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
