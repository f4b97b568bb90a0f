//! The archive: log lines and spans as Parquet files in Azure Blob Storage, S3 or a directory (ADR 58).
//!
//! [`write`](mod@write) makes objects of the backlog in the WAL, [`read`] finds their records again, and [`release`]
//! sends those to a backend. [`format`](mod@format) is the content of an object, and [`bucket`] the store. No other
//! crate uses Arrow or `object_store`.
//!
//! # Where to start
//!
//! - The columns are in `format/schema.rs`, and their compression in `format/writer.rs`.
//! - `write/writer.rs` decides when an object is closed, and `write/plan.rs` why no record is written twice.
//! - Credentials become a client in `bucket/connect.rs`, and failures become advice in `bucket/error.rs`.

mod bucket;
mod format;
mod hour;
mod read;
mod release;
mod write;

pub use bucket::BucketError;
pub use format::{Frames, Unreadable};
pub use hour::Hour;
pub use read::{Query, Reader, RowGroup, Scan};
pub use release::{ActiveConfig, ArchiveReleases, ReleaseError};
pub use write::{ArchiveServices, ArchiveSettings, finish};

use config::{Archive, Config, DestinationRef};
use net::http::SetupError;

#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    #[error(transparent)]
    Setup(#[from] SetupError),
    #[error(transparent)]
    Bucket(#[from] BucketError),
}

/// Tests an archive for `gateway check`, without making an object. Returns a description of the result.
pub async fn check(id: &str, settings: &Archive) -> Result<String, CheckError> {
    bucket::Bucket::open(id, settings)?.check().await?;
    Ok(format!("{} can be listed and written", settings.url))
}

/// Returns each archive with its ID and its name.
fn archives(config: &Config) -> impl Iterator<Item = (String, &str, &Archive)> {
    let with_id = |name, to: DestinationRef<'_>| format!("{}/{name}", to.kind());
    config.send.all().filter_map(move |(name, to)| Some((with_id(name, to), name.as_str(), to.facts().archive?)))
}

#[derive(Debug, thiserror::Error)]
pub enum UnknownArchive {
    #[error("this gateway has no archive; add one below `send.archive`")]
    None,
    #[error("no archive is named {name}; use {known}")]
    Name { name: String, known: String },
}

/// Returns the ID and the settings of the archive with this name or ID.
pub fn find<'a>(config: &'a Config, wanted: &str) -> Result<(String, &'a Archive), UnknownArchive> {
    if let Some((id, _, settings)) = archives(config).find(|(id, name, _)| *name == wanted || id == wanted) {
        return Ok((id, settings));
    }
    let known = Vec::from_iter(archives(config).map(|(_, name, _)| name)).join(" or ");
    Err(if known.is_empty() { UnknownArchive::None } else { UnknownArchive::Name { name: wanted.to_owned(), known } })
}
