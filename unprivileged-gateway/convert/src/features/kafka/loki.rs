//! Converts `loki.source.kafka` and `loki.source.azure_event_hubs`, and the jobs of Promtail that they stem from.
//!
//! Those make no labels from a message and use the time of receipt, unless they are told otherwise.

use super::{NEGOTIATED, SOURCE_ORDER, free_id, put_group, put_password, put_tls};
use crate::conversion::{Conversion, SourceSection};
use crate::features::log_sources::{self, Sources, labels};
use crate::graph::SourceKind;
use crate::yaml_output::{Map, Yaml};

const IRRELEVANT: [(&str, &str); 2] = [("version", NEGOTIATED), ("assignor", NEGOTIATED)];

/// What differs between the programs.
#[derive(Clone, Copy)]
pub(crate) struct Naming<'a> {
    /// It names the source.
    pub(crate) stem: &'a str,
    pub(crate) default_group: &'a str,
}

pub(crate) fn kafka(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    rules: &[SourceSection<'_>],
    naming: Naming<'_>,
) -> Sources {
    let mut out = Map::default();
    out.put_list("brokers", conversion.texts(part, "brokers"));
    out.put("tls", Yaml::word("off"));
    if let Some(authentication) = part.below("authentication") {
        put_authentication(conversion, authentication, &mut out);
    }
    out.at(&["topics"]).put_list("logs", conversion.texts(part, "topics"));
    out.put("encoding", Yaml::word("lines"));
    write(conversion, part, rules, naming, out)
}

fn put_authentication(conversion: &mut Conversion, part: SourceSection<'_>, out: &mut Map) {
    let kind = conversion.plain(part, "type").unwrap_or_default();
    if kind == "ssl" {
        out.put("tls", Map::default());
        if let Some(tls) = part.below("tls_config") {
            put_tls(conversion, tls, out);
        }
    }
    if kind == "sasl"
        && let Some(sasl) = part.below("sasl_config")
    {
        put_sasl(conversion, sasl, out);
    }
    conversion.without_effect(part, "the `type` of the authentication does not use it");
}

fn put_sasl(conversion: &mut Conversion, sasl: SourceSection<'_>, out: &mut Map) {
    let has_tls = conversion.flag(sasl, "use_tls") == Some(true);
    // Azure is the only provider of tokens.
    if let Some(oauth) = sasl.below("oauth_config") {
        sasl.body.take("mechanism");
        oauth.body.take("token_provider");
        let scope = conversion.texts(oauth, "scopes").into_iter().next();
        out.at(&["azuread"]).put_if_set("scope", scope.map(Yaml::Text));
    } else {
        put_password(conversion, sasl, "user", out);
    }
    // Promtail has the certificates beside the password.
    if has_tls {
        put_tls(conversion, sasl.below("tls_config").unwrap_or(sasl), out);
    }
}

pub(crate) fn event_hubs(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    rules: &[SourceSection<'_>],
    naming: Naming<'_>,
) -> Sources {
    let mut out = Map::default();
    conversion.put_text(part, "fully_qualified_namespace", out.at(&["event_hubs"]), "namespace");
    // Promtail has only a connection string, and no block for it.
    let authentication = part.below("authentication").unwrap_or(part);
    if conversion.plain(authentication, "mechanism").as_deref() == Some("oauth") {
        let scope = conversion.texts(authentication, "scopes").into_iter().next();
        out.at(&["azuread"]).put_if_set("scope", scope.map(Yaml::Text));
    } else {
        conversion.put_secret(authentication, "connection_string", out.at(&["event_hubs"]), "connection_string");
    }
    out.at(&["topics"]).put_list("logs", conversion.texts(part, "event_hubs"));
    out.put("encoding", Yaml::word("azure_resource_logs"));

    if conversion.flag(part, "disallow_custom_messages") != Some(true) {
        let what = "a message that is not a resource log of Azure is quarantined, and no longer becomes a line";
        conversion.changed(part, what, "read event hubs with other messages with `encoding: lines`");
    }
    write(conversion, part, rules, naming, out)
}

fn write(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    rules: &[SourceSection<'_>],
    naming: Naming<'_>,
    mut out: Map,
) -> Sources {
    if out.map(&["topics"]).is_none_or(Map::is_empty) {
        conversion.lose(part, "it has no topic", "add a source below `receive.kafka`");
        return Sources::default();
    }

    put_group(conversion, part, naming.default_group, &mut out);
    out.put("field_labels", Map::default());
    labels::put_all(conversion, part, SourceKind::Kafka, rules, &mut out);
    if conversion.flag(part, "use_incoming_timestamp") != Some(true) {
        out.put("time", Yaml::word("receipt"));
    }
    conversion.finish(part, &IRRELEVANT);
    out.order(&SOURCE_ORDER);
    let id = free_id(conversion, SourceKind::Kafka, naming.stem);
    log_sources::add(conversion, part, id, out)
}
