//! `/api/v1/search/count`, `patterns` and `terms`: counts the records of all nodes, and explains a search.
//!
//! Nodes count in rounds of about a second, through [`ROUND_PATH`]. A further round names the nodes that have not
//! finished, each with its cursor. A node that fails is named in the response, and does not fail the count. An edge
//! that forwards the signal is not asked, because its core has counted its records.

use crate::api_error::{ApiError, json, typed};
use crate::explore::{filter, trace_query};
use crate::nodes::Gathering;
use crate::parameters::Query;
use crate::{App, blocking};
use api::parameters::{
    CountParameters, CountedRecords, LineFilter, Parameters, PatternsParameters, RecordFilter, RoundParameters, Scope,
    SpanFilter, SumKind, TermsParameters,
};
use api::{CountResponse, CoveredRange, NodeAnswer, PatternsResponse, Searched};
use axum::extract::State;
use axum::response::Response;
use http::StatusCode;
use model::signal::Signal;
use peers::query::Signals;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use telemetry::unix_ms;
use view::disk::{Aggregation, Paging, Records, Request, Round, SpanDetail, Storage, Sums};
use view::{Grid, Grouping, ServiceRange, SpanChoice, TREND_POINTS};

pub(super) const ROUND_PATH: &str = "/api/v1/search/round";
pub(super) const DEFAULT_WAIT_MS: u64 = 20_000;
const DEFAULT_GROUPS: usize = 100;
const FIELDS_MAX: usize = 4;
/// The cursors of this many nodes fit into one request. Further nodes continue in a later round.
const CURSORS_MAX: usize = 500;

type ApiResult = Result<Response, ApiError>;

/// Fails if a filter is set that the records of a signal do not have.
fn check_filters(signal: Signal, lines: &LineFilter, spans: &SpanFilter) -> Result<(), ApiError> {
    let (misplaced, records) = match signal {
        Signal::Logs => (spans.encode(), "records=spans and records=requests"),
        _ => (lines.encode(), "records=lines"),
    };
    match misplaced.split_once(['=', '.']) {
        Some((name, _)) => Err(ApiError::bad(format!("{name} applies only to {records}"))),
        None => Ok(()),
    }
}

fn signal_of(records: Option<CountedRecords>) -> Signal {
    if matches!(records, None | Some(CountedRecords::Lines)) { Signal::Logs } else { Signal::Traces }
}

fn records(query: &CountParameters) -> Result<Records, ApiError> {
    check_filters(signal_of(query.records), &query.lines, &query.spans)?;
    let choice = match query.records.unwrap_or(CountedRecords::Lines) {
        CountedRecords::Lines => {
            return Ok(Records::Lines { filter: filter(&query.filter, &query.lines)?, with_context: false });
        }
        CountedRecords::Spans => SpanChoice::All,
        CountedRecords::Requests => SpanChoice::Requests,
        CountedRecords::Listed => SpanChoice::Listed,
    };
    let query = trace_query(&query.filter, &query.spans, choice);
    Ok(Records::Spans { query, trace_ids: Vec::new(), detail: SpanDetail::Brief })
}

/// Returns the time range that [`fix_range`] has set. A missing bound is 0.
fn range_ms(query: &RoundParameters) -> [u64; 2] {
    [query.start_ms.unwrap_or(0), query.count.filter.to_ms.unwrap_or(0)]
}

fn grouping(query: &RoundParameters) -> Result<Grouping, ApiError> {
    let by = query.count.by.clone();
    if by.len() > FIELDS_MAX {
        return Err(ApiError::bad(format!("by may have at most {FIELDS_MAX} fields")));
    }

    let [from_ms, to_ms] = range_ms(query);
    let too_many = || ApiError::bad(format!("step_ms must divide the range into 1 to {} columns", Grid::COLUMNS_MAX));
    let grid = match (query.count.step_ms, query.count.columns) {
        (Some(step_ms), _) => Grid::with_step(from_ms, to_ms, step_ms).ok_or_else(too_many)?,
        (None, Some(columns)) => Grid::about(from_ms, to_ms, columns),
        (None, None) => Grid::default(),
    };
    Ok(Grouping { by, grid })
}

/// Every node derives the same aggregation from the query that [`fix_range`] has completed.
fn aggregation(query: &RoundParameters) -> Result<Aggregation, ApiError> {
    let [from_ms, to_ms] = range_ms(query);
    let (name, route) = (query.name.clone(), query.route.clone());
    Ok(match query.sums {
        Some(SumKind::Patterns) => Aggregation::Patterns(Grid::parts(from_ms, to_ms, TREND_POINTS)),
        Some(SumKind::Services) => Aggregation::Services(ServiceRange { from_ms, to_ms, name, route }),
        None => Aggregation::Groups(grouping(query)?),
    })
}

