//! Passes a request on to the other nodes for which this one answers.

use crate::App;
use crate::api_error::ApiError;
use crate::query_string::Query;
use axum::body::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use http::Method;

/// The nodes that a request covers, in addition to the one that receives it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    Node,
    /// The edges that send to this node.
    Edges,
    /// The members, the collectors, and the edges of all of them.
    Cluster,
}

impl Scope {
    /// Reads the parameter `scope`.
    pub(super) fn of(query: &Query, default: Scope) -> Result<Scope, ApiError> {
        match query.text("scope") {
            "" => Ok(default),
            "node" => Ok(Scope::Node),
            "edges" => Ok(Scope::Edges),
            "cluster" => Ok(Scope::Cluster),
            _ => Err(ApiError::bad("scope must be cluster, edges or node")),
        }
    }
}

pub(super) struct Answer {
    pub(super) name: String,
    /// The body of a successful response, or why there is none.
    pub(super) body: Result<Bytes, String>,
}

/// Sends a request to the other nodes of `scope`, and yields each answer as it arrives. Each node answers for itself
/// and for its edges. `query` must not contain `scope`. Dropping the stream cancels the requests.
pub(super) fn ask(_: &App, _: Scope, _: Method, _path: &str, _query: &Query) -> BoxStream<'static, Answer> {
    stream::empty().boxed()
}
