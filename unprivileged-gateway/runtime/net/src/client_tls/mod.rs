//! TLS for outgoing connections: OpenSSL runs the handshake over TCP, and rustls runs it for QUIC (ADR 9).
//!
//! No stream is returned unless [`crate::certificate`] has accepted the server's certificate or `insecure` is set, and
//! a server that is not accepted never sees the client certificate. Changed files are used for new connections if they
//! are valid; otherwise the previous ones stay in use. Sessions are not resumed.

mod context;
mod explain;
mod settings;
#[cfg(test)]
mod tests;

pub use crate::certificate::Pem;
pub use explain::explain;
pub use settings::{ClientTlsError, TlsSettings};

use crate::certificate::{ServerVerifier, Trust, certified_key, provider};
use crate::tls::CHECK_EVERY;
use config::FileVersion;
use openssl::error::ErrorStack;
use openssl::ssl::{Ssl, SslContext, SslVerifyMode};
use openssl::x509::{X509StoreContext, X509StoreContextRef};
use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;
use rustls::sign::SingleCertAndKey;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;

/// A connection that ends without `close_notify` reads as an ordinary end of the stream.
pub type TlsStream<S> = tokio_openssl::SslStream<S>;

/// The protocol that the handshake offers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Alpn {
    Http1,
    Http2,
}

/// A failed handshake. The text gives the reason and the remedy.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub struct HandshakeError {
    pub text: String,
    pub kind: HandshakeFailure,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandshakeFailure {
    /// This client rejected the server's certificate.
    Certificate,
    /// The connection ended without a TLS alert, as it does while a server behind a load balancer restarts.
    CutOff,
    Other,
}

/// Opens TLS connections with one set of settings. Clones share their state.
#[derive(Clone)]
pub struct TlsClient(Arc<ReloadingSettings>);

struct ReloadingSettings {
    settings: TlsSettings,
    state: Mutex<CurrentCertificates>,
}

struct CurrentCertificates {
    loaded: Loaded,
    files: [Option<FileVersion>; 3],
    /// Files that could not be used are read again even if they have not changed, because the disk may have failed.
    are_files_in_use: bool,
    checked_at: Instant,
}

#[derive(Clone)]
struct Loaded {
    context: SslContext,
    trust: Option<Arc<Trust>>,
    generation: u64,
}

/// The decision about the server's certificate, which is made once in a handshake.
type Verdict = Arc<OnceLock<Result<(), String>>>;

impl TlsClient {
    pub fn new(settings: TlsSettings) -> Result<TlsClient, ClientTlsError> {
        let files = settings.file_versions();
        let state = CurrentCertificates {
            loaded: Loaded::read(&settings, 0)?,
            files,
            are_files_in_use: true,
            checked_at: Instant::now(),
        };
        Ok(TlsClient(Arc::new(ReloadingSettings { settings, state: Mutex::new(state) })))
    }

    /// Returns a number that increases whenever changed files have been read. Older connections should not be reused.
    pub fn generation(&self) -> u64 {
        self.current().generation
    }

    /// Runs the handshake with `host`, which is a name or an address. The caller sets the deadline.
    pub async fn connect<S>(&self, stream: S, host: &str, alpn: Alpn) -> Result<TlsStream<S>, HandshakeError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let name = self.0.settings.server_name.as_deref().filter(|name| !name.is_empty()).unwrap_or(host);
        let name = name.trim_matches(['[', ']']).trim_end_matches('.');
        let loaded = self.current();
        let verdict = Verdict::default();
        let mut stream = (loaded.session(name, alpn, &verdict).and_then(|session| TlsStream::new(session, stream)))
            .map_err(|error| HandshakeError { text: explain::of_stack(&error), kind: HandshakeFailure::Other })?;
        let result = Pin::new(&mut stream).connect().await;
        match (verdict.get(), result) {
            (Some(Err(why)), _) => Err(HandshakeError { text: why.clone(), kind: HandshakeFailure::Certificate }),
            (_, Err(error)) => Err(explain::of_handshake(&error)),
            (None, Ok(())) if loaded.trust.is_some() => {
                Err(HandshakeError { text: NO_CERTIFICATE.into(), kind: HandshakeFailure::Certificate })
            }
            (_, Ok(())) => Ok(stream),
        }
    }

    fn current(&self) -> Loaded {
        let settings = &self.0.settings;
        let mut state = self.0.state.lock();
        if state.checked_at.elapsed() >= CHECK_EVERY {
            state.checked_at = Instant::now();
            // The versions are taken before reading, so that a change in between is seen the next time.
            let files = settings.file_versions();
            let have_changed = files != state.files;
            if have_changed || !state.are_files_in_use {
                let result = Loaded::read(settings, state.loaded.generation + 1);
                state.files = files;
                state.are_files_in_use = result.is_ok();
                match result {
                    Ok(loaded) => state.loaded = loaded,
                    Err(error) if have_changed => {
                        tracing::error!(%error, "failed to reload the TLS files; keeping the previous ones")
                    }
                    Err(_) => {}
                }
            }
        }
        state.loaded.clone()
    }
}

const NO_CERTIFICATE: &str = "the server sent no certificate";

impl Loaded {
    fn read(settings: &TlsSettings, generation: u64) -> Result<Loaded, ClientTlsError> {
        Ok(Loaded { trust: settings.trust()?, context: context::build(settings)?, generation })
    }

    fn session(&self, name: &str, alpn: Alpn, verdict: &Verdict) -> Result<Ssl, ErrorStack> {
        let mut session = Ssl::new(&self.context)?;
        session.set_alpn_protos(match alpn {
            Alpn::Http1 => b"\x08http/1.1",
            Alpn::Http2 => b"\x02h2",
        })?;
        // The server name indication must not be an address.
        if name.parse::<IpAddr>().is_err() {
            session.set_hostname(name)?;
        }
        if let Some(trust) = self.trust.clone() {
            let name = name.to_owned();
            let verdict = verdict.clone();
            // The context holds no CA, so OpenSSL's own result is ignored.
            session.set_verify_callback(SslVerifyMode::PEER, move |_, context| {
                verdict.get_or_init(|| verify(&trust, context, &name)).is_ok()
            });
        }
        Ok(session)
    }
}

fn verify(trust: &Trust, context: &X509StoreContextRef, name: &str) -> Result<(), String> {
    let sent = X509StoreContext::ssl_idx().ok().and_then(|index| context.ex_data(index)?.peer_cert_chain());
    let chain: Result<Vec<CertificateDer>, _> =
        sent.into_iter().flatten().map(|it| it.to_der().map(Into::into)).collect();
    let chain = chain.map_err(|error| explain::of_stack(&error))?;
    let (leaf, intermediates) = chain.split_first().ok_or(NO_CERTIFICATE)?;
    trust.verify_server(leaf, intermediates, name)
}

/// Returns the configuration for one QUIC connection, which always uses TLS 1.3.
pub fn quic_config(settings: &TlsSettings, alpn: &[u8]) -> Result<rustls::ClientConfig, ClientTlsError> {
    let verifier = ServerVerifier { trust: settings.trust()?, name: settings.server_name.clone() };
    let builder = rustls::ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(|error| ClientTlsError::Other(error.to_string()))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match settings.identity()? {
        None => builder.with_no_client_auth(),
        Some((chain, key)) => {
            let own = certified_key(chain, key).map_err(|why| settings.unusable_identity(why))?;
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own)))
        }
    };
    config.alpn_protocols = vec![alpn.to_vec()];
    Ok(config)
}
