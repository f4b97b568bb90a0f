//! Carries queries from a gateway to a collector.
//!
//! The collector upgrades the HTTP/1.1 connection of a report. The two then swap roles: the gateway is the client of
//! HTTP/2 on that connection, and each query is one POST.

use super::wire::REQUEST_BYTES_MAX;
use super::{Channel, Queries, STREAMS_MAX, connection_lost};
use bytes::Bytes;
use futures_util::{Stream, TryStreamExt};
use http::{Request, Response};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::upgrade::Upgraded;
use hyper::{client, server};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use std::time::Duration;

/// The value of the `Upgrade` header.
pub const PROTOCOL: &str = "bulkhead-query/1";
/// Each side sends a ping after this time without traffic, and closes if that gets no response within the same time.
const KEEP_ALIVE: Duration = Duration::from_secs(10);

pub(crate) type Sender = client::conn::http2::SendRequest<Full<Bytes>>;

/// The gateway's side. It lists the collector until the connection ends.
pub async fn hold(queries: &Queries, node: String, name: &str, connection: Upgraded) -> hyper::Result<()> {
    let mut http = client::conn::http2::Builder::new(TokioExecutor::new());
    http.timer(TokioTimer::new()).keep_alive_while_idle(true);
    http.keep_alive_interval(KEEP_ALIVE).keep_alive_timeout(KEEP_ALIVE);
    let (sender, connection) = http.handshake(connection).await?;
    let _listed = queries.links().register(node, name, None, Ok(Channel::Http2(sender)));
    connection.await
}

/// Sends a request, and returns the chunks of its response. Dropping them cancels the request.
pub(super) async fn send(
    mut sender: Sender,
    request: Bytes,
) -> Result<impl Stream<Item = Result<Bytes, String>>, String> {
    let request = Request::post("http://collector.invalid/").body(Full::new(request)).map_err(|e| e.to_string())?;
    let response = sender.send_request(request).await.map_err(connection_lost)?;
    Ok(response.into_body().into_data_stream().map_err(connection_lost))
}

/// The collector's side. It responds until the connection ends.
pub(crate) async fn serve(queries: Queries, connection: Upgraded) -> hyper::Result<()> {
    let respond = move |request: Request<Incoming>| {
        let queries = queries.clone();
        async move {
            let request = Limited::new(request.into_body(), REQUEST_BYTES_MAX).collect().await;
            let request = request.map_err(std::io::Error::other)?.to_bytes();
            Ok::<_, std::io::Error>(Response::new(Full::new(queries.respond(&request).await)))
        }
    };
    let mut http = server::conn::http2::Builder::new(TokioExecutor::new());
    http.timer(TokioTimer::new()).max_concurrent_streams(STREAMS_MAX);
    http.keep_alive_interval(KEEP_ALIVE).keep_alive_timeout(KEEP_ALIVE);
    http.serve_connection(connection, service_fn(respond)).await
}
