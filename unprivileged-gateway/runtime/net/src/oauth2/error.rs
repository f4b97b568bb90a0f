//! The error of a token source. It can be cloned, because the callers that wait for one request share its failure.

use super::request::TokenRequestError;
use config::{SecretError, WorkloadIdentity};
use std::sync::Arc;

/// No token could be fetched. All texts and URLs are masked.
#[derive(Clone, Debug, thiserror::Error)]
pub enum TokenError {
    #[error("{0}")]
    Credential(Arc<SecretError>),
    #[error("the workload identity has no `{key}`, and {variable} is not set; {}", WorkloadIdentity::SETUP_ADVICE)]
    IncompleteIdentity { key: &'static str, variable: &'static str },
    #[error("cannot read the federated token: {0}; on AKS, {advice}", advice = WorkloadIdentity::SETUP_ADVICE)]
    FederatedToken(Arc<SecretError>),
    #[error("failed to get a token from {url}: {error}")]
    Request { url: String, error: TokenRequestError },
    /// The advice in the message depends on whether the identity is a managed one.
    #[error("failed to get a token from {url}: {}", super::azure::explain(.error, *.is_managed))]
    AzureRequest { url: String, error: TokenRequestError, is_managed: bool },
}

impl From<SecretError> for TokenError {
    fn from(error: SecretError) -> TokenError {
        TokenError::Credential(Arc::new(error))
    }
}
