//! Settings of `azuread`, the Azure identity of a destination. The keys are the same as in Prometheus.
//!
//! [`crate::azure_defaults`] fills in values from the `AZURE_*` variables while the configuration is loaded, so nothing
//! else reads them. Limitations: an application cannot use a certificate, and a managed identity needs the metadata
//! service of a virtual machine. App Service and Azure Arc use other protocols.

#[cfg(test)]
mod tests;

use crate::ClientTls;
use crate::secret::{Secret, SecretSource};
use crate::server::{one_of, split};
use crate::unit::PathText;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// The variables that identify a workload.
pub(crate) const CLIENT_ID: &str = "AZURE_CLIENT_ID";
pub(crate) const TENANT_ID: &str = "AZURE_TENANT_ID";
/// The instance metadata service, which every Azure virtual machine reaches at this address.
const METADATA_ENDPOINT: &str = "http://169.254.169.254";
/// The path at which the workload identity webhook mounts the federated token.
const FEDERATED_TOKEN_FILE: &str = "/var/run/secrets/azure/tokens/azure-identity-token";

/// An Azure identity, and the cloud and scope of its tokens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "AzureAdKeys", into = "AzureAdKeys")]
pub struct AzureAd {
    pub identity: AzureIdentity,
    pub cloud: Option<AzureCloud>,
    pub scope: Option<String>,
    pub authority_host: Option<String>,
    pub tls: Option<ClientTls>,
}

/// The ways to get a token from Azure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AzureIdentity {
    Workload(WorkloadIdentity),
    Managed(ManagedIdentity),
    ClientSecret(AzureApplication),
}

impl AzureAd {
    /// The keys that select an identity. They are mutually exclusive.
    pub(crate) const IDENTITY_KEYS: [&str; 3] = ["workload_identity", "managed_identity", "oauth"];

    fn cloud(&self) -> AzureCloud {
        let of_host = || AzureCloud::of_authority_host(self.authority_host.as_deref()?);
        self.cloud.or_else(of_host).unwrap_or(AzureCloud::Public)
    }

    /// Returns the scope that tokens are requested for.
    pub fn scope(&self) -> &str {
        self.scope.as_deref().unwrap_or(self.cloud().monitor_scope())
    }

    /// Returns whether the tokens are meant for Azure Monitor.
    pub fn is_for_monitor(&self) -> bool {
        self.scope().starts_with("https://monitor.azure.")
    }

    /// Returns the URL that issues tokens, without a query. The tenant is empty if it is not known.
    pub fn token_url(&self) -> String {
        let tenant = match &self.identity {
            AzureIdentity::Managed(managed) => {
                let endpoint = managed.endpoint.as_deref().unwrap_or(METADATA_ENDPOINT);
                return format!("{}/metadata/identity/oauth2/token", endpoint.trim_end_matches('/'));
            }
            AzureIdentity::Workload(workload) => workload.tenant_id.as_deref().unwrap_or_default(),
            AzureIdentity::ClientSecret(application) => &application.tenant_id,
        };
        let host = self.authority_host.as_deref().unwrap_or(self.cloud().authority_host());
        format!("{}/{tenant}/oauth2/v2.0/token", host.trim_end_matches('/'))
    }
}

/// One of Azure's separate clouds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub enum AzureCloud {
    #[serde(rename = "AzurePublic")]
    Public,
    #[serde(rename = "AzureGovernment")]
    Government,
    #[serde(rename = "AzureChina")]
    China,
}

impl AzureCloud {
    fn authority_host(self) -> &'static str {
        match self {
            AzureCloud::Public => "https://login.microsoftonline.com",
            AzureCloud::Government => "https://login.microsoftonline.us",
            AzureCloud::China => "https://login.chinacloudapi.cn",
        }
    }

    /// The two slashes are intended: the name of the resource ends in one.
    fn monitor_scope(self) -> &'static str {
        match self {
            AzureCloud::Public => "https://monitor.azure.com//.default",
            AzureCloud::Government => "https://monitor.azure.us//.default",
            AzureCloud::China => "https://monitor.azure.cn//.default",
        }
    }

    pub(crate) fn of_authority_host(url: &str) -> Option<AzureCloud> {
        let is_host = |cloud: &AzureCloud| url.trim_end_matches('/').eq_ignore_ascii_case(cloud.authority_host());
        [AzureCloud::Public, AzureCloud::Government, AzureCloud::China].into_iter().find(is_host)
    }
}

/// The identity of a pod, which exchanges its service account token for a Microsoft Entra token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct WorkloadIdentity {
    /// The client ID of the managed identity or application. Defaults to `AZURE_CLIENT_ID`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
    /// The ID of the identity's tenant. Defaults to `AZURE_TENANT_ID`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant_id: Option<String>,
    /// The file that contains the federated token. It is read for each token request. If `AZURE_FEDERATED_TOKEN_FILE`
    /// is set, it replaces the default.
    #[serde(default = "federated_token_file")]
    #[schemars(with = "PathText", extend("default" = FEDERATED_TOKEN_FILE))]
    pub token_file_path: PathBuf,
}

impl WorkloadIdentity {
    /// The help text for a pod into which the webhook has not injected the variables and the token.
    pub const SETUP_ADVICE: &str = "give the pod the label `azure.workload.identity/use: \"true\"` and its service \
        account the annotation `azure.workload.identity/client-id`, then restart the pod";

