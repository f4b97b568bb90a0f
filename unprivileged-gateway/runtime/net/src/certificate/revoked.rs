//! The certificate revocation lists (CRLs) in a `client_ca_file`.
//!
//! The operator has put them beside the CAs, so neither their signatures nor their dates are checked: an outdated list
//! still revokes what it names. If it names an intermediate CA of the file, all that this CA has signed is revoked too.

use super::{Pem, TlsError};
use openssl::x509::{CrlStatus, X509, X509Crl};
use rustls::pki_types::CertificateDer;
use std::fmt;

pub(crate) struct Revoked {
    lists: Vec<X509Crl>,
    /// A client need not send a CA that the file has, so its own certificate is compared with these.
    revoked_cas: Vec<X509>,
    trusted_cas: usize,
}

impl Revoked {
    pub(crate) fn read(pem: &Pem) -> Result<Revoked, TlsError> {
        let sections = pem.sections()?;
        let damaged = |what: &str, at: usize| pem.unreadable(format!("{what} {} is damaged; copy it again", at + 1));
        let mut lists = Vec::new();
        for (at, der) in sections.lists.iter().enumerate() {
            lists.push(X509Crl::from_der(der).map_err(|_| damaged("revocation list", at))?);
        }
        let mut cas = Vec::new();
        for (at, der) in sections.certificates.iter().enumerate() {
            cas.push(X509::from_der(der).map_err(|_| damaged("certificate", at))?);
        }

        // No list can revoke a root, whose serial number is often that of its first client.
        let mut revoked = Revoked { lists, revoked_cas: Vec::new(), trusted_cas: 0 };
        while let Some(at) = cas.iter().position(|ca| revoked.covers(ca) && !is_signed_by(ca, ca)) {
            revoked.revoked_cas.push(cas.swap_remove(at));
        }
        Ok(Revoked { trusted_cas: cas.len(), ..revoked })
    }

    fn covers(&self, certificate: &X509) -> bool {
        self.lists.iter().any(|list| matches!(list.get_by_cert(certificate), CrlStatus::Revoked(_)))
            || self.revoked_cas.iter().any(|ca| is_signed_by(certificate, ca))
    }

    pub(super) fn contains(&self, der: &CertificateDer<'_>) -> bool {
        !self.lists.is_empty() && X509::from_der(der).map_or(true, |certificate| self.covers(&certificate))
    }

    /// Says what the file has, for `gateway check` and the process log.
    pub(crate) fn summary(&self) -> String {
        let entries: usize = self.lists.iter().filter_map(|list| list.get_revoked()).map(|entries| entries.len()).sum();
        let counts = [(self.trusted_cas, "trusted CA"), (self.lists.len(), "revocation list"), (entries, "revocation")];
        let [cas, lists, entries] =
            counts.map(|(count, noun)| format!("{count} {noun}{}", if count == 1 { "" } else { "s" }));
        format!("{cas}, {lists} and {entries}")
    }
}

fn is_signed_by(certificate: &X509, ca: &X509) -> bool {
    ca.public_key().is_ok_and(|key| certificate.verify(&key).unwrap_or(false))
}

impl fmt::Debug for Revoked {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.summary())
    }
}
