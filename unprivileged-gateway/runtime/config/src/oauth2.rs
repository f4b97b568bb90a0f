//! Settings of `oauth2`, the OAuth 2.0 client credentials grant (RFC 6749, section 4.4).

use crate::secret::{Secret, SecretSource};
use crate::server::{one_of, split};
use crate::unit::PathText;
use crate::{ClientTls, Route};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Client credentials, and the endpoint that exchanges them for a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OAuth2 {
    pub client_id: String,
    pub client_secret: SecretSource,
    pub token_url: String,
    pub scopes: Vec<String>,
    pub endpoint_params: BTreeMap<String, String>,
    pub tls: Option<ClientTls>,
    pub route: Route,
}

/// OAuth 2.0 client credentials, and the endpoint that exchanges them for a token.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Keys {
    /// The client ID.
    client_id: String,
    /// The client secret. Prefer `client_secret_file`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    client_secret: Option<Secret>,
    /// The file that contains the client secret. It is read for each token request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<PathText>")]
    client_secret_file: Option<PathBuf>,
    /// The URL of the token endpoint.
    #[schemars(extend("format" = "url"))]
    token_url: String,
    /// The scopes to request.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    scopes: Vec<String>,
    /// Additional parameters of the token request, such as `audience`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    endpoint_params: BTreeMap<String, String>,
    /// TLS settings for the token server. If not set, the system's CAs and the destination's `tls.ca_file` are trusted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tls: Option<ClientTls>,
    #[serde(flatten)]
    route: Route,
}

impl Serialize for OAuth2 {
    fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        let (client_secret, client_secret_file) = split(&self.client_secret);
        let OAuth2 { client_id, token_url, scopes, endpoint_params, tls, route, .. } = self.clone();
        Keys { client_id, client_secret, client_secret_file, token_url, scopes, endpoint_params, tls, route }
            .serialize(s)
    }
}

impl<'de> Deserialize<'de> for OAuth2 {
    fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<OAuth2, D::Error> {
        let Keys { client_id, client_secret, client_secret_file, token_url, scopes, endpoint_params, tls, route } =
            Keys::deserialize(d)?;
        let client_secret = one_of(client_secret, client_secret_file)
            .ok_or_else(|| serde::de::Error::custom("oauth2 needs client_secret_file or client_secret"))?;
        Ok(OAuth2 { client_id, client_secret, token_url, scopes, endpoint_params, tls, route })
    }
}

impl JsonSchema for OAuth2 {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "OAuth2".into()
    }
    fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
        Keys::json_schema(generator)
    }
}
