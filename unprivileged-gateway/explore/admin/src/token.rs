//! The token that protects the web UI by default. It is kept in the storage directory, readable only by its owner.
//!
//! If the file is deleted, the next start creates a new token.

use config::Secret;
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
const OWNER_ONLY: u32 = 0o600;

/// The token could not be read or created, so the gateway does not start.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    #[error("cannot use the token file {path}: {source}; check that this user owns it, or remove it")]
    File { path: PathBuf, source: io::Error },
    #[error("cannot create a token because the system's random number generator failed")]
    Random,
}

/// Returns the token in `dir`, and creates it on first use. The file's permissions are restricted to its owner.
pub fn token(dir: &Path) -> Result<Secret, TokenError> {
    let path = dir.join(TOKEN_FILE);
    let failed = |source| TokenError::File { path: path.clone(), source };
    if let Some(existing) = read(&path).map_err(failed)? {
        return Ok(existing);
    }
    let mut bytes = [0; TOKEN_BYTES];
    net::certificate::provider().secure_random.fill(&mut bytes).map_err(|_| TokenError::Random)?;
    let text: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    store::private_file::replace(&path, format!("{text}\n").as_bytes()).map_err(failed)?;
    Ok(Secret::new(text))
}

fn read(path: &Path) -> io::Result<Option<Secret>> {
    let file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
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
    let is_complete = text.len() >= TOKEN_CHARS_MIN && text.bytes().all(|byte| byte.is_ascii_alphanumeric());
    Ok(is_complete.then(|| Secret::new(text)))
}

#[cfg(test)]
mod tests {
    use super::*;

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
