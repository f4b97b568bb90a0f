//! What every client shares: it keeps the last error of the connections, and provides tokens.

use super::errors;
use crate::Error;
use config::{KafkaAccess, SecretMask};
use net::credentials::Credentials;
use parking_lot::Mutex;
use rdkafka::ClientContext;
use rdkafka::client::OAuthToken;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::ConsumerContext;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// A token of unknown lifetime, such as one in a file, is read again within this time.
const TOKEN_LIFETIME_DEFAULT: Duration = Duration::from_secs(60);
/// librdkafka repeats an error of a connection every 30 s, so an older one has ended.
const ERROR_LIFETIME: Duration = Duration::from_secs(70);

pub(super) struct Context {
    access: KafkaAccess,
    mask: Mutex<SecretMask>,
    last_error: Mutex<Option<(Instant, RDKafkaErrorCode, String)>>,
}

impl Context {
    pub(super) fn new(access: &KafkaAccess) -> Context {
        let mask = Mutex::new(SecretMask::of_destination("", &access.common));
        Context { access: access.clone(), mask, last_error: Mutex::default() }
    }

    pub(super) fn masked(&self, text: &str) -> String {
        self.mask.lock().apply(text)
    }

    /// Describes the failure of a request, by the error of its connection if that is the cause.
    pub(super) fn explain(&self, code: RDKafkaErrorCode, topic: Option<&str>) -> Error {
        if errors::is_consequence(code)
            && let Some((at, cause, text)) = self.last_error.lock().clone()
            && at.elapsed() < ERROR_LIFETIME
        {
            return errors::classify(cause, text);
        }

        let (address, description) = (self.access.address(), errors::describe(code));
        match topic {
            Some(topic) => errors::classify(code, format!("the topic {topic} at {address}: {description}")),
            None => errors::classify(code, format!("{address}: {description}")),
        }
    }

    /// It runs on a thread that polls the client, which has no runtime.
    fn new_token(&self) -> Result<OAuthToken, Box<dyn std::error::Error>> {
        let url = format!("https://{}", self.access.brokers.first().map_or("", String::as_str));
        let credentials = Credentials::new("kafka", &url, &self.access.common)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let fetched = runtime.block_on(credentials.new_token());
        runtime.shutdown_background();
        let (token, lifetime) = fetched?;

        let mut mask = SecretMask::of_destination("", &self.access.common);
        mask.add(token.expose());
        *self.mask.lock() = mask;
        let expiry = SystemTime::now().duration_since(UNIX_EPOCH)? + lifetime.unwrap_or(TOKEN_LIFETIME_DEFAULT);
        // The broker takes the principal from the token, so librdkafka only shows this name.
        let principal_name = "bulkhead".to_owned();
        Ok(OAuthToken { token: token.expose().to_owned(), principal_name, lifetime_ms: expiry.as_millis().try_into()? })
    }
}

impl ClientContext for Context {
    const ENABLE_REFRESH_OAUTH_TOKEN: bool = true;

    /// What matters of these texts comes as an error too, and is then in the list of problems.
    fn log(&self, _: RDKafkaLogLevel, facility: &str, text: &str) {
        tracing::debug!(facility, "librdkafka: {}", self.masked(text));
    }

    fn error(&self, error: KafkaError, reason: &str) {
        let code = error.rdkafka_error_code().unwrap_or(RDKafkaErrorCode::Fail);
        // The first follows the errors of the single brokers, which say more. The second is a postponed batch.
        if !matches!(code, RDKafkaErrorCode::AllBrokersDown | RDKafkaErrorCode::BadCompression) {
            *self.last_error.lock() = Some((Instant::now(), code, self.masked(reason)));
        }
    }

    fn generate_oauth_token(&self, _: Option<&str>) -> Result<OAuthToken, Box<dyn std::error::Error>> {
        self.new_token()
    }
}

impl ConsumerContext for Context {}
