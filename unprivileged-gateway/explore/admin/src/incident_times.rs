//! Counts the bad requests around the start and the end of each incident, on all nodes in the scope.
//!
//! A result is reused for a multiple of the time that it took, so an open page costs a small share of a core. After
//! that it is still returned while a slow count renews it. An incident whose counts are incomplete keeps the times of
//! its figures.

use crate::evidence::{RECENT_FOR, RENEWAL_WAIT};
use crate::{App, count};
use api::parameters::{CountParameters, CountedRecords, RecordFilter, Scope};
use futures_util::future::join_all;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use view::{Columns, Grid, Suspect, TimeSearch, Times};

const INCIDENTS_MAX: usize = 8;
const WAIT_MS: u64 = 2000;
const REUSED_FOR_MIN: Duration = Duration::from_secs(10);
const REUSED_FOR_FACTOR: u32 = 20;

/// The times of each incident.
#[derive(Default)]
pub(super) struct IncidentTimes(Arc<Mutex<HashMap<String, CacheEntry>>>);

struct CacheEntry {
    expires: Instant,
    times: Option<Times>,
}

impl IncidentTimes {
    pub(super) async fn get(
        &self,
        app: &Arc<App>,
        scope: Scope,
        searches: Vec<TimeSearch>,
    ) -> Vec<(TimeSearch, Times)> {
        let one = |search: TimeSearch| async move {
            let key = format!("{scope:?} {}", search.key());
            let (app, wanted) = (app.clone(), search.clone());
            let count = async move { app.ended.run_until_cancelled(fetch(&app, scope, &wanted)).await? };
            Some((search, self.cached_or(key, count).await?))
        };
        join_all(searches.into_iter().take(INCIDENTS_MAX).map(one)).await.into_iter().flatten().collect()
    }

    async fn cached_or(
        &self,
        key: String,
        count: impl Future<Output = Option<Times>> + Send + 'static,
    ) -> Option<Times> {
        let begun = Instant::now();
        let earlier = {
            let mut entries = self.0.lock();
            entries.retain(|_, entry| begun < entry.expires + RECENT_FOR);
            match entries.get_mut(&key) {
                Some(entry) if begun < entry.expires => return entry.times.clone(),
                Some(entry) => {
                    // Other requests must not start the same count meanwhile.
                    entry.expires = begun + REUSED_FOR_MIN;
                    Some(entry.times.clone())
                }
                None => None,
            }
        };

        let entries = self.0.clone();
        let renewal = tokio::spawn(async move {
            let times = count.await;
            let expires = Instant::now() + REUSED_FOR_MIN.max(begun.elapsed() * REUSED_FOR_FACTOR);
            entries.lock().insert(key, CacheEntry { expires, times: times.clone() });
            times
        });
        let Some(earlier) = earlier else { return renewal.await.ok()? };
        timeout(RENEWAL_WAIT, renewal).await.ok().and_then(Result::ok).unwrap_or(earlier)
    }
}

async fn fetch(app: &App, scope: Scope, search: &TimeSearch) -> Option<Times> {
    let [start, end] = search.grids(telemetry::unix_ms());
    let count = |is_bad| async move {
        let count = |grid| columns(app, scope, &search.suspect, is_bad, grid);
        let (start, end) = tokio::join!(count(start), count(end));
        Some([start?, end?])
    };
    let (bad, good) = tokio::join!(count(true), count(false));
    Some(search.times(&bad?, &good?))
}

async fn columns(app: &App, scope: Scope, suspect: &Suspect, is_bad: bool, grid: Grid) -> Option<Columns> {
    let to_ms = (grid.t0_ms + grid.step_ms * grid.columns as u64).checked_sub(1)?;
    let range = RecordFilter::between(grid.t0_ms, to_ms);
    let query = CountParameters {
        records: Some(CountedRecords::Requests),
        filter: RecordFilter { service: suspect.service.clone(), q: suspect.search(is_bad), ..range },
        step_ms: Some(grid.step_ms),
        wait_ms: Some(WAIT_MS),
        scope: Some(scope),
        ..CountParameters::default()
    };

    let counted = count::groups(app, query).await.ok()?;
    (!counted.searched.has_more).then_some(Columns { grid, counts: counted.total.columns })
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::sleep;

    /// The clock is simulated, so the sleeps take no real time.
    #[tokio::test(start_paused = true)]
    async fn recent_times_are_returned_while_a_slow_count_renews_them() {
        const COUNT_TIME: Duration = Duration::from_secs(2);
        let (cache, known) = (IncidentTimes::default(), Some(Times::default()));
        let get = |result: Option<Times>| {
            cache.cached_or("cart".to_owned(), async move {
                sleep(COUNT_TIME).await;
                result
            })
        };
        let reused_for = COUNT_TIME * REUSED_FOR_FACTOR;
        assert_eq!(get(known.clone()).await, known);

        sleep(reused_for).await;
        assert_eq!(get(None).await, known, "the request has waited for the renewal");
        assert_eq!(get(known.clone()).await, known);
        sleep(2 * COUNT_TIME).await;
        assert_eq!(get(known.clone()).await, None, "the first renewal is lost, or a second one was started");

        sleep(reused_for).await;
        assert_eq!(get(known.clone()).await, None, "the request has waited because the last count was incomplete");
        sleep(COUNT_TIME + reused_for + RECENT_FOR).await;
        assert_eq!(get(None).await, None, "times that expired long ago are returned");
    }
}
