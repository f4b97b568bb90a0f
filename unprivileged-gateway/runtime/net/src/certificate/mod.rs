//! Certificates and keys: reading them, and deciding which peer is trusted.
//!
//! The rules are the same for outgoing connections, listeners and QUIC, whichever library runs the handshake (ADR 9).

mod error;
mod pem;
mod revoked;
mod rustls_adapter;
mod sections;
mod signature;
#[cfg(test)]
pub(crate) mod testing;
mod trust;

pub use error::TlsError;
pub use pem::Pem;
pub(crate) use revoked::Revoked;
pub use rustls_adapter::PinnedKey;
pub(crate) use rustls_adapter::{ClientVerifier, ServerVerifier};
pub(crate) use signature::{KEY_MISMATCH, certified_key};
pub use trust::system_roots_as_pem;
pub(crate) use trust::{Trust, system_roots};

use openssl::asn1::{Asn1Time, Asn1TimeRef};
use openssl::pkey::PKey;
use openssl::x509::X509;
use rustls::crypto::CryptoProvider;
use std::path::Path;
use std::sync::Arc;

/// Returns the provider for rustls. It is always passed explicitly, so that no crate chooses another one.
#[expect(deprecated, reason = "ring has no post-quantum key exchange, but QUIC and rcgen use it as well")]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// Returns the time at which a certificate expires, in Unix seconds.
pub fn expiry(der: &[u8]) -> Option<i64> {
    unix_seconds(X509::from_der(der).ok()?.not_after())
}

/// Fails if a certificate or its key is unreadable, or if the two do not belong together.
pub fn check_pair(cert_file: &Path, key_file: &Path) -> Result<(), TlsError> {
    let chain = Pem::File(cert_file.to_owned()).certificates()?;
    let key = PKey::private_key_from_der(Pem::File(key_file.to_owned()).private_key()?.secret_der());
    let public_key = chain.first().and_then(|der| X509::from_der(der).ok()?.public_key().ok());
    match (public_key, key) {
        (Some(public_key), Ok(key)) if public_key.public_eq(&key) => Ok(()),
        _ => Err(TlsError::Pair { cert: cert_file.to_owned(), key: key_file.to_owned(), why: KEY_MISMATCH.to_owned() }),
    }
}

/// Returns the DNS and URI names of a certificate.
pub fn names(der: &[u8]) -> Vec<String> {
    let all = X509::from_der(der).ok().and_then(|certificate| certificate.subject_alt_names());
    let dns = all.iter().flatten();
    let uris = all.iter().flatten();
    dns.filter_map(|name| name.dnsname()).chain(uris.filter_map(|name| name.uri())).map(str::to_owned).collect()
}

/// Returns the serial number of a certificate, with its most significant byte first.
pub fn serial(der: &[u8]) -> Option<Vec<u8>> {
    Some(X509::from_der(der).ok()?.serial_number().to_bn().ok()?.to_vec())
}

fn unix_seconds(time: &Asn1TimeRef) -> Option<i64> {
    let since = Asn1Time::from_unix(0).ok()?.diff(time).ok()?;
    Some(i64::from(since.days) * 86_400 + i64::from(since.secs))
}
