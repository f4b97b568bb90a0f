//! `/api/v1/search/*`: searches the WALs of this node and of the other nodes, and merges the results.
//!
//! Nodes ask each other for `/api/v1/search/part` with the client's own parameters. A node that fails is named in the
//! response, and does not fail the search. When the client disconnects, the search stops on all nodes.

use crate::App;
use crate::api_error::{ApiError, json};
use crate::count::DEFAULT_WAIT_MS;
use crate::explore::{encode_profile, filter, profile_query, trace_query};
use crate::nodes::{self, Answer, Scope};
use crate::query_string::Query;
use api::{Instance, ProcessesSearch, ProfileSearch, SearchPage, Searched};
use axum::extract::State;
use axum::response::Response;
use futures_util::{FutureExt, StreamExt, stream};
use http::{Method, StatusCode, Uri};
use model::sort::CompactSort;
use serde_json::value::RawValue;
use std::sync::Arc;
use std::time::{Duration, Instant};
use view::disk::{
    Order, PAGE_RECORDS_MAX, Paging, Part, ProfileSum, Records, Request, SpanDetail, Stopped, Storage, TraceSummaries,
};
use view::{SpanChoice, TraceQuery};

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

fn paging(query: &Query) -> Result<Paging, ApiError> {
    let order = match query.text("order") {
        "" | "newest" => Order::Newest,
        "oldest" => Order::Oldest,
        _ => return Err(ApiError::bad("order must be newest or oldest")),
    };

    let cursor = query.number("cursor").map_err(|_| ApiError::bad("cursor must be the `next` of an earlier page"))?;
    Ok(Paging { order, cursor: cursor.unwrap_or_default(), limit: query.number("limit")?.unwrap_or(DEFAULT_RECORDS) })
}

pub(super) fn records(app: &App, query: &Query) -> Result<Records, ApiError> {
    let spans = |detail| Ok(Records::Spans { query: trace_query(query)?, trace_ids: query.list("trace_id"), detail });

    match query.text("records") {
        "lines" => Ok(Records::Lines { filter: filter(query)?, with_context: query.text("context") == "1" }),
        "spans" => spans(SpanDetail::Whole),
        "brief_spans" => spans(SpanDetail::Brief),
        kind @ ("outlines" | "span_outlines") => {
            let spans = if kind == "outlines" { SpanChoice::Requests } else { SpanChoice::All };
            let requests = TraceQuery { spans, ..trace_query(query)? };
            Ok(Records::Spans { query: requests, trace_ids: query.list("trace_id"), detail: SpanDetail::Outline })
        }
        "profiles" => profile_records(app, query, true),
        "processes" => profile_records(app, query, false),
        _ => Err(ApiError::bad("records must be lines, spans, brief_spans, outlines, profiles or processes")),
    }
}

/// Selects profiles, including those of the pods that the asking node lists in `service_pods`.
fn profile_records(app: &App, query: &Query, with_stacks: bool) -> Result<Records, ApiError> {
    let mut selection = profile_query(app, query)?;
    let pods = query.list("service_pods");
    let pods = pods.iter().filter_map(|pod| pod.split_once('/'));
    selection
        .instances
        .extend(pods.map(|(namespace, pod)| Instance::Pod { namespace: namespace.into(), pod: pod.into() }));
    Ok(Records::Windows { query: selection, with_stacks })
}

/// Decodes another node's response. Fails if the search has operators, and that node would take them for words.
fn decode_part(body: &[u8], has_operators: bool) -> Result<Part, String> {
    let unreadable = |error| format!("its response cannot be read ({error}); it may run another version");
    let part: Part = serde_json::from_slice(body).map_err(unreadable)?;
    if has_operators && !part.knows_operators {
        return Err("its release would read this search differently".to_owned());
    }
    Ok(part)
}

/// Returns the merged parts of all nodes in the query's scope.
async fn gather(app: &App, query: &Query) -> Result<(Part, Order), ApiError> {
    let paging = paging(query)?;
    let (store, config) = app.parts.wal.store()?;
    let request = Request {
        records: records(app, query)?,
        paging,
        node: app.parts.node.name.clone(),
        view: app.parts.view.clone(),
    };

    let forwarded = query.clone().with("scope", "");
    let others = nodes::ask(app, Scope::of(query, Scope::Cluster)?, Method::GET, PART_PATH, &forwarded);
    let has_operators = view::has_operators(query.text("q"));
    let others = others.map(|Answer { name, body }| {
        let part = body.and_then(|body| decode_part(&body, has_operators));
        Ok(part.unwrap_or_else(|error| Part::missing(name, error)))
    });

    let own = app.parts.searcher.search(Storage::of(&store, &config), request).boxed();
    let mut parts = stream::select(own.into_stream(), others);
    let mut merged = Part::default();
    while let Some(part) = parts.next().await {
        merged.merge(part?, &paging);
    }

    // The parts arrive in any order, so the nodes are sorted by name, with this node first.
    merged.nodes.compact_sort_by_key(|node| (node.name != app.parts.node.name, node.name.clone()));
    Ok((merged, paging.order))
}

