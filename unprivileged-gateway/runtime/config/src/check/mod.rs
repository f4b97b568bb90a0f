//! Validation rules that involve several values of a configuration.
//!
//! Each rule is a function that reports the offending path and the fix. Whether ports, directories and certificates are
//! usable is checked by `gateway check` and at startup. The rules of most sections are in a submodule of the same name,
//! so the modules of settings do not depend on any rule.

mod azure;
mod cluster;
mod conditions;
mod derived_stages;
mod edge;
mod hidden_routes;
mod kafka_source;
mod kubernetes;
mod label_stages;
mod local_sources;
mod loki_receiver;
mod node_logs;
mod parse;
mod pod_metadata;
mod process;
mod profiles;
mod retention;
mod routing;
mod scrape;
mod send;
mod source_labels;
mod span_metrics;
mod syslog;
mod tail_sampling;
mod translation;

pub use conditions::{Reading, readings};
pub use scrape::{INTERVAL_MAX as SCRAPE_INTERVAL_MAX, INTERVAL_MIN as SCRAPE_INTERVAL_MIN};

use crate::checker::Checker;
use crate::finding::Finding;
use crate::source::Sources;
use crate::yaml_tree::join;
use crate::yaml_tree::{Node, Value};
use crate::{Access, Auth, Config, Listener, REQUEST_BYTES_DEFAULT, Receiver};
use http::{HeaderName, Uri};
use model::quantity::print_size;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

/// The minimum `storage.max`. Below it, the eighth that each signal is guaranteed holds fewer than two segments.
pub const STORAGE_BYTES_MIN: u64 = 16 << 20;
const STATE_BYTES_MIN: u64 = 16 << 20;
/// The minimum `memory.budget`.
pub(super) const BUDGET_BYTES_MIN: u64 = 1 << 20;
/// The minimum `max_request` of a receiver.
pub(super) const REQUEST_BYTES_MIN: u64 = 1 << 10;
/// The minimum `local_view.max`.
pub(super) const VIEW_BYTES_MIN: u64 = 1 << 20;
/// The range of `node.max_delay`. A crash loses the scrapes of that time.
const MAX_DELAY_MIN: Duration = Duration::from_millis(100);
const MAX_DELAY_MAX: Duration = Duration::from_secs(60);
/// The maximum `storage.commit_window`, which delays the response to every sender.
pub(super) const COMMIT_WINDOW_MAX: Duration = Duration::from_secs(1);
/// The minimum `max_connection_age` of a receiver. Reconnecting must stay cheaper than sending.
pub(super) const CONNECTION_AGE_MIN: Duration = Duration::from_secs(1);
/// The range of `local_view.window`.
pub(super) const VIEW_WINDOW_MIN: Duration = Duration::from_secs(1);
pub(super) const VIEW_WINDOW_MAX: Duration = Duration::from_secs(24 * 3600);

/// The configuration with its dependent defaults filled in, and its findings.
pub(super) struct Checked {
    pub(super) config: Config,
    pub(super) findings: Vec<Finding>,
}

/// Checks the whole configuration. Tainted paths are skipped, because they already have a finding.
pub(super) fn check(mut config: Config, tree: &Node, tainted: &BTreeSet<String>, sources: &Sources) -> Checked {
    let mut checker = Checker::new(tree, tainted, sources);
    fit_max_request(&mut config, &mut checker);
    routing::default_tenant_header(&mut config);
    retention::add_defaults(&mut config);
    storage(&config, &mut checker);
    memory(&config, &mut checker);
    access(&config, &mut checker);
    http_hosts(&config, &mut checker);
    read_token(&config, &mut checker);
    receive(&config, &mut checker);
    loki_receiver::check(&config, &mut checker);
    syslog::check(&config, &mut checker);
    kafka_source::check(&config, &mut checker);
    edge::receive(&config, &mut checker);
    ports(&config, &mut checker);
    view(&config, &mut checker);
    local_sources::check(&config, &mut checker);
    kubernetes::check(&config, &mut checker);
    pod_metadata::check(&config, &mut checker);
    translation::check(&config, &mut checker);
    cluster::check(&config, &mut checker);
    process::check(&config, &mut checker);
    span_metrics::check(&config, &mut checker);
    send::send(&config.send, &mut checker);
    routing::check(&config, &mut checker);
    tail_sampling::check(&config, &mut checker);
    send::at_most(&config, &mut checker);
    if let Some(fleet) = &config.fleet {
        crate::checker::connection::url(&mut checker, "fleet.url", &fleet.url);
        if fleet.key_file.is_some() && fleet.bearer_file.is_some() {
            let message = "`fleet` has both `key_file` and `bearer_file`".to_owned();
            checker.error("fleet.bearer_file", message, "remove `bearer_file`, because the key replaces the token");
        }
        if let Some(tls) = &fleet.tls {
            crate::checker::connection::check_tls(&mut checker, "fleet.tls", tls);
        }
    }
    forwarding_loops(&config, &mut checker);
    has_input_and_output(&config, &mut checker);
    secrets_in_nix_store(tree, "", &mut checker);
    config.fit_state_memory();
    Checked { config, findings: checker.into_findings() }
}

