//! The addresses and warnings that the gateway prints when it has started.

use bytesize::ByteSize;
use component::Endpoint;
use config::{Auth, Config, Loaded, Secret};
use model::signal::Signal;
use std::io::{self, IsTerminal, Write};
use store::Intake;
use telemetry::source::Source;

/// `make run` sets this variable, so that it shows the link even if its output is redirected.
const SHOW_TOKEN: &str = "BULKHEAD_SHOW_TOKEN";

/// Returns the address of the web UI, with the token or with the name of its file.
pub(crate) fn link(config: &Config, base: &str, token: &Secret) -> String {
    if !config.http.auth.is_unset() {
        return format!("{base}/");
    }
    if may_show_token() {
        return format!("{base}/#token={}", token.expose());
    }
    format!("{base}/ (the token is in {})", config.storage.path.join(admin::TOKEN_FILE).display())
}

/// The token must not appear in output that is collected as logs, because other users can search those. That includes
/// the terminal of a container, which its runtime writes to the log.
fn may_show_token() -> bool {
    let is_container = std::process::id() == 1 || std::env::var_os("KUBERNETES_SERVICE_HOST").is_some();
    let is_requested = std::env::var_os(SHOW_TOKEN).is_some_and(|value| value == "1");
    is_requested || (io::stdout().is_terminal() && !is_container)
}

/// Prints the startup summary on stdout. It is meant for people; programs should read `/api/v1/status`.
pub(crate) fn banner(loaded: &Loaded, intake: &Intake, url: &str, listeners: &[Endpoint]) -> io::Result<()> {
    let mut out = io::stdout().lock();
    let config: &Config = &loaded.config;
    let state =
        if loaded.built_in() { "running without a configuration; no data leaves this machine" } else { "running" };
    let listener_of = |source| listeners.iter().find(|endpoint| endpoint.source == source);
    let address_of = |source| listener_of(source).map_or("off".to_owned(), |local| local.address.to_string());

    writeln!(out, "gateway {}  {state}", env!("CARGO_PKG_VERSION"))?;
    writeln!(out, "  web UI      {url}")?;
    writeln!(out, "  OTLP        grpc {}   http {}", address_of(Source::OtlpGrpc), address_of(Source::OtlpHttp))?;
    // The other listeners get one line for each label.
    for group in listeners.chunk_by(|one, other| one.label == other.label) {
        let Endpoint { label, remark, .. } = &group[0];
        if *label != "OTLP" {
            let urls: Vec<&str> = group.iter().map(|endpoint| endpoint.url.as_str()).collect();
            writeln!(out, "  {label:<11} {}{remark}", urls.join(", "))?;
        }
    }
    writeln!(out, "  WAL         {} (at most {})", config.storage.path.display(), ByteSize(config.storage.max))?;

    for destination in config.sent_without_tls() {
        writeln!(out, "  no TLS      {destination}")?;
    }
    for open in open_listeners(config) {
        writeln!(out, "  no auth     {open}")?;
    }
    let unserved = unserved_signals(intake, listener_of(Source::RemoteWrite).is_some());
    if !unserved.is_empty() {
        writeln!(out, "  disabled    {}: no destination is configured and local_view is off", unserved.join(", "))?;
    }

    if loaded.built_in()
        && let Some(listener) = listener_of(Source::OtlpHttp)
    {
        let endpoint = listener.address;
        writeln!(out, "  try         OTEL_EXPORTER_OTLP_ENDPOINT=http://{endpoint} your-app")?;
        writeln!(out, "              gateway demo --endpoint http://{endpoint}")?;
    }
    // Scripts wait for the banner, so it must not stay in the buffer.
    out.flush()
}

/// Returns the names of the signals that senders may push, but which are neither stored nor turned into metrics.
fn unserved_signals(intake: &Intake, receives_remote_write: bool) -> Vec<&'static str> {
    let mut signals = vec![Signal::Logs, Signal::Traces];
    if receives_remote_write {
        signals.push(Signal::Metrics);
    }
    signals.retain(|&signal| intake.store().log(signal).is_none() && !intake.is_measured(signal));
    signals.into_iter().map(Signal::name).collect()
}

/// Describes the non-loopback listeners that have `auth: none`.
fn open_listeners(config: &Config) -> Vec<String> {
    let mut lines = Vec::new();
    for listener in config.listeners() {
        if listener.is_reachable() && listener.access.as_ref().is_some_and(|access| *access.auth == Auth::Open) {
            lines.push(format!("{} {}: accepts every client (auth: none)", listener.key, listener.address));
        }
    }
    lines
}
