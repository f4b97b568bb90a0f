//! Gets the first certificate from the core, in exchange for a token.

use super::dial::{Addresses, Dialer};
use crate::join::{CORE_NAME, Identity, Token};
use crate::transport;
use crate::wire::{Message, Refused};
use config::{Congestion, EdgeDestination};
use telemetry::Telemetry;
use wal::NodeId;

/// Why an edge has not joined.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    #[error(transparent)]
    Identity(#[from] crate::join::IdentityError),
    #[error("{0}")]
    Unreachable(String),
    #[error("the core refused to let this gateway join: {0}")]
    Refused(String),
}

fn unreachable(error: impl ToString) -> JoinError {
    JoinError::Unreachable(error.to_string())
}

/// Joins outside of a running gateway. It succeeds at once if the edge has used the token before.
pub async fn join(to: &EdgeDestination, identity: &Identity, token: &Token) -> Result<(), JoinError> {
    let dialer = Dialer::new(String::new(), to.clone(), NodeId::default(), Telemetry::new());
    join_unless_used(&dialer, identity, token).await
}

pub(super) async fn join_unless_used(dialer: &Dialer, identity: &Identity, token: &Token) -> Result<(), JoinError> {
    if identity.has_used(token)? {
        return Ok(());
    }

    let key = identity.new_key(Some(token))?;
    let tls = Identity::tls_for_joining(token).map_err(unreachable)?;
    let config = transport::client(tls, Congestion::default()).map_err(unreachable)?;
    let dialed = dialer.dial(dialer.paths(), Addresses::All, &config, CORE_NAME).await.map_err(unreachable)?;
    let response = dialed.greet(&Message::CertificateRequest(key.request.clone())).await;
    dialed.finish().await;

    match response.map_err(unreachable)?.0 {
        Message::Issued(certificate) => Ok(identity.save(key, &certificate)?),
        Message::Refused(Refused { why, .. }) => Err(JoinError::Refused(why)),
        _ => Err(unreachable("the core has sent an unexpected message")),
    }
}
