//! Searches an archive, and releases records from it. One gateway does either alone, because all see the same objects.
//!
//! A cursor has the bytes that the earlier pages have read, so `search_limit` holds for a whole search although no
//! gateway keeps its state.

use crate::api_error::{ApiError, json};
use crate::parameters::Query;
use crate::{App, WalAdmin};
use ::archive::{ArchiveReleases, BucketError, Hour, Reader, ReleaseError, RowGroup, Scan};
use api::parameters::ArchiveReleaseParameters;
use api::{ArchiveRead, ReleaseResponse};
use axum::extract::State;
use axum::response::Response;
use http::StatusCode;
use model::quantity::print_size;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use store::release::Progress;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use view::disk::{FramePage, Order, Part, Request, Stopped, Storage, Turn};

/// A page is returned after this time, so that the client can show progress and cancel.
const PAGE_TIME: Duration = Duration::from_secs(1);
/// How long a request waits for a release before it responds with its progress.
const ROUND: Duration = Duration::from_secs(2);
/// It separates the cursor of a page from the bytes that were read before it.
const SEPARATOR: char = '_';

pub(super) struct Archives {
    /// A reader keeps its connections, its token and the footers that it has read, until its settings change.
    readers: Mutex<BTreeMap<String, (config::Archive, Arc<Reader>)>>,
    releases: ArchiveReleases,
}

impl Archives {
    pub(super) fn new(ended: CancellationToken, wal: Arc<dyn WalAdmin>) -> Archives {
        let active_config = Arc::new(move || Some(wal.store().ok()?.1));
        Archives { readers: Mutex::default(), releases: ArchiveReleases::new(ended, active_config) }
    }

    fn reader(&self, id: &str, settings: &config::Archive) -> Result<Arc<Reader>, ApiError> {
        let mut readers = self.readers.lock();
        if let Some((_, reader)) = readers.get(id).filter(|(known, _)| known == settings) {
            return Ok(reader.clone());
        }
        let reader = Arc::new(Reader::open(id, settings).map_err(unavailable)?);
        readers.insert(id.to_owned(), (settings.clone(), reader.clone()));
        Ok(reader)
    }
}

fn unavailable(error: impl ToString) -> ApiError {
    ApiError::new(StatusCode::BAD_GATEWAY, error.to_string())
}

/// Returns the cursor of the page, and the bytes that the earlier pages have read.
pub(super) fn split_cursor(cursor: &str) -> (&str, u64) {
    let parts = cursor.split_once(SEPARATOR).and_then(|(cursor, bytes)| Some((cursor, bytes.parse().ok()?)));
    parts.unwrap_or((cursor, 0))
}

pub(super) fn next_cursor(next: &str, read: &ArchiveRead) -> String {
    if next.is_empty() { String::new() } else { format!("{next}{SEPARATOR}{}", read.bytes) }
}

/// Returns one page of the archive `name`. `earlier_bytes` is what the earlier pages have read.
pub(super) async fn search(
    app: &App,
    name: &str,
    request: Request,
    earlier_bytes: u64,
) -> Result<(Part, ArchiveRead), ApiError> {
    let (store, config) = app.parts.wal.store()?;
    let (id, settings) = ::archive::find(&config, name).map_err(|error| ApiError::missing(error.to_string()))?;
    let signal = request.records.signal();
    if !settings.signals.contains(&signal) {
        return Err(ApiError::bad(format!("{id} keeps no {signal}")));
    }
    let limit = settings.search_limit;
    let at_limit = || {
        let (limit, key) = (print_size(limit), id.replace('/', "."));
        let help = format!("narrow the time range, or raise `send.{key}.search_limit`");
        ApiError::bad(format!("the search has read {limit} of the archive, which is its limit; {help}"))
    };
    let allowed_bytes = limit.checked_sub(earlier_bytes).filter(|bytes| *bytes > 0).ok_or_else(at_limit)?;

    let (reader, storage, runtime) =
        (app.archives.reader(&id, settings)?, Storage::of(&store, &config), Handle::current());
    let work = move |turn: &mut Turn<'_>| {
        let page = FramePage::new(&storage, &request);
        let (times, starts, trace_ids) = (page.times(), page.starts(), page.trace_ids());
        let is_newest_first = request.paging.order == Order::Newest;
        let scan = reader.scan(::archive::Query { signal, times, starts, trace_ids, is_newest_first });
        let mut search = PageSearch { page, scan, runtime, begun: Instant::now(), allowed_bytes };
        match search.fill(turn) {
            Err(Interruption::Stopped(stopped)) => Err(stopped),
            Err(interruption) => Ok(Err(interruption)),
            Ok(()) => Ok(Ok((search.scan.read(), search.page.finish()))),
        }
    };
    match app.parts.searcher.run(work).await? {
        Ok((read, part)) => Ok((part, ArchiveRead { bytes: earlier_bytes + read.bytes, limit: Some(limit), ..read })),
        Err(Interruption::Store(error)) => Err(unavailable(error)),
        Err(Interruption::Limit | Interruption::Stopped(_)) => Err(at_limit()),
    }
}

