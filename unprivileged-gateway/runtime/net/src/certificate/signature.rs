//! Creates and verifies the handshake signatures of rustls for certificates that ring and webpki do not support.
//!
//! These are certificates of version 1 and keys on the curve P-521. All others never reach OpenSSL here.

use super::provider;
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkey::{HasPublic, Id, PKey, PKeyRef, Private};
use openssl::rsa::Padding;
use openssl::sign::{RsaPssSaltlen, Verifier};
use openssl::x509::X509;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, Signer, SigningKey};
use rustls::{DigitallySignedStruct, SignatureAlgorithm, SignatureScheme};
use std::sync::Arc;

pub(crate) const KEY_MISMATCH: &str = "the key does not match the certificate; use the key that it was issued for";
const P521: SignatureScheme = SignatureScheme::ECDSA_NISTP521_SHA512;
const RSA_BITS_MIN: u32 = 2048;

/// Why a certificate and a key cannot be used together.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KeyPairError {
    #[error("the certificate is not valid X.509")]
    InvalidCertificate,
    #[error("the private key is invalid")]
    InvalidKey,
    #[error("{KEY_MISMATCH}")]
    Mismatch,
    #[error("unsupported key type; use RSA of 2,048 to 4,096 bits, P-256, P-384, P-521 or Ed25519")]
    UnsupportedKey,
}

/// Pairs a chain with its key.
pub(crate) fn certified_key(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<CertifiedKey, KeyPairError> {
    if let Ok(certified) = CertifiedKey::from_der(chain.clone(), key.clone_key(), &provider()) {
        return Ok(certified);
    }
    let public = chain.first().and_then(|leaf| X509::from_der(leaf).ok()?.public_key().ok());
    let public = public.ok_or(KeyPairError::InvalidCertificate)?;
    let private = PKey::private_key_from_der(key.secret_der()).map_err(|_| KeyPairError::InvalidKey)?;
    if !public.public_eq(&private) {
        return Err(KeyPairError::Mismatch);
    }
    let signer = match curve(&private) {
        Some(Nid::SECP521R1) => Arc::new(P521Key(private)),
        _ => provider().key_provider.load_private_key(key).map_err(|_| KeyPairError::UnsupportedKey)?,
    };
    Ok(CertifiedKey::new(chain, signer))
}

#[derive(Clone, Debug)]
struct P521Key(PKey<Private>);

impl SigningKey for P521Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&P521).then(|| Box::new(self.clone()) as _)
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for P521Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rustls::Error> {
        openssl::sign::Signer::new(MessageDigest::sha512(), &self.0)
            .and_then(|mut signer| signer.sign_oneshot_to_vec(message))
            .map_err(|error| rustls::Error::General(error.to_string()))
    }

    fn scheme(&self) -> SignatureScheme {
        P521
    }
}

/// Returns the schemes that a peer may sign with, the preferred one first.
pub(super) fn signature_schemes() -> Vec<SignatureScheme> {
    let mut schemes = provider().signature_verification_algorithms.supported_schemes();
    schemes.push(P521);
    schemes
}

pub(super) fn verify_tls12_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, rustls::Error> {
    rustls::crypto::verify_tls12_signature(message, certificate, signed, &provider().signature_verification_algorithms)
        .or_else(|error| verify(message, certificate, signed.scheme, signed.signature(), false).ok_or(error))
}

pub(super) fn verify_tls13_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, rustls::Error> {
    rustls::crypto::verify_tls13_signature(message, certificate, signed, &provider().signature_verification_algorithms)
        .or_else(|error| verify(message, certificate, signed.scheme, signed.signature(), true).ok_or(error))
}

/// TLS 1.3 ties each hash to one curve and forbids the padding of PKCS #1.
fn verify(
    message: &[u8],
    certificate: &[u8],
    scheme: SignatureScheme,
    signature: &[u8],
    is_tls13: bool,
) -> Option<HandshakeSignatureValid> {
    use SignatureScheme as S;
    let key = X509::from_der(certificate).ok()?.public_key().ok()?;
    let is_rsa = key.id() == Id::RSA && key.bits() >= RSA_BITS_MIN;
    let is_on = |wanted| curve(&key).is_some_and(|curve| curve == wanted || !is_tls13 && key.bits() >= 256);
    let is_pss = matches!(scheme, S::RSA_PSS_SHA256 | S::RSA_PSS_SHA384 | S::RSA_PSS_SHA512);
    let sha256 = MessageDigest::sha256();
    let sha384 = MessageDigest::sha384();
    let sha512 = MessageDigest::sha512();
    let verifier = match scheme {
        S::ED25519 if key.id() == Id::ED25519 => Verifier::new_without_digest(&key),
        S::ECDSA_NISTP256_SHA256 if is_on(Nid::X9_62_PRIME256V1) => Verifier::new(sha256, &key),
        S::ECDSA_NISTP384_SHA384 if is_on(Nid::SECP384R1) => Verifier::new(sha384, &key),
        S::ECDSA_NISTP521_SHA512 if is_on(Nid::SECP521R1) => Verifier::new(sha512, &key),
        _ if !is_rsa || is_tls13 && !is_pss => return None,
        S::RSA_PSS_SHA256 | S::RSA_PKCS1_SHA256 => Verifier::new(sha256, &key),
        S::RSA_PSS_SHA384 | S::RSA_PKCS1_SHA384 => Verifier::new(sha384, &key),
        S::RSA_PSS_SHA512 | S::RSA_PKCS1_SHA512 => Verifier::new(sha512, &key),
        _ => return None,
    };
    let mut verifier = verifier.ok()?;
    if is_pss {
        verifier.set_rsa_padding(Padding::PKCS1_PSS).ok()?;
        verifier.set_rsa_pss_saltlen(RsaPssSaltlen::DIGEST_LENGTH).ok()?;
    }
    verifier.verify_oneshot(signature, message).ok()?.then(HandshakeSignatureValid::assertion)
}

fn curve<T: HasPublic>(key: &PKeyRef<T>) -> Option<Nid> {
    key.ec_key().ok()?.group().curve_name()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certificate::testing::{KeyAlgorithm, Request};

    #[test]
    fn only_a_signature_of_this_key_over_this_message_is_valid() {
        let [own, other] = [(); 2].map(|()| Request { key: KeyAlgorithm::P521, ..Request::server() }.self_signed());
        let der = own.certificate.to_der().unwrap();
        let signature = P521Key(own.key).sign(b"message").unwrap();
        assert!(verify(b"message", &der, P521, &signature, true).is_some());
        assert!(verify(b"another", &der, P521, &signature, true).is_none());
        assert!(verify(b"message", &der, SignatureScheme::RSA_PSS_SHA512, &signature, true).is_none());
        assert!(verify(b"message", &other.certificate.to_der().unwrap(), P521, &signature, true).is_none());
    }
}
