//! `/api/v1/targets`: targets of metrics and of profiles, their last results, and dropped targets with the reason.
//!
//! The response has Prometheus' format, so that its clients work unchanged; `jobs`, `total` and `owner` are additions.
//! With `limit`, a query over ten thousand targets takes milliseconds, because the list is filtered in place and only
//! the returned rows are serialised.

mod combined;

use crate::api_error::{ApiError, json};
use crate::parameters::Query;
use crate::{App, blocking};
use api::parameters::{TargetHealth, TargetParameters, TargetState, TargetsParameters};
use api::{
    DroppedTarget, RelabelingResponse, RelabelingStep, ScrapeJob, Target, TargetCounts, TargetResponse, TargetsData,
    TargetsResponse,
};
use axum::extract::State;
use axum::response::Response;
use config::{MASK, PARAMETER_LABEL_PREFIX, SecretMask};
use discovery::{Dropped, Job};
use http::StatusCode;
use model::labels::Labels;
use scrape::{ActiveTarget, LastScrape, Targets};
use serde::ser::{Serialize, Serializer};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The default and maximum of `limit`.
const ROWS_MAX: usize = 100_000;

/// A label set as a JSON object, with the parameters of the target's URL and the secret parts of URLs masked.
#[derive(Default)]
struct MaskedLabels(Labels);

impl Serialize for MaskedLabels {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, value)| (name, shown_value(name, value))))
    }
}

fn shown_value<'a>(name: &str, value: &'a str) -> Cow<'a, str> {
    // Annotations such as `prometheus.io/param_token` are the source of parameters.
    if name.starts_with(PARAMETER_LABEL_PREFIX) || name.contains("_annotation_prometheus_io_param_") {
        MASK.into()
    } else if matches!(name, "__address__" | "__metrics_path__") {
        config::mask_url(value).into()
    } else if value.contains("://") {
        SecretMask::default().apply(value).into()
    } else {
        value.into()
    }
}

/// The rows that this node lists.
struct TargetsQuery {
    state: TargetState,
    /// An empty string selects all jobs.
    pool: String,
    health: Option<TargetHealth>,
    /// Every word must occur in the labels, the URL or the error.
    words: Vec<String>,
    limit: usize,
    offset: usize,
}

impl TargetsQuery {
    fn new(query: &TargetsParameters, node: &str) -> TargetsQuery {
        let mut filter = TargetsQuery {
            state: query.state.unwrap_or(TargetState::Any),
            pool: query.pool.clone(),
            health: query.health,
            words: query.search.to_lowercase().split_whitespace().map(str::to_owned).collect(),
            limit: query.limit.unwrap_or(ROWS_MAX).min(ROWS_MAX),
            offset: query.offset.unwrap_or(0),
        };
        combined::narrow(&mut filter, query, node);
        filter
    }
}

pub(super) async fn targets(
    State(app): State<Arc<App>>,
    Query(query): Query<TargetsParameters>,
) -> Result<Response, ApiError> {
    let targets = app.parts.targets.clone();
    let node: Arc<str> = app.parts.node.name.as_str().into();
    let filter = TargetsQuery::new(&query, &node);
    if let Some(data) = combined::list(&app, &query, &filter).await? {
        return blocking(move || json(StatusCode::OK, &TargetsResponse { status: "success".into(), data })).await;
    }
    blocking(move || {
        json(
            StatusCode::OK,
            &TargetsResponse { status: "success".into(), data: list_targets(&targets, &filter, &node) },
        )
    })
    .await
}

/// Returns the active target that the `scrapePool` and `key` parameters identify.
fn find_target(app: &App, query: &TargetParameters) -> Result<Arc<ActiveTarget>, ApiError> {
    let all = app.parts.targets.watched();
    let key: u64 = query.key.parse().map_err(|_| ApiError::bad("key must be the `key` of a target"))?;
    let found = all.iter().find(|active| *active.job == *query.pool && active.target.key == key);
    found.cloned().ok_or_else(|| {
        ApiError::missing("this gateway does not scrape that target; use a scrapePool and key from /api/v1/targets")
    })
}

/// Returns a target's labels after each relabelling rule.
pub(super) async fn relabeling(
    State(app): State<Arc<App>>,
    Query(query): Query<TargetParameters>,
) -> Result<Response, ApiError> {
    let target = &find_target(&app, &query)?.target;
    let steps = target.rules.actions().zip(target.rules.steps(&target.discovered.labels()));
    let steps =
        steps.map(|(action, labels)| RelabelingStep { action: action.name(), labels: labels.map(MaskedLabels) });
    Ok(json(StatusCode::OK, &RelabelingResponse { steps: steps.collect() }))
}

/// Fetches a target and returns the start of its response.
pub(super) async fn response(
    State(app): State<Arc<App>>,
    Query(query): Query<TargetParameters>,
) -> Result<Response, ApiError> {
    const SHOWN_BYTES: usize = 256 << 10;
    let fetched = app.parts.targets.fetch_text(&*find_target(&app, &query)?).await;
    let (response, secrets) = fetched.map_err(|why| ApiError::new(StatusCode::BAD_GATEWAY, why.to_string()))?;
    let bytes = response.body.len();
    let text = secrets.apply(&String::from_utf8_lossy(&response.body[..bytes.min(SHOWN_BYTES)]));
    let content_type = response.content_type;
    let is_cut = bytes > SHOWN_BYTES;
    Ok(json(StatusCode::OK, &TargetResponse { content_type, bytes, is_cut, text }))
}

