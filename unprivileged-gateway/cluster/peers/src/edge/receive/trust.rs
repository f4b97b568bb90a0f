//! The certificates of the listener for edges: the operator's own, those of joining, or both.
//!
//! With *joining*, the core has its own CA, the [`Authority`], which gives an edge a certificate in exchange for a
//! token. A client may then come without a certificate, and can only ask for one.

use super::errors::ListenError;
use crate::join::{Authority, CORE_NAME};
use crate::wire::ALPN;
use config::EdgeReceiver;
use net::certificate::provider;
use net::tls::{self, ReloadOutcome};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{
    ConfigBuilder, DigitallySignedStruct, DistinguishedName, Error, ServerConfig, SignatureScheme, WantsVerifier,
};
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(super) struct ListenerTrust {
    operator: Option<OperatorTls>,
    pub(super) authority: Option<Authority>,
    /// A secret that stays the same across restarts.
    pub(super) secret: Vec<u8>,
}

/// The operator's certificate, and the file with the CAs of the edges.
struct OperatorTls {
    server: Arc<tls::Server>,
    client_cas: PathBuf,
}

/// The settings for QUIC, and for the TLS around a tunnel.
pub(super) struct TlsConfigs {
    pub(super) quic: Arc<ServerConfig>,
    pub(super) tunnel: Arc<ServerConfig>,
}

fn unusable(error: impl ToString) -> ListenError {
    ListenError::Unusable(error.to_string())
}

impl ListenerTrust {
    pub(super) fn load(config: &EdgeReceiver, storage: &Path) -> Result<ListenerTrust, ListenError> {
        let authority = config.join.as_ref().map(|join| Authority::open_or_create(join, storage)).transpose()?;
        let mut secret = authority.as_ref().map(Authority::stable_secret).unwrap_or_default();

        let mut operator = None;
        if let Some(files) = &config.tls {
            let client_cas = files.client_ca_file.clone().ok_or_else(|| unusable("it has no `client_ca_file`"))?;
            operator = Some(OperatorTls { server: tls::Server::load(files, &[ALPN])?, client_cas });
            secret = config::slow_file::access(&files.key_file, |path| std::fs::read(path)).map_err(unusable)?;
        }
        Ok(ListenerTrust { operator, authority, secret })
    }

    /// Reloads the operator's files if they have changed.
    pub(super) fn check(&self) -> ReloadOutcome {
        self.operator.as_ref().map_or(ReloadOutcome::Unchanged, |operator| operator.server.check())
    }

    pub(super) fn configs(&self) -> Result<TlsConfigs, ListenError> {
        let operator_config = self.operator.as_ref().map(|operator| operator.server.current());
        let resolver = Arc::new(ByName {
            operator: operator_config.as_ref().map(|config| config.cert_resolver.clone()),
            joined: self.authority.as_ref().map(|authority| authority.certified_key.clone()),
        });

        let quic = match &self.authority {
            Some(authority) => self.quic_config_for_joining(authority, resolver.clone())?,
            None => operator_config.ok_or_else(|| unusable("neither it nor `receive.edge.join` is set"))?,
        };

        let mut tunnel = config_builder()?.with_no_client_auth().with_cert_resolver(resolver);
        tunnel.send_tls13_tickets = 0;
        Ok(TlsConfigs { quic, tunnel: Arc::new(tunnel) })
    }

    fn quic_config_for_joining(
        &self,
        authority: &Authority,
        resolver: Arc<ByName>,
    ) -> Result<Arc<ServerConfig>, ListenError> {
        let mut verifier = JoinedOrOperator { joined: authority.verifier.clone(), operator: None };
        if let Some(operator) = &self.operator {
            verifier.operator = Some(tls::client_verifier(&operator.client_cas)?);
        }

        let mut config = config_builder()?.with_client_cert_verifier(Arc::new(verifier)).with_cert_resolver(resolver);
        config.alpn_protocols = vec![ALPN.to_vec()];
        // An edge never resumes a session, so tickets would only cost bytes.
        config.send_tls13_tickets = 0;
        Ok(Arc::new(config))
    }
}

fn config_builder() -> Result<ConfigBuilder<ServerConfig, WantsVerifier>, ListenError> {
    ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions().map_err(unusable)
}

/// Chooses the core's certificate by the name that the edge asks for.
#[derive(Debug)]
struct ByName {
    operator: Option<Arc<dyn ResolvesServerCert>>,
    joined: Option<Arc<CertifiedKey>>,
}

impl ResolvesServerCert for ByName {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        match &self.operator {
            Some(operator) if self.joined.is_none() || hello.server_name() != Some(CORE_NAME) => {
                operator.resolve(hello)
            }
            _ => self.joined.clone(),
        }
    }
}

/// Accepts a certificate of joining, one of the operator's CAs, or none.
#[derive(Debug)]
struct JoinedOrOperator {
    joined: Arc<dyn ClientCertVerifier>,
    operator: Option<Arc<dyn ClientCertVerifier>>,
}

impl JoinedOrOperator {
    /// The verifier of the operator's CAs knows more algorithms.
    fn for_signatures(&self) -> &dyn ClientCertVerifier {
        self.operator.as_deref().unwrap_or(&*self.joined)
    }
}

impl ClientCertVerifier for JoinedOrOperator {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        match (self.joined.verify_client_cert(leaf, &[], now), &self.operator) {
            (Err(_), Some(operator)) => operator.verify_client_cert(leaf, intermediates, now),
            (verdict, _) => verdict,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.for_signatures().verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.for_signatures().verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.for_signatures().supported_verify_schemes()
    }
}
