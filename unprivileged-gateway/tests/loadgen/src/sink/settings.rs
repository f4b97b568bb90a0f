//! The settings of the simulated servers, which default to those of the real ones.
//!
//! Keys have the names of the real server's configuration where possible. `POST /settings` replaces all of them, so an
//! omitted key returns to its default. `accept_all` disables every check, for benchmarks that measure only the sender.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Deserialize, Serialize, PartialEq)]
#[serde(default, deny_unknown_fields)]
pub struct Settings {
    /// Stores every well-formed request and responds with success.
    pub accept_all: bool,
    pub loki: Loki,
    pub otlp: Otlp,
    pub pyroscope: Pyroscope,
}

impl Settings {
    pub fn accept_all() -> Settings {
        Settings { accept_all: true, ..Settings::default() }
    }
}

/// The `limits_config` of Loki 3.7 and related settings. Sizes are in bytes, and a size or count of 0 means no limit.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq)]
#[serde(default, deny_unknown_fields)]
pub struct Loki {
    pub ingestion_rate_mb: f64,
    pub ingestion_burst_size_mb: f64,
    pub max_line_size: usize,
    pub max_label_name_length: usize,
    pub max_label_value_length: usize,
    pub max_label_names_per_series: usize,
    pub reject_old_samples: bool,
    pub reject_old_samples_max_age_s: u32,
    pub creation_grace_period_s: u32,
    pub allow_structured_metadata: bool,
    pub max_structured_metadata_size: usize,
    pub max_structured_metadata_entries_count: usize,
    pub per_stream_rate_limit: u64,
    pub per_stream_rate_limit_burst: u64,
    /// With `shard_streams.enabled`, a stream over its rate is refused as a whole instead of entry by entry. Streams
    /// are not actually sharded.
    pub shard_streams: bool,
    pub max_global_streams_per_user: usize,
    /// The Unix time until which ingestion is blocked. 0 disables blocking.
    pub block_ingestion_until_s: u64,
    pub block_ingestion_status_code: u16,
    /// Entries are refused if they are more than half of `ingester.max_chunk_age` behind the newest of their stream.
    pub max_chunk_age_s: u32,
    /// `server.grpc_server_max_recv_msg_size`, which bounds the message from distributor to ingester.
    pub grpc_server_max_recv_msg_size: usize,
}

impl Default for Loki {
    fn default() -> Self {
        Loki {
            ingestion_rate_mb: 4.0,
            ingestion_burst_size_mb: 6.0,
            max_line_size: 256 << 10,
            max_label_name_length: 1_024,
            max_label_value_length: 2_048,
            max_label_names_per_series: 15,
            reject_old_samples: true,
            reject_old_samples_max_age_s: 7 * 86_400,
            creation_grace_period_s: 600,
            allow_structured_metadata: true,
            max_structured_metadata_size: 64 << 10,
            max_structured_metadata_entries_count: 128,
            per_stream_rate_limit: 3 << 20,
            per_stream_rate_limit_burst: 15 << 20,
            shard_streams: true,
            max_global_streams_per_user: 5_000,
            block_ingestion_until_s: 0,
            block_ingestion_status_code: 260,
            max_chunk_age_s: 7_200,
            grpc_server_max_recv_msg_size: 4 << 20,
        }
    }
}

/// The OTLP receiver of Tempo 2.10, which is the collector's.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq)]
#[serde(default, deny_unknown_fields)]
pub struct Otlp {
    /// The maximum size of a gRPC message in bytes, before and after decompression.
    pub grpc_max_recv_msg_size: usize,
    /// The maximum size of an HTTP body in bytes, after decompression.
    pub http_max_request_body_size: usize,
}

impl Default for Otlp {
    fn default() -> Self {
        Otlp { grpc_max_recv_msg_size: 4 << 20, http_max_request_body_size: 20 << 20 }
    }
}

/// The `limits` of Pyroscope 2.0.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq)]
#[serde(default, deny_unknown_fields)]
pub struct Pyroscope {
    pub ingestion_rate_mb: f64,
    pub ingestion_burst_size_mb: f64,
    /// The maximum size of one decompressed profile.
    pub max_profile_size_bytes: usize,
    pub reject_older_than_s: u32,
    pub reject_newer_than_s: u32,
}

impl Default for Pyroscope {
    fn default() -> Self {
        Pyroscope {
            ingestion_rate_mb: 4.0,
            ingestion_burst_size_mb: 2.0,
            max_profile_size_bytes: 4 << 20,
            reject_older_than_s: 3_600,
            reject_newer_than_s: 600,
        }
    }
}