fn health(last: &LastScrape) -> &'static str {
    match last {
        LastScrape { begun_ms: None, .. } | LastScrape { is_outdated: true, .. } => "unknown",
        LastScrape { error: None, .. } => "up",
        LastScrape { error: Some(_), .. } => "down",
    }
}

pub(super) fn counts(targets: &Targets) -> TargetCounts {
    let watched = targets.watched();
    let down = watched.iter().filter(|target| health(&target.last()) == "down").count();
    TargetCounts { total: watched.len() as u64, down: down as u64 }
}

fn list_targets(targets: &Targets, filter: &TargetsQuery, node: &Arc<str>) -> TargetsData<MaskedLabels> {
    let jobs = targets.jobs();
    let mut summaries: BTreeMap<Arc<str>, ScrapeJob> =
        jobs.values().map(|job| (job.id.clone(), summary(job))).collect();
    let mut active = Vec::new();
    let mut total = 0;
    for watched in &targets.watched() {
        let last = watched.last();
        let health = health(&last);
        if let Some(summary) = summaries.get_mut(&watched.job) {
            *match health {
                "up" => &mut summary.up,
                "down" => &mut summary.down,
                _ => &mut summary.unknown,
            } += 1;
        }
        let is_match = filter.state != TargetState::Dropped
            && (filter.pool.is_empty() || *filter.pool == *watched.job)
            && filter.health.is_none_or(|wanted| wanted.word() == health)
            && matches(watched, &last, &filter.words);
        if is_match {
            total += 1;
            if total > filter.offset && active.len() < filter.limit {
                active.push(row(watched, last, health, node));
            }
        }
    }
    for (id, summary) in &mut summaries {
        let listed = jobs.get(id).map_or(0, |job| job.targets.len());
        summary.elsewhere = listed.saturating_sub(summary.up + summary.down + summary.unknown);
    }
    let is_selected = |job: &&Arc<Job>| filter.pool.is_empty() || *filter.pool == *job.id;
    let dropped_rows = |job: &Arc<Job>| {
        let job = job.clone();
        (0..job.dropped.len()).map(move |at| dropped_row(&job.id, &job.dropped[at]))
    };
    let dropped_targets = match filter.state {
        TargetState::Active => Vec::new(),
        _ => jobs.values().filter(is_selected).flat_map(dropped_rows).take(filter.limit).collect(),
    };
    let counts = jobs.values().filter(|job| job.dropped_total > 0).map(|job| (job.id.clone(), job.dropped_total));
    TargetsData {
        active_targets: active,
        dropped_targets,
        dropped_target_counts: counts.collect(),
        total,
        jobs: summaries.into_values().collect(),
        nodes: Vec::new(),
    }
}

fn summary(job: &Arc<Job>) -> ScrapeJob {
    ScrapeJob {
        id: job.id.clone(),
        problem: job.problem.clone(),
        notice: job.notice.clone(),
        empty_reason: job.empty_reason.clone(),
        scrape_interval: print(job.settings.interval),
        dropped: job.dropped_total,
        ..ScrapeJob::default()
    }
}

fn dropped_row(job: &Arc<str>, dropped: &Dropped) -> DroppedTarget<MaskedLabels> {
    DroppedTarget { discovered_labels: MaskedLabels(dropped.discovered.labels()), scrape_pool: job.clone() }
}

fn matches(watched: &ActiveTarget, last: &LastScrape, words: &[String]) -> bool {
    let target = &watched.target;
    let contains = |text: &str, word: &str| {
        if text.is_ascii() {
            // For ASCII text, avoid making a lower-case copy of ten thousand label sets on every keystroke.
            text.as_bytes().windows(word.len()).any(|part| part.eq_ignore_ascii_case(word.as_bytes()))
        } else {
            text.to_lowercase().contains(word)
        }
    };
    // Searching the masked query string would reveal it letter by letter.
    let path = target.path.split('?').next().unwrap_or_default();
    words.iter().all(|word| {
        contains(&target.address, word)
            || contains(path, word)
            || contains(&watched.job, word)
            || last.error.as_deref().is_some_and(|error| contains(error, word))
            || target.labels.iter().any(|(name, value)| contains(&shown_value(name, value), word))
    })
}

fn row(watched: &ActiveTarget, last: LastScrape, health: &'static str, owner: &Arc<str>) -> Target<MaskedLabels> {
    let target = &watched.target;
    let at = last.begun_ms.and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    Target {
        discovered_labels: MaskedLabels(target.discovered.labels()),
        labels: MaskedLabels(target.labels.clone()),
        scrape_pool: watched.job.clone(),
        scrape_url: target.masked_url(),
        global_url: target.masked_url(),
        down_since_ms: last.down_since_ms,
        key: target.key.to_string(),
        last_error: last.error.unwrap_or_default(),
        last_skipped: last.skipped.unwrap_or_default(),
        last_warning: last.warning.unwrap_or_default(),
        last_scrape: at.map_or_else(|| "0001-01-01T00:00:00Z".to_owned(), |at| at.to_string()),
        last_scrape_duration: last.took.as_secs_f64(),
        health: health.into(),
        scrape_interval: print(target.interval),
        scrape_timeout: print(target.timeout),
        owner: owner.clone(),
    }
}

fn print(duration: Duration) -> String {
    model::quantity::print_duration(duration)
}
