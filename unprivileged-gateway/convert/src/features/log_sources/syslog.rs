//! Converts syslog listeners to entries of `receive.syslog`.
//!
//! Alloy and Promtail make no labels from a message and use the time of receipt, unless they are told otherwise.

use super::{Sources, labels};
use crate::conversion::{Conversion, SourceSection};
use crate::features::{access, listener};
use crate::graph::SourceKind;
use crate::unit;
use crate::value::Text;
use crate::yaml_output::{Map, Yaml};

const DETECTED: &str = "is not needed, because the format and the framing are detected";
const ALWAYS: &str = "is always enabled";
const IRRELEVANT: [(&str, &str); 19] = [
    ("syslog_format", DETECTED),
    ("protocol", DETECTED),
    ("enable_octet_counting", DETECTED),
    ("non_transparent_framing_trailer", DETECTED),
    ("rfc3164_cisco_components", DETECTED),
    ("allow_skip_pri_header", ALWAYS),
    ("label_structured_data", ALWAYS),
    ("rfc3164_default_to_current_year", ALWAYS),
    ("rfc5424_allow_empty_msg", ALWAYS),
    ("idle_timeout", "is not needed"),
    ("udp_queue_size", "is not needed"),
    ("udp_host_cache_size", "is not needed"),
    ("max_octets", "is replaced by `max_message`"),
    ("on_error", "is not needed, because a message that cannot be parsed arrives as text"),
    ("add_attributes", "is replaced by the field `sender_address`"),
    ("async", "is not needed"),
    ("one_log_per_packet", "is not needed"),
    ("preserve_leading_whitespaces", "is not needed"),
    ("preserve_trailing_whitespaces", "is not needed"),
];

/// The default of `max_message`, which is above the old programs' 8 KiB.
const MESSAGE_BYTES_DEFAULT: u64 = 64 << 10;

/// Converts a `listener` of Alloy, or the `syslog` of a job of Promtail.
pub(crate) fn loki(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    rules: &[SourceSection<'_>],
    stem: &str,
) -> Sources {
    let mut out = Map::default();
    let protocol = conversion.plain(part, "protocol").or_else(|| conversion.plain(part, "listen_protocol"));
    let protocol = if protocol.is_some_and(|name| name.eq_ignore_ascii_case("udp")) { "udp" } else { "tcp" };
    let address = conversion.text(part, "address").or_else(|| conversion.text(part, "listen_address"));
    out.put_if_set(protocol, address.map(|address| Yaml::Text(listener::with_ip(address))));
    match part.below("tls_config") {
        Some(tls) if protocol == "tcp" => put_tls(conversion, tls, &mut out),
        unused => {
            if let Some(tls) = &unused {
                conversion.without_effect(*tls, "UDP has no TLS");
            }
        }
    }
    out.put("field_labels", Map::default());
    labels::put_all(conversion, part, SourceKind::Syslog, rules, &mut out);
    match conversion.flag(part, "use_incoming_timestamp") {
        Some(true) => out.put("time_zone", Yaml::word("UTC")),
        _ => out.put("time", Yaml::word("receipt")),
    }
    let limit = conversion.plain(part, "max_message_length").and_then(|bytes| bytes.parse::<u64>().ok());
    let limit = limit.filter(|bytes| *bytes > MESSAGE_BYTES_DEFAULT);
    out.put_if_set("max_message", limit.map(|bytes| Yaml::word(format!("{bytes}B"))));
    let is_raw = conversion.plain(part, "syslog_format").as_deref() == Some("raw");
    if conversion.flag(part, "use_rfc5424_message") == Some(true) || is_raw {
        let what = "the line is the text of a message, and no longer includes its header";
        conversion.lost(part, part.at, what, "query the header's fields as structured metadata");
    }
    conversion.changed(part, "the fields of a message's header also arrive, as structured metadata", "");
    conversion.finish(part, &IRRELEVANT);
    write(conversion, part, stem, out)
}

/// In these programs, `ca_file` verifies the clients.
fn put_tls(conversion: &mut Conversion, tls: SourceSection<'_>, out: &mut Map) {
    let mut ca = conversion.text(tls, "ca_file").filter(|path| !path.is_empty()).map(Yaml::Text);
    if tls.body.take("ca_pem").is_some() && ca.is_none() {
        ca = Some(conversion.new_secret(tls, "ca_pem"));
    }
    access::put_server_tls(conversion, tls, out);
    out.at(&["tls"]).put_if_set("client_ca_file", ca);
}

pub(super) fn collector(conversion: &mut Conversion, part: SourceSection<'_>, stem: &str) -> Sources {
    let mut out = Map::default();
    for protocol in ["udp", "tcp"] {
        let Some(socket) = part.below(protocol) else { continue };
        let address = conversion.text(socket, "listen_address");
        out.put_if_set(protocol, address.map(|address| Yaml::Text(listener::with_ip(address))));
        if let Some(tls) = socket.below("tls") {
            access::put_server_tls(conversion, tls, &mut out);
        }
        let limit = conversion.plain(socket, "max_log_size").and_then(|size| unit::size(&size));
        out.put_if_set("max_message", limit.or((protocol == "tcp").then(|| "1MiB".to_owned())).map(Yaml::Word));
        conversion.finish(socket, &IRRELEVANT);
    }
    out.put("time_zone", Yaml::Text(conversion.text(part, "location").unwrap_or_else(|| Text::from("UTC"))));
    conversion.skip(part, &IRRELEVANT);
    let what = "the body is the text of a message without its header, and the header's fields have other names";
    conversion.changed(part, what, "check queries for the attributes `appname`, `hostname` and `message`");
    write(conversion, part, stem, out)
}

fn write(conversion: &mut Conversion, part: SourceSection<'_>, stem: &str, mut out: Map) -> Sources {
    if !out.has("udp") && !out.has("tcp") {
        conversion.lost(part, part.at, "it has no address", "add a listener below `receive.syslog`");
        return Sources::default();
    }
    listener::put_default_auth(&mut out);
    out.order(&["udp", "tcp", "tls", "auth", "labels"]);
    let id = conversion.graph.sources.free_id(SourceKind::Syslog, stem);
    super::add(conversion, part, id, out)
}
