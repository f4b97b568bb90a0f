//! `/api/v1/logs`, `traces`, `processes`, `profile` and `patterns`: queries of this node's local view.

use crate::api_error::{ApiError, json, typed};
use crate::query_string::Query;
use crate::{App, blocking};
use axum::extract::State;
use axum::response::Response;
use http::{StatusCode, Uri};
use model::sort::CompactSort;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::SemaphorePermit;
use view::{
    ExportError, LINES_MAX, LineId, LogFilter, LogQuery, MergedProfile, PatternFilter, PodFilter, ProfileQuery,
    SpanChoice, TRACES_MAX, TraceOrder, TraceQuery, View,
};

const DEFAULT_LINES: usize = 200;
const DEFAULT_AROUND: usize = 20;
const DEFAULT_TRACES: usize = 100;
/// How long a query waits for a search permit.
const TIMEOUT: Duration = Duration::from_secs(5);

type ApiResult = Result<Response, ApiError>;

pub(super) fn view(app: &App) -> Result<View, ApiError> {
    app.parts.view.clone().ok_or_else(|| {
        ApiError::new(
            StatusCode::CONFLICT,
            "the local view is disabled; add local_view: { max: 64MiB } to the configuration",
        )
    })
}

/// Waits for a permit to scan the whole view.
pub(super) async fn search_permit(app: &App) -> Result<SemaphorePermit<'_>, ApiError> {
    let permit = tokio::time::timeout(TIMEOUT, app.searches.acquire()).await;
    permit.ok().and_then(Result::ok).ok_or_else(|| ApiError::busy("too many searches are running; retry in a moment"))
}

fn place(query: &Query) -> PodFilter {
    PodFilter { namespace: query.text("namespace").to_owned(), pod: query.text("pod").to_owned() }
}

fn level(name: &str) -> Result<String, ApiError> {
    let unknown = || ApiError::bad("level must be trace, debug, info, warn, error, critical, fatal or unknown");
    view::level_named(name).map(str::to_owned).ok_or_else(unknown)
}

/// Parses the log filter, which searches and live tails share. Fails if a time or the pattern is invalid.
pub(super) fn filter(query: &Query) -> Result<LogFilter, ApiError> {
    let invalid = || ApiError::bad("pattern must be the filter of a pattern from /api/v1/patterns");
    let pattern = Some(query.text("pattern")).filter(|text| !text.is_empty());
    Ok(LogFilter {
        pattern: pattern.map(|text| PatternFilter::parse(text).ok_or_else(invalid)).transpose()?,
        q: query.text("q").to_owned(),
        levels: query.list("level").iter().map(|name| level(name)).collect::<Result<_, _>>()?,
        place: place(query),
        services: query.list("service"),
        trace_id: query.text("trace_id").to_owned(),
        pairs: query.prefixed("label."),
        from_ms: query.number("from_ms")?,
        to_ms: query.number("to_ms")?,
    })
}

pub(super) async fn logs(State(app): State<Arc<App>>, uri: Uri) -> ApiResult {
    let view = view(&app)?;
    let query = Query::parse(uri.query());
    let before = match query.text("before") {
        "" => None,
        id => Some(
            LineId::parse(id)
                .ok_or_else(|| ApiError::bad("before must be the ID of a line from an earlier response"))?,
        ),
    };
    let limit = query.number("limit")?.unwrap_or(DEFAULT_LINES).min(LINES_MAX);
    let search = LogQuery { filter: filter(&query)?, limit, before };
    let _permit = search_permit(&app).await?;
    let mut result = blocking(move || view.search(&search)).await?;
    if query.text("sort") == "time" {
        result.lines.compact_sort_by_key(|line| std::cmp::Reverse(line.ts_ns.parse::<u64>().ok()));
    }
    Ok(json(StatusCode::OK, &result))
}

pub(super) async fn around(State(app): State<Arc<App>>, uri: Uri) -> ApiResult {
    let view = view(&app)?;
    let query = Query::parse(uri.query());
    let id = LineId::parse(query.text("id"));
    let id = id.ok_or_else(|| ApiError::bad("id must be the ID of a line from an earlier response"))?;
    let count = query.number("lines")?.unwrap_or(DEFAULT_AROUND);
    let _permit = search_permit(&app).await?;
    let lines = blocking(move || view.around(id, count)).await?;
    let missing =
        || ApiError::missing("the line is no longer in the local view; use `gateway logs -C` to read the WAL");
    Ok(json(StatusCode::OK, &lines.ok_or_else(missing)?))
}

