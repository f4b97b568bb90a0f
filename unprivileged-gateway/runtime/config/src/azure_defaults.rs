//! Completes each `azuread` from the variables that Azure's libraries read.
//!
//! The values become defaults in the tree, so `config print --explain` shows which variable each one came from. An
//! explicit key always takes precedence.

use crate::azure::{CLIENT_ID, TENANT_ID};
use crate::yaml_tree::{Entry, Node, Value};
use crate::{AzureAd, AzureCloud};

const CLIENT_SECRET: &str = "AZURE_CLIENT_SECRET";
const TOKEN_FILE: &str = "AZURE_FEDERATED_TOKEN_FILE";
const AUTHORITY_HOST: &str = "AZURE_AUTHORITY_HOST";
const METADATA_ENDPOINT: &str = "AZURE_POD_IDENTITY_AUTHORITY_HOST";

const WORKLOAD: &str = AzureAd::IDENTITY_KEYS[0];
const MANAGED: &str = AzureAd::IDENTITY_KEYS[1];
const APPLICATION: &str = AzureAd::IDENTITY_KEYS[2];

/// Returns the value of a variable that is set and not empty.
type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

/// A default value that comes from an environment variable.
pub(crate) struct VariableDefault {
    pub(crate) path: Vec<String>,
    pub(crate) value: String,
    pub(crate) variable: &'static str,
}

/// Decides the identity of each destination and each source of Kafka, and returns the defaults that follow from it.
pub(crate) fn resolve(tree: &mut Node, variable: Variables<'_>) -> Vec<VariableDefault> {
    let mut defaults = Vec::new();
    for section in entries(tree).filter(|entry| entry.key == "send" || entry.key == "receive") {
        for kind in entries(&mut section.node) {
            for client in entries(&mut kind.node) {
                let Some(azure) = entries(&mut client.node).find(|entry| entry.key == "azuread") else { continue };
                prefer_federated_token(&mut azure.node, variable);
                for (keys, variable, value) in values(&azure.node, variable) {
                    let path = [&section.key[..], &kind.key, &client.key, "azuread"].into_iter().chain(keys);
                    defaults.push(VariableDefault { path: path.map(str::to_owned).collect(), value, variable });
                }
            }
        }
    }
    defaults
}

fn entries(node: &mut Node) -> std::slice::IterMut<'_, Entry> {
    match &mut node.value {
        Value::Map(entries) => entries.iter_mut(),
        _ => Default::default(),
    }
}

/// Turns a user-assigned identity into the pod's workload identity if both are the same identity. On AKS such an
/// identity is usually not assigned to the node, so the metadata service would not know it.
fn prefer_federated_token(azure: &mut Node, variable: Variables<'_>) {
    let Some(managed) = azure.entry(MANAGED).filter(|_| azure.entry(WORKLOAD).is_none()) else { return };
    let Some(Value::Scalar(client_id)) = managed.node.entry("client_id").map(|entry| &entry.node.value) else { return };
    let is_same = variable(CLIENT_ID).is_none_or(|id| id.eq_ignore_ascii_case(&client_id.text));
    let is_federated = variable(TOKEN_FILE).is_some() && variable(TENANT_ID).is_some();
    let has_other_keys = matches!(&managed.node.value, Value::Map(keys) if keys.len() > 1);
    if is_same && is_federated && !has_other_keys && !client_id.text.is_empty() {
        for entry in entries(azure).filter(|entry| entry.key == MANAGED) {
            entry.key = WORKLOAD.to_owned();
        }
    }
}

/// Returns the keys below one `azuread` that variables provide, each with the variable and its value.
fn values(azure: &Node, variable: Variables<'_>) -> Vec<(Vec<&'static str>, &'static str, String)> {
    let written = AzureAd::IDENTITY_KEYS.into_iter().find(|key| azure.entry(key).is_some());
    // This is the order in which Azure's libraries try them.
    let identity = written.unwrap_or_else(|| {
        if [CLIENT_SECRET, CLIENT_ID, TENANT_ID].iter().all(|name| variable(name).is_some()) {
            APPLICATION
        } else if variable(TOKEN_FILE).is_some() {
            WORKLOAD
        } else {
            MANAGED
        }
    });
    let keys: &[(&str, &str)] = match (identity, written) {
        (WORKLOAD, _) => &[("client_id", CLIENT_ID), ("tenant_id", TENANT_ID), ("token_file_path", TOKEN_FILE)],
        (MANAGED, Some(_)) => &[("endpoint", METADATA_ENDPOINT)],
        (MANAGED, None) => &[("endpoint", METADATA_ENDPOINT), ("client_id", CLIENT_ID)],
        (_, Some(_)) => &[],
        (_, None) => &[("client_id", CLIENT_ID), ("tenant_id", TENANT_ID), ("client_secret", CLIENT_SECRET)],
    };
    let mut values: Vec<_> =
        keys.iter().filter_map(|(key, name)| Some((vec![identity, *key], *name, variable(name)?))).collect();
    if let Some(host) = variable(AUTHORITY_HOST).filter(|_| identity != MANAGED) {
        let host = if host.contains("://") { host } else { format!("https://{host}") };
        // The variable names the cluster's cloud, which must not get the secret of an application in another one.
        if azure.entry("cloud").is_none() || AzureCloud::of_authority_host(&host).is_none() {
            values.push((vec!["authority_host"], AUTHORITY_HOST, host));
        }
    }
    values
}
