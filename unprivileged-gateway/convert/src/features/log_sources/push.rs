//! Converts the listeners for Loki's push API to `receive.loki`.
//!
//! All the old programs replace the times of the entries unless they are told otherwise.

use super::{Sources, labels};
use crate::conversion::{Conversion, SourceSection};
use crate::features::listener::{self, FindAuth, IRRELEVANT};
use crate::features::{access, tenants};
use crate::graph::SourceKind;
use crate::yaml_output::{Map, Yaml};

/// Converts `loki.source.api`, which passes the sender's tenant on.
pub(crate) fn alloy(conversion: &mut Conversion, part: SourceSection<'_>, rules: &[SourceSection<'_>]) -> Sources {
    let mut out = listener::alloy(conversion, part);
    conversion.put_size(part, "max_send_message_size", &mut out, "max_request");
    out.put("tenant_header", Yaml::word(tenants::HEADER));
    loki(conversion, part, rules, out)
}

pub(crate) fn promtail(conversion: &mut Conversion, part: SourceSection<'_>, rules: &[SourceSection<'_>]) -> Sources {
    let server = part.below("server");
    let mut out = listener::server(conversion, server, "http_", "80");
    if let Some(server) = server {
        if let Some(tls) = server.below("http_tls_config") {
            access::put_server_tls(conversion, tls, &mut out);
        }
        if let Some(prefix) = server.body.take("http_path_prefix") {
            conversion.lost(server, prefix.at, "`server.http_path_prefix` is not supported", "");
        }
        conversion.without_effect(server, "it concerns gRPC, timeouts or the process log");
    }
    loki(conversion, part, rules, out)
}

fn loki(conversion: &mut Conversion, part: SourceSection<'_>, rules: &[SourceSection<'_>], mut out: Map) -> Sources {
    labels::put_all(conversion, part, SourceKind::Push, rules, &mut out);
    let sources = write(conversion, part, out);
    conversion.finish(part, &IRRELEVANT);
    sources
}

pub(super) fn collector(conversion: &mut Conversion, part: SourceSection<'_>, find: FindAuth<'_>) -> Sources {
    let protocols = part.below("protocols");
    if let Some(grpc) = protocols.and_then(|protocols| protocols.body.take("grpc")) {
        if let Some(body) = &grpc.body() {
            body.mark_all_used();
        }
        conversion.lost(part, grpc.at, "pushes over gRPC are not accepted", "let its senders push over HTTP");
    }
    // A key without a value opens the listener too.
    let Some(entry) = protocols.and_then(|protocols| protocols.body.take("http")) else { return Sources::default() };
    let empty = Default::default();
    let http = SourceSection { at: entry.at, body: entry.body().unwrap_or(&empty), ..part };
    let out = listener::collector(conversion, http, "localhost:3500", "receive.loki", find);
    conversion.finish(http, &IRRELEVANT);
    write(conversion, part, out)
}

fn write(conversion: &mut Conversion, part: SourceSection<'_>, mut out: Map) -> Sources {
    if conversion.flag(part, "use_incoming_timestamp") != Some(true) {
        out.put("time", Yaml::word("receipt"));
    }
    listener::put_default_auth(&mut out);
    out.order(&["listen", "tls", "auth"]);
    conversion.has_unknown_labels = true;
    super::add(conversion, part, SourceKind::Push, out)
}
