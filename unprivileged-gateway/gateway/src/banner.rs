//! The addresses and warnings that the gateway prints when it has started.

use config::{Auth, Config, Loaded};
use model::signal::Signal;
use receive::otlp::LocalAddrs;
use std::net::SocketAddr;
use store::Store;

/// Prints the summary for users on stdout; programs read `/api/v1/status`.
pub(crate) fn banner(loaded: &Loaded, store: &Store, url: &str, otlp: LocalAddrs, hop: Option<SocketAddr>) {
    let config: &Config = &loaded.config;
    let what = match loaded.built_in() {
        true => "no configuration: everything stays on this machine",
        false => "running",
    };
    let shown = |a: Option<SocketAddr>| a.map_or("off".to_owned(), |a| a.to_string());
    println!("gateway {}  {what}", env!("CARGO_PKG_VERSION"));
    println!("  page        {url}");
    println!("  OTLP        grpc {}   http {}", shown(otlp.grpc), shown(otlp.http));
    if let Some(hop) = hop {
        println!("  edges       {hop} (QUIC, with certificates)");
    }
    println!("  log         {} (at most {})", config.storage.path.display(), human(config.storage.max));
    for clear in config.sent_in_the_clear() {
        println!("  in clear    {clear}");
    }
    for open in open_listeners(config) {
        println!("  no auth     {open}");
    }
    let unserved: Vec<&str> =
        [Signal::Logs, Signal::Traces].into_iter().filter(|s| store.log(*s).is_none()).map(Signal::name).collect();
    if !unserved.is_empty() {
        println!("  not served  {}: no destination takes it and local_view is off", unserved.join(", "));
    }
    if let (true, Some(endpoint)) = (loaded.built_in(), otlp.http) {
        println!("  try         OTEL_EXPORTER_OTLP_ENDPOINT=http://{endpoint} your-app");
        println!("              gateway demo --endpoint http://{endpoint}");
    }
    // A script that waits for this line must not wait for a full buffer.
    let _ = std::io::Write::flush(&mut std::io::stdout());
}

/// Listeners off loopback with `auth: none`; they are listed at every start.
fn open_listeners(config: &Config) -> Vec<String> {
    let mut listeners = Vec::new();
    let mut evaluate = |key: &str, address: Option<SocketAddr>, auth: &Auth| {
        if let Some(address) = address.filter(|a| *auth == Auth::Open && !a.ip().to_canonical().is_loopback()) {
            listeners.push(format!("{key} {address}: any client that reaches it is accepted (auth: none)"));
        }
    };
    evaluate("http.listen", Some(config.http.listen), &config.http.auth);
    if let Some(otlp) = &config.receive.otlp {
        evaluate("receive.otlp.grpc", otlp.grpc, &otlp.auth);
        evaluate("receive.otlp.http", otlp.http, &otlp.auth);
    }
    listeners
}

fn human(bytes: u64) -> String {
    match bytes {
        b if b >= 1 << 30 => format!("{:.1} GiB", b as f64 / f64::from(1 << 30)),
        b => format!("{} MiB", b >> 20),
    }
}
