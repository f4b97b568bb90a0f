//! The `/api/v1/wal/*` routes, which `gateway wal` uses while a gateway has locked the storage directory.
//!
//! [`WalAdmin`] does the work, on a blocking thread because it reads from disk.

use crate::api_error::{ApiError, json};
use crate::parameters::Query;
use crate::{App, blocking};
use api::parameters::{ExportParameters, ReplayParameters};
use api::{
    ExportResponse, ForgetResponse, PurgeResponse, QuarantineItemResponse, QuarantineReplayResponse,
    QuarantineResponse, ReplayResponse, SetAsideResponse, VerifyResponse, WalStatsResponse,
};
use axum::extract::State;
use axum::response::Response;
use deliver::replay::retained::TimeRange;
use http::{StatusCode, Uri};
use model::signal::Signal;
use percent_encoding::percent_decode_str;
use serde::Serialize;
use std::sync::Arc;
use store::quarantine::Selection;
use telemetry::now_ns;
use wal::DestinationId;

/// The operator's commands on the WALs. The methods are called on a blocking thread.
pub trait WalAdmin: Send + Sync + 'static {
    /// Returns the size, segments and cursors of every WAL.
    fn stats(&self) -> Result<WalStatsResponse, ApiError> {
        Err(no_wal())
    }
    /// Returns at most `limit` quarantined items, newest first, and only those older than `before` if it is given.
    fn quarantine(&self, _limit: usize, _before: Option<u64>) -> Result<QuarantineResponse, ApiError> {
        Err(no_wal())
    }
    /// Returns one quarantined item with its payload. Fails with 404 if it does not exist.
    fn quarantined(&self, _id: u64) -> Result<QuarantineItemResponse, ApiError> {
        Err(no_wal())
    }
    /// Deletes the backlog of a destination. Fails with 404 if it is unknown, and with 409 if it is still configured.
    fn forget(&self, _kind: &str, _name: &str) -> Result<ForgetResponse, ApiError> {
        Err(no_wal())
    }
    /// Deletes the delivered records of a signal, or only counts them. Fails with 409 during a replay or another purge.
    fn purge_signal(&self, _signal: Signal, _is_confirmed: bool) -> Result<api::PurgedRecords, ApiError> {
        Err(no_wal())
    }
    /// Quarantines the records that a destination keeps failing on. Fails with 404 if the destination is unknown, and
    /// with 409 if there are no such records.
    fn set_aside(&self, _destination: &DestinationId) -> Result<SetAsideResponse, ApiError> {
        Err(no_wal())
    }
    /// Sends retained records to a destination again, which can be slow. Fails with 404 if the destination is unknown,
    /// and with 409 during another replay or a purge.
    fn replay(
        &self,
        _destination: &DestinationId,
        _only_signal: Option<Signal>,
        _range: TimeRange,
    ) -> Result<ReplayResponse, ApiError> {
        Err(no_wal())
    }
    /// Sends quarantined items again, which can be slow. Fails with 409 during another replay or a purge.
    fn replay_quarantine(&self, _selection: &Selection) -> Result<QuarantineReplayResponse, ApiError> {
        Err(no_wal())
    }
    /// Lists quarantined items and deletes them if `is_confirmed`. Fails with 409 during a replay or another purge.
    fn purge_quarantine(&self, _selection: &Selection, _is_confirmed: bool) -> Result<PurgeResponse, ApiError> {
        Err(no_wal())
    }
    /// Reads every record of every WAL, which can be slow.
    fn verify(&self) -> Result<VerifyResponse, ApiError> {
        Err(no_wal())
    }
    /// Returns one page of a WAL's frames, starting at sequence number `from`. Fails with 404 if the WAL is unknown.
    fn export(&self, _log: &str, _from: u64) -> Result<ExportResponse, ApiError> {
        Err(no_wal())
    }

    fn releases(&self) -> Result<Arc<store::Releases>, ApiError> {
        Err(no_wal())
    }

    fn stages(&self) -> Result<Arc<store::process::Stages>, ApiError> {
        Err(no_wal())
    }

    fn store(&self) -> Result<(store::Store, Arc<config::Config>), ApiError> {
        Err(no_wal())
    }
}

type ApiResult = Result<Response, ApiError>;

async fn run_blocking<T: Serialize + Send + 'static>(
    app: &App,
    work: impl FnOnce(&dyn WalAdmin) -> Result<T, ApiError> + Send + 'static,
) -> ApiResult {
    let service = app.parts.wal.clone();
    let value = blocking(move || work(&*service)).await??;
    Ok(json(StatusCode::OK, &value))
}

pub(super) async fn stats(State(app): State<Arc<App>>, _: Query<()>) -> ApiResult {
    run_blocking(&app, |service| service.stats()).await
}

pub(super) async fn quarantined(State(app): State<Arc<App>>, _: Query<()>, uri: Uri) -> ApiResult {
    let id =
        last_segment(&uri).parse().map_err(|_| ApiError::missing("the ID of a quarantined item must be a number"))?;
    run_blocking(&app, move |service| service.quarantined(id)).await
}

pub(super) async fn set_aside(State(app): State<Arc<App>>, _: Query<()>, uri: Uri) -> ApiResult {
    let id = DestinationId::new(&path_segment(&uri, 1), &last_segment(&uri));
    run_blocking(&app, move |service| service.set_aside(&id)).await
}

pub(super) async fn replay(State(app): State<Arc<App>>, Query(query): Query<ReplayParameters>, uri: Uri) -> ApiResult {
    let id = DestinationId::new(&path_segment(&uri, 1), &last_segment(&uri));
    let only_signal = match query.signal.as_str() {
        "" => None,
        name => Some(Signal::ALL.into_iter().find(|signal| signal.name() == name).ok_or_else(|| {
            ApiError::bad("signal must be logs, traces, metrics or profiles, or be omitted".to_owned())
        })?),
    };
    let [from, to] = [query.from, query.to].map(|ms| Some(ms?.saturating_mul(1_000_000)));
    let range = TimeRange { from: from.unwrap_or(0), to: to.unwrap_or_else(now_ns) };
    run_blocking(&app, move |service| service.replay(&id, only_signal, range)).await
}

/// Returns a segment of the path, counted from the end.
pub(super) fn path_segment(uri: &Uri, from_end: usize) -> String {
    percent_decode_str(uri.path().rsplit('/').nth(from_end).unwrap_or_default()).decode_utf8_lossy().into_owned()
}

pub(super) fn last_segment(uri: &Uri) -> String {
    path_segment(uri, 0)
}

pub(super) async fn export(State(app): State<Arc<App>>, Query(query): Query<ExportParameters>, uri: Uri) -> ApiResult {
    let log = last_segment(&uri);
    let from = query.from.unwrap_or(0);
    run_blocking(&app, move |service| service.export(&log, from)).await
}

pub(super) async fn verify(State(app): State<Arc<App>>, _: Query<()>) -> ApiResult {
    run_blocking(&app, |service| service.verify()).await
}

/// A [`WalAdmin`] without any WAL, for tests.
pub struct NoWalAdmin;

impl WalAdmin for NoWalAdmin {}

fn no_wal() -> ApiError {
    ApiError::missing("this gateway has no WAL")
}
