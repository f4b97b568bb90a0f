//! The online part of `gateway check`: storage, credential files, the probe socket, and an empty request to each
//! backend.
//!
//! The backends are checked concurrently. For an `edge` destination, only the host name is resolved.

use crate::commands::client::Client;
use config::check::host_and_port;
use config::secret::read_file;
use config::server::{Auth, ServerTls};
use config::{ClientTls, Common, Config, CredentialSecret, DestinationRef, DestinationTls, KafkaSource, SecretSource};
use futures_util::future::{join, join_all};
use net::certificate::{Pem, TlsError};
use peers::fleet::key::FleetKey;
use peers::join::{Authority, Identity, Token};
use receive::journal;
use serde::{Deserialize, Serialize};
use std::fmt::Display;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;
use std::time::Duration;

/// How long one backend may take to respond, including the DNS lookup and the token request. It exceeds the client's
/// connect timeout, so that an unresponsive host causes the same error here as at run time.
pub const CONNECT_MAX: Duration = Duration::from_secs(6);

/// The kind of check, which determines the exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum CheckKind {
    Storage,
    File,
    Backend,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PreflightResult {
    pub subject: CheckKind,
    /// The configuration path.
    pub path: String,
    pub ok: bool,
    /// The finding, with a remedy if the check failed.
    pub text: String,
}

/// Runs all checks. Takes as long as the slowest backend, at most [`CONNECT_MAX`].
pub fn preflight(config: &Config) -> Vec<PreflightResult> {
    let unsupported = unsupported(config);
    if !unsupported.is_empty() {
        return unsupported;
    }

    let mut results = vec![storage(&config.storage.path)];
    results.extend(credential_files(config));
    joining(config, &mut results);
    local_sources(config, &mut results);
    results.extend(backends(config));
    results
}

/// Returns the sources and destinations that this build cannot run. It needs no file and no network.
pub fn unsupported(config: &Config) -> Vec<PreflightResult> {
    if kafka::IS_BUILT_IN {
        return Vec::new();
    }
    let destinations = config.send.all().filter(|(_, to)| to.kind().facts().needs_kafka);
    let destinations = destinations.map(|(name, to)| format!("send.{}.{name}", to.kind()));
    let paths = config.receive.kafka.keys().map(|name| KafkaSource::section(name)).chain(destinations);
    let text = kafka::Error::NotBuiltIn.to_string();
    paths.map(|path| PreflightResult { subject: CheckKind::File, path, ok: false, text: text.clone() }).collect()
}

fn storage(path: &Path) -> PreflightResult {
    let check = |ok, text| PreflightResult { subject: CheckKind::Storage, path: "storage.path".to_owned(), ok, text };
    let shown = path.display();
    let nearest = path.ancestors().map(|part| if part.as_os_str().is_empty() { Path::new(".") } else { part });
    let Some(existing) = nearest.into_iter().find(|part| part.exists()) else {
        return check(false, format!("{shown}: no part of this path exists; choose another directory"));
    };
    if !existing.is_dir() {
        return check(false, format!("{} is not a directory; choose another path", existing.display()));
    }
    let probe = existing.join(format!(".bulkhead-check-{}", std::process::id()));
    match std::fs::write(&probe, b"").and_then(|()| std::fs::remove_file(&probe)) {
        Ok(()) if existing == path => check(true, format!("{shown} is writable")),
        Ok(()) => check(true, format!("{shown} does not exist yet and can be created")),
        Err(error) => check(
            false,
            format!("cannot write to {}: {error}; change its owner or choose another directory", existing.display()),
        ),
    }
}

/// Checks the certificates, keys and credentials of the sources and the destinations. It changes nothing.
pub fn credential_files(config: &Config) -> Vec<PreflightResult> {
    let mut results = Vec::new();
    own_files(config, &mut results);
    for (name, source) in &config.receive.kafka {
        connection_files(&KafkaSource::section(name), &source.common(), &source.secrets(), &mut results);
    }
    for (name, to) in config.send.all() {
        connection_files(&format!("send.{}.{name}", to.kind()), to.common(), &to.secrets(), &mut results);
    }
    results
}

