//! `/api/v1/usage?by=service`: the volume of each sender, and its cost.

use crate::App;
use crate::api_error::{ApiError, json};
use crate::query_string::Query;
use axum::extract::State;
use axum::response::Response;
use http::{StatusCode, Uri};
use std::sync::Arc;
use telemetry::usage::DIMENSIONS;

const MONTH_S: f64 = 30.0 * 86_400.0;

pub(super) async fn usage(State(app): State<Arc<App>>, uri: Uri) -> Result<Response, ApiError> {
    let dimension = match Query::parse(uri.query()).text("by") {
        "" => 0,
        by => DIMENSIONS
            .iter()
            .position(|name| *name == by)
            .ok_or_else(|| ApiError::bad("by must be service, namespace or app"))?,
    };
    let price = app.parts.wal.store()?.1.usage.as_ref().map(|usage| usage.price_per_gb);
    let since_ms = app.parts.telemetry.started_ms();
    let mut rows = app.parts.telemetry.usage().rows(dimension, since_ms, telemetry::unix_ms());
    for row in &mut rows {
        row.cost_per_month = price.map(|price| price * row.bytes_per_s * MONTH_S / 1e9);
    }
    Ok(json(StatusCode::OK, &api::UsageResponse { since_ms, rows }))
}
