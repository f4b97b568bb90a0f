//! Fetches the traces from which the cause of an incident is found, from all nodes in the scope.
//!
//! The web UI polls every few seconds, so the latest result for each time range is cached, and for longer if it was
//! slow to fetch. One fetch runs at a time, and goes on if its request stops waiting, so that a busy gateway still
//! finds the cause for a later request. Until then the earlier traces are used, and a new incident has no cause.
//! A request hardly waits if those traces are recent and concern the same suspects.

use crate::App;
use crate::api_error::ApiError;
use crate::query_string::Query;
use crate::search::page;
use api::Searched;
use futures_util::future::try_join_all;
use serde_json::value::RawValue;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use view::disk::PAGE_RECORDS_MAX;
use view::{Draw, Evidence, Suspect, WantedTraces};

const REUSED_FOR_MIN: Duration = Duration::from_secs(3);
const REUSED_FOR_MAX: Duration = Duration::from_secs(40);
const REUSED_FOR_FACTOR: u32 = 10;
const FETCH_TIMEOUT: Duration = Duration::from_secs(40);
/// A request for the live figures waits this long for a fetch. The web UI waits 10 s for its response.
const LIVE_WAIT: Duration = Duration::from_secs(6);
/// A request waits only this long for a new result if it has one that expired less than [`RECENT_FOR`] ago.
pub(super) const RENEWAL_WAIT: Duration = Duration::from_millis(100);
pub(super) const RECENT_FOR: Duration = Duration::from_secs(20);
const ENTRIES_MAX: usize = 3;

#[derive(Default)]
pub(super) struct EvidenceCache {
    /// The entries in the order in which they were fetched.
    entries: parking_lot::Mutex<Vec<CacheEntry>>,
    /// It is held during a fetch, so that concurrent requests can use its result.
    turn: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Clone)]
struct CacheEntry {
    /// The scope and the time range.
    range: String,
    suspects: Vec<String>,
    expires: Instant,
    /// Whether the fetch has failed, so that not even a new suspect is a reason to try again at once.
    has_failed: bool,
    evidence: Arc<Evidence>,
}

impl EvidenceCache {
    /// Returns the evidence about the suspects. `query` has the `scope`, and also the time range unless the request is
    /// for live statistics.
    pub(super) async fn get(&self, app: &Arc<App>, query: &Query, suspects: Vec<Suspect>) -> Arc<Evidence> {
        if suspects.is_empty() {
            return Arc::default();
        }

        let range = format!("{:?}", ["scope", "from_ms", "to_ms", "minutes"].map(|name| query.text(name)));
        let keys = keys_of(&suspects);
        let is_fresh = |it: CacheEntry| Instant::now() < it.expires && (it.has_failed || it.suspects == keys);
        let is_cached = || self.entry(&range).is_some_and(is_fresh);

        let refresh = || async {
            let turn = self.turn.clone().lock_owned().await;
            if is_cached() {
                return;
            }
            let (app, range, suspects) = (app.clone(), range.clone(), suspects.clone());
            let scope = query.text("scope").to_owned();
            let task = tokio::spawn(async move {
                app.ended.run_until_cancelled(app.evidence.refresh(&app, &scope, range, suspects)).await;
                drop(turn);
            });
            task.await.ok();
        };
        if !is_cached() {
            let is_recent =
                |it: CacheEntry| !it.has_failed && it.suspects == keys && Instant::now() < it.expires + RECENT_FOR;
            let wait = if !query.text("from_ms").is_empty() {
                // The next request for stored records has another range, so this one must wait for its own fetch.
                FETCH_TIMEOUT
            } else if self.entry(&range).is_some_and(is_recent) {
                RENEWAL_WAIT
            } else {
                LIVE_WAIT
            };
            timeout(wait, refresh()).await.ok();
        }

        // The suspects have newer times and counts than those in the cache.
        let cached = self.entry(&range).map(|entry| entry.evidence).unwrap_or_default();
        Arc::new(Evidence::clone(&cached).reused_for(suspects))
    }

    fn entry(&self, range: &str) -> Option<CacheEntry> {
        self.entries.lock().iter().find(|entry| entry.range == range).cloned()
    }

    async fn refresh(&self, app: &App, scope: &str, range: String, suspects: Vec<Suspect>) {
        let (begun, keys) = (Instant::now(), keys_of(&suspects));
        let fetched = timeout(FETCH_TIMEOUT, fetch(app, scope, suspects)).await;
        let fetched = fetched.unwrap_or_else(|_| Err(ApiError::busy("it took too long")));
        let has_failed = fetched.is_err();
        let evidence = fetched.map(Arc::new).unwrap_or_else(|error| {
            tracing::debug!(%error, "failed to read the traces of an incident");
            self.entry(&range).map(|entry| entry.evidence).unwrap_or_default()
        });

        let expires = Instant::now() + (begun.elapsed() * REUSED_FOR_FACTOR).clamp(REUSED_FOR_MIN, REUSED_FOR_MAX);
        let mut entries = self.entries.lock();
        entries.retain(|entry| entry.range != range);
        if entries.len() == ENTRIES_MAX {
            entries.remove(0);
        }
        entries.push(CacheEntry { range, suspects: keys, expires, has_failed, evidence });
    }
}

