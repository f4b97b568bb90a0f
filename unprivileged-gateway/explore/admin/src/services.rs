//! `/api/v1/services`, `service` and `service_map`: the figures of the services on the nodes.
//!
//! The live figures come from the local views, and those of a time range from the stored records. With the parameter
//! `counts`, `/api/v1/services` returns this node's live counts for another node to combine.

use crate::api_error::{ApiError, json, typed};
use crate::explore::{search_permit, view};
use crate::nodes::Gathering;
use crate::parameters::Query;
use crate::{App, blocking, count};
use api::parameters::{
    CountParameters, CountedRecords, FiguresParameters, Parameters, RecordFilter, RoundParameters, Scope,
    ServiceParameters, ServicesParameters, SumKind,
};
use api::{FiguresPeriod, NodeAnswer, Searched, ServiceMapResponse, ServiceResponse, ServicesResponse};
use axum::extract::State;
use axum::response::Response;
use http::StatusCode;
use model::signal::Signal;
use peers::query::Signals;
use std::ops::RangeInclusive;
use std::sync::Arc;
use telemetry::unix_ms;
use view::{COUNTS_VERSION, Evidence, LiveQuery, ServiceCounts, ServiceRange, UnknownService};

/// The numbers of minutes that the live figures can cover.
const MINUTES: RangeInclusive<u64> = 2..=15;
/// An error repeats at most this many characters of a parameter.
const QUOTED_CHARS_MAX: usize = 100;
/// An error names at most this many nodes.
const NAMED_MAX: usize = 5;

/// The sum of the counts of the nodes.
pub(super) struct Combined {
    pub(super) counts: ServiceCounts,
    pub(super) period: FiguresPeriod,
    /// This is empty if no other node was asked.
    nodes: Vec<NodeAnswer>,
}

async fn own_counts(app: &App, query: &ServicesParameters, curves_to_ms: u64) -> Result<ServiceCounts, ApiError> {
    let view = view(app)?;
    let minutes = query.figures.minutes;
    if minutes.is_some_and(|minutes| !MINUTES.contains(&minutes)) {
        return Err(ApiError::bad("minutes must be from 2 to 15; from_ms selects a longer range"));
    }

    let query = query.clone();
    let _permit = search_permit(app).await?;
    blocking(move || {
        let ServicesParameters { name, route, .. } = &query;
        view.service_counts(&LiveQuery { name, route, minutes, to_ms: curves_to_ms }, unix_ms())
    })
    .await
}

pub(super) async fn live(app: &App, scope: Scope, query: &ServicesParameters) -> Result<Combined, ApiError> {
    view(app)?;
    let now_ms = unix_ms();
    let asked =
        ServicesParameters { counts: COUNTS_VERSION.to_owned(), now_ms: Some(now_ms), ..query.clone() }.encode();
    let counted = Some(Signals::of(&[Signal::Logs, Signal::Traces]));
    let others = Gathering::begin(app, scope, counted, "/api/v1/services", &asked).await;
    let mut counts = own_counts(app, query, now_ms).await?;
    let mut nodes = Vec::new();
    if let Some(mut others) = others {
        while let Some((other, forwards)) = others.next(ServiceCounts::decode).await {
            counts = blocking(move || {
                counts.merge(other, |signal| forwards.contains(Signals::of(&[signal])));
                counts
            })
            .await?;
        }
        nodes = others.nodes();
    }
    Ok(Combined { period: counts.period(now_ms), counts, nodes })
}

/// Counts the stored spans and lines from `from_ms` on, or from the earliest record if that is later.
pub(super) async fn of_range(app: &App, query: RoundParameters) -> Result<Combined, ApiError> {
    let wanted_ms = query.count.filter.from_ms.unwrap_or(0);
    let to_ms = query.count.filter.to_ms.unwrap_or(u64::MAX).min(unix_ms());
    if wanted_ms > to_ms {
        return Err(ApiError::bad("from_ms is after to_ms, or in the future"));
    }
    let scope = query.count.scope;
    let (of_spans, of_lines) = tokio::try_join!(
        count::earliest_ms(app, scope, Some(CountedRecords::Spans)),
        count::earliest_ms(app, scope, Some(CountedRecords::Lines))
    )?;
    // Time without records would make the periods so long that the first already contains an incident.
    let from_ms = of_spans.into_iter().chain(of_lines).fold(to_ms, u64::min).max(wanted_ms);
    let baseline_from_ms = ServiceRange { from_ms, to_ms, ..ServiceRange::default() }.baseline_from_ms();
    let mut of_lines = RoundParameters { sums: Some(SumKind::Services), start_ms: Some(from_ms), ..query };
    of_lines.count.filter.from_ms = Some(baseline_from_ms);
    of_lines.count.filter.to_ms = Some(to_ms);
    let mut of_spans = of_lines.clone();
    of_spans.count.records = Some(CountedRecords::Spans);
    let (spans, lines) = tokio::try_join!(count::total(app, &of_spans), count::total(app, &of_lines))?;
    let mut searched: Searched = spans.1;
    searched.add(&lines.1);
    searched.deleted_before_ms.take_if(|before| *before <= wanted_ms);
    let mut counts = spans.0.services;
    let counts = blocking(move || {
        counts.merge(lines.0.services, |_| false);
        counts
    });
    let counts = counts.await?;
    let nodes = if searched.nodes.len() > 1 { searched.nodes.clone() } else { Vec::new() };
    Ok(Combined { period: FiguresPeriod { searched: Some(searched), ..counts.period(to_ms) }, counts, nodes })
}

