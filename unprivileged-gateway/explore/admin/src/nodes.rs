//! Forwards a request to the other nodes in its scope, and responds to the requests that they forward (ADR 32).

use crate::App;
use api::NodeAnswer;
use api::parameters::{Caller, Scope};
use axum::Router;
use axum::body::{Body, Bytes, to_bytes};
use futures_util::stream::{self, BoxStream, StreamExt};
use http::{Method, Request};
use hyper::service::Service as _;
use hyper_util::service::TowerToHyperService;
use peers::query::{ApiRequest, Need, Past, RESPONSE_BYTES_MAX, Reach, Reply, Signals};
use std::sync::Arc;

/// The time range of the live charts, which is the default for their requests.
const LIVE_MS: u64 = 15 * 60_000;

pub(super) struct Answer {
    pub(super) name: String,
    /// The body of a successful response, or why there is none.
    pub(super) body: Result<Bytes, String>,
}

/// Sends a request to the other nodes of `scope`, and yields each reply as it arrives. Each node responds once and only
/// for itself, as with `scope=node`. Dropping the stream cancels the requests.
pub(super) fn ask(app: &App, scope: Scope, method: Method, path: &str, query: &str) -> BoxStream<'static, Answer> {
    replies(app, scope, None, method, path, query).map(|Reply { name, body, .. }| Answer { name, body }).boxed()
}

/// Like [`ask`], but omits the edges that forward all of the signals in `counted`.
fn replies(
    app: &App,
    scope: Scope,
    counted: Option<Signals>,
    method: Method,
    path: &str,
    query: &str,
) -> BoxStream<'static, Reply> {
    let cluster = match scope {
        Scope::Node => return stream::empty().boxed(),
        Scope::Edges => None,
        Scope::Cluster => Some(app.parts.cluster.clone()),
    };

    let past = requested_range(path, query);
    let query = without_scope(query);
    let request = ApiRequest { method: method.to_string(), path: path.to_owned(), query };
    app.parts.queries.ask(Reach { cluster, counted, past }, request)
}

fn without_scope(query: &str) -> String {
    query.split('&').filter(|pair| !pair.starts_with("scope=")).collect::<Vec<_>>().join("&")
}

fn time_in(query: &str, name: &str) -> Option<u64> {
    form_urlencoded::parse(query.as_bytes()).find(|(key, _)| key == name)?.1.parse().ok()
}

/// Returns the time range of a request for records. Returns `None` for a request about the present state of nodes.
fn requested_range(path: &str, query: &str) -> Option<Past> {
    let live_from_ms = telemetry::unix_ms().saturating_sub(LIVE_MS);
    let (default_from_ms, need) = match path.strip_prefix("/api/v1/")? {
        "services" => (live_from_ms, Need::Records),
        "query_range" => (live_from_ms, Need::OwnRecords),
        "release" => (0, Need::OwnRecords),
        "wal/purge" => (0, Need::Disk),
        path if path.starts_with("search/") => (0, Need::Records),
        _ => return None,
    };

    // `start_ms` has priority, because a count of services begins before `from_ms` in order to find the baselines.
    let from_ms = time_in(query, "start_ms").or(time_in(query, "from_ms")).unwrap_or(default_from_ms);
    let to_ms = time_in(query, "to_ms").unwrap_or(u64::MAX);
    Some(Past { range_ms: from_ms..to_ms, need })
}

/// The replies of the other nodes to a GET request, for a response that adds them up.
pub(super) struct Gathering {
    replies: BoxStream<'static, Reply>,
    /// This node, and then the others in the order of their replies.
    nodes: Vec<NodeAnswer>,
}

impl Gathering {
    /// Returns `None` if `scope` has no other node. Edges that forward all of the signals in `counted` are not asked.
    pub(super) async fn begin(
        app: &App,
        scope: Scope,
        counted: Option<Signals>,
        path: &str,
        query: &str,
    ) -> Option<Gathering> {
        let mut replies = replies(app, scope, counted, Method::GET, path, query);
        let first_reply = replies.next().await?;

        let replies = stream::iter([first_reply]).chain(replies).boxed();
        let this_node = NodeAnswer { name: app.parts.node.name.clone(), ..Default::default() };
        Some(Gathering { replies, nodes: vec![this_node] })
    }

    /// Returns the next body that `parse` accepts, and the signals that its node forwards to another of the nodes.
    pub(super) async fn next<T: Send + 'static, E: ToString + 'static>(
        &mut self,
        parse: fn(&[u8]) -> Result<T, E>,
    ) -> Option<(T, Signals)> {
        loop {
            let Reply { name, forwards, body } = self.replies.next().await?;
            let parse_body = move || parse(&body?).map_err(|error| error.to_string());
            let parsed = crate::blocking(parse_body).await.unwrap_or_else(|error| Err(error.message));

            self.nodes.push(NodeAnswer { name, held_since_ms: None, error: parsed.as_ref().err().cloned() });
            if let Ok(parsed) = parsed {
                return Some((parsed, forwards));
            }
        }
    }

