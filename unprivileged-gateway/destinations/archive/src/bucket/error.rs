//! Says why a store has failed, and what to do.

use super::http::RequestError;
use config::{Archive, ArchivePlace, Credential, SecretMask};
use net::http::{chain, one_line};
use std::error::Error;
use std::io;

#[derive(Clone, Debug, thiserror::Error)]
#[error("{text}")]
pub struct BucketError {
    text: String,
    cause: Cause,
    /// The HTTP status, if there was a response.
    pub(crate) status: Option<u16>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    NotFound,
    /// The object is in a tier from which it cannot be read.
    Offline,
    /// The gateway's user may not read this file.
    Forbidden,
    /// It lasts until an operator changes something.
    Refused,
    Other,
}

impl BucketError {
    pub(super) fn of_setup(text: String) -> BucketError {
        BucketError { text, cause: Cause::Refused, status: None }
    }

    pub(super) fn new(error: &object_store::Error, settings: &Archive, mask: &SecretMask) -> BucketError {
        let causes = std::iter::successors(Some(error as &dyn Error), |error| (*error).source());
        let url = &settings.url;
        let of_file = causes.clone().find_map(|cause| cause.downcast_ref()).map(io::Error::kind);
        let other = if of_file == Some(io::ErrorKind::PermissionDenied) { Cause::Forbidden } else { Cause::Other };
        let (text, cause, status) = match causes.clone().find_map(|cause| cause.downcast_ref()) {
            Some(RequestError::NoReply(failure)) => (format!("no response from {url}: {failure}"), Cause::Other, None),
            Some(RequestError::Status { status, code, message }) => {
                let advice = advice(*status, code, settings).map(|advice| format!("; {advice}")).unwrap_or_default();
                let response = one_line(mask.apply(format!("{code} {message}").trim()).as_bytes());
                let text = format!("HTTP {status} from {url}: {}{advice}", response.trim_end_matches('.'));
                (text, cause(*status, code), Some(*status))
            }
            None if matches!(error, object_store::Error::NotFound { .. }) => (chain(error), Cause::NotFound, None),
            None => (format!("cannot use {url}: {}", one_line(mask.apply(&error.to_string()).as_bytes())), other, None),
        };
        BucketError { text: mask.apply(&text), cause, status }
    }

    pub(crate) fn is_not_found(&self) -> bool {
        self.cause == Cause::NotFound
    }

    pub(crate) fn is_offline(&self) -> bool {
        self.cause == Cause::Offline
    }

    pub(crate) fn is_forbidden(&self) -> bool {
        self.cause == Cause::Forbidden
    }

    pub(crate) fn needs_operator(&self) -> bool {
        matches!(self.cause, Cause::Refused | Cause::NotFound | Cause::Forbidden)
    }
}

fn cause(status: u16, code: &str) -> Cause {
    match (status, code) {
        (_, "BlobArchived" | "BlobBeingRehydrated" | "InvalidObjectState") => Cause::Offline,
        (404, _) => Cause::NotFound,
        // The last two say that the object exists, which the next attempt finds out.
        (408 | 429 | 409 | 412, _) => Cause::Other,
        (300..500, _) => Cause::Refused,
        _ => Cause::Other,
    }
}

fn advice(status: u16, code: &str, settings: &Archive) -> Option<&'static str> {
    let is_azure = matches!(settings.place(), Some(ArchivePlace::Azure { .. }));
    Some(match (status, code) {
        (_, "BlobArchived" | "BlobBeingRehydrated" | "InvalidObjectState") => return None,
        (301 | 307, _) | (_, "AuthorizationHeaderMalformed") if !is_azure => "set `region` to that of the bucket",
        (_, "RequestTimeTooSkewed") => "set this machine's clock",
        (401 | 403, _) if !is_azure => {
            "check the credentials, which need s3:PutObject, s3:GetObject, s3:ListBucket and s3:AbortMultipartUpload"
        }
        (401 | 403, _) if matches!(settings.common.credential, Credential::AzureAd(_)) => {
            "the identity needs the role Storage Blob Data Contributor on the container, and a new assignment takes \
             about 10 minutes to apply"
        }
        (401 | 403, _) if settings.sas().is_some() => {
            "check that the signature has not expired, and allows read, create, write and list"
        }
        (401 | 403, _) => "check `account` and its key",
        (404, _) if is_azure => "create the container, or correct `url` and `account`",
        (404, _) => "create the bucket, or correct `url`",
        (300..=400 | 405, _) => "check `endpoint`",
        _ => return None,
    })
}
