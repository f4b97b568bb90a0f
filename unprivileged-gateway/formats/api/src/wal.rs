//! Statistics, verification and export of the WALs, and operations on a destination's backlog.
//!
//! `gateway wal` builds the same types from the directory of a stopped gateway.

use crate::NodeAnswer;
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serializer};
use std::collections::BTreeMap;

deserializable!(
    pub struct StorageInfo {
        pub path: String,
        /// The gateway's process ID, or null if `gateway wal` reads the directory of a stopped gateway.
        pub pid: Option<u32>,
        /// The node ID as 32 hexadecimal digits.
        pub node: Option<String>,
        /// The problems of a stopped gateway's directory. A running gateway omits this field.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[cfg_attr(test, schemars(with = "Vec<String>"))]
        pub problems: Option<Vec<String>>,
    }

    pub struct WalStatsResponse {
        #[serde(flatten)]
        pub storage: StorageInfo,
        pub max_bytes: u64,
        pub logs: Vec<WalStats>,
    }

    pub struct WalStats {
        pub name: String,
        pub bytes: u64,
        pub segments: usize,
        /// The number of records that were ever appended.
        pub records_ever: u64,
        pub next_seq: u64,
        pub oldest_seq: u64,
        /// Whether recovery found the destinations' cursors intact (`whole`), partly damaged (`hurt`) or not at all
        /// (`lost`).
        #[cfg_attr(test, schemars(extend("enum" = ["empty", "whole", "hurt", "lost"])))]
        pub state: String,
        /// Why the WAL accepts no records, if it is closed.
        pub closed: Option<String>,
        /// Deleted files that reappeared after a power cut. They are never read, and the next start removes them.
        pub left_over: Vec<String>,
        /// The newest 1,000 segments.
        pub files: Vec<Segment>,
        pub destinations: Vec<WalDestination>,
        /// Whether the gateway has opened this WAL. It is absent for a stopped gateway.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[cfg_attr(test, schemars(with = "bool"))]
        pub served: Option<bool>,
        /// The used fraction of the capacity, from 0 to 1. It is absent unless the WAL is open, as is `damage`.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[cfg_attr(test, schemars(with = "f64"))]
        pub fill: Option<f64>,
        /// The damage that was found, by kind.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[cfg_attr(test, schemars(with = "BTreeMap<String, u64>"))]
        pub damage: Option<BTreeMap<String, u64>>,
    }

    pub struct Segment {
        pub file: String,
        pub bytes: u64,
        /// The offset at which readers stop. Bytes beyond it were left by a failed write.
        pub end: u64,
        /// The last offset that the segment records as synced.
        pub synced: u64,
        /// The condition of the segment's header.
        #[cfg_attr(test, schemars(extend("enum" = ["whole", "lost", "unknown", "later"])))]
        pub cover: String,
        pub epoch: Option<Epoch>,
        pub first_seq: u64,
        pub first_ms: u64,
        pub records_before: u64,
    }

    /// The run of a gateway that assigned a sequence number.
    pub struct Epoch {
        pub counter: u64,
        /// The random part, as 16 hexadecimal digits.
        pub random: String,
    }

    pub struct WalDestination {
        /// The destination as `KIND/NAME`.
        pub destination: String,
        /// This is null for a stopped gateway, unless `gateway wal` was given its configuration.
        pub configured: Option<bool>,
        pub registered_ms: u64,
        #[cfg_attr(test, schemars(extend("enum" = ["keep", "discard"])))]
        pub on_remove: String,
        /// The destination's cursor.
        pub next_seq: u64,
        pub waiting: WalBacklog,
    }

    pub struct WalBacklog {
        pub records: u64,
        pub bytes: u64,
        /// The time at which the oldest record was appended, or null if the backlog is empty.
        pub oldest_ms: Option<u64>,
        pub oldest_age_s: Option<f64>,
    }

    pub struct VerifyResponse {
        pub ok: bool,
        #[serde(flatten)]
        pub storage: StorageInfo,
        pub logs: Vec<VerifiedWal>,
    }

    pub struct VerifiedWal {
        pub name: String,
        pub ok: bool,
        pub segments: usize,
        pub frames: u64,
        /// The number of telemetry records in the frames.
        pub records: u64,
        pub payload_bytes: u64,
        pub state_records: u64,
        /// The number of WAL records whose kind this version does not know.
        pub unknown_records: u64,
        /// The number of duplicate frames, which a failed write leaves.
        pub repeated_frames: u64,
        pub first_seq: Option<u64>,
        pub last_seq: Option<u64>,
        pub first_ms: Option<u64>,
        pub last_ms: Option<u64>,
        /// The number of unreadable records, according to the running totals in the frames. A loss after the last
        /// readable frame shows only as unreadable bytes.
        pub lost_records: u64,
        /// Unreadable bytes below a synced offset. Their contents were acknowledged.
        pub damaged_bytes: u64,
        /// Unreadable bytes above the last recorded synced offset. Their contents may have been acknowledged.
        pub torn_bytes: u64,
        /// The number of unreadable ranges, including those that `stretches` omits.
        pub stretches_found: u64,
        pub stretches: Vec<UnreadableRange>,
        /// The newest 1,000 segments.
        pub files: Vec<VerifiedSegment>,
    }

    pub struct VerifiedSegment {
        #[serde(flatten)]
        pub segment: Segment,
        pub frames: u64,
        pub records: u64,
        pub unreadable_bytes: u64,
    }

    pub struct UnreadableRange {
        /// The path below the storage directory.
        pub file: String,
        pub from: u64,
        /// The offset after the last byte.
        pub to: u64,
        /// Whether the range is below a synced offset, so its contents were acknowledged. Otherwise they may have been.
        pub was_synced: bool,
        pub why: String,
    }

    pub struct ExportResponse {
        pub frames: Vec<ExportedFrame>,
        pub unreadable: Vec<UnreadableRange>,
        /// The `from` of the next page, or null on the last page.
        pub next: Option<u64>,
    }

    pub struct SignalPurgeResponse {
        #[cfg_attr(test, schemars(with = "crate::openapi::SignalName"))]
        pub signal: String,
        /// Whether the records were deleted, and not only counted.
        pub is_confirmed: bool,
        pub nodes: Vec<NodePurge>,
    }

    pub struct NodePurge {
        pub name: String,
        pub purged: PurgedRecords,
        /// Why the node has not answered, or could not delete the records.
        pub error: Option<String>,
    }

    /// The delivered records of one signal on one node.
    pub struct PurgedRecords {
        pub records: u64,
        pub bytes: u64,
        /// The records that stay, because they or later ones of their segment are still needed.
        pub kept_records: u64,
        /// The destinations that need them.
        pub needed_by: Vec<String>,
    }

    pub struct ForgetResponse {
        pub destination: String,
        pub records: u64,
        pub bytes: u64,
        /// The WALs from which the destination was removed. With several nodes, each WAL has their sum.
        pub logs: Vec<DroppedBacklog>,
        /// The nodes that were asked, if `scope` has others than this one.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub nodes: Vec<NodeAnswer>,
    }

    /// The backlog that was dropped from one WAL together with its destination.
    pub struct DroppedBacklog {
        pub log: String,
        pub records: u64,
        pub bytes: u64,
    }

    pub struct ReplayResponse {
        pub destination: String,
        pub signals: Vec<SignalReplay>,
    }

    pub struct SignalReplay {
        #[cfg_attr(test, schemars(with = "crate::openapi::SignalName"))]
        pub signal: String,
        /// The number of records that the backend accepted.
        pub sent: u64,
        /// The number of records that the backend rejected.
        pub refused: u64,
        /// Why the replay stopped, or else the reason for the first rejection.
        pub why: Option<String>,
        /// The time since which the WAL is complete. Older records may have been deleted.
        pub held_since_ms: u64,
        /// If the backend became unavailable, the receive time of the first record that may not have been sent.
        pub stopped_at_ms: Option<u64>,
    }
);