fn keys_of(suspects: &[Suspect]) -> Vec<String> {
    let mut keys: Vec<_> = suspects.iter().map(Suspect::key).collect();
    keys.sort_unstable();
    keys
}

fn outlines_query(scope: &str, from_ms: u64, to_ms: u64) -> Query {
    let query = Query::default().with("records", "outlines").with("scope", scope);
    query.with("from_ms", &from_ms.to_string()).with("to_ms", &to_ms.to_string())
}

/// Returns the newest requests of one draw.
async fn fetch_requests(
    app: &App,
    scope: &str,
    suspect: &Suspect,
    draw: &Draw,
) -> Result<Vec<Box<RawValue>>, ApiError> {
    let query = outlines_query(scope, draw.from_ms, draw.to_ms);
    let query = if suspect.is_selected() { query.with("records", "span_outlines") } else { query };
    let mut query = query.with("service", &suspect.service).with("q", &suspect.search(draw.is_bad));

    let mut found = Vec::new();
    loop {
        query = query.with("limit", &(draw.count - found.len()).to_string());
        let page = page(app, &query).await?;
        found.extend(page.records);
        if found.len() >= draw.count || !page.searched.has_more {
            return Ok(found);
        }
        query = query.with("cursor", &page.next);
    }
}

fn is_incomplete(searched: &Searched) -> bool {
    searched.unreadable > 0 || searched.nodes.iter().any(|node| node.error.is_some())
}

pub(super) async fn fetch(app: &App, scope: &str, suspects: Vec<Suspect>) -> Result<Evidence, ApiError> {
    let mut evidence = Evidence::default();
    evidence.lacks_spans = ["node", "edges"].contains(&scope) && app.parts.cluster.has_other_participant();

    let draws_of =
        |suspect| try_join_all(Suspect::draws(suspect).map(move |draw| fetch_requests(app, scope, suspect, draw)));
    let found = try_join_all(suspects.iter().map(draws_of)).await?;
    for (suspect, records) in suspects.into_iter().zip(found) {
        evidence.add_requests(suspect, &records);
    }

    for wanted in evidence.wanted_traces() {
        if !fetch_traces(app, scope, &wanted, &mut evidence).await? {
            break;
        }
    }
    Ok(evidence)
}

/// Adds the spans of some traces. Returns false if there is no room for more.
async fn fetch_traces(
    app: &App,
    scope: &str,
    wanted: &WantedTraces,
    evidence: &mut Evidence,
) -> Result<bool, ApiError> {
    let query = outlines_query(scope, wanted.from_ms, wanted.to_ms).with("trace_id", &wanted.ids.join(","));
    let mut query = query.with("order", "oldest").with("limit", &PAGE_RECORDS_MAX.to_string());
    loop {
        let page = page(app, &query).await?;
        if is_incomplete(&page.searched) {
            evidence.lacks_spans = true;
        }
        let has_room = evidence.add_spans(&page.records);

        if !page.searched.has_more {
            return Ok(has_room);
        }
        if !has_room {
            evidence.end_before(wanted, page.searched.reached_ms);
            return Ok(false);
        }
        query = query.with("cursor", &page.next);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    #[ignore = "slow"]
    async fn a_request_waits_for_a_slow_fetch_only_without_recent_traces_of_its_suspects() {
        let admin = crate::tests::fixture().await;
        let app = &admin.app;
        let suspects = |service: &str| {
            let mut suspect = Suspect::default();
            suspect.service = service.to_owned();
            vec![suspect]
        };
        let is_prompt = async |service| {
            let (query, begun) = (Query::default(), Instant::now());
            app.evidence.get(app, &query, suspects(service)).await;
            begun.elapsed() < LIVE_WAIT
        };
        app.evidence.get(app, &Query::default(), suspects("cart")).await;

        // The clock is simulated from here on, so the sleeps and timeouts take no real time.
        tokio::time::pause();
        let _slow_fetch = app.evidence.turn.lock().await;
        let expires = app.evidence.entries.lock()[0].expires;
        tokio::time::sleep_until(expires).await;
        assert!(is_prompt("cart").await);
        assert!(!is_prompt("payment").await);

        tokio::time::sleep_until(expires + RECENT_FOR).await;
        assert!(!is_prompt("cart").await);
    }
}
