//! Fetches the traces from which the cause of an incident is found, from all nodes in the scope.
//!
//! The web UI polls every few seconds, so the latest result for each time range is cached, and for longer if it was
//! slow to fetch. One fetch runs at a time, and goes on if its request stops waiting, so that a busy gateway still
//! finds the cause for a later request. Until then the earlier traces are used, and a new incident has no cause.
//! A request hardly waits if those traces are recent and concern the same suspects.

use crate::App;
use crate::api_error::ApiError;
use crate::search::{page, query_for};
use api::Searched;
use api::parameters::{FiguresParameters, PageOrder, PartRecords, RecordFilter, Scope};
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
    pub(super) async fn get(&self, app: &Arc<App>, query: &FiguresParameters, suspects: Vec<Suspect>) -> Arc<Evidence> {
        if suspects.is_empty() {
            return Arc::default();
        }

        let scope = query.scope.unwrap_or(Scope::Node);
        let range = format!("{:?}", (scope, query.from_ms, query.to_ms, query.minutes));
        let keys = keys_of(&suspects);
        let is_fresh = |it: CacheEntry| Instant::now() < it.expires && (it.has_failed || it.suspects == keys);
        let is_cached = || self.entry(&range).is_some_and(is_fresh);

        let refresh = || async {
            let turn = self.turn.clone().lock_owned().await;
            if is_cached() {
                return;
            }
            let (app, range, suspects) = (app.clone(), range.clone(), suspects.clone());
            let task = tokio::spawn(async move {
                app.ended.run_until_cancelled(app.evidence.refresh(&app, scope, range, suspects)).await;
                drop(turn);
            });
            task.await.ok();
        };
        if !is_cached() {
            let is_recent =
                |it: CacheEntry| !it.has_failed && it.suspects == keys && Instant::now() < it.expires + RECENT_FOR;
            let wait = if query.from_ms.is_some() {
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

    async fn refresh(&self, app: &App, scope: Scope, range: String, suspects: Vec<Suspect>) {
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

/// Returns the newest requests of one draw.
async fn fetch_requests(
    app: &App,
    scope: Scope,
    suspect: &Suspect,
    draw: &Draw,
) -> Result<Vec<Box<RawValue>>, ApiError> {
    let records = if suspect.is_selected() { PartRecords::SpanOutlines } else { PartRecords::Outlines };
    let mut query = query_for(records, Some(scope), RecordFilter::between(draw.from_ms, draw.to_ms), draw.count);
    query.filter.service.clone_from(&suspect.service);
    query.filter.q = suspect.search(draw.is_bad);

    let mut found = Vec::new();
    loop {
        query.page.limit = Some(draw.count - found.len());
        let page = page(app, &query).await?;
        found.extend(page.records);
        if found.len() >= draw.count || !page.searched.has_more {
            return Ok(found);
        }
        query.page.cursor = page.next;
    }
}

fn is_incomplete(searched: &Searched) -> bool {
    searched.unreadable > 0 || searched.nodes.iter().any(|node| node.error.is_some())
}

pub(super) async fn fetch(app: &App, scope: Scope, suspects: Vec<Suspect>) -> Result<Evidence, ApiError> {
    let mut evidence = Evidence::default();
    evidence.lacks_spans = scope != Scope::Cluster && app.parts.cluster.has_other_participant();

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
    scope: Scope,
    wanted: &WantedTraces,
    evidence: &mut Evidence,
) -> Result<bool, ApiError> {
    let range = RecordFilter::between(wanted.from_ms, wanted.to_ms);
    let mut query = query_for(PartRecords::Outlines, Some(scope), range, PAGE_RECORDS_MAX);
    query.trace_ids.clone_from(&wanted.ids);
    query.page.order = Some(PageOrder::Oldest);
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
        query.page.cursor = page.next;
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
            let (query, begun) = (FiguresParameters::default(), Instant::now());
            app.evidence.get(app, &query, suspects(service)).await;
            begun.elapsed() < LIVE_WAIT
        };
        app.evidence.get(app, &FiguresParameters::default(), suspects("cart")).await;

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
