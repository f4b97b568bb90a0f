//! `/api/v1/search/*`: searches the WALs of this node and of the other nodes, and merges the results.
//!
//! Nodes ask each other for `/api/v1/search/part` with the client's own parameters. A node that fails is named in the
//! response, and does not fail the search. When the client disconnects, the search stops on all nodes.

use crate::App;
use crate::api_error::{ApiError, json};
use crate::archive;
use crate::count::DEFAULT_WAIT_MS;
use crate::explore::{encode_profile, filter, profile_query, trace_query};
use crate::nodes::{self, Answer};
use crate::parameters::Query;
use api::parameters::{
    PageOrder, PageParameters, Parameters, PartParameters, PartRecords, ProfileFormat, RecordFilter, Scope,
    SearchLogsParameters, SearchProfileParameters, SearchSpansParameters,
};
use api::{Instance, ProcessesSearch, ProfileSearch, SearchPage, Searched};
use axum::extract::State;
use axum::response::Response;
use futures_util::{FutureExt, StreamExt, stream};
use http::{Method, StatusCode};
use serde_json::value::RawValue;
use std::sync::Arc;
use std::time::{Duration, Instant};
use view::SpanChoice;
use view::disk::{
    Order, PAGE_RECORDS_MAX, Paging, Part, ProfileSum, Records, Request, SpanDetail, Stopped, Storage, TraceSummaries,
};

pub(super) const PART_PATH: &str = "/api/v1/search/part";
const DEFAULT_RECORDS: usize = 200;
/// The maximum number of traces in a page. Their IDs must fit into one request to another node.
const TRACES_MAX: usize = 100;
/// The maximum number of pages of spans that are read to summarise one page of traces.
const SUMMARY_PAGES_MAX: usize = 40;
/// The maximum number of a service's pods that are listed in a request to other nodes.
const PODS_MAX: usize = 100;

type ApiResult = Result<Response, ApiError>;
type Page = SearchPage<Box<RawValue>>;

impl From<Stopped> for ApiError {
    fn from(stopped: Stopped) -> ApiError {
        ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, stopped.to_string())
    }
}

fn paging(page: &PageParameters) -> Result<Paging, ApiError> {
    let order = if page.order == Some(PageOrder::Oldest) { Order::Oldest } else { Order::Newest };
    let cursor = match archive::split_cursor(&page.cursor).0 {
        "" => Default::default(),
        text => text.parse().map_err(|_| ApiError::bad("cursor must be the `next` of an earlier page"))?,
    };
    Ok(Paging { order, cursor, limit: page.limit.unwrap_or(DEFAULT_RECORDS) })
}

fn records(app: &App, query: &PartParameters) -> Result<Records, ApiError> {
    let (choice, detail) = match query.records.unwrap_or(PartRecords::Lines) {
        PartRecords::Lines => {
            return Ok(Records::Lines { filter: filter(&query.filter, &query.lines)?, with_context: query.context });
        }
        PartRecords::Profiles => return Ok(profile_records(app, query, true)),
        PartRecords::Processes => return Ok(profile_records(app, query, false)),
        PartRecords::Spans => (SpanChoice::Listed, SpanDetail::Whole),
        PartRecords::BriefSpans => (SpanChoice::Listed, SpanDetail::Brief),
        PartRecords::Outlines => (SpanChoice::Requests, SpanDetail::Outline),
        PartRecords::SpanOutlines => (SpanChoice::All, SpanDetail::Outline),
    };
    let trace_ids = query.trace_ids.clone();
    Ok(Records::Spans { query: trace_query(&query.filter, &query.spans, choice), trace_ids, detail })
}

/// Selects profiles, including those of the pods that the asking node lists in `service_pods`.
fn profile_records(app: &App, query: &PartParameters, with_stacks: bool) -> Records {
    let mut selection = profile_query(app, &query.profiles);
    let pods = query.service_pods.iter().filter_map(|pod| pod.split_once('/'));
    selection
        .instances
        .extend(pods.map(|(namespace, pod)| Instance::Pod { namespace: namespace.into(), pod: pod.into() }));
    Records::Windows { query: selection, with_stacks }
}

fn decode_part(body: &[u8]) -> Result<Part, String> {
    serde_json::from_slice(body).map_err(|error| format!("its response cannot be read ({error}); upgrade it"))
}

