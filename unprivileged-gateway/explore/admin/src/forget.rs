//! `POST /api/v1/wal/forget/{kind}/{name}`: deletes the backlog of a removed destination, on one node or on all.
//!
//! Invariant: each node decides for itself, and refuses while its own configuration has the destination.

use crate::api_error::{ApiError, json};
use crate::nodes::{self, Answer, from_json};
use crate::parameters::Query;
use crate::wal::{last_segment, path_segment};
use crate::{App, blocking};
use api::parameters::{ForgetParameters, Parameters, Scope};
use api::{DroppedBacklog, ForgetResponse, NodeAnswer};
use axum::extract::State;
use axum::response::Response;
use futures_util::StreamExt;
use http::{Method, StatusCode, Uri};
use std::sync::Arc;

pub(super) async fn forget(
    State(app): State<Arc<App>>,
    Query(query): Query<ForgetParameters>,
    uri: Uri,
) -> Result<Response, ApiError> {
    let scope = query.scope.unwrap_or(Scope::Node);
    let kind = path_segment(&uri, 1);
    let name = last_segment(&uri);
    let destination = format!("{kind}/{name}");
    let service = app.parts.wal.clone();
    let may_be_unknown = scope != Scope::Node || query.if_known;
    let own = match blocking(move || service.forget(&kind, &name)).await? {
        Err(error) if error.status == StatusCode::NOT_FOUND && may_be_unknown => {
            ForgetResponse::new(&destination, Vec::new())
        }
        own => own?,
    };
    if scope == Scope::Node {
        return Ok(json(StatusCode::OK, &own));
    }
    let mut logs = own.logs;
    let mut nodes = vec![NodeAnswer { name: app.parts.node.name.clone(), ..NodeAnswer::default() }];
    let asked = ForgetParameters { scope: None, if_known: true }.encode();
    let mut answers = nodes::ask(&app, scope, Method::POST, uri.path(), &asked);
    while let Some(Answer { name, body }) = answers.next().await {
        let response = body.and_then(|body| from_json::<ForgetResponse>(&body).map_err(|error| error.to_string()));
        nodes.push(NodeAnswer { name, held_since_ms: None, error: response.as_ref().err().cloned() });
        for dropped in response.into_iter().flat_map(|response| response.logs) {
            add(&mut logs, dropped);
        }
    }
    nodes[1..].sort_by(|a, b| a.name.cmp(&b.name));
    Ok(json(StatusCode::OK, &ForgetResponse { nodes, ..ForgetResponse::new(&destination, logs) }))
}

fn add(logs: &mut Vec<DroppedBacklog>, dropped: DroppedBacklog) {
    match logs.iter_mut().find(|known| known.log == dropped.log) {
        Some(known) => {
            known.records = known.records.saturating_add(dropped.records);
            known.bytes = known.bytes.saturating_add(dropped.bytes);
        }
        None => logs.push(dropped),
    }
}
