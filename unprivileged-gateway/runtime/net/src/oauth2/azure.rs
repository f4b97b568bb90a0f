//! Requests tokens for Azure's identities, and explains the errors of Microsoft Entra and of the metadata service.

use super::TokenError;
use super::request::{self, IssuedToken, TokenRequest, TokenRequestError};
use crate::http::{HttpClient, one_line};
use config::{AzureAd, AzureIdentity, SecretError, SecretMask, SecretSource, mask_url};
use serde_json::Value;

const METADATA_API_VERSION: &str = "2018-02-01";
const ASSERTION_TYPE: &str = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer";
/// Errors are shortened when they are shown, and the advice after the server's text must survive that.
const DESCRIPTION_CHARS_MAX: usize = 450;

pub(super) async fn fetch(azure: &AzureAd, client: &HttpClient) -> Result<IssuedToken, TokenError> {
    let url = azure.token_url();
    let scope = azure.scope();
    let mut secrets = SecretMask::default();
    let mut post = |client_id: &str, name: &str, source: &SecretSource, more: &[(&str, &str)]| {
        let secret = source.read()?;
        secrets.add(secret.expose());
        let fields =
            [("grant_type", "client_credentials"), ("client_id", client_id), ("scope", scope), (name, secret.expose())];
        Ok::<_, SecretError>(TokenRequest::post_form(&url, &[&fields, more].concat()))
    };
    let request = match &azure.identity {
        AzureIdentity::ClientSecret(application) => {
            post(&application.client_id, "client_secret", &application.client_secret, &[])?
        }
        AzureIdentity::Workload(workload) => {
            if let Some((key, variable)) = workload.missing().next() {
                return Err(TokenError::IncompleteIdentity { key, variable });
            }
            let file = SecretSource::File(workload.token_file_path.clone());
            let client_id = workload.client_id.as_deref().unwrap_or_default();
            post(client_id, "client_assertion", &file, &[("client_assertion_type", ASSERTION_TYPE)])
                .map_err(|error| TokenError::FederatedToken(error.into()))?
        }
        AzureIdentity::Managed(managed) => {
            let resource = scope.strip_suffix("/.default").unwrap_or(scope);
            let mut query = vec![("api-version", METADATA_API_VERSION), ("resource", resource)];
            if !managed.client_id.is_empty() {
                query.push(("client_id", managed.client_id.as_str()));
            }
            TokenRequest::get(format!("{url}?{}", request::encode(&query))).header("metadata", "true")
        }
    };
    let result = request::send(client, request, &secrets).await;
    let is_managed = matches!(azure.identity, AzureIdentity::Managed(_));
    result.map_err(|error| TokenError::AzureRequest { url: mask_url(&url), error, is_managed })
}

/// Returns the server's error with Entra's code, followed by what to do.
pub(super) fn explain(error: &TokenRequestError, is_managed: bool) -> String {
    let TokenRequestError::Rejected { status, body } = error else {
        let advice = if is_managed {
            "a managed identity needs the metadata service of an Azure VM; in a pod, use `workload_identity`"
        } else {
            "check `cloud` and `authority_host`, and that the firewall or the proxy allows this host"
        };
        return format!("{error}; {advice}");
    };
    let json: Value = serde_json::from_str(body).unwrap_or_default();
    let description = json["error_description"].as_str().unwrap_or(body);
    let code = entra_code(description).or(json["error_codes"][0].as_u64());
    let advice = match (code.and_then(advice_for), status.as_u16()) {
        (Some(advice), _) => advice,
        (None, 429 | 500..) => "this is usually temporary, and the request will be retried",
        (None, 404 | 410) if is_managed => "the metadata service may be updating, and the request will be retried",
        (None, _) if is_managed => {
            "assign the identity to this virtual machine or scale set, and set `client_id` if it is user-assigned"
        }
        (None, _) if code.is_some() => "look the code up at https://login.microsoftonline.com/error",
        (None, _) => "check `tenant_id`, `cloud` and `authority_host`",
    };
    // The trace and the timestamp differ each time, which would make every failure look like a new one.
    let description = description.split("Trace ID:").next().unwrap_or_default();
    let description: String = description.chars().take(DESCRIPTION_CHARS_MAX).collect();
    let name = code.map(|code| format!("AADSTS{code}")).filter(|name| !description.contains(name));
    let name = name.map_or(String::new(), |name| format!("{name}: "));
    format!("HTTP {status}: {name}{}; {advice}", one_line(description.as_bytes()).trim_end_matches('.'))
}

fn entra_code(description: &str) -> Option<u64> {
    let (_, rest) = description.split_once("AADSTS")?;
    rest.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
}

fn advice_for(code: u64) -> Option<&'static str> {
    Some(match code {
        70021 | 70025 | 700_211..=700_213 => {
            "give the identity a federated credential with the cluster's OIDC issuer, the subject \
             system:serviceaccount:NAMESPACE:NAME and the audience api://AzureADTokenExchange; a new one takes a few \
             minutes to apply"
        }
        700_024 => "the federated token has expired; check that the kubelet renews its file, and the node's clock",
        7_000_215 => "use the value of the client secret, not its ID",
        7_000_222 => "the client secret has expired; create a new one",
        700_016 => "check `client_id`, and that the identity belongs to the tenant in `tenant_id`",
        7_000_112 => "the application is disabled; enable it in Microsoft Entra",
        90002 | 900_021 | 900_023 => "check `tenant_id` and `cloud`",
        90038 | 900_382 => "the tenant is in another cloud; check `cloud`",
        70011 | 500_011 | 1_002_012 => "check `scope`, and that its resource exists in this tenant and cloud",
        501_051 => "assign the identity an application role of the resource in `scope`",
        53003 => "a Conditional Access policy blocks this identity; ask the tenant's administrator",
        _ => return None,
    })
}
