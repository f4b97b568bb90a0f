//! `/api/v1/services`, `service` and `service_map`: the figures of the services in the local views of the nodes.
//!
//! With the parameter `counts`, `/api/v1/services` returns this node's counts for another node to combine.

use crate::api_error::{ApiError, json, typed};
use crate::explore::{search_permit, view};
use crate::nodes::{Gathering, Scope};
use crate::query_string::Query;
use crate::{App, blocking};
use api::{NodeAnswer, ServiceMapResponse, ServiceResponse, ServicesResponse};
use axum::extract::State;
use axum::response::Response;
use http::{StatusCode, Uri};
use model::signal::Signal;
use peers::query::Signals;
use std::sync::Arc;
use telemetry::unix_ms;
use view::{COUNTS_VERSION, ServiceCounts, UnknownService};

/// An error repeats at most this many characters of a parameter.
const QUOTED_CHARS_MAX: usize = 100;
/// An error names at most this many nodes.
const NAMED_MAX: usize = 5;

/// The sum of the counts of several nodes at one time.
struct Combined {
    counts: ServiceCounts,
    now_ms: u64,
    nodes: Vec<NodeAnswer>,
}

async fn own_counts(app: &App, query: &Query, curves_to_ms: u64) -> Result<ServiceCounts, ApiError> {
    let view = view(app)?;
    let query = query.clone();
    let _permit = search_permit(app).await?;
    blocking(move || view.service_counts(query.text("name"), query.text("route"), unix_ms(), curves_to_ms)).await
}

/// Returns `None` if the request covers no other node.
async fn combine(app: &App, query: &Query) -> Result<Option<Combined>, ApiError> {
    let scope = Scope::of(query, Scope::Node)?;
    let now_ms = unix_ms();
    let asked = query.clone().with("counts", COUNTS_VERSION).with("now_ms", &now_ms.to_string());
    let counted = Signals::of(&[Signal::Logs, Signal::Traces]);
    let Some(mut others) = Gathering::begin(app, scope, Some(counted), "/api/v1/services", &asked).await else {
        return Ok(None);
    };
    let mut counts = own_counts(app, query, now_ms).await?;
    while let Some((other, forwards)) = others.next(ServiceCounts::decode).await {
        counts = blocking(move || {
            counts.merge(other, |signal| forwards.contains(Signals::of(&[signal])));
            counts
        })
        .await?;
    }
    Ok(Some(Combined { counts, now_ms, nodes: others.nodes() }))
}

async fn counts(app: &App, query: &Query) -> Result<Response, ApiError> {
    if query.text("counts") != COUNTS_VERSION {
        return Err(ApiError::bad("it counts services in another format; run the same release on all nodes"));
    }
    let counts = own_counts(app, query, query.number("now_ms")?.unwrap_or_else(unix_ms)).await?;
    blocking(move || typed(StatusCode::OK, "application/msgpack", counts.encode())).await
}

pub(super) async fn list(State(app): State<Arc<App>>, uri: Uri) -> Result<Response, ApiError> {
    let view = view(&app)?;
    let query = Query::parse(uri.query());
    if !query.text("counts").is_empty() {
        return counts(&app, &query).await;
    }
    let combined = combine(&app, &query).await?;
    let _permit = search_permit(&app).await?;
    let list = move || match combined {
        Some(Combined { counts, now_ms, nodes }) => ServicesResponse { nodes, ..counts.list(now_ms) },
        None => view.services(unix_ms()),
    };
    blocking(move || json(StatusCode::OK, &list())).await
}

pub(super) async fn map(State(app): State<Arc<App>>, uri: Uri) -> Result<Response, ApiError> {
    let view = view(&app)?;
    let combined = combine(&app, &Query::parse(uri.query())).await?;
    let _permit = search_permit(&app).await?;
    let map = move || match combined {
        Some(Combined { counts, now_ms, nodes }) => ServiceMapResponse { asked_nodes: nodes, ..counts.map(now_ms) },
        None => view.service_map(unix_ms()),
    };
    blocking(move || json(StatusCode::OK, &map())).await
}

pub(super) async fn one(State(app): State<Arc<App>>, uri: Uri) -> Result<Response, ApiError> {
    let view = view(&app)?;
    let query = Query::parse(uri.query());
    if query.text("name").is_empty() {
        return Err(ApiError::bad("name is required; /api/v1/services lists the names"));
    }
    let combined = combine(&app, &query).await?;
    let _permit = search_permit(&app).await?;
    blocking(move || {
        let name = query.text("name");
        let route = query.text("route");
        let (page, nodes) = match combined {
            Some(Combined { counts, now_ms, nodes }) => (counts.page(name, route, now_ms), nodes),
            None => (view.service(name, route, unix_ms()), Vec::new()),
        };
        let page = page.map_err(|unknown| missing(&query, unknown, &nodes))?;
        Ok(json(StatusCode::OK, &ServiceResponse { nodes, ..page }))
    })
    .await?
}

fn missing(query: &Query, unknown: UnknownService, nodes: &[NodeAnswer]) -> ApiError {
    let [name, route] = ["name", "route"].map(|key| query.text(key).chars().take(QUOTED_CHARS_MAX).collect::<String>());
    let message = match unknown {
        UnknownService::Route => format!(
            "`{name}` has had no request named `{route}` in the last 15 minutes; omit the route to list its routes"
        ),
        UnknownService::Name { nearest } => {
            let help = nearest.map_or("omit the name to list all".into(), |near| format!("did you mean `{near}`?"));
            format!("no service named `{name}` has sent logs or spans in the last 15 minutes; {help}")
        }
    };
    let silent = nodes.iter().filter(|node| node.error.is_some()).map(|node| &*node.name);
    ApiError::missing(match silent.take(NAMED_MAX).collect::<Vec<_>>().join(", ") {
        names if names.is_empty() => message,
        names => format!("{message} (among the nodes that did not respond: {names})"),
    })
}
