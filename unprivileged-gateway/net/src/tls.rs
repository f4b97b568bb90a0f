//! TLS for listeners, with certificates that may be renewed while we run.
//!
//! New files are used only if they are valid; otherwise the old ones stay and the error is logged. The whole server configuration is
//! swapped as one value, so certificate, key and client authorities always belong together. Limitation: open connections keep what they
//! were accepted with, until their age ends them.

use arc_swap::ArcSwap;
use config::ServerTls;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::sign::CertifiedKey;
use rustls::{DigitallySignedStruct, RootCertStore, ServerConfig, SignatureScheme};
use std::future::Future;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

/// How often the files are checked for changes.
pub const CHECK_EVERY: Duration = Duration::from_secs(10);
/// Names of the protocols, as a TLS client requests them.
pub const ALPN_HTTP1: &[u8] = b"http/1.1";
pub const ALPN_HTTP2: &[u8] = b"h2";
/// Largest PEM file that is read, in bytes; a larger one is a wrong path.
const PEM_BYTES_MAX: u64 = 1 << 20;

/// A certificate that cannot be served. At start nothing listens; at a renewal the old one stays in use.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("cannot read {path}: {source}; check that it exists and that this user may read it")]
    Read { path: PathBuf, source: io::Error },
    #[error("{path} holds no {what} in PEM form: {why}")]
    Pem { path: PathBuf, what: &'static str, why: String },
    #[error("{cert} and {key} cannot be used together: {source}; is the key the one of that certificate?")]
    Pair { cert: PathBuf, key: PathBuf, source: rustls::Error },
    #[error("{path} cannot be used as client authorities: {why}")]
    ClientCa { path: PathBuf, why: String },
}

impl TlsError {
    pub fn pair(files: &ServerTls, source: rustls::Error) -> TlsError {
        TlsError::Pair { cert: files.cert_file.clone(), key: files.key_file.clone(), source }
    }
}

/// One listener's TLS: hands every new connection the newest configuration that loaded.
pub struct Server {
    files: ServerTls,
    alpn: Vec<Vec<u8>>,
    current: ArcSwap<ServerConfig>,
    seen: Mutex<Vec<Option<FileVersion>>>,
}

/// What distinguishes a changed file from an unchanged one. Following links, so that Kubernetes' swapped folders count as a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileVersion {
    modified: Option<SystemTime>,
    length: u64,
    inode: u64,
}

impl FileVersion {
    /// Of the file as it is now; none if it cannot be looked at.
    pub fn of(path: &Path) -> Option<FileVersion> {
        use std::os::unix::fs::MetadataExt;
        let data = std::fs::metadata(path).ok()?;
        Some(FileVersion { modified: data.modified().ok(), length: data.len(), inode: data.ino() })
    }
}

/// The result of checking the files.
#[derive(Debug)]
pub enum ReloadOutcome {
    Unchanged,
    Renewed,
    /// The files changed but cannot be used; the old certificate stays.
    Kept(TlsError),
}

impl Server {
    pub fn load(files: &ServerTls, alpn: &[&[u8]]) -> Result<Arc<Server>, TlsError> {
        let alpn: Vec<Vec<u8>> = alpn.iter().map(|name| name.to_vec()).collect();
        let seen = stamps(files);
        let config = read(files, &alpn)?;
        Ok(Arc::new(Server {
            files: files.clone(),
            alpn,
            current: ArcSwap::from_pointee(config),
            seen: Mutex::new(seen),
        }))
    }

    /// The configuration for the next connection.
    pub fn current(&self) -> Arc<ServerConfig> {
        self.current.load_full()
    }

    /// The handshake. Give it a deadline.
    pub fn accept<S>(&self, socket: S) -> impl Future<Output = io::Result<TlsStream<S>>> + Send + use<S>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send,
    {
        TlsAcceptor::from(self.current()).accept(socket)
    }