/// Runs this node's round, or returns `None` if the query has cursors only for other nodes.
async fn own_round(app: &App, query: &RoundParameters) -> Result<Option<Round>, ApiError> {
    let node = &app.parts.node;
    let cursors = &query.cursors;
    let cursor = cursors.iter().find_map(|entry| entry.strip_prefix(&node.id)?.strip_prefix('.')?.parse().ok());
    if cursor.is_none() && !cursors.is_empty() {
        return Ok(None);
    }

    let (store, config) = app.parts.wal.store()?;
    let view = app.parts.view.clone();
    let request = Request { records: records(&query.count)?, paging: Paging::default(), node: node.name.clone(), view };
    let mut round =
        app.parts.searcher.count(Storage::of(&store, &config), request, aggregation(query)?, cursor).await?;
    round.node_id.clone_from(&node.id);
    Ok(Some(round))
}

pub(super) async fn round(State(app): State<Arc<App>>, Query(query): Query<RoundParameters>) -> ApiResult {
    if query.version != Round::VERSION {
        return Err(ApiError::bad("it counts in another format; run the same version on all nodes"));
    }

    let round = own_round(&app, &query).await?;
    let respond = move || {
        let body = round.map(|round| round.encode()).unwrap_or_default();
        typed(StatusCode::OK, "application/msgpack", body)
    };
    blocking(respond).await
}

/// A node that has more to count.
struct Unfinished {
    name: String,
    cursor: u64,
    reached_ms: u64,
}

/// The rounds of all nodes so far.
#[derive(Default)]
struct Total {
    sums: Sums,
    searched: Searched,
    /// The nodes that have more to count, by their IDs.
    unfinished: BTreeMap<String, Unfinished>,
}

impl Total {
    async fn add(mut self, round: Option<Round>) -> Result<Total, ApiError> {
        let Some(round) = round else { return Ok(self) };
        round.report(&mut self.searched);

        let name = round.node_name().to_owned();
        match round.next {
            Some(cursor) => {
                self.unfinished.insert(round.node_id, Unfinished { name, cursor, reached_ms: round.reached_ms })
            }
            None => self.unfinished.remove(&round.node_id),
        };

        blocking(move || {
            self.sums.merge(round.sums);
            self
        })
        .await
    }

    /// Notes the failures of a round. In a later round, those of the nodes that had finished do not matter.
    fn add_failures(&mut self, mut nodes: Vec<NodeAnswer>, is_first_round: bool) {
        if !is_first_round {
            nodes.retain(|node| self.unfinished.values().any(|unfinished| unfinished.name == node.name));
        }
        self.searched.add_failures(&Searched { nodes, ..Searched::default() });
    }

    /// Gives up on the nodes that were asked for a round, and have not responded with a new cursor.
    fn give_up(&mut self, unanswered: &[String]) {
        for id in unanswered {
            let Some(Unfinished { name, .. }) = self.unfinished.remove(id) else { continue };
            if let Some(node) = self.searched.nodes.iter_mut().find(|node| node.name == name) {
                node.error.get_or_insert_with(|| "it has left before it had counted all of its records".into());
            }
        }
    }
}

/// Decodes another node's round. The body is empty if that node was not asked to continue.
fn decode_round(body: &[u8]) -> Result<Option<Round>, String> {
    if body.is_empty() { Ok(None) } else { Round::decode(body).map(Some) }
}

/// Runs one round and adds it to `total`. The first round runs on all nodes, and a later one on the unfinished nodes.
async fn run_round(
    app: &App,
    query: &RoundParameters,
    scope: Scope,
    counted: Option<Signals>,
    mut total: Total,
) -> Result<Total, ApiError> {
    let mut unanswered: Vec<String> = total.unfinished.keys().take(CURSORS_MAX).cloned().collect();
    let cursors: Vec<String> = unanswered.iter().map(|id| format!("{id}.{}", total.unfinished[id].cursor)).collect();
    let is_first_round = cursors.is_empty();
    let query = RoundParameters { version: Round::VERSION.to_owned(), cursors, ..query.clone() };
    let asked = query.encode();

    let (own, others) = tokio::join!(own_round(app, &query), Gathering::begin(app, scope, counted, ROUND_PATH, &asked));
    total = total.add(own?).await?;
    unanswered.retain(|id| *id != app.parts.node.id);

    if let Some(mut others) = others {
        while let Some((round, _)) = others.next(decode_round).await {
            if let Some(round) = &round {
                unanswered.retain(|id| *id != round.node_id);
            }
            total = total.add(round).await?;
        }
        total.add_failures(others.nodes(), is_first_round);
    }

    total.give_up(&unanswered);
    Ok(total)
}