fn own_files(config: &Config, results: &mut Vec<PreflightResult>) {
    for access in config.listener_accesses() {
        server_files(&access.section, access.tls, access.auth, results);
    }
    if let Some(file) = config.cluster.as_ref().and_then(|cluster| cluster.key_file.as_ref()) {
        secret("cluster.key_file", file, results);
    }
    if let Some(file) = &config.http.read_token_file {
        credential("http.read_token_file", file, results);
    }
    let of_node = config.fleet.as_ref().and_then(|fleet| fleet.key_file.as_ref());
    for (path, file) in [("http.fleet_key_file", config.http.fleet_key_file.as_ref()), ("fleet.key_file", of_node)] {
        results.extend(file.map(|file| contents(path, file, FleetKey::read(file, None).map(|_| "a key"))));
    }
}

fn connection_files(path: &str, common: &Common, secrets: &[CredentialSecret], results: &mut Vec<PreflightResult>) {
    if let Some(DestinationTls::On(tls)) = &common.tls {
        client_files(&format!("{path}.tls"), tls, results);
    }
    if let Some((key, tls)) = common.credential.token_server_tls() {
        client_files(&format!("{path}.{key}"), tls, results);
    }
    for secret in secrets {
        if let SecretSource::File(file) = &secret.source {
            credential(&format!("{path}.{}", secret.key), file, results);
        }
    }
    if let Some(file) = &common.route.proxy_password_file {
        secret(&format!("{path}.proxy_password_file"), file, results);
    }
    for (name, value) in &common.headers {
        if let SecretSource::File(file) = value {
            credential(&format!("{path}.headers.{name}.file"), file, results);
        }
    }
}

/// Checks the secret of a core, and that an edge without `tls` has joined or has a token.
fn joining(config: &Config, results: &mut Vec<PreflightResult>) {
    let mut add = |path: String, found: Result<&str, String>| {
        let (ok, text) = (found.is_ok(), found.map_or_else(|why| why, str::to_owned));
        results.push(PreflightResult { subject: CheckKind::File, path, ok, text });
    };

    let storage = &config.storage.path;
    if let Some(join) = config.receive.edge.iter().flat_map(|edge| &edge.join).find(|join| join.key_file.is_some()) {
        let opened = Authority::open(join, storage).map_err(|error| error.to_string());
        add("receive.edge.join.key_file".to_owned(), opened.map(|_| "the secret can be used"));
    }

    for (name, to) in config.send.gateways().filter(|(_, to)| to.tls.is_none()) {
        let found = match (Identity::new(storage, name, to.common.was.as_deref()).has_joined(), &to.join_token_file) {
            (Err(error), _) => Err(error.to_string()),
            (Ok(true), _) => Ok("this gateway has joined"),
            (Ok(false), Some(file)) => Token::read(file).map(|_| "this gateway will join with its token"),
            (Ok(false), None) => {
                Ok("this gateway has not joined yet, and keeps its records until `gateway join TOKEN`")
            }
        };
        add(format!("send.edge.{name}"), found);
    }
}

fn client_files(path: &str, tls: &ClientTls, results: &mut Vec<PreflightResult>) {
    for (key, file) in [("ca_file", &tls.ca_file), ("cert_file", &tls.cert_file)] {
        if let Some(file) = file {
            results.push(contents(&format!("{path}.{key}"), file, certificates(file)));
        }
    }
    if let Some(file) = &tls.key_file {
        let found = Pem::File(file.clone()).private_key().map(|_| "a private key");
        results.push(contents(&format!("{path}.key_file"), file, found));
    }
}

