//! The interface through which providers read the Secrets, ConfigMaps and files that an object of the operator names.

use config::Secret;
use std::path::PathBuf;

/// Looks up Secrets and ConfigMaps. It is called in each round, so results come from a cache. Errors are for users.
pub trait Secrets {
    fn secret(&self, namespace: &str, name: &str, key: &str) -> Result<Secret, String>;
    fn config_map(&self, namespace: &str, name: &str, key: &str) -> Result<String, String>;
    /// Whether a monitor may use this local file. The author of the monitor decides where its content is sent.
    fn file(&self, path: &str) -> Result<PathBuf, String> {
        Ok(PathBuf::from(path))
    }
}
