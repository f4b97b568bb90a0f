//! Splits a PEM file into its certificates and revocation lists.
//!
//! Invariant: nothing that may be a certificate or a list is skipped, because a missed list admits a revoked client.
//! The readers of rustls and OpenSSL do skip what they do not recognise. Comments, keys and parameters are allowed.

use rustls::pki_types::CertificateDer;

const DASHES: &str = "-----";
const BEGIN: &str = "-----BEGIN ";
/// A section whose label ends with one of these says nothing about trust.
const UNRELATED: [&str; 3] = [" KEY", " PARAMETERS", " REQUEST"];

#[derive(Debug, Default, PartialEq)]
pub(super) struct Sections {
    pub(super) certificates: Vec<CertificateDer<'static>>,
    /// The revocation lists in DER.
    pub(super) lists: Vec<Vec<u8>>,
}

impl Sections {
    /// An error names the line, but never quotes the file, which may hold a key.
    pub(super) fn read(text: &str) -> Result<Sections, String> {
        // Each of several concatenated files may begin with a byte order mark.
        let text = text.trim_end_matches(['\0', '\x1a']).replace('\u{feff}', "");
        let mut sections = Sections::default();
        let mut rest = text.trim_start();
        while !rest.is_empty() {
            match sections.read_next(rest) {
                Ok(after) => rest = after.trim_start(),
                Err(why) => {
                    let line = text[..text.len() - rest.len()].matches('\n').count() + 1;
                    return Err(format!("line {line} {why}"));
                }
            }
        }
        if text.matches("Certificate Revocation List (CRL):").count() > sections.lists.len() {
            return Err("it only describes a revocation list; run `openssl crl` without `-noout`".to_owned());
        }
        Ok(sections)
    }

    /// Reads one section or one line of a comment, and returns what follows it.
    fn read_next<'t>(&mut self, text: &'t str) -> Result<&'t str, &'static str> {
        let is_commented_out = text.starts_with('#');
        let Some(section) = text.trim_start_matches(['#', ' ']).strip_prefix(BEGIN) else { return skip_comment(text) };

        const UNFINISHED: &str = "begins a section that has no END line; copy all of it again";
        let (label, rest) = section.split_once(DASHES).ok_or(UNFINISHED)?;
        let (body, rest) = rest.split_once(&format!("{DASHES}END {label}{DASHES}")).ok_or(UNFINISHED)?;
        if body.contains(DASHES) {
            return Err(UNFINISHED);
        }

        match label {
            // A list that was appended to a comment without a line end has `#` only before BEGIN. It still counts.
            "X509 CRL" if !is_commented_out || !body.contains('#') => self.lists.push(decode(body)?),
            _ if is_commented_out || UNRELATED.iter().any(|end| label.ends_with(end)) => {}
            "CERTIFICATE" => self.certificates.push(decode(body)?.into()),
            _ => return Err("begins a section that is neither CERTIFICATE nor X509 CRL; convert it with openssl"),
        }
        Ok(rest)
    }
}

/// Returns the text after its first line, or an error if that line looks like a damaged or wrongly encoded section.
fn skip_comment(text: &str) -> Result<&str, &'static str> {
    let (line, rest) = text.split_once(['\n', '\r']).unwrap_or((text, ""));
    if line.contains(|c: char| c.is_ascii_control() && c != '\t') {
        return Err("has binary data, such as DER or UTF-16; convert that part to PEM in UTF-8, for example with \
            `openssl crl -inform DER`");
    }
    // In Base64, every certificate and every list begins with `MI`, and a whole PEM file with `LS0t`.
    if line.starts_with("LS0t") {
        return Err("begins a PEM file in Base64; decode it with `base64 -d`");
    }
    let is_encoded = line.starts_with("MI") && line.len() >= 60 && !line.trim_end().contains(' ');
    if is_encoded || line.contains("-BEGIN") || line.contains("-END ") {
        return Err("belongs to a section whose BEGIN line is missing or damaged; copy all of it again");
    }
    Ok(rest)
}

fn decode(body: &str) -> Result<Vec<u8>, &'static str> {
    let encoded: String = body.split_whitespace().collect();
    openssl::base64::decode_block(&encoded).map_err(|_| "begins a section that is not valid Base64; copy it again")
}

#[cfg(test)]
mod tests {
    use super::*;

    const CA: &str = "-----BEGIN CERTIFICATE-----\nY2E=\n-----END CERTIFICATE-----";
    const LIST: &str = "-----BEGIN X509 CRL-----\nbGlz\ndA==\n-----END X509 CRL-----\n";

    #[test]
    fn a_list_is_read_however_it_was_appended() {
        let expected = Sections { certificates: vec![b"ca".to_vec().into()], lists: vec![b"list".to_vec()] };
        for text in [
            format!("{CA}{LIST}"),
            format!("{CA}\n####{LIST}"),
            format!("{CA}\n\u{feff}{LIST}"),
            format!("{CA}\n{LIST}").replace('\n', "\r\n  "),
            format!("{CA}\n{LIST}").replace('\n', " "),
            format!("Issuer: Zürich\n# {CA}\n{LIST}{}\n{CA}", CA.replace("CERTIFICATE", "EC PRIVATE KEY")),
        ] {
            assert_eq!(Sections::read(&text).as_ref(), Ok(&expected), "{text}");
        }
    }

    #[test]
    fn a_part_that_cannot_be_read_is_an_error_with_its_line() {
        for (part, expected) in [
            ("0\u{fffd}\x01\x02".to_owned(), "line 4 has binary data"),
            (LIST.replace("", "\0"), "line 4 has binary data"),
            (LIST.replace("-----END X509 CRL-----", LIST), "line 4 begins a section that has no END"),
            (LIST.replace("X509 CRL", "PKCS7"), "line 4 begins a section that is neither"),
            (LIST.replace("bGlz", "b?lz"), "line 4 begins a section that is not valid"),
            (LIST[1..].to_owned(), "line 4 belongs"),
            (format!("# the list:{LIST}"), "line 4 belongs"),
            ("LS0tLS1CRUdJTi".to_owned(), "line 4 begins a PEM file in Base64"),
            ("Certificate Revocation List (CRL):".to_owned(), "it only describes"),
            ("MIIB".repeat(16), "line 4 belongs"),
        ] {
            let error = Sections::read(&format!("{CA}\n{part}")).unwrap_err();
            assert!(error.starts_with(expected), "{part:?}: {error}");
        }
    }
}
