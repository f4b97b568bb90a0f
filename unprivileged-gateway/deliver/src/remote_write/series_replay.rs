//! Resends quarantined series as they are stored: a request of protocol 1, which every receiver supports.

use super::response::{Failed, Response, classify};
use super::run::headers;
use crate::response::SendResult;
use model::remote_write::{ItemCounts, Protocol};
use net::http::{HttpClient, SetupError};
use wal::DestinationId;

/// A receiver as configured now.
pub struct SeriesReplay(HttpClient);

impl SeriesReplay {
    /// Errors: certificates or headers that cannot be used.
    pub fn new(id: &DestinationId, to: &config::RemoteWrite) -> Result<SeriesReplay, SetupError> {
        HttpClient::new(id.as_str(), &to.url, headers(id, to, Protocol::One)?, &to.common).map(SeriesReplay)
    }

    /// One try. `series`: a `WriteRequest`, not compressed.
    pub async fn send(&self, series: &[u8]) -> SendResult {
        let body = match snap::raw::Encoder::new().compress_vec(series) {
            Ok(body) => body,
            Err(e) => return SendResult::TooLarge { text: e.to_string() },
        };
        match classify(self.0.post(body.into()).await, Protocol::One, ItemCounts::default()) {
            Response::Accepted => SendResult::Stored { rejected: 0, text: String::new() },
            Response::Rejected(why) => SendResult::Refused { status: 400, reason: why.reason, text: why.text },
            Response::Failed(Failed { after, text, .. }) => SendResult::Retry { status: -1, after, text },
        }
    }
}
