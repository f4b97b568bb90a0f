//! Lists the senders whose requests or connections are refused.
//!
//! The HTTP server passes every response here, so a protocol cannot refuse a sender unnoticed. A protocol only adds an
//! [`Explanation`] to its error responses.
//!
//! Limitations: GET and HEAD carry no records, and health checks and browsers send them, so they are not listed. Nor is
//! an HTTP/2 stream that the library resets before it is a request.

use http::uri::PathAndQuery;
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use pods::PodIndex;
use std::net::IpAddr;
use std::time::Duration;
use telemetry::problems::{EVENT_LIFETIME, Finding, Kind, Problems, Unit};
use telemetry::source::Source;

/// A refusal after which the sender retries is listed only if it recurs for this long, and for a shorter time.
const TEMPORARY_DELAY: Duration = Duration::from_secs(10);
const TEMPORARY_LIFETIME: Duration = Duration::from_secs(60);
/// The maximum length of a user agent, and of a path, in a subject.
const QUOTED_BYTES_MAX: usize = 120;

/// Why a response refuses its request, or some of its records.
#[derive(Clone, Debug)]
pub(crate) struct Explanation {
    /// The HTTP status, or the one that corresponds to the gRPC status.
    pub(crate) status: StatusCode,
    /// Refusals with the same status and cause are one problem.
    pub(crate) cause: String,
    pub(crate) message: String,
    pub(crate) is_temporary: bool,
}

impl Explanation {
    /// Explains a refusal whose message does not depend on the request.
    pub(crate) fn fixed(status: StatusCode, message: &str) -> Explanation {
        let message = message.strip_prefix(status.as_str()).unwrap_or(message).trim().to_owned();
        Explanation { status, cause: message.clone(), message, is_temporary: false }
    }

    /// The sender's own response names the records, which this list must not quote.
    pub(crate) fn invalid_records() -> Explanation {
        Explanation::fixed(StatusCode::BAD_REQUEST, "some of its records are invalid, and were skipped")
    }

    pub(crate) fn attach<B>(self, mut response: Response<B>) -> Response<B> {
        response.extensions_mut().insert(self);
        response
    }

    fn remedy(&self) -> &'static str {
        match self.status {
            _ if self.is_temporary => "Look for a problem of the WAL or a quota, or raise `memory.budget`.",
            StatusCode::UNAUTHORIZED => "Give the sender the credential of this listener.",
            StatusCode::FORBIDDEN => "Allow the sender, or stop it.",
            StatusCode::NOT_FOUND => "Correct the sender's URL and protocol, or add a destination for its signal.",
            StatusCode::PAYLOAD_TOO_LARGE => "Let the sender use smaller batches, or raise `max_request`.",
            _ => "Correct the sender's protocol and settings; it gets the details in the response.",
        }
    }
}

/// What identifies a request after its handler has consumed it.
pub(super) struct RequestHead {
    user_agent: Option<HeaderValue>,
    path: Option<PathAndQuery>,
    carries_records: bool,
}

impl RequestHead {
    pub(super) fn of<B>(request: &Request<B>) -> RequestHead {
        RequestHead {
            user_agent: request.headers().get(header::USER_AGENT).cloned(),
            path: request.uri().path_and_query().cloned(),
            carries_records: !matches!(*request.method(), Method::GET | Method::HEAD),
        }
    }
}

/// The default lists the senders nowhere.
#[derive(Clone, Default)]
pub struct RefusedSenders {
    problems: Problems,
    pods: PodIndex,
}

impl RefusedSenders {
    pub fn new(problems: Problems, pods: PodIndex) -> RefusedSenders {
        RefusedSenders { problems, pods }
    }

    /// Lists the sender if the response refuses anything.
    pub(super) fn check<B>(&self, source: Source, peer: IpAddr, head: &RequestHead, response: &Response<B>) {
        let status = response.status();
        let explanation = response.extensions().get::<Explanation>();
        if head.carries_records && (explanation.is_some() || !status.is_success()) {
            self.note_request(source, peer, head, status, explanation);
        }
    }

    #[cold]
    fn note_request(
        &self,
        source: Source,
        peer: IpAddr,
        head: &RequestHead,
        status: StatusCode,
        why: Option<&Explanation>,
    ) {
        let why = why.cloned().unwrap_or_else(|| Explanation::fixed(status, status.canonical_reason().unwrap_or("")));
        let user_agent = head.user_agent.as_ref().map_or("no user agent".to_owned(), |value| quoted(value.as_bytes()));
        // The query may hold a credential.
        let path = quoted(head.path.as_ref().map_or("", PathAndQuery::path).as_bytes());
        let subject = format!("{} ({user_agent}, to {path})", self.name(peer));

        let listener = source.name();
        let code = why.status.as_u16();
        let text = if source == Source::OtlpGrpc || status.is_success() {
            format!("{listener} refuses it: {}", why.message)
        } else {
            format!("{listener} refuses it with {}: {}", status.as_u16(), why.message)
        };
        let finding = Finding::new(Kind::SenderRefused, subject, text, why.remedy());
        let finding = finding.caused_by(format!("{listener} {code} {}", why.cause)).costing(1, Unit::RequestsRefused);
        if why.is_temporary {
            self.problems.note(finding.after(TEMPORARY_DELAY), TEMPORARY_LIFETIME);
        } else {
            self.problems.note(finding, EVENT_LIFETIME);
        }
    }

    /// Lists a sender whose connection has ended before a request could be read.
    #[cold]
    pub(crate) fn note_connection(&self, source: Source, peer: IpAddr, why: &str) {
        let text = format!("{} refuses its connection: {why}", source.name());
        let finding = Finding::new(Kind::SenderRefused, self.name(peer), &text, "Correct the sender, or stop it.");
        self.problems.note(finding.caused_by(text), EVENT_LIFETIME);
    }

    fn name(&self, peer: IpAddr) -> String {
        let address = peer.to_canonical();
        match self.pods.by_ip(address) {
            Some(pod) => format!("{}/{} at {address}", pod.meta.key.namespace, pod.meta.key.name),
            None => address.to_string(),
        }
    }
}

fn quoted(bytes: &[u8]) -> String {
    String::from_utf8_lossy(&bytes[..bytes.len().min(QUOTED_BYTES_MAX)]).into_owned()
}