enum Interruption {
    Stopped(Stopped),
    Store(BucketError),
    /// The limit was reached among records that the page must have.
    Limit,
}

struct PageSearch<'a> {
    page: FramePage<'a>,
    scan: Scan<'a>,
    runtime: Handle,
    begun: Instant,
    allowed_bytes: u64,
}

/// Waits for the store, while other searches have the CPU.
fn wait<T>(
    turn: &mut Turn<'_>,
    runtime: &Handle,
    request: impl Future<Output = Result<T, BucketError>>,
) -> Result<T, Interruption> {
    turn.wait(runtime, request).map_err(Interruption::Stopped)?.map_err(Interruption::Store)
}

impl PageSearch<'_> {
    fn fill(&mut self, turn: &mut Turn<'_>) -> Result<(), Interruption> {
        while let Some((hour, groups)) = wait(turn, &self.runtime, self.scan.next_hour())? {
            // The records of this directory may precede those of any other, so the page cannot end within it.
            let may_end = hour != Hour::Mixed;
            if may_end && !self.continues_with(&hour.times()) {
                return Ok(());
            }
            for group in &groups {
                if may_end && !self.continues_with(&group.starts()) {
                    return Ok(());
                }
                if self.page.admits(&group.starts()) {
                    self.search(turn, group)?;
                }
            }
        }
        Ok(())
    }

    /// Ends the page before these times if it has used its time or its bytes. Returns whether it goes on.
    fn continues_with(&mut self, starts: &std::ops::RangeInclusive<u64>) -> bool {
        if self.begun.elapsed() >= PAGE_TIME || self.scan.bytes_read() >= self.allowed_bytes {
            self.page.end_before(starts);
        }
        self.page.admits(starts)
    }

    fn search(&mut self, turn: &mut Turn<'_>, group: &RowGroup) -> Result<(), Interruption> {
        if self.scan.bytes_read() >= self.allowed_bytes {
            return Err(Interruption::Limit);
        }
        for frame in wait(turn, &self.runtime, self.scan.frames(group))?.into_iter().flatten() {
            match frame {
                Ok(frame) => self.page.add(&frame),
                Err(why) => self.scan.skip(group, &why),
            }
        }
        self.page.end_block();
        Ok(())
    }
}

/// Continues the release that the last process has not finished.
pub(super) fn resume_release(app: &App) {
    if let (Ok(releases), Ok((_, config))) = (app.parts.wal.releases(), app.parts.wal.store()) {
        app.archives.releases.resume(&releases, config);
    }
}

pub(super) async fn release(
    State(app): State<Arc<App>>,
    Query(query): Query<ArchiveReleaseParameters>,
) -> Result<Response, ApiError> {
    let ArchiveReleaseParameters { archive, wanted, job } = query;
    let job =
        job.ok_or_else(|| ApiError::bad("job is required; choose a random number, and repeat the request with it"))?;
    if wanted.from_ms.is_none() || wanted.to_ms.is_none() {
        return Err(ApiError::bad("a release from an archive needs from_ms and to_ms"));
    }
    let request = crate::release::request_of(&wanted)?;
    let (_, config) = app.parts.wal.store()?;

    let started = app.archives.releases.start(&app.parts.wal.releases()?, config, job, &archive, request);
    let progress = started.map_err(|error| match error {
        ReleaseError::Unknown(_) => ApiError::missing(error.to_string()),
        ReleaseError::Busy { .. } | ReleaseError::NoDestination(_) => {
            ApiError::new(StatusCode::CONFLICT, error.to_string())
        }
        ReleaseError::Thread(_) => ApiError::busy(error.to_string()),
    })?;
    Ok(json(StatusCode::OK, &after_round(progress).await))
}

pub(super) async fn cancel_release(State(app): State<Arc<App>>, _: Query<()>) -> Result<Response, ApiError> {
    let progress = app.archives.releases.cancel();
    let progress =
        progress.ok_or_else(|| ApiError::missing("no release from an archive is running on this gateway"))?;
    Ok(json(StatusCode::OK, &after_round(progress).await))
}

async fn after_round(mut progress: Progress) -> ReleaseResponse {
    let ended = tokio::time::timeout(ROUND, progress.wait_for(|response| !response.is_running)).await;
    let has_vanished = matches!(ended.map(|ended| ended.map(drop)), Ok(Err(_)));

    let mut response = progress.borrow().clone();
    if has_vanished {
        response.is_running = false;
        response.nodes[0].error = Some("the release was interrupted, and continues at the gateway's next start".into());
    }
    response
}
