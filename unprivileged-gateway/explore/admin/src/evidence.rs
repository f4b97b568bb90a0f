//! Fetches the traces from which the cause of an incident is found, from all nodes in the scope.
//!
//! The web UI polls every few seconds, so the latest result is cached for [`CACHE_TTL`]. If the traces cannot be read
//! in time, there is no evidence, and so no cause is stated.

use crate::App;
use crate::api_error::ApiError;
use crate::query_string::Query;
use crate::search::page;
use api::Searched;
use futures_util::future::try_join_all;
use serde_json::value::RawValue;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;
use view::disk::PAGE_RECORDS_MAX;
use view::{Evidence, Suspect};

/// The number of the newest requests of each suspect that are examined.
const REQUESTS_PER_SUSPECT: usize = 20;
const CACHE_TTL: Duration = Duration::from_secs(3);
const TIMEOUT: Duration = Duration::from_secs(8);

#[derive(Default)]
pub(super) struct EvidenceCache(Mutex<Option<CacheEntry>>);

struct CacheEntry {
    /// The scope, the time range and the suspects.
    key: String,
    fetched_at: Instant,
    evidence: Arc<Evidence>,
}

impl EvidenceCache {
    /// Returns the evidence about the suspects. `query` has the `scope`, and also the time range unless the request is
    /// for live statistics. `now_ms` is the time at which the statistics end.
    pub(super) async fn get(&self, app: &App, query: &Query, suspects: Vec<Suspect>, now_ms: u64) -> Arc<Evidence> {
        if suspects.is_empty() {
            return Arc::default();
        }

        let mut keys: Vec<_> = suspects.iter().map(Suspect::key).collect();
        keys.sort_unstable();
        let key = format!("{:?} {keys:?}", ["scope", "from_ms", "to_ms"].map(|name| query.text(name)));

        // The lock is held during the fetch, so that concurrent requests can use its result.
        let fetch_once = async {
            let mut cached = self.0.lock().await;
            if let Some(entry) = cached.as_ref()
                && entry.key == key
                && entry.fetched_at.elapsed() < CACHE_TTL
            {
                return Some(entry.evidence.clone());
            }

            let evidence = match fetch(app, query.text("scope"), suspects, now_ms).await {
                Ok(evidence) => Arc::new(evidence),
                Err(error) => {
                    tracing::debug!(%error, "failed to read the traces of an incident");
                    return None;
                }
            };
            *cached = Some(CacheEntry { key, fetched_at: Instant::now(), evidence: evidence.clone() });
            Some(evidence)
        };
        tokio::time::timeout(TIMEOUT, fetch_once).await.ok().flatten().unwrap_or_default()
    }
}

fn outlines_query(scope: &str, from_ms: u64, to_ms: u64) -> Query {
    let query = Query::default().with("records", "outlines").with("scope", scope);
    query.with("from_ms", &from_ms.to_string()).with("to_ms", &to_ms.to_string())
}

/// Returns the newest requests of a suspect.
async fn fetch_requests(
    app: &App,
    scope: &str,
    suspect: &Suspect,
    now_ms: u64,
) -> Result<Vec<Box<RawValue>>, ApiError> {
    let query = outlines_query(scope, suspect.from_ms, suspect.to_ms(now_ms));
    let mut query = query.with("service", &suspect.service).with("q", &suspect.search());

    let mut found = Vec::new();
    loop {
        query = query.with("limit", &(REQUESTS_PER_SUSPECT - found.len()).to_string());
        let page = page(app, &query).await?;
        found.extend(page.records);
        if found.len() >= REQUESTS_PER_SUSPECT || !page.searched.has_more {
            return Ok(found);
        }
        query = query.with("cursor", &page.next);
    }
}

fn is_incomplete(searched: &Searched) -> bool {
    searched.unreadable > 0 || searched.nodes.iter().any(|node| node.error.is_some())
}

async fn fetch(app: &App, scope: &str, suspects: Vec<Suspect>, now_ms: u64) -> Result<Evidence, ApiError> {
    let mut evidence = Evidence::default();
    evidence.lacks_spans = ["node", "edges"].contains(&scope) && app.parts.cluster.has_other_participant();

    let found = try_join_all(suspects.iter().map(|suspect| fetch_requests(app, scope, suspect, now_ms))).await?;
    for (suspect, records) in suspects.into_iter().zip(found) {
        evidence.add_requests(suspect, &records);
    }

    let (ids, [from_ms, to_ms]) = evidence.wanted_traces();
    if ids.is_empty() {
        return Ok(evidence);
    }

    let query = outlines_query(scope, from_ms, to_ms).with("trace_id", &ids.join(","));
    let mut query = query.with("order", "oldest").with("limit", &PAGE_RECORDS_MAX.to_string());
    loop {
        let page = page(app, &query).await?;
        if is_incomplete(&page.searched) {
            evidence.lacks_spans = true;
        }
        let has_room = evidence.add_spans(&page.records);

        if !page.searched.has_more {
            return Ok(evidence);
        }
        if !has_room {
            evidence.end_before(page.searched.reached_ms);
            return Ok(evidence);
        }
        query = query.with("cursor", &page.next);
    }
}
