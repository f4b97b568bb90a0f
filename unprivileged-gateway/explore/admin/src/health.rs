//! `/-/ready`, `/-/healthy`, `/-/live`, `/-/reload` and `/metrics`.
//!
//! Ready means that the gateway can accept traffic, and healthy that no WAL and no component has failed. Live only
//! means that the process responds, because a failed liveness check gets it killed. A full disk affects readiness but
//! not health.

use crate::api_error::{ApiError, text, typed};
use crate::parameters::Query;
use crate::{App, snapshot};
use axum::extract::State;
use axum::response::Response;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use std::io::Write;
use std::sync::Arc;
use telemetry::negotiate;

pub(super) async fn ready(State(app): State<Arc<App>>) -> Response {
    match snapshot(&app).await {
        Ok(snapshot) if snapshot.ready.ok() => match snapshot.ready.notes.join("; ") {
            notes if notes.is_empty() => text(StatusCode::OK, "ready"),
            notes => text(StatusCode::OK, &format!("ready; {notes}")),
        },
        Ok(snapshot) => text(StatusCode::SERVICE_UNAVAILABLE, &format!("not ready: {}", snapshot.ready.why.join("; "))),
        Err(error) => text(StatusCode::SERVICE_UNAVAILABLE, &format!("not ready: {error}")),
    }
}

pub(super) async fn healthy(State(app): State<Arc<App>>) -> Response {
    let snapshot = match snapshot(&app).await {
        Ok(snapshot) => snapshot,
        Err(error) => return text(StatusCode::INTERNAL_SERVER_ERROR, &format!("unhealthy: {error}")),
    };
    let closed = snapshot.logs.iter().filter_map(|log| Some(format!("{} WAL ({})", log.name, log.closed.as_ref()?)));
    let components = app.parts.telemetry.components().all();
    let failed = components.into_iter().filter_map(|component| {
        // A message of a panic may quote records, and this route needs no credentials.
        let problem = component.problem?;
        Some(format!("{} ({})", component.name, problem.split(':').next().unwrap_or_default()))
    });
    match closed.chain(failed).collect::<Vec<_>>() {
        unhealthy if unhealthy.is_empty() => text(StatusCode::OK, "all components are healthy"),
        unhealthy => text(StatusCode::INTERNAL_SERVER_ERROR, &format!("unhealthy: {}", unhealthy.join(", "))),
    }
}

/// Returns 500 only if the store's locks cannot be acquired in time.
pub(super) async fn live(State(app): State<Arc<App>>) -> Response {
    match snapshot(&app).await {
        Ok(_) => text(StatusCode::OK, "live"),
        Err(error) => text(StatusCode::INTERNAL_SERVER_ERROR, &error.message),
    }
}

/// Reloads the configuration. If it is invalid, returns 400 with the output of `gateway check`.
pub(super) async fn reload(State(app): State<Arc<App>>, _: Query<()>) -> Response {
    match app.parts.reloads.reload().await {
        Ok(report) => text(StatusCode::OK, &report),
        Err(error) => text(StatusCode::BAD_REQUEST, &error.to_string()),
    }
}

pub(super) async fn metrics(State(app): State<Arc<App>>, headers: HeaderMap) -> Result<Response, ApiError> {
    let snapshot = snapshot(&app).await?;
    let accept = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let format = negotiate(accept);
    let failed = |_| ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "failed to encode the metrics");
    let mut body = app.parts.telemetry.exposition(format, &snapshot).map_err(failed)?;
    let use_gzip = accepts_gzip(&headers);
    if use_gzip {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        body = encoder.write_all(&body).and_then(|()| encoder.finish()).map_err(|_| failed(std::fmt::Error))?;
    }
    let mut response = typed(StatusCode::OK, format.content_type(), body);
    response.headers_mut().insert(header::VARY, HeaderValue::from_static("accept, accept-encoding"));
    if use_gzip {
        response.headers_mut().insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    Ok(response)
}

fn accepts_gzip(headers: &HeaderMap) -> bool {
    let accepted = headers.get(header::ACCEPT_ENCODING).and_then(|value| value.to_str().ok()).unwrap_or_default();
    accepted.split(',').any(|one| {
        let (name, weight) = one.split_once(';').unwrap_or((one, ""));
        name.trim().eq_ignore_ascii_case("gzip") && !matches!(weight.trim(), "q=0" | "q=0.0" | "q=0.00" | "q=0.000")
    })
}
