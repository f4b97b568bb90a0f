//! OTLP's doors and its clients, which Alloy and the collector that it is made of write alike.

use crate::access;
use crate::conversion::{Desk, Part};
use crate::value::{Text, Value};
use crate::yaml_output::{Map, Yaml};

const MOOT: [(&str, &str); 14] = [
    ("keepalive", "is looked after; connections close after `max_connection_age`"),
    ("max_recv_msg_size", "is 16 MiB for both doors (`max_request`)"),
    ("max_recv_msg_size_mib", "is 16 MiB for both doors (`max_request`)"),
    ("max_request_body_size", "is 16 MiB for both doors (`max_request`)"),
    ("include_metadata", "is not needed"),
    ("read_buffer_size", "needs no setting"),
    ("write_buffer_size", "needs no setting"),
    ("max_concurrent_streams", "needs no setting"),
    ("compression_algorithms", "are identity, gzip and zstd"),
    ("transport", "is TCP"),
    ("read_header_timeout", "needs no setting"),
    ("idle_timeout", "needs no setting"),
    ("write_timeout", "needs no setting"),
    ("read_timeout", "needs no setting"),
];

/// From the `auth` of a listener to the kind and the settings of what it names.
pub(crate) type FindAuth<'a> = &'a dyn Fn(&Value) -> Option<(&'a str, Part<'a>)>;

/// `receive.otlp`. `doors` holds `grpc` and `http`; `host` is where they listen unless they say so.
pub(crate) fn receiver(desk: &mut Desk, part: Part<'_>, doors: Part<'_>, host: &str, find: FindAuth<'_>) {
    let mut guards = Vec::new();
    let mut out = Map::default();
    for (name, port) in [("grpc", 4317), ("http", 4318)] {
        // A key without a value opens the door too.
        let Some(entry) = doors.body.take(name) else { continue };
        let listen = match entry.body() {
            Some(_) => doors.below(name).and_then(|door| desk.text(door, "endpoint")),
            None => None,
        };
        out.put(name, Yaml::Text(address(listen.unwrap_or_else(|| Text::from(format!("{host}:{port}"))))));
        let mut guard = Map::default();
        if let Some(tls) = doors.below(name).and_then(|door| door.below("tls")) {
            access::put_server_tls(desk, tls, &mut guard);
        }
        if let Some(auth) = entry.body().and_then(|door| door.take("auth")) {
            auth.body().iter().for_each(|body| body.tick_all());
            guard.put("auth", server_auth(desk, Part { at: auth.at, ..part }, find(&auth.value)));
        }
        guards.push(guard);
        let Some(door) = doors.below(name) else { continue };
        if let Some(age) = door.below("keepalive").and_then(|keepalive| keepalive.below("server_parameters")) {
            desk.put_duration(age, "max_connection_age", &mut out, "max_connection_age");
        }
        desk.finish(door, &MOOT);
    }
    if out.is_empty() {
        return desk.lost(part, part.at, "it opens no door", "add `grpc` or `http` below `receive.otlp`");
    }
    if matches!(desk.out.get("receive"), Some(Yaml::Map(before)) if before.has("otlp")) {
        let cure = "let its senders use the ports of the other";
        return desk.lost(part, part.at, "there is one `receive.otlp`, and another part has it", cure);
    }
    if guards.first() != guards.last() {
        let what = "its two ports differ in `tls` or `auth`, and here both demand what either did";
        desk.lost(part, part.at, what, "give the senders of both the same settings");
    }
    for guard in &mut guards {
        out.put_some("auth", guard.remove("auth"));
        out.add(guard);
    }
    if !out.has("auth") && out.find(&["tls".into(), "client_ca_file".into()]).is_some() {
        out.put("auth", Yaml::word("mtls"));
    } else if !out.has("auth") {
        out.put("auth", Yaml::word("none"));
        out.note("auth", "as before: everybody who reaches these ports may send");
    }
    let receive = desk.out.at(&["receive"]);
    receive.put("otlp", out);
    receive.note("otlp", part.id);
    desk.kept(part, "receive.otlp");
}

/// The old receiver refused a signal that will have a destination.
pub(crate) fn newly_taken(desk: &mut Desk, part: Part<'_>, signal: &str) {
    let what = format!("it refused {signal}; now they are taken and go to every destination of {signal}");
    desk.lost(
        part,
        part.at,
        what,
        format!("where that must not be, give the senders OTEL_{}_EXPORTER=none", signal.to_uppercase()),
    );
}

