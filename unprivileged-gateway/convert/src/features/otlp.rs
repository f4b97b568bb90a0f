//! Converts OTLP listeners and clients, which have the same keys in Alloy and the OpenTelemetry Collector.

use crate::conversion::{Conversion, SourceSection};
use crate::features::access;
use crate::features::listener::{FindAuth, address, put_default_auth, server_auth};
use crate::graph::{Destination, DestinationKind, Signal, SourceKind};
use crate::report::Cost;
use crate::value::Text;
use crate::yaml_output::{Map, Yaml};

const IRRELEVANT: [(&str, &str); 11] = [
    ("keepalive", "is handled automatically, and connections are closed after `max_connection_age`"),
    ("include_metadata", "is not needed"),
    ("read_buffer_size", "is not needed"),
    ("write_buffer_size", "is not needed"),
    ("max_concurrent_streams", "is not needed"),
    ("compression_algorithms", "is not configurable; identity, gzip and zstd are accepted"),
    ("transport", "is always TCP"),
    ("read_header_timeout", "is not needed"),
    ("idle_timeout", "is not needed"),
    ("write_timeout", "is not needed"),
    ("read_timeout", "is not needed"),
];

/// The default limit of a request over HTTP in the old programs, which is above the gateway's.
const HTTP_REQUEST_BYTES: u64 = 20 << 20;

/// Writes `receive.otlp`. `listeners` holds `grpc` and `http`, and `host` is their default host.
pub(crate) fn receiver(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    listeners: SourceSection<'_>,
    host: &str,
    find: FindAuth<'_>,
) {
    let mut security_settings = Vec::new();
    let mut out = Map::default();
    let mut request_bytes = 0;
    for (name, port) in [("grpc", 4317), ("http", 4318)] {
        // A key without a value opens the listener too.
        let Some(entry) = listeners.body.take(name) else { continue };
        let listen = match entry.body() {
            Some(_) => listeners.below(name).and_then(|listener| conversion.text(listener, "endpoint")),
            None => None,
        };
        if listen.is_none() && host != "0.0.0.0" {
            let what = format!("`{name}` listens on loopback only, as in Collectors from 0.104 on; older ones did not");
            conversion.costly(
                Cost::Missing,
                part,
                what,
                "set `0.0.0.0` as the host if senders are in other containers or machines",
            );
        }
        out.put(name, Yaml::Text(address(listen.unwrap_or_else(|| Text::from(format!("{host}:{port}"))))));
        let has_limit = entry.body().is_some_and(|listener| listener.peek("max_request_body_size").is_some());
        if name == "http" && !has_limit {
            request_bytes = request_bytes.max(HTTP_REQUEST_BYTES);
        }
        let mut security = Map::default();
        if let Some(tls) = listeners.below(name).and_then(|listener| listener.below("tls")) {
            access::put_server_tls(conversion, tls, &mut security);
        }
        if let Some(auth) = entry.body().and_then(|listener| listener.take("auth")) {
            auth.body().and_then(|body| body.take("authenticator"));
            security.put(
                "auth",
                server_auth(conversion, SourceSection { at: auth.at, ..part }, "receive.otlp", find(&auth.value)),
            );
        }
        security_settings.push(security);
        let Some(listener) = listeners.below(name) else { continue };
        if let Some(age) = listener.below("keepalive").and_then(|keepalive| keepalive.below("server_parameters")) {
            conversion.put_duration(age, "max_connection_age", &mut out, "max_connection_age");
        }
        if let Some(settings) = listener.below("cors") {
            cors(conversion, settings);
        }
        request_bytes = request_bytes.max(request_limit(conversion, listener));
        conversion.finish(listener, &IRRELEVANT);
    }
    if out.is_empty() {
        return conversion.lost(part, part.at, "it has no listener", "add `grpc` or `http` below `receive.otlp`");
    }
    if conversion.graph.sources.has(SourceKind::Otlp) {
        let fix = "point its senders at the ports of the first receiver";
        return conversion.lost(
            part,
            part.at,
            "there is only one `receive.otlp`, and an earlier component uses it",
            fix,
        );
    }
    if security_settings.first() != security_settings.last() {
        let what = "its two ports differ in `tls` or `auth`, but in the gateway both require the settings of either";
        conversion.lost(part, part.at, what, "configure the senders of both ports with the same settings");
    }
    for security in &mut security_settings {
        out.put_if_set("auth", security.remove("auth"));
        out.add(security);
    }
    if request_bytes > config::REQUEST_BYTES_DEFAULT {
        out.put("max_request", Yaml::word(model::quantity::print_size(request_bytes)));
    } else if request_bytes > 0 {
        conversion.changed(part, "requests of up to 16 MiB are accepted", "set `max_request` to keep the lower limit");
    }
    put_default_auth(&mut out);
    conversion.add_source(part, SourceKind::Otlp, out);
}

