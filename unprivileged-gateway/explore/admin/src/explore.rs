//! `/api/v1/logs`, `traces`, `processes`, `profile` and `patterns`: queries of this node's local view.

use crate::api_error::{ApiError, json, typed};
use crate::parameters::Query;
use crate::{App, blocking};
use api::parameters::{
    AroundParameters, LineFilter, LineSort, LogsParameters, PatternsParameters, ProfileFormat, ProfileKind,
    ProfileParameters, RecordFilter, SpanFilter, SpanStatus, TraceSort, TracesParameters,
};
use axum::extract::State;
use axum::response::Response;
use http::{StatusCode, Uri};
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
    app.parts.view.clone().inspect(View::note_query).ok_or_else(|| {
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

fn place(query: &RecordFilter) -> PodFilter {
    PodFilter { namespace: query.namespace.clone(), pod: query.pod.clone() }
}

fn level(name: &str) -> Result<String, ApiError> {
    let unknown = || ApiError::bad("level must be trace, debug, info, warn, error, critical, fatal or unknown");
    view::level_named(name).map(str::to_owned).ok_or_else(unknown)
}

/// Parses the log filter, which searches and live tails share. Fails if a level or the pattern is invalid.
pub(super) fn filter(query: &RecordFilter, lines: &LineFilter) -> Result<LogFilter, ApiError> {
    let invalid = || ApiError::bad("pattern must be the filter of a pattern from /api/v1/patterns");
    let pattern = Some(&lines.pattern).filter(|text| !text.is_empty());
    Ok(LogFilter {
        pattern: pattern.map(|text| PatternFilter::parse(text).ok_or_else(invalid)).transpose()?,
        q: query.q.clone(),
        levels: lines.level.iter().map(|name| level(name)).collect::<Result<_, _>>()?,
        place: place(query),
        services: query.service.split(',').filter(|name| !name.is_empty()).map(str::to_owned).collect(),
        trace_id: lines.trace_id.clone(),
        pairs: lines.labels.0.clone(),
        from_ms: query.from_ms,
        to_ms: query.to_ms,
    })
}

pub(super) async fn logs(State(app): State<Arc<App>>, Query(query): Query<LogsParameters>) -> ApiResult {
    let view = view(&app)?;
    let before = match query.before.as_str() {
        "" => None,
        id => Some(
            LineId::parse(id)
                .ok_or_else(|| ApiError::bad("before must be the ID of a line from an earlier response"))?,
        ),
    };
    let limit = query.limit.unwrap_or(DEFAULT_LINES).min(LINES_MAX);
    let search = LogQuery { filter: filter(&query.filter, &query.lines)?, limit, before };
    let _permit = search_permit(&app).await?;
    let mut result = blocking(move || view.search(&search)).await?;
    if query.sort == Some(LineSort::Time) {
        result.lines.sort_by_cached_key(|line| std::cmp::Reverse(line.ts_ns.parse::<u64>().ok()));
    }
    Ok(json(StatusCode::OK, &result))
}

pub(super) async fn around(State(app): State<Arc<App>>, Query(query): Query<AroundParameters>) -> ApiResult {
    let view = view(&app)?;
    let id = LineId::parse(&query.id);
    let id = id.ok_or_else(|| ApiError::bad("id must be the ID of a line from an earlier response"))?;
    let count = query.lines.unwrap_or(DEFAULT_AROUND);
    let _permit = search_permit(&app).await?;
    let lines = blocking(move || view.around(id, count)).await?;
    let missing =
        || ApiError::missing("the line is no longer in the local view; use `gateway logs -C` to read the WAL");
    Ok(json(StatusCode::OK, &lines.ok_or_else(missing)?))
}

pub(super) async fn patterns(app: &App, query: &PatternsParameters) -> ApiResult {
    let view = view(app)?;
    let filter = filter(&query.filter, &query.lines)?;
    let _permit = search_permit(app).await?;
    blocking(move || json(StatusCode::OK, &view.patterns(&filter))).await
}

pub(super) fn trace_query(filter: &RecordFilter, spans: &SpanFilter, choice: SpanChoice) -> TraceQuery {
    TraceQuery {
        service: filter.service.clone(),
        q: filter.q.clone(),
        place: place(filter),
        spans: choice,
        failed: spans.status == Some(SpanStatus::Error),
        min_ms: spans.min_ms.unwrap_or(0.0),
        limit: DEFAULT_TRACES,
        from_ms: filter.from_ms,
        to_ms: filter.to_ms,
        ..TraceQuery::default()
    }
}

pub(super) async fn traces(State(app): State<Arc<App>>, Query(query): Query<TracesParameters>) -> ApiResult {
    let view = view(&app)?;
    let search = TraceQuery {
        order: if query.sort == Some(TraceSort::Slowest) { TraceOrder::Slowest } else { TraceOrder::Newest },
        limit: query.limit.unwrap_or(DEFAULT_TRACES).min(TRACES_MAX),
        without_own: query.own == Some(false),
        with_overview: query.overview,
        ..trace_query(&query.filter, &query.spans, SpanChoice::Listed)
    };
    let _permit = search_permit(&app).await?;
    let result = blocking(move || view.list_traces(&search)).await?;
    Ok(json(StatusCode::OK, &result))
}

pub(super) async fn trace(State(app): State<Arc<App>>, _: Query<()>, uri: Uri) -> ApiResult {
    let view = view(&app)?;
    let id = uri.path().rsplit('/').next().unwrap_or_default().to_owned();
    let _permit = search_permit(&app).await?;
    let detail = blocking(move || view.trace(&id)).await?;
    let detail = detail.ok_or_else(|| {
        ApiError::missing("trace not found; it is older than the local view, or its ID is not 32 hexadecimal digits")
    })?;
    Ok(json(StatusCode::OK, &detail))
}

pub(super) fn profile_query(app: &App, query: &ProfileParameters) -> ProfileQuery {
    ProfileQuery {
        service: query.service.clone(),
        pid: query.pid,
        pod: query.pod.clone(),
        off_cpu: query.kind == Some(ProfileKind::OffCpu),
        with_lines: query.lines || query.format == Some(ProfileFormat::Pprof),
        is_condensed: query.condensed,
        with_timeline: query.timeline,
        instances: app.parts.view.as_ref().map(|view| view.instances_of(&query.service)).unwrap_or_default(),
        from_ms: query.from_ms,
        to_ms: query.to_ms,
    }
}

pub(super) async fn processes(State(app): State<Arc<App>>, Query(query): Query<ProfileParameters>) -> ApiResult {
    let view = view(&app)?;
    let search = profile_query(&app, &query);
    let _permit = search_permit(&app).await?;
    let result = blocking(move || view.processes(&search)).await?;
    Ok(json(StatusCode::OK, &result))
}

pub(super) async fn profile(State(app): State<Arc<App>>, Query(query): Query<ProfileParameters>) -> ApiResult {
    let view = view(&app)?;
    let search = profile_query(&app, &query);
    let _permit = search_permit(&app).await?;
    blocking(move || encode_profile(view.profile(&search), query.format)).await?
}

pub(super) fn encode_profile(profile: MergedProfile, format: Option<ProfileFormat>) -> ApiResult {
    let (content_type, body) = match format {
        None | Some(ProfileFormat::Json) => return Ok(json(StatusCode::OK, &profile.flame_graph())),
        Some(ProfileFormat::Folded) => ("text/plain; charset=utf-8", profile.folded()),
        Some(ProfileFormat::Pprof) => ("application/octet-stream", profile.pprof()),
    };
    body.map(|body| typed(StatusCode::OK, content_type, body)).map_err(|error| match error {
        ExportError::Empty => ApiError::missing(error.to_string()),
        ExportError::TooLarge => ApiError::bad(error.to_string()),
        ExportError::Encoding(_) => ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    })
}
