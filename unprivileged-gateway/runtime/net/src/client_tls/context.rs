//! Configures OpenSSL with the protocol versions and cipher suites that Go programs use.

use super::{ClientTlsError, TlsSettings};
use crate::certificate::KEY_MISMATCH;
use openssl::error::ErrorStack;
use openssl::pkey::PKey;
use openssl::ssl::{SslContext, SslContextBuilder, SslMethod, SslMode, SslOptions, SslVersion};
use openssl::x509::X509;

/// The suites of TLS 1.2. All have forward secrecy, and those with CBC come last.
const SUITES: &str = "ECDHE+AESGCM:ECDHE+CHACHA20:ECDHE+AES+SHA1:@SECLEVEL=1";
/// The suites with `min_version` below `TLS12`. OpenSSL allows those versions only at level 0.
const LEGACY_SUITES: &str = "ECDHE+AESGCM:ECDHE+CHACHA20:ECDHE+AES:DHE+AES:kRSA+AES:!aNULL:!PSK:@SECLEVEL=0";
/// `SSL_OP_LEGACY_SERVER_CONNECT` admits servers without RFC 5746, which is safe because we never renegotiate.
const LEGACY_SERVER_CONNECT: SslOptions = SslOptions::from_bits_retain(1 << 2);
/// `SSL_OP_IGNORE_UNEXPECTED_EOF` admits servers that close without `close_notify`. HTTP detects a truncated body.
const IGNORE_UNEXPECTED_EOF: SslOptions = SslOptions::from_bits_retain(1 << 7);

const VERSIONS: [(&str, SslVersion); 4] = [
    ("TLS10", SslVersion::TLS1),
    ("TLS11", SslVersion::TLS1_1),
    ("TLS12", SslVersion::TLS1_2),
    ("TLS13", SslVersion::TLS1_3),
];
const TLS12: usize = 2;
const TLS13: usize = 3;

pub(super) fn build(settings: &TlsSettings) -> Result<SslContext, ClientTlsError> {
    let min = version(&settings.min_version, TLS12)?;
    let max = version(&settings.max_version, TLS13)?;
    if min > max {
        let min = VERSIONS[min].0;
        let max = VERSIONS[max].0;
        return Err(ClientTlsError::Other(format!("min_version ({min}) is above max_version ({max}); lower it")));
    }
    let mut context = with_versions(min, max).map_err(|error| ClientTlsError::Other(error.to_string()))?;
    if let Some((chain, key)) = settings.identity()? {
        let unusable = |error: ErrorStack| {
            settings.unusable_identity(match error.errors().first().and_then(|error| error.reason()) {
                Some(reason) if reason.contains("too weak") || reason.contains("too small") => {
                    "it is signed with SHA-1 or MD5, or its key is too short; reissue it, or set `min_version: TLS10`"
                }
                _ => "one of them is invalid",
            })
        };
        let key = PKey::private_key_from_der(key.secret_der()).map_err(unusable)?;
        for (position, der) in chain.iter().enumerate() {
            let certificate = X509::from_der(der).map_err(unusable)?;
            if position > 0 {
                context.add_extra_chain_cert(certificate).map_err(unusable)?;
            } else if certificate.public_key().map_err(unusable)?.public_eq(&key) {
                context.set_certificate(&certificate).and_then(|()| context.set_private_key(&key)).map_err(unusable)?;
            } else {
                return Err(settings.unusable_identity(KEY_MISMATCH));
            }
        }
    }
    Ok(context.build())
}

fn with_versions(min: usize, max: usize) -> Result<SslContextBuilder, ErrorStack> {
    let mut context = SslContext::builder(SslMethod::tls_client())?;
    context.set_min_proto_version(Some(VERSIONS[min].1))?;
    context.set_max_proto_version(Some(VERSIONS[max].1))?;
    context.set_cipher_list(if min < TLS12 { LEGACY_SUITES } else { SUITES })?;
    context.set_options(
        SslOptions::NO_COMPRESSION | SslOptions::NO_RENEGOTIATION | LEGACY_SERVER_CONNECT | IGNORE_UNEXPECTED_EOF,
    );
    // Asynchronous writes need the first two modes. The third frees the buffers of idle connections.
    context.set_mode(SslMode::ACCEPT_MOVING_WRITE_BUFFER | SslMode::ENABLE_PARTIAL_WRITE | SslMode::RELEASE_BUFFERS);
    context.set_read_ahead(true);
    Ok(context)
}

/// Returns a position in [`VERSIONS`].
fn version(name: &Option<String>, default: usize) -> Result<usize, ClientTlsError> {
    let Some(name) = name.as_deref().filter(|name| !name.is_empty()) else { return Ok(default) };
    let unknown = || ClientTlsError::Other(format!("{name:?} is not a TLS version; use TLS10, TLS11, TLS12 or TLS13"));
    VERSIONS.iter().position(|(known, _)| *known == name).ok_or_else(unknown)
}