/// Lowers the default `max_request` to half of a small budget; an explicit value is never changed.
fn fit_max_request(config: &mut Config, checker: &mut Checker<'_>) {
    let half = config.memory.budget / 2;
    for (section, max_request) in config.receive.request_limits() {
        let key = format!("{section}.max_request");
        if !checker.is_written(&key) && *max_request > half {
            *max_request = half;
            let message = format!(
                "requests larger than {} will be refused, because half of `memory.budget` is less than the default \
                 limit of {}",
                print_size(half),
                print_size(REQUEST_BYTES_DEFAULT)
            );
            let help = format!("raise the memory limit or `memory.budget`, or set `{key}`");
            checker.warning("memory.budget", message, help);
        }
    }
}

fn storage(config: &Config, checker: &mut Checker<'_>) {
    let crate::Storage { max, shards, .. } = config.storage;
    checker.at_least("storage.max", max, STORAGE_BYTES_MIN);
    if !(1..=crate::SHARDS_MAX).contains(&shards) {
        let message = format!("`storage.shards` is {shards}; it must be between 1 and {}", crate::SHARDS_MAX);
        checker.error("storage.shards", message, "use at most as many shards as there are CPU cores");
    } else if shards > 1 && max / u64::from(shards) < STORAGE_BYTES_MIN {
        let each = print_size(STORAGE_BYTES_MIN);
        let max = print_size(max);
        let message = format!("{shards} shards need {each} each, but `storage.max` is {max}");
        checker.error("storage.shards", message, "raise `storage.max`, or use fewer shards");
    }
    checker.within("storage.commit_window", config.storage.commit_window, Duration::ZERO, COMMIT_WINDOW_MAX);
    checker.within("node.max_delay", config.node.max_delay, MAX_DELAY_MIN, MAX_DELAY_MAX);
    if let Some(wait) = config.node.wait_for_clock {
        checker.within("node.wait_for_clock", wait, Duration::from_secs(10), Duration::from_secs(86_400));
    }
}

fn memory(config: &Config, checker: &mut Checker<'_>) {
    checker.at_least("memory.budget", config.memory.budget, BUDGET_BYTES_MIN);
    if let Some(state) = config.memory.state {
        checker.at_least("memory.state", state, STATE_BYTES_MIN);
    }
    let half = config.memory.budget / 2;
    if config.memory.budget < BUDGET_BYTES_MIN || checker.is_tainted("memory.budget") {
        return;
    }
    for Receiver { access, max_request, .. } in config.receivers().into_iter().filter(|it| it.max_request > half) {
        let key = format!("{}.max_request", access.section);
        let message = format!(
            "`{key}` is {}, more than half of `memory.budget` ({})",
            print_size(max_request),
            print_size(config.memory.budget)
        );
        let help = format!(
            "set it to {} or less, or raise the budget to at least {}",
            print_size(half),
            print_size(max_request.saturating_mul(2))
        );
        checker.error(&key, message, help);
    }
}

fn read_token(config: &Config, checker: &mut Checker<'_>) {
    if config.http.read_token_file.is_some() && config.http.auth == crate::Auth::Open {
        let message = "`http.read_token_file` has no effect, because `auth: none` allows everyone everything";
        checker.warning("http.read_token_file", message.to_owned(), "set `http.auth`, or remove the key");
    }
}

fn http_hosts(config: &Config, checker: &mut Checker<'_>) {
    for (at, host) in config.http.hosts.iter().enumerate() {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.:[]".contains(c);
        if host.is_empty() || !host.chars().all(is_allowed) {
            let path = format!("http.hosts.{at}");
            checker.error(&path, format!("`{path}` is not a valid host name"), "remove the scheme and the path");
        }
    }
}