fn request(app: &App, query: &PartParameters) -> Result<Request, ApiError> {
    let (node, view) = (app.parts.node.name.clone(), app.parts.view.clone());
    Ok(Request { paging: paging(&query.page)?, records: records(app, query)?, node, view })
}

/// Returns the merged parts of all nodes in the query's scope.
async fn gather(app: &App, query: &PartParameters) -> Result<(Part, Order), ApiError> {
    let request = request(app, query)?;
    let paging = request.paging;
    let (store, config) = app.parts.wal.store()?;

    let others = nodes::ask(app, query.page.scope.unwrap_or(Scope::Cluster), Method::GET, PART_PATH, &query.encode());
    let others = others.map(|Answer { name, body }| {
        let part = body.and_then(|body| decode_part(&body));
        Ok(part.unwrap_or_else(|error| Part::missing(name, error)))
    });

    let own = app.parts.searcher.search(Storage::of(&store, &config), request).boxed();
    let mut parts = stream::select(own.into_stream(), others);
    let mut merged = Part::default();
    while let Some(part) = parts.next().await {
        merged.merge(part?, &paging);
    }

    // The parts arrive in any order, so the nodes are sorted by name, with this node first.
    merged.nodes.sort_by_cached_key(|node| (node.name != app.parts.node.name, node.name.clone()));
    Ok((merged, paging.order))
}

pub(super) async fn page(app: &App, query: &PartParameters) -> Result<Page, ApiError> {
    if query.page.archive.is_empty() {
        return gather(app, query).await.map(|(part, order)| part.into_page(order));
    }

    // The processes that the local view knows are not those of old spans.
    let request = Request { view: None, ..request(app, query)? };
    let (order, (_, earlier_bytes)) = (request.paging.order, archive::split_cursor(&query.page.cursor));
    let (part, read) = archive::search(app, &query.page.archive, request, earlier_bytes).await?;
    let mut page = part.into_page(order);
    page.next = archive::next_cursor(&page.next, &read);
    page.searched.archive = Some(read);
    Ok(page)
}

/// Returns a search for the first page of some records.
pub(super) fn query_for(
    records: PartRecords,
    scope: Option<Scope>,
    filter: RecordFilter,
    limit: usize,
) -> PartParameters {
    let page = PageParameters { scope, limit: Some(limit), ..PageParameters::default() };
    PartParameters { records: Some(records), filter, page, ..PartParameters::default() }
}

fn spans_query(query: SearchSpansParameters, records: PartRecords) -> PartParameters {
    let SearchSpansParameters { filter, spans, trace_ids, page } = query;
    PartParameters { records: Some(records), filter, spans, trace_ids, page, ..PartParameters::default() }
}

pub(super) async fn part(State(app): State<Arc<App>>, Query(query): Query<PartParameters>) -> ApiResult {
    if !query.page.archive.is_empty() {
        return Err(ApiError::bad("an archive has no parts; use /api/v1/search/logs, spans or traces"));
    }
    let (mut part, _) = gather(&app, &query).await?;
    part.knows_operators = true;
    Ok(json(StatusCode::OK, &part))
}

pub(super) async fn logs(State(app): State<Arc<App>>, Query(query): Query<SearchLogsParameters>) -> ApiResult {
    let query = PartParameters {
        records: Some(PartRecords::Lines),
        filter: query.filter,
        lines: query.lines,
        context: query.context,
        page: query.page,
        ..PartParameters::default()
    };
    Ok(json(StatusCode::OK, &page(&app, &query).await?))
}

pub(super) async fn spans(State(app): State<Arc<App>>, Query(query): Query<SearchSpansParameters>) -> ApiResult {
    Ok(json(StatusCode::OK, &page(&app, &spans_query(query, PartRecords::Spans)).await?))
}

