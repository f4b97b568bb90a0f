//! Requests tokens by client credentials (OAuth 2.0, RFC 6749, section 4.4).

use super::TokenError;
use super::request::{self, IssuedToken, TokenRequest, TokenRequestError};
use crate::connect::ConnectSettings;
use crate::http::HttpClient;
use config::{ProxyChoice, Secret, SecretMask, SecretSource, mask_url};
use model::base64;
use std::sync::atomic::{AtomicBool, Ordering};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OAuth2 {
    pub client_id: SecretSource,
    pub client_secret: SecretSource,
    pub token_url: String,
    pub scopes: Vec<String>,
    pub endpoint_params: Vec<(String, String)>,
    /// How the token server is reached.
    pub connection: ConnectSettings,
}

impl From<&config::OAuth2> for OAuth2 {
    fn from(configured: &config::OAuth2) -> OAuth2 {
        OAuth2 {
            client_id: SecretSource::Inline(Secret::new(configured.client_id.clone())),
            client_secret: configured.client_secret.clone(),
            token_url: configured.token_url.clone(),
            scopes: configured.scopes.clone(),
            endpoint_params: configured.endpoint_params.clone().into_iter().collect(),
            connection: ConnectSettings::new(configured.tls.as_ref(), &configured.route, ProxyChoice::Environment),
        }
    }
}

pub(super) struct ClientCredentials {
    settings: OAuth2,
    /// Whether the server expects the secret in the request body instead of a header.
    in_body: AtomicBool,
}

impl From<OAuth2> for ClientCredentials {
    fn from(settings: OAuth2) -> ClientCredentials {
        ClientCredentials { settings, in_body: AtomicBool::new(false) }
    }
}

impl ClientCredentials {
    pub(super) async fn fetch(&self, client: &HttpClient) -> Result<IssuedToken, TokenError> {
        let id = self.settings.client_id.read()?;
        let secret = self.settings.client_secret.read()?;
        let in_body = self.in_body.load(Ordering::Relaxed);
        let result = match self.request(client, id.expose(), secret.expose(), in_body).await {
            // Servers differ in where they expect the secret, and do not advertise it.
            Err(TokenRequestError::Rejected { status, .. }) if status.is_client_error() => {
                let other = self.request(client, id.expose(), secret.expose(), !in_body).await;
                other.inspect(|_| self.in_body.store(!in_body, Ordering::Relaxed))
            }
            result => result,
        };
        result.map_err(|error| TokenError::Request { url: mask_url(&self.settings.token_url), error })
    }

    async fn request(
        &self,
        client: &HttpClient,
        id: &str,
        secret: &str,
        in_body: bool,
    ) -> Result<IssuedToken, TokenRequestError> {
        let OAuth2 { token_url, scopes, endpoint_params, .. } = &self.settings;
        let scope = scopes.join(" ");
        let mut fields = vec![("grant_type", "client_credentials")];
        if !scope.is_empty() {
            fields.push(("scope", scope.as_str()));
        }
        fields.extend(endpoint_params.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        let escape = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
        let pair = base64::encode(format!("{}:{}", escape(id), escape(secret)).as_bytes());
        let request = if in_body {
            fields.extend([("client_id", id), ("client_secret", secret)]);
            TokenRequest::post_form(token_url, &fields)
        } else {
            TokenRequest::post_form(token_url, &fields).header("authorization", &format!("Basic {pair}"))
        };
        let mut secrets = SecretMask::default();
        secrets.add(secret);
        secrets.add(&pair);
        secrets.add_url(token_url);
        for (name, value) in endpoint_params {
            secrets.add_parameter(name, value);
        }
        request::send(client, request, &secrets).await
    }
}