fn certificates(file: &Path) -> Result<String, TlsError> {
    let pem = Pem::File(file.to_owned());
    let count = pem.certificates()?.len();
    let remark =
        if pem.has_lists() { ", and a revocation list, which has an effect only in `client_ca_file`" } else { "" };
    Ok(format!("{count} certificate{}{remark}", if count == 1 { "" } else { "s" }))
}

fn server_files(section: &str, tls: Option<&ServerTls>, auth: &Auth, results: &mut Vec<PreflightResult>) {
    if let Some(tls) = tls {
        results.push(contents(&format!("{section}.tls.cert_file"), &tls.cert_file, certificates(&tls.cert_file)));
        let key = Pem::File(tls.key_file.clone()).private_key().and_then(|_| net::tls::identity(tls));
        results.push(contents(&format!("{section}.tls.key_file"), &tls.key_file, key.map(|_| "the certificate's key")));
        if let Some(file) = &tls.client_ca_file {
            results.push(contents(&format!("{section}.tls.client_ca_file"), file, net::tls::describe_client_cas(file)));
        }
    }
    match auth {
        Auth::Bearer(SecretSource::File(file)) => credential(&format!("{section}.auth.bearer_file"), file, results),
        Auth::TenantTokens(directory) => readable(&format!("{section}.auth.tenant_tokens"), directory, results),
        Auth::Basic(basic) => {
            if let SecretSource::File(file) = &basic.password {
                credential(&format!("{section}.auth.basic.password_file"), file, results);
            }
        }
        _ => {}
    }
}

fn readable(path: &str, file: &Path, results: &mut Vec<PreflightResult>) {
    let (ok, text) = match std::fs::File::open(file) {
        Ok(_) => (true, format!("{} is readable", file.display())),
        Err(error) => (false, format!("cannot read {}: {error}; check the path and its permissions", file.display())),
    };
    results.push(PreflightResult { subject: CheckKind::File, path: path.to_owned(), ok, text });
}

/// Checks a credential that is sent in a header, and so must be one line.
fn credential(path: &str, file: &Path, results: &mut Vec<PreflightResult>) {
    results.push(contents(path, file, SecretSource::File(file.to_owned()).read().map(|_| "a credential")));
}

fn secret(path: &str, file: &Path, results: &mut Vec<PreflightResult>) {
    results.push(contents(path, file, read_file(file).map(|_| "a credential")));
}

/// Reports what a file contains, or why it cannot be used.
fn contents(path: &str, file: &Path, found: Result<impl Display, impl Display>) -> PreflightResult {
    let (ok, text) = match found {
        Ok(what) => (true, format!("{} contains {what}", file.display())),
        Err(error) => (false, error.to_string()),
    };
    PreflightResult { subject: CheckKind::File, path: path.to_owned(), ok, text }
}

/// Does not connect to the probe socket, because the probe serves only one client, which is the running gateway.
fn local_sources(config: &Config, results: &mut Vec<PreflightResult>) {
    let mut report = |path: &str, ok, text| {
        results.push(PreflightResult { subject: CheckKind::Backend, path: path.to_owned(), ok, text });
    };
    if let Some(probe) = &config.probe {
        let shown = probe.socket.display();
        let (ok, text) = match std::fs::metadata(&probe.socket) {
            Ok(found) if found.file_type().is_socket() => probe_connection(config, &shown.to_string()),
            Ok(_) => (false, format!("{shown} is not a socket; set the path that the probe was started with")),
            Err(error) => (false, format!("no probe at {shown}: {error}; start the probe, or remove `probe`")),
        };
        report("probe.socket", ok, text);
    }
    let journals: Vec<_> = config.logs.iter().flat_map(config::Logs::journal_sources).collect();
    let Some(path) = journals.first().map(config::JournalSource::path) else { return };
    let search_path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&search_path).map(|dir| dir.join("journalctl")).find(|path| path.is_file());
    match found {
        Some(program) => report(&path, true, format!("found {}", program.display())),
        None => {
            let text = format!("journalctl is not in PATH; install systemd's tools, or remove `{path}`");
            report(&path, false, text);
        }
    }
    for source in journals {
        let Some(dir) = &source.settings.directory else { continue };
        let (ok, text) = match journal::access::check(source.settings) {
            Ok(()) => (true, format!("{} is readable", dir.display())),
            Err(error) => (false, format!("{error}. {}", error.remedy())),
        };
        report(&format!("{}.directory", source.path()), ok, text);
    }
}