    /// Checks the files once; reads them if they changed.
    pub fn check(&self) -> ReloadOutcome {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        // Stamped before reading: a change in between is seen the next time.
        let now = stamps(&self.files);
        if *seen == now {
            return ReloadOutcome::Unchanged;
        }
        *seen = now;
        match read(&self.files, &self.alpn) {
            Ok(config) => {
                self.current.store(Arc::new(config));
                ReloadOutcome::Renewed
            }
            Err(error) => ReloadOutcome::Kept(error),
        }
    }

    /// Checks the files every [`CHECK_EVERY`]; never returns.
    pub async fn watch(self: Arc<Server>) {
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            let cert = self.files.cert_file.display();
            match self.check() {
                ReloadOutcome::Unchanged => {}
                ReloadOutcome::Renewed => tracing::info!(%cert, "certificate renewed"),
                ReloadOutcome::Kept(error) => {
                    tracing::error!(%error, "certificate not renewed: the old one stays in use")
                }
            }
        }
    }
}

fn stamps(files: &ServerTls) -> Vec<Option<FileVersion>> {
    let paths = [Some(&files.cert_file), Some(&files.key_file), files.client_ca_file.as_ref()];
    paths.into_iter().flatten().map(|path| FileVersion::of(path)).collect()
}

fn read(files: &ServerTls, alpn: &[Vec<u8>]) -> Result<ServerConfig, TlsError> {
    let (chain, key) = chain_and_key(files)?;
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let pair = |source| TlsError::pair(files, source);
    let builder =
        ServerConfig::builder_with_provider(provider.clone()).with_safe_default_protocol_versions().map_err(pair)?;
    let builder = match &files.client_ca_file {
        None => builder.with_no_client_auth(),
        Some(path) => {
            let unusable = |why: String| TlsError::ClientCa { path: path.clone(), why };
            let mut roots = RootCertStore::empty();
            for authority in certificates(path)? {
                roots.add(authority).map_err(|error| unusable(error.to_string()))?;
            }
            let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider)
                .build()
                .map_err(|error| unusable(error.to_string()))?;
            builder.with_client_cert_verifier(verifier)
        }
    };
    let mut config = builder.with_single_cert(chain, key).map_err(pair)?;
    config.alpn_protocols = alpn.to_vec();
    Ok(config)
}

fn chain_and_key(files: &ServerTls) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), TlsError> {
    let chain = certificates(&files.cert_file)?;
    Ok((chain, private_key(&files.key_file)?))
}

pub(crate) fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    PrivateKeyDer::from_pem_slice(&read_file(path)?).map_err(|error| TlsError::Pem {
        path: path.to_owned(),
        what: "private key",
        why: error.to_string(),
    })
}

/// A listener's certificate, for use as a client certificate.
pub fn identity(files: &ServerTls) -> Result<CertifiedKey, TlsError> {
    let (chain, key) = chain_and_key(files)?;
    CertifiedKey::from_der(chain, key, &rustls::crypto::ring::default_provider())
        .map_err(|source| TlsError::pair(files, source))
}

pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let none = |why: String| TlsError::Pem { path: path.to_owned(), what: "certificate", why };
    let pem = read_file(path)?;
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem).collect();
    let chain = chain.map_err(|error| none(error.to_string()))?;
    if chain.is_empty() { Err(none("no BEGIN CERTIFICATE line in it".into())) } else { Ok(chain) }
}

fn read_file(path: &Path) -> Result<Vec<u8>, TlsError> {
    config::text_file::read_pem(path, PEM_BYTES_MAX).map_err(|source| TlsError::Read { path: path.to_owned(), source })
}

/// Takes any certificate, where something else decides whom to trust: an operator's `insecure`, or a proof that follows. The handshake must still
/// be signed with the certificate's key.
#[derive(Debug)]
pub struct AnyCertificate(pub Arc<CryptoProvider>);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, cert, dss, &self.0.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, cert, dss, &self.0.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}
