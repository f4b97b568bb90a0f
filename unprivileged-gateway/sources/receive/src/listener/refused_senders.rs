//! Lists the senders whose requests or connections are refused.
//!
//! The HTTP server passes every response here, so a protocol cannot refuse a sender unnoticed. A protocol only adds an
//! [`Explanation`] to its error responses.
//!
//! Limitations: health checks and the GET requests of browsers carry no records, so they are not listed. Nor is an
//! HTTP/2 stream that the library resets before it is a request.

use http::uri::PathAndQuery;
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use pods::PodIndex;
use std::net::IpAddr;
use std::time::Duration;
use telemetry::problems::{EVENT_LIFETIME, Finding, Kind, Problems, Unit, sentence};
use telemetry::source::Source;

/// A refusal after which the sender retries is listed only if it recurs for this long, and for a shorter time.
const TEMPORARY_DELAY: Duration = Duration::from_secs(10);
const TEMPORARY_LIFETIME: Duration = Duration::from_secs(60);
/// The maximum length of a user agent, and of a path, in a subject.
const QUOTED_BYTES_MAX: usize = 120;
/// The beginnings of the paths that load balancers and tools call over gRPC.
const CHECK_PATHS: [&str; 3] = ["/grpc.health.", "/grpc.reflection.", "/AWS.ALB/"];
/// The beginnings of the paths to which the supported protocols send records.
const INTAKE_PATHS: [&str; 7] =
    ["/v1/", "/opentelemetry.", "/api/v1/write", "/api/v1/push", "/loki/", "/ingest", "/push.v1."];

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

    /// Names the origin, because that and not the sender's address has to be allowed.
    pub(crate) fn unlisted_origin(origin: &HeaderValue) -> Explanation {
        let message = format!("the origin {} is not in `http.hosts`", quoted(origin.as_bytes()));
        Explanation { status: StatusCode::FORBIDDEN, cause: "origin".to_owned(), message, is_temporary: false }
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
            StatusCode::NOT_FOUND => {
                "Let the sender use a path that this listener serves, for a signal with a destination."
            }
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
            carries_records: match *request.method() {
                Method::GET | Method::HEAD => false,
                // A browser sends its records only if this request succeeds.
                Method::OPTIONS => request.headers().contains_key(header::ORIGIN),
                _ => true,
            },
        }
    }

    fn path(&self) -> &str {
        self.path.as_ref().map_or("", PathAndQuery::path)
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

    #[cold]
    pub(super) fn note_merged_tenants(&self, listener: &str, tenants: [&HeaderValue; 2]) {
        let [first, second] = tenants.map(|tenant| quoted(tenant.as_bytes()));
        let text = format!("its senders name different tenants, such as {first} and {second}, which are ignored");
        let remedy = "To keep them apart, give it `tenant_header: X-Scope-OrgID`, and the destinations \
            `tenant: { from: [ sender_tenant ], default: NAME }`.";
        let finding = Finding::new(Kind::TenantsMerged, format!("the listener {listener}"), text, remedy);
        self.problems.note(finding.caused_by(listener), EVENT_LIFETIME);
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
        if CHECK_PATHS.iter().any(|start| head.path().starts_with(start)) {
            return;
        }

        let why = why.cloned().unwrap_or_else(|| Explanation::fixed(status, status.canonical_reason().unwrap_or("")));
        let subject = self.subject(peer, head);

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
        self.problems.note(self.of_connection(source, peer, why), EVENT_LIFETIME);
    }

    /// Lists a sender that keeps leaving during the TLS handshake. A single time may be a fault of the network.
    #[cold]
    pub(super) fn note_abandoned_handshake(&self, source: Source, peer: IpAddr) {
        let why = "the sender has left during the TLS handshake; check its CA and the host name that it uses";
        self.problems.note(self.of_connection(source, peer, why).after(TEMPORARY_DELAY), TEMPORARY_LIFETIME);
    }

    /// Lists the sender if a request to the port of the web UI carries records.
    pub fn check_web_ui<B>(&self, peer: IpAddr, request: &Request<B>) {
        if request.method() != Method::POST || !INTAKE_PATHS.iter().any(|it| request.uri().path().starts_with(it)) {
            return;
        }
        let subject = self.subject(peer, &RequestHead::of(request));
        let text = "it sends to the port of the web UI, which accepts no records";
        let finding = Finding::new(Kind::SenderRefused, subject, text, "Give it the port of a listener in `receive`.");
        self.problems.note(finding.caused_by("web UI").costing(1, Unit::RequestsRefused), EVENT_LIFETIME);
    }

    /// Lists a listener that cannot accept connections, whose senders are therefore unknown.
    #[cold]
    pub(super) fn note_accept_failure(&self, source: Source, error: &std::io::Error) {
        let subject = format!("the senders to {}", source.name());
        let text = format!("their connections cannot be accepted: {error}");
        let finding = Finding::new(Kind::SenderRefused, subject, text, "Raise the gateway's limit of open files.");
        self.problems.note(finding.after(TEMPORARY_DELAY), TEMPORARY_LIFETIME);
    }

    /// `why` may end with a semicolon and a remedy.
    fn of_connection(&self, source: Source, peer: IpAddr, why: &str) -> Finding {
        let (why, remedy) = why.rsplit_once("; ").unwrap_or((why, "correct the sender, or stop it"));
        let text = format!("{} refuses its connection: {why}", source.name());
        Finding::new(Kind::SenderRefused, self.name(peer), &text, sentence(remedy)).caused_by(text)
    }

    fn subject(&self, peer: IpAddr, head: &RequestHead) -> String {
        let user_agent = head.user_agent.as_ref().map_or("no user agent".to_owned(), |value| quoted(value.as_bytes()));
        // The query is left out, because it may hold a credential.
        format!("{} ({user_agent}, to {})", self.name(peer), quoted(head.path().as_bytes()))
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
