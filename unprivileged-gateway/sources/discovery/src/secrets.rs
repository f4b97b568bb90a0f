//! The interface through which providers read the Secrets, ConfigMaps and files that an object of the operator names.

use config::Secret;
use std::path::PathBuf;

/// Why a monitor cannot have a value. `object` names the Secret or ConfigMap, as in `the Secret shop/token`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SecretLookupError {
    #[error("cannot read {object}: {why}")]
    Unreadable { object: String, why: String },
    #[error("{object} has no key `{key}` with a UTF-8 value")]
    NoKey { object: String, key: String },
    #[error("{object} has not been read yet")]
    NotReadYet { object: String },
    #[error("monitors may not read the gateway's files (`{section}.files: false`); use a Secret")]
    FilesClosed { section: &'static str },
    #[error(
        "objects in the namespace {namespace} may not read the gateway's files; use a Secret, or add the namespace to \
         `{section}.trusted_namespaces`"
    )]
    UntrustedNamespace { namespace: String, section: &'static str },
}

/// Looks up Secrets and ConfigMaps. It is called in each round, so results come from a cache.
pub trait Secrets {
    fn secret(&self, namespace: &str, name: &str, key: &str) -> Result<Secret, SecretLookupError>;
    fn config_map(&self, namespace: &str, name: &str, key: &str) -> Result<String, SecretLookupError>;
    /// Whether a monitor in `namespace` may use this local file. Its author decides where the content is sent.
    fn file(&self, _namespace: &str, path: &str) -> Result<PathBuf, SecretLookupError> {
        Ok(PathBuf::from(path))
    }
}
