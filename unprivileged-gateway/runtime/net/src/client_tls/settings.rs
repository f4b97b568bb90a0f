//! The TLS settings of an outgoing connection, and the certificates that they name.

use crate::certificate::{Pem, TlsError, Trust, system_roots};
use config::FileVersion;
use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::sync::{Arc, Weak};

/// How a server is verified, and which client certificate it is shown.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsSettings {
    /// The trusted certificates. The default is the system's CAs.
    pub ca: Option<Pem>,
    pub cert: Option<Pem>,
    pub key: Option<Pem>,
    /// The name to send in the handshake and to expect in the certificate, instead of the host's.
    pub server_name: Option<String>,
    /// Accepts any certificate.
    pub insecure: bool,
    /// One of `TLS10` to `TLS13`. The default is `TLS12`.
    pub min_version: Option<String>,
    pub max_version: Option<String>,
    /// Trusts the system's CAs in addition to `ca`.
    pub adds_system_roots: bool,
}

/// TLS settings that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ClientTlsError {
    #[error("tls.{what}: {source}")]
    File { what: &'static str, source: Box<TlsError> },
    #[error(
        "this system has no root certificates, so no server can be trusted; install ca-certificates or set tls.ca_file"
    )]
    NoRoots,
    #[error("tls: {0}")]
    Other(String),
}

/// A client certificate with its intermediates, and its key.
pub(super) type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

impl From<&config::ClientTls> for TlsSettings {
    fn from(tls: &config::ClientTls) -> TlsSettings {
        TlsSettings {
            ca: tls.ca_file.clone().map(Pem::File),
            cert: tls.cert_file.clone().map(Pem::File),
            key: tls.key_file.clone().map(Pem::File),
            server_name: tls.server_name.clone(),
            insecure: tls.insecure,
            min_version: tls.min_version.map(|version| version.name().to_owned()),
            max_version: tls.max_version.map(|version| version.name().to_owned()),
            adds_system_roots: false,
        }
    }
}

impl TlsSettings {
    /// Returns `None` if any certificate is accepted.
    pub(super) fn trust(&self) -> Result<Option<Arc<Trust>>, ClientTlsError> {
        if self.insecure {
            return Ok(None);
        }
        let Some(ca) = &self.ca else { return system_trust().map(Some) };
        let mut anchors = ca.certificates().map_err(of("ca_file"))?;
        let mut origin = match ca {
            Pem::File(path) => path.display().to_string(),
            Pem::Text(_) => "the configured CAs".into(),
        };
        if self.adds_system_roots {
            anchors.extend(system_roots());
            origin += " or the system's CAs";
        }
        let unusable = |why| ClientTlsError::Other(format!("{} cannot be used as ca_file: {why}", ca.origin()));
        Trust::new(anchors, origin).map(|trust| Some(Arc::new(trust))).map_err(unusable)
    }

    pub(super) fn identity(&self) -> Result<Option<Identity>, ClientTlsError> {
        let (Some(cert), Some(key)) = (&self.cert, &self.key) else { return Ok(None) };
        Ok(Some((cert.certificates().map_err(of("cert_file"))?, key.private_key().map_err(of("key_file"))?)))
    }

    pub(super) fn unusable_identity(&self, why: impl std::fmt::Display) -> ClientTlsError {
        let [cert, key] = [&self.cert, &self.key].map(|pem| pem.as_ref().map(Pem::origin).unwrap_or_default());
        ClientTlsError::Other(format!("the client certificate in {cert} and the key in {key} cannot be used: {why}"))
    }

    pub(super) fn file_versions(&self) -> [Option<FileVersion>; 3] {
        [&self.ca, &self.cert, &self.key].map(|pem| pem.as_ref()?.version())
    }
}

/// All clients that exist at the same time share one copy of the system's CAs.
fn system_trust() -> Result<Arc<Trust>, ClientTlsError> {
    static SHARED: Mutex<Weak<Trust>> = Mutex::new(Weak::new());
    let mut shared = SHARED.lock();
    if let Some(trust) = shared.upgrade() {
        return Ok(trust);
    }
    let trust = Arc::new(Trust::new(system_roots(), "the system's CAs".into()).map_err(|_| ClientTlsError::NoRoots)?);
    *shared = Arc::downgrade(&trust);
    Ok(trust)
}

/// Adds the configuration key of an unusable file to its error.
fn of(what: &'static str) -> impl Fn(TlsError) -> ClientTlsError {
    move |source| ClientTlsError::File { what, source: source.into() }
}
