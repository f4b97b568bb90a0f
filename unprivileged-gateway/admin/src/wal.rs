//! The routes `/api/v1/wal/*`, which `gateway wal` uses while a gateway holds the folder.
//!
//! [`WalAdmin`] does the work, on a blocking thread since it reads the disk.

use crate::api_error::{ApiError, json};
use crate::query_string::{Query, decode};
use crate::{App, blocking};
use axum::extract::State;
use axum::response::Response;
use deliver::replay::retained::TimeRange;
use http::{StatusCode, Uri};
use model::signal::Signal;
use serde_json::Value;
use std::sync::Arc;
use store::quarantine::Selection;
use telemetry::now_ns;
use wal::DestinationId;

/// Rows of one page of the quarantine list, by default, and at most.
const ROWS: usize = 100;
const ROWS_MAX: usize = 1000;

/// The operator's commands on the WALs. Called on a thread that may wait for the disk.
pub trait WalAdmin: Send + Sync + 'static {
    /// Bytes, segments and cursors of every log.
    fn stats(&self) -> Result<Value, ApiError>;
    /// At most `limit` quarantined records, newest first, older than `before` if it is given.
    fn quarantine(&self, limit: usize, before: Option<u64>) -> Result<Value, ApiError>;
    /// One quarantined record, payload included. Errors: 404 when it is not held.
    fn quarantined(&self, id: u64) -> Result<Value, ApiError>;
    /// Gives up what waits for a destination that is no longer configured. Errors: 404 unknown, 409 still configured.
    fn forget(&self, kind: &str, name: &str) -> Result<Value, ApiError>;
    /// Puts the records that a destination fails on into quarantine. Errors: 404 unknown, 409 when it fails on none.
    fn set_aside(&self, destination: &DestinationId) -> Result<Value, ApiError> {
        let _ = destination;
        Err(closed())
    }
    /// Sends held records to a destination again. Slow. Errors: 404 unknown, 409 while something else is sent again.
    fn replay(&self, destination: &DestinationId, wanted: Option<Signal>, span: TimeRange) -> Result<Value, ApiError> {
        let _ = (destination, wanted, span);
        Err(closed())
    }
    /// Sends quarantined records to their destinations again. Slow. Errors: 409 while something else is sent again.
    fn replay_quarantine(&self, selection: &Selection) -> Result<Value, ApiError> {
        let _ = selection;
        Err(closed())
    }
    /// Describes quarantined records, and deletes them if confirmed. Slow. Errors: 409 during a replay or a purge.
    fn purge_quarantine(&self, selection: &Selection, is_confirmed: bool) -> Result<Value, ApiError> {
        let _ = (selection, is_confirmed);
        Err(closed())
    }
    /// Reads every record of every log. Slow.
    fn verify(&self) -> Result<Value, ApiError>;
    /// One page of a log's frames from number `from` on, as stored. Errors: 404 when there is no such log.
    fn export(&self, log: &str, from: u64) -> Result<Value, ApiError> {
        let _ = (log, from);
        Err(closed())
    }

    /// The WALs, and the configuration in force.
    fn store(&self) -> Result<(store::Store, Arc<config::Config>), ApiError> {
        Err(closed())
    }
}

type Answer = Result<Response, ApiError>;

async fn send_request(
    app: &App,
    work: impl FnOnce(&dyn WalAdmin) -> Result<Value, ApiError> + Send + 'static,
) -> Answer {
    let service = app.parts.wal.clone();
    let value = blocking(move || work(&*service)).await??;
    Ok(json(StatusCode::OK, &value))
}

pub(super) async fn stats(State(app): State<Arc<App>>) -> Answer {
    send_request(&app, |service| service.stats()).await
}

pub(super) async fn quarantine(State(app): State<Arc<App>>, uri: Uri) -> Answer {
    let query = Query::parse(uri.query());
    let limit = query.number("limit")?.unwrap_or(ROWS).clamp(1, ROWS_MAX);
    let before = query.number("before")?;
    send_request(&app, move |service| service.quarantine(limit, before)).await
}