pub(super) async fn traces(State(app): State<Arc<App>>, Query(query): Query<SearchSpansParameters>) -> ApiResult {
    let mut query = spans_query(query, PartRecords::BriefSpans);
    query.page.limit = Some(paging(&query.page)?.limit.min(TRACES_MAX));
    let SearchPage { records, mut next, mut searched } = page(&app, &query).await?;

    // The page has only matching spans, but a summary covers all spans of its trace.
    let mut summaries = TraceSummaries::new(&records, &query.filter.service);
    if !records.is_empty() {
        let mut all_spans = all_spans_query(&summaries, query.page.scope);
        all_spans.page.archive.clone_from(&query.page.archive);
        let mut last_read = None;
        for _ in 0..SUMMARY_PAGES_MAX {
            let spans = page(&app, &all_spans).await?;
            summaries.add(&spans.records);
            searched.add_failures(&spans.searched);
            last_read = spans.searched.archive;
            if !spans.searched.has_more {
                break;
            }
            all_spans.page.cursor = spans.next;
        }
        if let Some((read, of_summaries)) = searched.archive.take().zip(last_read) {
            let read = searched.archive.insert(read.with(of_summaries));
            next = archive::next_cursor(archive::split_cursor(&next).0, read);
        }
    }

    Ok(json(StatusCode::OK, &SearchPage { records: summaries.finish(), next, searched }))
}

/// Returns the query for all spans of the summarised traces.
fn all_spans_query(summaries: &TraceSummaries, scope: Option<Scope>) -> PartParameters {
    let (from_ms, to_ms) = summaries.range_ms();
    let query = query_for(PartRecords::BriefSpans, scope, RecordFilter::between(from_ms, to_ms), PAGE_RECORDS_MAX);
    PartParameters { trace_ids: summaries.trace_ids().iter().map(ToString::to_string).collect(), ..query }
}

/// Adds the pages of a search for profiles, newest first, until all are added or the time is up.
pub(super) async fn sum(
    app: &App,
    query: &SearchProfileParameters,
    records: PartRecords,
) -> Result<(ProfileSum, Searched), ApiError> {
    let selection = profile_query(app, &query.profiles);
    let begun = Instant::now();
    let wait = Duration::from_millis(query.profiles.wait_ms.unwrap_or(DEFAULT_WAIT_MS));
    let with_summaries = selection.with_timeline || records == PartRecords::Processes;

    // A collector has the profiles of a service's pods, but only the gateways that get its spans know which they are.
    let pods = selection.instances.iter().filter_map(|instance| match instance {
        Instance::Pod { namespace, pod } => Some(format!("{namespace}/{pod}")),
        Instance::Process { .. } => None,
    });
    let mut query = PartParameters {
        profiles: query.profiles.clone(),
        service_pods: pods.take(PODS_MAX).collect(),
        ..query_for(records, query.scope, RecordFilter::default(), PAGE_RECORDS_MAX)
    };

    let mut sum = ProfileSum::new(&selection);
    let mut earlier_pages = Searched::default();
    loop {
        let SearchPage { records, next, mut searched } = page(app, &query).await?;
        sum = app
            .parts
            .searcher
            .run(move |turn| {
                for record in &records {
                    turn.pass()?;
                    sum.add(record, with_summaries);
                }
                Ok(sum)
            })
            .await?;

        searched.add_failures(&earlier_pages);
        searched.unreadable += earlier_pages.unreadable;
        if !searched.has_more || sum.is_full() || begun.elapsed() >= wait {
            return Ok((sum, searched));
        }
        query.page.cursor = next;
        earlier_pages = searched;
    }
}

pub(super) async fn processes(State(app): State<Arc<App>>, Query(query): Query<SearchProfileParameters>) -> ApiResult {
    let (sum, searched) = sum(&app, &query, PartRecords::Processes).await?;
    let respond = move || json(StatusCode::OK, &ProcessesSearch { processes: sum.processes(), searched });
    Ok(app.parts.searcher.run(|_| Ok(respond())).await?)
}

pub(super) async fn profile(State(app): State<Arc<App>>, Query(query): Query<SearchProfileParameters>) -> ApiResult {
    let (sum, searched) = sum(&app, &query, PartRecords::Profiles).await?;

    let respond = move || match query.profiles.format {
        None | Some(ProfileFormat::Json) => {
            Ok(json(StatusCode::OK, &ProfileSearch { profile: sum.profile().flame_graph(), searched }))
        }
        // The other formats cannot say that they hold only a part of the range.
        _ if searched.has_more => {
            Err(ApiError::bad("the time range was not read within wait_ms; narrow the range or raise wait_ms"))
        }
        format => encode_profile(sum.profile(), format),
    };
    app.parts.searcher.run(|_| Ok(respond())).await?
}
