//! `/api/v1/search/selection`: compares the spans that a user has selected with the normal ones of the same names, by
//! the method that finds the cause of an incident.

use crate::api_error::{ApiError, json};
use crate::parameters::Query;
use crate::{App, blocking, count, evidence, services};
use api::parameters::{CountParameters, CountedRecords, Scope, SelectionParameters, ServicesParameters};
use api::{CountGroup, SelectionResponse};
use axum::extract::State;
use axum::response::Response;
use http::StatusCode;
use std::collections::BTreeMap;
use std::sync::Arc;
use telemetry::unix_ms;
use view::{Selection, Suspect};

/// The spans of this many of the most frequent names are compared.
const NAMES_MAX: usize = 4;
/// From this number on, failed spans come before all others.
const FAILED_MIN: u64 = 5;
const GROUPS_MAX: usize = 5000;

/// Returns the search that the selected spans match, apart from their service.
fn search(query: &SelectionParameters, min_ms: f64, max_ms: Option<f64>) -> String {
    let terms = [
        // LogQL cannot be combined with other terms, and the name and the durations select nearly the same spans.
        Some(query.filter.q.trim()).filter(|q| !q.is_empty() && !q.starts_with(['{', '|'])).map(|q| format!("({q})")),
        query.spans.status.map(|status| format!("status={}", status.word())),
        Some(format!("duration>={min_ms:.3}ms")),
        max_ms.map(|ms| format!("duration<{ms:.3}ms")),
    ];
    terms.into_iter().flatten().collect::<Vec<_>>().join(" ")
}

pub(super) async fn compare(
    State(app): State<Arc<App>>,
    Query(query): Query<SelectionParameters>,
) -> Result<Response, ApiError> {
    let now_ms = unix_ms();
    let from_ms = query.filter.from_ms.ok_or_else(|| ApiError::bad("from_ms is required"))?;
    let range = from_ms..query.filter.to_ms.unwrap_or(now_ms).max(from_ms);
    let (min_ms, max_ms) = (query.spans.min_ms.unwrap_or(0.0), query.max_ms);

    // A term for the maximum would make the count cover other spans than the heat map does, so it is applied to bands.
    let asked = CountParameters {
        records: Some(CountedRecords::Listed),
        by: ["service", "name", "span.band"].map(str::to_owned).into(),
        limit: Some(GROUPS_MAX),
        filter: query.filter.clone(),
        spans: query.spans.clone(),
        wait_ms: query.wait_ms,
        scope: query.scope,
        ..CountParameters::default()
    };
    let counted = count::groups(&app, asked).await?;
    let mut by_name: BTreeMap<(String, String, bool), u64> = BTreeMap::new();
    for CountGroup { values, count, failed, .. } in counted.groups {
        let Ok([service, name, band]) = <[String; 3]>::try_from(values) else { continue };
        let middle_ms = band.parse().map_or(0.0, |band: f64| ((band + 0.5) / 2.0).exp2() / 1e3);
        if max_ms.is_none_or(|max_ms| middle_ms < max_ms) {
            for (have_failed, count) in [(true, failed), (false, count.saturating_sub(failed))] {
                *by_name.entry((service.clone(), name.clone(), have_failed)).or_default() += count;
            }
        }
    }

    let mut names: Vec<_> = by_name.into_iter().filter(|(_, count)| *count > 0).collect();
    names.sort_by_key(|((.., have_failed), count)| std::cmp::Reverse((*have_failed && *count >= FAILED_MIN, *count)));
    let [selected, compared] = [usize::MAX, NAMES_MAX].map(|most| names.iter().take(most).map(|it| it.1).sum());
    let suspect = |((service, name, have_failed), count)| {
        let search = search(&query, min_ms, max_ms);
        Suspect::of_selection(Selection { service, name, range: range.clone(), search, min_ms, count, have_failed })
    };
    let suspects = names.into_iter().take(NAMES_MAX).map(suspect).collect();

    let scope = query.scope.unwrap_or(Scope::Cluster);
    let evidence = evidence::fetch(&app, scope, suspects).await?;
    // The live figures know which service responds at an address, and the comparison works without them.
    let counts = services::live(&app, scope, &ServicesParameters::default())
        .await
        .map(|combined| combined.counts)
        .unwrap_or_default();
    let differences = blocking(move || counts.differences(now_ms, &evidence)).await?;
    Ok(json(StatusCode::OK, &SelectionResponse { selected, compared, differences, searched: counted.searched }))
}
