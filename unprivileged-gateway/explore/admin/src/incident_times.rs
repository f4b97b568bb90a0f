//! Counts the bad requests around the start and the end of each incident, on all nodes in the scope.
//!
//! A result is reused for a multiple of the time that it took, so an open page costs a small share of a core. An
//! incident whose counts are incomplete keeps the times of its figures.

use crate::query_string::Query;
use crate::{App, count};
use futures_util::future::join_all;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::{Duration, Instant};
use view::{Columns, Grid, Suspect, TimeSearch, Times};

const INCIDENTS_MAX: usize = 8;
const WAIT_MS: &str = "2000";
const REUSED_FOR_MIN: Duration = Duration::from_secs(10);
const REUSED_FOR_FACTOR: u32 = 20;

/// The times of each incident, and until when they are reused.
#[derive(Default)]
pub(super) struct IncidentTimes(Mutex<HashMap<String, (Instant, Option<Times>)>>);

impl IncidentTimes {
    pub(super) async fn get(&self, app: &App, scope: &str, searches: Vec<TimeSearch>) -> Vec<(TimeSearch, Times)> {
        self.0.lock().retain(|_, (expires, _)| Instant::now() < *expires);

        let one = |search: TimeSearch| async move {
            let key = format!("{scope} {}", search.key());
            if let Some((_, times)) = self.0.lock().get(&key) {
                return Some((search, times.clone()?));
            }

            let begun = Instant::now();
            let times = fetch(app, scope, &search).await;
            let reused_for = REUSED_FOR_MIN.max(begun.elapsed() * REUSED_FOR_FACTOR);
            self.0.lock().insert(key, (Instant::now() + reused_for, times.clone()));
            Some((search, times?))
        };
        join_all(searches.into_iter().take(INCIDENTS_MAX).map(one)).await.into_iter().flatten().collect()
    }
}

async fn fetch(app: &App, scope: &str, search: &TimeSearch) -> Option<Times> {
    let [start, end] = search.grids(telemetry::unix_ms());
    let count = |is_bad| async move {
        let count = |grid| columns(app, scope, &search.suspect, is_bad, grid);
        let (start, end) = tokio::join!(count(start), count(end));
        Some([start?, end?])
    };
    let (bad, good) = tokio::join!(count(true), count(false));
    Some(search.times(&bad?, &good?))
}

async fn columns(app: &App, scope: &str, suspect: &Suspect, is_bad: bool, grid: Grid) -> Option<Columns> {
    let to_ms = (grid.t0_ms + grid.step_ms * grid.columns as u64).checked_sub(1)?;
    let mut query = Query::default().with("records", "requests").with("scope", scope).with("wait_ms", WAIT_MS);
    for (key, ms) in [("from_ms", grid.t0_ms), ("to_ms", to_ms), ("step_ms", grid.step_ms)] {
        query = query.with(key, &ms.to_string());
    }

    let counted =
        count::groups(app, query.with("service", &suspect.service).with("q", &suspect.search(is_bad))).await.ok()?;
    (!counted.searched.has_more).then_some(Columns { grid, counts: counted.total.columns })
}