/// Returns the size in bytes above which a listener refused requests, or 0 if it has the default.
fn request_limit(conversion: &mut Conversion, listener: SourceSection<'_>) -> u64 {
    let mut limit = 0;
    for (key, unit) in [("max_recv_msg_size", ""), ("max_recv_msg_size_mib", "MiB"), ("max_request_body_size", "")] {
        let Some(size) = conversion.plain(listener, key) else { continue };
        match crate::unit::bytes(&format!("{size}{unit}")) {
            Some(bytes) => limit = limit.max(bytes),
            None => conversion.lost(listener, listener.at, format!("`{key}` could not be parsed"), "set `max_request`"),
        }
    }
    limit
}

/// Converts the origins from which web pages may send, to entries of `http.hosts`.
fn cors(conversion: &mut Conversion, part: SourceSection<'_>) {
    for origin in conversion.texts(part, "allowed_origins") {
        let host = origin.plain().map(|url| url.split_once("://").map_or(url, |(_, host)| host).trim_end_matches('/'));
        let Some(host) = host.filter(|host| !host.contains(['*', '@', '/'])) else {
            let what = "origins with `*` or a variable are not supported, so their web pages cannot send";
            conversion.lost(part, part.at, what, "list the hosts of those pages in `http.hosts`");
            continue;
        };
        conversion.graph.web_hosts.push(host.into());
        let what = "its origins are in `http.hosts`, which ignores the scheme and also names the hosts of the web UI";
        conversion.changed(part, what, "");
    }
    conversion.skip(part, &[("allowed_headers", "is not needed"), ("max_age", "is not needed")]);
}

/// Writes `endpoint`, also from per-signal URLs if each has the form `ENDPOINT/v1/SIGNAL`.
fn put_endpoint(conversion: &mut Conversion, part: SourceSection<'_>, client: SourceSection<'_>, to: &mut Destination) {
    let mut common = Map::default();
    access::put_address(conversion, client, "endpoint", &mut common, "endpoint");
    let mut addresses = Vec::new();
    for signal in Signal::OF_OTLP {
        let name = format!("{signal}_endpoint");
        let mut own = Map::default();
        if !to.signals.contains(&signal) {
            conversion.skip(part, &[(&name, "is not needed, because no such records reach it")]);
            continue;
        }
        access::put_address(conversion, part, &name, &mut own, "endpoint");
        if let Some(Yaml::Text(url)) = own.get("endpoint") {
            let path = format!("/v1/{signal}");
            let base = url.strip_suffix(&path).unwrap_or_else(|| {
                let at = part.body.peek(&name).map_or(part.at, |entry| entry.at);
                let what = format!("`{name}` does not end in `{path}`, which the gateway appends to `endpoint`");
                conversion.lost(part, at, what, "use an address of the backend that has this path, or a proxy");
                url.clone()
            });
            own.put("endpoint", Yaml::Text(base));
        }
        addresses.push((signal, if own.is_empty() { common.clone() } else { own }));
    }
    let first = addresses.first().map_or(&common, |(_, address)| address);
    to.keys().add(first);
    if addresses.iter().any(|(_, address)| address != first) {
        to.addresses = addresses;
    }
}

/// Sets `otlp.resource_attributes` of a remote-write destination to all attributes.
pub(crate) fn promote_all(destination: &mut Map) {
    destination.at(&["otlp"]).put("resource_attributes", Yaml::List(vec![Yaml::text("*")]));
}

