//! Gives each stage the function of its `with: hash`.
//!
//! Invariant: every hash is an HMAC, so a short secret cannot be found again by brute force without the key.

use super::StagesError;
use config::Config;
use process::Hasher;
use ring::hmac::{self, HMAC_SHA256};
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

/// Only this many bytes of a key file are read.
const KEY_BYTES_MAX: u64 = 4096;
/// The cluster's key signs this text to make the key of hashes, so that no hash says anything about it.
const PURPOSE: &[u8] = b"bulkhead: the key of hashed values";

/// Returns the hasher of each stage. Its key is that of the stage's `key_file`, or else follows from the cluster's.
pub(super) fn configured(config: &Config) -> Result<Vec<Hasher>, StagesError> {
    let of_stage = |stage: &config::Stage| match key_of(config, stage) {
        Ok(key) => Ok(hasher(&key)),
        Err(error) => Err(StagesError::KeyFile { stage: stage.name.clone(), error }),
    };
    config.process.iter().map(of_stage).collect()
}

/// Returns a hasher for each stage without reading a file.
pub(super) fn random(config: &Config) -> Vec<Hasher> {
    vec![hasher(&fastrand::u128(..).to_le_bytes()); config.process.len()]
}

fn key_of(config: &Config, stage: &config::Stage) -> io::Result<Vec<u8>> {
    match (stage.key_file(), config.cluster_key_file()) {
        _ if !stage.is_hashed() => Ok(Vec::new()),
        (Some(own), _) => read(&own),
        (None, Some(of_cluster)) => {
            // Members accept each other whether or not their files end with a newline.
            let key = hmac::Key::new(HMAC_SHA256, read(of_cluster)?.trim_ascii());
            Ok(hmac::sign(&key, PURPOSE).as_ref().to_vec())
        }
        (None, None) => Err(io::Error::other("it has none")),
    }
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    let key = config::slow_file::access(path, |path| {
        let mut key = Vec::new();
        std::fs::File::open(path)?.take(KEY_BYTES_MAX).read_to_end(&mut key)?;
        Ok(key)
    });
    let key = key.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))?;
    if key.is_empty() {
        return Err(io::Error::other(format!("{} is empty; write 32 random bytes into it", path.display())));
    }
    Ok(key)
}

fn hasher(key: &[u8]) -> Hasher {
    let key = hmac::Key::new(HMAC_SHA256, key);
    let to_u64 = |tag: &[u8]| tag.first_chunk().map_or(0, |first| u64::from_be_bytes(*first));
    Hasher(Arc::new(move |text| to_u64(hmac::sign(&key, text).as_ref())))
}
