//! Creates one object, whose parts are invisible until it is committed.
//!
//! Limitation: S3 keeps the parts of an upload that a kill has interrupted until a lifecycle rule removes them.

use super::{Bucket, BucketError, STAGING};
use bytes::Bytes;
use object_store::{MultipartUpload, ObjectStoreExt, PutMode};

/// S3 takes no smaller parts, and some of its imitations take only parts of equal size.
pub(crate) const PART_BYTES: usize = 5 << 20;

pub(crate) struct Upload<'a> {
    bucket: &'a Bucket,
    name: String,
    /// The name under which a file is written. No reader takes it for an object, and its writer can find it again.
    staged_name: Option<String>,
    parts: Option<Box<dyn MultipartUpload>>,
}

impl<'a> Upload<'a> {
    /// `writer` is a name that no other running writer has.
    pub(crate) fn new(bucket: &'a Bucket, writer: &str, name: String) -> Upload<'a> {
        let staged_name = bucket.directory.as_ref().map(|_| format!("{STAGING}/{writer}/{:x}", fastrand::u64(..)));
        Upload { bucket, name, staged_name, parts: None }
    }

    /// Every part but the last must have [`PART_BYTES`].
    pub(crate) async fn add_part(&mut self, bytes: Bytes) -> Result<(), BucketError> {
        let bucket = self.bucket;
        let parts = match &mut self.parts {
            Some(parts) => parts,
            None => {
                let path = bucket.path(self.staged_name.as_ref().unwrap_or(&self.name))?;
                let parts = bucket.objects()?.put_multipart(&path).await.map_err(|error| bucket.error(error))?;
                if let Some((directory, _)) = self.staged_name.as_ref().and_then(|name| name.rsplit_once('/')) {
                    bucket.exclude_other_users(directory);
                }
                self.parts.insert(parts)
            }
        };
        parts.put_part(bytes.into()).await.map_err(|error| bucket.error(error))
    }

    /// Adds the last bytes, and makes the object visible. After an error it may exist or not.
    pub(crate) async fn commit(&mut self, mut rest: Bytes) -> Result<(), BucketError> {
        let bucket = self.bucket;
        let path = bucket.path(&self.name)?;
        if self.parts.is_none() && self.staged_name.is_none() {
            let created = bucket.objects()?.put_opts(&path, rest.into(), PutMode::Create.into()).await;
            return created.map(drop).map_err(|error| bucket.error(error));
        }

        while !rest.is_empty() {
            self.add_part(rest.split_to(rest.len().min(PART_BYTES))).await?;
        }
        if let Some(parts) = &mut self.parts {
            parts.complete().await.map_err(|error| bucket.error(error))?;
        }
        self.parts = None;
        let Some(staged_name) = &self.staged_name else { return Ok(()) };
        bucket.exclude_other_users(staged_name);
        // The name is new, or was found missing just now. A hard link would prove it, but SMB has none.
        bucket.objects()?.rename(&bucket.path(staged_name)?, &path).await.map_err(|error| bucket.error(error))
    }

    /// Frees the parts of an upload that is not committed, if the store allows that.
    pub(crate) async fn abort(&mut self) {
        if let Some(mut parts) = self.parts.take()
            && let Err(error) = parts.abort().await
        {
            tracing::debug!(error = %self.bucket.error(error), "failed to abort an upload");
        }
    }
}