pub(super) async fn page(app: &App, query: &Query) -> Result<Page, ApiError> {
    gather(app, query).await.map(|(part, order)| part.into_page(order))
}

fn query_for(uri: &Uri, records: &str) -> Query {
    Query::parse(uri.query()).with("records", records)
}

pub(super) async fn part(State(app): State<Arc<App>>, uri: Uri) -> ApiResult {
    let (mut part, _) = gather(&app, &Query::parse(uri.query())).await?;
    part.knows_operators = true;
    Ok(json(StatusCode::OK, &part))
}

pub(super) async fn logs(State(app): State<Arc<App>>, uri: Uri) -> ApiResult {
    Ok(json(StatusCode::OK, &page(&app, &query_for(&uri, "lines")).await?))
}

pub(super) async fn spans(State(app): State<Arc<App>>, uri: Uri) -> ApiResult {
    Ok(json(StatusCode::OK, &page(&app, &query_for(&uri, "spans")).await?))
}

pub(super) async fn traces(State(app): State<Arc<App>>, uri: Uri) -> ApiResult {
    let query = query_for(&uri, "brief_spans");
    let limit = paging(&query)?.limit.min(TRACES_MAX).to_string();
    let SearchPage { records, next, mut searched } = page(&app, &query.clone().with("limit", &limit)).await?;

    // The page has only matching spans, but a summary covers all spans of its trace.
    let mut summaries = TraceSummaries::new(&records, query.text("service"));
    if !records.is_empty() {
        let mut all_spans = all_spans_query(&summaries, query.text("scope"));
        for _ in 0..SUMMARY_PAGES_MAX {
            let spans = page(&app, &all_spans).await?;
            summaries.add(&spans.records);
            searched.add_failures(&spans.searched);
            if !spans.searched.has_more {
                break;
            }
            all_spans = all_spans.with("cursor", &spans.next);
        }
    }

    Ok(json(StatusCode::OK, &SearchPage { records: summaries.finish(), next, searched }))
}

/// Returns the query for all spans of the summarised traces.
fn all_spans_query(summaries: &TraceSummaries, scope: &str) -> Query {
    let (from_ms, to_ms) = summaries.range_ms();
    Query::default()
        .with("records", "brief_spans")
        .with("scope", scope)
        .with("limit", &PAGE_RECORDS_MAX.to_string())
        .with("from_ms", &from_ms.to_string())
        .with("to_ms", &to_ms.to_string())
        .with("trace_id", &summaries.trace_ids().join(","))
}

/// Adds the pages of a search for profiles, newest first, until all are added or the time is up.
pub(super) async fn sum(app: &App, query: &Query) -> Result<(ProfileSum, Searched), ApiError> {
    let selection = profile_query(app, query)?;
    let begun = Instant::now();
    let wait = Duration::from_millis(query.number("wait_ms")?.unwrap_or(DEFAULT_WAIT_MS));
    let with_summaries = selection.with_timeline || query.text("records") == "processes";

    // A collector has the profiles of a service's pods, but only the gateways that get its spans know which they are.
    let pods = selection.instances.iter().filter_map(|instance| match instance {
        Instance::Pod { namespace, pod } => Some(format!("{namespace}/{pod}")),
        Instance::Process { .. } => None,
    });
    let query = query.clone().with("service_pods", &pods.take(PODS_MAX).collect::<Vec<_>>().join(","));
    let mut query = query.with("limit", &PAGE_RECORDS_MAX.to_string()).with("order", "").with("cursor", "");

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
        query = query.with("cursor", &next);
        earlier_pages = searched;
    }
}

pub(super) async fn processes(State(app): State<Arc<App>>, uri: Uri) -> ApiResult {
    let (sum, searched) = sum(&app, &query_for(&uri, "processes")).await?;
    let respond = move || json(StatusCode::OK, &ProcessesSearch { processes: sum.processes(), searched });
    Ok(app.parts.searcher.run(|_| Ok(respond())).await?)
}

pub(super) async fn profile(State(app): State<Arc<App>>, uri: Uri) -> ApiResult {
    let query = query_for(&uri, "profiles");
    let (sum, searched) = sum(&app, &query).await?;

    let respond = move || match query.text("format") {
        "" | "json" => Ok(json(StatusCode::OK, &ProfileSearch { profile: sum.profile().flame_graph(), searched })),
        // These formats cannot say that they hold only a part of the range.
        "folded" | "pprof" if searched.has_more => {
            Err(ApiError::bad("the time range was not read within wait_ms; narrow the range or raise wait_ms"))
        }
        format => encode_profile(sum.profile(), format),
    };
    app.parts.searcher.run(|_| Ok(respond())).await?
}
