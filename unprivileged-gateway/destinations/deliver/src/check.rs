//! Tests a destination with an empty request, for `gateway check`.
//!
//! The request uses the same proxy, certificates and credentials as real ones, and stores nothing. It cannot detect
//! problems that depend on the content, such as a size limit.

use crate::response::Response;
use crate::sender::{Attempt, Sender};
use bytes::Bytes;
use config::DestinationRef;
use model::signal::Signal;
use net::http::{NoReply, SetupError, Stage};
use retry::{Failure, Meaning, Status};

/// Loki and Pyroscope refuse an empty request with these phrases, which shows that it has reached them.
const EMPTY_PHRASES: [&str; 2] = ["at least one valid stream is required", "no profiles received"];

/// Why a destination would not accept records.
#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    #[error(transparent)]
    Setup(#[from] SetupError),
    #[error(transparent)]
    Credentials(NoReply),
    /// The request has failed. `hint` is empty or begins with its separator.
    #[error("{response}{hint}")]
    Refused { response: String, hint: String },
}

/// Returns a description of the result. It is an error if the destination would not accept records.
pub async fn try_destination(id: &str, to: DestinationRef<'_>) -> Result<String, CheckError> {
    let mut urls = Vec::new();
    for signal in to.signals() {
        let sender = Sender::new(id, to, *signal)?;
        // A failure here is not the backend's, so it gets none of the hints below.
        sender.credentials().read().await.map_err(CheckError::Credentials)?;
        let body: &[u8] = match to {
            // This is the snappy encoding of an empty message.
            DestinationRef::Loki(_) | DestinationRef::RemoteWrite(_) => &[0],
            DestinationRef::Otlp(_) | DestinationRef::Pyroscope(_) | DestinationRef::Edge(_) => &[],
            DestinationRef::Prometheus(_) => return Ok(format!("the metrics will be offered at {}", to.url())),
        };
        let (response, _) = sender.send(Bytes::from_static(body).into(), "", Attempt::default()).await;
        let is_reached = EMPTY_PHRASES.iter().any(|phrase| response.message.contains(phrase));
        if !is_reached && !matches!(response.meaning, Meaning::Success | Meaning::Failed(Failure::Limited)) {
            let hint = hint(&response, to, *signal);
            return Err(CheckError::Refused { response: response.text, hint });
        }
        urls.push(config::mask_url(sender.url()));
    }
    urls.dedup();
    Ok(format!("an empty request reached {}", urls.join(", ")))
}

fn hint(response: &Response, to: DestinationRef<'_>, signal: Signal) -> String {
    let url = match to {
        DestinationRef::Loki(_) => "the scheme and the path, which for Loki is /loki/api/v1/push".to_owned(),
        DestinationRef::RemoteWrite(_) => "the scheme and the path, which for Prometheus is /api/v1/write".to_owned(),
        DestinationRef::Otlp(_) => {
            format!(
                "the endpoint and `protocol`, and remove {signal} from `signals` if the backend does not support them"
            )
        }
        DestinationRef::Pyroscope(_) | DestinationRef::Prometheus(_) | DestinationRef::Edge(_) => {
            "the scheme and the path".to_owned()
        }
    };
    match response.status {
        // These errors already include advice.
        _ if response.stage == Stage::Handshake => String::new(),
        Status::Http(200..=399) | Status::WebPage(300..=399) => String::new(),
        Status::NotSent if response.stage == Stage::Unreachable => "; is the backend running?".to_owned(),
        Status::NotSent => String::new(),
        Status::Http(401 | 403 | 407) | Status::WebPage(401 | 403 | 407) | Status::Grpc(7 | 16) => {
            "; check the credentials and the tenant".to_owned()
        }
        Status::Http(500..) | Status::WebPage(500..) | Status::Grpc(14) => "; check the backend's logs".to_owned(),
        Status::Http(_) | Status::WebPage(_) | Status::Grpc(_) | Status::NoResponse => format!("; check {url}"),
    }
}
