//! Lists the targets of several nodes, in the order of the nodes' names.
//!
//! All nodes are first asked for their totals, and then each for its part of the rows, so that a high offset costs no
//! more than a low one. A target that moves between the two requests can be missing or repeated.

use super::{TargetsQuery, list_targets};
use crate::api_error::ApiError;
use crate::nodes::{Gathering, InvalidResponse, from_json};
use crate::{App, blocking};
use api::parameters::{Parameters, Scope, TargetState, TargetsParameters};
use api::{ScrapeJob, TargetsData, TargetsResponse};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const PATH: &str = "/api/v1/targets";
/// The default and maximum of `limit`. A thousand targets of Kubernetes take a few megabytes.
const ROWS_MAX: usize = 1000;

/// Applies the parameters of the second request. The rows begin at the node `first` with its `offset`, and end at the
/// node `last` after `last_limit` of its targets.
pub(super) fn narrow(filter: &mut TargetsQuery, query: &TargetsParameters, node: &str) {
    let first = query.first.as_str();
    let last = query.last.as_str();
    if first.is_empty() {
        return;
    }
    if node != first {
        filter.offset = 0;
    }
    if node == last {
        filter.limit = filter.limit.min(query.last_limit.unwrap_or(0));
    } else if node < first || node > last {
        filter.limit = 0;
    }
}

/// Returns the parameters that [`narrow`] reads, for the number of matching targets of each node.
fn page_query(
    query: TargetsParameters,
    totals: &BTreeMap<String, usize>,
    offset: usize,
    limit: usize,
) -> TargetsParameters {
    let mut query = TargetsParameters { limit: Some(limit), ..query };
    let mut start = 0;
    let end = offset.saturating_add(limit);
    for (node, total) in totals {
        let from = offset.max(start);
        let to = end.min(start.saturating_add(*total));
        if from < to {
            if from == offset {
                query.first.clone_from(node);
                query.offset = Some(offset - start);
            }
            query.last.clone_from(node);
            query.last_limit = Some(to - from);
        }
        start = start.saturating_add(*total);
    }
    query
}

async fn own(app: &App, query: &TargetsParameters) -> Result<TargetsData, ApiError> {
    let targets = app.parts.targets.clone();
    let node: Arc<str> = app.parts.node.name.as_str().into();
    let filter = TargetsQuery::new(query, &node);
    // Serialising masks the labels.
    let masked = blocking(move || serde_json::to_vec(&list_targets(&targets, &filter, &node))).await?;
    from_json(&masked.unwrap_or_default()).map_err(|error| ApiError::busy(error.to_string()))
}

fn parse(body: &[u8]) -> Result<TargetsData, InvalidResponse> {
    from_json(body).map(|response: TargetsResponse| response.data)
}

/// Returns `None` if the request covers no other node.
pub(super) async fn list(
    app: &App,
    query: &TargetsParameters,
    filter: &TargetsQuery,
) -> Result<Option<TargetsData>, ApiError> {
    let scope = query.scope.unwrap_or(Scope::Node);
    let query = TargetsParameters { limit: Some(0), ..query.clone() };
    let Some(mut others) = Gathering::begin(app, scope, None, PATH, &query.encode()).await else { return Ok(None) };
    let mut sum = own(app, &query).await?;
    let mut totals = BTreeMap::from([(app.parts.node.name.clone(), sum.total)]);
    while let Some((other, _)) = others.next(parse).await {
        *totals.entry(others.latest().to_owned()).or_default() += other.total;
        add_totals(&mut sum, other);
    }
    sum.nodes = others.nodes();

    let limit = filter.limit.min(ROWS_MAX);
    let query = page_query(query, &totals, filter.offset, limit);
    let has_dropped = filter.state != TargetState::Active && !sum.dropped_target_counts.is_empty();
    if query.first.is_empty() && !has_dropped {
        return Ok(Some(sum));
    }
    let mut seen = BTreeSet::new();
    let mut add_rows = |sum: &mut TargetsData, page: TargetsData| {
        sum.active_targets.extend(page.active_targets);
        sum.active_targets.sort_by(|a, b| a.owner.cmp(&b.owner));
        sum.active_targets.truncate(limit);
        // Members that share a job all drop the same targets.
        let dropped = page.dropped_targets.into_iter();
        let new = dropped.filter(|it| seen.insert((it.scrape_pool.clone(), it.discovered_labels.clone())));
        let space = limit - sum.dropped_targets.len();
        sum.dropped_targets.extend(new.take(space));
    };
    add_rows(&mut sum, own(app, &query).await?);
    if let Some(mut others) = Gathering::begin(app, scope, None, PATH, &query.encode()).await {
        while let Some((page, _)) = others.next(parse).await {
            add_rows(&mut sum, page);
        }
        for failed in others.nodes().into_iter().filter(|node| node.error.is_some()) {
            sum.nodes.retain(|node| node.name != failed.name);
            sum.nodes.push(failed);
        }
    }
    Ok(Some(sum))
}

/// Members that share a job each discover and drop all of its targets, so those counts are not added.
fn add_totals(sum: &mut TargetsData, other: TargetsData) {
    let scraped = |job: &ScrapeJob| job.up + job.down + job.unknown;
    sum.total += other.total;
    for (job, count) in other.dropped_target_counts {
        let known = sum.dropped_target_counts.entry(job).or_default();
        *known = count.max(*known);
    }
    for job in other.jobs {
        let known = match sum.jobs.binary_search_by(|known| known.id.cmp(&job.id)) {
            Ok(at) => &mut sum.jobs[at],
            Err(at) => {
                sum.jobs.insert(at, job);
                continue;
            }
        };
        let discovered = (scraped(known) + known.elsewhere).max(scraped(&job) + job.elsewhere);
        known.up += job.up;
        known.down += job.down;
        known.unknown += job.unknown;
        known.elsewhere = discovered.saturating_sub(scraped(known));
        known.dropped = known.dropped.max(job.dropped);
        known.problem = known.problem.take().or(job.problem);
        known.notice = known.notice.take().or(job.notice);
        known.empty_reason = known.empty_reason.take().filter(|_| job.empty_reason.is_some());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nodes_together_return_exactly_each_page() {
        let totals = BTreeMap::from([("a", 3), ("b", 0), ("c", 4), ("d", 2)].map(|(node, total)| (node.into(), total)));
        let rows = |(node, total): (&String, &usize)| (0..*total).map(|row| format!("{node}{row}")).collect::<Vec<_>>();
        let all: Vec<String> = totals.iter().flat_map(rows).collect();
        for (offset, limit) in (0..9).flat_map(|offset| (1..11).map(move |limit| (offset, limit))) {
            let query = page_query(TargetsParameters::default(), &totals, offset, limit);
            let page = totals.iter().flat_map(|node| {
                let filter = TargetsQuery::new(&query, node.0);
                rows(node).into_iter().skip(filter.offset).take(filter.limit)
            });
            assert_eq!(page.collect::<Vec<_>>(), all[offset..all.len().min(offset + limit)], "{offset} {limit}");
        }
    }
}
