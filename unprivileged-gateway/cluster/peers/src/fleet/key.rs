//! The key with which a node and its gateways encrypt their connections and recognise each other (ADR 10).
//!
//! The node upgrades an HTTP connection to [`PROTOCOL`], and TLS 1.3 begins on it. Both sides derive the same
//! certificate from the key, and trust no other. So the key is never sent, and needs neither a CA nor a further port.
//!
//! Limitation: a holder of the key that can intercept the connections of another node can pose as a gateway to it.

use crate::join::{SECRET_CHARS_MIN, derived_key};
use config::{Secret, SecretError};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use net::certificate::provider;
use rcgen::{CertificateParams, KeyPair, PKCS_ED25519, date_time_ymd};
use rustls::server::WebPkiClientVerifier;
use rustls::version::TLS13;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};

/// The value of the `Upgrade` header.
pub const PROTOCOL: &str = "bulkhead-fleet/1";
const NAME: &str = "fleet.invalid";

#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    #[error(transparent)]
    Unreadable(#[from] SecretError),
    #[error("{0} has fewer than {SECRET_CHARS_MIN} characters; write it with `openssl rand -hex 32`")]
    Short(PathBuf),
}

/// It is cheap to clone.
#[derive(Clone)]
pub struct FleetKey {
    secret: Secret,
    acceptor: TlsAcceptor,
    connector: TlsConnector,
}

impl PartialEq for FleetKey {
    fn eq(&self, other: &FleetKey) -> bool {
        self.secret == other.secret
    }
}

impl FleetKey {
    /// Reads the key. If it is still that of `known`, the certificate is not made again.
    pub fn read(path: &Path, known: Option<FleetKey>) -> Result<FleetKey, KeyError> {
        let secret = config::secret::read_file(path)?;
        if secret.expose().len() < SECRET_CHARS_MIN {
            return Err(KeyError::Short(path.to_owned()));
        }
        let known = known.filter(|known| known.secret == secret);
        Ok(known.unwrap_or_else(|| FleetKey::derive(secret).expect("any 32 bytes are a key of Ed25519")))
    }

    fn derive(secret: Secret) -> Result<FleetKey, Box<dyn Error>> {
        let key = derived_key(secret.expose().as_bytes(), "bulkhead fleet: key");
        let mut params = CertificateParams::new([NAME.to_owned()])?;
        // A node whose clock is not set must be able to report that.
        params.not_before = date_time_ymd(1970, 1, 1);
        let certificate = params.self_signed(&KeyPair::from_pkcs8_der_and_sign_algo(&key, &PKCS_ED25519)?)?;
        let chain = vec![certificate.der().clone()];

        let mut roots = RootCertStore::empty();
        roots.add(certificate.der().clone())?;
        let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone().into(), provider()).build()?;
        let server = ServerConfig::builder_with_provider(provider()).with_protocol_versions(&[&TLS13])?;
        let server = server.with_client_cert_verifier(verifier);
        let mut server = server.with_single_cert(chain.clone(), key.clone_key().into())?;
        server.send_tls13_tickets = 0;
        let client = ClientConfig::builder_with_provider(provider()).with_protocol_versions(&[&TLS13])?;
        let client = client.with_root_certificates(roots).with_client_auth_cert(chain, key.into())?;
        Ok(FleetKey { secret, acceptor: Arc::new(server).into(), connector: Arc::new(client).into() })
    }

    /// The gateway's side. It fails unless the node has this key.
    pub async fn accept(&self, connection: Upgraded) -> io::Result<server::TlsStream<TokioIo<Upgraded>>> {
        self.acceptor.accept(TokioIo::new(connection)).await
    }

    /// The node's side. It fails unless the gateway has this key.
    pub async fn connect(&self, connection: Upgraded) -> io::Result<client::TlsStream<TokioIo<Upgraded>>> {
        self.connector.connect(NAME.try_into().map_err(io::Error::other)?, TokioIo::new(connection)).await
    }
}
