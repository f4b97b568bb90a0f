//! Tokens by client credentials (OAuth 2.0, RFC 6749, section 4.4).
//!
//! [`TokenSource`] caches one token and renews it before it expires or after a rejection, one request at a time.

use crate::client_tls::ClientTlsError;
use crate::http::{builder, chain};
use config::{ClientTls, Secret, SecretMask, SecretSource, mask_url};
use model::base64;
use std::fmt::Write as _;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;

/// Time before its end at which a token is fetched again.
const EARLY: Duration = Duration::from_secs(10);
/// Timeout of a token request.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Bytes of an answer that are read; tokens are some kilobytes at most.
const ANSWER_MAX: usize = 64 << 10;

/// Tokens of one client. Share it: a second one would fetch a second token.
pub struct TokenSource {
    client: reqwest::Client,
    who: OAuth2,
    held: Mutex<CachedToken>,
}

#[derive(Default)]
struct CachedToken {
    token: Option<(Secret, Option<Instant>)>,
    /// The server wants our secret in the body of the request instead of a header.
    in_body: bool,
}

/// The response of a token endpoint.
#[derive(serde::Deserialize)]
struct Answer {
    access_token: String,
    #[serde(default)]
    expires_in: Option<serde_json::Value>,
}

impl From<&config::OAuth2> for OAuth2 {
    fn from(written: &config::OAuth2) -> OAuth2 {
        OAuth2 {
            client_id: config::SecretSource::Inline(Secret::new(written.client_id.clone())),
            client_secret: written.client_secret.clone(),
            token_url: written.token_url.clone(),
            scopes: written.scopes.clone(),
            endpoint_params: written.endpoint_params.clone().into_iter().collect(),
        }
    }
}

impl TokenSource {
    /// Errors: certificates that cannot be used. Nothing is fetched yet.
    pub fn new(who: OAuth2, tls: &ClientTls) -> Result<TokenSource, ClientTlsError> {
        let client = builder(&who.token_url, tls)?
            .redirect(reqwest::redirect::Policy::none())
            .timeout(TIMEOUT)
            .build()
            .map_err(|e| ClientTlsError::Other(e.to_string()))?;
        Ok(TokenSource { client, who, held: Mutex::default() })
    }

    /// A token that is good now. Errors: a sentence that names the server and what it returned; never the secret.
    pub async fn token(&self) -> Result<Secret, String> {
        let mut held = self.held.lock().await;
        if let Some((token, ends)) = &held.token
            && ends.is_none_or(|ends| Instant::now() + EARLY < ends)
        {
            return Ok(token.clone());
        }
        held.token = None;
        let requested = Instant::now();
        let answer = match self.request(held.in_body).await {
            // Servers differ in where they look for the secret, and do not advertise which way is theirs.
            Err((true, _)) => {
                let other = self.request(!held.in_body).await.map_err(|(_, why)| why)?;
                held.in_body = !held.in_body;
                other
            }
            other => other.map_err(|(_, why)| why)?,
        };
        let seconds = answer.expires_in.as_ref().and_then(|v| v.as_u64().or_else(|| v.as_str()?.parse().ok()));
        let ends = seconds.and_then(|s| requested.checked_add(Duration::from_secs(s)));
        let token = Secret::new(answer.access_token);
        held.token = Some((token.clone(), ends));
        Ok(token)
    }

    /// A server rejected this token: the next caller gets a new one.
    pub async fn invalidate(&self, token: &Secret) {
        let mut held = self.held.lock().await;
        if held.token.as_ref().is_some_and(|(known, _)| known == token) {
            held.token = None;
        }
    }

    /// Errors: whether the other way may help, and a sentence.
    async fn request(&self, in_body: bool) -> Result<Answer, (bool, String)> {
        let url = mask_url(&self.who.token_url);
        let read = |source: &config::SecretSource| source.read().map_err(|e| (false, e.to_string()));
        let (id, secret) = (read(&self.who.client_id)?, read(&self.who.client_secret)?);
        let mut form = "grant_type=client_credentials".to_owned();
        let scopes = self.who.scopes.join(" ");
        if !scopes.is_empty() {
            field(&mut form, "scope", &scopes);
        }
        self.who.endpoint_params.iter().for_each(|(name, value)| field(&mut form, name, value));
        let mut request =
            self.client.post(&self.who.token_url).header("content-type", "application/x-www-form-urlencoded");
        let pair = base64::encode(format!("{}:{}", escaped(id.expose()), escaped(secret.expose())).as_bytes());
        if in_body {
            field(&mut form, "client_id", id.expose());
            field(&mut form, "client_secret", secret.expose());
        } else {
            request = request.header("authorization", format!("Basic {pair}"));
        }
        let masked = |text: &str| {
            let mut secrets = SecretMask::default();
            secrets.add(secret.expose());
            secrets.add(&pair);
            secrets.add_url(&self.who.token_url);
            self.who.endpoint_params.iter().for_each(|(name, value)| secrets.add_parameter(name, value));
            secrets.apply(text)
        };
        let failed = |e: reqwest::Error| (false, format!("no token from {url}: {}", masked(&chain(&e.without_url()))));
        let mut response = request.body(form).send().await.map_err(failed)?;
        let status = response.status();
        let mut body = Vec::new();
        while let Some(piece) = response.chunk().await.map_err(failed)? {
            if body.len() + piece.len() > ANSWER_MAX {
                return Err((false, format!("no token from {url}: the answer is longer than {ANSWER_MAX} bytes")));
            }
            body.extend_from_slice(&piece);
        }
        if !status.is_success() {
            let text = crate::http::one_line(masked(&String::from_utf8_lossy(&body)).as_bytes());
            return Err((status.is_client_error(), format!("no token from {url}: HTTP {status}: {text}")));
        }
        serde_json::from_slice(&body)
            .map_err(|_| (false, format!("no token from {url}: the answer holds no access_token")))
    }
}

