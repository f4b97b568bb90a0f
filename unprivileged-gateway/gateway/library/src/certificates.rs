//! Exports the expiry time of every `cert_file` in the configuration, and lists the certificates, keys and credentials
//! that cannot be used. Only the first certificate of a chain is examined.
//!
//! Listeners and clients keep their previous certificate while the new files of their section cannot be used together.
//! The expiry time then stays too, so that a renewal which has failed does not end the alert.

use crate::commands::preflight::{PreflightResult, credential_files};
use arc_swap::ArcSwap;
use config::Config;
use net::certificate::{check_pair, expiry};
use net::tls;
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use telemetry::problems::{Finding, Kind, Raised};
use telemetry::{Expiries, Telemetry};
use tokio_util::sync::CancellationToken;

const POLL_INTERVAL: Duration = Duration::from_secs(30);

/// What one reading of the files has found.
#[derive(Default)]
struct Examined {
    expiries: Expiries,
    /// Why a file cannot be used, by its setting.
    unusable: BTreeMap<String, String>,
}

/// Reads the files until `stop` is cancelled.
pub async fn watch_expiry(config: Arc<ArcSwap<Config>>, telemetry: Telemetry, stop: CancellationToken) {
    let mut _problems: Vec<Raised> = Vec::new();
    loop {
        let current = config.load_full();
        let previous = telemetry.certificate_expiries();
        // File access can block, for example on a network file system.
        if let Ok(examined) = tokio::task::spawn_blocking(move || examine(&current, &previous)).await {
            telemetry.certificates(examined.expiries);
            _problems = examined.unusable.into_iter().map(|(setting, why)| raise(&telemetry, setting, why)).collect();
        }
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
    }
}

fn raise(telemetry: &Telemetry, setting: String, why: String) -> Raised {
    let remedy = "Repair the file. Until then the gateway uses its last valid content, or refuses what needs it.";
    telemetry.problems().raise(Finding::new(Kind::CredentialUnusable, setting, why, remedy))
}

fn examine(config: &Config, previous: &Expiries) -> Examined {
    let mut examined = Examined::default();
    for PreflightResult { ok, path, text, .. } in credential_files(config) {
        if !ok {
            examined.unusable.insert(path, text);
        }
    }
    examined.visit(&serde_json::to_value(config).unwrap_or_default(), "", previous);
    examined
}

impl Examined {
    fn visit(&mut self, value: &Value, section: &str, previous: &Expiries) {
        let Value::Object(settings) = value else { return };
        if let Some(Value::String(cert_file)) = settings.get("cert_file") {
            let key = (section.to_owned(), cert_file.clone());
            let usable = self.usable_expiry(section, Path::new(cert_file), settings);
            if let Some(end) = usable.or_else(|| previous.get(&key).copied()) {
                self.expiries.insert(key, end);
            }
        }
        for (key, value) in settings {
            self.visit(value, &if section.is_empty() { key.clone() } else { format!("{section}.{key}") }, previous);
        }
    }

    /// Returns the expiry time of a section's certificate, unless one of the section's files cannot be used.
    fn usable_expiry(&mut self, section: &str, cert_file: &Path, settings: &Map<String, Value>) -> Option<i64> {
        let prefix = format!("{section}.");
        if self.unusable.keys().any(|setting| setting.starts_with(&prefix)) {
            return None;
        }
        if let Some(Value::String(key_file)) = settings.get("key_file")
            && let Err(error) = check_pair(cert_file, Path::new(key_file))
        {
            self.unusable.insert(format!("{prefix}key_file"), error.to_string());
            return None;
        }
        expiry(tls::certificates(cert_file).ok()?.first()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use config::{Http, ServerTls};

    /// Returns a certificate as PEM and as DER, and its key.
    fn certificate(year: i32) -> (String, Vec<u8>, String) {
        let key = rcgen::KeyPair::generate().expect("a key");
        let mut params = rcgen::CertificateParams::new(["gateway".to_owned()]).expect("a name");
        params.not_after = rcgen::date_time_ymd(year, 2, 3);
        let cert = params.self_signed(&key).expect("a certificate");
        (cert.pem(), cert.der().to_vec(), key.serialize_pem())
    }

    #[test]
    fn expiry_parses_both_time_formats_and_rejects_truncated_certificates() {
        for (year, end) in [(2031, 1_927_843_200), (2081, 3_505_766_400)] {
            let (_, der, _) = certificate(year);
            assert_eq!(expiry(&der), Some(end), "{year}");
            for cut in 0..der.len() {
                assert_eq!(expiry(&der[..cut]), None, "truncated to {cut} bytes");
                let mut altered = der.clone();
                altered[cut] ^= 0xff;
                let _ = expiry(&altered);
            }
        }
    }

    #[test]
    fn the_expiry_follows_only_a_renewal_that_can_be_used() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let [cert_file, key_file] = ["cert.pem", "key.pem"].map(|name| dir.path().join(name));
        let tls = ServerTls { cert_file: cert_file.clone(), key_file: key_file.clone(), client_ca_file: None };
        let client = serde_json::json!({ "cert_file": cert_file, "key_file": key_file });
        let send = serde_json::json!({ "loki": { "main": { "url": "https://127.0.0.1:1", "tls": client } } });
        let send = serde_json::from_value(send).expect("a destination");
        let config = Config { http: Http { tls: Some(tls), ..Http::default() }, send, ..Config::default() };
        let mut previous = Expiries::new();
        let mut write_and_examine = |file: &Path, pem: &str| {
            std::fs::write(file, pem).expect("a file");
            let examined = examine(&config, &previous);
            previous = examined.expiries;
            (previous.values().copied().collect::<Vec<_>>(), examined.unusable.into_keys().collect::<Vec<_>>())
        };
        let keys = vec!["http.tls.key_file".to_owned(), "send.loki.main.tls.key_file".to_owned()];

        let (old, renewed) = (certificate(2031), certificate(2081));
        assert_eq!(write_and_examine(&cert_file, &old.0), (vec![], keys.clone()));
        assert_eq!(write_and_examine(&key_file, &old.2), (vec![1_927_843_200; 2], vec![]));
        assert_eq!(write_and_examine(&cert_file, &renewed.0), (vec![1_927_843_200; 2], keys));
        assert_eq!(write_and_examine(&key_file, &renewed.2), (vec![3_505_766_400; 2], vec![]));
    }
}
