//! The core's side of joining: it signs tokens and certificates.
//!
//! Everything is derived from one secret, so all members of a core that have it are the same authority without talking
//! to each other. One self-signed certificate is both the CA and the server's certificate.

use super::CORE_NAME;
use super::token::{InvalidName, SIGNATURE_BYTES, Token, check_name};
use config::EdgeJoin;
use net::certificate::provider;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, PKCS_ED25519, PublicKeyData, SanType, SerialNumber, SignatureAlgorithm, date_time_ymd,
};
use ring::hmac;
use ring::rand::{SecureRandom, SystemRandom};
use rustls::RootCertStore;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::CertifiedKey;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use store::private_file;

/// The name of the generated secret in `storage.path`.
const FILE: &str = "join.key";
pub(crate) const SECRET_CHARS_MIN: usize = 32;
/// A certificate is valid for long, so that an edge can return after months. Revocation does not depend on it.
const VALID_FOR: Duration = Duration::from_secs(365 * 86_400);
const RENEWED_AFTER: Duration = Duration::from_secs(30 * 86_400);
/// The bytes of PKCS #8 that precede an Ed25519 seed (RFC 8410).
const PKCS8_PREFIX: [u8; 16] = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];
/// The first byte of a serial number, which keeps its length fixed.
const SERIAL_MARK: u8 = 1;
const P256_POINT_BYTES: usize = 65;

#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    #[error("receive.edge.join: {0}")]
    Secret(#[from] config::SecretError),
    #[error(
        "receive.edge.join: {0} has fewer than {SECRET_CHARS_MIN} characters; write it with `openssl rand -hex 32`"
    )]
    ShortSecret(PathBuf),
    #[error("receive.edge.join: {0} does not exist yet; start the gateway once, which generates it")]
    NoSecret(PathBuf),
    #[error("receive.edge.join: cannot write {0}: {1}")]
    Write(PathBuf, std::io::Error),
    #[error("receive.edge.join: cannot make a certificate: {0}")]
    Certificate(String),
}

fn failed(error: impl ToString) -> AuthorityError {
    AuthorityError::Certificate(error.to_string())
}

/// What a certificate of this authority says about its edge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Joined {
    pub(crate) name: String,
    /// The time of the token with which the edge has joined. A renewal keeps it.
    pub(crate) invited_ms: u64,
    pub(crate) is_renewal_due: bool,
}

pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    public_key: [u8; 32],
    token_key: hmac::Key,
    pub(crate) certified_key: Arc<CertifiedKey>,
    pub(crate) verifier: Arc<dyn ClientCertVerifier>,
}

impl Authority {
    /// Generates the secret if none is configured and there is none yet.
    pub(crate) fn open_or_create(join: &EdgeJoin, storage: &Path) -> Result<Authority, AuthorityError> {
        let path = match Authority::open(join, storage) {
            Err(AuthorityError::NoSecret(path)) => path,
            opened => return opened,
        };

        let mut secret = [0; 32];
        SystemRandom::new().fill(&mut secret).map_err(|_| failed("the system has no random numbers"))?;
        let written = private_file::replace(&path, model::hex::encode(secret).as_bytes());
        written.map_err(|error| AuthorityError::Write(path, error))?;
        Authority::open(join, storage)
    }

    pub fn open(join: &EdgeJoin, storage: &Path) -> Result<Authority, AuthorityError> {
        let path = join.key_file.clone().unwrap_or_else(|| storage.join(FILE));
        if join.key_file.is_none() && matches!(path.try_exists(), Ok(false)) {
            return Err(AuthorityError::NoSecret(path));
        }

        let secret = config::secret::read_file(&path)?;
        if secret.expose().len() < SECRET_CHARS_MIN {
            return Err(AuthorityError::ShortSecret(path));
        }
        Authority::of_secret(secret.expose().as_bytes())
    }

    pub(crate) fn of_secret(secret: &[u8]) -> Result<Authority, AuthorityError> {
        let pkcs8 = derived_key(secret, "bulkhead join: key");
        let key = KeyPair::from_pkcs8_der_and_sign_algo(&pkcs8, &PKCS_ED25519).map_err(failed)?;

        let mut params = named(CORE_NAME)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
        let certificate = params.self_signed(&key).map_err(failed)?.der().clone();

        let mut roots = RootCertStore::empty();
        roots.add(certificate.clone()).map_err(failed)?;
        let signer = provider().key_provider.load_private_key(pkcs8.into()).map_err(failed)?;
        Ok(Authority {
            public_key: key.public_key_raw().try_into().map_err(failed)?,
            issuer: Issuer::new(params, key),
            token_key: hmac::Key::new(hmac::HMAC_SHA256, derive(secret, "bulkhead join: tokens").as_ref()),
            certified_key: Arc::new(CertifiedKey::new(vec![certificate], signer)),
            verifier: WebPkiClientVerifier::builder_with_provider(roots.into(), provider()).build().map_err(failed)?,
        })
    }

    /// Returns a secret that stays the same across restarts.
    pub(crate) fn stable_secret(&self) -> Vec<u8> {
        hmac::sign(&self.token_key, b"bulkhead join: stable secret").as_ref().to_vec()
    }