fn field(form: &mut String, name: &str, value: &str) {
    let _ = write!(form, "&{}={}", escaped(name), escaped(value));
}

/// `application/x-www-form-urlencoded`.
fn escaped(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b'*' => out.push(char::from(byte)),
            b' ' => out.push('+'),
            _ => drop(write!(out, "%{byte:02X}")),
        }
    }
    out
}

/// OAuth 2.0 with client credentials (RFC 6749, section 4.4).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OAuth2 {
    pub client_id: SecretSource,
    pub client_secret: SecretSource,
    pub token_url: String,
    pub scopes: Vec<String>,
    pub endpoint_params: Vec<(String, String)>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use config::SecretSource;
    use std::sync::{Arc, Mutex as Shared};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    /// A server that answers each request with the next of `answers` (status and body) and keeps the requests.
    async fn token_server(answers: Vec<(u16, String)>) -> (String, Arc<Shared<Vec<String>>>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let url = format!("http://{}/token", listener.local_addr().expect("bound"));
        let requested = Arc::new(Shared::new(Vec::new()));
        let kept = requested.clone();
        tokio::spawn(async move {
            for (status, body) in answers {
                let (mut socket, _) = listener.accept().await.expect("a caller");
                let mut request = String::new();
                let mut piece = [0; 4096];
                while !request.contains("grant_type=") {
                    let n = socket.read(&mut piece).await.expect("a request");
                    request.push_str(&String::from_utf8_lossy(&piece[..n]));
                }
                kept.lock().expect("no panic").push(request);
                let head =
                    format!("HTTP/1.1 {status} x\r\nconnection: close\r\ncontent-length: {}\r\n\r\n", body.len());
                socket.write_all(format!("{head}{body}").as_bytes()).await.expect("an answer");
            }
        });
        (url, requested)
    }

    fn who(token_url: String) -> crate::oauth2::OAuth2 {
        let secret = |text: &str| SecretSource::Inline(Secret::new(text));
        crate::oauth2::OAuth2 {
            client_id: secret("me & co"),
            client_secret: secret("hunter2"),
            token_url,
            scopes: vec!["write".into(), "read".into()],
            endpoint_params: vec![("audience".into(), "mimir".into())],
        }
    }

    fn tokens(token_url: String) -> TokenSource {
        TokenSource::new(who(token_url), &ClientTls::default()).expect("plain text needs no certificates")
    }

    fn token(name: &str, seconds: u32) -> (u16, String) {
        (200, format!(r#"{{"access_token":"{name}","token_type":"Bearer","expires_in":{seconds}}}"#))
    }

    #[tokio::test]
    async fn a_token_is_kept_until_it_is_refused_or_near_its_end() {
        let (url, requested) = token_server(vec![token("a", 3600), token("b", 5), token("c", 3600)]).await;
        let tokens = tokens(url);
        let get = async || tokens.token().await.map(|token| token.expose().to_owned());
        assert_eq!((get().await, get().await), (Ok("a".into()), Ok("a".into())));
        tokens.invalidate(&Secret::new("another")).await;
        assert_eq!(get().await, Ok("a".into()));
        tokens.invalidate(&Secret::new("a")).await;
        assert_eq!(get().await, Ok("b".into()));
        assert_eq!(get().await, Ok("c".into()), "5 s are less than what we keep clear of");
        let requested = requested.lock().expect("no panic");
        assert_eq!(requested.len(), 3);
        let basic = base64::encode(b"me+%26+co:hunter2");
        assert!(requested[0].contains(&format!("Basic {basic}")), "{}", requested[0]);
        assert!(
            requested[0].ends_with("grant_type=client_credentials&scope=write+read&audience=mimir"),
            "{}",
            requested[0]
        );
    }

    #[tokio::test]
    async fn a_server_that_wants_the_secret_in_the_body_gets_it_there_from_then_on() {
        let refusal = (401, r#"{"error":"invalid_client"}"#.to_owned());
        let (url, requested) = token_server(vec![refusal, token("a", 1), token("b", 3600)]).await;
        let tokens = tokens(url);
        assert_eq!(tokens.token().await, Ok(Secret::new("a")));
        assert_eq!(tokens.token().await, Ok(Secret::new("b")));
        let requested = requested.lock().expect("no panic");
        assert!(
            requested[1..].iter().all(|r| r.contains("client_secret=hunter2") && !r.contains("Basic")),
            "{requested:?}"
        );
    }

    #[tokio::test]
    async fn the_servers_error_is_passed_on_without_the_secret() {
        let pair = base64::encode(b"me+%26+co:hunter2");
        // The secret lies across the place where the text is shortened.
        let padding = "x".repeat(crate::http::TEXT_MAX - 60);
        let refusal = (403, format!("go away: {pair} mimir in-the-url {padding} hunter2 hunter2 hunter2"));
        let (url, _) = token_server(vec![refusal.clone(), refusal]).await;
        let tokens = tokens(format!("{url}?code=in-the-url"));
        let why = tokens.token().await.expect_err("it was refused");
        let expected = format!("{url}?code=(secret): HTTP 403 Forbidden: go away: (secret) (secret) (secret) x");
        assert!(why.contains(&expected) && !why.contains("hun"), "{why}");
        let why = tokens.token().await.expect_err("the server has ended");
        assert!(!why.contains("in-the-url"), "{why}");
    }
}
