//! Converts the settings that listeners share: the address, TLS and who may send.

use crate::conversion::{Conversion, SourceSection};
use crate::features::access;
use crate::value::{Text, Value};
use crate::yaml_output::{Map, Yaml};

const NOT_NEEDED: &str = "is not needed";

/// The settings of HTTP receivers that the gateway does not need.
pub(crate) const IRRELEVANT: [(&str, &str); 13] = [
    ("accepted_remote_write_protobuf_messages", "is not needed, because both 1.0 and 2.0 are accepted"),
    ("append_metadata", "is always enabled"),
    ("graceful_shutdown_timeout", NOT_NEEDED),
    ("http.server_idle_timeout", NOT_NEEDED),
    ("http.server_read_timeout", NOT_NEEDED),
    ("http.server_write_timeout", NOT_NEEDED),
    ("grpc", "is not used by this protocol"),
    ("compression_algorithms", "is not configurable; snappy and zstd are among the accepted ones"),
    ("include_metadata", "is not needed"),
    ("idle_timeout", NOT_NEEDED),
    ("read_header_timeout", NOT_NEEDED),
    ("read_timeout", NOT_NEEDED),
    ("write_timeout", NOT_NEEDED),
];

/// Resolves the `auth` of a listener to the kind and the settings of the component that it names.
pub(crate) type FindAuth<'a> = &'a dyn Fn(&Value) -> Option<(&'a str, SourceSection<'a>)>;

/// Converts the block `http` of one of Alloy's components.
pub(crate) fn alloy(conversion: &mut Conversion, part: SourceSection<'_>) -> Map {
    let http = part.below("http");
    let mut out = server(conversion, http, "", "8080");
    if let Some(http) = http {
        if conversion.plain(http, "conn_limit").is_some_and(|limit| limit != "0") {
            conversion.put_number(http, "conn_limit", &mut out, "max_connections");
        }
        if let Some(tls) = http.below("tls") {
            access::put_server_tls(conversion, tls, &mut out);
        }
    }
    out
}

/// Returns a section with the `listen` of a server whose keys for the address and the port begin with `prefix`.
pub(crate) fn server(conversion: &mut Conversion, part: Option<SourceSection<'_>>, prefix: &str, port: &str) -> Map {
    let mut setting =
        |name| part.and_then(|part| conversion.text(part, &format!("{prefix}{name}"))).filter(|text| !text.is_empty());
    let host = match setting("listen_address") {
        Some(host) if host.plain().is_some_and(|plain| plain.contains(':') && !plain.starts_with('[')) => {
            Text::from("[").join(host).join(Text::from("]"))
        }
        host => host.unwrap_or_else(|| Text::from("0.0.0.0")),
    };
    let port = setting("listen_port").unwrap_or_else(|| Text::from(port));
    let mut out = Map::default();
    out.put("listen", Yaml::Text(with_ip(host.join(Text::from(":")).join(port))));
    out
}

/// Converts an HTTP server of the Collector, whose default address is `endpoint`, to the keys of `section`.
pub(crate) fn collector(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    endpoint: &str,
    section: &str,
    find: FindAuth<'_>,
) -> Map {
    let mut out = Map::default();
    let endpoint = conversion.text(part, "endpoint").unwrap_or_else(|| Text::from(endpoint));
    out.put("listen", Yaml::Text(with_ip(endpoint)));
    if let Some(bytes) = conversion.plain(part, "max_request_body_size").filter(|bytes| bytes != "0") {
        out.put("max_request", Yaml::word(format!("{bytes}B")));
    }
    if let Some(tls) = part.below("tls") {
        access::put_server_tls(conversion, tls, &mut out);
    }
    if let Some(auth) = part.body.take("auth") {
        auth.body().and_then(|body| body.take("authenticator"));
        let at = SourceSection { at: auth.at, ..part };
        out.put("auth", server_auth(conversion, at, section, find(&auth.value)));
    }
    out
}

/// Converts a listener's authentication. An unsupported method becomes a token that the operator has to create, so the
/// port is never left open.
pub(crate) fn server_auth(
    conversion: &mut Conversion,
    listener: SourceSection<'_>,
    section: &str,
    found: Option<(&str, SourceSection<'_>)>,
) -> Map {
    let mut out = Map::default();
    let (kind, part) = found.unwrap_or(("", listener));
    if kind.contains("basic") {
        let basic = out.at(&["basic"]);
        conversion.put_text(part, "username", basic, "user");
        conversion.put_secret(part, "password", basic, "password");
        if !basic.has("user") {
            basic.put("user", Yaml::word("otlp"));
            basic.put("password_file", conversion.new_secret(part, "password"));
        }
        if part.body.take("htpasswd").is_some() {
            for users in part.each("htpasswd") {
                users.body.mark_all_used();
            }
            let fix = format!("set one user and password in `{section}.auth.basic`; until then no client may send");
            conversion.lost(listener, listener.at, "the users of `htpasswd` are not read", fix);
        }
    } else if kind.contains("bearer") {
        access::put_bearer(conversion, part, &mut out);
    }
    if out.is_empty() {
        if let Some((_, part)) = &found {
            part.body.mark_all_used();
        }
        out.put("bearer_file", conversion.new_secret(part, "token"));
        let fix = format!(
            "write a token to `{section}.auth.bearer_file` and give it to the senders; until then no client may send"
        );
        conversion.lost(listener, listener.at, "its authentication method is not supported", fix);
    }
    out
}

/// Expands an address such as `:4317` to all interfaces.
pub(crate) fn address(text: Text) -> Text {
    match text.plain() {
        Some(plain) if plain.starts_with(':') => Text::from(format!("0.0.0.0{plain}")),
        _ => text,
    }
}

/// Replaces `localhost` or a missing host, because a listener needs an IP address.
pub(crate) fn with_ip(text: Text) -> Text {
    match text.plain().and_then(|plain| plain.strip_prefix("localhost:")) {
        Some(port) => Text::from(format!("127.0.0.1:{port}")),
        None => address(text),
    }
}

/// Writes the `auth` of a listener that had no credentials other than client certificates.
pub(crate) fn put_default_auth(out: &mut Map) {
    if out.has("auth") {
        return;
    }
    if out.map(&["tls"]).is_some_and(|tls| tls.has("client_ca_file")) {
        return out.put("auth", Yaml::word("mtls"));
    }
    out.put("auth", Yaml::word("none"));
    let ports = if out.has("grpc") || out.has("http") { "these ports" } else { "this port" };
    out.note("auth", format!("as before, any client that reaches {ports} is admitted"));
}
