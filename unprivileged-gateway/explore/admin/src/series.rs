//! `/api/v1/series` and `query_range`: the metrics in the local views of the nodes.
//!
//! With the parameter `samples`, `/api/v1/query_range` returns this node's samples for another node, which computes the
//! rates and the sums from those of all nodes.

use crate::api_error::{ApiError, json, typed};
use crate::explore::{search_permit, view};
use crate::nodes::{Gathering, from_json};
use crate::parameters::Query;
use crate::{App, blocking};
use api::parameters::{Parameters, RangeParameters, Scope, SeriesParameters};
use api::{RangeResponse, SeriesResponse};
use axum::extract::State;
use axum::response::Response;
use http::StatusCode;
use model::signal::Signal;
use peers::query::Signals;
use std::sync::Arc;
use view::{NAMES_MAX, RangeQuery, SelectedSeries, Selector, Sum};

const DEFAULT_NAMES: usize = 500;
const DEFAULT_POINTS: usize = 300;
/// The maximum numbers of labels and of quantiles of a sum.
const SUM_ITEMS_MAX: usize = 16;

type ApiResult = Result<Response, ApiError>;

async fn others(app: &App, scope: Option<Scope>, path: &str, query: &str) -> Option<Gathering> {
    let counted = Some(Signals::of(&[Signal::Metrics]));
    Gathering::begin(app, scope.unwrap_or(Scope::Node), counted, path, query).await
}

pub(super) async fn names(State(app): State<Arc<App>>, Query(query): Query<SeriesParameters>) -> ApiResult {
    let view = view(&app)?;
    let limit = query.limit.unwrap_or(DEFAULT_NAMES).min(NAMES_MAX);
    let others = others(&app, query.scope, "/api/v1/series", &query.encode()).await;
    let permit = search_permit(&app).await?;
    let mut names = blocking(move || view.series_names(&query.q, &query.service, limit)).await?;
    drop(permit);
    if let Some(mut others) = others {
        while let Some((more, _)) = others.next(from_json::<SeriesResponse>).await {
            names.merge(more, limit);
        }
        names.nodes = others.nodes();
    }
    Ok(json(StatusCode::OK, &names))
}

pub(super) async fn query_range(State(app): State<Arc<App>>, Query(query): Query<RangeParameters>) -> ApiResult {
    let view = view(&app)?;
    let range = range_query(&query)?;
    let asked = RangeParameters { samples: SelectedSeries::VERSION.to_owned(), ..query.clone() }.encode();
    let others = others(&app, query.scope, "/api/v1/query_range", &asked).await;
    let permit = search_permit(&app).await?;
    let selector = range.selector.clone();
    let mut selected = blocking(move || view.select_series(&selector)).await?;
    drop(permit);
    match query.samples.as_str() {
        "" => {}
        SelectedSeries::VERSION => {
            return blocking(move || typed(StatusCode::OK, "application/msgpack", selected.encode())).await;
        }
        _ => return Err(ApiError::bad("it has samples in another format; run the same version on all nodes")),
    }
    let mut nodes = Vec::new();
    if let Some(mut others) = others {
        while let Some((more, _)) = others.next(SelectedSeries::decode).await {
            let result;
            (result, selected) = blocking(move || (selected.merge(more), selected)).await?;
            if let Err(why) = result {
                others.refuse_latest(why);
            }
        }
        nodes = others.nodes();
    }
    let _permit = search_permit(&app).await?;
    blocking(move || json(StatusCode::OK, &RangeResponse { nodes, ..selected.range(&range) })).await
}

fn range_query(query: &RangeParameters) -> Result<RangeQuery, ApiError> {
    Ok(RangeQuery {
        selector: Selector::parse(&query.query).map_err(|e| ApiError::bad(e.to_string()))?,
        from_ms: query.from_ms,
        to_ms: query.to_ms,
        max_points: query.max_points.unwrap_or(DEFAULT_POINTS),
        rate: query.rate,
        sum: sum(query)?,
    })
}

fn sum(query: &RangeParameters) -> Result<Option<Sum>, ApiError> {
    let by = query.by.clone();
    let quantiles = &query.quantiles;
    if by.len().max(quantiles.len()) > SUM_ITEMS_MAX {
        return Err(ApiError::bad(format!("by and quantiles may each have at most {SUM_ITEMS_MAX} items")));
    }
    let quantile = |text: &String| text.parse().ok().filter(|quantile| (0.0..=1.0).contains(quantile));
    let quantiles: Option<Vec<f64>> = quantiles.iter().map(quantile).collect();
    let quantiles =
        quantiles.ok_or_else(|| ApiError::bad("quantiles must be numbers from 0 to 1, such as 0.5,0.99"))?;
    let is_wanted = query.sum || !by.is_empty() || !quantiles.is_empty();
    Ok(is_wanted.then_some(Sum { by, quantiles }))
}