// A frame has no defaults, because an export must fail rather than invent data.
serializable!(
    /// A frame as it is stored, with the payload undecoded.
    #[derive(Deserialize)]
    pub struct ExportedFrame {
        /// The name of the frame's WAL.
        pub log: String,
        pub seq: u64,
        pub epoch: Epoch,
        /// The time in Unix nanoseconds. It is a string because JSON numbers lose precision above 2^53.
        #[serde(serialize_with = "write_decimal", deserialize_with = "read_decimal")]
        #[cfg_attr(test, schemars(with = "String"))]
        pub appended_at: u64,
        /// The number of records.
        pub items: u32,
        /// The number of gateways that have forwarded the frame.
        pub hops: u8,
        pub origin: Option<String>,
        /// The destinations that no longer need the frame.
        pub done: Vec<String>,
        pub lz4: bool,
        /// The size of the payload after decompression.
        pub raw_len: u32,
        #[serde(rename = "payload_base64", serialize_with = "write_base64", deserialize_with = "read_base64")]
        #[cfg_attr(test, schemars(with = "String"))]
        pub payload: Bytes,
    }
);

impl ForgetResponse {
    pub fn new(destination: &str, logs: Vec<DroppedBacklog>) -> ForgetResponse {
        let records = logs.iter().map(|log| log.records).sum();
        let bytes = logs.iter().map(|log| log.bytes).sum();
        ForgetResponse { destination: destination.to_owned(), records, bytes, logs, nodes: Vec::new() }
    }
}

fn write_decimal<S: Serializer>(number: &u64, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(number)
}

fn read_decimal<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
}

pub fn write_base64<S: Serializer>(bytes: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&BASE64_STANDARD.encode(bytes))
}

fn read_base64<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
    BASE64_STANDARD.decode(String::deserialize(deserializer)?).map(Bytes::from).map_err(D::Error::custom)
}
