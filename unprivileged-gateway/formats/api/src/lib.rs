//! The JSON types of the HTTP API on port 12345, shared by the server and the commands.
//!
//! A test generates `docs/openapi.json` from these types and the routes in `openapi/routes.rs`, so doc comments here
//! are the API reference. The web UI's `types.ts` is generated from that document.
//!
//! A command may query an older or newer gateway. So in the types that commands read, a missing field has its default,
//! an unknown field is ignored, and an enumeration is a string or has a fallback variant.
//!
//! # Where to start
//!
//! A new route needs its types and its [`parameters`] in this crate, a row in `openapi/routes.rs`, and an entry in the
//! router of `admin`.

/// Derives the traits that every type of the API has. Only tests compile the schemas.
macro_rules! serializable {
    ($($item:item)*) => {$(
        #[derive(Clone, Debug, serde::Serialize)]
        #[cfg_attr(test, derive(schemars::JsonSchema))]
        $item
    )*};
}

/// Derives the traits of structs that are also read, with defaults for missing fields.
macro_rules! deserializable {
    ($($item:item)*) => {$(
        #[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
        #[cfg_attr(test, derive(schemars::JsonSchema))]
        #[serde(default)]
        $item
    )*};
}

mod changes;
mod cluster;
mod config;
mod logs;
mod metrics;
#[cfg(test)]
mod openapi;
pub mod parameters;
mod probe;
mod problems;
mod profiles;
mod quarantine;
mod release;
mod sampling;
mod search;
mod services;
mod status;
mod targets;
mod traces;
mod usage;
mod wal;
mod why;

pub use {
    changes::*, cluster::*, config::*, logs::*, metrics::*, probe::*, problems::*, profiles::*, quarantine::*,
    release::*, sampling::*, search::*, services::*, status::*, targets::*, traces::*, usage::*, wal::*, why::*,
};

deserializable!(
    /// The body of every error response below `/api`.
    pub struct ErrorResponse {
        /// What went wrong, and the remedy if there is one.
        pub error: String,
    }

    /// The range of receive times that the local view covers. Both ends are zero while it is empty.
    #[derive(Copy, PartialEq, Eq)]
    pub struct CoveredRange {
        pub from_ms: u64,
        pub to_ms: u64,
        /// The lines, spans or samples that were evicted for space. Expired ones are not counted.
        pub evicted: u64,
    }

    /// One page of a query over the WAL.
    #[cfg_attr(test, schemars(rename = "{T}Page"))]
    pub struct StoredPage<T: Default> {
        pub records: Vec<T>,
        /// The `cursor` of the next page.
        pub next: String,
        /// If this is false, `next` returns only records that arrive later.
        pub has_more: bool,
        /// The number of records that were deleted during the query, or are damaged.
        pub unreadable: u64,
        /// The time of the oldest retained record. It is set on the first page if the requested range begins earlier.
        pub held_since_ms: Option<u64>,
        /// The nodes that were asked. It is omitted if no other node was.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub nodes: Vec<NodeAnswer>,
    }
);

impl CoveredRange {
    /// Returns the range of both.
    pub fn with(self, other: CoveredRange) -> CoveredRange {
        let starts = [self, other].into_iter().filter(|range| range.to_ms > 0).map(|range| range.from_ms);
        let evicted = self.evicted.saturating_add(other.evicted);
        CoveredRange { from_ms: starts.min().unwrap_or(0), to_ms: self.to_ms.max(other.to_ms), evicted }
    }
}
