//! The token that protects the web UI by default. It is kept in the storage directory, readable only by its owner.
//!
//! The file may be replaced while the gateway runs. If it is deleted, the next request creates a new token.

use config::{Secret, slow_file};
use parking_lot::Mutex;
use std::fs::{File, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// The name of the token file in `storage.path`.
pub const TOKEN_FILE: &str = "token";
/// The number of random bytes in a new token, which is written in hexadecimal.
const TOKEN_BYTES: usize = 24;
/// A shorter token is treated as a partial write and is replaced.
const TOKEN_CHARS_MIN: usize = 32;
const TOKEN_CHARS_MAX: u64 = 4096;
/// A token may have these, as Base64 does. Each can stand in a link as it is.
const SIGNS: &str = "+/=-_.";
const OWNER_ONLY: u32 = 0o600;

/// The token could not be read or created.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    #[error("cannot use the token file {path}: {source}; check that this user owns it, or remove it")]
    File { path: PathBuf, source: io::Error },
    #[error("cannot create a token because the system's random number generator failed")]
    Random,
}

/// The token of a running gateway.
pub struct GeneratedToken {
    path: PathBuf,
    /// The lock also keeps two requests from creating different tokens.
    latest: Mutex<Secret>,
}

impl GeneratedToken {
    /// Reads the token in `dir`, and creates it on first use.
    pub fn open(dir: &Path) -> Result<GeneratedToken, TokenError> {
        let path = dir.join(TOKEN_FILE);
        let existing = read(&path).or_else(absent_as_none);
        let existing = existing.map_err(|source| TokenError::File { path: path.clone(), source })?;
        let token = existing.map_or_else(|| create(&path), Ok)?;
        Ok(GeneratedToken { path, latest: Mutex::new(token) })
    }

    /// Returns the token that was read last.
    pub fn latest(&self) -> Secret {
        self.latest.lock().clone()
    }

    /// Reads the file again. While its disk fails or hangs, the token stays, so that the web UI can show that problem.
    pub(crate) fn current(&self) -> Result<Secret, TokenError> {
        let mut latest = self.latest.lock();
        if let Ok(existing) = slow_file::access(&self.path, read).or_else(absent_as_none) {
            *latest = existing.map_or_else(|| create(&self.path), Ok)?;
        }
        Ok(latest.clone())
    }
}

fn absent_as_none<T>(error: io::Error) -> io::Result<Option<T>> {
    if error.kind() == io::ErrorKind::NotFound { Ok(None) } else { Err(error) }
}

fn create(path: &Path) -> Result<Secret, TokenError> {
    let failed = |source| TokenError::File { path: path.to_owned(), source };
    let mut bytes = [0; TOKEN_BYTES];
    net::certificate::provider().secure_random.fill(&mut bytes).map_err(|_| TokenError::Random)?;
    let text: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    store::private_file::replace(path, format!("{text}\n").as_bytes()).map_err(failed)?;
    Ok(Secret::new(text))
}

/// Returns `None` for a file without a whole token. The file's permissions are restricted to its owner.
fn read(path: &Path) -> io::Result<Option<Secret>> {
    let file = File::open(path)?;
    let metadata = file.metadata()?;
    if !metadata.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    if metadata.permissions().mode() & 0o077 != 0 {
        file.set_permissions(Permissions::from_mode(OWNER_ONLY))?;
    }
    let mut text = String::new();
    file.take(TOKEN_CHARS_MAX).read_to_string(&mut text)?;
    let text = text.trim();
    let is_complete =
        text.len() >= TOKEN_CHARS_MIN && text.chars().all(|c| c.is_ascii_alphanumeric() || SIGNS.contains(c));
    if !is_complete {
        let path = path.display();
        tracing::warn!(%path, "replacing the token, which needs {TOKEN_CHARS_MIN} letters, digits or {SIGNS}");
    }
    Ok(is_complete.then(|| Secret::new(text)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(dir: &Path) -> Result<Secret, TokenError> {
        GeneratedToken::open(dir)?.current()
    }

    #[test]
    fn the_token_is_created_once_and_only_its_owner_can_read_it() -> Result<(), Box<dyn std::error::Error>> {
        let dir = tempfile::tempdir()?;
        let first = token(dir.path())?;
        let path = dir.path().join(TOKEN_FILE);
        let mode = || std::fs::metadata(&path).map(|metadata| metadata.permissions().mode() & 0o777);
        assert_eq!(mode()?, 0o600);
        assert_eq!(first.expose().len(), 2 * TOKEN_BYTES);
        std::fs::set_permissions(&path, Permissions::from_mode(0o644))?;
        assert_eq!(token(dir.path())?, first);
        assert_eq!(mode()?, 0o600, "loose permissions are tightened");
        Ok(())
    }

    #[test]
    fn a_half_written_token_is_replaced_and_a_directory_is_an_error() -> Result<(), Box<dyn std::error::Error>> {
        let dir = tempfile::tempdir()?;
        let path = dir.path().join(TOKEN_FILE);
        std::fs::write(&path, "abc")?;
        assert_eq!(token(dir.path())?.expose().len(), 2 * TOKEN_BYTES);
        std::fs::remove_file(&path)?;
        std::fs::create_dir(&path)?;
        assert!(token(dir.path()).is_err_and(|error| error.to_string().contains("token")));
        Ok(())
    }
}
