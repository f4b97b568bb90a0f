//! `/api/v0/web/peers` and `/api/v0/web/cluster`, the queries below `/api/v1/cluster`, and the endpoints of `transport:
//! http`.
//!
//! Messages from peers are authenticated only by the cluster key. Their two endpoints are disabled if the cluster has
//! its own port.

use crate::api_error::{ApiError, json};
use crate::connection::Connection;
use crate::parameters::Query;
use crate::{App, blocking};
use ::cluster::{EXCHANGE_BYTES_MAX, PACKET_BYTES_MAX};
use api::parameters::OwnerParameters;
use axum::Extension;
use axum::body::{Body, to_bytes};
use axum::extract::State;
use axum::response::Response;
use http::StatusCode;
use model::labels::Labels;
use std::sync::Arc;

pub(super) async fn peers(State(app): State<Arc<App>>, _: Query<()>) -> Response {
    json(StatusCode::OK, &app.parts.cluster.peers())
}

pub(super) async fn cluster(State(app): State<Arc<App>>, _: Query<()>) -> Result<Response, ApiError> {
    let cluster = app.parts.cluster.clone();
    blocking(move || json(StatusCode::OK, &cluster.shown())).await
}

/// The `labels` parameter uses Prometheus' syntax, such as `{job="node", instance="a:9100"}`.
pub(super) async fn owner(
    State(app): State<Arc<App>>,
    Query(query): Query<OwnerParameters>,
) -> Result<Response, ApiError> {
    let labels: Labels = query
        .labels
        .parse()
        .map_err(|e| ApiError::bad(format!("labels must be a label set such as {{job=\"node\"}}: {e}")))?;
    let cluster = app.parts.cluster.clone();
    blocking(move || json(StatusCode::OK, &cluster.owners(&labels))).await
}

pub(super) async fn compare(State(app): State<Arc<App>>, _: Query<()>) -> Response {
    json(StatusCode::OK, &app.parts.cluster.compare().await)
}

pub(super) async fn packet(
    State(app): State<Arc<App>>,
    _: Query<()>,
    Extension(from): Extension<Connection>,
    body: Body,
) -> Result<StatusCode, ApiError> {
    let bytes = to_bytes(body, PACKET_BYTES_MAX).await.map_err(|_| too_long())?;
    app.parts.cluster.posted_packet(from.peer, &bytes).map(|()| StatusCode::NO_CONTENT).ok_or_else(no_cluster)
}

pub(super) async fn exchange(
    State(app): State<Arc<App>>,
    _: Query<()>,
    Extension(from): Extension<Connection>,
    body: Body,
) -> Result<Vec<u8>, ApiError> {
    let bytes = to_bytes(body, EXCHANGE_BYTES_MAX).await.map_err(|_| too_long())?;
    app.parts.cluster.posted_exchange(from.peer, &bytes).await.ok_or_else(no_cluster)
}

fn too_long() -> ApiError {
    ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "the cluster message is too large")
}

/// An unauthenticated client gets the same response as from a gateway without a cluster, so it learns nothing.
fn no_cluster() -> ApiError {
    ApiError::missing("the cluster endpoint is not available")
}