/// The fields of `/api/v1/probe` that tell whether the probe is connected.
#[derive(Deserialize)]
struct ProbeConnection {
    connected: bool,
    socket: String,
    last_error: Option<api::LastError>,
    files: Option<ipc::FileReport>,
}

/// Asks the running gateway about the probe at `socket`. A probe that was killed leaves its socket behind.
fn probe_connection(config: &Config, socket: &str) -> (bool, String) {
    let ask = || Client::new(config).and_then(|client| client.get::<ProbeConnection>("probe", CONNECT_MAX)).ok();
    // The caller may be inside a Tokio runtime, and runtimes cannot be nested.
    let answer = std::thread::scope(|scope| scope.spawn(ask).join()).ok().flatten();
    match answer.filter(|probe| probe.socket == socket) {
        None => (true, format!("{socket} is a socket; no gateway runs that could say whether it is connected")),
        Some(ProbeConnection { connected: true, files, .. }) => {
            (true, format!("the probe at {socket} is connected{}", unread_files(config, files.unwrap_or_default())))
        }
        Some(ProbeConnection { last_error, .. }) => {
            let why = last_error.map_or("it has not responded".to_owned(), |error| error.text);
            (false, format!("the probe is not connected: {why}; start it, and check its `--peer-uid`"))
        }
    }
}

/// Describes what the probe does not read. That is no failure, because the probe may be restarted after the check.
fn unread_files(config: &Config, report: ipc::FileReport) -> String {
    let mut text = String::new();
    for name in config.logs.iter().flat_map(|logs| logs.files.keys()) {
        if !report.sets.is_empty() && report.sets.iter().all(|set| set.name != *name) {
            text += &format!("; it has no path for `logs.files.{name}`");
        }
    }
    if !report.skipped.is_empty() {
        text += "; it skips some paths, which `gateway problems` lists";
    }
    text
}

fn backends(config: &Config) -> Vec<PreflightResult> {
    let result = |path: String, found: Result<String, String>| PreflightResult {
        subject: CheckKind::Backend,
        path,
        ok: found.is_ok(),
        text: found.unwrap_or_else(|why| why),
    };
    let try_one = async |(name, to): (&String, DestinationRef<'_>)| {
        let trying = async {
            let (id, facts) = (format!("{}/{name}", to.kind()), to.facts());
            if let Some(gateway) = facts.gateway {
                resolve(&gateway.endpoint).await
            } else if let Some(settings) = facts.archive {
                archive::check(&id, settings).await.map_err(|e| e.to_string())
            } else {
                deliver::check::try_destination(&id, to).await.map_err(|e| e.to_string())
            }
        };
        result(format!("send.{}.{name}", to.kind()), in_time(&config::mask_url(&to.url()), trying).await)
    };
    let try_source = async |(name, source): (&String, &KafkaSource)| {
        let trying = async { receive::kafka::check(source).await.map_err(|e| e.to_string()) };
        result(KafkaSource::section(name), in_time(&source.access().address(), trying).await)
    };
    let try_all = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let all = join(join_all(config.send.all().map(try_one)), join_all(config.receive.kafka.iter().map(try_source)));
        let (destinations, sources) = runtime.block_on(all);
        std::io::Result::Ok([destinations, sources].concat())
    };
    // The caller may be inside a Tokio runtime, and runtimes cannot be nested.
    let results = std::thread::scope(|scope| scope.spawn(try_all).join());
    let results = results.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    let mut results = results
        .unwrap_or_else(|e| vec![result("send".to_owned(), Err(format!("failed to start the async runtime: {e}")))]);
    results.sort_by(|a, b| a.path.cmp(&b.path));
    results
}

