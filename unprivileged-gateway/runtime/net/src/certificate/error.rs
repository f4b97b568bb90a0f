//! The error for certificates and keys that cannot be used. It names files, and never shows their content.

use std::io;
use std::path::PathBuf;

/// A certificate or key cannot be used. This is fatal at startup; on a renewal the old one stays in use.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("cannot read {path}: {source}; check that it exists and that this user may read it")]
    Read { path: PathBuf, source: io::Error },
    #[error("{origin} contains no {what} in PEM format: {why}")]
    Pem { origin: String, what: &'static str, why: String },
    #[error("cannot read all of {origin} as PEM: {why}")]
    Part { origin: String, why: String },
    #[error("{cert} and {key} cannot be used together: {why}")]
    Pair { cert: PathBuf, key: PathBuf, why: String },
    #[error("{path} cannot be used as client_ca_file: {why}")]
    ClientCa { path: PathBuf, why: String },
}
