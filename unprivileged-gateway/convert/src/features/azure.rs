//! Converts Azure's identities: `azuread` of Prometheus, Alloy and Grafana Agent, and the Collector's auth extension.

use crate::conversion::{Conversion, SourceSection};
use crate::report::Cost;
use crate::value::{Body, Text};
use crate::yaml_output::{Map, Yaml};

pub(crate) fn put_azuread(conversion: &mut Conversion, destination: SourceSection<'_>, out: &mut Map) {
    let Some(part) = destination.below("azuread") else { return };
    let mut azure = Map::default();
    if part.body.peek("certificate").is_some() {
        return certificate(conversion, part);
    }
    if let Some(sdk) = part.below("sdk") {
        from_variables(conversion, sdk);
        if conversion.text(sdk, "tenant_id").is_some_and(|tenant| !tenant.is_empty()) {
            conversion.changed(
                sdk,
                "the tenant comes from AZURE_TENANT_ID instead of `sdk.tenant_id`",
                "set that variable",
            );
        }
    } else if !put_identity(conversion, part, "oauth", "token_file_path", &mut azure) {
        return without_identity(conversion, part);
    }
    conversion.put_text(part, "cloud", &mut azure, "cloud");
    conversion.put_text(part, "scope", &mut azure, "scope");
    if !azure.has("scope") {
        let what = "Azure Monitor drops samples that are older than 20 minutes, and a backlog can be older than that";
        conversion.costly(
            Cost::Missing,
            part,
            what,
            "set `max_age: 19m`, so that old samples do not delay new ones (docs/guides/azure.md)",
        );
    }
    out.put("azuread", azure);
}

/// Converts the extension `azure_auth` for the exporter whose address is in `out`.
pub(crate) fn put_extension(conversion: &mut Conversion, part: SourceSection<'_>, out: &mut Map) {
    let application = part.body.peek("service_principal").and_then(|entry| entry.body());
    if application.is_some_and(|body| body.peek("client_secret").is_none()) {
        return certificate(conversion, part);
    }
    let mut azure = Map::default();
    let is_default = conversion.flag(part, "use_default") == Some(true);
    if !put_identity(conversion, part, "service_principal", "federated_token_file", &mut azure) {
        if !is_default {
            return without_identity(conversion, part);
        }
        from_variables(conversion, part);
    }
    let scopes = conversion.texts(part, "scopes");
    if scopes.len() > 1 {
        conversion.lost(
            part,
            part.at,
            "only the first of its `scopes` is requested",
            "use one destination for each scope",
        );
    }
    match scopes.into_iter().next().or_else(|| scope_of_host(out)) {
        Some(scope) => azure.put("scope", Yaml::Text(scope)),
        None => {
            let what = "its scope was derived from the exporter's host, which is a variable, so it now defaults to \
                Azure Monitor";
            conversion.lost(part, part.at, what, "set `azuread.scope`");
        }
    }
    out.put("azuread", azure);
    conversion.finish(part, &[("server", "applies only to receivers")]);
}

/// The extension requests `https://HOST/.default` if it has no scopes.
fn scope_of_host(destination: &Map) -> Option<Text> {
    let Yaml::Text(address) = destination.get("url").or(destination.get("endpoint"))? else { return None };
    let start = address.opening();
    let rest = start.split_once("://").map_or(start, |(_, rest)| rest);
    let host = rest.split_once('/').map(|(host, _)| host).or(address.plain().map(|_| rest))?;
    Some(Text::from(format!("https://{host}/.default")))
}

/// Writes the identity that `part` names, and returns whether there is one. The programs differ in the names of two
/// keys.
fn put_identity(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    application_key: &str,
    token_file_key: &str,
    out: &mut Map,
) -> bool {
    // If several are set, the Collector uses the first of this list. The others are reported as unread.
    let keys = [
        (application_key, "oauth"),
        ("managed_identity", "managed_identity"),
        ("workload_identity", "workload_identity"),
    ];
    let Some((entry, ours)) = keys.into_iter().find_map(|(key, ours)| Some((part.body.take(key)?, ours))) else {
        return false;
    };
    let empty = Body::default();
    let identity = SourceSection { at: entry.at, body: entry.body().unwrap_or(&empty), ..part };
    let out = out.at(&[ours]);
    conversion.put_text(identity, "client_id", out, "client_id");
    if ours != "managed_identity" {
        conversion.put_text(identity, "tenant_id", out, "tenant_id");
    }
    match ours {
        "oauth" => conversion.put_secret(identity, "client_secret", out, "client_secret"),
        "workload_identity" => conversion.put_text(identity, token_file_key, out, "token_file_path"),
        _ => {}
    }
    true
}

fn from_variables(conversion: &mut Conversion, part: SourceSection<'_>) {
    let what = "the AZURE_* variables select a client secret, a workload identity or a managed identity, as before; \
                certificates and Azure CLI logins are not supported";
    conversion.changed(
        part,
        what,
        "give the gateway the same variables, or configure the identity explicitly (docs/guides/azure.md)",
    );
}

fn certificate(conversion: &mut Conversion, part: SourceSection<'_>) {
    part.body.mark_all_used();
    let what = "Azure authentication with a certificate is not supported, so requests have no token";
    conversion.lost(
        part,
        part.at,
        what,
        "configure `azuread` with a workload identity or a client secret (docs/guides/azure.md)",
    );
}

fn without_identity(conversion: &mut Conversion, part: SourceSection<'_>) {
    part.body.mark_all_used();
    let what = "it has no supported Azure identity, so requests have no token";
    conversion.lost(part, part.at, what, "configure `azuread` manually (docs/guides/azure.md)");
}
