//! Writes the files in `storage.path` that only their owner may read, such as keys.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::Path;

/// Replaces a file, and returns when that is synced. Only the owner of the directory can read it, even if root has
/// written it.
pub fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let directory = File::open(path.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new(".")))?;
    let new = path.with_added_extension("new");

    // A link that the directory's owner has left under this name must not be followed.
    let _ = fs::remove_file(&new);
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(&new)?;
    if file.metadata()?.uid() == 0 {
        let owner = directory.metadata()?;
        // Root without capabilities cannot change the owner, and is then the gateway's user too.
        let _ = fchown(&file, Some(owner.uid()), Some(owner.gid()));
    }

    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&new, path)?;
    directory.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A core writes both `edges` and `edges.json`.
    #[test]
    fn a_file_with_the_same_stem_can_be_replaced_at_the_same_time() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        fs::write(path("edges.new"), "other").unwrap();

        replace(&path("edges.json"), b"{}").unwrap();
        assert_eq!(fs::read(path("edges.json")).unwrap(), b"{}");
        assert_eq!(fs::read(path("edges.new")).unwrap(), b"other");
    }
}
