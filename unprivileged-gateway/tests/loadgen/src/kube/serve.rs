//! The server's HTTP/1.1 interface: paths, verbs, pages and watches.
//!
//! It serves GET, POST, PUT, PATCH and DELETE under `/api/v1/...` and `/apis/GROUP/VERSION/...`. A watch is a task that
//! streams the store's history from its resource version on. `POST /control/{fault,cut,forget}` and `GET
//! /control/requests` are for manual tests.

use super::select::Selector;
use super::store::{Kind, Refused, refused};
use super::{ApiServerState, REQUESTS_KEPT};
use crate::server::query_parameter;
use crate::sink::fault::{Fault, FaultDecision, InvalidResponse};
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode, Uri, header};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::{Body, Frame, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use serde_json::{Value, json};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::mpsc;

/// The maximum size of a request's body in bytes. A real server accepts 3 MiB.
const BODY_MAX: usize = 16 << 20;
/// The maximum number of events that are queued for a slow reader.
const EVENT_QUEUE_CAPACITY: usize = 64;

type ApiResponse = Response<UnsyncBoxBody<Bytes, io::Error>>;

pub(super) async fn connection(socket: TcpStream, shared: Arc<ApiServerState>) {
    let service = service_fn(move |request| handle_request(request, shared.clone()));
    let mut http1 = hyper::server::conn::http1::Builder::new();
    // Errors of a client's connection are ignored.
    let _ = http1.timer(TokioTimer::new()).serve_connection(TokioIo::new(socket), service).await;
}

async fn handle_request(request: Request<Incoming>, shared: Arc<ApiServerState>) -> io::Result<ApiResponse> {
    let (parts, body) = request.into_parts();
    let body = Limited::new(body, BODY_MAX).collect().await.map_err(io::Error::other)?.to_bytes();
    if let Some(verb) = parts.uri.path().strip_prefix("/control/") {
        return Ok(control(&parts.method, verb, &body, &shared));
    }
    {
        let mut requests = shared.requests.lock();
        if requests.len() < REQUESTS_KEPT {
            requests.push(format!("{} {}", parts.method, parts.uri));
        }
    }
    let path = Path::read(parts.uri.path());
    if let FaultDecision::Fail(fault) = shared.faults.apply(path.as_ref().map_or("", |path| &path.plural), &[]).await {
        if fault.invalid == Some(InvalidResponse::Close) {
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        let (code, reason) = match fault.status.unwrap_or(500) {
            403 => (403, "Forbidden"),
            429 => (429, "TooManyRequests"),
            503 => (503, "ServiceUnavailable"),
            code => (code, "InternalError"),
        };
        return Ok(status(&refused(code, reason, fault.text.unwrap_or("requested by the test".into()))));
    }
    let served = match path {
        Some(path) => path.serve(&parts.method, &parts.uri, &body, &shared),
        None if parts.uri.path() == "/version" => Ok(json_response(
            StatusCode::OK,
            json!({ "major": "1", "minor": "33", "gitVersion": "v1.33.0-loadgen" }).to_string(),
        )),
        None => Err(refused(404, "NotFound", "the server could not find the requested resource")),
    };
    Ok(served.unwrap_or_else(|refused| status(&refused)))
}

struct Path {
    api_version: String,
    plural: String,
    namespace: String,
    name: Option<String>,
    /// The subresource, such as `status`.
    subresource: Option<String>,
}

impl Path {
    fn read(path: &str) -> Option<Path> {
        let mut parts = path.trim_matches('/').split('/').map(str::to_owned).peekable();
        let api_version = match parts.next()?.as_str() {
            "api" => parts.next()?,
            "apis" => format!("{}/{}", parts.next()?, parts.next()?),
            _ => return None,
        };
        let mut plural = parts.next()?;
        let mut namespace = String::new();
        let mut name = parts.next();
        // `namespaces/NS/pods` refers to pods, and `namespaces/NS` to a namespace.
        if plural == "namespaces" && parts.peek().is_some_and(|part| part != "status") {
            namespace = name.take().unwrap_or_default();
            plural = parts.next()?;
            name = parts.next();
        }
        Some(Path { api_version, plural, namespace, name, subresource: parts.next() })
    }

    fn serve(
        self,
        method: &Method,
        uri: &Uri,
        body: &[u8],
        shared: &Arc<ApiServerState>,
    ) -> Result<ApiResponse, Refused> {
        if shared.granted.lock().as_ref().is_some_and(|granted| !granted.contains(&self.namespace)) {
            return Err(refused(403, "Forbidden", format!("{} is forbidden in this scope", self.plural)));
        }
        let kind = shared.store.lock().kind(&self.api_version, &self.plural)?;
        match (method.as_str(), &self.name) {
            ("GET", Some(name)) => {
                let found = shared.store.lock().get(&self.plural, &self.namespace, name)?;
                Ok(json_response(StatusCode::OK, found.json.clone()))
            }
            ("GET", None) => {
                let query = Query::read(uri)?;
                if query.watch {
                    watch(kind, self.namespace, query, shared.clone())
                } else {
                    list(&kind, &self.namespace, &query, shared)
                }
            }
            ("POST", None) => self.write(&kind, None, body, shared),
            ("PUT" | "PATCH", Some(name)) => self.write(&kind, Some(name), body, shared),
            ("DELETE", Some(name)) => {
                shared.change(|store| store.delete(&self.plural, &self.namespace, name))?;
                Ok(json_response(
                    StatusCode::OK,
                    json!({ "kind": "Status", "apiVersion": "v1", "status": "Success" }).to_string(),
                ))
            }
            _ => {
                Err(refused(405, "MethodNotAllowed", "the server does not allow this method on the requested resource"))
            }
        }
    }

    /// Creates or replaces an object. Under `/status`, only the status is replaced. A PATCH is treated as a server-side
    /// apply by the only manager.
    fn write(
        &self,
        kind: &Kind,
        name: Option<&str>,
        body: &[u8],
        shared: &ApiServerState,
    ) -> Result<ApiResponse, Refused> {
        let bad = |e: &dyn std::fmt::Display| refused(400, "BadRequest", e.to_string());
        let text = std::str::from_utf8(body).map_err(|e| bad(&e))?;
        let mut object: Value = serde_saphyr::from_str(text).map_err(|e| bad(&e))?;
        if let (Some(name), Some("status")) = (name, self.subresource.as_deref()) {
            let mut whole = shared.store.lock().get(&self.plural, &self.namespace, name)?.value.clone();
            whole["status"] = object["status"].take();
            object = whole;
        } else if let Some(known) =
            name.and_then(|name| shared.store.lock().get(&self.plural, &self.namespace, name).ok())
            && object["status"].is_null()
            && !known.value["status"].is_null()
        {
            object["status"] = known.value["status"].clone();
        }
        object["apiVersion"] = json!(kind.api_version);
        object["kind"] = json!(kind.kind);
        if kind.namespaced && !self.namespace.is_empty() {
            object["metadata"]["namespace"] = json!(self.namespace);
        }
        let is_creation = name.is_none();
        let name = object["metadata"]["name"].as_str().or(name).unwrap_or_default().to_owned();
        object["metadata"]["name"] = json!(name);
        let namespace = if kind.namespaced { self.namespace.as_str() } else { "" };
        let stored = shared.change(|store| {
            let version = &object["metadata"]["resourceVersion"];
            match store.get(&self.plural, namespace, &name) {
                Ok(_) if is_creation => return Err(refused(409, "AlreadyExists", format!("{name:?} already exists"))),
                Ok(known) if version.is_string() && *version != known.value["metadata"]["resourceVersion"] => {
                    return Err(refused(409, "Conflict", format!("{name:?} has been modified")));
                }
                _ => store.apply(object)?,
            };
            store.get(&self.plural, namespace, &name)
        })?;
        Ok(json_response(StatusCode::OK, stored.json.clone()))
    }
}

struct Query {
    selector: Selector,
    limit: usize,
    from: Option<String>,
    watch: bool,
    version: Option<u64>,
    bookmarks: bool,
    timeout: Duration,
}

impl Query {
    fn read(uri: &Uri) -> Result<Query, Refused> {
        let given = |name: &str| query_parameter(uri, name).filter(|value| !value.is_empty());
        let flag = |name: &str| given(name).is_some_and(|value| value == "true" || value == "1");
        let number = |name: &str| given(name).and_then(|value| value.parse::<u64>().ok());
        // A server without the feature WatchList refuses this too, after which client-go lists the objects.
        if flag("sendInitialEvents") {
            return Err(refused(422, "Invalid", "this server does not support sendInitialEvents".to_owned()));
        }
        let selector =
            Selector::parse(&given("labelSelector").unwrap_or_default(), &given("fieldSelector").unwrap_or_default());
        Ok(Query {
            selector: selector.map_err(|error| refused(400, "BadRequest", error.to_string()))?,
            limit: number("limit").filter(|limit| *limit > 0).map_or(usize::MAX, |limit| limit as usize),
            from: given("continue"),
            watch: flag("watch"),
            version: number("resourceVersion").filter(|version| *version > 0),
            bookmarks: flag("allowWatchBookmarks"),
            timeout: number("timeoutSeconds").map_or(Duration::MAX, Duration::from_secs),
        })
    }
}

fn list(kind: &Kind, namespace: &str, query: &Query, shared: &ApiServerState) -> Result<ApiResponse, Refused> {
    let page =
        shared.store.lock().page(&kind.plural, namespace, &query.selector, query.limit, query.from.as_deref())?;
    let mut metadata = json!({ "resourceVersion": page.version.to_string() });
    if let Some(next) = page.next {
        metadata["continue"] = json!(next);
        metadata["remainingItemCount"] = json!(page.remaining);
    }
    let head = format!(
        "{{\"kind\":\"{}List\",\"apiVersion\":\"{}\",\"metadata\":{metadata},\"items\":[",
        kind.kind, kind.api_version
    );
    let mut body = head.into_bytes();
    for (at, item) in page.items.iter().enumerate() {
        if at > 0 {
            body.push(b',');
        }
        body.extend_from_slice(&item.json);
    }
    body.extend_from_slice(b"]}");
    Ok(json_response(StatusCode::OK, body))
}

/// Streams events, one per line.
fn watch(kind: Kind, namespace: String, query: Query, shared: Arc<ApiServerState>) -> Result<ApiResponse, Refused> {
    let (sender, receiver) = mpsc::channel(EVENT_QUEUE_CAPACITY);
    let mut version = shared.version.subscribe();
    let mut cuts = shared.cuts.subscribe();
    let mut at = query.version.unwrap_or_else(|| shared.store.lock().version());
    let silences = shared.silences.load(Ordering::SeqCst);
    tokio::spawn(async move {
        let end = tokio::time::sleep(query.timeout.min(shared.watch_max));
        tokio::pin!(end);
        let mut bookmarks = tokio::time::interval(shared.bookmarks);
        bookmarks.tick().await;
        loop {
            version.borrow_and_update();
            let (changes, now) = {
                let store = shared.store.lock();
                (store.since(at, &kind.plural, &namespace), store.version())
            };
            if shared.silences.load(Ordering::SeqCst) != silences {
                return sender.closed().await;
            }
            let lines: Vec<Bytes> = match &changes {
                Ok(changes) => changes
                    .iter()
                    .filter_map(|change| change.notified(&query.selector))
                    .map(|(what, held)| event(what, &held.json))
                    .collect(),
                Err(expired) => vec![event("ERROR", failure(expired).to_string().as_bytes())],
            };
            for line in lines {
                if sender.send(Ok(line)).await.is_err() {
                    return;
                }
            }
            if changes.is_err() {
                return;
            }
            at = now;
            tokio::select! {
                _ = version.changed() => {}
                _ = bookmarks.tick(), if query.bookmarks => {
                    let mark = json!({ "kind": kind.kind, "apiVersion": kind.api_version,
                                       "metadata": { "resourceVersion": at.to_string(), "creationTimestamp": null } });
                    if sender.send(Ok(event("BOOKMARK", mark.to_string().as_bytes()))).await.is_err() {
                        return;
                    }
                    shared.bookmarks_sent.fetch_add(1, Ordering::Relaxed);
                }
                _ = cuts.changed() => {
                    let _ = sender.send(Err(io::ErrorKind::ConnectionReset.into())).await;
                    return;
                }
                () = sender.closed() => return,
                () = &mut end => return,
            }
        }
    });
    let mut response = Response::new(Lines(receiver).boxed_unsync());
    response.headers_mut().insert(header::CONTENT_TYPE, header::HeaderValue::from_static("application/json"));
    Ok(response)
}

fn event(what: &str, object: &[u8]) -> Bytes {
    [format!("{{\"type\":\"{what}\",\"object\":").as_bytes(), object, b"}\n"].concat().into()
}

/// The body of a watch.
struct Lines(mpsc::Receiver<io::Result<Bytes>>);

impl Body for Lines {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        self.0.poll_recv(cx).map(|chunk| chunk.map(|chunk| chunk.map(Frame::data)))
    }
}

fn failure(refused: &Refused) -> Value {
    json!({ "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
            "message": refused.message, "reason": refused.reason, "code": refused.code })
}

fn status(refused: &Refused) -> ApiResponse {
    json_response(
        StatusCode::from_u16(refused.code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
        failure(refused).to_string(),
    )
}

fn json_response(status: StatusCode, body: impl Into<Bytes>) -> ApiResponse {
    let mut response = Response::new(Full::new(body.into()).map_err(|never| match never {}).boxed_unsync());
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, header::HeaderValue::from_static("application/json"));
    response
}

fn control(method: &Method, verb: &str, body: &[u8], shared: &ApiServerState) -> ApiResponse {
    let done = || json_response(StatusCode::OK, "{}");
    match (method.as_str(), verb) {
        ("POST", "fault") => match serde_json::from_slice::<Fault>(if body.is_empty() { b"{}" } else { body }) {
            Ok(fault) => {
                shared.faults.set(fault);
                done()
            }
            Err(e) => status(&refused(400, "BadRequest", format!("invalid fault: {e}"))),
        },
        ("POST", "cut") => {
            shared.cuts.send_modify(|cuts| *cuts += 1);
            done()
        }
        ("POST", "forget") => {
            shared.change(super::Store::forget_history);
            done()
        }
        ("GET", "requests") => json_response(StatusCode::OK, json!(*shared.requests.lock()).to_string()),
        _ => status(&refused(404, "NotFound", "POST /control/fault, cut or forget; GET /control/requests")),
    }
}
