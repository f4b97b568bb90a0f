//! Decides who an edge is and whether it may connect, and issues its certificates.

use super::node_owners::{NodeOwners, names_of};
use super::partial_frames::PartialFrames;
use super::responses::refused;
use super::trust::ListenerTrust;
use super::unpacker::Histories;
use crate::edge_registry::EdgeRegistry;
use crate::join::Joined;
use crate::query::Queries;
use crate::wire::{CertificateRequest, Reason, Refused};
use quinn::Connection;
use rustls::pki_types::CertificateDer;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use telemetry::unix_ms;
use wal::NodeId;

/// The one response to every token that is not accepted, so that it says nothing about the others.
const TOKEN_REFUSED: &str = "the token is wrong, has expired or has been used, or another edge has its name; the \
    core's process log says which; make a new one with `gateway edges invite`";
pub(super) const REVOKED: &str = "this edge has been revoked; it needs a new token or a certificate with another name";
/// The pauses before an edge tries again.
const AFTER_REFUSAL: Duration = Duration::from_secs(60);
const AFTER_FAILED_BINDING: Duration = Duration::from_secs(30);
const AFTER_START: Duration = Duration::from_secs(2);
const AFTER_REVOCATION: Duration = Duration::from_secs(300);

/// What outlasts a reload, during which the sessions of an old and a new listener overlap.
#[derive(Clone)]
pub(super) struct SharedState {
    pub(super) owners: NodeOwners,
    pub(super) partial_frames: PartialFrames,
    pub(super) histories: Histories,
}

pub(super) struct EdgeAccess {
    pub(super) shared: SharedState,
    pub(super) trust: ListenerTrust,
    pub(super) queries: Queries,
    /// The value of `receive.edge.name_label`.
    pub(super) name_label: Option<String>,
}

/// What a verified certificate says.
#[derive(Clone, Default)]
pub(super) struct Credentials {
    pub(super) names: Vec<String>,
    /// This is `None` for a certificate of the operator's CA.
    pub(super) joined: Option<Joined>,
}

impl EdgeAccess {
    pub(super) fn registry(&self) -> &Arc<EdgeRegistry> {
        self.queries.edge_registry()
    }

    pub(super) fn credentials(&self, connection: &Connection) -> Credentials {
        let chain = connection.peer_identity().and_then(|any| any.downcast::<Vec<CertificateDer<'static>>>().ok());
        let Some(leaf) = chain.as_ref().and_then(|chain| chain.first()) else { return Credentials::default() };

        let joined = self.trust.authority.as_ref().and_then(|authority| authority.joined(leaf, unix_ms()));
        Credentials { names: names_of(leaf), joined }
    }

    pub(super) fn is_revoked(&self, credentials: &Credentials) -> bool {
        // A revocation covers the invitations before it. A certificate of the operator's CA has none, and 0 makes every
        // revocation of its name cover it.
        let invited_ms = credentials.joined.as_ref().map_or(0, |joined| joined.invited_ms);
        credentials.names.iter().any(|name| self.registry().is_revoked(name, invited_ms))
    }

    async fn wait_for_members(&self) -> Result<(), Refused> {
        if self.queries.may_admit_edges().await {
            return Ok(());
        }
        let why = "it has just started, and first asks the other members which edges are revoked; retry in a moment";
        Err(refused(Reason::Unavailable, AFTER_START, why.to_owned()))
    }

    /// Returns the verified name that owns the node.
    pub(super) async fn admit(&self, node: NodeId, credentials: &Credentials) -> Result<String, Refused> {
        if credentials.names.is_empty() {
            let why = "the certificate has no name; it needs a DNS name or a URI as subjectAltName".to_owned();
            return Err(refused(Reason::Name, AFTER_REFUSAL, why));
        }
        self.wait_for_members().await?;
        if self.is_revoked(credentials) {
            return Err(refused(Reason::Name, AFTER_REVOCATION, REVOKED.to_owned()));
        }

        let bound = self.bind_to_owner(node, credentials).await;
        bound.map_err(|why| refused(Reason::Name, AFTER_FAILED_BINDING, why))
    }

    /// Binds a node to one of the certificate's names. Returns that name, or the reason for a refusal.
    async fn bind_to_owner(&self, node: NodeId, credentials: &Credentials) -> Result<String, String> {
        let owners = self.shared.owners.clone();
        let registry = self.registry().clone();
        let names = credentials.names.clone();
        // A node may change its owner only if that name was revoked, and no edge has joined under it since.
        let task = tokio::task::spawn_blocking(move || owners.admit(node, &names, &|owner| registry.is_vacated(owner)));
        match task.await {
            Ok(admitted) => admitted.map_err(|error| error.to_string()),
            Err(task_error) => Err(task_error.to_string()),
        }
    }

    /// Returns the first certificate of an edge, once all members that respond know that its token is used.
    pub(super) async fn join(&self, connection: &Connection, request: &CertificateRequest) -> Result<Vec<u8>, Refused> {
        let address = connection.remote_address();
        let Some(authority) = &self.trust.authority else {
            return Err(refused(Reason::Name, AFTER_REFUSAL, "it has no `receive.edge.join`".to_owned()));
        };

        let token = authority.verify(&request.token, unix_ms()).map_err(|why| deny_join(address, "", &why))?;
        let name = &token.name;
        // The certificate is made before the claim, so that a failure to issue it does not use up the token.
        let certificate = authority.issue(name, token.invited_ms, &request.public_key, unix_ms());
        let certificate = certificate.map_err(|error| deny_join(address, name, &error))?;

        self.wait_for_members().await?;
        // A claim binds the token to this edge's key. The other members' claims are fetched first, so that a reused
        // token cannot block the edge that has joined with it at another member.
        self.queries.fetch_edge_decisions().await;
        self.registry()
            .claim(name, token.invited_ms, &request.public_key)
            .map_err(|error| deny_join(address, name, &error))?;
        self.queries.publish_edge_decision(name).await.map_err(|error| {
            refused(Reason::Unavailable, AFTER_REFUSAL, format!("it cannot record the token as used: {error}"))
        })?;
        // Check again, because another member may have accepted the same token meanwhile.
        self.registry()
            .claim(name, token.invited_ms, &request.public_key)
            .map_err(|error| deny_join(address, name, &error))?;

        tracing::info!(%address, name, "an edge has joined");
        Ok(certificate)
    }

    /// Returns `None` unless the edge has joined, and its certificate is due.
    pub(super) fn renew(&self, credentials: &Credentials, request: &CertificateRequest) -> Option<Vec<u8>> {
        let Joined { name, invited_ms, .. } = credentials.joined.as_ref().filter(|joined| joined.is_renewal_due)?;
        let issued = self.trust.authority.as_ref()?.issue(name, *invited_ms, &request.public_key, unix_ms());
        issued.inspect_err(|error| tracing::warn!(name, %error, "cannot renew the certificate of an edge")).ok()
    }
}

/// Logs why an edge may not join, and returns a refusal that does not reveal the reason.
fn deny_join(address: SocketAddr, name: &str, why: &dyn std::fmt::Display) -> Refused {
    tracing::warn!(%address, name, %why, "refused to let an edge join");
    refused(Reason::Name, AFTER_REFUSAL, TOKEN_REFUSED.to_owned())
}