fn receive(config: &Config, checker: &mut Checker<'_>) {
    if config.receive.otlp.as_ref().is_some_and(|otlp| otlp.grpc.is_none() && otlp.http.is_none()) {
        let message = "both listeners of `receive.otlp` are off".to_owned();
        checker.error("receive.otlp", message, "set an address for `grpc` or `http`, or remove `receive.otlp`");
    }
    for Receiver { access, max_request, max_connection_age, shutdown_delay, tenant_header, .. } in config.receivers() {
        let key = |name| join(&access.section, name);
        if tenant_header.is_some_and(|name| HeaderName::from_bytes(name.as_bytes()).is_err()) {
            let at = key("tenant_header");
            checker.error(&at, format!("`{at}` is not the name of a header"), "the usual name is X-Scope-OrgID");
        }
        checker.at_least(&key("max_request"), max_request, REQUEST_BYTES_MIN);
        if max_connection_age < CONNECTION_AGE_MIN {
            let day = Duration::from_secs(86_400);
            checker.within(&key("max_connection_age"), max_connection_age, CONNECTION_AGE_MIN, day);
        }
        checker.within(&key("shutdown_delay"), shutdown_delay, Duration::ZERO, Duration::from_secs(60));
    }
}

fn access(config: &Config, checker: &mut Checker<'_>) {
    // The listeners on UDP are checked with their sections.
    for listener in config.listeners().iter().filter(|listener| listener.is_tcp) {
        listener_auth(checker, listener);
    }
    for Access { section, auth, .. } in config.listener_accesses() {
        credentials(checker, &join(&section, "auth"), auth);
    }
}

/// A listener that is not on loopback must have an explicit `auth`, except for the web UI, which has its own token.
fn listener_auth(checker: &mut Checker<'_>, listener: &Listener<'_>) {
    let Some(Access { section, auth, tls, allow_cleartext, has_headers }) = listener.access.clone() else { return };
    let path = &*listener.key;
    let address = listener.address;
    let off_loopback = listener.is_reachable();
    let has_credentials = match auth {
        Auth::Unset => section == "http",
        Auth::Bearer(_) | Auth::Basic(_) | Auth::TenantTokens(_) => true,
        Auth::Open | Auth::Mtls => false,
    };
    match auth {
        Auth::Unset if off_loopback && !has_credentials && !checker.is_tainted(&format!("{section}.auth")) => {
            let message =
                format!("`{path}` is {address}, which is reachable from other hosts, but `{section}` has no `auth`");
            let safe = if has_headers { "{ bearer_file: PATH }" } else { "mtls" };
            let help = format!(
                "add `auth: {safe}` below `{section}`, or `auth: none` if every client that reaches this port may use \
                 it"
            );
            checker.error(path, message, help);
        }
        _ if has_credentials && off_loopback && tls.is_none() && !allow_cleartext => {
            let message = format!("credentials for `{path}` are sent over the network unencrypted");
            checker.warning(
                path,
                message,
                format!(
                    "add `tls: {{ cert_file: PATH, key_file: PATH }}` below `{section}`, or set `allow_cleartext: true`"
                ),
            );
        }
        Auth::Mtls if tls.is_none_or(|tls| tls.client_ca_file.is_none()) => {
            let message = format!("`{section}.auth` is mtls, but `{section}.tls` has no `client_ca_file`");
            let help = "add `client_ca_file: PATH` with the CA that signs the client certificates";
            checker.error(&format!("{section}.auth"), message, help);
        }
        _ => {}
    }
}

fn credentials(checker: &mut Checker<'_>, path: &str, auth: &Auth) {
    match auth {
        Auth::Bearer(_) => checker.inline_secret(&format!("{path}.bearer"), "bearer_file"),
        Auth::Basic(_) => checker.inline_secret(&format!("{path}.basic.password"), "password_file"),
        Auth::TenantTokens(_) if path == "http.auth" => {
            let message =
                "`http.auth` cannot have `tenant_tokens`, because the web UI shows the records of all tenants";
            checker.error(&format!("{path}.tenant_tokens"), message.to_owned(), "use `bearer_file` or `basic`");
        }
        Auth::TenantTokens(_) if path.starts_with("send.") => {
            let message = format!("`{path}` cannot have `tenant_tokens`, because it shows the series of all tenants");
            checker.error(&format!("{path}.tenant_tokens"), message, "use one destination with a `where` for each");
        }
        Auth::Unset | Auth::Open | Auth::Mtls | Auth::TenantTokens(_) => {}
    }
}

/// Two listeners cannot share a port. An unspecified address occupies its port on every address.
fn ports(config: &Config, checker: &mut Checker<'_>) {
    let listeners = config.listeners();
    for (at, listener) in listeners.iter().enumerate() {
        let Listener { key, address, .. } = listener;
        let clash = |other: &&Listener<'_>| {
            let a = address.ip();
            let b = other.address.ip();
            let is_same_transport = listener.is_tcp && other.is_tcp || listener.is_udp && other.is_udp;
            is_same_transport
                && address.port() == other.address.port()
                && (a == b || a.is_unspecified() || b.is_unspecified())
        };
        if let Some(other) = listeners[..at].iter().filter(|_| address.port() != 0).find(clash) {
            let message = format!("`{key}` and `{}` are both on port {}", other.key, address.port());
            checker.error(key, message, "use a different port for each listener");
        }
    }
}

