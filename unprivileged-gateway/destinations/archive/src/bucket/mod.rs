//! The place of an archive's objects: a container, a bucket or a directory. Names are relative to its prefix.
//!
//! Invariants: nothing here overwrites or deletes an object, an object is visible only when it is whole and durable,
//! and no error contains a secret.

mod connect;
mod error;
mod http;
mod listing;
mod upload;

pub use error::BucketError;
pub(crate) use upload::{PART_BYTES, Upload};

use bytes::Bytes;
use config::{Archive, ArchivePlace, SecretMask};
use futures_util::{StreamExt, TryStreamExt};
use model::signal::Signal;
use net::http::SetupError;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};
use std::fs::{Metadata, Permissions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::PathBuf;
use std::sync::Arc;

/// The directory in which files are written before they get their names. Only an archive in a directory has it.
const STAGING: &str = ".staging";
/// The maximum number of objects below one directory that are listed.
const LISTED_MAX: usize = 200_000;

pub(crate) struct Bucket {
    settings: Archive,
    /// The error says which setting is missing.
    objects: Result<Arc<dyn ObjectStore>, &'static str>,
    prefix: String,
    /// It is set for an archive in a directory.
    directory: Option<PathBuf>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Listed {
    pub(crate) name: String,
    pub(crate) bytes: u64,
}

impl Bucket {
    /// Sends no request.
    pub(crate) fn open(id: &str, settings: &Archive) -> Result<Bucket, SetupError> {
        let invalid = || SetupError::Other { destination: id.to_owned(), why: "its URL is invalid".into() };
        let place = settings.place().ok_or_else(invalid)?;
        let objects = match settings.missing_setting() {
            Some(help) => Err(help),
            None => Ok(connect::objects(id, settings, place)?),
        };
        let (prefix, directory) = match place {
            ArchivePlace::Azure { prefix, .. } | ArchivePlace::S3 { prefix, .. } => (prefix, None),
            ArchivePlace::Directory(path) => (path.trim_start_matches('/'), Some(path.into())),
        };
        Ok(Bucket { settings: settings.clone(), objects, prefix: prefix.to_owned(), directory })
    }

    /// Returns a bucket whose objects are those of a simulation.
    pub(crate) fn of_objects(settings: &Archive, objects: Arc<dyn ObjectStore>) -> Bucket {
        Bucket { settings: settings.clone(), objects: Ok(objects), prefix: String::new(), directory: None }
    }

    fn objects(&self) -> Result<&Arc<dyn ObjectStore>, BucketError> {
        // If a volume is not mounted, creating the directory would put the archive on another disk.
        if let Some(directory) = &self.directory
            && let Err(error) = std::fs::read_dir(directory)
        {
            let path = directory.display();
            return Err(BucketError::of_setup(format!("cannot open {path}: {error}; create or mount the directory")));
        }
        self.objects.as_ref().map_err(|help| BucketError::of_setup(format!("the settings are incomplete; {help}")))
    }

    fn path(&self, name: &str) -> Result<Path, BucketError> {
        Path::parse(format!("{}/{name}", self.prefix)).map_err(|error| self.error(error.into()))
    }

    fn name_of(&self, path: &Path) -> String {
        path.as_ref().strip_prefix(&self.prefix).unwrap_or(path.as_ref()).trim_start_matches('/').to_owned()
    }

    fn listed(&self, object: &ObjectMeta) -> Listed {
        Listed { name: self.name_of(&object.location), bytes: object.size }
    }

    fn error(&self, error: object_store::Error) -> BucketError {
        let mut mask = SecretMask::of_destination(&self.settings.url, &self.settings.common);
        mask.add_secrets(&config::DestinationRef::Archive(&self.settings).secrets());
        BucketError::new(&error, &self.settings, &mask)
    }

    fn io_error(&self, error: io::Error) -> BucketError {
        self.error(object_store::Error::Generic { store: "directory", source: error.into() })
    }

    /// Returns the names of the directories in a directory, and its own objects.
    pub(crate) async fn children(&self, directory: &str) -> Result<(Vec<String>, Vec<Listed>), BucketError> {
        let objects = self.objects()?;
        if let Some(root) = &self.directory {
            return listing::children(root, directory).map_err(|error| self.io_error(error));
        }
        let found = objects.list_with_delimiter(Some(&self.path(directory)?)).await;
        let found = found.map_err(|error| self.error(error))?;
        let directories = found.common_prefixes.iter().map(|path| self.name_of(path)).collect();
        Ok((directories, found.objects.iter().map(|object| self.listed(object)).collect()))
    }

    /// Returns the objects below a directory. Of those that are more than two levels deep, it may name only a parent.
    pub(crate) async fn descendants(&self, directory: &str) -> Result<Vec<Listed>, BucketError> {
        let objects = self.objects()?;
        let found = if let Some(root) = &self.directory {
            listing::two_levels(root, directory).map_err(|error| self.io_error(error))?
        } else {
            let found = objects.list(Some(&self.path(directory)?)).map_ok(|object| self.listed(&object));
            found.take(LISTED_MAX + 1).try_collect().await.map_err(|error| self.error(error))?
        };
        if found.len() > LISTED_MAX {
            let text =
                format!("{directory} has more than {LISTED_MAX} objects; move those away that do not belong there");
            return Err(BucketError::of_setup(text));
        }
        Ok(found)
    }

    pub(crate) async fn read(&self, name: &str, bytes: Range<u64>) -> Result<Bytes, BucketError> {
        self.objects()?.get_range(&self.path(name)?, bytes).await.map_err(|error| self.error(error))
    }

    /// Returns whether an object exists and is durable.
    pub(crate) async fn has(&self, name: &str) -> Result<bool, BucketError> {
        match self.objects()?.head(&self.path(name)?).await.map_err(|error| self.error(error)) {
            Ok(_) => self.sync_name(name).map(|()| true).map_err(|error| self.io_error(error)),
            Err(error) if error.is_not_found() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// A process that was killed may have named a file without syncing its directories.
    fn sync_name(&self, name: &str) -> io::Result<()> {
        let Some(root) = &self.directory else { return Ok(()) };
        for directory in std::path::Path::new(name).ancestors().skip(1) {
            std::fs::File::open(root.join(directory))?.sync_all()?;
        }
        Ok(())
    }

    /// Leaves a file to its owner and its group. That may fail, because a share such as SMB has rights of its own.
    fn exclude_other_users(&self, name: &str) {
        let Some(path) = self.directory.as_ref().map(|root| root.join(name)) else { return };
        let restrict = |found: Metadata| std::fs::set_permissions(&path, Permissions::from_mode(found.mode() & 0o7770));
        if let Err(error) = std::fs::metadata(&path).and_then(restrict) {
            tracing::debug!(name, %error, "failed to change the permissions of a file");
        }
    }

    /// Removes the files that an earlier run of a writer has left unfinished.
    pub(crate) fn clear_staging(&self, writer: &str) -> io::Result<()> {
        let Some(root) = &self.directory else { return Ok(()) };
        wal::if_present(std::fs::remove_dir_all(root.join(STAGING).join(writer))).map(drop)
    }

    /// Tests whether objects can be listed and written, without making one.
    pub(crate) async fn check(&self) -> Result<(), BucketError> {
        self.children(Signal::Logs.name()).await?;
        let writer = format!("check-{:016x}", fastrand::u64(..));
        let mut upload = Upload::new(self, &writer, writer.clone());
        let written = upload.add_part(Bytes::from_static(b"\n")).await;
        upload.abort().await;
        written.and(self.clear_staging(&writer).map_err(|error| self.io_error(error)))
    }
}
