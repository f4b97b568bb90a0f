//! Converts addresses, credentials and certificates, which have the same keys in Alloy, Prometheus and Promtail.

use crate::conversion::{Conversion, SecretLocation, SourceSection};
use crate::graph::ExternalLabels;
use crate::names::looks_secret;
use crate::source::Position;
use crate::value::{Body, Piece, Setting, Text, Value};
use crate::yaml_output::{Map, Yaml};

/// Settings of destinations that sending from the WAL makes unnecessary.
pub(crate) const SENDING: [(&str, &str); 23] = [
    ("batch_wait", "is not needed, because records are batched automatically"),
    ("batch_size", "is not needed, because records are batched automatically"),
    ("min_backoff_period", "is not needed, because the gateway retries indefinitely with its own backoff"),
    ("max_backoff_period", "is not needed, because the gateway retries indefinitely with its own backoff"),
    ("max_backoff_retries", "is not needed, because the backlog is on disk and is retried indefinitely"),
    ("retry_on_http_429", "is always enabled"),
    ("retry_on_failure", "is not needed, because the backlog is on disk and is retried indefinitely"),
    ("queue_config", "is not needed, because the backlog is on disk (`storage.max`)"),
    ("sending_queue", "is not needed, because the backlog is on disk (`storage.max`)"),
    ("wal", "is replaced by `storage`, which stores every record before it is acknowledged"),
    ("metadata_config", "is not needed"),
    ("send_exemplars", "is always enabled"),
    ("max_streams", "is not needed"),
    ("debug_metrics", "is not needed"),
    ("encoding", "is always protobuf"),
    ("write_buffer_size", "is not needed"),
    ("read_buffer_size", "is not needed"),
    ("balancer_name", "is not needed"),
    ("keepalive", "is not needed"),
    ("wait_for_ready", "is not needed"),
    ("http2_ping_timeout", "is not needed"),
    ("http2_read_idle_timeout", "is not needed"),
    ("disable_keep_alives", "is not needed"),
];

/// The default timeout of remote write and of OTLP over HTTP in the old programs, which is longer than the gateway's.
pub(crate) const LONG_TIMEOUT: &str = "30s";

/// Writes the address of a destination. `user:password@` becomes the sibling key `basic`; see [`put_url`].
pub(crate) fn put_address(conversion: &mut Conversion, part: SourceSection<'_>, name: &str, out: &mut Map, ours: &str) {
    let Some((user, at)) = put_url(conversion, part, name, out, ours) else { return };
    let password = Setting::new("password".to_owned(), String::new(), at, Value::Null);
    if let SecretLocation::File(path) = conversion.hidden(part, &password) {
        out.at(&["basic"]).put("user", Yaml::Text(user));
        out.at(&["basic"]).put("password_file", Yaml::Text(path));
    }
}