pub(super) async fn quarantined(State(app): State<Arc<App>>, uri: Uri) -> Answer {
    let id = last(&uri).parse().map_err(|_| ApiError::missing("a quarantined record is named by its number"))?;
    send_request(&app, move |service| service.quarantined(id)).await
}

pub(super) async fn forget(State(app): State<Arc<App>>, uri: Uri) -> Answer {
    let (kind, name) = (part(&uri, 1), last(&uri));
    send_request(&app, move |service| service.forget(&kind, &name)).await
}

pub(super) async fn set_aside(State(app): State<Arc<App>>, uri: Uri) -> Answer {
    let id = DestinationId::new(&part(&uri, 1), &last(&uri));
    send_request(&app, move |service| service.set_aside(&id)).await
}

pub(super) async fn replay(State(app): State<Arc<App>>, uri: Uri) -> Answer {
    let query = Query::parse(uri.query());
    let id = DestinationId::new(&part(&uri, 1), &last(&uri));
    let wanted = match query.text("signal") {
        "" => None,
        name => Some(Signal::ALL.into_iter().find(|signal| signal.name() == name).ok_or_else(|| {
            ApiError::bad("signal is none of logs, traces, metrics, profiles: leave it out or correct it".to_owned())
        })?),
    };
    let at =
        |key, absent| Ok::<u64, ApiError>(query.number(key)?.map_or(absent, |ms: u64| ms.saturating_mul(1_000_000)));
    let span = TimeRange { from: at("from", 0)?, to: at("to", now_ns())? };
    send_request(&app, move |service| service.replay(&id, wanted, span)).await
}

pub(super) async fn replay_quarantine(State(app): State<Arc<App>>, uri: Uri) -> Answer {
    let selection = selection(&Query::parse(uri.query()))?;
    send_request(&app, move |service| service.replay_quarantine(&selection)).await
}

pub(super) async fn purge_quarantine(State(app): State<Arc<App>>, uri: Uri) -> Answer {
    let query = Query::parse(uri.query());
    let (selection, is_confirmed) = (selection(&query)?, query.text("confirm") == "true");
    send_request(&app, move |service| service.purge_quarantine(&selection, is_confirmed)).await
}

fn selection(query: &Query) -> Result<Selection, ApiError> {
    let destination = match query.text("destination") {
        "" => None,
        text => {
            let (kind, name) =
                text.split_once('/').ok_or_else(|| ApiError::bad("destination: write KIND/NAME".to_owned()))?;
            Some(DestinationId::new(kind, name))
        }
    };
    Ok(Selection { destination, id: query.number("id")? })
}

/// A segment of the path, counted from its end.
fn part(uri: &Uri, from_end: usize) -> String {
    decode(uri.path().rsplit('/').nth(from_end).unwrap_or_default())
}

fn last(uri: &Uri) -> String {
    part(uri, 0)
}

pub(super) async fn export(State(app): State<Arc<App>>, uri: Uri) -> Answer {
    let log = last(&uri);
    let from = Query::parse(uri.query()).number("from")?.unwrap_or(0);
    send_request(&app, move |service| service.export(&log, from)).await
}

pub(super) async fn verify(State(app): State<Arc<App>>) -> Answer {
    send_request(&app, |service| service.verify()).await
}

/// For a gateway without logs, and for tests.
pub struct NoWalAdmin;

impl WalAdmin for NoWalAdmin {
    fn stats(&self) -> Result<Value, ApiError> {
        Err(closed())
    }
    fn quarantine(&self, _: usize, _: Option<u64>) -> Result<Value, ApiError> {
        Err(closed())
    }
    fn quarantined(&self, _: u64) -> Result<Value, ApiError> {
        Err(closed())
    }
    fn forget(&self, _: &str, _: &str) -> Result<Value, ApiError> {
        Err(closed())
    }
    fn verify(&self) -> Result<Value, ApiError> {
        Err(closed())
    }
}

fn closed() -> ApiError {
    ApiError::missing("this gateway holds no log")
}
