//! The protocol of the probe socket: frames from the probe, acknowledgements of 16 bytes from the gateway.
//!
//! The main types are [`Frame`], [`Decoder`] and [`Ack`]; [`peer`] identifies the other end. The layout is in
//! `docs/wire.md`. A reader rejects every version but its own, so the probe and the gateway of a node are upgraded
//! together.

mod ack;
pub mod duration;
mod file_report;
mod frame;
mod intervals;
mod message;
pub mod no_break_space;
pub mod peer;
pub mod stacks;
mod sys;
mod text;

pub use ack::{ACK_BYTES, Ack, AckValidator, InvalidAck, KEEP_NOTHING, KEPT_BYTES_MAX};
pub use file_report::{FileReport, FileSet, LossCause, LostText, OpenFile, PodContainers, SkippedPaths, directory_key};
pub use frame::{
    CONTROL_BYTES_MAX, CONTROL_DEPTH_MAX, Decoder, Frame, HEADER_BYTES, LOG_BULK_BYTES_MAX, Malformed,
    STACKS_BULK_BYTES_MAX, TooLarge, encode_head, write_frame,
};
pub use intervals::Intervals;
pub use message::{
    CapabilitySets, Closed, ClosedPath, Connection, Container, ContainerDetails, Count, CpuCount, DAMAGED, DROPPED,
    EVICTED, Feature, Hello, LogBytes, LogCounts, Message, Opened, ParserSandboxStatus, Process, Root, Stacks, Status,
    UNREADABLE,
};

pub use text::{ByteOrder, Mark, Text, container_log_base, whole_cr_lines, whole_lines};

/// The protocol version, which is sent in every frame header and in [`Hello`].
pub const VERSION: u8 = 1;

/// The two numbered streams. Each numbers its frames from 1 after every start of the probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u32)]
pub enum StreamId {
    /// [`LogBytes`] frames.
    Logs = 0,
    /// [`Stacks`] frames.
    Profiles = 1,
}

impl StreamId {
    /// All streams, in the order of their numbers.
    pub const ALL: [StreamId; 2] = [StreamId::Logs, StreamId::Profiles];

    pub fn from_number(number: u32) -> Option<StreamId> {
        StreamId::ALL.get(number as usize).copied()
    }
}