async fn in_time(address: &str, trying: impl Future<Output = Result<String, String>>) -> Result<String, String> {
    let timed_out =
        |_| Err(format!("{address} did not respond within {CONNECT_MAX:?}; check the address and the network"));
    tokio::time::timeout(CONNECT_MAX, trying).await.unwrap_or_else(timed_out)
}

/// QUIC requires a client certificate, so only the name is resolved.
async fn resolve(endpoint: &str) -> Result<String, String> {
    let (host, port) = host_and_port(endpoint).ok_or_else(|| format!("{endpoint} is not HOST:PORT"))?;
    let addresses = net::dns::DnsResolver::system().addresses(&host, None).await.map_err(|e| e.to_string())?;
    let addresses: Vec<_> = addresses.into_iter().map(|ip| std::net::SocketAddr::new(ip, port).to_string()).collect();
    Ok(format!("{} (resolved only; the QUIC connection is not tested)", addresses.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use config::{FakeEnvironment, Layer, Override, Request, load};

    fn config(sets: &[String]) -> Option<Config> {
        let one = |text: &String| Override {
            layer: Layer::Flag,
            name: "--set".to_owned(),
            value: config::OverrideValue::Set(text.clone()),
        };
        let request = Request { overrides: sets.iter().map(one).collect(), ..Request::default() };
        load(&request, &FakeEnvironment::default()).ok().map(|loaded| loaded.config)
    }

    #[test]
    fn a_closed_port_a_missing_file_and_a_missing_directory_are_reported() -> std::io::Result<()> {
        let dir = tempfile::tempdir()?;
        let closed = std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
        let config = config(&[
            format!("storage.path={}", dir.path().join("a/b").display()),
            format!("send.loki.closed.url=http://127.0.0.1:{closed}/loki/api/v1/push"),
            format!("send.loki.closed.bearer_file={}", dir.path().join("none").display()),
        ]);
        let results = config.as_ref().map(preflight).unwrap_or_default();
        let ok = |path: &str| results.iter().find(|result| result.path == path).map(|result| result.ok);
        assert_eq!(ok("send.loki.closed"), Some(false));
        assert_eq!(ok("send.loki.closed.bearer_file"), Some(false));
        assert_eq!(ok("storage.path"), Some(true));
        assert!(!dir.path().join("a").exists(), "the check must not create the directory");
        Ok(())
    }

    #[test]
    fn the_probe_socket_is_checked_without_connecting() -> std::io::Result<()> {
        let dir = tempfile::tempdir()?;
        let socket = dir.path().join("probe.sock");
        let check_socket = |more: &str| {
            let sets = [format!("probe.socket={}", socket.display()), format!("storage.path={more}")];
            let results = config(&sets).as_ref().map(preflight).unwrap_or_default();
            results.into_iter().find(|result| result.path == "probe.socket").map(|result| (result.ok, result.text))
        };
        let storage = dir.path().display().to_string();
        assert!(check_socket(&storage).is_some_and(|(ok, text)| !ok && text.contains("start the probe")));
        std::fs::write(&socket, "")?;
        assert!(check_socket(&storage).is_some_and(|(ok, text)| !ok && text.contains("is not a socket")));
        std::fs::remove_file(&socket)?;
        let listener = std::os::unix::net::UnixListener::bind(&socket)?;
        listener.set_nonblocking(true)?;
        assert!(check_socket(&storage).is_some_and(|(ok, _)| ok));
        assert!(listener.accept().is_err(), "a connection was opened");
        Ok(())
    }

    #[test]
    fn a_storage_path_below_a_file_fails() -> std::io::Result<()> {
        let file = tempfile::NamedTempFile::new()?;
        assert!(!storage(&file.path().join("x")).ok);
        Ok(())
    }
}