/// Writes an address without its credentials and secret parameters. Returns the user whose password was in it.
fn put_url(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    name: &str,
    out: &mut Map,
    ours: &str,
) -> Option<(Text, Position)> {
    let url = conversion.text(part, name).filter(|url| !url.is_empty())?;
    let at = part.body.peek(name).map_or(part.at, |entry| entry.at);
    let (folded, variables) = fold(&url);
    let (scheme, rest) = folded.split_once("://").unwrap_or(("", &folded));
    let (before, query) = rest.split_once('?').unwrap_or((rest, ""));
    let authority = before.split('/').next().unwrap_or_default();
    let (credentials, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    let is_secret = |pair: &&str| looks_secret(pair.split('=').next().unwrap_or_default());
    let (secret, open): (Vec<&str>, Vec<&str>) = query.split('&').partition(is_secret);
    if !secret.is_empty() {
        let fix = "send it in a header that is read from a file, if the backend supports that";
        conversion.lost(part, at, "a secret query parameter of its URL was not copied", fix);
    }
    let scheme = if scheme.is_empty() { String::new() } else { format!("{scheme}://") };
    let query = if open.concat().is_empty() { String::new() } else { format!("?{}", open.join("&")) };
    let clean = format!("{scheme}{host}{}{query}", &before[authority.len()..]);
    out.put(ours, Yaml::Text(unfold(&clean, &variables)));
    // A single word before the `@` may be a token rather than a name.
    credentials.split_once(':').map(|(user, _)| (unfold(user, &variables), at))
}

/// Writes an address that cannot have credentials.
pub(crate) fn put_bare_url(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    name: &str,
    out: &mut Map,
    ours: &str,
) {
    if let Some((_, at)) = put_url(conversion, part, name, out, ours) {
        conversion.lost(
            part,
            at,
            format!("credentials in `{name}` were not copied"),
            "this setting does not support credentials",
        );
    }
}

/// The first of the private-use characters that represent variables while a text is parsed.
const PLACEHOLDER_FIRST: u32 = 0xf_0000;

fn fold(text: &Text) -> (String, Vec<Piece>) {
    let mut out = String::new();
    let mut variables = Vec::new();
    for piece in &text.0 {
        match piece {
            Piece::Words(words) => out.extend(words.chars().filter(|c| u32::from(*c) < PLACEHOLDER_FIRST)),
            Piece::Variable { .. } => {
                out.extend(char::from_u32(PLACEHOLDER_FIRST + variables.len() as u32));
                variables.push(piece.clone());
            }
        }
    }
    (out, variables)
}

fn unfold(text: &str, variables: &[Piece]) -> Text {
    text.chars().fold(Text::default(), |out, c| {
        let variable = u32::from(c).checked_sub(PLACEHOLDER_FIRST).and_then(|index| variables.get(index as usize));
        out.join(Text(vec![variable.cloned().unwrap_or_else(|| Piece::Words(c.to_string()))]))
    })
}

/// Converts credentials to the keys `basic`, `bearer` and `oauth2`.
pub(crate) fn credentials(conversion: &mut Conversion, part: SourceSection<'_>) -> Map {
    let mut out = Map::default();
    if let Some(basic) = part.below("basic_auth") {
        let inner = out.at(&["basic"]);
        conversion.put_text(basic, "username", inner, "user");
        conversion.put_secret(basic, "password", inner, "password");
    }
    conversion.put_secret(part, "bearer_token", &mut out, "bearer");
    if let Some(authorization) = part.below("authorization") {
        let kind = conversion.plain(authorization, "type").unwrap_or_else(|| "Bearer".to_owned());
        if kind.eq_ignore_ascii_case("bearer") {
            conversion.put_secret(authorization, "credentials", &mut out, "bearer");
        } else {
            authorization.body.mark_all_used();
            let fix = "store the full `Authorization` value in a file, and refer to it below `headers`";
            conversion.lost(part, authorization.at, "only the `authorization` type Bearer is converted", fix);
        }
    }
    if let Some(oauth2) = part.below("oauth2") {
        out.put("oauth2", self::oauth2(conversion, oauth2));
    }
    out
}

pub(crate) fn oauth2(conversion: &mut Conversion, oauth2: SourceSection<'_>) -> Map {
    let mut inner = Map::default();
    conversion.put_text(oauth2, "client_id", &mut inner, "client_id");
    conversion.put_secret(oauth2, "client_secret", &mut inner, "client_secret");
    put_bare_url(conversion, oauth2, "token_url", &mut inner, "token_url");
    let scopes = conversion.texts(oauth2, "scopes");
    if !scopes.is_empty() {
        inner.put("scopes", Yaml::List(scopes.into_iter().map(Yaml::Text).collect()));
    }
    conversion.put_labels(oauth2, "endpoint_params", &mut inner, "endpoint_params");
    if let Some(certificates) = oauth2.below("tls_config").or_else(|| oauth2.below("tls")) {
        inner.put("tls", tls(conversion, certificates));
    }
    put_proxy(conversion, oauth2, &mut inner);
    inner
}

/// Writes the token of the Collector's `bearertokenauth`.
pub(crate) fn put_bearer(conversion: &mut Conversion, part: SourceSection<'_>, out: &mut Map) {
    conversion.put_text(part, "filename", out, "bearer_file");
    if out.has("bearer_file") {
        let _ = part.body.take("token");
    } else {
        conversion.put_secret(part, "token", out, "bearer");
    }
    if let Some(entry) = part.body.take("scheme").filter(|entry| entry.value != Value::Text(Text::from("Bearer"))) {
        conversion.lost(
            part,
            entry.at,
            "only the `scheme` Bearer is converted",
            "store the full header value in a file, and refer to it below `headers`",
        );
    }
}

pub(crate) fn tls(conversion: &mut Conversion, part: SourceSection<'_>) -> Map {
    let mut out = Map::default();
    for name in ["ca_file", "cert_file", "key_file", "server_name"] {
        conversion.put_text(part, name, &mut out, name);
    }
    conversion.put_text(part, "server_name_override", &mut out, "server_name");
    for name in ["ca", "ca_pem", "cert", "cert_pem", "key", "key_pem"] {
        let file = &format!("{}_file", name.trim_end_matches("_pem"));
        if let Some(entry) =
            part.body.take(name).filter(|entry| !matches!(&entry.value, Value::Text(text) if text.is_empty()))
        {
            match conversion.hidden(part, entry) {
                SecretLocation::File(path) => out.put(file, Yaml::Text(path)),
                SecretLocation::Variable(_) => {
                    conversion.lost(
                        part,
                        entry.at,
                        format!("`{name}` comes from a variable, but must be in a file"),
                        format!("write it to a file, and set `{file}` to its path"),
                    );
                }
            }
        }
    }
    if conversion.flag(part, "insecure_skip_verify") == Some(true) {
        out.put("insecure", Yaml::word(true));
    }
    for name in ["min_version", "max_version"] {
        let Some(version) = conversion.plain(part, name).filter(|version| !version.is_empty()) else { continue };
        // Prometheus writes `TLS12`, and the collector `1.2`.
        match version.trim_start_matches("TLS").replace('.', "").as_str() {
            number @ ("10" | "11" | "12" | "13") => out.put(name, Yaml::text(format!("TLS{number}"))),
            _ => conversion.lost(part, part.at, format!("`{name}` is not a valid TLS version"), "use TLS12 or TLS13"),
        }
    }
    conversion.finish(part, &[("cipher_suites", "is not configurable; secure defaults are used")]);
    out
}

/// Writes the `external_labels` of a Loki destination, and records them in the graph.
pub(crate) fn put_external_labels(conversion: &mut Conversion, part: SourceSection<'_>, out: &mut Map) {
    conversion.put_labels(part, "external_labels", out, "external_labels");
    let labels = out.map(&["external_labels"]).cloned().unwrap_or_default();
    let at = part.body.peek("external_labels").map_or(part.at, |entry| entry.at);
    conversion.graph.external_labels.push(ExternalLabels { id: part.id.to_owned(), at, labels });
}

/// Writes the `tls` of a destination whose `url` is already in `out`. A plain URL must not have one.
pub(crate) fn put_tls(conversion: &mut Conversion, part: SourceSection<'_>, out: &mut Map) {
    if matches!(out.get("url"), Some(Yaml::Text(url)) if url.opening().starts_with("http://")) {
        return conversion.without_effect(part, "the URL does not use TLS");
    }
    let inner = tls(conversion, part);
    if !inner.is_empty() {
        out.put("tls", inner);
    }
}

/// Writes `proxy` and `no_proxy`. The password in a proxy's URL stays there if it is a variable, and otherwise
/// moves to a file that the user has to write.
pub(crate) fn put_proxy(conversion: &mut Conversion, part: SourceSection<'_>, out: &mut Map) {
    match conversion.flag(part, "proxy_from_environment") {
        Some(true) => out.put("proxy", Yaml::text("environment")),
        Some(false) => out.put("proxy", Yaml::text("off")),
        None => {}
    }
    if let Some(url) = conversion.text(part, "proxy_url").filter(|url| !url.is_empty()) {
        let (folded, variables) = fold(&url);
        let start = folded.find("://").map_or(0, |at| at + "://".len());
        let (credentials, host) = folded[start..].rsplit_once('@').unwrap_or(("", &folded[start..]));
        let secret = credentials.split_once(':').map_or(credentials, |(_, password)| password);
        if unfold(secret, &variables).0.iter().all(|piece| matches!(piece, Piece::Variable { default: None, .. })) {
            out.put("proxy", Yaml::Text(url));
        } else {
            let at = part.body.peek("proxy_url").map_or(part.at, |entry| entry.at);
            // A single word before the `@` may be a token rather than a name.
            let user = credentials.split_once(':').map(|(user, _)| format!("{user}@"));
            let clean = format!("{}{}{host}", &folded[..start], user.as_deref().unwrap_or_default());
            out.put("proxy", Yaml::Text(unfold(&clean, &variables)));
            let password = Setting::new("proxy_password".to_owned(), String::new(), at, Value::Null);
            match user.map(|_| conversion.hidden(part, &password)) {
                Some(SecretLocation::File(path)) => out.put("proxy_password_file", Yaml::Text(path)),
                _ => {
                    conversion.lost(part, at, "the token in `proxy_url` was not copied", "add it to the URL in `proxy`")
                }
            }
        }
    }
    let no_proxy = conversion.text(part, "no_proxy").filter(|list| !list.is_empty());
    out.put_if_set("no_proxy", no_proxy.map(Yaml::Text));
}

/// Writes the headers of a destination. `X-Scope-OrgID` becomes the tenant, and every other value is treated as a
/// secret.
pub(crate) fn put_headers(conversion: &mut Conversion, part: SourceSection<'_>, name: &str, out: &mut Map) {
    let Some(headers) = part.below(name) else { return };
    for header in &headers.body.0 {
        header.mark_used();
        if header.name.eq_ignore_ascii_case(crate::features::tenants::HEADER) {
            conversion.put_text(headers, &header.name, out, "tenant");
            continue;
        }
        match conversion.hidden(part, header) {
            SecretLocation::Variable(text) => out.at(&["headers"]).put(&header.name, Yaml::Text(text)),
            SecretLocation::File(path) => out.at(&["headers", &header.name]).put("file", Yaml::Text(path)),
        }
    }
}

/// Writes one entry of the Collector's `headers_setter`, which Alloy has as `otelcol.auth.headers`.
pub(crate) fn put_set_header(conversion: &mut Conversion, header: SourceSection<'_>, out: &mut Map) {
    let Some(key) = conversion.plain(header, "key") else { return };
    if key.eq_ignore_ascii_case(crate::features::tenants::HEADER) {
        crate::features::tenants::put_from_context(conversion, header, out);
    }
    if let Some(value) = header.body.take("value") {
        let setting = |name: String, content| Body(vec![Setting::new(name, String::new(), value.at, content)]);
        let one = setting("headers".into(), Value::Map(setting(key, value.value.clone())));
        put_headers(conversion, SourceSection { body: &one, ..header }, "headers", out);
    }
    conversion.finish(header, &[("action", "is not needed, because the header is always set")]);
}

/// Writes the settings of a destination other than its address, which `out` already holds.
pub(crate) fn put_destination(conversion: &mut Conversion, part: SourceSection<'_>, out: &mut Map) {
    let found = credentials(conversion, part);
    for key in ["basic", "bearer", "bearer_file", "oauth2"] {
        out.put_if_set(key, found.get(key).cloned());
    }
    crate::features::azure::put_azuread(conversion, part, out);
    put_headers(conversion, part, "headers", out);
    if let Some(certificates) = part.below("tls_config") {
        put_tls(conversion, certificates, out);
    }
    put_proxy(conversion, part, out);
    // The old programs ignore HTTP_PROXY unless they are told otherwise, and the gateway follows it.
    if !out.has("proxy") {
        out.put("proxy", Yaml::text("off"));
    }
    // In the old programs a token request does not use the proxy of its destination. In the gateway it does by default.
    let has_own_proxy = out.get("proxy") != Some(&Yaml::text("off"));
    if has_own_proxy && matches!(out.get("oauth2"), Some(Yaml::Map(oauth2)) if !oauth2.has("proxy")) {
        out.at(&["oauth2"]).put("proxy", Yaml::text("off"));
    }
    conversion.put_duration(part, "remote_timeout", out, "timeout");
    let reason = "is not configurable for destinations";
    for name in ["follow_redirects", "enable_http2"] {
        if let Some(entry) = part.body.peek(name).filter(|entry| entry.value == Value::Bool(true)) {
            entry.mark_used();
            conversion.report.add(
                crate::report::ItemStatus::NotNeeded,
                part.at,
                part.id,
                format!("`{name}` {reason}"),
                "",
            );
        }
    }
}

/// Writes the credentials and certificates for scrape targets.
pub(crate) fn put_targets(conversion: &mut Conversion, part: SourceSection<'_>, out: &mut Map) {
    let found = credentials(conversion, part);
    for key in ["basic", "bearer", "bearer_file"] {
        if let Some(value) = found.get(key) {
            out.at(&["auth"]).put(key, value.clone());
        }
    }
    out.put_if_set("oauth2", found.get("oauth2").cloned());
    if let Some(certificates) = part.below("tls_config") {
        let inner = tls(conversion, certificates);
        if !inner.is_empty() {
            out.put("tls", inner);
        }
    }
    put_proxy(conversion, part, out);
    conversion.put_flag(part, "follow_redirects", out, "follow_redirects");
}

/// Writes the `tls` of a listener. Inline certificates have to be moved to files, or the listener does not open.
pub(crate) fn put_server_tls(conversion: &mut Conversion, part: SourceSection<'_>, out: &mut Map) {
    let mut inner = Map::default();
    for name in ["cert", "key", "client_ca"] {
        let key = format!("{name}_file");
        conversion.put_text(part, &key, &mut inner, &key);
        let is_inline = part.body.take(&format!("{name}_pem")).is_some();
        if !inner.has(&key) && (is_inline || name != "client_ca") {
            inner.put(&key, conversion.new_secret(part, name));
            conversion.lost(
                part,
                part.at,
                format!("its `{name}` is not stored in a file"),
                format!("write it to the file that `tls.{key}` refers to"),
            );
        }
    }
    let irrelevant = [
        ("min_version", "is always TLS 1.2"),
        ("max_version", "is not limited"),
        ("cipher_suites", "is not configurable; secure defaults are used"),
    ];
    conversion.finish(part, &irrelevant);
    out.put("tls", inner);
}

/// Writes `url` from an address on the command line, which gets the usual `path` if it has none.
pub(crate) fn put_given_url(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    url: &str,
    path: &str,
    out: &mut Map,
) {
    let url = url.trim_end_matches('/');
    let has_path = url.split_once("://").map_or(url, |(_, rest)| rest).contains('/');
    let url = Text::from(if has_path { url.to_owned() } else { format!("{url}{path}") });
    let body = Body(vec![Setting::new("url".to_owned(), String::new(), part.at, Value::Text(url))]);
    put_address(conversion, SourceSection { body: &body, ..part }, "url", out, "url");
}
