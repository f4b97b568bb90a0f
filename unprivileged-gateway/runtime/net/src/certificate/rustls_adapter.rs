//! Lets rustls, which serves listeners and QUIC, verify its peers with [`Trust`].

use super::Trust;
use super::signature::{signature_schemes, verify_tls12_signature, verify_tls13_signature};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme};
use std::sync::Arc;

/// Implements the three signature methods that the verifiers of servers and of clients have in common.
macro_rules! signature_methods {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls12_signature(message, certificate, signed)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13_signature(message, certificate, signed)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            signature_schemes()
        }
    };
}

/// Verifies a server. The handshake must be signed with the certificate's key in any case.
#[derive(Debug)]
pub(crate) struct ServerVerifier {
    /// If this is `None`, any certificate is accepted.
    pub(crate) trust: Option<Arc<Trust>>,
    /// The name to expect instead of the host's.
    pub(crate) name: Option<String>,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some(trust) = &self.trust {
            let verdict = trust.verify_server(leaf, intermediates, self.name.as_deref().unwrap_or(&host.to_str()));
            verdict.map_err(|why| Error::Other(OtherError(Arc::new(std::io::Error::other(why)))))?;
        }
        Ok(ServerCertVerified::assertion())
    }

    signature_methods!();
}

/// Requires a client certificate, and verifies it.
#[derive(Debug)]
pub(crate) struct ClientVerifier(pub(crate) Trust);

impl ClientCertVerifier for ClientVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.0.verify_client(leaf, intermediates).map(|()| ClientCertVerified::assertion())
    }

    signature_methods!();
}
