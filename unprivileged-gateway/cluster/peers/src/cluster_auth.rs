//! Authenticates members on a QUIC connection by the cluster key.
//!
//! Certificates are ephemeral and prove nothing. Each side sends a MAC of keying material exported from the TLS
//! session, which is valid only for this connection, role and node. A hash of `send` accompanies it, because earlier
//! versions take a backlog only from a member with the same destinations.

use crate::wire::{HAND_OVER_ALPN, KeyProof, QUERY_ALPN};
use arc_swap::ArcSwap;
use config::{Config, Secret, SecretError};
use net::certificate::provider;
use net::client_tls::{ClientTlsError, TlsSettings, quic_config};
use quinn::Connection;
use ring::hmac;
use rustls::pki_types::PrivateKeyDer;
use std::sync::Arc;
use wal::NodeId;

/// The name in the certificates, which is not verified.
pub(crate) const ANY_NAME: &str = "member.invalid";
const EXPORTED: &[u8] = b"EXPORTER-bulkhead-hand-over";

/// The side that sends the proof.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// This side opens the connection.
    LeavingNode = 1,
    Successor = 2,
    /// This side opens a connection for queries.
    Asking = 3,
    Responding = 4,
}

/// A peer must not take part in a hand-over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the peer does not have the key of this cluster; give all members the same `cluster.key_file`")]
pub struct PeerMismatch;

/// The self-signed certificate of the hand-over listener cannot be made or used.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    #[error(transparent)]
    Generate(#[from] rcgen::Error),
    #[error("{0}")]
    InvalidKey(&'static str),
    #[error(transparent)]
    Tls(#[from] rustls::Error),
}

/// The cluster key and configuration that members must share. It is cheap to clone.
#[derive(Clone)]
pub struct ClusterAuth {
    key: hmac::Key,
    has_key: bool,
    /// The current configuration, because a reload may change the destinations.
    config: Arc<ArcSwap<Config>>,
}

impl ClusterAuth {
    /// Returns `None` if clustering is disabled. Fails if the cluster key cannot be read.
    pub fn open(config: Arc<ArcSwap<Config>>) -> Result<Option<ClusterAuth>, SecretError> {
        let now = config.load();
        let Some(cluster) = now.cluster.as_ref().filter(|cluster| cluster.enabled) else { return Ok(None) };
        let key = cluster.key_file.as_deref().map(Secret::read_key).transpose()?;
        let has_key = key.is_some();
        // A cluster on loopback may have no key. Every peer is then admitted.
        let key = key.as_ref().map(|key| key.expose().as_bytes()).unwrap_or_default();
        let key = hmac::Key::new(hmac::HMAC_SHA256, key);
        drop(now);
        Ok(Some(ClusterAuth { key, has_key, config }))
    }

    pub(crate) fn has_key(&self) -> bool {
        self.has_key
    }

    /// Returns `None` if the TLS session exports no keying material.
    pub(crate) fn proof(&self, connection: &Connection, side: Role, node: &[u8]) -> Option<[u8; 32]> {
        hmac::sign(&self.key, &keying_material(connection, side, node)?).as_ref().try_into().ok()
    }

    pub(crate) fn is_proven(&self, connection: &Connection, side: Role, node: &[u8], proof: &[u8]) -> bool {
        keying_material(connection, side, node)
            .is_some_and(|material| hmac::verify(&self.key, &material, proof).is_ok())
    }

    fn rules(&self) -> u64 {
        xxhash_rust::xxh3::xxh3_64(&serde_json::to_vec(&self.config.load().send).unwrap_or_default())
    }

    /// Returns `None` if the TLS session exports no keying material.
    pub(crate) fn prove_key(&self, connection: &Connection, side: Role, node: NodeId) -> Option<KeyProof> {
        Some(KeyProof { proof: self.proof(connection, side, &node.0)?, rules: self.rules() })
    }

    /// Verifies that the peer, which claims to be `node`, has the same key.
    pub(crate) fn verify_peer(
        &self,
        connection: &Connection,
        side: Role,
        node: NodeId,
        key_proof: &KeyProof,
    ) -> Result<(), PeerMismatch> {
        if self.is_proven(connection, side, &node.0, &key_proof.proof) { Ok(()) } else { Err(PeerMismatch) }
    }
}

/// Exports keying material from the TLS session for this role and node.
fn keying_material(connection: &Connection, side: Role, node: &[u8]) -> Option<[u8; 32]> {
    let mut material = [0; 32];
    let context = [&[side as u8], node].concat();
    connection.export_keying_material(&mut material, EXPORTED, &context).ok().map(|()| material)
}

/// Builds the successor's TLS configuration, with a self-signed certificate.
pub(crate) fn server() -> Result<Arc<rustls::ServerConfig>, CertificateError> {
    let certified = rcgen::generate_simple_self_signed([ANY_NAME.to_owned()])?;
    let key = PrivateKeyDer::try_from(certified.signing_key.serialize_der()).map_err(CertificateError::InvalidKey)?;
    let mut config = rustls::ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .and_then(|builder| builder.with_no_client_auth().with_single_cert(vec![certified.cert.der().clone()], key))?;
    config.alpn_protocols = vec![HAND_OVER_ALPN.to_vec(), QUERY_ALPN.to_vec()];
    Ok(Arc::new(config))
}

/// Builds the TLS configuration of the member that connects.
pub(crate) fn client(alpn: &[u8]) -> Result<rustls::ClientConfig, ClientTlsError> {
    // The peer proves the cluster key before anything else is sent.
    let any_certificate = TlsSettings { insecure: true, ..TlsSettings::default() };
    quic_config(&any_certificate, alpn)
}