/// A destination that is one of this gateway's own listeners would loop every record forever.
fn forwarding_loops(config: &Config, checker: &mut Checker<'_>) {
    let listeners = config.receivers().into_iter().flat_map(|receiver| receiver.addresses);
    let listeners: Vec<SocketAddr> = listeners.map(|(_, address)| address).filter(|it| it.port() != 0).collect();
    for (name, to) in config.send.all() {
        let Some((key, url)) = to.facts().address_that_may_loop else { continue };
        let path = format!("send.{}.{name}", to.kind());
        let Some((host, port)) = host_and_port(url) else { continue };
        let address: Option<IpAddr> =
            if host == "localhost" { Some(Ipv4Addr::LOCALHOST.into()) } else { host.parse().ok() };
        let is_own_listener = |listener: &&SocketAddr| {
            let same =
                address.is_some_and(|ip| ip == listener.ip() || (listener.ip().is_unspecified() && ip.is_loopback()));
            listener.port() == port && same
        };
        if let Some(listener) = listeners.iter().find(is_own_listener) {
            let message = format!("`{path}` sends to {listener}, which is this gateway's own listener");
            let help = "records would loop forever; use the backend's address, or move the listener to another port";
            checker.warning(&join(&path, key), message, help);
        }
    }
}

fn view(config: &Config, checker: &mut Checker<'_>) {
    let Some(view) = &config.local_view else { return };
    checker.at_least("local_view.max", view.max, VIEW_BYTES_MIN);
    checker.within("local_view.window", view.window, VIEW_WINDOW_MIN, VIEW_WINDOW_MAX);
}

/// Keys that name a file with a secret.
const SECRET_FILES: [&str; 8] = [
    "bearer_file",
    "connection_string_file",
    "join_token_file",
    "tenant_tokens",
    "password_file",
    "client_secret_file",
    "key_file",
    "file",
];

/// Nix copies a file that a configuration refers to into its store, where every user of the machine can read it.
fn secrets_in_nix_store(node: &Node, path: &str, checker: &mut Checker<'_>) {
    if let Value::List(items) = &node.value {
        for (number, item) in items.iter().enumerate() {
            secrets_in_nix_store(item, &join(path, &number.to_string()), checker);
        }
    }
    let Value::Map(entries) = &node.value else { return };
    for entry in entries {
        let at = join(path, &entry.key);
        match &entry.node.value {
            Value::Scalar(file)
                if SECRET_FILES.contains(&entry.key.as_str()) && file.text.starts_with("/nix/store/") =>
            {
                let message =
                    format!("the secret in `{at}` is in the Nix store, which every user on this machine can read");
                let help = "store it elsewhere, pass it with systemd's LoadCredential=NAME:PATH, and use \
                    ${CREDENTIALS_DIRECTORY}/NAME";
                checker.error(&at, message, help);
            }
            _ => secrets_in_nix_store(&entry.node, &at, checker),
        }
    }
}

/// A gateway without input or without output runs, but is certainly a mistake.
fn has_input_and_output(config: &Config, checker: &mut Checker<'_>) {
    let sends = config.send.all().next().is_some();
    let collects = !local_sources::sources(config).is_empty();
    let has_invalid_source = ["receive", "logs", "scrape", "profiles"].iter().any(|path| checker.is_tainted(path));
    let keeps = sends || config.local_view.is_some();
    let listens = config.listeners().iter().any(|listener| listener.key.starts_with("receive."));
    let receives = listens || !config.receivers().is_empty() || !config.receive.kafka.is_empty();
    if !receives && !collects && !has_invalid_source {
        let message = "no data source is configured".to_owned();
        checker.warning(
            "receive",
            message,
            "add `receive: { otlp: {} }` to receive OTLP on the default loopback ports",
        );
    } else if receives && !keeps && !checker.is_tainted("send") {
        let message = "no destination is configured below `send`, and there is no `local_view`".to_owned();
        checker.warning(
            "receive",
            message,
            "add a destination, or `local_view: {}`; until then every request is refused",
        );
    }
}

/// Returns the host and port of a URL or of `host:port`. The port defaults to that of the scheme.
pub fn host_and_port(address: &str) -> Option<(String, u16)> {
    let whole = if address.contains("://") { address.to_owned() } else { format!("http://{address}") };
    let uri: Uri = whole.parse().ok()?;
    let default_port = if uri.scheme_str() == Some("https") { 443 } else { 80 };
    let host = uri.host()?.trim_matches(['[', ']']).to_owned();
    Some((host, uri.port_u16().unwrap_or(default_port)))
}
