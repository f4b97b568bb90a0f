//! The way by which a request reaches its backend.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::HeaderMap;
use net::http::{HttpClient, NoReply, Reply};

/// Sends HTTP requests. A simulator implements it in place of the network.
pub trait Transport: Send + Sync {
    /// Resolves within the destination's `timeout`.
    fn post<'a>(&'a self, url: &'a str, headers: HeaderMap, body: Bytes) -> BoxFuture<'a, Result<Reply, NoReply>>;

    /// Makes the next request resolve the name and connect again.
    fn reconnect(&self) {}
}

impl Transport for HttpClient {
    fn post<'a>(&'a self, url: &'a str, headers: HeaderMap, body: Bytes) -> BoxFuture<'a, Result<Reply, NoReply>> {
        Box::pin(HttpClient::post(self, url, headers, body))
    }

    fn reconnect(&self) {
        HttpClient::reconnect(self);
    }
}
