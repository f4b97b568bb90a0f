//! TLS for listeners, with certificates that can be renewed at run time.
//!
//! New files are used only if they are valid; otherwise the old ones stay and the error is logged. A certificate is
//! replaced only together with its key, but a broken pair does not delay a revocation, nor the reverse. An open
//! connection keeps its configuration, but is closed if a new `client_ca_file` refuses its client.

pub use crate::certificate::TlsError;
pub use crate::revocable::Revocable;

use crate::certificate::{self, Pem, Trust};
use crate::revocable::Verifier;
use arc_swap::ArcSwap;
use config::FileVersion;
use config::ServerTls;
use parking_lot::Mutex;
use rustls::ServerConfig;
use rustls::pki_types::CertificateDer;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use std::future::Future;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

/// How often the files are checked for changes.
pub const CHECK_EVERY: Duration = Duration::from_secs(10);
pub const ALPN_HTTP1: &[u8] = b"http/1.1";
pub const ALPN_HTTP2: &[u8] = b"h2";

impl TlsError {
    fn pair(files: &ServerTls, why: impl ToString) -> TlsError {
        TlsError::Pair { cert: files.cert_file.clone(), key: files.key_file.clone(), why: why.to_string() }
    }
}

/// The TLS state of one listener. Each new connection gets the newest valid configuration.
pub struct Server {
    files: ServerTls,
    alpn: Vec<Vec<u8>>,
    current: ArcSwap<ServerConfig>,
    verifier: watch::Sender<Verifier>,
    seen: Mutex<SeenFiles>,
}

/// The files as they were last read.
struct SeenFiles {
    versions: Vec<Option<FileVersion>>,
    are_in_use: bool,
    identity: Arc<CertifiedKey>,
}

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
        let versions = file_versions(files);
        let seen = SeenFiles { versions, are_in_use: true, identity: Arc::new(identity(files)?) };
        let verifier = verifier_of(files)?;
        let config = server_config(files, seen.identity.clone(), &verifier, &alpn)?;
        Ok(Arc::new(Server {
            files: files.clone(),
            alpn,
            current: ArcSwap::from_pointee(config),
            verifier: watch::Sender::new(verifier),
            seen: Mutex::new(seen),
        }))
    }

    /// Returns the configuration for the next connection.
    pub fn current(&self) -> Arc<ServerConfig> {
        self.current.load_full()
    }

    /// Runs the handshake. The caller must apply a timeout.
    pub fn accept<S>(&self, socket: S) -> impl Future<Output = io::Result<TlsStream<Revocable<S>>>> + Send + use<S>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send,
    {
        // Subscribing comes first, so that no revocation during the handshake is missed.
        let verifiers = self.verifier.subscribe();
        let handshake = TlsAcceptor::from(self.current()).accept(Revocable::new(socket));
        async move {
            let mut stream = handshake.await?;
            let (socket, session) = stream.get_mut();
            if let Some(chain) = session.peer_certificates() {
                socket.watch(chain.to_vec(), verifiers);
            }
            Ok(stream)
        }
    }

    /// Reloads the files if they have changed, or could not be used. A failure is returned once for each change.
    pub fn check(&self) -> ReloadOutcome {
        let mut seen = self.seen.lock();
        // The versions are taken before reading, so that a change in between is seen the next time.
        let versions = file_versions(&self.files);
        let have_changed = seen.versions != versions;
        if !have_changed && seen.are_in_use {
            return ReloadOutcome::Unchanged;
        }

        let result = self.reload(&mut seen.identity, have_changed);
        (seen.versions, seen.are_in_use) = (versions, result.is_ok());
        match result {
            Ok(()) => ReloadOutcome::Renewed,
            Err(error) if have_changed => ReloadOutcome::Kept(error),
            Err(_) => ReloadOutcome::Unchanged,
        }
    }

    /// Uses those files that are valid, and returns the error of any other.
    fn reload(&self, identity_in_use: &mut Arc<CertifiedKey>, have_changed: bool) -> Result<(), TlsError> {
        let renewed = identity(&self.files).map(|identity| *identity_in_use = Arc::new(identity));
        if renewed.is_err() && (!have_changed || self.files.client_ca_file.is_none()) {
            return renewed;
        }
        let read = verifier_of(&self.files);
        let verifier = read.as_ref().map_or_else(|_| self.verifier.borrow().clone(), Clone::clone);

        self.current.store(Arc::new(server_config(&self.files, identity_in_use.clone(), &verifier, &self.alpn)?));
        self.verifier.send_replace(verifier);
        renewed.and(read.map(drop))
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
                    tracing::error!(%error, "failed to reload the certificate; keeping the previous one")
                }
            }
        }
    }
}

fn file_versions(files: &ServerTls) -> Vec<Option<FileVersion>> {
    let paths = [Some(&files.cert_file), Some(&files.key_file), files.client_ca_file.as_ref()];
    paths.into_iter().flatten().map(|path| FileVersion::of(path)).collect()
}

fn verifier_of(files: &ServerTls) -> Result<Verifier, TlsError> {
    files.client_ca_file.as_deref().map(client_verifier).transpose()
}

fn server_config(
    files: &ServerTls,
    identity: Arc<CertifiedKey>,
    verifier: &Verifier,
    alpn: &[Vec<u8>],
) -> Result<ServerConfig, TlsError> {
    let own = SingleCertAndKey::from(identity);
    let builder = ServerConfig::builder_with_provider(certificate::provider()).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| TlsError::pair(files, error))?;
    let builder = match verifier {
        None => builder.with_no_client_auth(),
        Some(verifier) => builder.with_client_cert_verifier(verifier.clone()),
    };
    let mut config = builder.with_cert_resolver(Arc::new(own));
    config.alpn_protocols = alpn.to_vec();
    if alpn.is_empty() {
        // Senders of syslog never read. Closing a socket with unread tickets would discard their unsent messages.
        config.send_tls13_tickets = 0;
    }
    Ok(config)
}

/// Returns the verifier for a `client_ca_file`, which may also hold lists of revoked certificates.
pub fn client_verifier(path: &Path) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    let trust = Trust::new(certificates(path)?, format!("`client_ca_file` ({})", path.display()));
    let trust = trust.map_err(|why| TlsError::ClientCa { path: path.to_owned(), why: why.to_string() })?;
    let revoked = certificate::Revoked::read(&Pem::File(path.to_owned()))?;
    tracing::info!(file = %path.display(), "client_ca_file has {}", revoked.summary());
    Ok(Arc::new(certificate::ClientVerifier { trust, revoked }))
}

/// Returns how many CAs, revocation lists and revocations a `client_ca_file` has.
pub fn describe_client_cas(path: &Path) -> Result<String, TlsError> {
    certificates(path)?;
    Ok(certificate::Revoked::read(&Pem::File(path.to_owned()))?.summary())
}

/// Returns a listener's certificate with its key.
pub fn identity(files: &ServerTls) -> Result<CertifiedKey, TlsError> {
    certificate::certified_key(certificates(&files.cert_file)?, Pem::File(files.key_file.clone()).private_key()?)
        .map_err(|why| TlsError::pair(files, why))
}

pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    Pem::File(path.to_owned()).certificates()
}
