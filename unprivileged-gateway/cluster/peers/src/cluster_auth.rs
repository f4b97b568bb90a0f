//! Authenticates members on a QUIC connection by the cluster key.
//!
//! Certificates are ephemeral and prove nothing. Each side sends a MAC of keying material exported from the TLS
//! session, which is valid only for this connection, role and node.
//!
//! After a rotation there are two keys. The side that connects tries one after the other, and the other side responds
//! with the one that was proven.

use crate::wire::{HAND_OVER_ALPN, KeyProof, QUERY_ALPN};
use arc_swap::ArcSwap;
use config::{Config, Secret, SecretError};
use net::certificate::provider;
use net::client_tls::{ClientTlsError, TlsSettings, quic_config};
use quinn::Connection;
use ring::hmac;
use rustls::pki_types::PrivateKeyDer;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;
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

/// The cluster key that members must share. It is cheap to clone.
#[derive(Clone)]
pub struct ClusterAuth {
    keys: Arc<ArcSwap<Keys>>,
    key_file: Option<PathBuf>,
}

struct Keys {
    current: Secret,
    /// The key before the last rotation, and the time of that rotation.
    previous: Option<(Secret, Instant)>,
}

/// One version of the cluster key.
#[derive(Clone)]
pub(crate) struct MemberKey(hmac::Key);

impl MemberKey {
    /// Returns `None` if the TLS session exports no keying material.
    pub(crate) fn proof(&self, connection: &Connection, side: Role, node: &[u8]) -> Option<[u8; 32]> {
        hmac::sign(&self.0, &keying_material(connection, side, node)?).as_ref().try_into().ok()
    }
}

impl ClusterAuth {
    /// Returns `None` if clustering is disabled. Fails if the cluster key cannot be read.
    pub fn open(config: &Config) -> Result<Option<ClusterAuth>, SecretError> {
        let Some(cluster) = config.cluster.as_ref().filter(|cluster| cluster.enabled) else { return Ok(None) };
        let key = cluster.key_file.as_deref().map(Secret::read_key).transpose()?;
        // A cluster on loopback may have no key. Every peer is then admitted.
        let keys = Keys { current: key.unwrap_or_else(|| Secret::new("")), previous: None };
        let key_file = cluster.key_file.clone();
        Ok(Some(ClusterAuth { keys: Arc::new(ArcSwap::from_pointee(keys)), key_file }))
    }

    pub(crate) fn has_key(&self) -> bool {
        self.key_file.is_some()
    }

    pub(crate) fn key_file(&self) -> Option<PathBuf> {
        self.key_file.clone()
    }

    /// Makes `key` the current key. Returns false if it is that already.
    pub(crate) fn rotate(&self, key: Secret) -> bool {
        let before = self.keys.load_full();
        let is_new = before.current.expose() != key.expose();
        if is_new {
            self.keys.store(Keys { current: key, previous: Some((before.current.clone(), Instant::now())) }.into());
        }
        is_new
    }

    /// Returns the valid keys, the current one first.
    fn keys(&self) -> Vec<MemberKey> {
        let keys = self.keys.load();
        let previous = keys.previous.as_ref().filter(|(_, at)| at.elapsed() < ::cluster::PREVIOUS_KEY_ACCEPTED);
        let valid = [&keys.current].into_iter().chain(previous.map(|(key, _)| key));
        valid.map(|key| MemberKey(hmac::Key::new(hmac::HMAC_SHA256, key.expose().as_bytes()))).collect()
    }

    /// Connects with the current key, and again with the previous one if `is_other_key` holds for the error.
    pub(crate) async fn try_keys<T, E, F: Future<Output = Result<T, E>>>(
        &self,
        connect: impl Fn(MemberKey) -> F,
        is_other_key: impl Fn(&E) -> bool,
    ) -> Result<T, E> {
        let mut keys = self.keys();
        let first = connect(keys.remove(0)).await;
        match keys.pop() {
            Some(previous) if first.as_ref().is_err_and(is_other_key) => connect(previous).await,
            _ => first,
        }
    }

    /// Returns the key with which the proof was made, if it is a valid one.
    pub(crate) fn proven(&self, connection: &Connection, side: Role, node: &[u8], proof: &[u8]) -> Option<MemberKey> {
        let material = keying_material(connection, side, node)?;
        self.keys().into_iter().find(|key| hmac::verify(&key.0, &material, proof).is_ok())
    }

    /// Returns the proof of a leaving node, or `None` if the TLS session exports no keying material.
    pub(crate) fn prove_key(&self, key: &MemberKey, connection: &Connection, node: NodeId) -> Option<KeyProof> {
        Some(KeyProof { proof: key.proof(connection, Role::LeavingNode, &node.0)? })
    }

    /// Verifies that the peer, which claims to be `node`, has a valid key, and returns that key.
    pub(crate) fn verify_peer(
        &self,
        connection: &Connection,
        side: Role,
        node: NodeId,
        key_proof: &KeyProof,
    ) -> Result<MemberKey, PeerMismatch> {
        self.proven(connection, side, &node.0, &key_proof.proof).ok_or(PeerMismatch)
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
    let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let certificate = rcgen::CertificateParams::new([ANY_NAME.to_owned()])?.self_signed(&pair)?;
    let key = PrivateKeyDer::try_from(pair.serialize_der()).map_err(CertificateError::InvalidKey)?;
    let mut config = rustls::ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .and_then(|builder| builder.with_no_client_auth().with_single_cert(vec![certificate.der().clone()], key))?;
    config.alpn_protocols = vec![HAND_OVER_ALPN.to_vec(), QUERY_ALPN.to_vec()];
    Ok(Arc::new(config))
}

/// Builds the TLS configuration of the member that connects.
pub(crate) fn client(alpn: &[u8]) -> Result<rustls::ClientConfig, ClientTlsError> {
    // The peer proves the cluster key before anything else is sent.
    let any_certificate = TlsSettings { insecure: true, ..TlsSettings::default() };
    quic_config(&any_certificate, alpn)
}
