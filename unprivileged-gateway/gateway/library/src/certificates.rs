//! Exports the expiry time of every `cert_file` in the configuration, and lists the certificates, keys and credentials
//! that `gateway check` would refuse. Only the first certificate of a chain is examined.

use crate::commands::preflight::{PreflightResult, credential_files};
use arc_swap::ArcSwap;
use config::Config;
use net::certificate::expiry;
use net::tls;
use serde_json::Value;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use telemetry::problems::{Finding, Kind, Raised};
use telemetry::{Expiries, Telemetry};
use tokio_util::sync::CancellationToken;

const POLL_INTERVAL: Duration = Duration::from_secs(30);

/// Reads the files until `stop` is cancelled.
pub async fn watch_expiry(config: Arc<ArcSwap<Config>>, telemetry: Telemetry, stop: CancellationToken) {
    let mut _problems: Vec<Raised> = Vec::new();
    loop {
        let current = config.load_full();
        // File access can block, for example on a network file system.
        let reading = tokio::task::spawn_blocking(move || (expiries(&current), credential_files(&current)));
        let (found, checked) = reading.await.unwrap_or_default();
        telemetry.certificates(found);
        _problems = checked.into_iter().filter(|file| !file.ok).map(|file| raise(&telemetry, file)).collect();
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
    }
}

fn raise(telemetry: &Telemetry, PreflightResult { path, text, .. }: PreflightResult) -> Raised {
    let remedy = "Repair the file. Until then the gateway uses its last valid content, or refuses what needs it.";
    telemetry.problems().raise(Finding::new(Kind::CredentialUnusable, path, text, remedy))
}

fn expiries(config: &Config) -> Expiries {
    let mut found = Expiries::new();
    collect(&serde_json::to_value(config).unwrap_or_default(), "", &mut found);
    found
}

/// Skips unreadable files, because the component that uses the file reports the error.
fn collect(value: &Value, path: &str, found: &mut Expiries) {
    let Value::Object(map) = value else { return };
    for (key, value) in map {
        match value {
            Value::String(file) if key == "cert_file" => {
                let chain = tls::certificates(Path::new(file)).unwrap_or_default();
                if let Some(end) = chain.first().and_then(|der| expiry(der)) {
                    found.insert((path.to_owned(), file.clone()), end);
                }
            }
            _ => collect(value, &if path.is_empty() { key.clone() } else { format!("{path}.{key}") }, found),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use config::{Http, ServerTls};

    fn certificate(year: i32) -> (String, Vec<u8>) {
        let key = rcgen::KeyPair::generate().expect("a key");
        let mut params = rcgen::CertificateParams::new(["gateway".to_owned()]).expect("a name");
        params.not_after = rcgen::date_time_ymd(year, 2, 3);
        let cert = params.self_signed(&key).expect("a certificate");
        (cert.pem(), cert.der().to_vec())
    }

    #[test]
    fn expiry_parses_both_time_formats_and_rejects_truncated_certificates() {
        for (year, end) in [(2031, 1_927_843_200), (2081, 3_505_766_400)] {
            let (_, der) = certificate(year);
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
    fn every_certificate_of_the_configuration_is_found() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let file = dir.path().join("cert.pem");
        std::fs::write(&file, certificate(2031).0).expect("a file");
        let missing = dir.path().join("missing.pem");
        let tls =
            |cert: &Path| ServerTls { cert_file: cert.to_owned(), key_file: cert.to_owned(), client_ca_file: None };
        let mut config = Config { http: Http { tls: Some(tls(&file)), ..Http::default() }, ..Config::default() };
        let row = (("http.tls".to_owned(), file.display().to_string()), 1_927_843_200);
        assert_eq!(expiries(&config).into_iter().collect::<Vec<_>>(), [row]);
        config.http.tls = Some(tls(&missing));
        assert_eq!(expiries(&config), Expiries::new());
    }
}