/// Adds the rounds of all nodes in the scope, until all have finished or `wait_ms` has passed.
pub(super) async fn total(app: &App, query: &RoundParameters) -> Result<(Sums, Searched), ApiError> {
    let scope = query.count.scope.unwrap_or(Scope::Cluster);
    let counted = Some(Signals::of(&[records(&query.count)?.signal()]));
    // An invalid query is refused before any node is asked.
    aggregation(query)?;
    let wait = Duration::from_millis(query.count.wait_ms.unwrap_or(DEFAULT_WAIT_MS));

    let begun = Instant::now();
    let mut total = Total::default();
    loop {
        total = run_round(app, query, scope, counted, total).await?;
        if total.unfinished.is_empty() || begun.elapsed() >= wait {
            break;
        }
    }

    let Total { sums, mut searched, unfinished } = total;
    searched.has_more = !unfinished.is_empty();
    searched.reached_ms = unfinished.values().map(|node| node.reached_ms).max().unwrap_or(0);
    searched.nodes[1..].sort_by(|a, b| a.name.cmp(&b.name));
    Ok((sums, searched))
}

/// Returns the time of the earliest of these records on any node, or `None` if there are none.
pub(super) async fn earliest_ms(
    app: &App,
    scope: Option<Scope>,
    records: Option<CountedRecords>,
) -> Result<Option<u64>, ApiError> {
    // The time range is empty, because only the time of each node's oldest record is needed.
    let filter = RecordFilter { to_ms: Some(0), ..RecordFilter::default() };
    let count = CountParameters { scope, records, filter, wait_ms: Some(0), ..CountParameters::default() };
    let (sums, searched) = total(app, &RoundParameters { count, ..RoundParameters::default() }).await?;
    Ok(searched.nodes.iter().filter_map(|node| node.held_since_ms).chain(sums.earliest_ms).min())
}

/// Fixes the time range of the columns as `start_ms` and `to_ms`. By default it lasts from the oldest record until now.
async fn fix_range(app: &App, query: &mut RoundParameters) -> Result<(), ApiError> {
    let to_ms = query.count.filter.to_ms.unwrap_or_else(unix_ms);
    let start_ms = match query.count.filter.from_ms {
        Some(from_ms) if from_ms > to_ms => return Err(ApiError::bad("from_ms is after to_ms, or in the future")),
        Some(from_ms @ 1..) => from_ms,
        _ => earliest_ms(app, query.count.scope, query.count.records).await?.map_or(to_ms, |ms| ms.min(to_ms)),
    };
    query.start_ms = Some(start_ms);
    query.count.filter.to_ms = Some(to_ms);
    Ok(())
}

pub(super) async fn count(State(app): State<Arc<App>>, Query(query): Query<CountParameters>) -> ApiResult {
    Ok(json(StatusCode::OK, &groups(&app, query).await?))
}

pub(super) async fn groups(app: &App, count: CountParameters) -> Result<CountResponse, ApiError> {
    if let (Some(from_ms), Some(to_ms)) = (count.filter.from_ms, count.filter.to_ms)
        && from_ms > to_ms
    {
        return Err(ApiError::bad("from_ms is after to_ms"));
    }
    let mut query = RoundParameters { count, ..RoundParameters::default() };
    if query.count.step_ms.is_some() || query.count.columns.is_some() {
        fix_range(app, &mut query).await?;
    }

    let limit = query.count.limit.unwrap_or(DEFAULT_GROUPS);
    let grouping = grouping(&query)?;
    let (sums, searched) = total(app, &query).await?;
    blocking(move || sums.groups.into_response(&grouping, limit, searched)).await
}

pub(super) async fn patterns(State(app): State<Arc<App>>, Query(query): Query<PatternsParameters>) -> ApiResult {
    let PatternsParameters { filter, lines, wait_ms, scope } = query;
    let count = CountParameters { filter, lines, wait_ms, scope, ..CountParameters::default() };
    let mut query = RoundParameters { count, sums: Some(SumKind::Patterns), ..RoundParameters::default() };
    fix_range(&app, &mut query).await?;
    let [from_ms, to_ms] = range_ms(&query);
    let (sums, searched) = total(&app, &query).await?;

    let covers = CoveredRange { from_ms, to_ms, evicted: 0 };
    let response = move || PatternsResponse { searched: Some(searched), ..sums.patterns.into_response(covers) };
    blocking(move || json(StatusCode::OK, &response())).await
}

pub(super) async fn terms(Query(query): Query<TermsParameters>) -> ApiResult {
    let signal = signal_of(query.records);
    blocking(move || json(StatusCode::OK, &view::explain(&query.q, signal))).await
}
