//! A CA for tests, which writes valid, expired and revoked certificates as PEM files. Its keys are not protected.

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, ExtendedKeyUsagePurpose,
    IsCa, KeyIdMethod, KeyPair, RevokedCertParams, SerialNumber, date_time_ymd,
};
use std::io;
use std::path::{Path, PathBuf};

/// Issues certificates into one directory.
pub struct CertificateAuthority {
    issuer: CertifiedIssuer<'static, KeyPair>,
    directory: PathBuf,
}

#[derive(Clone, Debug)]
pub struct Pair {
    pub cert: PathBuf,
    pub key: PathBuf,
}

impl CertificateAuthority {
    /// Writes `ca.pem` into `directory`.
    pub fn new(directory: &Path) -> io::Result<CertificateAuthority> {
        let mut params = CertificateParams::new(Vec::new()).map_err(io::Error::other)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(io::Error::other)?;
        let issuer = CertifiedIssuer::self_signed(params, key).map_err(io::Error::other)?;
        std::fs::create_dir_all(directory)?;
        std::fs::write(directory.join("ca.pem"), issuer.pem())?;
        Ok(CertificateAuthority { issuer, directory: directory.to_owned() })
    }

    pub fn ca(&self) -> PathBuf {
        self.directory.join("ca.pem")
    }

    /// Writes `NAME.pem` and `NAME.key` for clients and servers with these `names` (DNS names and addresses).
    pub fn issue(&self, file: &str, names: &[&str]) -> io::Result<Pair> {
        self.sign(file, names, |_| {})
    }

    /// Like [`CertificateAuthority::issue`], but the certificate expired years ago.
    pub fn issue_expired(&self, file: &str, names: &[&str]) -> io::Result<Pair> {
        self.sign(file, names, |params| {
            params.not_before = date_time_ymd(2001, 1, 1);
            params.not_after = date_time_ymd(2002, 1, 1);
        })
    }

    /// Like [`CertificateAuthority::issue`], but `ca.pem` also gets an outdated CRL that names the certificate.
    pub fn issue_revoked(&self, file: &str, names: &[&str]) -> io::Result<Pair> {
        let (serial_number, revocation_time) = (SerialNumber::from(1), date_time_ymd(2001, 1, 1));
        let pair = self.sign(file, names, |params| params.serial_number = Some(serial_number.clone()))?;

        let list = CertificateRevocationListParams {
            this_update: revocation_time,
            next_update: date_time_ymd(2002, 1, 1),
            crl_number: SerialNumber::from(1),
            issuing_distribution_point: None,
            revoked_certs: vec![RevokedCertParams {
                serial_number,
                revocation_time,
                reason_code: None,
                invalidity_date: None,
            }],
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let list = list.signed_by(&self.issuer).and_then(|list| list.pem()).map_err(io::Error::other)?;
        std::fs::write(self.ca(), self.issuer.pem() + &list)?;
        Ok(pair)
    }

    fn sign(&self, file: &str, names: &[&str], change: impl FnOnce(&mut CertificateParams)) -> io::Result<Pair> {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut params = CertificateParams::new(names).map_err(io::Error::other)?;
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
        change(&mut params);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(io::Error::other)?;
        let certificate = params.signed_by(&key, &self.issuer).map_err(io::Error::other)?;
        let pair =
            Pair { cert: self.directory.join(format!("{file}.pem")), key: self.directory.join(format!("{file}.key")) };
        std::fs::write(&pair.key, key.serialize_pem())?;
        std::fs::write(&pair.cert, certificate.pem())?;
        Ok(pair)
    }
}
