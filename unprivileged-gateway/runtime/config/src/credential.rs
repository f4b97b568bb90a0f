//! The credential of a destination, which provides its `Authorization` header.
//!
//! A destination has at most one. Masking and `gateway check` learn about its secrets and files only from
//! [`Credential::secrets`], so a new kind does not compile until it names them.

use crate::secret::{Secret, SecretSource};
use crate::server::{one_of, split};
use crate::unit::PathText;
use crate::{AzureAd, AzureIdentity, Basic, ClientTls, OAuth2};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// The authentication method of a destination.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "CredentialKeys", into = "CredentialKeys")]
pub enum Credential {
    #[default]
    None,
    Basic(Basic),
    Bearer(SecretSource),
    OAuth2(Box<OAuth2>),
    AzureAd(Box<AzureAd>),
}

/// A secret of a credential, and where it is configured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CredentialSecret {
    /// The key below the destination that holds the secret or names its file.
    pub key: &'static str,
    pub source: SecretSource,
}

impl Credential {
    /// The keys that select a credential. They are mutually exclusive.
    pub(crate) const KEYS: [&str; 5] = ["bearer_file", "bearer", "basic", "oauth2", "azuread"];

    /// Returns the configured secrets. A token that is fetched with them is not among them.
    pub fn secrets(&self) -> Vec<CredentialSecret> {
        let secret = |source: &SecretSource, inline_key, file_key| {
            let key = if matches!(source, SecretSource::File(_)) { file_key } else { inline_key };
            vec![CredentialSecret { key, source: source.clone() }]
        };
        match self {
            Credential::None => Vec::new(),
            Credential::Basic(basic) => secret(&basic.password, "basic.password", "basic.password_file"),
            Credential::Bearer(token) => secret(token, "bearer", "bearer_file"),
            Credential::OAuth2(to) => {
                let proxy = to.route.proxy_password_file.clone().map(SecretSource::File);
                let proxy = proxy.map(|source| CredentialSecret { key: "oauth2.proxy_password_file", source });
                let own = secret(&to.client_secret, "oauth2.client_secret", "oauth2.client_secret_file");
                own.into_iter().chain(proxy).collect()
            }
            Credential::AzureAd(azure) => match &azure.identity {
                AzureIdentity::Managed(_) => Vec::new(),
                AzureIdentity::Workload(workload) => vec![CredentialSecret {
                    key: "azuread.workload_identity.token_file_path",
                    source: SecretSource::File(workload.token_file_path.clone()),
                }],
                AzureIdentity::ClientSecret(application) => secret(
                    &application.client_secret,
                    "azuread.oauth.client_secret",
                    "azuread.oauth.client_secret_file",
                ),
            },
        }
    }

    /// Returns the token server's own TLS settings with their key, if there are any.
    pub fn token_server_tls(&self) -> Option<(&'static str, &ClientTls)> {
        match self {
            Credential::None | Credential::Basic(_) | Credential::Bearer(_) => None,
            Credential::OAuth2(oauth2) => Some(("oauth2.tls", oauth2.tls.as_ref()?)),
            Credential::AzureAd(azure) => Some(("azuread.tls", azure.tls.as_ref()?)),
        }
    }
}

// This is the YAML form of a credential. Validation rejects more than one key before it is converted.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct CredentialKeys {
    /// The user and password for HTTP basic authentication, or for SASL with Kafka.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    basic: Option<Basic>,
    /// The token for the `Authorization: Bearer` header. Prefer `bearer_file`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    bearer: Option<Secret>,
    /// The file that contains the token for the `Authorization: Bearer` header. It is read at each use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<PathText>")]
    bearer_file: Option<PathBuf>,
    /// Fetch a bearer token with OAuth 2.0 client credentials, and renew it before it expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    oauth2: Option<OAuth2>,
    /// Fetch a bearer token for an Azure identity, and renew it before it expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    azuread: Option<AzureAd>,
}

impl From<CredentialKeys> for Credential {
    fn from(keys: CredentialKeys) -> Credential {
        let CredentialKeys { basic, bearer, bearer_file, oauth2, azuread } = keys;
        one_of(bearer, bearer_file)
            .map(Credential::Bearer)
            .or(basic.map(Credential::Basic))
            .or(oauth2.map(Box::new).map(Credential::OAuth2))
            .or(azuread.map(Box::new).map(Credential::AzureAd))
            .unwrap_or_default()
    }
}

impl From<Credential> for CredentialKeys {
    fn from(credential: Credential) -> CredentialKeys {
        let mut keys = CredentialKeys::default();
        match credential {
            Credential::None => {}
            Credential::Basic(basic) => keys.basic = Some(basic),
            Credential::Bearer(token) => (keys.bearer, keys.bearer_file) = split(&token),
            Credential::OAuth2(oauth2) => keys.oauth2 = Some(*oauth2),
            Credential::AzureAd(azure) => keys.azuread = Some(*azure),
        }
        keys
    }
}
