//! Decides whether a peer's certificate is trusted, and explains why if it is not.
//!
//! A certificate is trusted if it is one of the configured certificates or has a chain to one, is valid now, and, for a
//! server, names the host among its subject alternative names. webpki verifies most chains. OpenSSL verifies those
//! that webpki rejects, since it supports more algorithms and older formats. Neither suffices alone: OpenSSL rejects a
//! CA that has the same subject as the server. Only listeners check revocation (`revoked.rs`).

use super::{provider, unix_seconds};
use openssl::error::ErrorStack;
use openssl::nid::Nid;
use openssl::stack::Stack;
use openssl::x509::store::{X509Store, X509StoreBuilder};
use openssl::x509::verify::{X509VerifyFlags, X509VerifyParam};
use openssl::x509::{X509, X509NameRef, X509PurposeId, X509Ref, X509StoreContext, X509VerifyResult};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{DistinguishedName, RootCertStore};
use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

/// OpenSSL's level 1 requires keys of at least 1,024 bits and rejects signatures with MD5 or SHA-1, as Go does.
const SECURITY_LEVEL: i32 = 1;
/// The maximum number of a certificate's names that an error lists.
const NAMES_SHOWN_MAX: usize = 5;

/// The certificates that are trusted.
pub(crate) struct Trust {
    anchors: Vec<CertificateDer<'static>>,
    /// How errors refer to the anchors.
    origin: String,
    roots: Arc<RootCertStore>,
    clients: Arc<dyn ClientCertVerifier>,
    /// Parsing the system's CAs takes OpenSSL tens of milliseconds, so it is done once, on demand.
    parsed: OnceLock<Vec<X509>>,
}

/// Returns the CAs of the system, which `SSL_CERT_FILE` and `SSL_CERT_DIR` replace.
pub(crate) fn system_roots() -> Vec<CertificateDer<'static>> {
    rustls_native_certs::load_native_certs().certs
}

/// Returns those CAs for another TLS client, or `None` if there are none.
pub fn system_roots_as_pem() -> Option<String> {
    let to_pem = |der: &CertificateDer<'_>| openssl::x509::X509::from_der(der).ok()?.to_pem().ok();
    let pem = Vec::from_iter(system_roots().iter().filter_map(to_pem).flatten());
    String::from_utf8(pem).ok().filter(|pem| !pem.is_empty())
}

/// A list of CAs is empty, or none of them can be parsed.
#[derive(Debug, thiserror::Error)]
#[error("it contains no valid X.509 certificate")]
pub(crate) struct NoValidCa;

