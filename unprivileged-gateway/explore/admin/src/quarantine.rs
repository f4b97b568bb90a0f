//! The routes that list, replay and purge the quarantine, on one node or on all.

use crate::api_error::{ApiError, json};
use crate::nodes::{self, Answer, from_json};
use crate::parameters::Query;
use crate::wal::WalAdmin;
use crate::{App, blocking};
use api::parameters::{PurgeParameters, QuarantineParameters, QuarantineSelection, Scope};
use api::{NodeAnswer, PurgeResponse, QuarantineReplayResponse, QuarantineResponse};
use axum::extract::State;
use axum::response::Response;
use futures_util::StreamExt;
use http::{Method, StatusCode, Uri};
use serde::de::DeserializeOwned;
use std::cmp::Reverse;
use std::sync::Arc;
use store::quarantine::Selection;
use wal::DestinationId;

const DEFAULT_ROWS: usize = 100;
const ROWS_MAX: usize = 1000;

type ApiResult = Result<Response, ApiError>;

/// Runs `work` here, and the request on the other nodes of `scope`. Returns the results with the names of their nodes,
/// and also all nodes unless there is only this one.
async fn on_nodes<T: DeserializeOwned + Send + 'static>(
    app: &App,
    scope: Option<Scope>,
    (method, uri): (Method, Uri),
    work: impl FnOnce(&dyn WalAdmin) -> Result<T, ApiError> + Send + 'static,
) -> Result<(Vec<(String, T)>, Vec<NodeAnswer>), ApiError> {
    let (service, scope) = (app.parts.wal.clone(), scope.unwrap_or(Scope::Node));
    let mut results = vec![(app.parts.node.name.clone(), blocking(move || work(&*service)).await??)];
    if scope == Scope::Node {
        return Ok((results, Vec::new()));
    }

    let mut nodes = vec![NodeAnswer { name: app.parts.node.name.clone(), ..NodeAnswer::default() }];
    let mut answers = nodes::ask(app, scope, method, uri.path(), uri.query().unwrap_or_default());
    while let Some(Answer { name, body }) = answers.next().await {
        let result = body.and_then(|body| from_json(&body).map_err(|error| error.to_string()));
        nodes.push(NodeAnswer { name: name.clone(), held_since_ms: None, error: result.as_ref().err().cloned() });
        results.extend(result.ok().map(|result| (name, result)));
    }
    nodes[1..].sort_by(|a, b| a.name.cmp(&b.name));
    Ok((results, nodes))
}

pub(super) async fn list(
    State(app): State<Arc<App>>,
    Query(query): Query<QuarantineParameters>,
    uri: Uri,
) -> ApiResult {
    let limit = query.limit.unwrap_or(DEFAULT_ROWS).clamp(1, ROWS_MAX);
    expect_one_node(query.scope, query.before)?;
    let list = move |service: &dyn WalAdmin| service.quarantine(limit, query.before);
    let (parts, nodes) = on_nodes(&app, query.scope, (Method::GET, uri), list).await?;

    let mut all = QuarantineResponse { nodes, ..QuarantineResponse::default() };
    for (node, mut part) in parts {
        if !all.nodes.is_empty() {
            // An ID is valid only on the node that has the item now.
            for item in &mut part.items {
                item.node.clone_from(&node);
            }
        }
        all.total = all.total.saturating_add(part.total);
        all.bytes = all.bytes.saturating_add(part.bytes);
        all.records = all.records.saturating_add(part.records);
        all.items.append(&mut part.items);
    }
    if !all.nodes.is_empty() {
        all.items.sort_by_key(|item| Reverse(item.at_ms));
        all.items.truncate(limit);
    }
    Ok(json(StatusCode::OK, &all))
}

pub(super) async fn replay(
    State(app): State<Arc<App>>,
    Query(query): Query<QuarantineSelection>,
    uri: Uri,
) -> ApiResult {
    let selection = selection(&query)?;
    let replay = move |service: &dyn WalAdmin| service.replay_quarantine(&selection);
    let (parts, nodes) = on_nodes(&app, query.scope, (Method::POST, uri), replay).await?;

    let mut all = QuarantineReplayResponse { destinations: Vec::new(), nodes };
    for row in parts.into_iter().flat_map(|(_, part)| part.destinations) {
        let Some(sum) = all.destinations.iter_mut().find(|sum| sum.destination == row.destination) else {
            all.destinations.push(row);
            continue;
        };
        sum.sent = sum.sent.saturating_add(row.sent);
        sum.records = sum.records.saturating_add(row.records);
        sum.refused = sum.refused.saturating_add(row.refused);
        sum.left = sum.left.saturating_add(row.left);
        sum.why = sum.why.take().or(row.why);
    }
    Ok(json(StatusCode::OK, &all))
}

pub(super) async fn purge(State(app): State<Arc<App>>, Query(query): Query<PurgeParameters>, uri: Uri) -> ApiResult {
    let selection = selection(&query.items)?;
    let purge = move |service: &dyn WalAdmin| service.purge_quarantine(&selection, query.confirm);
    let (parts, nodes) = on_nodes(&app, query.items.scope, (Method::POST, uri), purge).await?;

    let mut all = PurgeResponse { purged: parts[0].1.purged, destinations: Vec::new(), nodes };
    for row in parts.into_iter().flat_map(|(_, part)| part.destinations) {
        let is_same = |sum: &&mut api::PurgedItems| sum.destination == row.destination && sum.signal == row.signal;
        let Some(sum) = all.destinations.iter_mut().find(is_same) else {
            all.destinations.push(row);
            continue;
        };
        sum.items = sum.items.saturating_add(row.items);
        sum.records = sum.records.saturating_add(row.records);
        sum.bytes = sum.bytes.saturating_add(row.bytes);
    }
    Ok(json(StatusCode::OK, &all))
}

fn expect_one_node(scope: Option<Scope>, id: Option<u64>) -> Result<(), ApiError> {
    if id.is_some() && scope.is_some_and(|scope| scope != Scope::Node) {
        return Err(ApiError::bad(
            "the ID of an item is valid only on its node, so it cannot be combined with `scope`",
        ));
    }
    Ok(())
}

fn selection(query: &QuarantineSelection) -> Result<Selection, ApiError> {
    expect_one_node(query.scope, query.id)?;
    let destination = match query.destination.as_str() {
        "" => None,
        text => {
            let (kind, name) = text
                .split_once('/')
                .ok_or_else(|| ApiError::bad("destination must have the form KIND/NAME".to_owned()))?;
            Some(DestinationId::new(kind, name))
        }
    };
    Ok(Selection { destination, id: query.id })
}