/// What a listener demands of senders. What cannot be carried over becomes a secret that has to be written, so the port is never open.
fn server_auth(desk: &mut Desk, listener: Part<'_>, found: Option<(&str, Part<'_>)>) -> Map {
    let mut out = Map::default();
    let (kind, part) = found.unwrap_or(("", listener));
    if kind.contains("basic") {
        let basic = out.at(&["basic"]);
        desk.put_text(part, "username", basic, "user");
        desk.put_secret(part, "password", basic, "password");
        if !basic.has("user") {
            basic.put("user", Yaml::word("otlp"));
            basic.put("password_file", desk.new_secret(part, "password"));
        }
        if part.body.peek("htpasswd").is_some() {
            let cure = "write one user and password into `receive.otlp.auth.basic`; until then nobody may send";
            desk.lost(listener, listener.at, "the users of `htpasswd` are not read", cure);
        }
    } else if kind.contains("bearer") {
        access::put_bearer(desk, part, &mut out);
    }
    if out.is_empty() {
        out.put("bearer_file", desk.new_secret(part, "token"));
        let cure =
            "write a token to `receive.otlp.auth.bearer_file` and give it to the senders; until then nobody may send";
        desk.lost(listener, listener.at, "its way of authentication has no counterpart", cure);
    }
    out
}

/// `endpoint` from the URLs of single signals, where each is `ENDPOINT/v1/SIGNAL`.
fn put_endpoint(desk: &mut Desk, part: Part<'_>, client: Part<'_>, out: &mut Map) {
    access::put_address(desk, client, "endpoint", out, "endpoint");
    for signal in ["traces", "logs", "metrics"] {
        let (name, mut own) = (format!("{signal}_endpoint"), Map::default());
        access::put_address(desk, part, &name, &mut own, "endpoint");
        let Some(Yaml::Text(url)) = own.get("endpoint") else { continue };
        let base = url.plain().and_then(|url| url.strip_suffix(&format!("/v1/{signal}"))).map(Yaml::text);
        match base.filter(|base| out.get("endpoint").is_none_or(|common| common == base)) {
            Some(base) => {
                own.put("endpoint", base);
                out.add(&own);
            }
            None => {
                let at = part.body.peek(&name).map_or(part.at, |entry| entry.at);
                desk.lost(part, at, format!("`{name}` is a URL of its own"), "add a destination for that signal alone");
            }
        }
    }
}

/// `:4317` listens everywhere.
fn address(text: Text) -> Text {
    match text.plain() {
        Some(plain) if plain.starts_with(':') => Text::from(format!("0.0.0.0{plain}")),
        _ => text,
    }
}

/// `send.otlp` but its signals and credentials. `client` holds `endpoint` and how to reach it.
pub(crate) fn client(desk: &mut Desk, part: Part<'_>, client: Part<'_>, http: bool, out: &mut Map) {
    if http {
        out.put("protocol", Yaml::word("http"));
    }
    put_endpoint(desk, part, client, out);
    let is_http = matches!(out.get("endpoint"), Some(Yaml::Text(text)) if text.opening().starts_with("http://"));
    // Over HTTP the address is a URL, also where it is a variable.
    let is_url = http && matches!(out.get("endpoint"), Some(Yaml::Text(text)) if text.plain().is_none());
    let has_scheme = is_url || matches!(out.get("endpoint"), Some(Yaml::Text(text)) if text.opening().contains("://"));
    let tls = client.below("tls");
    let clear = tls.and_then(|tls| desk.flag(tls, "insecure")) == Some(true);
    let files = tls.map(|tls| access::tls(desk, tls, None)).unwrap_or_default();
    match has_scheme {
        true if files.is_empty() || clear && is_http => {}
        // With an authority to trust, the collector uses TLS in spite of `insecure`.
        false if clear && !files.has("ca_file") => out.put("tls", Yaml::text("off")),
        _ => out.put("tls", files),
    }
    if let Some(compression) = desk.plain(client, "compression") {
        match compression.as_str() {
            "gzip" | "zstd" | "none" => out.put("compression", Yaml::text(compression)),
            _ => desk.changed(part, format!("bodies are compressed by gzip, not {compression}"), ""),
        }
    }
    desk.put_duration(client, "timeout", out, "timeout");
    access::put_headers(desk, client, "headers", out);
}