    /// Returns the name of the node whose body was returned last.
    pub(super) fn latest(&self) -> &str {
        self.nodes.last().map_or("", |node| &node.name)
    }

    /// Notes why the body that was returned last is missing from the result.
    pub(super) fn refuse_latest(&mut self, why: &str) {
        if let Some(node) = self.nodes.last_mut() {
            node.error = Some(why.to_owned());
        }
    }

    /// Returns this node, and then the others by name.
    pub(super) fn nodes(mut self) -> Vec<NodeAnswer> {
        self.nodes[1..].sort_by(|a, b| a.name.cmp(&b.name));
        self.nodes
    }
}

/// Another node's response is not the expected JSON. The message is phrased to follow the node's name.
#[derive(Debug, thiserror::Error)]
#[error("its response is invalid: {0}")]
pub(super) struct InvalidResponse(serde_json::Error);

pub(super) fn from_json<T: serde::de::DeserializeOwned>(body: &[u8]) -> Result<T, InvalidResponse> {
    serde_json::from_slice(body).map_err(InvalidResponse)
}

/// Returns whether other nodes may send this request.
fn is_shared(method: &str, path: &str) -> bool {
    match (method, path.strip_prefix("/api/v1/")) {
        ("GET", Some("services" | "targets" | "usage" | "series" | "query_range")) => true,
        ("GET", Some("stored/logs" | "stored/spans" | "sampling/preview" | "status/node")) => true,
        ("GET", Some("wal/quarantine")) | ("POST", Some("wal/quarantine/replay" | "wal/quarantine/purge")) => true,
        ("GET", Some(path)) => path.starts_with("search/"),
        ("POST", Some(path)) => ["release", "wal/purge"].contains(&path) || path.starts_with("wal/forget/"),
        _ => false,
    }
}

/// Lets other nodes send the shared requests. Their connection is authenticated, so these need no credential.
pub(super) fn answer_queries(app: &Arc<App>) {
    let shared = crate::routes().into_iter().filter(|(path, _)| is_shared("GET", path) || is_shared("POST", path));
    let router = shared.fold(Router::new(), |router, (path, methods)| router.route(path, methods));

    // The handler belongs to the app, so it must not keep the app alive.
    let weak_app = Arc::downgrade(app);
    app.parts.queries.set_handler(Box::new(move |request| {
        let router = weak_app.upgrade().map(|app| router.clone().with_state(app));
        Box::pin(async move { answer(router.ok_or("it is shutting down")?, request).await })
    }));
}

/// Runs another node's request on this node alone. An error is phrased to follow this node's name.
async fn answer(router: Router, ApiRequest { method, path, query }: ApiRequest) -> Result<Bytes, String> {
    // A path with `?` could set its own `scope`, and so make this node forward the request again.
    if !is_shared(&method, &path) || path.contains(['?', '#']) {
        return Err(format!("it does not run {method} {path} for other nodes"));
    }

    let uri = format!("{path}?scope=node&{}", without_scope(&query));
    let request = Request::builder().method(method.as_str()).uri(uri).extension(Caller::Node).body(Body::empty());
    let request = request.map_err(|e| format!("the request is invalid: {e}"))?;

    let Ok(response) = TowerToHyperService::new(router).call(request).await;
    let status = response.status();
    let body = to_bytes(response.into_body(), RESPONSE_BYTES_MAX).await;
    let body = body.map_err(|_| format!("its response exceeds {} MiB; ask for less", RESPONSE_BYTES_MAX >> 20))?;
    if status.is_success() {
        return Ok(body);
    }

    match serde_json::from_slice::<api::ErrorResponse>(&body) {
        Ok(response) => Err(response.error),
        Err(_) => Err(format!("it responded to {method} {path} with HTTP {}; it may need an upgrade", status.as_u16())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::routing::any;

    #[tokio::test]
    async fn only_shared_requests_run_and_only_for_this_node() {
        let router = Router::new().fallback(any(async |uri: http::Uri| uri.to_string()));
        let run = |method: &str, path: &str| {
            let query = "scope=cluster&q=a".to_owned();
            answer(router.clone(), ApiRequest { method: method.into(), path: format!("/api/v1/{path}"), query })
        };
        assert_eq!(run("GET", "search/logs").await.unwrap(), "/api/v1/search/logs?scope=node&q=a");
        assert!(run("POST", "release").await.is_ok());
        let others = [("GET", "config"), ("POST", "leave"), ("POST", "targets"), ("GET", "targets/relabeling")];
        for (method, path) in others.into_iter().chain([("GET", "search/logs?scope=cluster&")]) {
            assert!(run(method, path).await.unwrap_err().starts_with("it does not run"), "{method} {path}");
        }
    }
}
