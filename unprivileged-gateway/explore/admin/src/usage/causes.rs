//! `/api/v1/usage/causes`, and the survey of all nodes that it shares with the previews of rules (ADR 42).

use crate::api_error::{ApiError, json, typed};
use crate::nodes::Gathering;
use crate::parameters::Query;
use crate::{App, blocking};
use api::parameters::{CausesParameters, Parameters, Scope, SurveyParameters, SurveyRange};
use api::{NodeAnswer, RuleEffect};
use axum::extract::State;
use axum::response::Response;
use http::StatusCode;
use std::ops::Range;
use std::sync::Arc;
use view::usage::{Change, OtherSide, Sums, Survey};

pub(crate) const PART_PATH: &str = "/api/v1/search/usage";
const DEFAULT_RANGE_MS: u64 = 3_600_000;

pub(crate) fn range(query: &SurveyRange) -> Result<Range<u64>, ApiError> {
    let now_ms = telemetry::unix_ms();
    let to_ms = query.to_ms.unwrap_or(now_ms).min(now_ms);
    let from_ms = query.from_ms.unwrap_or(to_ms.saturating_sub(DEFAULT_RANGE_MS));
    if from_ms >= to_ms { Err(ApiError::bad("from_ms is after to_ms, or in the future")) } else { Ok(from_ms..to_ms) }
}

async fn own_sums(app: &App, survey: &Survey) -> Result<Sums, ApiError> {
    let (_, config) = app.parts.wal.store()?;
    let releases = app.parts.wal.releases()?;
    let stages = app.parts.wal.stages()?;
    let survey = survey.clone();
    app.parts
        .searcher
        .run(move |turn| view::usage::survey(&releases, &stages, &config, &survey, turn))
        .await?
        .map_err(ApiError::bad)
}

pub(crate) async fn part(
    State(app): State<Arc<App>>,
    Query(query): Query<SurveyParameters>,
) -> Result<Response, ApiError> {
    if query.version != Sums::VERSION {
        return Err(ApiError::bad("it has its usage in another format; run the same version on all nodes"));
    }
    let survey = serde_json::from_str(&query.survey);
    let sums = own_sums(&app, &survey.map_err(|error| ApiError::bad(format!("survey is invalid: {error}")))?).await?;
    blocking(move || typed(StatusCode::OK, "application/msgpack", sums.encode())).await
}

/// An edge has destinations of its own, so every node is asked.
async fn total(app: &App, scope: Scope, survey: &Survey) -> Result<(Sums, Vec<NodeAnswer>), ApiError> {
    let range = SurveyRange { from_ms: Some(survey.range.start), to_ms: Some(survey.range.end), scope: None };
    let text = serde_json::to_string(survey).unwrap_or_default();
    let asked = SurveyParameters { version: Sums::VERSION.to_owned(), survey: text, range }.encode();
    let (own, others) = tokio::join!(own_sums(app, survey), Gathering::begin(app, scope, None, PART_PATH, &asked));
    let mut sums = own?;
    let Some(mut others) = others else {
        return Ok((sums, vec![NodeAnswer { name: app.parts.node.name.clone(), ..NodeAnswer::default() }]));
    };
    while let Some((more, _)) = others.next(Sums::decode).await {
        let merge = move || {
            sums.merge(more);
            sums
        };
        sums = blocking(merge).await?;
    }
    Ok((sums, others.nodes()))
}

pub(crate) async fn causes(
    State(app): State<Arc<App>>,
    Query(query): Query<CausesParameters>,
) -> Result<Response, ApiError> {
    let range = range(&query.range)?;
    let earlier_to_ms = query.earlier_to_ms.unwrap_or(range.start).min(range.end);
    let earlier = earlier_to_ms.saturating_sub(range.end - range.start)..earlier_to_ms;
    let survey = Survey { range, other_side: OtherSide::Earlier(earlier) };
    let (sums, nodes) = total(&app, query.range.scope.unwrap_or(Scope::Cluster), &survey).await?;
    let (_, config) = app.parts.wal.store()?;
    blocking(move || {
        let mut response = sums.causes(&config, &survey);
        for flow in &mut response.flows {
            for cause in flow.causes.iter_mut().chain(&mut flow.attributes) {
                cause.actions = super::offer::actions(&config, &flow.destination, &flow.signal, cause);
            }
        }
        response.nodes = nodes;
        json(StatusCode::OK, &response)
    })
    .await
}

/// Tries a change on the stored records of all nodes in the scope of a query.
pub(crate) async fn effect(app: &App, query: &SurveyRange, change: Change) -> Result<(RuleEffect, Sums), ApiError> {
    let survey = Survey { range: range(query)?, other_side: OtherSide::Changed(change) };
    let (sums, nodes) = total(app, query.scope.unwrap_or(Scope::Cluster), &survey).await?;
    let (_, config) = app.parts.wal.store()?;
    blocking(move || (RuleEffect { nodes, ..sums.effect(&config, &survey) }, sums)).await
}
