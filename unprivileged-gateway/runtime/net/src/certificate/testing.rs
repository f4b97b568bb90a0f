//! Issues certificates for tests, including unusual ones that rcgen cannot create.

use super::Pem;
use openssl::asn1::Asn1Time;
use openssl::bn::BigNum;
use openssl::ec::{EcGroup, EcKey};
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkey::{PKey, Private};
use openssl::rsa::Rsa;
use openssl::x509::extension::{BasicConstraints, ExtendedKeyUsage, SubjectAlternativeName};
use openssl::x509::{X509, X509Name};
use rustls::pki_types::UnixTime;

#[derive(Clone, Copy)]
pub(crate) enum KeyAlgorithm {
    P256,
    P521,
    Rsa(u32),
}

#[derive(Clone)]
pub(crate) struct Request {
    pub(crate) subject: &'static str,
    /// A certificate that has no names and is not a CA is of version 1.
    pub(crate) names: &'static [&'static str],
    pub(crate) is_ca: bool,
    pub(crate) is_for_clients_only: bool,
    pub(crate) key: KeyAlgorithm,
    pub(crate) hash: MessageDigest,
    /// The validity, in days from now.
    pub(crate) days: (i64, i64),
}

#[derive(Clone)]
pub(crate) struct Issued {
    pub(crate) certificate: X509,
    pub(crate) key: PKey<Private>,
}

impl Request {
    pub(crate) fn server() -> Request {
        Request {
            subject: "backend",
            names: &["backend.example", "127.0.0.1"],
            is_ca: false,
            is_for_clients_only: false,
            key: KeyAlgorithm::P256,
            hash: MessageDigest::sha256(),
            days: (-1, 1),
        }
    }

    pub(crate) fn ca(subject: &'static str) -> Request {
        Request { subject, names: &[], is_ca: true, ..Request::server() }
    }

    pub(crate) fn self_signed(self) -> Issued {
        self.issue(None)
    }

    pub(crate) fn signed_by(self, ca: &Issued) -> Issued {
        self.issue(Some(ca))
    }

    fn issue(self, ca: Option<&Issued>) -> Issued {
        let on = |curve| PKey::from_ec_key(EcKey::generate(&EcGroup::from_curve_name(curve).unwrap()).unwrap());
        let key = match self.key {
            KeyAlgorithm::P256 => on(Nid::X9_62_PRIME256V1),
            KeyAlgorithm::P521 => on(Nid::SECP521R1),
            KeyAlgorithm::Rsa(bits) => PKey::from_rsa(Rsa::generate(bits).unwrap()),
        };
        let key = key.unwrap();
        let mut subject = X509Name::builder().unwrap();
        subject.append_entry_by_nid(Nid::COMMONNAME, self.subject).unwrap();
        let subject = subject.build();
        let day = |days: i64| Asn1Time::from_unix(UnixTime::now().as_secs() as i64 + days * 86_400).unwrap();
        let mut builder = X509::builder().unwrap();
        builder.set_version(if self.names.is_empty() && !self.is_ca { 0 } else { 2 }).unwrap();
        builder.set_serial_number(&BigNum::from_u32(1).unwrap().to_asn1_integer().unwrap()).unwrap();
        builder.set_subject_name(&subject).unwrap();
        builder.set_issuer_name(ca.map_or(&subject, |ca| ca.certificate.subject_name())).unwrap();
        builder.set_not_before(&day(self.days.0)).unwrap();
        builder.set_not_after(&day(self.days.1)).unwrap();
        builder.set_pubkey(&key).unwrap();
        if self.is_ca {
            builder.append_extension(BasicConstraints::new().critical().ca().build().unwrap()).unwrap();
        }
        if self.is_for_clients_only {
            builder.append_extension(ExtendedKeyUsage::new().client_auth().build().unwrap()).unwrap();
        }
        if !self.names.is_empty() {
            let mut names = SubjectAlternativeName::new();
            for name in self.names {
                if name.parse::<std::net::IpAddr>().is_ok() {
                    names.ip(name)
                } else {
                    names.dns(name)
                };
            }
            builder.append_extension(names.build(&builder.x509v3_context(None, None)).unwrap()).unwrap();
        }
        builder.sign(ca.map_or(&key, |ca| &ca.key), self.hash).unwrap();
        Issued { certificate: builder.build(), key }
    }
}

impl Issued {
    pub(crate) fn certificate_text(&self) -> String {
        String::from_utf8(self.certificate.to_pem().unwrap()).unwrap()
    }

    pub(crate) fn key_text(&self) -> String {
        String::from_utf8(self.key.private_key_to_pem_pkcs8().unwrap()).unwrap()
    }

    pub(crate) fn certificate_pem(&self) -> Option<Pem> {
        Some(Pem::Text(config::Secret::new(self.certificate_text())))
    }

    pub(crate) fn key_pem(&self) -> Option<Pem> {
        Some(Pem::Text(config::Secret::new(self.key_text())))
    }
}
