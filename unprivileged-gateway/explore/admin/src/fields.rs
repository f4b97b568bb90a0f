//! `/api/v1/search/fields`: lists the fields of the matching records, and names a field of a search that no record has.

use crate::api_error::{ApiError, json};
use crate::parameters::Query;
use crate::search::{page, query_for};
use crate::{App, blocking};
use api::FieldsResponse;
use api::parameters::{FieldRecords, FieldsParameters, PartParameters, PartRecords};
use axum::extract::State;
use axum::response::Response;
use futures_util::future::try_join_all;
use http::StatusCode;
use model::signal::Signal;
use std::sync::Arc;
use telemetry::unix_ms;
use view::fields::{self, Fields};

/// The newest records of each of this many parts of the time range are examined.
const PARTS: u64 = 12;
const RECORDS_PER_PART: usize = 50;
/// This many fields of a search are looked for.
const NAMES_MAX: usize = 4;

async fn examine(app: &App, query: &PartParameters, signal: Signal) -> Result<Fields, ApiError> {
    let to_ms = query.filter.to_ms.unwrap_or_else(unix_ms);
    let from_ms = query.filter.from_ms.unwrap_or(0);
    let part_ms = to_ms.saturating_sub(from_ms) / PARTS + 1;
    let part = |number: u64| async move {
        let start_ms = from_ms.saturating_add(number * part_ms);
        let mut query = query.clone();
        query.filter.from_ms = Some(start_ms);
        query.filter.to_ms = Some(to_ms.min(start_ms.saturating_add(part_ms - 1)));
        page(app, &query).await
    };

    let pages = try_join_all((0..PARTS).map(part)).await?;
    blocking(move || {
        let mut fields = Fields::default();
        for record in pages.iter().flat_map(|page| &page.records) {
            fields.add(record, signal);
        }
        fields
    })
    .await
}

fn with_search(query: &PartParameters, search: &str) -> PartParameters {
    let mut query = query.clone();
    query.filter.q = search.to_owned();
    query
}

/// Returns a field of the search that no record in its range has. A search that does not finish at once proves nothing.
async fn unknown_field(app: &App, query: &PartParameters, signal: Signal) -> Result<Option<String>, ApiError> {
    for name in fields::named_in(&query.filter.q, signal).into_iter().take(NAMES_MAX) {
        let mut query = with_search(query, &format!("{name}=*"));
        query.page.limit = Some(1);
        let found = page(app, &query).await?;
        let is_complete = !found.searched.has_more && found.searched.nodes.iter().all(|node| node.error.is_none());
        if found.records.is_empty() && is_complete {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

pub(super) async fn fields(
    State(app): State<Arc<App>>,
    Query(query): Query<FieldsParameters>,
) -> Result<Response, ApiError> {
    let FieldsParameters { records, filter, lines, spans, scope } = query;
    let (signal, records, noun) = match records.unwrap_or(FieldRecords::Lines) {
        FieldRecords::Lines => (Signal::Logs, PartRecords::Lines, "line"),
        FieldRecords::Spans => (Signal::Traces, PartRecords::Spans, "span"),
    };
    let trace_ids = lines.trace_id.split_terminator(',').map(str::to_owned).collect();
    let query = PartParameters { lines, spans, trace_ids, ..query_for(records, scope, filter, RECORDS_PER_PART) };

    // Without a term, a search for spans would list only the requests.
    let everything = if signal == Signal::Traces { "kind=*" } else { "" };
    let search = query.filter.q.trim().to_owned();
    let query = with_search(&query, if search.is_empty() { everything } else { &search });

    let mut fields = examine(&app, &query, signal).await?;
    let mut response = FieldsResponse { examined: fields.examined, ..FieldsResponse::default() };
    if fields.examined == 0 && !search.is_empty() {
        fields = examine(&app, &with_search(&query, everything), signal).await?;
        let unknown = if fields.examined > 0 { unknown_field(&app, &query, signal).await? } else { None };
        if let Some(name) = unknown {
            response.respelled = fields.nearest(&name).map(|meant| fields::respelled(&search, &name, meant));
            response.unknown = Some(format!("No {noun} in this time range has the field `{name}`."));
        }
    }

    blocking(move || json(StatusCode::OK, &FieldsResponse { fields: fields.list(), ..response })).await
}
