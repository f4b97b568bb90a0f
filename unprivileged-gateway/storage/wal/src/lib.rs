//! The write-ahead log (WAL). An acknowledged frame is on the disk, and stays there until every destination has passed
//! it.
//!
//! The main types are [`Log`], of which a locked [`Directory`] holds one or more per signal, and the [`Disk`] trait
//! beneath it. The format is in `docs/wire.md`, and ADR 2 explains why it is a custom one. The caller supplies time
//! (Unix nanoseconds), nonces and threads.
//!
//! | topic | modules |
//! |---|---|
//! | options and shared state | `log` |
//! | appending | [`append`](Log::append), `group`, `record` |
//! | recognising duplicates | `origin`, `streams` |
//! | syncing and acknowledging | `commit` ([`Synced`]) |
//! | destinations, cursors, reading | `destinations`, `state`, `reader`, `visible` |
//! | recovery | `recover`, `open` |
//! | reads that fail, and commits that hang | `bad_sectors`, `hang` |
//! | disk space | `space`, `delete`, `full_disk` |
//! | limits of a backlog's size and age | `cutoff` ([`keep_newest`]) |
//! | several WALs of one signal | `shard`, `merged_reader` ([`MergedReader`]) |
//! | read-only inspection | [`inspect`] |
//! | offset lookup | [`Index`] |
//! | reading by offset, for a search | `segment_reader` ([`SegmentReader`]) |
//! | the memory that reading a file takes | `page_cache` |
//! | transfer to another node | `hand_over` ([`HandOverReader`]), `relay` |
//!
//! # Where to start
//!
//! - `record.rs` defines the format on disk. A change also updates docs/wire.md, and golden files are never removed.
//! - `recover.rs` and `scan.rs` handle crashes and bad checksums, which `simulated_disk.rs` injects.
//! - `full_disk.rs` handles a full disk, `cutoff.rs` applies `at_most`, and `delete.rs` deletes segments.

mod append;
mod bad_sectors;
mod commit;
mod cutoff;
mod delete;
mod destinations;
mod directory;
mod disk;
mod frame;
mod full_disk;
mod group;
mod hand_over;
mod hang;
mod index;
mod indexer;
pub mod inspect;
mod log;
mod merged_reader;
mod open;
mod origin;
mod page_cache;
mod progress_marker;
mod reader;
mod record;
mod recover;
mod relay;
mod scan;
mod segment;
mod segment_reader;
mod shard;
#[cfg(any(test, feature = "testing"))]
pub mod simulated_disk;
#[cfg(any(test, feature = "testing"))]
pub mod simulated_volume;
mod space;
mod state;
mod stats;
mod streams;
mod visible;
mod volume;
mod wire;

pub use append::{Appended, NewFrame, PENDING_BYTES_MAX, Refused};
pub use bad_sectors::{GIVE_UP_AFTER, may_be_temporary};
pub use commit::{CommitFailed, Synced};
pub use cutoff::keep_newest;
pub use destinations::Registration;
pub use directory::{Directory, DirectoryError, DirectoryOptions};
pub use disk::{Disk, DiskFile, RealDisk};
pub use frame::{Frame, Location};
pub use hand_over::{
    CursorAdvance, DESTINATIONS_MAX, EpochRange, HandOverItem, HandOverReader, InvalidAck, UNACKED_MAX,
};
pub use hang::HANG_AFTER;
pub use index::Index;
pub use log::{EarliestTime, Log, LogOptions, Outcome, PendingBytes, ROLL_AGE_NS, RecentFrames, TAIL_BYTES};
pub use merged_reader::{MergedItem, MergedReader};
pub use open::DISK_WAIT;
pub use open::OpenError;
pub use origin::{Epoch, FileKey, FrameOrigin, NodeId, Stream, Watermark};
pub use reader::{ReadBatch, ReadError, Reader, SkipReason, Skipped};
pub use record::{Codec, PAYLOAD_BYTES_MAX};
pub use recover::{LogEnd, Recovery, SeqRange, StateFound};
pub use relay::StreamProgress;
pub use segment_reader::{SegmentInfo, SegmentReader};
pub use shard::{shard_name, split_shard_name};
pub use space::{Level, Pressure, QUARANTINE, Space};
pub use state::{Cursor, Destination, DestinationId, DroppedBacklog, OnRemove, StartAt};
pub use stats::{DestinationStats, Stats, Waiting};
pub use volume::{Durability, Volume, if_present};
