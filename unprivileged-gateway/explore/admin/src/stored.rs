//! `/api/v1/stored/logs`, `spans` and `profile`: reads the WAL in order of arrival, by which a client can follow
//! records.
//!
//! With a wider scope the cursor has a position for each node, so no late record is missed. A node without a position
//! begins at `from_ms`. Limitation: the positions of all nodes must fit into a request, which allows some 300 nodes.

use crate::api_error::{ApiError, json};
use crate::explore::{encode_profile, filter, profile_query, trace_query};
use crate::nodes::{Gathering, from_json};
use crate::parameters::Query;
use crate::{App, blocking};
use api::StoredPage;
use api::parameters::{ArrivalPage, Parameters, ProfileParameters, Scope, StoredLogsParameters, StoredSpansParameters};
use axum::extract::State;
use axum::response::Response;
use http::StatusCode;
use model::signal::Signal;
use peers::query::Signals;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::sync::Arc;
use view::SpanChoice;
use view::disk::arrival::{self, ReadError};
use view::disk::{Paging, Records, Request, SpanDetail, Storage};

/// A position is `NODE~CURSOR`, where the node is named by this many digits of its ID. Positions are joined by `_`.
const ID_DIGITS: usize = 10;
const CURSOR_BYTES_MAX: usize = 12 << 10;
/// Once a page is this large, the records of further nodes are left for the next one.
const PAGE_BYTES: usize = 4 << 20;

type ApiResult = Result<Response, ApiError>;
type Page = StoredPage<Box<RawValue>>;

async fn read<T: Send + 'static>(
    app: &App,
    work: impl FnOnce(&Storage) -> Result<T, ReadError> + Send + 'static,
) -> Result<T, ApiError> {
    let (store, config) = app.parts.wal.store()?;
    let storage = Storage::of(&store, &config);
    let permit = app.wal_searches.clone().acquire_owned().await;
    let result = blocking(move || {
        // The task holds the permit, because it keeps running if the client disconnects.
        let _permit = permit;
        work(&storage)
    });
    let unreadable = |error| format!("cannot read the WAL: {error}; run `gateway wal verify`");
    result.await?.map_err(|error| ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, unreadable(error)))
}

fn require(app: &App, signal: Signal) -> Result<(), ApiError> {
    let (store, _) = app.parts.wal.store()?;
    if store.shards(signal).is_empty() {
        return Err(ApiError::missing(format!(
            "this gateway stores no {signal}; configure a destination or the local view"
        )));
    }
    Ok(())
}

fn positions(cursor: &str) -> impl Iterator<Item = (&str, &str)> {
    cursor.split('_').filter_map(|position| position.split_once('~'))
}

/// Returns this node's page. With the parameter `positions`, its `next` is a position.
async fn own_page(app: &App, records: Records, query: &ArrivalPage) -> Result<Page, ApiError> {
    let id: String = app.parts.node.id.chars().take(ID_DIGITS).collect();
    let cursor = query.cursor.as_str();
    let own = if cursor.contains('~') {
        positions(cursor).find(|(node, _)| *node == id).unwrap_or_default().1
    } else {
        cursor
    };
    let own = (!own.is_empty()).then(|| own.parse()).transpose();
    let own = own.map_err(|()| ApiError::bad("cursor must be the `next` of an earlier page"))?;
    let request = Request { records, paging: Paging::default(), node: String::new(), view: None };
    let mut page = read(app, move |storage| arrival::page(storage, &request, own)).await?;
    if query.positions {
        page.next = format!("{id}~{}", page.next);
    }
    Ok(page)
}

/// The time of a line or a span.
#[derive(serde::Deserialize)]
struct Timed<'a> {
    #[serde(alias = "start_ns")]
    ts_ns: &'a str,
}

