//! HTTPS between members, where `http.tls` is set.
//!
//! Gossip is sealed with the cluster key, so the peer's certificate is not verified: it seldom names a pod's address. With
//! `client_ca_file` a member presents its server certificate. An interceptor learns only sizes and times.

use config::ServerTls;
use net::tls::{ALPN_HTTP1, AnyCertificate, CHECK_EVERY, FileVersion, TlsError, identity};
use rustls::client::ResolvesClientCert;
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, SignatureScheme};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

/// The certificate that a member presents.
#[derive(Debug)]
struct ClientCertificate {
    files: ServerTls,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    key: Arc<CertifiedKey>,
    seen: [Option<FileVersion>; 2],
    looked: Instant,
}

/// Errors: our own certificate cannot be used.
pub(super) fn client(files: &ServerTls) -> Result<ClientConfig, TlsError> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let seen = stamps(files);
    let state = State { key: Arc::new(identity(files)?), seen, looked: Instant::now() };
    let own = ClientCertificate { files: files.clone(), state: Mutex::new(state) };
    let builder = ClientConfig::builder_with_provider(provider.clone()).with_safe_default_protocol_versions();
    let builder = builder.map_err(|source| TlsError::pair(files, source))?;
    let mut config = builder
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyCertificate(provider)))
        .with_client_cert_resolver(Arc::new(own));
    config.alpn_protocols = vec![ALPN_HTTP1.to_vec()];
    Ok(config)
}

fn stamps(files: &ServerTls) -> [Option<FileVersion>; 2] {
    [&files.cert_file, &files.key_file].map(|path| FileVersion::of(path))
}

impl ResolvesClientCert for ClientCertificate {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if state.looked.elapsed() >= CHECK_EVERY {
            state.looked = Instant::now();
            let now = stamps(&self.files);
            // The listener reports invalid files; the old certificate stays in use meanwhile.
            if state.seen != now
                && let Ok(key) = identity(&self.files)
            {
                (state.key, state.seen) = (Arc::new(key), now);
            }
        }
        Some(state.key.clone())
    }

    fn has_certs(&self) -> bool {
        true
    }
}