    pub fn invite(&self, name: &str, now_ms: u64, valid_for: Duration) -> Result<Token, InvalidName> {
        check_name(name)?;

        let mut token = Token {
            core_key: self.public_key,
            invited_ms: now_ms,
            expires_ms: now_ms.saturating_add(u64::try_from(valid_for.as_millis()).unwrap_or(u64::MAX)),
            name: name.to_owned(),
            signature: [0; SIGNATURE_BYTES],
        };
        token.signature = self.signature_of(&token);
        Ok(token)
    }

    fn signature_of(&self, token: &Token) -> [u8; SIGNATURE_BYTES] {
        let mut signature = [0; SIGNATURE_BYTES];
        signature.copy_from_slice(&hmac::sign(&self.token_key, &token.signed_bytes()).as_ref()[..SIGNATURE_BYTES]);
        signature
    }

    /// The error is for the core's log, and must not reach the edge.
    pub(crate) fn verify(&self, token: &[u8], now_ms: u64) -> Result<Token, &'static str> {
        let token = Token::from_bytes(token).ok_or("the token is malformed")?;

        // Comparing the hashes of the two signatures takes a time that says nothing about them.
        let expected = hmac::sign(&self.token_key, &self.signature_of(&token));
        hmac::verify(&self.token_key, &token.signature, expected.as_ref()).map_err(|_| "the token is forged")?;
        if now_ms > token.expires_ms { Err("the token has expired") } else { Ok(token) }
    }

    /// Returns the certificate in DER form.
    pub(crate) fn issue(
        &self,
        name: &str,
        invited_ms: u64,
        public_key: &[u8],
        now_ms: u64,
    ) -> Result<Vec<u8>, AuthorityError> {
        if public_key.len() != P256_POINT_BYTES {
            return Err(failed("the key is not a point on P-256"));
        }

        let serial = [&[SERIAL_MARK][..], &invited_ms.to_be_bytes(), &fastrand::u64(..).to_be_bytes()].concat();
        let mut params = named(name)?;
        params.serial_number = Some(SerialNumber::from_slice(&serial));
        params.not_after = date_time_ymd(1970, 1, 1) + Duration::from_millis(now_ms) + VALID_FOR;
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        Ok(params.signed_by(&P256Point(public_key), &self.issuer).map_err(failed)?.der().to_vec())
    }

    /// Returns `None` unless this authority has issued the certificate.
    pub(crate) fn joined(&self, certificate: &CertificateDer<'_>, now_ms: u64) -> Option<Joined> {
        let now = Duration::from_millis(now_ms);
        self.verifier.verify_client_cert(certificate, &[], UnixTime::since_unix_epoch(now)).ok()?;

        let serial = net::certificate::serial(certificate)?;
        let expires = Duration::from_secs(net::certificate::expiry(certificate)?.try_into().ok()?);
        Some(Joined {
            name: net::certificate::names(certificate).pop()?,
            invited_ms: u64::from_be_bytes(*serial.strip_prefix(&[SERIAL_MARK])?.first_chunk()?),
            is_renewal_due: expires.saturating_sub(now) < VALID_FOR - RENEWED_AFTER,
        })
    }
}

/// The defaults of the validity cover every date that a clock may show.
fn derive(secret: &[u8], purpose: &str) -> hmac::Tag {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), purpose.as_bytes())
}

/// Returns the key of Ed25519 that every holder of `secret` gets for this purpose.
pub(crate) fn derived_key(secret: &[u8], purpose: &str) -> PrivatePkcs8KeyDer<'static> {
    [&PKCS8_PREFIX, derive(secret, purpose).as_ref()].concat().into()
}

fn named(name: &str) -> Result<CertificateParams, AuthorityError> {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.subject_alt_names = vec![SanType::DnsName(name.try_into().map_err(failed)?)];
    Ok(params)
}

struct P256Point<'a>(&'a [u8]);

impl PublicKeyData for P256Point<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;
    const DAY_MS: u64 = 86_400_000;

    #[test]
    fn a_token_is_valid_unchanged_at_every_member_until_it_expires() {
        let [one, same, other] = ["a", "a", "b"].map(|secret| Authority::of_secret(secret.as_bytes()).unwrap());
        let bytes = one.invite("north", NOW_MS, Duration::from_secs(1)).unwrap().to_bytes();

        assert_eq!(same.verify(&bytes, NOW_MS + 1_000).map(|token| token.name), Ok("north".to_owned()));
        assert_eq!(same.verify(&bytes, NOW_MS + 1_001).err(), Some("the token has expired"));
        assert_eq!(other.verify(&bytes, NOW_MS).err(), Some("the token is forged"));
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert!(one.verify(&changed, NOW_MS).is_err(), "byte {at}");
        }
    }

    #[test]
    fn a_certificate_is_due_for_renewal_after_a_month_and_expires_after_a_year() {
        let [one, same, other] = ["a", "a", "b"].map(|secret| Authority::of_secret(secret.as_bytes()).unwrap());
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
        let certificate = one.issue("north", 7, key.public_key_raw(), NOW_MS).unwrap().into();
        let after = |days| same.joined(&certificate, NOW_MS + days * DAY_MS);
        let joined = |is_renewal_due| Some(Joined { name: "north".into(), invited_ms: 7, is_renewal_due });

        assert_eq!([29, 31, 364, 366].map(after), [joined(false), joined(true), joined(true), None]);
        assert_eq!(other.joined(&certificate, NOW_MS), None);
    }
}
