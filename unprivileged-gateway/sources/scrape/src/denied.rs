//! Logs a warning with a remedy when targets respond with 401 or 403, once for each job and status.
//!
//! Other failures come and go with the targets. These two last until someone changes a credential or a permission.

use crate::client::FetchError;
use discovery::{Credential, Settings, Target};
use http::StatusCode;
use parking_lot::Mutex;
use std::collections::HashSet;
use std::sync::Arc;

/// The maximum number of remembered jobs. Beyond it, the set is cleared and jobs may be logged again.
const JOBS_MAX: usize = 10_000;

/// The jobs and statuses that have been logged.
#[derive(Default)]
pub struct DeniedJobs(Mutex<HashSet<(Arc<str>, StatusCode)>>);

impl DeniedJobs {
    /// Returns the line to log, if this is the job's first failure of its kind.
    pub(super) fn first(
        &self,
        job: &Arc<str>,
        target: &Target,
        settings: &Settings,
        error: &FetchError,
    ) -> Option<String> {
        let status =
            error.status.filter(|status| matches!(*status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN))?;
        let mut logged = self.0.lock();
        if logged.len() >= JOBS_MAX {
            logged.clear();
        }
        logged.insert((job.clone(), status)).then(|| {
            let remedy = remedy(status, settings, &error.text);
            format!(
                "{job}: {} denies the scrape: {error}; {remedy}; this is logged once for the job",
                target.masked_url()
            )
        })
    }
}

fn remedy(status: StatusCode, settings: &Settings, text: &str) -> &'static str {
    let access = &settings.access;
    match status {
        _ if access.credential == Credential::None && access.connection.tls.cert.is_none() => {
            "the job sends no credentials, so give it a token, a password or a client certificate"
        }
        StatusCode::UNAUTHORIZED => "check that the job's credentials are current and meant for this target",
        // Kubernetes' components name the service account that they refuse.
        _ if text.contains("system:serviceaccount:") => {
            "grant the service account `get` on `nodes/metrics` for kubelets, and on the non-resource URL `/metrics` \
             for other components (docs/guides/kubernetes.md)"
        }
        _ => "grant the job's identity permission to read this path",
    }
}
