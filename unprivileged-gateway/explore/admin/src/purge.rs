//! `POST /api/v1/wal/purge`: deletes the delivered records of a signal with their indexes, on one node or on all.

use crate::api_error::{ApiError, json};
use crate::nodes::{self, Answer, from_json};
use crate::parameters::Query;
use crate::{App, blocking};
use api::parameters::{Parameters, Scope, SignalPurgeParameters};
use api::{NodePurge, SignalPurgeResponse};
use axum::extract::State;
use axum::response::Response;
use futures_util::StreamExt;
use http::{Method, StatusCode, Uri};
use model::signal::Signal;
use std::sync::Arc;
use view::disk::Storage;

pub(super) async fn purge(
    State(app): State<Arc<App>>,
    Query(query): Query<SignalPurgeParameters>,
    uri: Uri,
) -> Result<Response, ApiError> {
    let SignalPurgeParameters { signal: name, scope, confirm } = query;
    let Some(signal) = Signal::ALL.into_iter().find(|signal| signal.name() == name) else {
        return Err(ApiError::new(StatusCode::BAD_REQUEST, "`signal` must be logs, traces, metrics or profiles"));
    };

    let service = app.parts.wal.clone();
    let purged = blocking(move || service.purge_signal(signal, confirm)).await??;
    let mut own = NodePurge { name: app.parts.node.name.clone(), purged, error: None };
    if confirm {
        let (store, config) = app.parts.wal.store()?;
        let removed = app.parts.searcher.remove_unused_indexes(Storage::of(&store, &config)).await;
        own.error = removed.err().map(|error| format!("the indexes are not deleted yet: {error}; try again"));
    }

    let mut nodes = vec![own];
    if let Some(scope) = scope.filter(|scope| *scope != Scope::Node) {
        let asked = SignalPurgeParameters { signal: name.clone(), scope: None, confirm }.encode();
        let mut answers = nodes::ask(&app, scope, Method::POST, uri.path(), &asked);
        while let Some(Answer { name, body }) = answers.next().await {
            match body.and_then(|body| from_json::<SignalPurgeResponse>(&body).map_err(|error| error.to_string())) {
                Ok(response) => {
                    nodes.extend(response.nodes.into_iter().map(|node| NodePurge { name: name.clone(), ..node }))
                }
                Err(error) => nodes.push(NodePurge { name, error: Some(error), ..NodePurge::default() }),
            }
        }
        nodes[1..].sort_by(|a, b| a.name.cmp(&b.name));
    }
    Ok(json(StatusCode::OK, &SignalPurgeResponse { signal: name, is_confirmed: confirm, nodes }))
}