/// Converts the section `otlp` of Prometheus, which configures its own OTLP receiver. Call it after `remote_write`.
pub(crate) fn prometheus_receiver(conversion: &mut Conversion, root: SourceSection<'_>) {
    let Some(part) = root.below("otlp") else { return };
    let part = SourceSection { id: "otlp", ..part };
    let mut settings = Map::default();
    for (theirs, ours) in
        [("promote_resource_attributes", "resource_attributes"), ("ignore_resource_attributes", "ignored_attributes")]
    {
        let names: Vec<Yaml> = conversion.texts(part, theirs).into_iter().map(Yaml::Text).collect();
        if !names.is_empty() {
            settings.at(&["otlp"]).put(ours, Yaml::List(names));
        }
    }
    if conversion.flag(part, "promote_all_resource_attributes") == Some(true) {
        promote_all(&mut settings);
    }
    if conversion.plain(part, "translation_strategy").is_some_and(|name| name != "UnderscoreEscapingWithSuffixes") {
        let what = "names of OTLP metrics always get underscores and suffixes";
        conversion.lost(part, part.at, what, "send OTLP to Prometheus with a destination below `send.otlp`");
    }
    let all = conversion.graph.destinations.all_mut().iter_mut();
    let mut paths = Vec::new();
    for destination in all.filter(|to| to.id.kind == DestinationKind::RemoteWrite && !settings.is_empty()) {
        destination.keys().add(&settings);
        paths.push(format!("{}.otlp", destination.id));
    }
    if paths.is_empty() && !settings.is_empty() {
        let fix = "list the attributes as `otlp.resource_attributes` of the destination that you add";
        conversion.lost(part, part.at, "there is no destination for its resource attributes", fix);
    }
    for path in paths {
        conversion.kept(part, &path);
    }
    conversion.graph.sources.entry(SourceKind::Otlp);
    let fix =
        "point the senders at that port; set `receive.otlp.http` and `receive.otlp.auth` to open it to other hosts";
    conversion.changed(part, "OTLP is received on 127.0.0.1:4318, without the path `/api/v1/otlp`", fix);
    conversion.finish(part, &[("promote_scope_metadata", "is always enabled for the scope's name and version")]);
}

/// Writes a `send.otlp` destination that has its signals, without its credentials. `client` holds the connection
/// settings.
pub(crate) fn client(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    client: SourceSection<'_>,
    http: bool,
    to: &mut Destination,
) {
    put_endpoint(conversion, part, client, to);
    let out = to.keys();
    if http {
        out.put("protocol", Yaml::word("http"));
        out.put("timeout", Yaml::word(access::LONG_TIMEOUT));
    }
    let is_http = matches!(out.get("endpoint"), Some(Yaml::Text(text)) if text.opening().starts_with("http://"));
    // With HTTP the address is always a URL, even if it is a variable.
    let is_url = http && matches!(out.get("endpoint"), Some(Yaml::Text(text)) if text.plain().is_none());
    let has_scheme = is_url || matches!(out.get("endpoint"), Some(Yaml::Text(text)) if text.opening().contains("://"));
    let tls = client.below("tls");
    let clear = tls.and_then(|tls| conversion.flag(tls, "insecure")) == Some(true);
    let files = tls.map(|tls| access::tls(conversion, tls)).unwrap_or_default();
    // If a CA is set, the Collector uses TLS despite `insecure`.
    if !has_scheme && clear && !files.has("ca_file") {
        out.put("tls", Yaml::text("off"));
    } else if !has_scheme || !(files.is_empty() || is_http) {
        out.put("tls", files);
    }
    if let Some(compression) = conversion.plain(client, "compression") {
        match compression.as_str() {
            "gzip" | "zstd" | "none" => out.put("compression", Yaml::text(compression)),
            _ => conversion.changed(
                part,
                format!("request bodies are compressed with gzip instead of {compression}"),
                "",
            ),
        }
    }
    conversion.put_duration(client, "timeout", out, "timeout");
    access::put_headers(conversion, client, "headers", out);
    access::put_proxy(conversion, client, out);
}
