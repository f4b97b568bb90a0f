//! `/api/v1/service/changes` and `replicas`: compares two time ranges or versions of a service, and lists its replicas.
//!
//! Both read the stored records of all nodes. Without further parameters, the two newest versions in the time range are
//! compared, or else the range and the equally long one before it.

use crate::api_error::{ApiError, json};
use crate::parameters::Query;
use crate::services::{self, Combined};
use crate::{App, blocking, count, search};
use api::parameters::{
    ChangesParameters, CountParameters, CountedRecords, PartRecords, ProfileParameters, RecordFilter,
    ReplicasParameters, RoundParameters, SearchProfileParameters, SumKind,
};
use api::{ChangesResponse, ComparedSide, ReplicasResponse, Searched};
use axum::extract::State;
use axum::response::Response;
use http::StatusCode;
use std::ops::Range;
use std::sync::Arc;
use telemetry::unix_ms;
use view::{Evidence, Observed, STATUS_KEYS, field_term};

const DEFAULT_RANGE_MS: u64 = 15 * 60_000;
const VERSION: &str = "service.version";
/// The start of a version is known to this fraction of the range.
const COLUMNS: u64 = 240;
/// A shorter time in which only one version ran has too few records, and no whole profile.
const ALONE_MS_MIN: u64 = 30_000;

/// What to read for one side.
#[derive(Default)]
struct Side {
    range: Range<u64>,
    version: String,
    /// The versions whose records are not wanted. Lines of files have no version, so they count by their time alone.
    other_versions: Vec<String>,
    /// Profiles have no version either. This is the time in which no other version ran.
    profiled: Range<u64>,
}

impl Side {
    fn of_range(range: Range<u64>) -> Side {
        Side { profiled: range.clone(), range, ..Side::default() }
    }
}

fn range(query: &ReplicasParameters) -> Result<Range<u64>, ApiError> {
    let to_ms = query.to_ms.unwrap_or(u64::MAX).min(unix_ms());
    let from_ms = query.from_ms.unwrap_or(to_ms.saturating_sub(DEFAULT_RANGE_MS));
    if from_ms > to_ms { Err(ApiError::bad("from_ms is after to_ms, or in the future")) } else { Ok(from_ms..to_ms) }
}

/// Returns a count on the same nodes for a time range.
fn within(query: &ReplicasParameters, range: &Range<u64>) -> CountParameters {
    let filter = RecordFilter::between(range.start, range.end);
    CountParameters { filter, scope: query.scope, wait_ms: query.wait_ms, ..CountParameters::default() }
}

/// Returns a search on the same nodes for the service's profiles in a time range.
fn profiles_within(query: &ReplicasParameters, range: &Range<u64>) -> SearchProfileParameters {
    let profiles = ProfileParameters {
        service: query.name.clone(),
        from_ms: Some(range.start),
        to_ms: Some(range.end),
        wait_ms: query.wait_ms,
        ..ProfileParameters::default()
    };
    SearchProfileParameters { profiles, scope: query.scope }
}

fn requests_by(fields: &[&str], count: CountParameters) -> CountParameters {
    let by = fields.iter().map(ToString::to_string).collect();
    CountParameters { records: Some(CountedRecords::Requests), by, ..count }
}

/// Returns each version of the service with the time of its requests, in the order in which they began.
async fn versions(
    app: &App,
    query: &ReplicasParameters,
    range: &Range<u64>,
) -> Result<Vec<(String, Range<u64>)>, ApiError> {
    let mut asked = requests_by(&[VERSION], within(query, range));
    asked.filter.service.clone_from(&query.name);
    asked.columns = Some(COLUMNS);
    let counted = count::groups(app, asked).await?;

    let time = |column: usize| (counted.t0_ms + column as u64 * counted.step_ms).clamp(range.start, range.end);
    let mut versions = Vec::new();
    for group in &counted.groups {
        let first = group.columns.iter().position(|count| *count > 0);
        let last = group.columns.iter().rposition(|count| *count > 0);
        if let (Some(version), Some(first), Some(last)) =
            (group.values.first().filter(|it| !it.is_empty()), first, last)
        {
            versions.push((version.clone(), time(first)..time(last + 1)));
        }
    }
    versions.sort_by_key(|(_, range)| (range.start, range.end));
    Ok(versions)
}

