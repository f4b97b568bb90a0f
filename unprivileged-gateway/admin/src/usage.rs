//! `/api/v1/usage?by=service`: the volume of each sender, and its cost.

use crate::App;
use crate::api_error::{ApiError, json};
use crate::query_string::Query;
use axum::extract::State;
use axum::response::Response;
use http::{StatusCode, Uri};
use std::sync::Arc;
use telemetry::usage::{DIMENSIONS, UsageRow};

const MONTH_S: f64 = 30.0 * 86_400.0;

#[derive(serde::Serialize)]
struct PricedRow {
    /// The cost of 30 days at the current rate.
    cost_per_month: Option<f64>,
    #[serde(flatten)]
    row: UsageRow,
}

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
    let priced =
        |row: UsageRow| PricedRow { cost_per_month: price.map(|price| price * row.bytes_per_s * MONTH_S / 1e9), row };
    let rows: Vec<_> =
        app.parts.telemetry.usage().rows(dimension, since_ms, telemetry::unix_ms()).into_iter().map(priced).collect();
    Ok(json(StatusCode::OK, &serde_json::json!({ "since_ms": since_ms, "rows": rows })))
}
