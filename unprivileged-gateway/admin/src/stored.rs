//! `/api/v1/stored/logs`, `spans` and `profile`: runs the queries of [`crate::explore`] on all records in the WAL.

use crate::api_error::{ApiError, json};
use crate::explore::{encode_profile, filter, profile_query, trace_query};
use crate::query_string::Query;
use crate::{App, blocking};
use axum::extract::State;
use axum::response::Response;
use config::Config;
use http::{StatusCode, Uri};
use model::signal::Signal;
use std::sync::Arc;
use view::stored::{self, ReadError};
use wal::Log;

type ApiResult = Result<Response, ApiError>;

async fn read(
    app: &App,
    signal: Signal,
    query: impl FnOnce(&[Log], &Config) -> ApiResult + Send + 'static,
) -> ApiResult {
    let (store, config) = app.parts.wal.store()?;
    let shards: Vec<Log> = store.shards(signal).iter().map(|shard| shard.log.clone()).collect();
    if shards.is_empty() {
        let text = format!("this gateway stores no {signal}; configure a destination or the local view");
        return Err(ApiError::missing(text));
    }
    let permit = app.wal_searches.clone().acquire_owned().await;
    blocking(move || {
        // The task holds the permit, because it keeps running if the client disconnects.
        let _permit = permit;
        query(&shards, &config)
    })
    .await?
}

fn unreadable(error: ReadError) -> ApiError {
    ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, format!("cannot read the WAL: {error}; run `gateway wal verify`"))
}

pub(super) async fn logs(State(app): State<Arc<App>>, uri: Uri) -> ApiResult {
    let query = Query::parse(uri.query());
    read(&app, Signal::Logs, move |shards, config| {
        let page =
            stored::lines(shards, config, &filter(&query)?, query.text("context") == "1", query.number("cursor")?);
        Ok(json(StatusCode::OK, &page.map_err(unreadable)?))
    })
    .await
}

pub(super) async fn spans(State(app): State<Arc<App>>, uri: Uri) -> ApiResult {
    let query = Query::parse(uri.query());
    read(&app, Signal::Traces, move |shards, _| {
        let page = stored::spans(shards, &trace_query(&query)?, query.text("trace_id"), query.number("cursor")?);
        Ok(json(StatusCode::OK, &page.map_err(unreadable)?))
    })
    .await
}

pub(super) async fn profile(State(app): State<Arc<App>>, uri: Uri) -> ApiResult {
    let query = Query::parse(uri.query());
    let search = profile_query(&app, &query)?;
    read(&app, Signal::Profiles, move |shards, _| {
        encode_profile(stored::profile(shards, &search).map_err(unreadable)?, query.text("format"))
    })
    .await
}