/// Returns `None` if no version is asked for, and the range has fewer than two.
fn sides_of_versions(
    query: &ChangesParameters,
    versions: &[(String, Range<u64>)],
) -> Result<Option<[Side; 2]>, ApiError> {
    let wanted = [query.before_version.as_str(), query.version.as_str()];
    let find = |wanted: &str, other: &str| match wanted {
        "" => versions.iter().rfind(|(version, _)| version != other),
        _ => versions.iter().find(|(version, _)| version == wanted && version != other),
    };
    let later = find(wanted[1], wanted[0]);
    let Some((earlier, later)) = later.and_then(|later| Some((find(wanted[0], &later.0)?, later))) else {
        let known: Vec<&str> = versions.iter().map(|(version, _)| &**version).collect();
        return match (wanted, known.is_empty()) {
            (["", ""], _) => Ok(None),
            (_, true) => {
                Err(ApiError::missing("the service has no requests with a service.version in this time range"))
            }
            (_, false) => Err(ApiError::missing(format!(
                "this time range does not have both versions; choose two of {}, or a longer range",
                known.join(", ")
            ))),
        };
    };
    let side = |own: &(String, Range<u64>), other: &Range<u64>| {
        let (version, range) = own.clone();
        let until_other = range.start..range.end.min(other.start.saturating_sub(1));
        let after_other = range.start.max(other.end)..range.end;
        let is_long = |alone: &Range<u64>| alone.start + ALONE_MS_MIN <= alone.end;
        Side {
            profiled: [until_other.clone(), after_other].into_iter().find(is_long).unwrap_or_default(),
            // Otherwise the lines that the newer version writes to files would not look new.
            range: Some(until_other).filter(is_long).unwrap_or(range),
            other_versions: versions.iter().map(|(other, _)| other.clone()).filter(|other| *other != version).collect(),
            version,
        }
    };
    Ok(Some([side(earlier, &later.1), side(later, &earlier.1)]))
}

async fn sides(app: &App, query: &ChangesParameters) -> Result<[Side; 2], ApiError> {
    let range = range(&query.service)?;
    let length_ms = range.end - range.start;
    let earlier = match query.before_from_ms {
        Some(from_ms) => {
            if !query.version.is_empty() || !query.before_version.is_empty() {
                return Err(ApiError::bad("a version cannot be combined with before_from_ms"));
            }
            let to_ms = query.before_to_ms.unwrap_or(from_ms.saturating_add(length_ms)).min(unix_ms());
            if from_ms > to_ms {
                return Err(ApiError::bad("before_from_ms is after before_to_ms, or in the future"));
            }
            from_ms..to_ms
        }
        None if query.before_to_ms.is_some() => return Err(ApiError::bad("before_to_ms needs before_from_ms")),
        None => {
            if let Some(sides) = sides_of_versions(query, &versions(app, &query.service, &range).await?)? {
                return Ok(sides);
            }
            range.start.saturating_sub(length_ms + 1)..range.start.saturating_sub(1)
        }
    };
    Ok([earlier, range].map(Side::of_range))
}

