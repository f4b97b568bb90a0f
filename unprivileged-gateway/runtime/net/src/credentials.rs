//! The headers and credentials of a destination, which are read or fetched for each request.

use crate::http::{NoReply, SetupError, destination_settings};
use crate::oauth2::TokenSource;
use config::{Common, Credential, Secret, SecretMask};
use std::time::Duration;

/// The headers and credentials of a destination.
pub struct Credentials {
    common: Common,
    tokens: Option<Box<TokenSource>>,
}

/// The headers for one request, as they were read for it.
pub struct Authorization {
    pub headers: http::HeaderMap,
    token: Option<Secret>,
}

impl Credentials {
    pub fn new(destination: &str, url: &str, common: &Common) -> Result<Credentials, SetupError> {
        let backend = destination_settings(common);
        let tokens = match &common.credential {
            Credential::None | Credential::Basic(_) | Credential::Bearer(_) => None,
            Credential::OAuth2(oauth2) => Some(TokenSource::for_backend(oauth2, url, &backend)),
            Credential::AzureAd(azure) => Some(TokenSource::azure((**azure).clone(), &backend)),
        };
        let tokens = tokens.transpose().map_err(|source| SetupError::Other {
            destination: destination.into(),
            why: format!("cannot set up TLS for the token server: {source}"),
        })?;
        Ok(Credentials { common: common.clone(), tokens: tokens.map(Box::new) })
    }

    /// Reads the files, and fetches a token if necessary.
    pub async fn read(&self) -> Result<Authorization, NoReply> {
        let mut headers = http::HeaderMap::new();
        let mut add = |name: &str, value: &str| {
            let header =
                http::HeaderName::try_from(name).ok().zip(http::HeaderValue::from_bytes(value.as_bytes()).ok());
            let (name, value) = header.ok_or_else(|| NoReply::not_sent(format!("the header {name} is not valid")))?;
            headers.append(name, value);
            Ok::<_, NoReply>(())
        };
        for (name, value) in &self.common.headers {
            add(name, value.read().map_err(NoReply::not_sent)?.expose())?;
        }
        let token = match (&self.common.credential, &self.tokens) {
            (_, Some(tokens)) => Some(tokens.token().await.map_err(NoReply::not_sent)?),
            (Credential::Bearer(token), None) => Some(token.read().map_err(NoReply::not_sent)?),
            (Credential::Basic(basic), None) => {
                add("authorization", basic.header().map_err(NoReply::not_sent)?.expose())?;
                None
            }
            (Credential::None | Credential::OAuth2(_) | Credential::AzureAd(_), None) => None,
        };
        if let Some(token) = &token {
            add("authorization", &format!("Bearer {}", token.expose()))?;
        }
        Ok(Authorization { headers, token })
    }

    /// Reads or fetches a token for a protocol other than HTTP. Returns it with its lifetime, if that is known.
    pub async fn new_token(&self) -> Result<(Secret, Option<Duration>), NoReply> {
        match (&self.common.credential, &self.tokens) {
            (_, Some(tokens)) => tokens.new_token().await.map_err(NoReply::not_sent),
            (Credential::Bearer(token), None) => Ok((token.read().map_err(NoReply::not_sent)?, None)),
            (_, None) => Err(NoReply::not_sent("the credential is not a token")),
        }
    }

    /// Discards a token that the backend did not accept.
    pub async fn invalidate(&self, sent: &Authorization) {
        if let Some((tokens, token)) = self.tokens.as_ref().zip(sent.token.as_ref()) {
            tokens.invalidate(token).await;
        }
    }

    /// Returns advice for a backend that accepts the credential but denies access, if there is any.
    pub fn advice_when_forbidden(&self) -> Option<&'static str> {
        matches!(&self.common.credential, Credential::AzureAd(azure) if azure.is_for_monitor()).then_some(
            "the identity needs the role Monitoring Metrics Publisher on the data collection rule, and a new \
             assignment takes about 30 minutes to apply",
        )
    }

    /// Returns the mask for the text of a response, which may repeat the request's credentials.
    pub fn mask(&self, url: &str, sent: Option<&Authorization>) -> SecretMask {
        let mut mask = SecretMask::of_destination(url, &self.common);
        for (name, value) in sent.iter().flat_map(|sent| &sent.headers) {
            mask.add_header(name.as_str(), &String::from_utf8_lossy(value.as_bytes()));
        }
        mask
    }
}