pub(super) async fn patterns(State(app): State<Arc<App>>, uri: Uri) -> ApiResult {
    let view = view(&app)?;
    let filter = filter(&Query::parse(uri.query()))?;
    let _permit = search_permit(&app).await?;
    blocking(move || json(StatusCode::OK, &view.patterns(&filter))).await
}

pub(super) fn trace_query(query: &Query) -> Result<TraceQuery, ApiError> {
    let order = match query.text("sort") {
        "" | "newest" => TraceOrder::Newest,
        "slowest" => TraceOrder::Slowest,
        _ => return Err(ApiError::bad("sort must be newest or slowest")),
    };
    let failed = match query.text("status") {
        "" => false,
        "error" => true,
        _ => return Err(ApiError::bad("status must be error, or be omitted")),
    };
    Ok(TraceQuery {
        service: query.text("service").to_owned(),
        q: query.text("q").to_owned(),
        place: place(query),
        spans: SpanChoice::Listed,
        failed,
        min_ms: query.number::<f64>("min_ms")?.filter(|ms| ms.is_finite()).unwrap_or(0.0),
        order,
        limit: query.number("limit")?.unwrap_or(DEFAULT_TRACES).min(TRACES_MAX),
        from_ms: query.number("from_ms")?,
        to_ms: query.number("to_ms")?,
        without_own: query.text("own") == "0",
        with_overview: query.text("overview") == "1",
    })
}

pub(super) async fn traces(State(app): State<Arc<App>>, uri: Uri) -> ApiResult {
    let view = view(&app)?;
    let search = trace_query(&Query::parse(uri.query()))?;
    let _permit = search_permit(&app).await?;
    let result = blocking(move || view.list_traces(&search)).await?;
    Ok(json(StatusCode::OK, &result))
}

pub(super) async fn trace(State(app): State<Arc<App>>, uri: Uri) -> ApiResult {
    let view = view(&app)?;
    let id = uri.path().rsplit('/').next().unwrap_or_default().to_owned();
    let _permit = search_permit(&app).await?;
    let detail = blocking(move || view.trace(&id)).await?;
    let detail = detail.ok_or_else(|| {
        ApiError::missing("trace not found; it is older than the local view, or its ID is not 32 hexadecimal digits")
    })?;
    Ok(json(StatusCode::OK, &detail))
}

/// Parses the parameters that select profiles. Fails on an invalid number or `kind`.
pub(super) fn profile_query(app: &App, query: &Query) -> Result<ProfileQuery, ApiError> {
    Ok(ProfileQuery {
        service: query.text("service").to_owned(),
        pid: query.number("pid")?,
        pod: query.text("pod").to_owned(),
        off_cpu: match query.text("kind") {
            "" | "cpu" => false,
            "off_cpu" => true,
            _ => return Err(ApiError::bad("kind must be cpu or off_cpu")),
        },
        with_lines: query.text("lines") == "1" || query.text("format") == "pprof",
        is_condensed: query.text("condensed") == "1",
        with_timeline: query.text("timeline") == "1",
        instances: app.parts.view.as_ref().map(|view| view.instances_of(query.text("service"))).unwrap_or_default(),
        from_ms: query.number("from_ms")?,
        to_ms: query.number("to_ms")?,
    })
}

pub(super) async fn processes(State(app): State<Arc<App>>, uri: Uri) -> ApiResult {
    let view = view(&app)?;
    let search = profile_query(&app, &Query::parse(uri.query()))?;
    let _permit = search_permit(&app).await?;
    let result = blocking(move || view.processes(&search)).await?;
    Ok(json(StatusCode::OK, &result))
}

pub(super) async fn profile(State(app): State<Arc<App>>, uri: Uri) -> ApiResult {
    let view = view(&app)?;
    let query = Query::parse(uri.query());
    let search = profile_query(&app, &query)?;
    let _permit = search_permit(&app).await?;
    blocking(move || encode_profile(view.profile(&search), query.text("format"))).await?
}

pub(super) fn encode_profile(profile: MergedProfile, format: &str) -> ApiResult {
    let (content_type, body) = match format {
        "" | "json" => return Ok(json(StatusCode::OK, &profile.flame_graph())),
        "folded" => ("text/plain; charset=utf-8", profile.folded()),
        "pprof" => ("application/octet-stream", profile.pprof()),
        _ => return Err(ApiError::bad("format must be json, folded or pprof")),
    };
    body.map(|body| typed(StatusCode::OK, content_type, body)).map_err(|error| match error {
        ExportError::Empty => ApiError::missing(error.to_string()),
        ExportError::TooLarge => ApiError::bad(error.to_string()),
        ExportError::Encoding(_) => ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    })
}
