//! Converts global settings, the secrets that components export, and derived sections.

use super::graph::ComponentGraph;
use crate::conversion::{Conversion, ExportedSecret, SourceSection};
use crate::features::access;
use crate::graph::Section;
use crate::report::ItemStatus;
use crate::value::{Body, Setting, Value};
use crate::yaml_output::{Map, Yaml};

/// Converts a top-level block that is not a component.
pub(super) fn top(conversion: &mut Conversion, entry: &Setting) {
    let empty = Body::default();
    let name = if entry.label.is_empty() { entry.name.clone() } else { format!("{} \"{}\"", entry.name, entry.label) };
    let part = SourceSection { id: &name, at: entry.at, body: entry.body().unwrap_or(&empty) };
    match entry.name.as_str() {
        "logging" => {
            own_telemetry(conversion, part, "log", "collect its standard error with `logs.journal` or `logs.pods`");
            conversion.finish_without(part, &["level", "format", "destination"], "is replaced by flags");
            conversion.changed(
                part,
                "the gateway logs to standard error, as text on a terminal and as JSON lines otherwise",
                "change the format with `--log-format`, and the level with the variable RUST_LOG",
            );
        }
        "livedebugging" => {
            if conversion.flag(part, "enabled") == Some(true) {
                conversion
                    .graph
                    .local_view
                    .get_or_insert_default()
                    .note("livedebugging: shows recent data in the web UI");
                conversion.kept(part, "local_view");
            }
            conversion.finish(part, &[]);
        }
        "http" => http(conversion, part),
        "tracing" => {
            own_telemetry(conversion, part, "spans", "check whether anything depends on them");
            conversion.finish_without(part, &["sampling_fraction", "sampler"], "is not needed");
            conversion.changed(part, "the gateway's own spans are shown in the web UI and are not exported", "");
        }
        "remotecfg" => conversion.lose(
            part,
            "remote configuration is not supported",
            "keep gateway.yaml in Git, a ConfigMap or NixOS",
        ),
        _ => conversion.lose(part, "this block is not supported", "check whether it is still needed"),
    }
    conversion.finish(part, &[]);
}

/// Reports the connection by which Alloy sent its own log or spans to other components.
fn own_telemetry(conversion: &mut Conversion, part: SourceSection<'_>, what: &str, fix: &str) {
    if let Some(entry) = part.body.take("write_to").filter(|entry| entry.value != Value::List(Vec::new())) {
        conversion.lost(
            part,
            entry.at,
            format!("`write_to` is not supported, so the gateway does not send its own {what}"),
            fix,
        );
    }
}

fn http(conversion: &mut Conversion, part: SourceSection<'_>) {
    let mut out = Map::default();
    if let Some(certificates) = part.below("tls") {
        access::put_server_tls(conversion, certificates, &mut out);
    }
    if let Some(auth) = part.below("auth") {
        if let Some(basic) = auth.below("basic") {
            conversion.put_text(basic, "username", out.at(&["auth", "basic"]), "user");
            conversion.put_secret(basic, "password", out.at(&["auth", "basic"]), "password");
        }
        if auth.body.take("filter").is_some() {
            conversion.changed(
                part,
                "health checks and `/metrics` need no authentication, and everything else requires the password",
                "",
            );
            if let Some(filter) = &auth.below("filter") {
                filter.body.mark_all_used();
            }
        }
    }
    conversion.finish(part, &[]);
    if !out.is_empty() {
        conversion.graph.http = Some(Section::new(out));
        conversion.kept(part, "http");
    }
}

/// Records the components whose export may contain a secret. Their content is not read.
pub(super) fn secrets(conversion: &mut Conversion, graph: &ComponentGraph, at: usize) {
    let part = graph.part(at);
    let kept = match graph.components[at].kind.as_str() {
        "local.file" => ExportedSecret::File(conversion.text(part, "filename").unwrap_or_default()),
        "remote.kubernetes.secret" | "remote.kubernetes.configmap" => {
            let name = |name: &str| match part.body.take(name).map(|entry| &entry.value) {
                Some(Value::Text(text)) => text.plain().unwrap_or("?").to_owned(),
                _ => "?".to_owned(),
            };
            let what = if part.id.contains(".secret") { "the Secret" } else { "the ConfigMap" };
            ExportedSecret::Elsewhere(format!("{what} {}/{}", name("namespace"), name("name")))
        }
        "remote.vault" => ExportedSecret::Elsewhere("Vault".to_owned()),
        "remote.http" | "remote.s3" => ExportedSecret::Elsewhere("the fetched content".to_owned()),
        kind if kind.starts_with("otelcol.auth.") => return auth(conversion, part, kind),
        _ => return,
    };
    conversion.without_effect(part, "the gateway reads the value from a file");
    conversion.report.add(ItemStatus::Kept, part.at, part.id, "became a file path in the settings that used it", "");
    conversion.kept.insert(part.id.to_owned(), kept);
}

/// `otelcol.auth.*` is read by the exporter that refers to it.
fn auth(conversion: &mut Conversion, part: SourceSection<'_>, kind: &str) {
    if ["otelcol.auth.basic", "otelcol.auth.bearer", "otelcol.auth.headers", "otelcol.auth.oauth2"].contains(&kind) {
        conversion
            .kept
            .insert(part.id.to_owned(), ExportedSecret::Elsewhere("the authentication component".to_owned()));
    }
}

/// Converts the credentials of `auth = otelcol.auth.basic.x.handler`.
pub(super) fn handler(conversion: &mut Conversion, graph: &ComponentGraph, at: usize, out: &mut Map) {
    let part = graph.part(at);
    match graph.components[at].kind.as_str() {
        "otelcol.auth.basic" => {
            let basic = part.below("client_auth").unwrap_or(part);
            let inner = out.at(&["basic"]);
            conversion.put_text(basic, "username", inner, "user");
            conversion.put_secret(basic, "password", inner, "password");
        }
        "otelcol.auth.bearer" => access::put_bearer(conversion, part, out),
        "otelcol.auth.oauth2" => out.put("oauth2", access::oauth2(conversion, part)),
        "otelcol.auth.headers" => {
            for one in part.each("header") {
                access::put_set_header(conversion, one, out);
            }
        }
        kind => {
            return conversion.lose(
                part,
                format!("`{kind}` is not supported"),
                "use `basic`, `bearer_file`, `oauth2` or `headers`",
            );
        }
    }
    conversion.finish(part, &[]);
}

/// Writes a disabled `cluster` section for clustered targets, and reports what the operator must fill in.
pub(super) fn cluster(conversion: &mut Conversion, part: SourceSection<'_>) {
    let key = "/etc/bulkhead/secrets/cluster-key";
    conversion.report.add(
        ItemStatus::Secret,
        part.at,
        part.id,
        format!("`{key}`"),
        "store the same secret there on every member, for example from `openssl rand -hex 32`",
    );
    let fix = "copy the addresses of `--cluster.join-addresses` to `cluster.join` and set `enabled: true`, or keep \
        Alloy's flags, which `gateway run` accepts";
    conversion.changed(
        part,
        "Alloy took the cluster's members from its command line; until they are configured, \
        every gateway scrapes every target",
        fix,
    );
    let cluster = conversion.graph.cluster.get_or_insert_default();
    cluster.keys.put("enabled", Yaml::word(false));
    cluster.keys.put("join", Yaml::List(Vec::new()));
    cluster.keys.put("key_file", Yaml::text(key));
    cluster.note("until this is enabled and `join` lists the other members, every gateway scrapes every target");
}
