//! TLS settings of each scrape job, rebuilt within seconds when their files change.
//!
//! Connections of the old settings are not reused. A redirect to another host gets no client certificate.

use super::FetchError;
use discovery::{Access, Pem, Tls};
use net::tls::{ALPN_HTTP1, AnyCertificate, CHECK_EVERY, FileVersion};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion, version};
use std::collections::HashMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};
use std::time::Instant;

/// Largest PEM file that is read. Unit: bytes.
const PEM_BYTES_MAX: u64 = 1 << 20;

#[derive(Default)]
pub(super) struct TlsCache(Mutex<HashMap<(usize, bool), CachedTls>>);

struct CachedTls {
    /// The settings it was built for: their address, the key, may be reused once they are dropped.
    access: Weak<Access>,
    config: Arc<ClientConfig>,
    seen: Vec<Option<FileVersion>>,
    looked: Instant,
}

impl TlsCache {
    /// The configuration for the next connection. `home`: with our own certificate, if the job has one.
    pub(super) fn config(&self, access: &Arc<Access>, home: bool) -> Result<Arc<ClientConfig>, FetchError> {
        let key = (Arc::as_ptr(access) as usize, home);
        let mut cache = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let known = cache.get_mut(&key).filter(|cached| std::ptr::eq(cached.access.as_ptr(), Arc::as_ptr(access)));
        if let Some(cached) = known {
            if cached.looked.elapsed() < CHECK_EVERY {
                return Ok(cached.config.clone());
            }
            cached.looked = Instant::now();
            if cached.seen == file_versions(&access.tls) {
                return Ok(cached.config.clone());
            }
        }
        // The file versions are taken before reading: a change in between is seen the next time.
        let seen = file_versions(&access.tls);
        let config = Arc::new(cut(&access.tls, home)?);
        cache.retain(|_, cached| cached.access.strong_count() > 0);
        let cached = CachedTls { access: Arc::downgrade(access), config: config.clone(), seen, looked: Instant::now() };
        cache.insert(key, cached);
        Ok(config)
    }
}

fn file_versions(tls: &Tls) -> Vec<Option<FileVersion>> {
    let files = [&tls.ca, &tls.cert, &tls.key].into_iter().flatten().filter_map(|pem| match pem {
        Pem::File(path) => Some(path),
        Pem::Text(_) => None,
    });
    files.map(|path| FileVersion::of(path)).collect()
}

/// A configuration that trusts the system's authorities and has no client certificate.
pub(super) fn system() -> Result<Arc<ClientConfig>, FetchError> {
    cut(&Tls::default(), false).map(Arc::new)
}

fn cut(tls: &Tls, home: bool) -> Result<ClientConfig, FetchError> {
    let fault =
        |why: &dyn std::fmt::Display| FetchError::new("tls", format!("the job's TLS settings cannot be used: {why}"));
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider.clone());
    let builder = builder.with_protocol_versions(&versions(tls)?).map_err(|e| fault(&e))?;
    let builder = match tls.insecure {
        true => builder.dangerous().with_custom_certificate_verifier(Arc::new(AnyCertificate(provider))),
        false => builder.with_root_certificates(roots(tls)?),
    };
    let mut config = match (&tls.cert, &tls.key) {
        (Some(cert), Some(key)) if home => {
            let key = PrivateKeyDer::from_pem_slice(&bytes("private key", key)?)
                .map_err(|e| fault(&format!("private key: {e}")))?;
            builder.with_client_auth_cert(certificates("client certificate", cert)?, key).map_err(|e| fault(&e))?
        }
        _ => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![ALPN_HTTP1.to_vec()];
    Ok(config)
}

fn versions(tls: &Tls) -> Result<Vec<&'static SupportedProtocolVersion>, FetchError> {
    let number = |text: &Option<String>, open: u8| match text.as_deref() {
        None | Some("") => Ok(open),
        // Older versions are not supported; as a minimum they have no effect.
        Some("TLS10" | "TLS11") => Ok(11),
        Some("TLS12") => Ok(12),
        Some("TLS13") => Ok(13),
        Some(other) => Err(FetchError::new("tls", format!("{other:?} is no version of TLS; write TLS12 or TLS13"))),
    };
    let (least, most) = (number(&tls.min_version, 12)?, number(&tls.max_version, 13)?);
    let all = [(12, &version::TLS12), (13, &version::TLS13)];
    let negotiated: Vec<_> =
        all.into_iter().filter(|(n, _)| (least..=most).contains(n)).map(|(_, version)| version).collect();
    if negotiated.is_empty() {
        return Err(FetchError::new("tls", "the job's versions of TLS leave none that is spoken here (TLS12, TLS13)"));
    }
    Ok(negotiated)
}

fn roots(tls: &Tls) -> Result<Arc<RootCertStore>, FetchError> {
    // Read once: some hundred certificates, the same for every job.
    static SYSTEM: OnceLock<Arc<RootCertStore>> = OnceLock::new();
    let store = |certificates| {
        let mut store = RootCertStore::empty();
        store.add_parsable_certificates(certificates);
        Arc::new(store)
    };
    let store = match &tls.ca {
        Some(pem) => store(certificates("CA", pem)?),
        None => SYSTEM.get_or_init(|| store(rustls_native_certs::load_native_certs().certs)).clone(),
    };
    match store.is_empty() {
        false => Ok(store),
        true => Err(FetchError::new("tls", "no authority to trust: install ca-certificates, or give the job a CA")),
    }
}

fn certificates(what: &str, pem: &Pem) -> Result<Vec<CertificateDer<'static>>, FetchError> {
    let bytes = bytes(what, pem)?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&bytes).collect();
    let found = found.map_err(|e| FetchError::new("tls", format!("the {what} is not PEM: {e}")))?;
    if found.is_empty() { Err(FetchError::new("tls", format!("the {what} holds no certificate"))) } else { Ok(found) }
}

fn bytes(what: &str, pem: &Pem) -> Result<Vec<u8>, FetchError> {
    let path = match pem {
        Pem::Text(text) => return Ok(text.expose().as_bytes().to_vec()),
        Pem::File(path) => path,
    };
    let read = config::text_file::read_pem(path, PEM_BYTES_MAX);
    read.map_err(|e| FetchError::new("tls", format!("the {what} in {} cannot be read: {e}", path.display())))
}