/// Combines the counts of the nodes, fetches the traces of what is marked, and builds the response from both.
async fn respond(
    app: &Arc<App>,
    query: ServicesParameters,
    build: impl FnOnce(Combined, &Evidence) -> Result<Response, ApiError> + Send + 'static,
) -> Result<Response, ApiError> {
    let FiguresParameters { from_ms, to_ms, minutes, wait_ms, scope } = query.figures;
    let scope = scope.unwrap_or(Scope::Node);
    let mut combined = match (from_ms, to_ms) {
        (Some(_), _) if minutes.is_some() => return Err(ApiError::bad("minutes cannot be combined with from_ms")),
        (Some(_), _) => {
            let filter = RecordFilter { from_ms, to_ms, ..RecordFilter::default() };
            let count = CountParameters { filter, wait_ms, scope: Some(scope), ..CountParameters::default() };
            of_range(app, RoundParameters { count, name: query.name, route: query.route, ..Default::default() }).await?
        }
        (None, None) => live(app, scope, &query).await?,
        (None, Some(_)) => return Err(ApiError::bad("to_ms needs from_ms; omit both for the live figures")),
    };

    let now_ms = combined.period.to_ms;
    let (suspects, mut combined) = blocking(move || (combined.counts.suspects(now_ms), combined)).await?;
    let evidence = app.evidence.get(app, &query.figures, suspects).await;

    let known = evidence.clone();
    let (searches, mut combined) = blocking(move || (combined.counts.time_searches(now_ms, &known), combined)).await?;
    combined.counts.set_times(app.incident_times.get(app, scope, searches).await);

    let _permit = search_permit(app).await?;
    blocking(move || build(combined, &evidence)).await?
}

async fn counts(app: &App, query: &ServicesParameters) -> Result<Response, ApiError> {
    if query.counts != COUNTS_VERSION {
        return Err(ApiError::bad("it counts services in another format; run the same release on all nodes"));
    }
    let counts = own_counts(app, query, query.now_ms.unwrap_or_else(unix_ms)).await?;
    blocking(move || typed(StatusCode::OK, "application/msgpack", counts.encode())).await
}

pub(super) async fn list(
    State(app): State<Arc<App>>,
    Query(query): Query<ServicesParameters>,
) -> Result<Response, ApiError> {
    if !query.counts.is_empty() {
        return counts(&app, &query).await;
    }
    respond(&app, query, |Combined { counts, period, nodes }, evidence| {
        let list = counts.list(period.to_ms, evidence);
        Ok(json(StatusCode::OK, &ServicesResponse { period, nodes, ..list }))
    })
    .await
}

pub(super) async fn map(
    State(app): State<Arc<App>>,
    Query(query): Query<FiguresParameters>,
) -> Result<Response, ApiError> {
    let query = ServicesParameters { figures: query, ..ServicesParameters::default() };
    respond(&app, query, |Combined { counts, period, nodes }, evidence| {
        let map = counts.map(period.to_ms, evidence);
        Ok(json(StatusCode::OK, &ServiceMapResponse { period, asked_nodes: nodes, ..map }))
    })
    .await
}

pub(super) async fn one(
    State(app): State<Arc<App>>,
    Query(query): Query<ServiceParameters>,
) -> Result<Response, ApiError> {
    let ServiceParameters { name, route, figures } = query;
    let is_live = figures.from_ms.is_none();
    let query = ServicesParameters { figures, name: name.clone(), route: route.clone(), ..Default::default() };
    respond(&app, query, move |Combined { counts, period, nodes }, evidence| {
        let page = counts.page(&name, &route, period.to_ms, evidence);
        let page = page.map_err(|unknown| missing(&name, &route, is_live, unknown, &nodes))?;
        Ok(json(StatusCode::OK, &ServiceResponse { period, nodes, ..page }))
    })
    .await
}

pub(super) fn missing(
    name: &str,
    route: &str,
    is_live: bool,
    unknown: UnknownService,
    nodes: &[NodeAnswer],
) -> ApiError {
    let [name, route] = [name, route].map(|text| text.chars().take(QUOTED_CHARS_MAX).collect::<String>());
    let when = if is_live { "in the last 15 minutes" } else { "in this time range" };
    let message = match unknown {
        UnknownService::Route => {
            format!("`{name}` has had no request named `{route}` {when}; omit the route to list its routes")
        }
        UnknownService::Name { nearest } => {
            let help = nearest.map_or("omit the name to list all".into(), |near| format!("did you mean `{near}`?"));
            format!("no service named `{name}` has sent logs or spans {when}; {help}")
        }
    };
    let silent = nodes.iter().filter(|node| node.error.is_some()).map(|node| &*node.name);
    ApiError::missing(match silent.take(NAMED_MAX).collect::<Vec<_>>().join(", ") {
        names if names.is_empty() => message,
        names => format!("{message} (among the nodes that did not respond: {names})"),
    })
}
