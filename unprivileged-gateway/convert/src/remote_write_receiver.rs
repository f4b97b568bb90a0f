//! Converts Alloy's `prometheus.receive_http` and the Collector's `prometheusremotewrite` receiver to
//! `receive.remote_write`.
//!
//! The address stays, and the listener serves the paths of both programs, so the senders need no change.

use crate::access;
use crate::conversion::{Conversion, SourceSection};
use crate::otlp::{self, FindAuth};
use crate::value::Text;
use crate::yaml_output::{Map, Yaml};

const NOT_NEEDED: &str = "is not needed";
const IRRELEVANT: [(&str, &str); 13] = [
    ("accepted_remote_write_protobuf_messages", "is not needed, because both 1.0 and 2.0 are accepted"),
    ("append_metadata", "is always enabled"),
    ("graceful_shutdown_timeout", NOT_NEEDED),
    ("http.server_idle_timeout", NOT_NEEDED),
    ("http.server_read_timeout", NOT_NEEDED),
    ("http.server_write_timeout", NOT_NEEDED),
    ("grpc", "is not used by remote write"),
    ("compression_algorithms", "is not configurable; snappy and zstd are among the accepted ones"),
    ("include_metadata", "is not needed"),
    ("idle_timeout", NOT_NEEDED),
    ("read_header_timeout", NOT_NEEDED),
    ("read_timeout", NOT_NEEDED),
    ("write_timeout", NOT_NEEDED),
];

pub(crate) fn alloy(conversion: &mut Conversion, part: SourceSection<'_>) {
    let (mut out, http) = (Map::default(), part.below("http"));
    let mut setting = |name| http.and_then(|http| conversion.text(http, name)).filter(|text| !text.is_empty());
    let host = match setting("listen_address") {
        Some(host) if host.plain().is_some_and(|plain| plain.contains(':') && !plain.starts_with('[')) => {
            Text::from("[").join(host).join(Text::from("]"))
        }
        host => host.unwrap_or_else(|| Text::from("0.0.0.0")),
    };
    let port = setting("listen_port").unwrap_or_else(|| Text::from("8080"));
    out.put("listen", Yaml::Text(with_ip(host.join(Text::from(":")).join(port))));
    if let Some(http) = http {
        if conversion.plain(http, "conn_limit").is_some_and(|limit| limit != "0") {
            conversion.put_number(http, "conn_limit", &mut out, "max_connections");
        }
        http.below("tls").into_iter().for_each(|tls| access::put_server_tls(conversion, tls, &mut out));
    }
    put(conversion, part, out);
}

pub(crate) fn collector(conversion: &mut Conversion, part: SourceSection<'_>, find: FindAuth<'_>) {
    let mut out = Map::default();
    let endpoint = conversion.text(part, "endpoint").unwrap_or_else(|| Text::from("localhost:9090"));
    out.put("listen", Yaml::Text(with_ip(endpoint)));
    if let Some(bytes) = conversion.plain(part, "max_request_body_size").filter(|bytes| bytes != "0") {
        out.put("max_request", Yaml::word(format!("{bytes}B")));
    }
    part.below("tls").into_iter().for_each(|tls| access::put_server_tls(conversion, tls, &mut out));
    if let Some(auth) = part.body.take("auth") {
        auth.body().iter().for_each(|body| body.mark_all_read());
        let at = SourceSection { at: auth.at, ..part };
        out.put("auth", otlp::server_auth(conversion, at, "receive.remote_write", find(&auth.value)));
    }
    put(conversion, part, out);
}

/// Replaces `localhost` or a missing host, because a listener needs an IP address.
fn with_ip(address: Text) -> Text {
    match address.plain().and_then(|plain| plain.strip_prefix("localhost:")) {
        Some(port) => Text::from(format!("127.0.0.1:{port}")),
        None => otlp::address(address),
    }
}

fn put(conversion: &mut Conversion, part: SourceSection<'_>, mut out: Map) {
    conversion.finish(part, &IRRELEVANT);
    if matches!(conversion.out.get("receive"), Some(Yaml::Map(before)) if before.has("remote_write")) {
        let what = "there is only one `receive.remote_write`, and an earlier component uses it";
        return conversion.lost(part, part.at, what, "point its senders at the port of the first receiver");
    }
    if !out.has("auth") && out.find(&["tls".into(), "client_ca_file".into()]).is_some() {
        out.put("auth", Yaml::word("mtls"));
    } else if !out.has("auth") {
        out.put("auth", Yaml::word("none"));
        out.note("auth", "as before, any client that reaches this port may send");
    }
    let receive = conversion.out.at(&["receive"]);
    receive.put("remote_write", out);
    receive.note("remote_write", part.id);
    conversion.kept(part, "receive.remote_write");
}

#[cfg(test)]
mod tests {
    use crate::{Converted, Input, SourceFormat, convert};

    /// Returns the result, and its YAML without spaces and quotes.
    fn converted(from: SourceFormat, text: &str) -> (Converted, String) {
        let result =
            convert(from, vec![Input { name: "in".into(), text: text.into() }]).unwrap_or_else(|e| panic!("{e}"));
        let yaml = result.yaml.replace([' ', '"', '\''], "");
        (result, yaml)
    }

    #[test]
    fn alloys_listener_keeps_its_address() {
        for (http, listen) in [
            ("", "listen:0.0.0.0:8080"),
            ("http {\n listen_address = \"::1\"\n listen_port = 9999\n conn_limit = 0\n}", "listen:[::1]:9999"),
        ] {
            let text = format!(
                "prometheus.receive_http \"in\" {{\n{http}\nforward_to = [prometheus.remote_write.out.receiver]\n}}\n\
                 prometheus.remote_write \"out\" {{\nendpoint {{\nurl = \"http://mimir/api/v1/push\"\n}}\n}}\n"
            );
            let (result, yaml) = converted(SourceFormat::Alloy, &text);
            assert!(result.losses.is_empty(), "{:?}", result.losses);
            assert!(yaml.contains(listen) && yaml.contains("auth:none") && !yaml.contains("max_conn"), "{yaml}");
        }
    }

    #[test]
    fn the_collectors_receiver_keeps_its_address_and_is_never_opened_by_a_lost_authenticator() {
        let text = "receivers: { prometheusremotewrite: { auth: { authenticator: oidc } } }\n\
                    exporters: { prometheusremotewrite: { endpoint: 'http://mimir/api/v1/push' } }\n\
                    service: { pipelines: { metrics: { receivers: [ prometheusremotewrite ], \
                    exporters: [ prometheusremotewrite ] } } }\n";
        let (result, yaml) = converted(SourceFormat::Otelcol, text);
        assert!(yaml.contains("listen:127.0.0.1:9090") && yaml.contains("bearer_file"), "{yaml}");
        assert!(result.report.contains("receive.remote_write.auth.bearer_file"), "{}", result.report);
    }
}
