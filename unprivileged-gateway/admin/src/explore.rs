//! `/api/v1/logs`, `traces`, `series`, `query_range`, `processes`, `profile` and `patterns`: queries of the local view.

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
    ExportError, LINES_MAX, LineId, LogFilter, LogQuery, MergedProfile, NAMES_MAX, PatternFilter, ProfileQuery,
    RangeQuery, Selector, Sum, TRACES_MAX, TraceOrder, TraceQuery, View,
};

const DEFAULT_LINES: usize = 200;
const DEFAULT_AROUND: usize = 20;
const DEFAULT_TRACES: usize = 100;
const DEFAULT_NAMES: usize = 500;
const DEFAULT_POINTS: usize = 300;
/// The maximum numbers of labels and of quantiles of a sum.
const SUM_ITEMS_MAX: usize = 16;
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

/// Parses the log filter, which searches and live tails share. Fails if a time or the pattern is invalid.
pub(super) fn filter(query: &Query) -> Result<LogFilter, ApiError> {
    let invalid = || ApiError::bad("pattern must be the filter of a pattern from /api/v1/patterns");
    let pattern = Some(query.text("pattern")).filter(|text| !text.is_empty());
    Ok(LogFilter {
        pattern: pattern.map(|text| PatternFilter::parse(text).ok_or_else(invalid)).transpose()?,
        q: query.text("q").to_owned(),
        levels: query.list("level"),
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

pub(super) async fn series(State(app): State<Arc<App>>, uri: Uri) -> ApiResult {
    let view = view(&app)?;
    let query = Query::parse(uri.query());
    let limit = query.number("limit")?.unwrap_or(DEFAULT_NAMES).min(NAMES_MAX);
    let _permit = search_permit(&app).await?;
    let result = blocking(move || view.series_names(query.text("q"), query.text("service"), limit)).await?;
    Ok(json(StatusCode::OK, &result))
}

pub(super) async fn query_range(State(app): State<Arc<App>>, uri: Uri) -> ApiResult {
    let view = view(&app)?;
    let query = Query::parse(uri.query());
    let rate = match query.text("rate") {
        "" | "0" => false,
        "1" => true,
        _ => return Err(ApiError::bad("rate must be 0 or 1")),
    };
    let search = RangeQuery {
        selector: Selector::parse(query.text("query")).map_err(|e| ApiError::bad(e.to_string()))?,
        from_ms: query.number("from_ms")?,
        to_ms: query.number("to_ms")?,
        max_points: query.number("max_points")?.unwrap_or(DEFAULT_POINTS),
        rate,
        sum: sum(&query)?,
    };
    let _permit = search_permit(&app).await?;
    let result = blocking(move || view.range(&search)).await?;
    Ok(json(StatusCode::OK, &result))
}

fn sum(query: &Query) -> Result<Option<Sum>, ApiError> {
    let by = query.list("by");
    let quantiles = query.list("quantiles");
    if by.len().max(quantiles.len()) > SUM_ITEMS_MAX {
        return Err(ApiError::bad(format!("by and quantiles may each have at most {SUM_ITEMS_MAX} items")));
    }
    let quantile = |text: &String| text.parse().ok().filter(|quantile| (0.0..=1.0).contains(quantile));
    let quantiles: Option<Vec<f64>> = quantiles.iter().map(quantile).collect();
    let quantiles =
        quantiles.ok_or_else(|| ApiError::bad("quantiles must be numbers from 0 to 1, such as 0.5,0.99"))?;
    let is_wanted = query.text("sum") == "1" || !by.is_empty() || !quantiles.is_empty();
    Ok(is_wanted.then_some(Sum { by, quantiles }))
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
