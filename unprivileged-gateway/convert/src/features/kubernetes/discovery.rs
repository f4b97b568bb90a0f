//! Converts `kubernetes_sd_configs` and Alloy's `discovery.kubernetes`, which have the same keys.
//!
//! Limitation: a gateway watches one cluster, so the address and the credentials of another API server are not carried
//! over.

use crate::conversion::{Conversion, SourceSection};
use crate::features::relabel::with_node_name;
use crate::report::Cost;
use crate::value::Text;
use crate::yaml_output::{Map, Yaml};

const ROLES: [&str; 6] = ["node", "pod", "service", "endpoints", "endpointslice", "ingress"];
/// The names under which a pod reaches the API server of its own cluster.
const OWN_API_SERVER: [&str; 4] =
    ["kubernetes", "kubernetes.default", "kubernetes.default.svc", "kubernetes.default.svc.cluster.local"];
/// The settings of the HTTP client that talks to the API server.
const CLIENT_KEYS: [&str; 13] = [
    "authorization",
    "basic_auth",
    "bearer_token",
    "bearer_token_file",
    "enable_http2",
    "follow_redirects",
    "http_headers",
    "no_proxy",
    "oauth2",
    "proxy_connect_header",
    "proxy_from_environment",
    "proxy_url",
    "tls_config",
];

/// Returns the keys of a job below `scrape.kubernetes` that select its targets.
pub(crate) fn role_job(conversion: &mut Conversion, part: SourceSection<'_>) -> Option<Map> {
    let role = conversion.plain(part, "role").unwrap_or_default();
    if !ROLES.contains(&role.as_str()) {
        part.body.mark_all_used();
        let fix = format!("add a job below `scrape.kubernetes` with one of the roles {}", ROLES.join(", "));
        conversion.lost(part, part.at, format!("`{role}` is not a role of Kubernetes discovery"), fix);
        return None;
    }
    let mut out = Map::default();
    out.put("role", Yaml::word(&role));
    if let Some(limits) = part.below("namespaces") {
        let names = conversion.texts(limits, "names");
        let is_own = conversion.flag(limits, "own_namespace") == Some(true);
        // Nodes have no namespace, and an empty name stands for all.
        if role != "node" && !names.iter().any(Text::is_empty) {
            if !names.is_empty() {
                out.put("namespaces", Yaml::List(names.into_iter().map(Yaml::Text).collect()));
            }
            if is_own {
                out.put("own_namespace", Yaml::word(true));
                let fix = "install the gateway in the old namespace, or list that one below `namespaces`";
                conversion.costly(Cost::Missing, limits, "`own_namespace` now means the namespace of the gateway", fix);
            }
        }
    }
    for selector in part.each("selectors") {
        let mut one = Map::default();
        for key in ["role", "label", "field"] {
            conversion.put_text(selector, key, &mut one, key);
        }
        if let Some(Yaml::Text(field)) = one.remove("field") {
            one.put("field", Yaml::Text(with_node_name(conversion, selector, field)));
        }
        out.extend("selectors", vec![one.into()]);
    }
    if let Some(attach) = part.below("attach_metadata") {
        for key in ["node", "namespace", "deployment", "job", "cronjob"] {
            if conversion.flag(attach, key) == Some(true) {
                out.at(&["attach_metadata"]).put(key, Yaml::word(true));
            }
        }
    }
    api_server(conversion, part);
    conversion.finish(part, &[]);
    Some(out)
}

/// Converts the keys that configure access to the API server.
pub(crate) fn api_server(conversion: &mut Conversion, part: SourceSection<'_>) {
    if let Some(file) = conversion.text(part, "kubeconfig_file").filter(|file| !file.is_empty()).map(Yaml::Text) {
        let kubernetes = &mut conversion.graph.kubernetes.get_or_insert_default().keys;
        if kubernetes.get("kubeconfig").is_some_and(|earlier| *earlier != file) {
            let what = "a gateway watches one cluster, and an earlier component uses another kubeconfig";
            conversion.lost(part, part.at, what, "run one gateway for each cluster");
        } else {
            kubernetes.put("kubeconfig", file);
            let what = "its kubeconfig is used for all of the gateway's discovery";
            conversion.costly(
                Cost::Missing,
                part,
                what,
                "run a second gateway if other components watched another cluster",
            );
        }
    }
    let server = conversion.text(part, "api_server").filter(|server| !server.is_empty());
    let is_own = |server: &Text| {
        let host = server.plain().and_then(|url| url.trim_start_matches("https://").split([':', '/']).next());
        host.is_some_and(|host| OWN_API_SERVER.contains(&host.trim_end_matches('.')))
    };
    match &server {
        Some(server) if is_own(server) => {
            conversion.changed(part, "the API server is reached with the gateway's own service account", "");
        }
        Some(_) => {
            let what = "`api_server` is not converted, so objects are discovered in the gateway's own cluster";
            conversion.lost(
                part,
                part.at,
                what,
                "create a kubeconfig for that server, and set `kubernetes.kubeconfig` to it",
            );
        }
        None => {}
    }
    // Without `api_server` the old programs allow only the defaults of these keys.
    for entry in CLIENT_KEYS.into_iter().flat_map(|key| part.body.all(key)) {
        if let Some(body) = &entry.body() {
            body.mark_all_used();
        }
    }
}