impl Trust {
    pub(crate) fn new(anchors: Vec<CertificateDer<'static>>, origin: String) -> Result<Trust, NoValidCa> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(anchors.iter().cloned());
        let roots = Arc::new(roots);
        let clients = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider()).build();
        let clients = clients.map_err(|_| NoValidCa)?;
        Ok(Trust { anchors, origin, roots, clients, parsed: OnceLock::new() })
    }

    /// Returns the subjects that a listener names when it requests a client certificate.
    pub(super) fn subjects(&self) -> &[DistinguishedName] {
        self.clients.root_hint_subjects()
    }

    pub(crate) fn verify_server(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &str,
    ) -> Result<(), String> {
        let algorithms = provider().signature_verification_algorithms.all;
        let verified_by_webpki = ParsedCertificate::try_from(leaf).ok().filter(|leaf| {
            verify_server_cert_signed_by_trust_anchor(leaf, &self.roots, intermediates, UnixTime::now(), algorithms)
                .is_ok()
        });
        if let (Some(leaf), Ok(name)) = (&verified_by_webpki, ServerName::try_from(host))
            && verify_server_name(leaf, &name).is_ok()
        {
            return Ok(());
        }
        let parsed = X509::from_der(leaf).map_err(|_| "the server's certificate is not valid X.509".to_owned())?;
        let chain = match verified_by_webpki {
            Some(_) => Ok(()),
            None => self.verify_chain(leaf, &parsed, intermediates, X509PurposeId::SSL_SERVER),
        };
        chain
            .and_then(|()| verify_name(&parsed, host))
            .map_err(|why| format!("the server's certificate{} {why}", quoted(parsed.subject_name())))
    }

    /// The error selects the TLS alert that the client receives.
    pub(super) fn verify_client(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
    ) -> Result<(), rustls::Error> {
        let Err(error) = self.clients.verify_client_cert(leaf, intermediates, UnixTime::now()) else { return Ok(()) };
        let Ok(parsed) = X509::from_der(leaf) else { return Err(error) };
        self.verify_chain(leaf, &parsed, intermediates, X509PurposeId::SSL_CLIENT).map_err(|why| {
            tracing::debug!("a client's certificate{} {why}", quoted(parsed.subject_name()));
            error
        })
    }

    /// The error is a phrase to append to the certificate's description, so it has no subject of its own.
    fn verify_chain(
        &self,
        der: &CertificateDer<'_>,
        leaf: &X509Ref,
        intermediates: &[CertificateDer<'_>],
        purpose: X509PurposeId,
    ) -> Result<(), String> {
        verify_dates(leaf)?;
        if self.anchors.iter().any(|anchor| anchor.as_ref() == der.as_ref()) {
            return Ok(());
        }
        let verify = || {
            let mut untrusted = Stack::new()?;
            for certificate in intermediates {
                untrusted.push(X509::from_der(certificate)?)?;
            }
            X509StoreContext::new()?.init(&*self.store(purpose)?, leaf, &untrusted, |context| {
                Ok(if context.verify_cert()? {
                    Ok(())
                } else {
                    Err(self.explain(context.error(), leaf, context.current_cert().unwrap_or(leaf)))
                })
            })
        };
        verify().unwrap_or_else(|_: ErrorStack| Err("comes with a chain that is not valid X.509".into()))
    }

    fn store(&self, purpose: X509PurposeId) -> Result<X509Store, ErrorStack> {
        let parse = || self.anchors.iter().filter_map(|der| X509::from_der(der).ok()).collect();
        let mut store = X509StoreBuilder::new()?;
        for anchor in self.parsed.get_or_init(parse) {
            store.add_cert(anchor.clone())?;
        }
        let mut rules = X509VerifyParam::new()?;
        // An intermediate CA is trusted without its root.
        rules.set_flags(X509VerifyFlags::PARTIAL_CHAIN)?;
        rules.set_purpose(purpose)?;
        rules.set_auth_level(SECURITY_LEVEL);
        store.set_param(&rules)?;
        Ok(store.build())
    }

    /// `culprit` is the certificate of the chain at which verification stopped.
    fn explain(&self, error: X509VerifyResult, leaf: &X509Ref, culprit: &X509Ref) -> String {
        let origin = &self.origin;
        let issuer = quoted(culprit.issuer_name());
        let why = match error.as_raw() {
            code::SELF_SIGNED => {
                return format!("is self-signed and is not in {origin}; set `tls.ca_file` to a copy of it");
            }
            code::NO_ISSUER | code::NO_LOCAL_ISSUER | code::SELF_SIGNED_IN_CHAIN | code::UNVERIFIED_LEAF => {
                return format!(
                    "is signed by the CA{issuer}, which is not in {origin}; set `tls.ca_file` to that CA's \
                     certificate, and check that the server sends its intermediate certificates"
                );
            }
            code::BAD_SIGNATURE => {
                format!("was not signed by the CA{issuer} in {origin}; if that CA has a new key, update `tls.ca_file`")
            }
            code::WEAK_HASH => "is signed with SHA-1 or MD5; reissue it with SHA-256".into(),
            code::WEAK_KEY | code::WEAK_CA_KEY => {
                "has a key of less than 1,024 bits; reissue it with a longer key".into()
            }
            code::WRONG_PURPOSE => "is not meant for this use; check its extended key usage".into(),
            code::NOT_A_CA => "is not a CA; reissue it with `basicConstraints=CA:TRUE`".into(),
            _ => verify_dates(culprit).err().unwrap_or_else(|| format!("is not valid: {}", error.error_string())),
        };
        if culprit == leaf { why } else { format!("has a CA{} that {why}", quoted(culprit.subject_name())) }
    }
}