/// `filters` are the parameters from which another node derives the same `records`.
async fn page(app: &App, path: &str, filters: &str, records: Records, query: ArrivalPage) -> ApiResult {
    let has_positions = query.cursor.is_empty() || query.cursor.contains('~');
    // A cursor without positions was made for this node alone.
    let scope = if has_positions { query.scope.unwrap_or(Scope::Node) } else { Scope::Node };
    let asked = ArrivalPage { positions: true, ..query.clone() };
    let forwarded = format!("{}&{filters}", asked.encode());
    let counted = Some(Signals::of(&[records.signal()]));
    let Some(mut others) = Gathering::begin(app, scope, counted, path, &forwarded).await else {
        if !query.positions {
            require(app, records.signal())?;
        }
        // A node that is alone now may be joined by others.
        let page = own_page(app, records, if scope == Scope::Node { &query } else { &asked }).await?;
        return Ok(json(StatusCode::OK, &page));
    };

    let mut page = own_page(app, records, &asked).await?;
    let owned = |(node, cursor): (&str, &str)| (node.to_owned(), cursor.to_owned());
    let mut next: BTreeMap<String, String> = positions(&query.cursor).chain(positions(&page.next)).map(owned).collect();
    let mut responding: Vec<String> = positions(&page.next).map(|(node, _)| node.to_owned()).collect();
    while let Some((more, _)) = others.next(from_json::<Page>).await {
        responding.extend(positions(&more.next).map(|(node, _)| node.to_owned()));
        if page.records.iter().map(|record| record.get().len()).sum::<usize>() >= PAGE_BYTES {
            page.has_more = true;
            continue;
        }
        next.extend(positions(&more.next).map(owned));
        page.records.extend(more.records);
        page.has_more |= more.has_more;
        page.unreadable = page.unreadable.saturating_add(more.unreadable);
        page.held_since_ms = page.held_since_ms.max(more.held_since_ms);
    }
    page.nodes = others.nodes();
    page.next = cursor_of(next, &responding)?;
    let time = |record: &RawValue| serde_json::from_str::<Timed<'_>>(record.get()).ok()?.ts_ns.parse::<u64>().ok();
    let mut timed: Vec<_> = page.records.drain(..).map(|record| (time(&record), record)).collect();
    timed.sort_by_key(|(at, _)| *at);
    page.records = timed.into_iter().map(|(_, record)| record).collect();
    Ok(json(StatusCode::OK, &page))
}

/// A node that has not responded keeps its position for as long as there is room.
fn cursor_of(mut positions: BTreeMap<String, String>, responding: &[String]) -> Result<String, ApiError> {
    let text = |positions: &BTreeMap<String, String>| {
        positions.iter().map(|(node, cursor)| format!("{node}~{cursor}")).collect::<Vec<_>>().join("_")
    };
    if text(&positions).len() > CURSOR_BYTES_MAX {
        positions.retain(|node, _| responding.contains(node));
    }
    let too_many = || ApiError::bad("too many nodes hold records to follow them all; follow one node with scope=node");
    Some(text(&positions)).filter(|text| text.len() <= CURSOR_BYTES_MAX).ok_or_else(too_many)
}

pub(super) async fn logs(State(app): State<Arc<App>>, Query(mut query): Query<StoredLogsParameters>) -> ApiResult {
    let records = Records::Lines { filter: filter(&query.filter, &query.lines)?, with_context: query.context };
    let position = std::mem::take(&mut query.page);
    page(&app, "/api/v1/stored/logs", &query.encode(), records, position).await
}

pub(super) async fn spans(State(app): State<Arc<App>>, Query(mut query): Query<StoredSpansParameters>) -> ApiResult {
    let spans = trace_query(&query.filter, &query.spans, SpanChoice::Listed);
    let records = Records::Spans { query: spans, trace_ids: query.trace_ids.clone(), detail: SpanDetail::Whole };
    let position = std::mem::take(&mut query.page);
    page(&app, "/api/v1/stored/spans", &query.encode(), records, position).await
}

pub(super) async fn profile(State(app): State<Arc<App>>, Query(query): Query<ProfileParameters>) -> ApiResult {
    let search = profile_query(&app, &query);
    require(&app, Signal::Profiles)?;
    read(&app, move |storage| Ok(encode_profile(arrival::profile(storage, &search)?, query.format))).await?
}