    /// Returns the keys that have no value, each with the variable that would provide one.
    pub fn missing(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        [(&self.client_id, "client_id", CLIENT_ID), (&self.tenant_id, "tenant_id", TENANT_ID)]
            .into_iter()
            .filter_map(|(value, key, variable)| value.is_none().then_some((key, variable)))
    }
}

fn federated_token_file() -> PathBuf {
    FEDERATED_TOKEN_FILE.into()
}

/// An identity that is assigned to this virtual machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ManagedIdentity {
    /// The client ID of a user-assigned identity. If not set or empty, the system-assigned identity is used.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(with = "crate::unit::FreeText")]
    pub client_id: String,
    /// The URL of the metadata service, which is never reached through a proxy. Defaults to
    /// `AZURE_POD_IDENTITY_AUTHORITY_HOST`, or else to Azure's link-local address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "url"))]
    pub endpoint: Option<String>,
}

/// An application that is registered in Microsoft Entra, with its client secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "ApplicationKeys", into = "ApplicationKeys")]
pub struct AzureApplication {
    pub client_id: String,
    pub tenant_id: String,
    pub client_secret: SecretSource,
}

/// An application that is registered in Microsoft Entra, with its client secret.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "AzureApplication")]
struct ApplicationKeys {
    /// The client ID of the application.
    client_id: String,
    /// The ID or domain name of the application's tenant.
    tenant_id: String,
    /// The value of the client secret. Prefer `client_secret_file`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    client_secret: Option<Secret>,
    /// The file that contains the value of the client secret. It is read for each token request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<PathText>")]
    client_secret_file: Option<PathBuf>,
}

impl TryFrom<ApplicationKeys> for AzureApplication {
    type Error = &'static str;

    fn try_from(keys: ApplicationKeys) -> Result<AzureApplication, &'static str> {
        let ApplicationKeys { client_id, tenant_id, client_secret, client_secret_file } = keys;
        let client_secret =
            one_of(client_secret, client_secret_file).ok_or("oauth needs client_secret_file or client_secret")?;
        Ok(AzureApplication { client_id, tenant_id, client_secret })
    }
}

impl From<AzureApplication> for ApplicationKeys {
    fn from(application: AzureApplication) -> ApplicationKeys {
        let AzureApplication { client_id, tenant_id, client_secret } = application;
        let (client_secret, client_secret_file) = split(&client_secret);
        ApplicationKeys { client_id, tenant_id, client_secret, client_secret_file }
    }
}

/// An Azure identity. Without `workload_identity`, `managed_identity` or `oauth`, the `AZURE_*` variables select one.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct AzureAdKeys {
    /// Authenticate with the identity of this pod. With `{}`, all values come from the variables that AKS sets.
    #[serde(skip_serializing_if = "Option::is_none")]
    workload_identity: Option<WorkloadIdentity>,
    /// Authenticate with an identity of this virtual machine. `{}` selects the system-assigned identity.
    #[serde(skip_serializing_if = "Option::is_none")]
    managed_identity: Option<ManagedIdentity>,
    /// Authenticate as an application with a client secret.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<ApplicationKeys>")]
    oauth: Option<AzureApplication>,
    /// The Azure cloud, which determines the login host and the default scope. Defaults to the cloud of
    /// `authority_host`, or else to `AzurePublic`.
    #[serde(skip_serializing_if = "Option::is_none")]
    cloud: Option<AzureCloud>,
    /// The scope of the tokens, such as `api://ID/.default`. Defaults to Azure Monitor in the selected cloud.
    #[serde(skip_serializing_if = "Option::is_none")]
    scope: Option<String>,
    /// The URL of the login host. Defaults to `AZURE_AUTHORITY_HOST`, or else to the login host of the cloud.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "url"))]
    authority_host: Option<String>,
    /// TLS settings for the login host. If not set, the system's CAs are trusted, regardless of the destination's
    /// `tls`.
    #[serde(skip_serializing_if = "Option::is_none")]
    tls: Option<ClientTls>,
}

impl From<AzureAdKeys> for AzureAd {
    fn from(keys: AzureAdKeys) -> AzureAd {
        let AzureAdKeys { workload_identity, managed_identity, oauth, cloud, scope, authority_host, tls } = keys;
        let identity = workload_identity.map(AzureIdentity::Workload).or(oauth.map(AzureIdentity::ClientSecret));
        let identity = identity.unwrap_or_else(|| AzureIdentity::Managed(managed_identity.unwrap_or_default()));
        AzureAd { identity, cloud, scope, authority_host, tls }
    }
}

impl From<AzureAd> for AzureAdKeys {
    fn from(azure: AzureAd) -> AzureAdKeys {
        let AzureAd { identity, cloud, scope, authority_host, tls } = azure;
        let mut keys = AzureAdKeys { cloud, scope, authority_host, tls, ..AzureAdKeys::default() };
        match identity {
            AzureIdentity::Workload(workload) => keys.workload_identity = Some(workload),
            AzureIdentity::Managed(managed) => keys.managed_identity = Some(managed),
            AzureIdentity::ClientSecret(application) => keys.oauth = Some(application),
        }
        keys
    }
}

impl JsonSchema for AzureAd {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "AzureAd".into()
    }
    fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
        AzureAdKeys::json_schema(generator)
    }
}
