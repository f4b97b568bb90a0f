//! `/api/v1/events`: server-sent events with the status once per second, and with log lines that match a filter.
//!
//! A slow client receives the number of lines that it missed. At most [`STREAMS_MAX`] streams can be open.

use crate::api_error::ApiError;
use crate::parameters::Query;
use crate::{App, explore};
use api::parameters::EventsParameters;
use api::{LogsEvent, TracesEvent};
use axum::extract::State;
use axum::response::sse::{Event, Sse};
use axum::response::{IntoResponse, Response};
use futures_util::stream;
use http::{HeaderValue, header};
use model::visible::escape_string;
use serde::Serialize;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio_util::sync::CancellationToken;
use view::Tail;

pub(super) const STREAMS_MAX: usize = 32;

/// Responds with the event stream, or with 503 if too many are open.
pub(super) async fn events(
    State(app): State<Arc<App>>,
    Query(query): Query<EventsParameters>,
) -> Result<Response, ApiError> {
    let filter = explore::filter(&query.filter, &query.lines)?;
    let tail = if query.logs { app.parts.view.as_ref().map(|view| view.tail(filter)) } else { None };
    let permit = app.streams.clone().try_acquire_owned();
    let permit = permit.map_err(|_| ApiError::busy("too many event streams are open; close a tab of the web UI"))?;
    let traces_seen = app.traces_seen();
    let status = app.latest_status.subscribe();
    // Send the latest status immediately, so that the web UI does not start empty.
    let newest = app.latest_status.borrow().clone();
    let first = (!newest.is_empty()).then(|| Event::default().event("status").data(escape_string(newest.to_string())));
    let ready = first.into_iter().collect();
    let ended = app.ended.clone();
    let listener = EventStream { app, status, ended, tail, traces_seen, ready, _permit: permit };
    let events = stream::unfold(listener, EventStream::next);
    let mut response = Sse::new(events).into_response();
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    // This stops proxies such as nginx from buffering the events.
    response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    Ok(response)
}

struct EventStream {
    app: Arc<App>,
    status: watch::Receiver<Arc<str>>,
    ended: CancellationToken,
    tail: Option<Tail>,
    traces_seen: u64,
    ready: VecDeque<Event>,
    _permit: OwnedSemaphorePermit,
}

fn event(name: &str, value: &impl Serialize) -> Option<Event> {
    serde_json::to_string(value).ok().map(|data| Event::default().event(name).data(escape_string(data)))
}

impl EventStream {
    /// Returns the next event, or `None` at shutdown.
    async fn next(mut self) -> Option<(Result<Event, Infallible>, EventStream)> {
        loop {
            if let Some(event) = self.ready.pop_front() {
                return Some((Ok(event), self));
            }
            self.wait().await?;
        }
    }

    async fn wait(&mut self) -> Option<()> {
        tokio::select! {
            () = self.ended.cancelled() => return None,
            changed = self.status.changed() => {
                changed.ok()?;
                let text = self.status.borrow_and_update().clone();
                self.ready.push_back(Event::default().event("status").data(escape_string(text.to_string())));
                let seen = self.app.traces_seen();
                if seen > self.traces_seen {
                    self.ready.extend(event("traces", &TracesEvent { new: seen - self.traces_seen }));
                    self.traces_seen = seen;
                }
            }
            tailed = next_of(&mut self.tail) => self.ready.extend(event("logs", &tailed?)),
        }
        Some(())
    }
}

async fn next_of(tail: &mut Option<Tail>) -> Option<LogsEvent> {
    match tail {
        Some(tail) => tail.next().await,
        None => std::future::pending().await,
    }
}