impl fmt::Debug for Trust {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.origin)
    }
}

/// The `X509_V_ERR` codes of OpenSSL that have their own message.
mod code {
    pub(super) const NO_ISSUER: i32 = 2;
    pub(super) const BAD_SIGNATURE: i32 = 7;
    pub(super) const SELF_SIGNED: i32 = 18;
    pub(super) const SELF_SIGNED_IN_CHAIN: i32 = 19;
    pub(super) const NO_LOCAL_ISSUER: i32 = 20;
    pub(super) const UNVERIFIED_LEAF: i32 = 21;
    pub(super) const WRONG_PURPOSE: i32 = 26;
    pub(super) const WEAK_KEY: i32 = 66;
    pub(super) const WEAK_CA_KEY: i32 = 67;
    pub(super) const WEAK_HASH: i32 = 68;
    pub(super) const NOT_A_CA: i32 = 79;
}

fn verify_dates(certificate: &X509Ref) -> Result<(), String> {
    let now = UnixTime::now().as_secs() as i64;
    let begin = certificate.not_before();
    let end = certificate.not_after();
    match unix_seconds(begin).zip(unix_seconds(end)) {
        None => Err("has invalid validity dates; reissue it".into()),
        Some((from, _)) if now < from => Err(format!("is not valid before {begin}; check the clocks of both machines")),
        Some((_, until)) if now > until => Err(format!("expired on {end}; renew it")),
        Some(_) => Ok(()),
    }
}

/// The subject's common name is ignored, as in Go.
fn verify_name(certificate: &X509Ref, host: &str) -> Result<(), String> {
    let alternatives = certificate.subject_alt_names();
    let all = || alternatives.iter().flatten();
    let names: Vec<&str> = all().filter_map(|name| name.dnsname()).collect();
    let addresses: Vec<IpAddr> = all().filter_map(|name| address(name.ipaddress()?)).collect();
    let is_named = match host.parse::<IpAddr>() {
        Ok(address) => addresses.contains(&address),
        Err(_) => names.iter().any(|name| matches_host(name, host)),
    };
    if is_named {
        return Ok(());
    }
    let mut shown: Vec<String> =
        names.into_iter().map(printable).chain(addresses.iter().map(IpAddr::to_string)).collect();
    if shown.is_empty() {
        return Err(format!(
            "has no subject alternative name; reissue it with `subjectAltName` for {host}, or set `tls.insecure`"
        ));
    }
    if shown.len() > NAMES_SHOWN_MAX {
        let more = format!("{} more", shown.len() - NAMES_SHOWN_MAX);
        shown.splice(NAMES_SHOWN_MAX.., [more]);
    }
    Err(format!("is valid for {}, and not for {host}; set `tls.server_name` to one of its names", shown.join(", ")))
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    <[u8; 4]>::try_from(bytes).map(IpAddr::from).or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

/// A wildcard matches exactly one label, the first.
fn matches_host(name: &str, host: &str) -> bool {
    match (name.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((label, rest))) => !label.is_empty() && domain.eq_ignore_ascii_case(rest),
        _ => name.eq_ignore_ascii_case(host),
    }
}

/// Returns a space and the common name or organization in quotes, or nothing if there is neither.
fn quoted(name: &X509NameRef) -> String {
    let entry = [Nid::COMMONNAME, Nid::ORGANIZATIONNAME].into_iter().find_map(|nid| name.entries_by_nid(nid).next());
    let text = entry.and_then(|entry| entry.data().to_string().ok());
    text.map_or(String::new(), |text| format!(" \"{}\"", printable(&text)))
}

/// The peer controls these texts, so they are truncated and their control characters are replaced.
fn printable(text: &str) -> String {
    text.chars().take(253).map(|c| if model::visible::is_hidden(c) || c.is_control() { ' ' } else { c }).collect()
}
