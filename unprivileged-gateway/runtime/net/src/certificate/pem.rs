//! Reads certificates and private keys in PEM form. Encrypted keys are not supported.

use super::TlsError;
use super::sections::Sections;
use config::FileVersion;
use config::Secret;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::path::PathBuf;

/// A larger file is assumed to be the wrong file.
const PEM_BYTES_MAX: u64 = 1 << 20;

/// Certificates or a key, in a file or as the text of a Secret, ConfigMap or kubeconfig.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Pem {
    File(PathBuf),
    Text(Secret),
}

impl Pem {
    /// Returns at least one certificate.
    pub fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let chain = self.sections()?.certificates;
        if chain.is_empty() { Err(self.missing("certificate", "it has no BEGIN CERTIFICATE line")) } else { Ok(chain) }
    }

    /// Whether it has a revocation list. Only a listener applies those.
    pub fn has_lists(&self) -> bool {
        self.sections().is_ok_and(|sections| !sections.lists.is_empty())
    }

    pub(super) fn sections(&self) -> Result<Sections, TlsError> {
        Sections::read(&String::from_utf8_lossy(&self.bytes()?)).map_err(|why| self.unreadable(why))
    }

    pub(super) fn unreadable(&self, why: String) -> TlsError {
        TlsError::Part { origin: self.origin(), why }
    }

    pub fn private_key(&self) -> Result<PrivateKeyDer<'static>, TlsError> {
        let bytes = self.bytes()?;
        PrivateKeyDer::from_pem_slice(&bytes).map_err(|_| {
            if String::from_utf8_lossy(&bytes).contains("ENCRYPTED") {
                self.missing("private key", "the key is encrypted; decrypt it with `openssl pkey`")
            } else if let Err(why) = Sections::read(&String::from_utf8_lossy(&bytes)) {
                self.missing("private key", why)
            } else {
                self.missing("private key", "no line begins with `-----BEGIN` and a valid PRIVATE KEY")
            }
        })
    }

    /// Returns the path, or a placeholder for inline text, which may be secret.
    pub(crate) fn origin(&self) -> String {
        match self {
            Pem::File(path) => path.display().to_string(),
            Pem::Text(_) => "the inline value".into(),
        }
    }

    pub(crate) fn version(&self) -> Option<FileVersion> {
        match self {
            Pem::File(path) => FileVersion::of(path),
            Pem::Text(_) => None,
        }
    }

    fn bytes(&self) -> Result<Vec<u8>, TlsError> {
        match self {
            Pem::Text(text) => Ok(text.expose().as_bytes().to_vec()),
            Pem::File(path) => config::text_file::read_pem(path, PEM_BYTES_MAX)
                .map_err(|source| TlsError::Read { path: path.clone(), source }),
        }
    }

    pub(super) fn missing(&self, what: &'static str, why: impl ToString) -> TlsError {
        TlsError::Pem { origin: self.origin(), what, why: why.to_string() }
    }
}