/// Reads one side, and adds what it lacks to `searched`. The result has no name if the service has no records.
async fn observe(
    app: &App,
    query: &ReplicasParameters,
    side: &Side,
    searched: &mut Searched,
) -> Result<Observed, ApiError> {
    let name = query.name.clone();
    let others = side.other_versions.iter().map(|version| format!("NOT {}", field_term(VERSION, version)));
    let terms: Vec<String> = [field_term("service", &name)].into_iter().chain(others).collect();
    let mut records = RoundParameters { count: within(query, &side.range), ..RoundParameters::default() };
    records.count.filter.q = terms.join(" ");
    let Combined { counts, period, .. } =
        services::of_range(app, RoundParameters { name: name.clone(), ..records.clone() }).await?;
    let of_services = period.searched.unwrap_or_default();
    if searched.nodes.is_empty() {
        searched.nodes.clone_from(&of_services.nodes);
    }
    searched.add(&of_services);
    let by_status = requests_by(&STATUS_KEYS, records.count.clone());
    let statuses = count::groups(app, by_status).await?.groups.into_iter();
    let statuses = statuses.filter_map(|it| Some((it.values.into_iter().find(|value| !value.is_empty())?, it.count)));
    let (lines, of_lines) = count::total(app, &RoundParameters { sums: Some(SumKind::Patterns), ..records }).await?;
    searched.has_more |= of_lines.has_more;
    let mut observed = Observed {
        seconds: period.to_ms.saturating_sub(period.from_ms) as f64 / 1e3,
        patterns: lines.patterns,
        statuses: statuses.collect(),
        ..Observed::default()
    };
    let mut profiles = None;
    if !side.profiled.is_empty() {
        let mut asked = profiles_within(query, &side.profiled);
        asked.profiles.condensed = true;
        asked.profiles.timeline = true;
        let (sum, of_profiles) = search::sum(app, &asked, PartRecords::Profiles).await?;
        searched.add_failures(&of_profiles);
        profiles = Some(sum);
    }
    let profiled = side.profiled.clone();
    blocking(move || {
        observed.page = counts.page(&name, "", period.to_ms, &Evidence::default()).unwrap_or_default();
        if let Some(mut sum) = profiles {
            observed.replicas = sum.replicas(profiled.start, profiled.end);
            observed.profile = sum.profile().flame_graph();
            let covers = observed.profile.covers;
            observed.profiled_seconds = covers.to_ms.saturating_sub(covers.from_ms) as f64 / 1e3;
        }
        observed
    })
    .await
}

fn notes(sides: &[Side; 2], observed: &[Observed; 2]) -> Vec<String> {
    let note = if observed[0].page.summary.name.is_empty() {
        "The service has no stored records in the earlier range, so there is nothing to compare with."
    } else if sides.iter().any(|side| side.profiled.is_empty()) {
        "Functions and memory are not compared, because one version has not run for 30 seconds without the other."
    } else if observed.iter().any(|side| side.profile.samples == 0) {
        "Functions and memory are not compared, because the probe has no profile of the service for both sides."
    } else {
        return Vec::new();
    };
    vec![note.to_owned()]
}

pub(super) async fn changes(
    State(app): State<Arc<App>>,
    Query(query): Query<ChangesParameters>,
) -> Result<Response, ApiError> {
    let sides = sides(&app, &query).await?;
    let mut searched = Searched::default();
    let before = observe(&app, &query.service, &sides[0], &mut searched).await?;
    let after = observe(&app, &query.service, &sides[1], &mut searched).await?;
    let observed = [before, after];
    if observed.iter().all(|side| side.page.summary.name.is_empty()) {
        let unknown = view::UnknownService::Name { nearest: None };
        return Err(services::missing(&query.service.name, "", false, unknown, &searched.nodes));
    }
    let notes = notes(&sides, &observed);
    let [before, after] = [0, 1].map(|at| ComparedSide {
        from_ms: sides[at].range.start,
        to_ms: sides[at].range.end,
        version: sides[at].version.clone(),
        requests: observed[at].page.summary.requests,
    });
    let has_earlier = !observed[0].page.summary.name.is_empty();
    let (figures, changes) =
        blocking(move || if has_earlier { view::compare(observed) } else { Default::default() }).await?;
    Ok(json(StatusCode::OK, &ChangesResponse { before, after, figures, changes, notes, searched }))
}

pub(super) async fn replicas(
    State(app): State<Arc<App>>,
    Query(query): Query<ReplicasParameters>,
) -> Result<Response, ApiError> {
    let range = range(&query)?;
    let (mut sum, searched) = search::sum(&app, &profiles_within(&query, &range), PartRecords::Processes).await?;
    let replicas = blocking(move || sum.replicas(range.start, range.end)).await?;
    Ok(json(StatusCode::OK, &ReplicasResponse { replicas, searched }))
}
