//! The edge's side of joining: its key, its certificate and the key of its core, in one file of `storage.path`.

use super::Token;
use crate::wire::{ALPN, CertificateRequest};
use model::{base64, hex};
use net::certificate::{PinnedKey, provider};
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};
use rustls::pki_types::PrivatePkcs8KeyDer;
use serde::{Deserialize, Serialize};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use store::private_file;

/// The bytes of a `SubjectPublicKeyInfo` that precede an Ed25519 key (RFC 8410).
const KEY_INFO_PREFIX: [u8; 12] = [0x30, 0x2a, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 3, 0x21, 0];

#[derive(Debug, thiserror::Error)]
#[error("cannot use {path}: {why}")]
pub struct IdentityError {
    path: PathBuf,
    why: String,
}

/// The file of one `send.edge` entry. It is read at each use, because `gateway join` may replace it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    path: PathBuf,
    /// The file from before the destination was renamed.
    previous: Option<PathBuf>,
}

/// The content of the file. The core's key is in hexadecimal, and the others are DER in base64.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Stored {
    core_key: String,
    key: String,
    certificate: String,
    /// The time in the token that was used.
    invited_ms: u64,
    /// A key for which a certificate has been requested. It is kept, so that the request can be repeated.
    next_key: String,
}

/// A key that waits for its certificate.
pub(crate) struct NewKey {
    pub(crate) request: CertificateRequest,
    key: String,
    token: Option<Token>,
}

impl Identity {
    pub fn new(storage: &Path, destination: &str, was: Option<&str>) -> Identity {
        let path = |name| storage.join(format!("joined-{name}.json"));
        Identity { path: path(destination), previous: was.map(path) }
    }

    fn error(&self, why: impl ToString) -> IdentityError {
        IdentityError { path: self.path.clone(), why: why.to_string() }
    }

    fn read(&self) -> Result<Stored, IdentityError> {
        if let Some(previous) = &self.previous
            && matches!(self.path.try_exists(), Ok(false))
            && previous.exists()
        {
            // Without the permission to rename it, the gateway has not joined under the new name.
            let _ = std::fs::rename(previous, &self.path);
        }

        match std::fs::read(&self.path) {
            Ok(bytes) => {
                serde_json::from_slice(&bytes).map_err(|_| self.error("it is damaged; remove it and join again"))
            }
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Stored::default()),
            Err(error) => Err(self.error(error)),
        }
    }

    fn write(&self, stored: &Stored) -> Result<(), IdentityError> {
        let bytes = serde_json::to_vec(stored).map_err(|error| self.error(error))?;
        private_file::replace(&self.path, &bytes).map_err(|error| self.error(error))
    }

    /// Returns the certificate in base64, which is empty until the edge has joined.
    pub(crate) fn certificate(&self) -> Result<String, IdentityError> {
        Ok(self.read()?.certificate)
    }

    pub fn has_joined(&self) -> Result<bool, IdentityError> {
        Ok(!self.certificate()?.is_empty())
    }

    /// Returns the name under which the edge has joined the core of this token, if it has.
    pub fn name_at(&self, token: &Token) -> Result<Option<String>, IdentityError> {
        let stored = self.read()?;
        let certificate =
            base64::decode(&stored.certificate).filter(|_| stored.core_key == hex::encode(token.core_key));
        Ok(certificate.and_then(|der| net::certificate::names(&der).pop()))
    }

    /// Whether the edge has joined with this token, or with a later one of the same core.
    pub fn has_used(&self, token: &Token) -> Result<bool, IdentityError> {
        let stored = self.read()?;
        Ok(stored.core_key == hex::encode(token.core_key) && stored.invited_ms >= token.invited_ms)
    }

    /// Returns the settings for a connection to the core, or `None` if the edge has not joined.
    pub(crate) fn tls(&self) -> Result<Option<rustls::ClientConfig>, IdentityError> {
        let stored = self.read()?;
        if stored.certificate.is_empty() {
            return Ok(None);
        }

        let decode = |text: &str| base64::decode(text).unwrap_or_default();
        let core_key = hex::decode_to_array(&stored.core_key).unwrap_or_default();
        let key = PrivatePkcs8KeyDer::from(decode(&stored.key)).into();
        let config =
            pinned(core_key).and_then(|it| it.with_client_auth_cert(vec![decode(&stored.certificate).into()], key));
        Ok(Some(with_protocol(config.map_err(|error| self.error(error))?)))
    }

    /// Returns the settings for the connection on which the edge joins.
    pub(crate) fn tls_for_joining(token: &Token) -> Result<rustls::ClientConfig, rustls::Error> {
        Ok(with_protocol(pinned(token.core_key)?.with_no_client_auth()))
    }

    /// Returns the key for the next certificate, which is synced before the core learns of it. `token` is `None` in a
    /// renewal.
    pub(crate) fn new_key(&self, token: Option<&Token>) -> Result<NewKey, IdentityError> {
        let mut stored = self.read()?;
        let kept = base64::decode(&stored.next_key).and_then(|der| KeyPair::try_from(der).ok());
        let pair = match kept {
            Some(pair) => pair,
            None => {
                // A core accepts no other kind of key.
                let pair = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(|error| self.error(error))?;
                stored.next_key = base64::encode(pair.serialized_der());
                self.write(&stored)?;
                pair
            }
        };

        let public_key = pair.public_key_raw().to_vec();
        let request = CertificateRequest { public_key, token: token.map(Token::to_bytes).unwrap_or_default() };
        Ok(NewKey { request, key: stored.next_key, token: token.cloned() })
    }

    pub(crate) fn save(&self, NewKey { key, token, .. }: NewKey, certificate: &[u8]) -> Result<(), IdentityError> {
        let mut stored =
            Stored { key, certificate: base64::encode(certificate), next_key: String::new(), ..self.read()? };
        if let Some(token) = token {
            stored.core_key = hex::encode(token.core_key);
            stored.invited_ms = token.invited_ms;
        }
        self.write(&stored)
    }
}

type Builder = rustls::ConfigBuilder<rustls::ClientConfig, rustls::client::WantsClientCert>;

fn pinned(core_key: [u8; 32]) -> Result<Builder, rustls::Error> {
    let builder = rustls::ClientConfig::builder_with_provider(provider());
    let verifier = Arc::new(PinnedKey([&KEY_INFO_PREFIX[..], &core_key].concat()));
    Ok(builder
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(verifier))
}

fn with_protocol(mut config: rustls::ClientConfig) -> rustls::ClientConfig {
    config.alpn_protocols = vec![ALPN.to_vec()];
    config
}
